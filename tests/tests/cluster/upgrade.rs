//! The upgrade of a cluster of the released build, as the manual describes it.

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::server::wait_until;
use bailiwick_tests::counting::{Counting, check};
use bailiwick_tests::queueing::Queueing;

use super::{connect, expect, leader_and_others};

/// Number of answers that each client gets before, during and after the absence of a node.
const ANSWERS: u64 = 300;

/// A command that writes a value, and one that reads it.
const VALUES: [(&str, &str); 7] = [
    ("SET string v EX 100000", "PEXPIRETIME string"),
    ("HSET hash f 1 g 2", "HGETALL hash"),
    ("RPUSH list a b c", "LRANGE list 0 -1"),
    ("SADD set 1 2 3", "SMEMBERS set"),
    ("ZADD sorted 1.5 a 2 b", "ZRANGE sorted 0 -1 WITHSCORES"),
    ("XADD stream * f v", "XRANGE stream - +"),
    ("PFADD visitors a b c", "PFCOUNT visitors"),
];

/// A logged command that fails at the released level, where scripts have no table `server`.
const NEW_COMMAND: [&str; 4] = [
    "EVAL",
    "redis.call('SET', KEYS[1], 1) return server.call('GET', KEYS[1])",
    "1",
    "new",
];

#[test]
#[ignore = "needs the released build, which `tests/run --long upgrade` makes"]
fn a_released_cluster_is_upgraded_under_load_without_a_client_error() {
    let released = std::env::var_os("BAILIWICK_RELEASED_BIN").expect("BAILIWICK_RELEASED_BIN");
    // Old nodes lead new ones for as long as possible, or the other way round.
    for is_leader_first in [false, true] {
        let mut cluster = Cluster::start(&Options {
            program: Some(released.clone().into()),
            // Nodes restart from checkpoints as well as from the log.
            ..Options::direct(3).with("--checkpoint-log-size", "1mb")
        })
        .unwrap();
        let run = |cluster: &Cluster, node, line| connect(cluster, node).run(line).unwrap();
        let is_error = |reply: Value| matches!(reply, Value::Error(_));
        let is_new =
            |cluster: &Cluster, node| !is_error(connect(cluster, node).call(NEW_COMMAND).unwrap());
        let values = VALUES.map(|(write, read)| {
            assert!(!is_error(run(&cluster, 1, write)), "{write}");
            (read, run(&cluster, 1, read))
        });
        let filler = "x".repeat(100_000);
        for _ in 0..30 {
            let reply = connect(&cluster, 1).call(["SET", "filler", &filler]);
            assert_eq!(reply.unwrap(), Value::ok());
        }

        let (leader, mut order) = leader_and_others(&cluster);
        order.insert(if is_leader_first { 0 } else { 2 }, leader);
        let mut counts = Vec::new();
        for node in order {
            for asked in cluster.nodes() {
                assert!(!is_new(&cluster, asked), "a member is still old");
            }
            let others: Vec<u32> = cluster.nodes().filter(|other| *other != node).collect();
            let name = format!("without:{node}");
            let counting = Counting::start(&cluster, &name, others.clone(), 2).unwrap();
            let queueing = Queueing::start(&cluster, &name, others).unwrap();
            let work = || counting.wait_for(ANSWERS).and(queueing.wait_for(ANSWERS));
            work().unwrap();
            assert_eq!(cluster.terminate(node).unwrap(), 0);
            work().unwrap();
            cluster.upgrade(node).unwrap();
            work().unwrap();
            counts.extend(counting.stop().unwrap());
            queueing.stop().unwrap();
            for asked in cluster.nodes() {
                check(&cluster, asked, &counts).unwrap();
                for (read, value) in &values {
                    expect(&cluster, asked, read, value);
                }
            }
        }
        wait_until("the group uses new features", || is_new(&cluster, 1)).unwrap();
        cluster.wait_for_agreement().unwrap();
    }
}
