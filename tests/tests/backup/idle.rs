//! The backup of a cluster that nobody writes to.

use std::fs;
use std::time::UNIX_EPOCH;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::{self, wait_until};

use super::{await_moment, await_status, moment, path_in, restored_node};

fn is_idle(client: &mut Lines) -> bool {
    let info = client.call("INFO backup");
    info.contains("backup_status:ok") && info.contains("backup_age_ms:0")
}

#[test]
fn a_write_wakes_a_node_that_shares_no_group_with_it() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let layout = Layout::three(1).with("--backup-to", target.as_str());
    let world = World::start(&Layout {
        root: vec![1],
        ..layout
    })
    .unwrap();
    let [writer, other] = &mut [2, 3].map(|it| world.cluster.lines(it));
    wait_until("an age of zero", || is_idle(writer) && is_idle(other)).unwrap();
    wait_until("the end of the rest", || {
        writer.run_all(&["SET us:1 new"]);
        !is_idle(other)
    })
    .unwrap();
}

#[test]
fn an_idle_time_is_restored_and_a_broken_target_is_noticed() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    // The rest is a quarter of that.
    let node = server::start(&["--backup-to", &target, "--backup-keep", "16s"]).unwrap();
    let client = &mut node.lines();
    client.run_all(&["SET a 1"]);
    wait_until("an age of zero", || is_idle(client)).unwrap();
    let at = UNIX_EPOCH.elapsed().unwrap().as_millis().to_string();
    let restored = restored_node(&[&target, "--at", &at], 0);
    assert_eq!(restored.lines().call("GET a"), "$1|1");
    wait_until("a file in place of the target", || {
        fs::remove_dir_all(&target)
            .and_then(|()| fs::write(&target, ""))
            .is_ok()
    })
    .unwrap();
    await_status(client, "err");
}

#[test]
fn a_quiet_group_is_sealed_without_being_woken() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let cluster = Cluster::start(&Options::direct(3)).unwrap();
    let client = &mut cluster.lines(1);
    let setting = format!("CONFIG CLUSTER SET backup-interval 100ms backup-to {target}");
    client.run_all(&["SET a 1", &setting]);
    await_status(client, "ok");
    // Each moment keeps the backup from resting.
    wait_until("a quiet group", || {
        await_moment(&[&target], &moment(client));
        cluster
            .nodes()
            .all(|it| cluster.group_info(it, "is_quiet") == Some(1))
    })
    .unwrap();
}

#[test]
fn a_cluster_rests_while_a_minority_is_down() {
    let directory = server::directory().unwrap();
    let target = path_in(&directory, "backup");
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let client = &mut cluster.lines(1);
    let setting = format!("CONFIG CLUSTER SET backup-to {target}");
    client.run_all(&["SET a 1", &setting]);
    await_status(client, "ok");
    cluster.kill(3).unwrap();
    wait_until("an age of zero", || is_idle(client)).unwrap();
    let restored = restored_node(&[&target], 0);
    assert_eq!(restored.lines().call("GET a"), "$1|1");
}
