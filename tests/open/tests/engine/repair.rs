//! Placement, repair and rebalancing, and the traffic that they cause.

use bailiwick_frame::Protocol;
use bailiwick_open::Listing;
use bailiwick_open_simulator::{Cluster, config};

use crate::{cut_off, list, pass, run, started, total, words};

/// Of a key and its value.
const KEY_BYTES: u64 = 110;

fn fill(cluster: &mut Cluster, node: usize, keys: std::ops::Range<u64>) {
    let set = |n| cluster.submit(node, &format!("SET key:{n:06} {n:0100}"), Protocol::Resp2);
    for ticket in keys.map(set).collect::<Vec<_>>() {
        assert_eq!(cluster.reply(ticket), b"+OK\r\n");
    }
    pass(cluster, 20);
}

fn traffic_until(cluster: &mut Cluster, condition: impl Fn(&Cluster) -> bool) -> u64 {
    let before = total(cluster, |it| it.bytes_sent);
    assert!(cluster.run_until(condition));
    total(cluster, |it| it.bytes_sent) - before
}

#[test]
fn copies_go_to_different_regions_and_follow_weights() {
    let mut config = config(6, 3, 1, 1);
    config.members[0].weight = 3;
    let members = Cluster::with_placement(1, 1, config, 3, 1024)
        .engine(0)
        .status()
        .members;
    for (node, share) in [0.75, 0.5, 0.5].into_iter().enumerate() {
        assert!((members[node].share - share).abs() < 0.06, "{members:?}");
        assert_eq!(members[node].share + members[node + 3].share, 1.0);
    }
}

#[test]
fn traffic_after_a_cut_follows_the_changes_with_hints_and_without() {
    let cluster = &mut started(3, config(3, 3, 1, 1));
    cut_off(cluster, 0);
    fill(cluster, 0, 0..2000);
    fill(cluster, 1, 2000..4000);
    cluster.heal();
    let bytes = traffic_until(cluster, |it| {
        it.engines().all(|it| it.status().keys == 4000)
    });
    assert!(bytes < 3 * 4000 * KEY_BYTES, "{bytes}");

    cut_off(cluster, 0);
    fill(cluster, 0, 4000..4010);
    cluster.restart(0);
    cluster.heal();
    let bytes = traffic_until(cluster, |it| total(it, |it| it.differences) == 20);
    assert!(bytes < 20_000, "{bytes}");
}

#[test]
fn a_new_node_gets_its_keys_once_and_no_faster_than_allowed() {
    let cluster = &mut started(4, config(3, 3, 1, 1));
    fill(cluster, 0, 0..4000);
    (0..3).for_each(|node| cluster.engine(node).set_limits(300, 1_000_000));
    let before = total(cluster, |it| it.transfer_bytes);
    cluster.reconfigure(|it| it.members = config(4, 3, 1, 1).members);
    pass(cluster, 100);
    assert!((1..1000).contains(&cluster.engine(3).status().keys));
    assert_eq!(list(cluster, 3, Listing::Count { db: 0 }), ":4000");
    assert!(cluster.run_until(Cluster::is_settled));
    let moved = cluster.engine(3).status().keys;
    assert_eq!(cluster.engine(0).status().keys + moved, 4000);
    assert!(total(cluster, |it| it.transfer_bytes) - before < moved * KEY_BYTES * 3 / 2);
}

#[test]
fn a_write_to_a_large_set_sends_only_itself() {
    let cluster = &mut started(3, config(3, 3, 2, 2));
    let members: Vec<String> = (0..5000).map(|n| n.to_string()).collect();
    run(cluster, 0, &format!("SADD k {}", members.join(" ")));
    let before = total(cluster, |it| it.bytes_sent);
    assert_eq!(run(cluster, 1, "SADD k new"), ":1");
    assert_eq!(run(cluster, 2, "SREM k 77"), ":1");
    assert!(total(cluster, |it| it.bytes_sent) - before < 4000);
}

#[test]
fn a_damaged_value_is_replaced_and_never_returned() {
    let cluster = &mut started(3, config(3, 3, 1, 3));
    run(cluster, 0, "SET k value");
    cluster.engine(0).damage(0, b"k");
    assert_eq!(run(cluster, 0, "GET k"), "value");
    assert_eq!(total(cluster, |it| it.damaged), 1);
    cut_off(cluster, 1);
    cluster.engine(1).damage(0, b"k");
    assert!(run(cluster, 1, "GET k").contains("damaged"));
}

