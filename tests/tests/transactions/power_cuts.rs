//! Power cuts under `fsync never`: recent writes are lost, but never a part of what groups do together.

use std::collections::BTreeMap;

use bailiwick_harness::client::Value;
use bailiwick_harness::ports::free_address;
use bailiwick_harness::regions::World;
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_harness::unsynced_log::UnsyncedLog;

use super::shards::{Commit, key_of_each_shard};
use super::{exec, expect_all, layout};

/// Three regions whose nodes can lose power.
struct Machines {
    world: World,
    logs: BTreeMap<u32, UnsyncedLog>,
}

impl Machines {
    fn start() -> Self {
        let logs = BTreeMap::from_iter((1..=3).map(|node| (node, unsynced_log())));
        let mut layout = layout();
        layout.through = logs
            .iter()
            .map(|(node, log)| (*node, log.through()))
            .collect();
        let world = World::start(&layout).unwrap();
        Self { world, logs }
    }

    fn cut_power(&mut self, nodes: &[u32]) {
        for node in nodes {
            self.world.cluster.kill(*node).unwrap();
            self.logs[node].lose(100).unwrap();
        }
        for node in nodes {
            self.world.cluster.spawn(*node).unwrap();
        }
        self.world.wait_until_serving().unwrap();
    }

    fn value(&self, key: &str) -> Value {
        self.world
            .connect("eu")
            .unwrap()
            .call(["GET", key])
            .unwrap()
    }
}

fn unsynced_log() -> UnsyncedLog {
    UnsyncedLog::new(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

#[test]
fn a_transaction_survives_a_power_cut_of_its_decider_its_participants_or_all() {
    let mut machines = Machines::start();
    for (round, nodes) in (1..).zip([&[1][..], &[2], &[2, 3], &[1, 2, 3]]) {
        exec(
            &mut machines.world.cluster.lines(1),
            &["INCR eu:n", "INCR us:n", "INCR ap:n"],
        );
        machines.cut_power(nodes);
        for key in ["eu:n", "us:n", "ap:n"] {
            assert_eq!(
                machines.value(key).text(),
                round.to_string(),
                "{key} after a cut of {nodes:?}"
            );
        }
    }
}

#[test]
fn staged_keys_survive_a_power_cut_and_ordinary_writes_are_not_synced() {
    let mut machines = Machines::start();
    let mut lines = machines.world.cluster.lines(1);
    expect_all(
        &mut lines,
        &[("SET k staged", "+OK"), ("STAGEBEGIN 2 0 us:", "+OK")],
    );
    let mut client = machines.world.connect("eu").unwrap();
    let Value::Bytes(dump) = client.run("DUMP k").unwrap() else {
        panic!("the key has no dump");
    };
    let staged = client.call([&b"STAGEKEY"[..], b"2", b"us:k", b"0", &dump]);
    assert_eq!(staged.unwrap(), Value::ok());
    expect_all(&mut lines, &[("SET us:USER_GROUP _COMMIT", "+OK")]);
    machines.cut_power(&[2]);
    assert_eq!(machines.value("us:USER_GROUP"), Value::Null);
    expect_all(&mut lines, &[("STAGECOMMIT 2 us:", "+OK")]);
    assert_eq!(machines.value("us:k"), Value::bytes("staged"));
}

#[test]
fn a_group_keeps_its_part_of_what_a_followed_master_has_sent() {
    let mut machines = Machines::start();
    let port = free_address().unwrap().port();
    let flags = format!("--port {port} --bind 127.0.0.1 --repl-diskless-sync-delay 0");
    let master = Launch::redis()
        .unwrap()
        .args(flags.split(' '))
        .start()
        .unwrap();
    let follow = format!("REPLICAOF 127.0.0.1 {port}");
    expect_all(&mut machines.world.cluster.lines(1), &[(&follow, "+OK")]);
    for value in ["snapshot", "stream"] {
        expect_all(
            &mut master.lines(),
            &[(&format!("MSET eu:k {value} us:k {value}"), "+OK")],
        );
        wait_until("the keys arrive", || {
            machines.value("us:k") == Value::bytes(value)
        })
        .unwrap();
    }
    machines.cut_power(&[2]);
    assert_eq!(machines.value("us:k"), Value::bytes("stream"));
}

#[test]
fn shards_lose_only_whole_transactions_wherever_their_log_ends() {
    let log = unsynced_log();
    let launch = Launch::unsynced()
        .unwrap()
        .args(["--shards", "2"])
        .through(log.through());
    let keys = Vec::from_iter((0..16).map(|key| key.to_string()));
    let mut server = launch.start().unwrap();
    let apart = key_of_each_shard(&mut server.lines());
    let two_phase = [10, 27, 44, 61, 78, 95].map(|it| (Commit::TwoPhase, it));
    let joint = [8, 42, 85].map(|it| (Commit::Joint, it));
    let scripts = [15, 50, 90].map(|it| (Commit::JointScript, it));
    for (commit, percent) in two_phase.into_iter().chain(joint).chain(scripts) {
        let mut lines = server.lines();
        for round in 0..3 {
            let pairs = Vec::from_iter(keys.iter().map(|key| format!("{key} {percent}-{round}")));
            let write = format!("MSET {}", pairs.join(" "));
            assert_eq!(commit.run(&mut lines, apart, &[&write]), "*2|+OK|:0");
        }
        server.kill().unwrap();
        log.lose(percent).unwrap();
        server = launch.start().unwrap();
        let values = server
            .connect()
            .unwrap()
            .run(&format!("MGET {}", keys.join(" ")))
            .unwrap();
        let equal = values.list().iter().filter(|it| **it == values.list()[0]);
        assert_eq!(equal.count(), keys.len(), "{values:?}");
    }
}
