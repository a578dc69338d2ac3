//! Links that are cut, held and delayed.

use std::time::{Duration, Instant};

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::relay::{Relay, Rule};
use bailiwick_harness::server::wait_until;
use bailiwick_workloads::counting::Counting;

use super::{NEVER_MS, connect, expect, expect_error, leader_and_others};

const A_FEW: u64 = 20;

/// Disturbs the leader's network while clients of the others count, and heals it.
fn without_the_leaders_network(name: &str, hurt: fn(&Relay, u32, &[u32])) {
    // The old leader's client waits for as long as the others take to count.
    let cluster = Cluster::start(&Options::relayed(3).with("--request-timeout", NEVER_MS)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let load = Counting::start(&cluster, name, others.clone(), 2).unwrap();
    load.wait_for(A_FEW).unwrap();
    expect(&cluster, leader, "SET which old", &Value::ok());
    let hurt_at = Instant::now();
    hurt(cluster.relay(), leader, &others);
    let mut deposed = connect(&cluster, leader);
    expect(&cluster, others[0], "SET which new", &Value::ok());
    println!(
        "{name}: next acknowledged write after {:?}",
        hurt_at.elapsed()
    );
    // Sent to the old leader after the write was acknowledged, so the old value must never be
    // returned.
    deposed.send(b"GET which\r\nSET back again\r\n").unwrap();
    load.wait_for(10 * A_FEW).unwrap();
    cluster.relay().heal();
    assert_eq!(deposed.read().unwrap(), Value::bytes("new"));
    assert_eq!(deposed.read().unwrap(), Value::ok());
    load.wait_for(A_FEW).unwrap();
    let longest = load.stop_and_check(&cluster).unwrap();
    println!("{name}: longest wait {longest:?}");
    for node in cluster.nodes() {
        expect(&cluster, node, "GET back", &Value::bytes("again"));
    }
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn a_leader_whose_links_are_cut_is_replaced_and_comes_back() {
    without_the_leaders_network("cut", |relay, leader, _| {
        relay.set_all_of(leader, Rule::CUT)
    });
}

#[test]
fn a_leader_that_nothing_reaches_and_nothing_leaves_is_replaced_and_comes_back() {
    without_the_leaders_network("held", |relay, leader, _| {
        relay.set_all_of(leader, Rule::HELD);
    });
}

#[test]
#[ignore = "part of tests/run --long variants"]
fn a_leader_that_is_not_heard_is_replaced_and_comes_back() {
    without_the_leaders_network("mute", |relay, leader, others| {
        others
            .iter()
            .for_each(|node| relay.hold_one_way(leader, *node));
    });
}

#[test]
#[ignore = "part of tests/run --long variants"]
fn a_leader_that_does_not_hear_is_replaced_and_comes_back() {
    without_the_leaders_network("deaf", |relay, leader, others| {
        others
            .iter()
            .for_each(|node| relay.hold_one_way(*node, leader));
    });
}

#[test]
fn a_node_that_reaches_all_others_serves_without_an_error_while_those_do_not_reach_each_other() {
    let cluster = Cluster::start(&Options::relayed(3)).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let load = Counting::start(&cluster, "apart", [leader], 4).unwrap();
    load.wait_for(A_FEW).unwrap();
    cluster.relay().set_both(others[0], others[1], Rule::CUT);
    load.wait_for(10 * A_FEW).unwrap();
    cluster.relay().heal();
    load.wait_for(A_FEW).unwrap();
    load.stop_and_check(&cluster).unwrap();
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn an_isolated_node_says_so_after_its_time_and_never_reads_the_past() {
    let options = Options::relayed(3).with("--request-timeout", "700");
    let cluster = Cluster::start(&options).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    // Elections may take longer than this request timeout, and then cause errors.
    let set = |node: u32, value: &str| {
        let mut client = connect(&cluster, node);
        let is_set = || client.call(["SET", "which", value]).unwrap() == Value::ok();
        wait_until("a write is taken", is_set).unwrap();
    };
    for (round, isolated) in [others[0], leader].into_iter().enumerate() {
        let other = if isolated == leader {
            others[0]
        } else {
            leader
        };
        set(other, &format!("old {round}"));
        let old = Value::bytes(format!("old {round}"));
        // READONLY reads continue, with the previous data.
        let mut past = connect(&cluster, isolated);
        wait_until("a read is answered", || {
            past.run("GET which").unwrap() == old
        })
        .unwrap();
        assert_eq!(past.run("READONLY").unwrap(), Value::ok());
        cluster.relay().set_all_of(isolated, Rule::HELD);
        set(other, &format!("new {round}"));
        let asked = Instant::now();
        expect_error(&cluster, isolated, "GET which", "CLUSTERDOWN");
        assert!(
            asked.elapsed() >= Duration::from_millis(700),
            "it did not wait"
        );
        let text = write_error(&cluster, isolated);
        println!("node {isolated}: {text}");
        assert_eq!(past.run("GET which").unwrap(), old);
        cluster.relay().heal();
        let mut client = connect(&cluster, isolated);
        let new = Value::bytes(format!("new {round}"));
        let is_answered = || match client.run("GET which").unwrap() {
            Value::Error(text) if text.starts_with("CLUSTERDOWN") => false,
            found => found == new || panic!("{found:?}, not {new:?}"),
        };
        wait_until("the node has its group back", is_answered).unwrap();
    }
    // A write that was reported as not done is not done later.
    cluster.wait_for_agreement().unwrap();
    expect(&cluster, leader, "EXISTS refused", &Value::Integer(0));
}

/// Makes a write fail on an isolated node for lack of a leader, so that it is certainly not done.
fn write_error(cluster: &Cluster, node: u32) -> String {
    let mut client = connect(cluster, node);
    for n in 0..20 {
        // While the node still trusts its leader, it sends the write there, and cannot know the
        // outcome.
        let key = format!("uncertain:{n}");
        match client.call(["SET", &key, "v"]).unwrap() {
            Value::Error(text) if text.starts_with("CLUSTERDOWN") => {
                return expect_error(cluster, node, "SET refused v", "CLUSTERDOWN");
            }
            Value::Error(text) if text.starts_with("UNCERTAIN") => {}
            other => panic!("SET was answered {other:?}"),
        }
    }
    panic!("it never notices that it has no leader")
}

#[test]
fn a_write_through_a_follower_gets_its_reply_after_checkpoints_during_an_outage() {
    let options = Options::relayed(3).with("--request-timeout", NEVER_MS);
    // The log is then always larger than the interval between checkpoints.
    let cluster = Cluster::start(&options.with("--checkpoint-log-size", "1mb")).unwrap();
    let (leader, others) = leader_and_others(&cluster);
    let filler = format!("SET filler {}", "x".repeat(1 << 20));
    expect(&cluster, leader, &filler, &Value::ok());
    let (away, staying) = (others[0], [leader, others[1]]);
    let mut client = cluster.lines(away);
    // After a stall, the silent links may have been closed before the request.
    let write_is_applied = || {
        client.await_reply("SET n 0", "+OK");
        (staying.iter()).for_each(|node| cluster.relay().hold_one_way(*node, away));
        client.send("INCR n");
        let until = Instant::now() + Duration::from_secs(5);
        let is_applied = || cluster.lines(leader).call("GET n") == "$1|1";
        wait_until("it is applied", || is_applied() || Instant::now() > until).unwrap();
        let was_applied = is_applied();
        if !was_applied {
            cluster.relay().heal();
            client.read();
        }
        was_applied
    };
    wait_until("the leader has applied the write", write_is_applied).unwrap();
    let written: u64 = cluster.group_info(leader, "applied").unwrap();
    cluster.wait_for_output(away, "link down").unwrap();
    for node in staying {
        for line in ["SET other 1", "SAVE", "SET other 2", "SAVE"] {
            expect(&cluster, node, line, &Value::ok());
        }
    }
    cluster.relay().heal();
    assert_eq!(client.read(), ":1");
    let has_trimmed = || cluster.group_info(leader, "trimmed") >= Some(written);
    wait_until("the log is trimmed after all", has_trimmed).unwrap();
}

#[test]
fn slow_links_make_slow_answers_and_no_errors() {
    let cluster = Cluster::start(&Options::relayed(3)).unwrap();
    let load = Counting::start(&cluster, "slow", cluster.nodes(), 3).unwrap();
    load.wait_for(A_FEW).unwrap();
    for node in cluster.nodes() {
        cluster.relay().set_all_of(node, Rule::slow(15, 20));
    }
    load.wait_for(2 * A_FEW).unwrap();
    cluster.relay().heal();
    load.wait_for(A_FEW).unwrap();
    let longest = load.stop_and_check(&cluster).unwrap();
    println!("longest wait {longest:?}");
    cluster.wait_for_agreement().unwrap();
}
