//! Links with the operator's own certificates: `[peer-tls]`.

use std::fs;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_workloads::counting::Counting;

use super::node::{Authority, Identity, NOW, connect};
use super::{OPEN, whoami};

/// The table, for files beside each node's cluster file.
const TABLE: &str =
    "[peer-tls]\nca-cert-file = 'ca.crt'\ncert-file = 'node.crt'\nkey-file = 'node.key'\n";
const TAKEN: &str = "[peer-tls] and its files were read again";

fn install(cluster: &Cluster, node: u32, identity: &Identity) {
    let file = cluster.file(node);
    fs::copy(&identity.certificate, file.with_file_name("node.crt")).unwrap();
    fs::copy(&identity.key, file.with_file_name("node.key")).unwrap();
}

fn trust(cluster: &Cluster, node: u32, authorities: &[&Authority]) {
    let read = |it: &&Authority| fs::read_to_string(it.file()).unwrap();
    let text: String = authorities.iter().map(read).collect();
    fs::write(cluster.file(node).with_file_name("ca.crt"), text).unwrap();
}

/// Sends SIGHUP, and waits until the node logs a text once more.
fn hang_up(cluster: &Cluster, node: u32, text: &str) {
    let count = || cluster.output(node).matches(text).count();
    let before = count();
    cluster.signal(node, libc::SIGHUP).unwrap();
    let told = wait_until(text, || count() > before);
    assert!(told.is_ok(), "{text}: {}", cluster.output(node));
}

/// Turns certificates on as the manual says, and calls `between` after each step.
fn turn_on(cluster: &Cluster, authority: &Authority, between: impl Fn()) {
    for node in cluster.nodes() {
        install(cluster, node, &authority.sign("node", NOW).unwrap());
        trust(cluster, node, &[authority]);
        cluster
            .edit_file(node, "\n", &format!("\n{TABLE}required = false\n"))
            .unwrap();
        hang_up(cluster, node, TAKEN);
        between();
    }
    cluster.wait_for_trust("certificate").unwrap();
    for node in cluster.nodes() {
        cluster.edit_file(node, "required = false", "").unwrap();
        hang_up(cluster, node, TAKEN);
        between();
    }
}

fn certified(options: &Options, authority: &Authority) -> Cluster {
    let cluster = Cluster::start(options).unwrap();
    turn_on(&cluster, authority, || {});
    cluster
}

fn run(cluster: &Cluster, node: u32, line: &str) -> String {
    cluster.connect(node).unwrap().run(line).unwrap().text()
}

/// Restarts node 3, and checks that it gets no link.
fn expect_node_3_refused(cluster: &mut Cluster, reason: &str) {
    cluster.kill(3).unwrap();
    cluster.spawn(3).unwrap();
    for node in [1, 2] {
        cluster.wait_for_refusal(node, 3, reason).unwrap();
        assert_eq!(cluster.link(3, node, "connects").unwrap(), "0");
    }
}

#[test]
fn a_node_joins_only_with_a_certificate_of_the_clusters_authority() {
    let [ours, other] = [(); 2].map(|()| Authority::new().unwrap());
    let launch = |authority: &Authority, name| {
        let identity = authority.sign(name, NOW).unwrap();
        (Launch::bailiwick()
            .unwrap()
            .args(["--peer-tls-ca-cert-file"])
            .args([authority.file()]))
        .args(["--peer-tls-cert-file"])
        .args([&identity.certificate])
        .args(["--peer-tls-key-file"])
        .args([&identity.key])
    };
    let first = launch(&ours, "first")
        .args(["--found", "shop"])
        .start()
        .unwrap();
    let join = ["--join", &format!("127.0.0.1:{}", first.port())];
    for stranger in [Launch::bailiwick().unwrap(), launch(&other, "stranger")] {
        let mut stranger = stranger.args(join).spawn().unwrap();
        assert_eq!(stranger.wait_for_end().unwrap(), 2);
        assert!(
            stranger.output().contains("certificate"),
            "{}",
            stranger.output()
        );
    }
    let second = launch(&ours, "second").args(join).start().unwrap();
    let is_linked = || {
        second
            .lines()
            .call("CLUSTER LINKS")
            .contains("|certificate|")
    };
    wait_until("a link with certificates", is_linked).unwrap();
}

#[test]
fn certificates_are_turned_on_under_load_and_then_required() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let load = Counting::start(&cluster, "n", cluster.nodes(), 1).unwrap();
    turn_on(&cluster, &Authority::new().unwrap(), || {
        load.wait_for(10).unwrap()
    });
    load.stop_and_check(&cluster).unwrap();
    let reason = "off contradicts [peer-tls]";
    assert!(run(&cluster, 1, "CONFIG SET peer-encryption off").contains(reason));
    cluster.kill(3).unwrap();
    let off = cluster.launch(3).clone().args(["--peer-encryption", "off"]);
    let mut off = off.spawn().unwrap();
    assert_eq!(off.wait_for_end().unwrap(), 2);
    assert!(off.output().contains(reason));
    cluster.edit_file(3, TABLE, "").unwrap();
    expect_node_3_refused(&mut cluster, "node 3 shows no certificate");
}

