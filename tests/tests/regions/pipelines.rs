//! Pipelines with keys of other regions: what they share, and the order that they keep.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::cluster::field;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::{expect, expect_on};

fn send(client: &mut Client, lines: &[impl AsRef<str>]) {
    let requests = lines.iter().flat_map(|it| request(it.as_ref().split(' ')));
    client.send(&requests.collect::<Vec<_>>()).unwrap();
}

/// A counter in the INFO of a region's first node.
fn counter(world: &World, region: &str, name: &str) -> u64 {
    let info = world.connect(region).unwrap().run("INFO everything");
    field(&info.unwrap().text(), name).unwrap().parse().unwrap()
}

/// Reads the replies to a transaction of one command, and returns that of the command.
fn read_transaction(client: &mut Client) -> Value {
    assert_eq!(client.read().unwrap(), Value::ok());
    assert_eq!(client.read().unwrap().text(), "QUEUED");
    match client.read().unwrap().list() {
        [reply] => reply.clone(),
        other => panic!("EXEC: {other:?}"),
    }
}

/// Moves the prefix `m:` around, and gives it back, while a client in each region repeats `ask`.
fn while_moving(world: &World, ask: impl Fn(&mut Client, &str, i64) + Sync) {
    struct End<'a>(&'a AtomicBool);
    impl Drop for End<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Release);
        }
    }
    let (over, ask) = (&AtomicBool::new(false), &ask);
    thread::scope(|scope| {
        let _end = End(over);
        for region in ["eu", "us", "ap"] {
            let mut client = world.connect(region).unwrap();
            scope.spawn(move || {
                let rounds = (0..).take_while(|_| !over.load(Ordering::Acquire));
                rounds.for_each(|round| ask(&mut client, region, round));
            });
        }
        for _ in 0..3 {
            expect(world, "us", "PREFIX CREATE m: GROUP us", &Value::ok());
            world.wait_for_owner("m:", "us").unwrap();
            expect(world, "ap", "PREFIX MOVE m: GROUP ap", &Value::ok());
            world.wait_for_owner("m:", "ap").unwrap();
            expect(world, "eu", "PREFIX DROP m:", &Value::ok());
            world.wait_until_gone("m:").unwrap();
        }
    });
}

#[test]
fn transactions_for_another_group_share_a_log_entry() {
    const COUNT: i64 = 50;
    let world = World::start(&Layout::three(1)).unwrap();
    expect(&world, "ap", "SET us:n 0", &Value::ok());
    let applied = || -> u64 {
        let info = world.connect("us").unwrap().run("GROUP INFO us").unwrap();
        field(&info.text(), "applied").unwrap().parse().unwrap()
    };
    let before = applied();
    let mut client = world.connect("ap").unwrap();
    send(
        &mut client,
        &["MULTI", "INCR us:n", "EXEC"].repeat(COUNT as usize),
    );
    for n in 1..=COUNT {
        assert_eq!(read_transaction(&mut client), Value::Integer(n));
    }
    // The group writes a few entries of its own.
    let entries = applied() - before;
    assert!((1..10).contains(&entries), "{entries}");
}

#[test]
fn transactions_of_a_pipeline_run_once_and_in_order_while_their_keys_move() {
    let world = World::start(&Layout::three(1)).unwrap();
    while_moving(&world, |client, region, round| {
        let (moving, staying) = (format!("INCR m:{region}"), format!("INCR s:{region}"));
        let lines = ["MULTI", &moving, "EXEC", &moving, "MULTI", &staying, "EXEC"];
        send(client, &lines.repeat(4));
        for n in 4 * round + 1..=4 * round + 4 {
            assert_eq!(read_transaction(client), Value::Integer(2 * n - 1));
            assert_eq!(client.read().unwrap(), Value::Integer(2 * n));
            assert_eq!(read_transaction(client), Value::Integer(n));
        }
    });
}

/// A world whose node in ap has reached both other regions, and hears nothing from eu any more.
fn with_eu_held() -> World {
    let world = World::start(&Layout::three(1).with("--request-timeout", "60000")).unwrap();
    for line in ["SET eu:k 1", "SET us:k 2"] {
        expect(&world, "ap", line, &Value::ok());
    }
    world.set_around("eu", Rule::HELD);
    world
}

#[test]
fn reads_reach_their_group_before_another_has_answered_earlier_ones() {
    let world = with_eu_held();
    let hits = || counter(&world, "us", "keyspace_hits");
    let (before, mut client) = (hits(), world.connect("ap").unwrap());
    expect_on(&mut client, "CONFIG RESETSTAT", &Value::ok());
    send(
        &mut client,
        &["GET eu:k", "GET ap:k", "GET us:k"].repeat(10),
    );
    wait_until("us has run its reads", || hits() >= before + 10).unwrap();
    world.set_around("eu", Rule::default());
    for _ in 0..10 {
        for wanted in [Value::bytes("1"), Value::Null, Value::bytes("2")] {
            assert_eq!(client.read().unwrap(), wanted);
        }
    }
    let info = client.run("INFO commandstats").unwrap().text();
    assert!(info.contains("cmdstat_get:calls=30,"), "{info}");
}

