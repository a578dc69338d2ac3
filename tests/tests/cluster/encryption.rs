//! Links between nodes: encrypted, and closed to foreign keys, wrong secrets and replays.

use std::fs;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;
use bailiwick_workloads::counting::Counting;

use super::{expect, expect_error};

fn set_encryption(cluster: &Cluster, node: u32, value: &str) {
    let line = format!("CONFIG SET peer-encryption {value}");
    expect(cluster, node, &line, &Value::ok());
}

/// Checks that node 3 has had no link since its start while the others serve clients.
fn expect_node_3_refused(cluster: &mut Cluster, reason: &str) {
    for node in [1, 2] {
        cluster.wait_for_refusal(node, 3, reason).unwrap();
        cluster.wait_until_ready(node).unwrap();
        expect(cluster, node, "SET key value", &Value::ok());
        assert_eq!(cluster.link(3, node, "connects").unwrap(), "0");
    }
    assert_eq!(cluster.link(3, 1, "received-ordered-frames").unwrap(), "0");
}

/// The key that a node has written to its log at its last start.
fn logged_key(cluster: &Cluster, node: u32) -> String {
    let output = cluster.output(node);
    let (_, rest) = output.rsplit_once("signs and encrypts key=\"").unwrap();
    rest[..64].to_owned()
}

#[test]
fn links_are_encrypted_without_any_setting_and_say_that_they_trust_on_first_use() {
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    cluster.wait_for_trust("first-use").unwrap();
    for node in cluster.nodes() {
        cluster
            .wait_for_output(node, "the cluster has no secret")
            .unwrap();
        cluster
            .wait_for_output(node, "trust=\"first-use\"")
            .unwrap();
        set_encryption(&cluster, node, "required");
    }
    expect(&cluster, 1, "SET key value", &Value::ok());
    for peer in [2, 3] {
        expect(&cluster, peer, "GET key", &Value::bytes("value"));
        cluster.wait_for_link(1, peer, "encrypted", "yes").unwrap();
        assert_eq!(cluster.link(1, peer, "cuts-refused").unwrap(), "0");
    }
}

#[test]
fn encryption_can_be_off_and_be_turned_on_under_load() {
    let cluster = Cluster::start(&Options::direct(3).with("--peer-encryption", "off")).unwrap();
    cluster.wait_for_trust("none").unwrap();
    assert_eq!(cluster.link(1, 2, "encrypted").unwrap(), "no");
    let load = Counting::start(&cluster, "n", cluster.nodes(), 1).unwrap();
    for node in cluster.nodes() {
        set_encryption(&cluster, node, "preferred");
        load.wait_for(10).unwrap();
    }
    cluster.wait_for_trust("first-use").unwrap();
    load.stop_and_check(&cluster).unwrap();
    set_encryption(&cluster, 1, "required");
    set_encryption(&cluster, 3, "off");
    cluster
        .wait_for_refusal(1, 3, "node 3 does not encrypt its links")
        .unwrap();
}

#[test]
fn encryption_cannot_be_off_with_a_secret() {
    let mut cluster = Cluster::start(&Options::direct(1)).unwrap();
    cluster.kill(1).unwrap();
    cluster
        .edit_file(1, "\n", "\nsecret = '0123456789abcdef'\n")
        .unwrap();
    let reason = "off contradicts the cluster's secret";
    let launch = cluster.launch(1).clone();
    let mut refused = launch
        .clone()
        .args(["--peer-encryption", "off"])
        .spawn()
        .unwrap();
    assert_eq!(refused.wait_for_end().unwrap(), 2);
    assert!(refused.output().contains(reason));
    let config = cluster.file(1).with_file_name("node.toml");
    fs::write(&config, "").unwrap();
    let node = launch.args(["--config"]).args([&config]).start().unwrap();
    assert!(expect_error(&cluster, 1, "CONFIG SET peer-encryption off", "ERR").contains(reason));
    fs::write(&config, "peer-encryption = 'off'").unwrap();
    node.signal(libc::SIGHUP).unwrap();
    wait_until("the file is refused", || {
        node.output().contains("all settings stay")
    })
    .unwrap();
}