#[test]
fn certificates_are_renewed_under_load_without_a_dropped_connection() {
    let (old, new) = (Authority::new().unwrap(), Authority::new().unwrap());
    let for_clients = old.sign("node", NOW).unwrap();
    let mut options = Options::direct(3);
    options.tls = true;
    options.arguments = for_clients.arguments(&old.file());
    options.arguments.extend(OPEN.map(str::to_owned));
    let cluster = certified(&options, &old);
    let client_of =
        |it: &Authority| connect(cluster.tls_addresses(1)[0], &it.client(None).unwrap()).unwrap();
    let (mut client, mut count) = (client_of(&old), 0);
    let load = Counting::start(&cluster, "n", cluster.nodes(), 1).unwrap();
    let mut on_each_node = |change: &dyn Fn(u32)| {
        for node in cluster.nodes() {
            change(node);
            hang_up(&cluster, node, TAKEN);
            load.wait_for(10).unwrap();
            count += 1;
            assert_eq!(client.run("INCR n").unwrap(), Value::Integer(count));
        }
    };
    // Links may time out on a busy machine, so only cuts with other causes count.
    let cuts = || {
        let of = |cause| [(1, 2), (2, 3), (3, 1)].map(|(a, b)| cluster.link(a, b, cause).unwrap());
        ["cuts-requested", "cuts-refused", "cuts-malformed"].map(of)
    };
    let before = cuts();
    on_each_node(&|node| trust(&cluster, node, &[&old, &new]));
    let renewed = new.sign("node", NOW).unwrap();
    fs::copy(&renewed.certificate, &for_clients.certificate).unwrap();
    fs::copy(&renewed.key, &for_clients.key).unwrap();
    on_each_node(&|node| install(&cluster, node, &renewed));
    assert_eq!(cuts(), before);
    assert_eq!(whoami(client_of(&new)), "default");
    // Without the old authority links begin anew, which only the new certificates allow.
    on_each_node(&|node| trust(&cluster, node, &[&new]));
    cluster.wait_for_trust("certificate").unwrap();
    assert_ne!(cuts(), before);
    load.stop_and_check(&cluster).unwrap();
}

#[test]
fn links_take_renewed_files_without_a_signal_but_no_change_of_the_table() {
    let authority = Authority::new().unwrap();
    let mut cluster = certified(&Options::direct(3), &authority);
    install(&cluster, 3, &authority.sign("node", (2000, 2001)).unwrap());
    expect_node_3_refused(&mut cluster, "the certificate of node 3 has expired");
    cluster.edit_file(3, "node.crt", "missing.crt").unwrap();
    install(&cluster, 3, &authority.sign("node", NOW).unwrap());
    cluster.wait_for_trust("certificate").unwrap();
}

#[test]
fn expired_and_wrong_certificates_are_refused_and_all_say_why() {
    let (authority, stranger) = (Authority::new().unwrap(), Authority::new().unwrap());
    let mut cluster = certified(&Options::direct(3), &authority);
    for (identity, fault) in [
        (authority.sign("node", (2000, 2001)), "has expired"),
        (authority.sign("node", (2090, 2100)), "is not valid yet"),
        (
            stranger.sign("node", NOW),
            "is signed by none of the authorities",
        ),
        (
            authority.sign_for(&["other.test"], "node", NOW),
            "is not made for 127.0.0.1",
        ),
    ] {
        let identity = identity.unwrap();
        // A running node keeps its good certificate.
        install(&cluster, 1, &identity);
        hang_up(&cluster, 1, &format!("the certificate of node 1 {fault}"));
        install(&cluster, 3, &identity);
        expect_node_3_refused(&mut cluster, &format!("the certificate of node 3 {fault}"));
    }
    assert_eq!(run(&cluster, 1, "SET key value"), "OK");
    install(&cluster, 3, &authority.sign("node", NOW).unwrap());
    hang_up(&cluster, 3, TAKEN);
    cluster.wait_for_trust("certificate").unwrap();
    cluster.wait_until_ready(3).unwrap();
    assert_eq!(run(&cluster, 3, "GET key"), "value");
}

#[test]
fn a_certificate_is_tied_to_its_node_and_does_not_replace_the_node_key() {
    let authority = Authority::new().unwrap();
    let mut cluster = certified(&Options::direct(3), &authority);
    let own = "id = 3\npeer-tls = { name = 'three.test' }";
    for node in [1, 2] {
        cluster.edit_file(node, "id = 3", own).unwrap();
        hang_up(&cluster, node, TAKEN);
        cluster
            .wait_for_refusal(node, 3, "is not made for three.test")
            .unwrap();
    }
    let Identity { certificate, key } = authority.sign_for(&["three.test"], "node", NOW).unwrap();
    let files = format!(", cert-file = {certificate:?}, key-file = {key:?} }}");
    cluster
        .edit_file(3, "id = 3", &own.replace('}', &files))
        .unwrap();
    hang_up(&cluster, 3, TAKEN);
    cluster.wait_for_trust("certificate").unwrap();
    for name in ["NODEKEY", "NODEKEY.spare"] {
        fs::remove_file(cluster.launch(3).data_path().join(name)).unwrap();
    }
    expect_node_3_refused(&mut cluster, "is known as its key");
}
