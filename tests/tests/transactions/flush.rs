//! Commands about all keys, beside transactions across groups.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bailiwick_harness::regions::World;
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::wait_until;

use super::operating::lock_for_ap;
use super::{exec, expect_all, layout, three_regions};

const PREFIXES: [&str; 3] = ["eu:", "us:", "ap:"];
/// Number of writes in a row that a flush falls into.
const WRITES: usize = 30;

/// Three regions whose requests outlast a stall.
fn world() -> World {
    World::start(&layout().with("--request-timeout", "30000")).unwrap()
}

/// Ends the loops of other threads, also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Writes keys of the groups in turn while another node flushes: those that stay are the last ones.
fn flush_among_writes(world: &World, flush: &str) {
    let (mut writer, mut flusher) = (world.cluster.lines(2), world.cluster.lines(3));
    let keys = (0..WRITES).map(|at| format!("{}{at}", PREFIXES[at % 3]));
    let keys: Vec<_> = keys.collect();
    for (at, key) in keys.iter().enumerate() {
        if at == WRITES / 3 {
            flusher.send(flush);
        }
        assert_eq!(writer.call(&format!("SET {key} 1")), "+OK");
    }
    assert_eq!(flusher.read(), "+OK");
    let found = writer.call(&format!("MGET {}", keys.join(" ")));
    let gone = found.matches("$-1").count();
    let expected = ["|$-1".repeat(gone), "|$1|1".repeat(WRITES - gone)];
    assert_eq!(found, format!("*{WRITES}{}", expected.concat()));
    assert!(gone >= WRITES / 3, "{found}");
}

#[test]
fn a_flush_happens_at_one_moment_among_transactions_and_moves() {
    let (world, is_done) = (world(), AtomicBool::new(false));
    let is_running = || !is_done.load(Ordering::Relaxed);
    thread::scope(|scope| {
        let _stop = Stop(&is_done);
        for node in 1..=3 {
            let (mut writer, mut auditor) = (world.cluster.lines(node), world.cluster.lines(node));
            let [one, other] = [node, node + 1].map(|it| PREFIXES[it as usize % 3]);
            scope.spawn(move || {
                while is_running() {
                    let line = format!("MSET {one}pair{node} 1 {other}pair{node} 1");
                    assert_eq!(writer.call(&line), "+OK");
                }
            });
            scope.spawn(move || {
                while is_running() {
                    let pair = auditor.call(&format!("MGET {one}pair{node} {other}pair{node}"));
                    assert!(["*2|$-1|$-1", "*2|$1|1|$1|1"].contains(&&*pair), "{pair}");
                    // Locks follow each other without a gap, and a listing still ends.
                    let count = auditor.call("DBSIZE");
                    assert!(count.starts_with(':'), "{count}");
                }
            });
        }
        for flush in ["FLUSHALL", "FLUSHDB ASYNC"].repeat(2) {
            flush_among_writes(&world, flush);
        }
        for (prefix, group) in [("us:", "ap"), ("eu:", "us")] {
            let order = format!("PREFIX MOVE {prefix} GROUP {group}");
            assert_eq!(world.cluster.lines(1).call(&order), "+OK");
            let has_moved = || {
                flush_among_writes(&world, "FLUSHALL");
                world.owner(2, prefix).is_ok_and(|it| it.group == group)
            };
            wait_until(&order, has_moved).unwrap();
        }
    });
}

#[test]
fn listings_and_flushes_wait_for_the_verdict_of_an_acknowledged_transaction() {
    let world = world();
    let (mut writer, mut other) = (world.cluster.lines(1), world.cluster.lines(2));
    // Node 1 decides and replies at once, long before node 2 has the verdict.
    let mut slow = Rule::OPEN;
    slow.there.delay_ms = 50;
    world.cluster.relay().set(1, 2, slow);
    world.cluster.relay().set(
        2,
        1,
        Rule {
            there: slow.back,
            back: slow.there,
            ..slow
        },
    );
    assert_eq!(writer.call("MSET eu:a 1 us:a 1"), "+OK");
    assert_eq!(other.call("KEYS us:*"), "*1|$4|us:a");
    assert_eq!(writer.call("MSET eu:b 1 us:b 1"), "+OK");
    expect_all(&mut other, &[("DBSIZE", ":4"), ("ROUTE ATOMIC OFF", "+OK")]);
    assert_eq!(writer.call("MSET eu:c 1 us:c 1"), "+OK");
    expect_all(&mut other, &[("FLUSHALL", "+OK"), ("GET us:c", "$-1")]);
    assert_eq!(writer.call("DBSIZE"), ":0");
}