#[test]
fn a_node_with_a_wrong_secret_gets_nowhere_and_all_say_why() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    cluster.wait_for_agreement().unwrap();
    for node in cluster.nodes() {
        cluster.kill(node).unwrap();
        let secret = if node == 3 { "a" } else { "b" }.repeat(32);
        let file = cluster.file(node).with_file_name("shared.secret");
        fs::write(file, format!("{secret}\r\n")).unwrap();
        cluster
            .edit_file(node, "\n", "\nsecret-file = 'shared.secret'\n")
            .unwrap();
    }
    for node in cluster.nodes() {
        cluster.spawn(node).unwrap();
    }
    expect_node_3_refused(&mut cluster, "cluster secrets of the two nodes differ");
    cluster.kill(3).unwrap();
    let file = cluster.file(3).with_file_name("shared.secret");
    fs::write(file, "b".repeat(32)).unwrap();
    cluster.restart(3).unwrap();
    expect(&cluster, 3, "GET key", &Value::bytes("value"));
    cluster.wait_for_trust("secret").unwrap();
}

#[test]
fn a_node_with_a_foreign_key_gets_nowhere_and_all_say_why() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    cluster.wait_for_trust("first-use").unwrap();
    let reason = format!("{} is known as its key", logged_key(&cluster, 3));
    cluster.kill(3).unwrap();
    for name in ["NODEKEY", "NODEKEY.spare"] {
        fs::remove_file(cluster.launch(3).data_path().join(name)).unwrap();
    }
    cluster.spawn(3).unwrap();
    expect_node_3_refused(&mut cluster, &reason);
    let restart_others = |cluster: &mut Cluster| {
        [1, 2]
            .into_iter()
            .for_each(|node| cluster.kill(node).unwrap());
        [1, 2]
            .into_iter()
            .for_each(|node| cluster.spawn(node).unwrap());
    };
    // A restart is no first contact.
    restart_others(&mut cluster);
    expect_node_3_refused(&mut cluster, &reason);
    // The operator vouches for the new key.
    let key = logged_key(&cluster, 3);
    for node in [1, 2] {
        cluster
            .edit_file(node, "id = 3", &format!("id = 3\nkey = '{key}'"))
            .unwrap();
    }
    restart_others(&mut cluster);
    cluster.wait_for_link(1, 3, "trust", "key").unwrap();
    cluster.heal().unwrap();
    expect(&cluster, 3, "GET key", &Value::bytes("value"));
    // That key holds for any data directory.
    cluster.kill(3).unwrap();
    cluster.wipe(3).unwrap();
    cluster.spawn(3).unwrap();
    expect_node_3_refused(&mut cluster, &format!("{key} is known as its key"));
}

#[test]
fn a_replayed_record_or_handshake_gets_nowhere_and_the_node_says_why() {
    let cluster = Cluster::start(&Options::relayed(3)).unwrap();
    let load = Counting::start(&cluster, "n", cluster.nodes(), 1).unwrap();
    let reason = "a TLS record was replayed or changed";
    let is_told = |node| {
        cluster
            .link(node, 1, "last-error")
            .unwrap()
            .contains(reason)
    };
    // Both are tried until they show, as another error may take the place of this one.
    wait_until("the handshake is refused", || {
        cluster.relay().replay(1, 3).unwrap();
        is_told(3)
    })
    .unwrap();
    wait_until("the record is refused", || {
        cluster.relay().repeat(1, 2);
        is_told(2) && cluster.link(2, 1, "cuts-malformed").unwrap() != "0"
    })
    .unwrap();
    for node in [2, 3] {
        cluster.wait_for_output(node, reason).unwrap();
    }
    load.wait_for(10).unwrap();
    load.stop_and_check(&cluster).unwrap();
}
