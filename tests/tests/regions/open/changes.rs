//! Prefixes that change their kind or their nodes while clients use them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::wait_until;

use super::{PAUSE, check, everywhere, fill, start};

/// Increments `c:n` until the result is called, which returns how often. An error fails the test.
fn count(mut client: Lines) -> impl FnOnce() -> u64 {
    let is_over = Arc::new(AtomicBool::new(false));
    let seen = is_over.clone();
    let counting = thread::spawn(move || {
        let last = (1..u64::MAX).find(|_| {
            thread::sleep(PAUSE);
            let reply = client.call("INCR c:n");
            assert!(reply.starts_with(':'), "{reply}");
            seen.load(Ordering::Relaxed)
        });
        last.unwrap()
    });
    move || {
        is_over.store(true, Ordering::Relaxed);
        counting.join().unwrap()
    }
}

fn patient() -> World {
    World::start(&Layout::three(1).with("--request-timeout", "20000")).unwrap()
}

const VALUES: &[(&str, &str)] = &[
    ("HGET c:h f", "|v|"),
    ("ZSCORE c:z m", "|1.5|"),
    ("SISMEMBER c:s 7", ":1"),
    ("EXPIRETIME c:s", ":9000000000|"),
];

#[test]
fn a_prefix_becomes_open_and_strong_again_under_load() {
    let world = patient();
    let mut client = world.cluster.lines(1);
    fill(&mut client, "c:", 200, "v");
    for line in [
        "HSET c:h f v",
        "ZADD c:z 1.5 m",
        "SADD c:s 7",
        "EXPIREAT c:s 9000000000",
    ] {
        check(&mut client, &[(line, ":1")]);
    }
    let counters = [2, 3].map(|node| count(world.cluster.lines(node)));
    check(&mut client, &[("PREFIX CREATE c: OPEN NODES 1 2", "+OK")]);
    everywhere(&world, "PREFIX INFO c:", "balanced");
    check(&mut client, VALUES);
    check(&mut client, &[("PREFIX MOVE c: GROUP ap", "+OK")]);
    world.wait_for_owner("c:", "ap").unwrap();
    check(&mut client, VALUES);
    check(
        &mut client,
        &[
            ("LPUSH c:l 1", ":1"),
            ("PREFIX MOVE c: OPEN", "'c:l' holds a list"),
            ("DEL c:l c:0", ":2"),
            ("PREFIX MOVE c: OPEN", "+OK"),
        ],
    );
    everywhere(&world, "PREFIX INFO c:", "balanced");
    let sum: u64 = counters.map(|stop| stop()).iter().sum();
    everywhere(&world, "GET c:n", &format!("|{sum}|"));
    everywhere(&world, "DBSIZE", ":203|");
}

#[test]
fn what_an_open_prefix_cannot_do_is_refused_and_leaves_nothing_waiting() {
    let world = patient();
    let (mut client, mut waiting) = (world.cluster.lines(1), world.cluster.lines(2));
    waiting.send("BLPOP c:empty 0");
    world
        .cluster
        .lines(2)
        .await_text("INFO clients", "blocked_clients:1");
    check(
        &mut client,
        &[
            ("LPUSH c:l 1", ":1"),
            ("PREFIX CREATE c: OPEN", "holds a list"),
            ("DEL c:l", ":1"),
            ("PREFIX CREATE c: OPEN", "+OK"),
            (
                "EVAL return(redis.call(ARGV[1],ARGV[2])) 0 GET c:k",
                "open prefix",
            ),
            ("ACL SETUSER u on >p ~c:mine:* +@all", "+OK"),
            ("AUTH u p", "+OK"),
            ("PREFIX SET c: COPIES 1", "NOPERM"),
        ],
    );
    let reply = waiting.read();
    assert!(reply.contains("open prefix"), "{reply}");
}