#[test]
fn a_key_in_doubt_stops_only_the_listings_that_may_have_it() {
    let mut world = three_regions();
    let (mut writer, mut reader) = (world.cluster.lines(3), world.cluster.lines(2));
    assert_eq!(writer.call("MSET eu:b 1 us:b 1"), "+OK");
    assert_eq!(reader.call("DBSIZE"), ":2");
    let _holder = lock_for_ap(&world, &[2], "MSET us:a 1 ap:a 1");
    world.cluster.kill(3).unwrap();
    world.cluster.relay().heal();
    world.cluster.terminate(2).unwrap();
    let impatient = ["--request-timeout", "500"];
    world.cluster.restart_with(2, &impatient).unwrap();

    let client = &mut world.cluster.lines(2);
    client.await_text("KEYS us:*", "-TRYAGAIN Key 'us:a' is locked");
    client.await_reply("KEYS us:b*", "*1|$4|us:b");
    let refused = client.call("FLUSHALL");
    assert!(refused.starts_with('-'), "{refused}");
    client.await_reply("MGET eu:b us:b", "*2|$1|1|$1|1");
    world.cluster.restart(3).unwrap();
    client.await_reply("DBSIZE", ":2");
}

#[test]
fn transactions_count_list_flush_and_swap_the_keys_of_all_groups() {
    let world = world();
    let client = &mut world.cluster.lines(2);
    assert_eq!(client.call("MSET eu:a 1 us:a 2 ap:a 3 a 4"), "+OK");
    let steps = ["DBSIZE", "RENAME eu:a ap:b", "DEL a", "KEYS *b", "DBSIZE"];
    assert_eq!(exec(client, &steps), "*5|:4|+OK|:1|*1|$4|ap:b|:3");
    let steps = ["COPY ap:b eu:b", "SWAPDB 0 1", "SET us:c 5", "KEYS *"];
    assert_eq!(exec(client, &steps), "*4|:1|+OK|+OK|*1|$4|us:c");
    let swapped = [
        ("SWAPDB 0 99", "-ERR DB index is out of range"),
        ("SWAPDB 1 0", "+OK"),
        ("DBSIZE", ":4"),
        ("MGET eu:b ap:b us:a us:c", "*4|$1|1|$1|1|$1|2|$-1"),
    ];
    expect_all(client, &swapped);
    let steps = [
        "RENAME ap:b eu:c",
        "FLUSHDB",
        "MSET eu:d 1 ap:d 2",
        "DBSIZE",
    ];
    assert_eq!(exec(client, &steps), "*4|+OK|+OK|+OK|:2");
    let left = [("DBSIZE", ":2"), ("SELECT 1", "+OK"), ("DBSIZE", ":1")];
    expect_all(client, &left);

    assert!(exec(client, &["SCAN 0", "FLUSHALL"]).starts_with("-CROSSSLOT 'scan'"));
    assert_eq!(client.call("ROUTE ATOMIC OFF"), "+OK");
    assert!(exec(client, &["FLUSHALL"]).starts_with("-CROSSSLOT 'flushall'"));
    assert!(client.call("SWAPDB 0 1").starts_with("-CROSSSLOT"));
    assert_eq!(client.call("DBSIZE"), ":1");
}

#[test]
fn watchers_caches_and_blocked_clients_notice_a_flush_or_a_swap() {
    let world = world();
    let client = &mut world.cluster.lines(1);
    let filling = [
        ("SET us:a 1", "+OK"),
        ("XGROUP CREATE us:s g $ MKSTREAM", "+OK"),
    ];
    expect_all(client, &filling);
    let [mut watcher, cache, mut consumer, mut popper] = [2; 4].map(|it| world.cluster.lines(it));
    let mut cache = cache.resp3();
    assert_eq!(watcher.call("WATCH us:a"), "+OK");
    expect_all(
        &mut cache,
        &[("CLIENT TRACKING ON", "+OK"), ("GET us:a", "$1|1")],
    );
    consumer.send("XREADGROUP GROUP g c BLOCK 0 STREAMS us:s >");
    popper.send("BLPOP us:l 0");
    let are_blocked = || watcher.info("clients", "blocked_clients") == "2";
    wait_until("both are blocked", are_blocked).unwrap();

    assert_eq!(client.call("FLUSHALL"), "+OK");
    assert_eq!(exec(&mut watcher, &["GET us:a"]), "*-1");
    assert_eq!(cache.read(), ">2|$10|invalidate|_");
    assert!(consumer.read().starts_with('-'));
    let swapping = [
        ("SELECT 1", "+OK"),
        ("RPUSH us:l x", ":1"),
        ("SWAPDB 0 1", "+OK"),
    ];
    expect_all(client, &swapping);
    assert_eq!(popper.read(), "*2|$4|us:l|$1|x");
}
