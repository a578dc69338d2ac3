//! The tools that operate a cluster from `init` as one server, given only its folder.

use std::fs;

use bailiwick_harness::server::wait_until;

use super::{Shop, redis_cli};
use crate::backup::{await_moment, expect_tool, path_in, tool};

impl Shop {
    #[track_caller]
    fn operate(&self, words: &[&str], code: i32, text: &str) -> String {
        expect_tool(&[words, &["--folder", &self.path("")]].concat(), code, text)
    }

    /// For tools that only look.
    #[track_caller]
    fn await_output(&self, words: &[&str], text: &str) -> String {
        let (folder, mut output) = (self.path(""), String::new());
        let waited = wait_until(text, || {
            output = tool(&[words, &["--folder", &folder]].concat()).1;
            output.contains(text)
        });
        assert!(waited.is_ok(), "{text}: {output}");
        output
    }

    fn install(&self, node: u32, from: &str, name: &str) {
        fs::copy(
            self.path(&format!("{from}{name}")),
            self.machine(node).join(name),
        )
        .unwrap();
    }
}

#[test]
fn each_question_of_an_operator_takes_one_command_while_a_node_is_down() {
    let mut shop = Shop::init();
    shop.start_founders();
    let (target, key_file) = (path_in(&shop.directory, "backup"), shop.path("backup.key"));
    assert_eq!(shop.call(2, "ACL SETUSER eve on >pw ~* +@all"), "OK");
    assert_eq!(
        shop.call(2, "MSET user:42 a user:421 b user:1:cart c user:2:cart d"),
        "OK"
    );
    let before = shop.call(2, "SNAPSHOT MOMENT");
    shop.kill(1);
    let eve_url = format!("rediss://eve:pw@{}", shop.address(3));
    let eve = ["-u", &eve_url, "--cacert", &shop.path("ca.crt")];
    shop.await_reply(3, "SET user:421 changed", "OK");
    assert_eq!(redis_cli(&eve, "DEL user:42"), "1");
    await_moment(
        &[&target, "--backup-key-file", &key_file],
        &shop.call(3, "SNAPSHOT MOMENT"),
    );

    shop.operate(&["backup", "history", "user:42"], 0, "DEL  by eve");
    let restore = [
        "restore",
        &target,
        "--single-key",
        "user:42",
        "--at",
        &before,
        "--replace",
    ];
    shop.operate(&restore, 0, "1 keys");
    assert_eq!(shop.call(2, "MGET user:42 user:421"), "a\nchanged");

    shop.operate(&["top", "--once"], 3, "Missing: node 1: unreachable");
    shop.operate(&["top", "--memory"], 0, "user:*:cart");
    redis_cli(&eve, "CLUSTER NOTE \x1b[2J");
    let events = shop.operate(&["events"], 3, "ACL SETUSER eve on >(redacted)");
    assert!(
        events.contains("note: \\x1b[2J") && !events.contains('\x1b'),
        "{events}"
    );
    shop.await_output(&["events", "--kind", "health"], "ode 1");

    shop.operate(&["stop", "2"], 1, "would lack a majority");
    for credential in ["secret", "password", "certificates"] {
        shop.operate(&["rotate", credential], 1, "a rotation needs every node");
    }
    assert_eq!(shop.call(2, "ACL SETUSER eve resetpass >new"), "OK");
    wait_until("the old password is refused", || {
        redis_cli(&eve, "PING").contains("WRONGPASS")
    })
    .unwrap();

    shop.start(1);
    shop.await_output(&["status"], "May stop: any one node");
    shop.operate(&["stop", "2"], 0, "Node 2 has stopped");
    shop.operate(&["stop", "3", "--force"], 0, "Node 3");
    shop.await_output(&["status"], "majority");
}

#[test]
fn each_step_of_a_rotation_takes_one_command_and_waits_for_all_nodes() {
    let mut shop = Shop::init();
    shop.start_founders();
    for step in ["Step 1 of 3", "Step 2 of 3", "Step 3 of 3"] {
        shop.operate(&["rotate", "secret"], 0, step);
        (1..=2).for_each(|node| shop.install(node, "", "cluster.secret"));
        shop.operate(&["rotate", "secret"], 1, "is not in force on node 3");
        shop.install(3, "", "cluster.secret");
    }
    shop.operate(&["rotate", "secret"], 0, "The rotation is complete");

    let (old_url, ca) = (shop.url(3), shop.path("ca.crt"));
    let with_old_password = || redis_cli(&["-u", &old_url, "--cacert", &ca], "PING");
    shop.operate(&["rotate", "password"], 0, "Step 1 of 2");
    assert_ne!(shop.url(3), old_url);
    assert_eq!(
        [with_old_password(), shop.call(3, "PING")],
        ["PONG", "PONG"]
    );
    shop.operate(&["rotate", "password"], 0, "The rotation is complete");
    assert!(with_old_password().contains("WRONGPASS"));

    let rotate = ["rotate", "certificates"];
    shop.operate(&rotate, 0, "Step 1 of 2");
    for node in 1..=3 {
        shop.operate(&rotate, 1, &format!("is not in force on node {node}"));
        for name in ["node.crt", "node.key"] {
            shop.install(node, &format!("certificates.new/node-{node}/"), name);
        }
    }
    shop.operate(&rotate, 0, "The rotation is complete");

    shop.kill(3);
    shop.start(3);
    shop.await_status(3, &["--strict"], 0, "healthy");
    assert!(with_old_password().contains("WRONGPASS"));
}

#[test]
fn a_successor_keeps_the_login_of_a_lost_cluster_and_refuses_its_data() {
    let mut shop = Shop::init();
    shop.start_founders();
    let (url, ca, lost) = (
        shop.url(1),
        shop.read("ca.crt"),
        path_in(&shop.directory, "lost"),
    );
    fs::rename(shop.path(""), &lost).unwrap();
    for node in 1..=3 {
        shop.kill(node);
        fs::rename(shop.machine(node), format!("{lost}/node-{node}")).unwrap();
    }
    let nodes = [1, 2, 3].map(|it| shop.address(it)).join(",");
    let flags = ["--nodes", &nodes, "--credentials-from", &lost];
    let backup = path_in(&shop.directory, "backup");
    let same_backup = [&flags[..], &["--backup-to", &backup]].concat();
    shop.run_init(&same_backup, 1, "choose a new path");
    shop.run_init(&flags, 0, "Wrote the files of shop");
    assert_eq!([shop.url(1), shop.read("ca.crt")], [url, ca]);

    fs::rename(format!("{lost}/node-3/data"), shop.path("node-3/data")).unwrap();
    shop.start(3);
    let mut refused = shop.nodes.remove(&3).unwrap();
    wait_until("node 3 ends", || refused.try_wait().unwrap().is_some()).unwrap();
    assert!(shop.log(3).contains("holds the data of"), "{}", shop.log(3));
    fs::remove_dir_all(shop.machine(3).join("data")).unwrap();
    (1..=3).for_each(|node| shop.start(node));
    shop.await_reply(3, "SET key 1", "OK");
    shop.await_output(&["events"], "the node starts");
    for words in [["rotate", "password"], ["stop", "3"]] {
        let words = [&words[..], &["--folder", &lost]].concat();
        expect_tool(&words, 1, "but the folder is that of shop");
    }
}