#[test]
fn a_stand_in_keeps_writes_and_a_listing_fails_rather_than_being_short() {
    let cluster = &mut started(4, config(4, 2, 1, 1));
    cut_off(cluster, 0);
    fill(cluster, 0, 0..300);
    assert!(list(cluster, 0, Listing::Count { db: 0 }).starts_with("-CLUSTERDOWN"));
    cluster.heal();
    pass(cluster, 300);
    let (mut cursor, mut keys) = (0, 0);
    while cursor != 0 || keys == 0 {
        let page = list(
            cluster,
            1,
            Listing::Scan {
                db: 0,
                cursor,
                count: 20,
                pattern: None,
                kind: None,
            },
        );
        cursor = page.split(' ').next().unwrap().parse().unwrap();
        keys += page.matches("key:").count();
        assert_ne!(keys, 0);
    }
    assert_eq!(keys, 300);
    assert_eq!(list(cluster, 2, Listing::Flush { db: None }), "+OK");
    assert!(cluster.run_until(|it| it.engines().all(|it| it.memory_bytes() == 0)));
}

#[test]
fn a_write_waits_for_a_former_owner_that_could_still_answer_reads() {
    let mut config = config(3, 2, 1, 2);
    config.members[2].weight = 0;
    let cluster = &mut started(3, config.clone());
    (config.members[1].weight, config.members[2].weight) = (0, 1);
    config.epoch += 1;
    cluster.engine(0).configure(config.clone());
    cluster.engine(2).configure(config.clone());
    assert!(run(cluster, 0, "SET k a").starts_with("-UNCERTAIN"));
    assert_eq!(run(cluster, 1, "GET k"), "_");
    cluster.engine(1).configure(config);
    assert_eq!(run(cluster, 0, "SET k b"), "+OK");
    assert_eq!(run(cluster, 1, "GET k"), "b");
}

#[test]
fn a_smaller_read_quorum_sees_the_writes_from_before() {
    let mut cluster = started(3, config(3, 3, 2, 2));
    cut_off(&mut cluster, 2);
    assert_eq!(run(&mut cluster, 0, "SET k new"), "+OK");
    // Without its hints, the coordinator does not repair the copy before it is read.
    cluster.restart(0);
    cluster.reconfigure(|config| (config.read, config.write) = (1, 3));
    pass(&mut cluster, 500);
    assert!(cluster.engine(2).status().ranges_to_take > 0);
    cluster.heal();
    cluster.step();
    assert_eq!(run(&mut cluster, 2, "GET k"), "new");
    assert!(cluster.run_until(Cluster::is_settled));
}

#[test]
fn requests_without_a_quorum_outlast_a_short_loss_of_links() {
    for (read, write) in [(2, 2), (3, 1)] {
        let cluster = &mut started(3, config(3, 3, read, write));
        cut_off(cluster, 0);
        let tickets = ["SET k v", "GET k"].map(|it| cluster.submit(0, it, Protocol::Resp3));
        pass(cluster, 50);
        cluster.heal();
        assert_eq!(tickets.map(|it| words(&cluster.reply(it))), ["+OK", "v"]);
        cut_off(cluster, 0);
        assert!(run(cluster, 0, "SET k w").starts_with("-CLUSTERDOWN"));
    }
}

#[test]
fn a_write_keeps_its_copies_when_its_stand_in_succeeds_its_owner() {
    let cluster = &mut started(4, config(4, 3, 1, 2));
    let owners = cluster.engine(0).owners(b"k").to_vec();
    let owner = owners[0] as usize;
    let stand_in = (0..4).find(|it| !owners.contains(it)).unwrap() as usize;
    cluster.partition(1 << owner | 1 << stand_in);
    cluster.step();
    assert_eq!(run(cluster, owner, "SET k v"), "+OK");
    cluster.reconfigure(|config| config.members[owner].weight = 0);
    pass(cluster, 300);
    cluster.wipe(stand_in);
    cluster.heal();
    assert!(cluster.run_until(Cluster::is_settled));
    assert_eq!(run(cluster, stand_in, "GET k"), "v");
}
