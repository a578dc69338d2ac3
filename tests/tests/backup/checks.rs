//! What a node finds out about its own backup.

use std::fs;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{self, wait_until};

use super::{await_status, path_in};

#[test]
fn a_replaced_key_file_takes_effect() {
    let directory = server::directory().unwrap();
    let [target, key] = ["backup", "key"].map(|it| path_in(&directory, it));
    fs::write(&key, "k".repeat(32)).unwrap();
    let node = server::start(&["--backup-to", &target, "--backup-key-file", &key]).unwrap();
    let client = &mut node.lines();
    client.run_all(&["SET a 1"]);
    for (letter, status) in [("k", "ok"), ("w", "err"), ("k", "ok")] {
        fs::write(&key, letter.repeat(32)).unwrap();
        await_status(client, status);
    }
}

#[test]
fn lost_users_and_failed_pruning_are_reported() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let node = server::start(&["--backup-to", &target, "--backup-keep", "2s"]).unwrap();
    let client = &mut node.lines();
    client.run_all(&["SET a 1"]);
    await_status(client, "ok");
    // Only pruning lists the folder of another stream, and fails if that is a file.
    let obstacle = format!("{target}/group-9");
    fs::write(&obstacle, "").unwrap();
    fs::rename(format!("{target}/users"), path_in(&directory, "lost")).unwrap();
    let is_reported = || {
        node.output().contains("has lost an object")
            && client.call("INFO backup").contains("cannot be removed")
    };
    wait_until("both reports", is_reported).unwrap();
    fs::remove_file(&obstacle).unwrap();
    await_status(client, "ok");
}

#[test]
fn a_directory_that_the_nodes_do_not_share_is_not_safe() {
    let directories = [(); 2].map(|()| server::directory().unwrap());
    let mut options = Options::direct(2).with("--backup-to", "./backup");
    for (node, directory) in (1..).zip(&directories) {
        let command = ["env", "-C", directory.path().to_str().unwrap()];
        options
            .through
            .insert(node, command.map(String::from).into());
    }
    let cluster = Cluster::start(&options).unwrap();
    let client = &mut cluster.lines(1);
    wait_until("the warning", || {
        client
            .call("CLUSTER STATUS")
            .contains("must be the same storage")
    })
    .unwrap();
    let shared = format!(
        "CONFIG SET backup-to {}",
        path_in(&directories[0], "shared")
    );
    for node in cluster.nodes() {
        cluster.lines(node).run_all(&[&shared]);
    }
    for node in cluster.nodes() {
        await_status(&mut cluster.lines(node), "ok");
    }
}