#[test]
fn a_write_does_not_overtake_a_removal_that_also_names_a_moving_key() {
    let world = patient();
    let (mut client, mut operator) = (world.cluster.lines(2), world.cluster.lines(1));
    fill(&mut operator, "eu:c:", 10, "v");
    let moving =
        thread::spawn(move || check(&mut operator, &[("PREFIX CREATE eu:c: OPEN", "+OK")]));
    while !moving.is_finished() {
        check(
            &mut client,
            &[("DEL eu:c:k eu:k", ":"), ("SET eu:k v", "+OK")],
        );
        check(&mut client, &[("GET eu:k", "|v|")]);
    }
    moving.join().unwrap();
}

#[test]
fn a_move_continues_after_a_crash_of_the_node_that_drives_it() {
    let mut world = patient();
    fill(&mut world.cluster.lines(1), "eu:", 1000, "v");
    for (order, before, after) in [
        ("OPEN", "handoff", "balanced"),
        ("GROUP eu", "balanced", "handoff"),
    ] {
        let (mut operator, mut client) = (world.cluster.lines(1), world.cluster.lines(1));
        operator.send(&format!("PREFIX MOVE eu: {order}"));
        let has_begun = || {
            let info = client.call("PREFIX INFO eu:");
            !info.contains(before)
                && ["opening", "closing", after]
                    .iter()
                    .any(|it| info.contains(it))
        };
        bailiwick_harness::server::wait_until("the move begins", has_begun).unwrap();
        world.cluster.kill(1).unwrap();
        world.cluster.restart(1).unwrap();
        everywhere(&world, "PREFIX INFO eu:", after);
        everywhere(&world, "DBSIZE", ":1000|");
    }
}

#[test]
fn nodes_join_and_leave_under_load_and_a_lost_one_is_forgotten() {
    let mut world = start(Layout::three(1), "c:", "NODES 1 2");
    let mut client = world.cluster.lines(2);
    fill(&mut client, "c:", 300, "v");
    let counters = [1, 3].map(|node| count(world.cluster.lines(node)));
    check(&mut client, &[("PREFIX SET c: NODES 2 3:2", "+OK")]);
    everywhere(&world, "PREFIX INFO c:", "id=3,region=ap,weight=2");
    everywhere(&world, "PREFIX INFO c:", "balanced");
    let sum: u64 = counters.map(|stop| stop()).iter().sum();
    everywhere(&world, "GET c:n", &format!("|{sum}|"));
    world
        .cluster
        .lines(1)
        .await_text("INFO cluster", ",keys=0,");
    world
        .cluster
        .lines(3)
        .await_text("INFO cluster", ",keys=301,");
    world.cluster.kill(3).unwrap();
    wait_until("the link is down", || {
        world.cluster.link(2, 3, "state").unwrap() != "up"
    })
    .unwrap();
    let refusal = client.call("PREFIX SET c: NODES 3 COPIES 1");
    assert!(refusal.starts_with("-CLUSTERDOWN Node 3"), "{refusal}");
    check(&mut client, &[("PREFIX SET c: NODES 1 2 FORGET 3", "+OK")]);
    world
        .cluster
        .lines(1)
        .await_text("INFO cluster", ",keys=301,");
}

#[test]
fn the_keys_outlive_their_home_group() {
    let mut world = World::start(&Layout::three(1).with("--request-timeout", "3000")).unwrap();
    let mut client = world.cluster.lines(1);
    let is_open = || {
        client.call("PREFIX MOVE ap: OPEN NODES 1 2");
        client.call("PREFIX INFO ap:").contains("balanced")
    };
    bailiwick_harness::server::wait_until("the prefix is open", is_open).unwrap();
    world.cluster.kill(3).unwrap();
    world.cluster.lines(1).await_text("SET ap:k kept", "+OK");
    let is_reclaimed = || {
        client.call("PREFIX RECLAIM ap: FORCE");
        client.call("PREFIX OWNER ap:").contains("root")
    };
    bailiwick_harness::server::wait_until("the prefix is reclaimed", is_reclaimed).unwrap();
    world
        .cluster
        .lines(1)
        .await_text("PREFIX SET ap: READ 2", "+OK");
    world.cluster.lines(2).await_text("GET ap:k", "kept");
    world.cluster.lines(2).await_text("DBSIZE", ":1|");
}
