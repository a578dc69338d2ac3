//! Many clients that use the same keys of several groups.

use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::World;
use bailiwick_harness::server::wait_until;
use bailiwick_harness::wrong_clock::WrongClock;

use super::{exec, layout, three_regions};

const CLIENTS: u32 = 50;
const ROUNDS: u32 = 6;

/// The numbers in a reply, whether they are integers or strings.
fn numbers(reply: &str) -> Vec<i64> {
    let parts = reply.split('|').map(|it| it.trim_start_matches(':'));
    parts.filter_map(|it| it.parse().ok()).collect()
}

/// Moves one from `eu:hot` to `us:hot`, in the way that belongs to the client's number.
fn transfer(client: &mut Lines, number: u32) {
    let reply = match number % 4 {
        0 => exec(client, &["DECR eu:hot", "INCR us:hot"]),
        1 => exec(client, &["INCR us:hot", "DECR eu:hot"]),
        2 => client.call("EVAL \"return {redis.call('decr', KEYS[1]), redis.call('incr', KEYS[2])}\" 2 eu:hot us:hot"),
        _ => client.call("EVAL \"return {redis.call('decr', KEYS[1]), redis.call('incr', 'us:hot')}\" 1 eu:hot"),
    };
    assert_balanced(&reply);
}

#[track_caller]
fn assert_balanced(reply: &str) {
    assert!(
        matches!(numbers(reply)[..], [one, other] if one + other == 0),
        "{reply}"
    );
}

/// Lets all clients transfer, audit and use a single key, while `meanwhile` runs.
fn contend(world: &World, meanwhile: impl FnOnce()) {
    assert_eq!(world.cluster.lines(1).call("MSET eu:hot 0 us:hot 0"), "+OK");
    thread::scope(|scope| {
        for number in 0..CLIENTS {
            let mut client = world.cluster.lines(1 + number % 3);
            scope.spawn(move || {
                for _ in 0..ROUNDS {
                    transfer(&mut client, number);
                    assert_balanced(&client.call("MGET eu:hot us:hot"));
                    let single =
                        client.call(["GET us:hot", "INCRBY eu:hot 0"][number as usize % 2]);
                    assert_eq!(numbers(&single).len(), 1, "{single}");
                }
            });
        }
        meanwhile();
    });
    let total = i64::from(CLIENTS * ROUNDS);
    assert_eq!(
        numbers(&world.cluster.lines(3).call("MGET eu:hot us:hot")),
        [-total, total]
    );
}

#[test]
fn a_node_whose_clock_is_ahead_does_not_starve() {
    const RIVALS: u32 = 16;
    let clock = WrongClock::new(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut layout = layout();
    // It is wrong from the start, so the node's steady time is wrong, too.
    layout.through.extend([(3, clock.through(3_600_000))]);
    let world = World::start(&layout).unwrap();
    let pair = |number: u32| format!(" eu:{number} 1 us:{number} 1");
    let wide = format!("MSET{}", String::from_iter((0..RIVALS / 2).map(pair)));
    let mut ahead = world.cluster.lines(3);
    let rounds = AtomicU32::new(0);
    thread::scope(|outer| {
        let writer = outer.spawn(|| {
            wait_until("contention", || rounds.load(Ordering::Relaxed) > 4 * RIVALS).unwrap();
            for _ in 0..ROUNDS {
                assert_eq!(ahead.call(&wide), "+OK");
            }
        });
        thread::scope(|inner| {
            for number in 0..RIVALS {
                let mut rival = world.cluster.lines(1 + number % 2);
                let line = format!("MSET{}", pair(number / 2));
                let (writer, rounds) = (&writer, &rounds);
                inner.spawn(move || {
                    while !writer.is_finished() {
                        assert_eq!(rival.call(&line), "+OK");
                        rounds.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
        });
    });
}

#[test]
fn all_clients_of_two_hot_keys_make_progress_even_while_these_move() {
    let world = three_regions();
    contend(&world, || {});
    contend(&world, || {
        for (prefix, group) in [("us:", "ap"), ("eu:", "us"), ("us:", "us")] {
            let order = format!("PREFIX MOVE {prefix} GROUP {group}");
            assert_eq!(world.cluster.lines(1).call(&order), "+OK");
            world.wait_for_owner(prefix, group).unwrap();
            world.wait_until_settled(1, prefix).unwrap();
        }
    });
}

#[test]
fn reads_of_local_replicas_see_acknowledged_writes_and_an_mget_sees_them_in_order() {
    let mut layout = layout();
    layout.regions.truncate(1);
    (layout.nodes_each, layout.root) = (3, vec![1, 2, 3]);
    let world = World::start(&layout).unwrap();
    let mut client = world.cluster.lines(1);
    client.await_reply("MSET n 0 eu:n 0", "+OK");
    let acknowledged = AtomicU32::new(0);
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for round in 1..=200 {
                for line in ["INCR n", "INCR eu:n"] {
                    assert_eq!(client.call(line), format!(":{round}"));
                }
                acknowledged.store(round, Ordering::SeqCst);
            }
        });
        let mut readers = [1, 2, 3].map(|node| world.cluster.lines(node));
        while !writer.is_finished() {
            let least = i64::from(acknowledged.load(Ordering::SeqCst));
            for reader in &mut readers {
                reader.send("GET n\nGET eu:n\nGET n\nMGET n eu:n");
            }
            for reader in &mut readers {
                let alone = [(); 3].map(|()| numbers(&reader.read())[0]);
                assert!(
                    alone[0] >= least && alone[1] >= least && alone[2] >= alone[0],
                    "{alone:?} after {least}"
                );
                let seen = numbers(&reader.read());
                assert!(
                    seen[1] >= least && matches!(seen[0] - seen[1], 0 | 1),
                    "{seen:?} after {least}"
                );
            }
        }
    });

    // An error, and replies that are sent before the pipeline ends.
    assert_eq!(client.call("SETRANGE eu:long 99999 x"), ":100000");
    for reader in &mut [1, 2, 3].map(|node| world.cluster.lines(node)) {
        reader.send("GET n\nLLEN eu:n\nGET n");
        let replies = [(); 3].map(|()| reader.read());
        assert!(replies[1].starts_with("-WRONGTYPE"), "{replies:?}");
        assert_eq!([&replies[0], &replies[2]], ["$3|200"; 2]);
        reader.send(&["GET n\nGET eu:long"; 10].join("\n"));
        for _ in 0..10 {
            assert_eq!(reader.read(), "$3|200");
            assert!(reader.read().starts_with("$100000|"));
        }
    }
}
