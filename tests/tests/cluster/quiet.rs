//! Idle groups, which share threads and heartbeats.

use std::fs;
use std::time::Duration;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options, field};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::{connect, expect, leader_and_others};

fn wait_for_quiet(cluster: &Cluster, nodes: &[u32]) {
    let is_quiet = |node: &u32| cluster.group_info(*node, "is_quiet") == Some(1);
    wait_until("the group is quiet", || nodes.iter().all(is_quiet)).unwrap();
}

/// A cluster with a key, whose group is quiet; its leader, and the others.
fn quiet(options: &Options) -> (Cluster, u32, Vec<u32>) {
    let cluster = Cluster::start(options).unwrap();
    expect(&cluster, 1, "SET which old", &Value::ok());
    wait_for_quiet(&cluster, &[1, 2, 3]);
    let (leader, others) = leader_and_others(&cluster);
    (cluster, leader, others)
}

/// Waits until these nodes have one of them as their leader, without a request to the group.
fn wait_for_successor(cluster: &Cluster, nodes: &[u32]) {
    let has_one = |node: &u32| {
        cluster
            .group_info(*node, "leader")
            .is_some_and(|it| nodes.contains(&it))
    };
    wait_until("another member leads", || nodes.iter().all(has_one)).unwrap();
}

#[test]
fn a_quiet_leader_keeps_its_lease_and_every_member_serves() {
    let (cluster, leader, others) = quiet(&Options::direct(3));
    // Without renewals, the time that is left would only fall.
    let mut left_before = u64::MAX;
    wait_until("the lease is renewed in quiet", || {
        let leader = cluster.wait_for_leader().unwrap();
        let info = connect(&cluster, leader).run("GROUP INFO").unwrap().text();
        let left = field(&info, "lease_left_ms").unwrap().parse().unwrap();
        let is_quiet = field(&info, "is_quiet") == Some("1");
        let before = std::mem::replace(&mut left_before, if is_quiet { left } else { u64::MAX });
        is_quiet && left > before
    })
    .unwrap();
    for (node, value) in [(others[0], "a"), (leader, "b")] {
        wait_for_quiet(&cluster, &[1, 2, 3]);
        expect(&cluster, node, &format!("SET which {value}"), &Value::ok());
        wait_for_quiet(&cluster, &[1, 2, 3]);
        expect(&cluster, others[1], "GET which", &Value::bytes(value));
    }
}

#[test]
fn a_quiet_leader_that_is_cut_off_is_replaced_and_shows_nothing_old() {
    let (cluster, leader, others) = quiet(&Options::relayed(3));
    cluster.relay().set_all_of(leader, Rule::HELD);
    wait_for_successor(&cluster, &others);
    expect(&cluster, others[0], "SET which new", &Value::ok());
    let mut deposed = connect(&cluster, leader);
    deposed.send(b"GET which\r\n").unwrap();
    cluster.relay().heal();
    assert_eq!(deposed.read().unwrap(), Value::bytes("new"));
}

#[test]
fn idle_nodes_notice_that_one_connection_of_a_link_is_dead() {
    let (cluster, leader, others) = quiet(&Options::relayed(3));
    // Any request would keep the nodes from becoming idle, so only their logs are read.
    std::thread::sleep(Duration::from_secs(3));
    let cuts = |node| cluster.output(node).matches("link down").count();
    let before = [leader, others[0]].map(cuts);
    cluster.relay().set(others[0], leader, Rule::HELD);
    wait_until("both give up the link", || {
        cuts(leader) > before[0] && cuts(others[0]) > before[1]
    })
    .unwrap();
}

#[test]
fn a_group_falls_quiet_without_a_dead_member_and_wakes_for_its_return() {
    let (mut cluster, leader, others) = quiet(&Options::direct(3));
    cluster.kill(leader).unwrap();
    wait_for_successor(&cluster, &others);
    expect(&cluster, others[0], "SET which new", &Value::ok());
    wait_for_quiet(&cluster, &others);
    cluster.restart(leader).unwrap();
    expect(&cluster, leader, "GET which", &Value::bytes("new"));
    wait_for_quiet(&cluster, &[1, 2, 3]);
}

#[test]
fn idle_groups_have_no_threads_of_their_own() {
    const GROUPS: usize = 24;
    let (cluster, ..) = quiet(&Options::direct(3));
    let info = connect(&cluster, 1).run("INFO server").unwrap().text();
    let tasks = format!("/proc/{}/task", field(&info, "process_id").unwrap());
    let threads = || fs::read_dir(&tasks).unwrap().count();
    let before = threads();
    for group in 0..GROUPS {
        let nodes = if group % 2 == 0 { "1 2 3" } else { "1" };
        expect(
            &cluster,
            1,
            &format!("GROUP CREATE g{group} NODES {nodes}"),
            &Value::ok(),
        );
    }
    for group in 0..GROUPS {
        wait_until("a new group is quiet", || {
            let info = connect(&cluster, 1).run(&format!("GROUP INFO g{group}"));
            field(&info.unwrap().text(), "is_quiet") == Some("1")
        })
        .unwrap();
    }
    wait_until("the threads end", || threads() < before + GROUPS / 4).unwrap();
}
