//! Nodes give up the data of groups that they have left, and of groups that were dropped.

use std::thread;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::{connect, expect, expect_error};

/// Three nodes, of which only the first is in the root group.
fn start() -> Cluster {
    let options = Options {
        group: vec![1],
        ..Options::direct(3).with("--checkpoint-log-size", "1mb")
    };
    Cluster::start(&options).unwrap()
}

#[track_caller]
fn order(cluster: &Cluster, node: u32, line: &str) {
    expect(cluster, node, line, &Value::ok());
}

/// Repeats a command until it has this reply, as it may depend on a move or on a node's directory.
#[track_caller]
fn insist(cluster: &Cluster, node: u32, line: &str, wanted: &Value) {
    let is_so = || {
        let reply = cluster.connect(node).and_then(|mut it| it.run(line));
        reply.is_ok_and(|reply| reply == *wanted)
    };
    wait_until(line, is_so).unwrap();
}

/// Waits until a node has keys, or none, in its memory.
#[track_caller]
fn await_keys(cluster: &Cluster, node: u32, has_keys: bool) {
    let is_so = || cluster.lines(node).call("INFO keyspace").contains("db0:") == has_keys;
    wait_until("the keys in memory", is_so).unwrap();
}

fn has_checkpoints(cluster: &Cluster, node: u32, group: u32) -> bool {
    let data = cluster.launch(node).data_path();
    data.join(format!("checkpoint/group-{group}")).exists()
}

/// Writes enough to the prefix `g:` for these nodes to have keys and a checkpoint of its group.
fn fill(cluster: &Cluster, nodes: &[u32]) {
    order(
        cluster,
        1,
        &format!("SET g:large {}", "v".repeat(1_200_000)),
    );
    for &node in nodes {
        await_keys(cluster, node, true);
        wait_until("a checkpoint", || has_checkpoints(cluster, node, 1)).unwrap();
    }
}

/// Waits until a node has deleted the only group of which it had keys.
#[track_caller]
fn await_deletion(cluster: &Cluster, node: u32, group: u32) {
    await_keys(cluster, node, false);
    wait_until("no checkpoint", || !has_checkpoints(cluster, node, group)).unwrap();
}

fn restart(cluster: &mut Cluster, node: u32) {
    cluster.kill(node).unwrap();
    cluster.spawn(node).unwrap();
    insist(cluster, node, "EXISTS nothing", &Value::Integer(0));
}

#[test]
fn removed_members_delete_their_data_even_if_they_were_down_and_can_be_added_again() {
    let mut cluster = start();
    insist(
        &cluster,
        1,
        "PREFIX CREATE g: NODES 1 2 3 AS g",
        &Value::ok(),
    );
    order(&cluster, 1, "SET g:a 1");
    fill(&cluster, &[2, 3]);
    cluster.kill(3).unwrap();
    order(&cluster, 1, "GROUP REMOVE g 3");
    order(&cluster, 1, "GROUP REMOVE g 2");
    await_deletion(&cluster, 2, 1);
    cluster.spawn(3).unwrap();
    insist(&cluster, 3, "GET g:a", &Value::bytes("1"));
    await_deletion(&cluster, 3, 1);
    restart(&mut cluster, 3);
    assert!(!cluster.lines(3).call("INFO keyspace").contains("db0:"));
    // One comes back in the process in which it has left, the other after a restart.
    order(&cluster, 3, "SET g:b 2");
    for line in ["GROUP ADD g 2", "GROUP ADD g 3", "GROUP REMOVE g 1"] {
        order(&cluster, 1, line);
    }
    await_keys(&cluster, 1, false);
    restart(&mut cluster, 2);
    expect(&cluster, 2, "GET g:a", &Value::bytes("1"));
    expect(&cluster, 2, "GET g:b", &Value::bytes("2"));
}

#[test]
fn a_founder_that_has_left_the_root_group_still_introduces_its_members_after_a_restart_of_all() {
    let mut cluster = start();
    order(&cluster, 1, "SET a 1");
    order(&cluster, 1, "SAVE");
    order(&cluster, 1, "GROUP ADD root 2");
    order(&cluster, 1, "GROUP REMOVE root 1");
    await_deletion(&cluster, 1, 0);
    for node in 1..=3 {
        cluster.kill(node).unwrap();
    }
    for node in 1..=3 {
        cluster.spawn(node).unwrap();
    }
    for node in 1..=3 {
        insist(&cluster, node, "GET a", &Value::bytes("1"));
    }
    assert!(!cluster.lines(1).call("INFO keyspace").contains("db0:"));
}

#[test]
fn the_root_group_is_found_after_a_restart_of_all_although_its_founder_has_lost_its_data() {
    let mut cluster = start();
    insist(&cluster, 1, "PREFIX CREATE g: NODES 3 AS g", &Value::ok());
    for line in [
        "SET a 1",
        "SET g:a 2",
        "GROUP ADD root 2",
        "GROUP REMOVE root 1",
    ] {
        order(&cluster, 1, line);
    }
    await_keys(&cluster, 1, false);
    let file = cluster.launch(3).data_path().join("ROOTHISTORY");
    wait_until("the history", || file.exists()).unwrap();
    for node in 1..=3 {
        cluster.kill(node).unwrap();
    }
    cluster.wipe(1).unwrap();
    for node in 1..=3 {
        cluster.spawn(node).unwrap();
    }
    for node in 1..=3 {
        insist(&cluster, node, "GET a", &Value::bytes("1"));
        insist(&cluster, node, "GET g:a", &Value::bytes("2"));
    }
}

