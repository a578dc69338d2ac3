//! Pipelines with keys of other regions: what they share, and the order that they keep.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::cluster::field;
use bailiwick_harness::regions::{Layout, World};

use super::expect;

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