#[test]
fn a_write_waits_for_the_reads_before_it_in_other_groups() {
    let world = with_eu_held();
    let hits = || counter(&world, "us", "keyspace_hits");
    let (before, mut client) = (hits(), world.connect("ap").unwrap());
    send(
        &mut client,
        &["GET eu:k", "GET us:k", "SET us:k 3", "GET us:k"],
    );
    wait_until("us has run its first read", || hits() > before).unwrap();
    expect(&world, "ap", "APPEND us:k 0", &Value::Integer(2));
    expect(&world, "ap", "GET us:k", &Value::bytes("20"));
    world.set_around("eu", Rule::default());
    assert_eq!(client.read().unwrap(), Value::bytes("1"));
    assert_eq!(client.read().unwrap(), Value::bytes("2"));
    assert_eq!(client.read().unwrap(), Value::ok());
    assert_eq!(client.read().unwrap(), Value::bytes("3"));
}

#[test]
fn reads_of_a_region_that_is_down_fail_in_their_places() {
    let layout = Layout::three(1).with("--request-timeout", "2000");
    let world = World::start(&layout.with("--fsync", "never")).unwrap();
    let mut client = world.connect("ap").unwrap();
    expect_on(&mut client, "SET us:k 2", &Value::ok());
    world.set_around("eu", Rule::CUT);
    send(
        &mut client,
        &["GET us:k", "GET eu:k", "LLEN us:k"].repeat(5),
    );
    for _ in 0..5 {
        assert_eq!(client.read().unwrap(), Value::bytes("2"));
        for code in ["CLUSTERDOWN", "WRONGTYPE"] {
            let reply = client.read().unwrap();
            let is_it = matches!(&reply, Value::Error(text) if text.starts_with(code));
            assert!(is_it, "{reply:?}");
        }
    }
}

#[test]
fn long_replies_of_several_groups_come_in_order_within_the_memory_of_clients() {
    let world = World::start(&Layout::three(1).with("--maxmemory-clients", "16mb")).unwrap();
    let mut client = world.connect("ap").unwrap();
    let values = [
        ("eu:a", 1 << 20),
        ("us:b", 10),
        ("ap:c", 300_000),
        ("us:d", 2 << 20),
    ];
    let values = values.map(|(key, bytes)| (key, key.repeat(bytes / key.len())));
    for (key, value) in &values {
        assert_eq!(client.call(["SET", key, value]).unwrap(), Value::ok());
    }
    let asked = || values.iter().cycle().take(60);
    let lines: Vec<_> = asked().map(|(key, _)| format!("GET {key}")).collect();
    send(&mut client, &lines);
    for (key, value) in asked() {
        assert!(client.read().unwrap() == Value::bytes(value), "{key}");
    }
    assert_eq!(counter(&world, "ap", "evicted_clients"), 0);
}

#[test]
fn reads_of_several_groups_see_the_writes_before_them_while_their_keys_move() {
    let world = World::start(&Layout::three(1)).unwrap();
    while_moving(&world, |client, region, round| {
        let keys = ["us:", "m:", "eu:", "ap:"].map(|prefix| format!("{prefix}{region}"));
        let sets = keys.iter().map(|key| format!("SET {key} {key}{round}"));
        let asked = || keys.iter().cycle().take(12);
        let gets = asked().map(|key| format!("GET {key}"));
        send(client, &sets.chain(gets).collect::<Vec<_>>());
        for _ in &keys {
            assert_eq!(client.read().unwrap(), Value::ok());
        }
        for key in asked() {
            assert_eq!(
                client.read().unwrap(),
                Value::bytes(format!("{key}{round}"))
            );
        }
    });
}

#[test]
fn clients_that_read_long_values_of_another_group_at_once_all_get_them() {
    let layout = Layout::three(1).with("--maxmemory-clients", "32mb");
    let world = World::start(&layout.with("--request-timeout", "60000")).unwrap();
    // Longer than a response of this node should be.
    let value = "v".repeat(3 << 20);
    let stored = world
        .connect("us")
        .unwrap()
        .call(["SET", "us:long", &value]);
    assert_eq!(stored.unwrap(), Value::ok());
    thread::scope(|scope| {
        for region in ["eu", "ap"].repeat(3) {
            let (mut client, value) = (world.connect(region).unwrap(), &value);
            scope.spawn(move || {
                send(&mut client, &["GET us:long", "GET us:absent"].repeat(3));
                for _ in 0..3 {
                    let reply = client.read().unwrap().text();
                    assert!(reply == *value, "{reply:.100}");
                    assert_eq!(client.read().unwrap(), Value::Null);
                }
            });
        }
    });
}
