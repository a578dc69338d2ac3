//! Nodes that reach only some of the others, or have just come back: the service that their clients
//! get.

use std::time::{Duration, Instant};

use bailiwick_harness::client::{Value, request};
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;
use bailiwick_workloads::counting::Counting;

use super::{NEVER_MS, connect, expect, expect_error, leader_and_others};

/// Cuts the link between the leader and another member. Returns the one of the two that then misses
/// its leader, and the member that still reaches both.
pub(crate) fn cut_a_follower_off(cluster: &Cluster) -> (u32, u32) {
    let is_cut_off = |node: &u32| {
        let output = cluster.output(*node);
        output.contains("clients are served through them")
    };
    loop {
        let (leader, others) = leader_and_others(cluster);
        let between = others[1];
        cluster.relay().set_both(leader, others[0], Rule::CUT);
        // From now on either of the two may lead, and the other one is cut off.
        let mut found = None;
        wait_until("a member misses its leader", || {
            found = [leader, others[0]].into_iter().find(is_cut_off);
            found.is_some() || cluster.leader() == Some(between)
        })
        .unwrap();
        if let Some(follower) = found {
            return (follower, between);
        }
        // The third node has taken the lead, as it may while the first leader is new.
        cluster.relay().heal();
    }
}

#[test]
fn a_follower_without_a_link_to_the_leader_is_served_through_another_member() {
    let cluster = Cluster::start(&Options::relayed(3).with("--request-timeout", NEVER_MS)).unwrap();
    let (follower, between) = cut_a_follower_off(&cluster);
    expect(&cluster, between, "SET counter 0", &Value::ok());
    let mut client = connect(&cluster, follower);
    for count in 1..=30 {
        assert_eq!(client.run("INCR counter").unwrap(), Value::Integer(count));
        let count = Value::bytes(count.to_string());
        assert_eq!(client.run("GET counter").unwrap(), count);
        // Every increment is done once.
        expect(&cluster, between, "GET counter", &count);
    }
    // This node's data is older than what the client has seen, and is not shown to it.
    assert_eq!(client.run("READONLY").unwrap(), Value::ok());
    assert_eq!(client.run("GET counter").unwrap(), Value::bytes("30"));
    cluster.relay().heal();
    cluster
        .wait_for_output(follower, "clients are served here again")
        .unwrap();
    assert_eq!(client.run("INCR counter").unwrap(), Value::Integer(31));
    cluster.wait_for_agreement().unwrap();
}

/// WATCH is answered by another member, and EXEC finds the follower's own, older copy.
#[test]
fn a_transaction_runs_or_fails_on_a_follower_that_is_older_than_its_watch() {
    let cluster = Cluster::start(&Options::relayed(3)).unwrap();
    let (follower, between) = cut_a_follower_off(&cluster);
    let filler = format!("SET filler {}", "x".repeat(500_000));
    for line in [filler.as_str(); 20].into_iter().chain(["SET watched 1"]) {
        expect(&cluster, between, line, &Value::ok());
    }
    let mut clients: Vec<_> = (0..400).map(|_| connect(&cluster, follower)).collect();
    for client in &mut clients {
        assert_eq!(client.run("WATCH watched").unwrap(), Value::ok());
        client.run("MULTI").unwrap();
        client.run("INCR committed").unwrap();
    }
    let (last, clients) = clients.split_last_mut().unwrap();
    let exec = request(["EXEC"]);
    // Some of them arrive while the follower catches up.
    cluster.relay().heal();
    for client in &mut *clients {
        client.send(&exec).unwrap();
        std::thread::sleep(Duration::from_millis(2));
    }
    let replies = clients.iter_mut().map(|client| client.read().unwrap());
    let committed: Vec<_> = replies.filter(|reply| *reply != Value::Null).collect();
    for reply in &committed {
        assert_eq!(reply.list().len(), 1, "{reply:?}");
    }
    cluster.wait_for_agreement().unwrap();
    let count = Value::Integer(committed.len() as i64 + 1);
    assert_eq!(last.run("EXEC").unwrap().list(), [count]);
}

#[test]
fn a_node_that_was_started_again_shows_nothing_older_than_what_was_decided_then() {
    let mut cluster = Cluster::start(&Options::direct(3)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let victim = others[0];
    for round in 0..3 {
        let load = Counting::start(&cluster, &format!("steady {round}"), [leader], 1).unwrap();
        expect(
            &cluster,
            leader,
            "INCR shown",
            &Value::Integer(2 * round + 1),
        );
        cluster.kill(victim).unwrap();
        expect(
            &cluster,
            leader,
            "INCR shown",
            &Value::Integer(2 * round + 2),
        );
        load.wait_for(50).unwrap();
        cluster.spawn(victim).unwrap();
        let mut shown = None;
        wait_until("the node answers", || {
            let Ok(mut client) = cluster.connect(victim) else {
                return false;
            };
            let _ = client.run("READONLY");
            match client.run("GET shown") {
                Ok(Value::Error(_)) | Err(_) => false,
                Ok(value) => {
                    shown = Some(value);
                    true
                }
            }
        })
        .unwrap();
        assert_eq!(shown, Some(Value::bytes((2 * round + 2).to_string())));
        cluster.wait_until_ready(victim).unwrap();
        load.stop_and_check(&cluster).unwrap();
    }
}

#[test]
fn an_order_about_a_group_without_a_majority_fails_soon() {
    let options = Options::direct(3).with("--request-timeout", "1500");
    let mut cluster = Cluster::start(&options).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    for survivor in [leader, others[0]] {
        for node in cluster.nodes().filter(|node| *node != survivor) {
            cluster.kill(node).unwrap();
        }
        for order in ["REMOVE", "TRANSFER"] {
            let began = Instant::now();
            let line = format!("GROUP {order} root {}", others[1]);
            expect_error(&cluster, survivor, &line, "ERR");
            assert!(
                began.elapsed() < Duration::from_secs(9),
                "{:?}",
                began.elapsed()
            );
        }
        cluster.heal().unwrap();
        cluster.wait_for_agreement().unwrap();
        // A failed request is not done later.
        let members = cluster.group_info::<u32>(survivor, "members").unwrap();
        assert_eq!(members, 3);
    }
}

#[test]
fn a_node_outside_the_group_waits_for_a_link_and_is_served_when_there_is_one() {
    let options = Options {
        group: vec![1],
        ..Options::relayed(2).with("--request-timeout", NEVER_MS)
    };
    let cluster = Cluster::start(&options).unwrap();
    expect(&cluster, 2, "SET far 1", &Value::ok());
    cluster.relay().set_both(1, 2, Rule::CUT);
    let mut client = connect(&cluster, 2);
    client.send(b"INCR far\r\n").unwrap();
    std::thread::sleep(Duration::from_millis(2500));
    cluster.relay().heal();
    assert_eq!(client.read().unwrap(), Value::Integer(2));
}