#[test]
fn a_node_whose_addition_is_given_up_deletes_what_it_has_fetched() {
    let options = Options {
        group: vec![1],
        ..Options::relayed(2)
    };
    let mut cluster = Cluster::start(&options).unwrap();
    insist(&cluster, 1, "PREFIX CREATE g: NODES 1 AS g", &Value::ok());
    // The directory is not to change from here on.
    let has_arrived = || {
        let info = cluster.lines(2).call("PREFIX INFO g:");
        info.contains("|group|$1|g|") && info.contains("|handoff|$-1")
    };
    wait_until("the end of the move", has_arrived).unwrap();
    // Each of these takes a round trip, so the node needs seconds to catch up.
    let write = format!("SET g:large {}", "v".repeat(1_100_000));
    (0..24).for_each(|_| order(&cluster, 1, &write));
    cluster.relay().set_both(1, 2, Rule::slow(100, 0));
    let mut operator = connect(&cluster, 1);
    let adding = thread::spawn(move || operator.run("GROUP ADD g 2"));
    await_keys(&cluster, 2, true);
    cluster.kill(1).unwrap();
    assert!(adding.join().unwrap().is_err());
    cluster.spawn(1).unwrap();
    await_keys(&cluster, 2, false);
}

#[test]
fn a_group_without_prefixes_is_dropped_everywhere_and_its_name_is_free() {
    let mut cluster = start();
    insist(
        &cluster,
        1,
        "PREFIX CREATE g: NODES 1 2 3 AS g",
        &Value::ok(),
    );
    order(&cluster, 1, "SET g:a 1");
    fill(&cluster, &[2, 3]);
    let refusal = |line| expect_error(&cluster, 2, line, "ERR");
    assert!(refusal("GROUP DROP root").contains("root group cannot be dropped"));
    assert!(refusal("GROUP DROP h").contains("unknown group 'h'"));
    assert!(refusal("GROUP DROP g").contains("prefix 'g:'"));
    cluster.kill(3).unwrap();
    insist(&cluster, 1, "PREFIX DROP g:", &Value::ok());
    insist(&cluster, 2, "GROUP DROP g", &Value::ok());
    wait_until("no checkpoint", || !has_checkpoints(&cluster, 2, 1)).unwrap();
    order(&cluster, 1, "GROUP DROP g");
    for node in [1, 2] {
        let listed = cluster.lines(node).call("GROUP LIST");
        assert_eq!(listed.matches("configuration").count(), 1, "{listed}");
        expect_error(&cluster, node, "GROUP INFO g", "ERR");
        expect_error(&cluster, node, "PREFIX CREATE h: GROUP g", "ERR");
    }
    order(&cluster, 2, "GROUP CREATE g NODES 2");
    order(&cluster, 2, "PREFIX CREATE h: GROUP g");
    cluster.spawn(3).unwrap();
    insist(&cluster, 3, "GET g:a", &Value::bytes("1"));
    await_deletion(&cluster, 3, 1);
    restart(&mut cluster, 2);
    order(&cluster, 3, "SET h:a 2");
    expect(&cluster, 2, "DBSIZE", &Value::Integer(3));
}

#[test]
fn a_node_that_was_down_while_its_groups_were_dropped_becomes_ready() {
    let mut cluster = start();
    let groups = ["a", "b", "c", "d"];
    for group in groups {
        let create = format!("PREFIX CREATE {group}: NODES 1 2 3 AS {group}");
        insist(&cluster, 1, &create, &Value::ok());
        let has_moved = || {
            let owner = cluster.lines(3).call(&format!("PREFIX OWNER {group}:k"));
            owner.contains(&format!("|group|$1|{group}"))
        };
        wait_until("the move", has_moved).unwrap();
        order(&cluster, 3, &format!("SET {group}:k 1"));
    }
    cluster.kill(3).unwrap();
    for group in groups {
        insist(&cluster, 1, &format!("PREFIX DROP {group}:"), &Value::ok());
        insist(&cluster, 1, &format!("GROUP DROP {group}"), &Value::ok());
    }
    cluster.spawn(3).unwrap();
    insist(&cluster, 3, "GET d:k", &Value::bytes("1"));
    let is_ready = || (cluster.lines(3).call("CLUSTER INFO")).contains("node_ready:1");
    wait_until("readiness", is_ready).unwrap();
}

#[test]
fn lost_groups_are_dropped_once_their_prefixes_are_reclaimed_and_their_members_forgotten() {
    let options = Options {
        group: vec![1],
        ..Options::direct(2).with("--request-timeout", "3000")
    };
    let mut cluster = Cluster::start(&options).unwrap();
    insist(&cluster, 1, "PREFIX CREATE g: NODES 2 AS g", &Value::ok());
    order(&cluster, 1, "GROUP CREATE spare NODES 2");
    order(&cluster, 1, "GROUP CREATE other NODES 2");
    let is_there = || {
        let reply = connect(&cluster, 1).run("GROUP DROP g").unwrap();
        matches!(reply, Value::Error(text) if text.contains("group 'g' owns prefix 'g:'"))
    };
    wait_until("the move", is_there).unwrap();
    insist(&cluster, 1, "DBSIZE", &Value::Integer(0));
    cluster.kill(2).unwrap();
    expect_error(&cluster, 1, "GROUP DROP g", "ERR");
    let told = expect_error(&cluster, 1, "GROUP DROP spare", "CLUSTERDOWN");
    assert!(told.contains("Group 'g' does not answer"), "{told}");
    order(&cluster, 1, "PREFIX RECLAIM g: FORCE");
    for group in ["g", "spare", "other"] {
        order(&cluster, 1, &format!("GROUP DROP {group}"));
    }
    order(&cluster, 1, "CLUSTER FORGET 2");
}
