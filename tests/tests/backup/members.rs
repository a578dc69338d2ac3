//! The backup of a group whose uploader loses its disk.

use std::fs;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{self, wait_until};

use super::{await_moment, await_status, expect_tool, moment, path_in, restored_node};

#[test]
fn another_member_continues_without_a_gap_when_the_uploader_returns_with_an_empty_disk() {
    let directory = server::directory().unwrap();
    let [target, aside] = ["backup", "aside"].map(|it| path_in(&directory, it));
    // Heads announce this interval, so a node that waits for their uploader outlasts the test.
    let options = Options::direct(3)
        .with("--fsync", "never")
        .with("--backup-to", &target)
        .with("--backup-interval", "10m");
    let mut cluster = Cluster::start(&options).unwrap();
    for node in cluster.nodes() {
        await_status(&mut cluster.lines(node), "ok");
    }
    let mut uploaders = Vec::new();
    wait_until("a single uploader", || {
        let uploads = |it: &u32| cluster.lines(*it).call("INFO backup").contains("uploads=1");
        uploaders = Vec::from_iter(cluster.nodes().filter(uploads));
        uploaders.len() == 1
    })
    .unwrap();
    let uploader = uploaders[0];
    let client = &mut cluster.lines(uploader % 3 + 1);
    client.run_all(&["SET key unsaved"]);
    let before = moment(client);
    client.run_all(&["SET key later"]);

    // No member can take over until the uploader is back.
    fs::rename(&target, &aside).unwrap();
    fs::write(&target, "not a directory").unwrap();
    cluster.kill(uploader).unwrap();
    cluster.wipe(uploader).unwrap();
    cluster.restart(uploader).unwrap();
    let replace = format!("GROUP REPLACE root {uploader}");
    client.await_reply(&replace, "+OK");
    cluster.wait_for_agreement().unwrap();
    for node in cluster.nodes() {
        let client = &mut cluster.lines(node);
        await_status(client, "err");
        // Two checkpoints would let it trim the log that the backup lacks.
        client.run_all(&["SAVE", "INCR writes", "SAVE", "INCR writes"]);
    }
    wait_until("the target is back", || {
        // A node may create the directory in between.
        let _ = fs::remove_file(&target).or_else(|_| fs::remove_dir_all(&target));
        fs::rename(&aside, &target).is_ok()
    })
    .unwrap();

    await_moment(&[&target], &before);
    let restored = restored_node(&[&target, "--at", &before], 0);
    assert_eq!(restored.lines().call("GET key"), "$7|unsaved");
    expect_tool(&["backup", "verify", &target], 0, "Nothing is damaged");
}
