//! Changes of members and leaders that would stop a group are refused.

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;
use bailiwick_harness::slow_disk::SlowDisk;

use super::{expect, expect_error, leader_and_others};

/// Checks that an order is refused, and that the group still takes writes.
#[track_caller]
fn expect_refusal(cluster: &Cluster, node: u32, order: &str, reason: &str) {
    let text = expect_error(cluster, node, order, "ERR");
    assert!(text.contains(reason), "{order}: {text}");
    expect(cluster, node, "SET k v", &Value::ok());
}

#[test]
fn with_a_dead_member_only_changes_that_keep_a_live_majority_are_made() {
    let mut cluster = Cluster::start(&Options {
        group: vec![1, 2, 3],
        ..Options::direct(4)
    })
    .unwrap();
    cluster.kill(3).unwrap();
    // One of them leads. Node 4 is not a member.
    let reason = "no live majority: node 3 cannot be reached";
    expect_refusal(&cluster, 4, "GROUP REMOVE root 1", reason);
    expect_refusal(&cluster, 2, "GROUP REMOVE root 2", reason);
    expect_refusal(&cluster, 1, "CLUSTER FORGET 2", "is a member");
    for line in [
        "GROUP REPLACE root 2 WITH 4",
        "GROUP REMOVE root 3",
        "SET k w",
    ] {
        expect(&cluster, 1, line, &Value::ok());
    }
}

#[test]
fn a_member_that_hangs_is_not_counted_while_its_link_is_still_up() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let is_quiet = |node| cluster.group_info(node, "is_quiet") == Some(1);
    wait_until("the group is quiet", || cluster.nodes().all(is_quiet)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    cluster.stop(others[0]).unwrap();
    let order = format!("GROUP REMOVE root {}", others[1]);
    expect_refusal(&cluster, leader, &order, "no live majority");
}

#[test]
fn a_member_without_its_data_counts_neither_for_a_change_nor_in_the_status() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    cluster.kill(3).unwrap();
    cluster.wipe(3).unwrap();
    cluster.spawn(3).unwrap();
    cluster.wait_for_output(3, "GROUP REPLACE root 3").unwrap();
    let reason = "node 3 has lost its data directory";
    expect_refusal(&cluster, 1, "GROUP REMOVE root 2", reason);
    let leader = cluster.wait_for_leader().unwrap();
    let mut client = cluster.lines(leader);
    let mut await_status = |text| {
        client.await_text("CLUSTER STATUS", text);
    };
    await_status("Node 3 does not participate in group root");
    cluster.kill(if leader == 1 { 2 } else { 1 }).unwrap();
    await_status("Group root has no leader");
}

#[test]
fn a_member_with_a_stalled_disk_neither_leads_nor_counts() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let cluster = Cluster::start(&Options {
        through: [(3, disk.through())].into(),
        ..Options::direct(3)
    })
    .unwrap();
    expect(&cluster, 1, "GROUP TRANSFER root 1", &Value::ok());
    disk.while_stalled(|| {
        expect(&cluster, 1, "SET k v", &Value::ok());
        cluster
            .wait_for_output(3, "served through other members")
            .unwrap();
        for order in ["GROUP TRANSFER root 3", "GROUP REMOVE root 2"] {
            expect_refusal(&cluster, 1, order, "its disk does not respond");
        }
    });
    expect(&cluster, 1, "GROUP TRANSFER root 3", &Value::ok());
}

#[test]
fn a_node_is_not_added_while_its_disk_is_stalled() {
    let disk = SlowDisk::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let cluster = Cluster::start(&Options {
        group: vec![1],
        through: [(2, disk.through())].into(),
        ..Options::direct(2)
    })
    .unwrap();
    let mut operator = cluster.lines(1);
    disk.while_stalled(|| {
        expect(&cluster, 1, "SET k v", &Value::ok());
        operator.send("GROUP ADD root 2");
        cluster.wait_for_output(2, "the disk is stalled").unwrap();
        // Time for several steps of the change.
        std::thread::sleep(std::time::Duration::from_secs(1));
        expect(&cluster, 1, "SET k w", &Value::ok());
    });
    assert_eq!(operator.read(), "+OK");
}
