//! The last upload of a node that shuts down.

use std::fs;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::{self, Launch, Server, wait_until};

use super::{await_status, path_in, restored_node};
use crate::process::shards::groups;

const WARNING: &str = "the last writes may not be in the backup yet";

/// Writes a key, shuts down the members that do not upload, and expects it in the backup.
fn shut_down_after_a_write(kills_uploader_first: bool) {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let options = Options::direct(3)
        .with("--backup-to", &target)
        .with("--backup-interval", "10m");
    let mut cluster = Cluster::start(&options).unwrap();
    let uploaders = |cluster: &Cluster| {
        let uploads = |it: &u32| cluster.lines(*it).call("INFO backup").contains("uploads=1");
        Vec::from_iter(cluster.nodes().filter(uploads))
    };
    for node in cluster.nodes() {
        await_status(&mut cluster.lines(node), "ok");
    }
    let mut found = Vec::new();
    wait_until("a single uploader", || {
        found = uploaders(&cluster);
        found.len() == 1
    })
    .unwrap();
    let uploader = found[0];
    let others = Vec::from_iter(cluster.nodes().filter(|it| *it != uploader));
    cluster.lines(others[0]).run_all(&["SET last 1"]);
    if kills_uploader_first {
        cluster.kill(uploader).unwrap();
    }
    for node in others {
        cluster.terminate(node).unwrap();
    }
    if !kills_uploader_first {
        cluster.kill(uploader).unwrap();
    }
    let restored = restored_node(&[&target], 0);
    assert_eq!(restored.lines().call("EXISTS last"), ":1");
}

#[test]
fn a_member_that_shuts_down_has_the_last_writes_uploaded_while_there_is_a_majority() {
    shut_down_after_a_write(false);
}

#[test]
fn a_member_that_shuts_down_uploads_the_last_writes_itself_if_the_uploader_is_gone() {
    shut_down_after_a_write(true);
}

/// Starts a node that uploads only when it has to.
fn start(target: &str, shards: &str) -> Server {
    let launch = Launch::unsynced().unwrap().args(["--shards", shards]);
    let launch = launch.args(["--backup-to", target, "--backup-interval", "10m"]);
    launch.start().unwrap()
}

fn shut_down(server: &mut Server) {
    server.signal(libc::SIGTERM).unwrap();
    assert_eq!(server.wait_for_end().unwrap(), 0);
}

#[test]
fn groups_that_have_just_been_created_are_uploaded_too() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let mut server = start(&target, "2");
    wait_until("slots move", || !groups(&server).1.is_empty()).unwrap();
    let pairs = String::from_iter((0..200).map(|key| format!(" {key} 1")));
    server.lines().run_all(&[&format!("MSET{pairs}")]);
    shut_down(&mut server);
    let restored = restored_node(&[&target], 0);
    assert_eq!(restored.lines().call("DBSIZE"), ":200");
}

#[test]
fn a_node_that_cannot_upload_the_last_writes_warns() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let mut server = start(&target, "1");
    await_status(&mut server.lines(), "ok");
    fs::rename(&target, path_in(&directory, "moved")).unwrap();
    fs::write(&target, "not a directory").unwrap();
    server.lines().run_all(&["SET last 1"]);
    shut_down(&mut server);
    assert!(server.output().contains(WARNING), "{}", server.output());
}
