//! Nodes without the others: their output while they wait, and that they can be stopped.

use std::thread;
use std::time::{Duration, Instant};

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;
use bailiwick_workloads::counting::Counting;

use super::{connect, expect, expect_error, leader_and_others};

/// Maximum time for a shutdown; one that waits for other nodes would take longer, or for ever.
const END_WITHIN: Duration = Duration::from_secs(25);

#[test]
fn a_node_that_waits_for_others_says_for_whom() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    wipe_all(&mut cluster);
    cluster.spawn(2).unwrap();
    cluster.wait_for_output(2, "missing=\"1 3\"").unwrap();
    // A slow first start has left the same line in the log.
    wait_until("nodes 1 and 3 are missing", || {
        let answer = cluster.connect(2).and_then(|mut it| it.run("GET x"));
        answer.is_ok_and(|answer| answer.text().contains("waits for"))
    })
    .unwrap();
    let text = expect_error(&cluster, 2, "GET x", "LOADING");
    assert!(text.contains("nodes 1 and 3"), "{text}");
    let info = connect(&cluster, 2).run("INFO persistence").unwrap().text();
    assert!(info.contains("loading:1\r\n"), "{info}");
    assert!(info.contains("loading_missing_nodes:1,3\r\n"), "{info}");
    cluster.spawn(3).unwrap();
    wait_until("only node 1 is missing", || {
        let client = cluster.connect(3);
        let answer = client.and_then(|mut client| client.run("GET x"));
        answer.is_ok_and(|answer| answer.text().contains("waits for node 1:"))
    })
    .unwrap();
    cluster.restart(1).unwrap();
    cluster.wait_until_ready(2).unwrap();
    expect(&cluster, 2, "SET x 1", &Value::ok());
}

#[test]
fn a_restarted_node_that_has_answered_ping_keeps_doing_so_when_others_return() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    expect(&cluster, 1, "SET x 1", &Value::ok());
    cluster.nodes().for_each(|it| cluster.kill(it).unwrap());
    cluster.restart(1).unwrap();
    let mut client = cluster.lines(1);
    cluster.spawn(2).unwrap();
    wait_until("node 1 has caught up", || {
        assert_eq!(client.call("PING"), "+PONG");
        client.call("CLUSTER INFO").contains("node_ready:1")
    })
    .unwrap();
}

/// Stops all nodes and removes their data, so that the next start founds the cluster again.
fn wipe_all(cluster: &mut Cluster) {
    for node in cluster.nodes() {
        cluster.kill(node).unwrap();
        cluster.wipe(node).unwrap();
    }
}

#[test]
fn a_new_node_knows_the_level_of_its_cluster_when_it_opens() {
    let options = Options {
        group: vec![1, 2],
        ..Options::direct(3)
    };
    let mut cluster = Cluster::start(&options).unwrap();
    for _ in 0..5 {
        wipe_all(&mut cluster);
        cluster.spawn(3).unwrap();
        wait_until("it listens", || cluster.connect(3).is_ok()).unwrap();
        let (mut client, mut reply) = (cluster.lines(3), String::new());
        cluster.spawn(2).unwrap();
        cluster.spawn(1).unwrap();
        wait_until("it opens", || {
            reply = client.call("PREFIX SET a: MAXOPS 10");
            !reply.starts_with("-LOADING")
        })
        .unwrap();
        assert_eq!(reply, "+OK");
    }
}

#[test]
fn a_prefix_on_its_way_to_the_group_of_the_file_is_no_difference() {
    let mut tables = "[[group]]\nname = \"g\"\nnodes = [2]\n".to_owned();
    // The pattern is reported at the end of the comparison.
    for prefix in (0..30).map(|n| format!("g{n}:")).chain(["p:*".to_owned()]) {
        tables += &format!("[[prefix]]\nprefix = \"{prefix}\"\ngroup = \"g\"\n");
    }
    let options = Options {
        group: vec![1],
        tables,
        ..Options::direct(2)
    };
    let mut cluster = Cluster::start(&options).unwrap();
    cluster
        .wait_for_output(1, "of the cluster's file exist")
        .unwrap();
    cluster.stop(2).unwrap();
    // The remaining moves stall for longer than a node waits for its directory to be calm.
    thread::sleep(Duration::from_secs(5));
    cluster.cont(2).unwrap();
    cluster
        .wait_for_output(1, "has a pattern for a prefix")
        .unwrap();
    let output = cluster.output(1);
    assert!(!output.contains("file differs"), "{output}");
}

#[test]
fn a_paused_member_does_not_blame_its_clock_for_the_old_reports_of_a_lost_leader() {
    let mut cluster = Cluster::start(&Options::direct(3).steady()).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    // Writes keep the group from falling quiet, so the leader reports its time every second.
    let counting = Counting::start(&cluster, "busy", vec![leader], 1).unwrap();
    counting.wait_for(10).unwrap();
    cluster.stop(others[0]).unwrap();
    thread::sleep(Duration::from_millis(1200));
    counting.stop().unwrap();
    cluster.kill(leader).unwrap();
    cluster.kill(others[1]).unwrap();
    thread::sleep(Duration::from_millis(1200));
    cluster.cont(others[0]).unwrap();
    // A clock is reported when it has seemed wrong for two seconds.
    thread::sleep(Duration::from_secs(3));
    let output = cluster.output(others[0]);
    assert!(!output.contains("node's clock"), "{output}");
}

#[test]
fn nodes_end_when_they_are_told_to_although_the_root_group_cannot_be_reached() {
    let tables = "[[group]]\nname = \"eu\"\nnodes = [1, 2, 3]\n\
                  [[prefix]]\nprefix = \"eu:\"\ngroup = \"eu\"\n";
    let mut cluster = Cluster::start(&Options {
        group: vec![1, 4, 5],
        tables: tables.to_owned(),
        ..Options::direct(5)
    })
    .unwrap();
    wait_until("the prefix has its group", || {
        let owner = connect(&cluster, 2).run("PREFIX OWNER eu:x").unwrap();
        matches!(owner, Value::List(row) if row.last() == Some(&Value::bytes("eu")))
    })
    .unwrap();
    expect(&cluster, 2, "SET eu:x 1", &Value::ok());
    for node in 1..=5 {
        cluster.kill(node).unwrap();
    }
    // Without nodes 4 and 5 the root group has no leader, and group eu has one.
    for node in 1..=3 {
        cluster.spawn(node).unwrap();
    }
    wait_until("the group has a leader again", || {
        let client = cluster.connect(2);
        let answer = client.and_then(|mut client| client.run("GET eu:x"));
        answer.is_ok_and(|answer| answer == Value::bytes("1"))
    })
    .unwrap();
    for node in 1..=3 {
        let began = Instant::now();
        assert_eq!(cluster.terminate(node).unwrap(), 0, "node {node}");
        let elapsed = began.elapsed();
        assert!(elapsed < END_WITHIN, "node {node} took {elapsed:?}");
    }
}
