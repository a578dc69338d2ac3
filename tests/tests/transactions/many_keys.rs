//! Scripts on many keys that they do not name, while these keys change, move or get their homes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bailiwick_harness::lines::Lines;

use super::three_regions;

const JOBS: u64 = 2000;
/// Adds `ARGV[1]` jobs to the queue `KEYS[1]`. Every 100th is too large to be lent cheaply.
const ADD: &str = "for i = 1, ARGV[1] do local id = redis.call('incr', KEYS[1] .. ':id') \
    redis.call('hset', 'us:' .. id, 'data', string.rep('x', id % 100 == 0 and 2000 or 200)) \
    redis.call('rpush', KEYS[1], id) end return 1";
/// Removes all jobs as BullMQ does, which also names keys that most jobs lack.
const DRAIN: &str = "local n = 0 for _, id in ipairs(redis.call('lrange', KEYS[1], 0, -1)) do \
    n = n + redis.call('del', 'us:' .. id, 'us:logs:' .. id, 'ap:' .. id) end \
    redis.call('del', KEYS[1]) return n";

fn add(client: &mut Lines, jobs: u64) {
    let reply = client.call(&format!("EVAL \"{ADD}\" 1 eu:queue {jobs}"));
    assert_eq!(reply, ":1");
}

fn drain(client: &mut Lines) -> u64 {
    let reply = client.call(&format!("EVAL \"{DRAIN}\" 1 eu:queue"));
    let count = reply.strip_prefix(':').and_then(|it| it.parse().ok());
    count.unwrap_or_else(|| panic!("{reply}"))
}

#[test]
fn a_long_queue_is_drained_while_jobs_are_added() {
    let world = three_regions();
    let (client, is_done) = (&mut world.cluster.lines(3), AtomicBool::new(false));
    add(client, JOBS);
    let drained = thread::scope(|scope| {
        scope.spawn(|| {
            let producer = &mut world.cluster.lines(2);
            while !is_done.load(Ordering::Relaxed) {
                add(producer, 1);
            }
        });
        let drained = scope.spawn(|| drain(client)).join();
        is_done.store(true, Ordering::Relaxed);
        drained.unwrap()
    });
    assert!(drained >= JOBS, "{drained}");
    let all = drained + drain(client);
    assert_eq!(client.call("INCRBY eu:queue:id 0"), format!(":{all}"));
    assert_eq!(client.call("DBSIZE"), ":1");
}

#[test]
fn a_long_queue_is_drained_while_its_jobs_move() {
    let world = three_regions();
    let client = &mut world.cluster.lines(3);
    thread::scope(|scope| {
        let mover = scope.spawn(|| {
            for group in ["ap", "eu", "us", "ap"] {
                let order = format!("PREFIX MOVE us: GROUP {group}");
                assert_eq!(world.cluster.lines(1).call(&order), "+OK");
                world.wait_for_owner("us:", group).unwrap();
                world.wait_until_settled(1, "us:").unwrap();
            }
        });
        loop {
            add(client, JOBS);
            assert_eq!(drain(client), JOBS);
            if mover.is_finished() {
                break;
            }
        }
    });
    assert_eq!(client.call("DBSIZE"), ":1");
}

#[test]
fn a_script_gives_homes_to_several_children() {
    let world = three_regions();
    world
        .cluster
        .lines(1)
        .await_reply("PREFIX SET room: EACH :", "+OK");
    let script = "local n = 0 for i = 1, ARGV[2] do n = n + redis.call('incr', 'us:' .. ARGV[1] .. i) \
        + redis.call('incr', 'room:' .. ARGV[1] .. i % 20 .. ':' .. i) end return n";
    for (node, name, rounds) in [(3, "a", 2), (1, "b", 40), (3, "c", 600)] {
        let client = &mut world.cluster.lines(node);
        let reply = client.call(&format!("EVAL \"{script}\" 0 {name} {rounds}"));
        assert_eq!(reply, format!(":{}", 2 * rounds));
        assert_eq!(client.call(&format!("GET room:{name}2:2")), "$1|1");
    }
}
