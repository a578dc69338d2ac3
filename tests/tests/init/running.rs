//! A cluster from the files of `init`: its protection, its failures, and the rotation of its secrets.

use std::fs;

use bailiwick_harness::server::wait_until;

use super::{Shop, redis_cli};
use crate::backup::{await_moment, expect_tool, path_in, tool};

#[test]
fn it_refuses_strangers_survives_any_node_and_heals_with_an_added_one() {
    let mut shop = Shop::init();
    shop.start_founders();
    let (address, ca) = (shop.address(1), shop.path("ca.crt"));
    let plain = redis_cli(&["-u", &format!("redis://{address}")], "PING");
    assert!(plain.contains("This port is for TLS"), "{plain}");
    let stranger = redis_cli(
        &["-u", &format!("rediss://{address}"), "--cacert", &ca],
        "PING",
    );
    assert!(stranger.starts_with("NOAUTH"), "{stranger}");
    let data = path_in(&shop.directory, "joiner");
    let joiner = ["--port", "0", "--data", &data, "--join", &address];
    expect_tool(&joiner, 2, "that is a port for TLS clients");
    assert!(shop.call(2, "ROLE").starts_with("master"));

    for lost in 1..=3 {
        shop.kill(lost);
        shop.await_reply(lost % 3 + 1, &format!("SET key{lost} kept"), "OK");
        shop.start(lost);
        shop.await_status(lost, &["--strict"], 0, "healthy");
    }

    shop.run_init(&["--add", &shop.address(4), "--zone", "a"], 0, "node-4");
    shop.start(4);
    shop.await_reply(4, "GET key3", "kept");
    assert_eq!(shop.call(4, "CONFIG CLUSTER SET replace-after 5s"), "OK");
    let refusal = shop.call(4, "CONFIG CLUSTER SET maxmemory 10%");
    assert!(refusal.contains("set it on each node"), "{refusal}");
    shop.kill(1);
    shop.await_status(4, &["--json"], 3, r#""name":"root","members":[2,3,4]"#);
    shop.await_reply(4, "EXISTS key1 key2 key3", "3");
}

#[test]
fn the_cluster_secret_and_the_certificates_are_rotated_without_a_restart() {
    let mut shop = Shop::init();
    shop.start_founders();
    let (old, new) = (shop.read("cluster.secret"), "n".repeat(32));
    let set_secret = |shop: &Shop, node, text: &str| {
        fs::write(shop.machine(node).join("cluster.secret"), text).unwrap();
    };
    set_secret(&shop, 1, &new);
    shop.reload(1, "the secret in use is gone");
    shop.await_status(
        2,
        &["--strict"],
        3,
        "Node 1 has rejected its new cluster secret",
    );
    // Step 2 without step 1 is reported, and can be taken back.
    set_secret(&shop, 1, &format!("{new}\naccept {old}"));
    shop.reload(1, "the cluster secret was changed");
    shop.await_status(2, &[], 3, "The cluster secret of node 1 differs");
    let mut count = 0;
    for text in [
        format!("{old}accept {new}"),
        format!("{new}\naccept {old}"),
        new.clone(),
    ] {
        for node in 1..=3 {
            set_secret(&shop, node, &text);
            shop.reload(node, "the cluster secret was changed");
            count += 1;
            shop.await_status(node, &[], 0, "healthy");
            assert_eq!(shop.call(node, "INCR count"), count.to_string());
            if node == 1 {
                // It has to connect to one node before this step, and to one behind it.
                shop.kill(2);
                shop.start(2);
                shop.await_status(2, &[], 0, "healthy");
            }
        }
    }

    let printed = shop.run_init(&["--renew"], 0, "renewal-");
    let renewal = &printed[printed.find("renewal-").unwrap()..][.."renewal-2000-01-01".len()];
    let install_certificate_of = |node: u32| {
        for name in ["node.crt", "node.key"] {
            let renewed = shop.path(&format!("{renewal}/node-{node}/{name}"));
            fs::copy(renewed, shop.machine(1).join(name)).unwrap();
        }
        shop.reload(1, "new connections get the certificate");
    };
    install_certificate_of(2);
    let finding = "Node 1 has a certificate for the address of node 2";
    shop.await_status(2, &["--strict"], 3, finding);
    install_certificate_of(1);
    shop.await_status(1, &["--strict"], 0, "healthy");

    shop.kill(3);
    set_secret(&shop, 3, &old);
    shop.start(3);
    let status = shop.await_status(1, &[], 3, "The cluster secret of node 3 differs");
    assert!(
        !status.contains("unreachable") && !status.contains("Unmet"),
        "{status}"
    );
}

#[test]
fn the_backup_goes_on_under_a_new_key_and_keeps_its_history() {
    let mut shop = Shop::init();
    shop.start_founders();
    let (target, key_file) = (path_in(&shop.directory, "backup"), shop.path("backup.key"));
    let backup = [&*target, "--backup-key-file", &key_file];
    let write = |shop: &Shop, value: &str| {
        assert_eq!(shop.call(1, &format!("SET key {value}")), "OK");
        let moment = shop.call(1, "SNAPSHOT MOMENT");
        await_moment(&backup, &moment);
        moment
    };
    let before = write(&shop, "before");
    let (old, new) = (shop.read("backup.key"), "n".repeat(32));
    let old_file = path_in(&shop.directory, "old.key");
    fs::write(&old_file, &old).unwrap();
    for text in [format!("{old}accept {new}"), format!("{new}\naccept {old}")] {
        fs::write(&key_file, &text).unwrap();
        for node in 1..=3 {
            fs::write(shop.machine(node).join("backup.key"), &text).unwrap();
        }
        write(&shop, "between");
    }
    let lacks_key = || {
        write(&shop, "between");
        let (_, text) = tool(&["backup", "verify", &target, "--backup-key-file", &old_file]);
        text.contains("another key")
    };
    wait_until("the new key is in use", lacks_key).unwrap();
    let after = write(&shop, "after");
    shop.run_init(&["--add", &shop.address(4)], 0, "node-4");
    fs::write(shop.path("node-4/backup.key"), &old).unwrap();
    shop.start(4);
    shop.await_status(1, &["--strict"], 3, "uses is missing on node 4");
    fs::copy(&key_file, shop.machine(4).join("backup.key")).unwrap();
    shop.await_status(1, &["--strict"], 0, "healthy");

    let (url, ca) = (shop.url(2), shop.path("ca.crt"));
    let restore = [&["restore", "-u", &url, "--cacert", &ca], &backup[..]].concat();
    expect_tool(
        &[&restore[..], &["--at", &before]].concat(),
        1,
        "restore-protection",
    );
    for (at, value) in [(&before, "before"), (&after, "after")] {
        let words = [&restore[..], &["--at", at, "--replace"]].concat();
        let said = expect_tool(&words, 0, "--replace --tls --cacert ");
        assert!(
            said.contains(&key_file) && said.contains("REDISCLI_AUTH"),
            "{said}"
        );
        assert_eq!(shop.call(3, "GET key"), value);
    }
}

#[test]
fn a_node_of_another_cluster_is_named_as_that() {
    let mut shop = Shop::init();
    let file = shop.path("node-3/cluster.toml");
    let renamed = fs::read_to_string(&file)
        .unwrap()
        .replace("\"shop\"", "\"other\"");
    fs::write(file, renamed).unwrap();
    (1..=3).for_each(|node| shop.start(node));
    let status = shop.await_status(1, &[], 4, "node 3, and a node of another cluster");
    for other in ["unreachable", "upgrade", "No node backs up"] {
        assert!(!status.contains(other), "{status}");
    }
}

#[test]
fn a_health_check_that_names_its_host_as_for_redis_cli_does_not_pass_by_printing_the_help() {
    expect_tool(&["status", "-h", "127.0.0.1"], 2, "--host");
    expect_tool(&["status", "-h"], 0, "--strict");
}
