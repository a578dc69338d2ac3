//! `MAXMEMORY` while keys move between groups.

use std::time::{Duration, Instant};

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::World;
use bailiwick_harness::server::{Launch, wait_until};

use super::{FULL, await_figure, fill, present};
use crate::feeds::places::two_regions;
use crate::process::shards::groups;

/// Two regions, with a limit on `t:` and 30 KiB in each of `t:a:`, `t:b:` and `t:c:`.
fn three_parts(limit: &str) -> (World, Lines) {
    let world = two_regions();
    let mut client = world.cluster.lines(1);
    client.expect_texts(&[(&format!("PREFIX SET t: {limit}"), "+OK")]);
    for (prefix, group) in [("t:a:", "eu"), ("t:b:", "us"), ("t:c:", "us")] {
        let line = format!("PREFIX CREATE {prefix} GROUP {group}");
        client.expect_texts(&[(&line, "+OK")]);
        world.wait_for_owner(prefix, group).unwrap();
        assert_eq!(fill(&mut client, prefix, 0..30), 30);
    }
    (world, client)
}

/// Moves `t:b:` to the other group and back, and calls `probe` all the while.
fn move_around(world: &World, client: &mut Lines, mut probe: impl FnMut(&mut Lines)) {
    for group in ["eu", "us"] {
        world.wait_until_settled(1, "t:b:").unwrap();
        let line = format!("PREFIX MOVE t:b: GROUP {group}");
        client.expect_texts(&[(&line, "+OK")]);
        wait_until("the move", || {
            probe(client);
            world.owner(1, "t:b:").unwrap().group == group
        })
        .unwrap();
        // This outlasts an exchange of reports, since nothing shows when one is over.
        let until = Instant::now() + Duration::from_millis(600);
        while Instant::now() < until {
            probe(client);
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[test]
fn a_full_prefix_stays_full_in_all_groups_while_its_keys_move() {
    let (world, mut client) = three_parts("MAXMEMORY 100kb");
    client.expect_texts(&[("PREFIX SET t: MAXMEMORY 85kb", "+OK")]);
    await_figure(&mut client, "t:", "full", 2);
    move_around(&world, &mut client, |client| {
        for prefix in ["t:a:", "t:b:", "t:c:"] {
            client.expect_texts(&[(&format!("SET {prefix}new 1"), FULL)]);
        }
    });
}

#[test]
fn a_full_prefix_stays_full_when_the_shard_that_its_keys_have_left_is_dropped() {
    let launch = Launch::unsynced().unwrap();
    let start = |shards| launch.clone().args(["--shards", shards]).start().unwrap();
    let mut server = start("3");
    let mut client = server.lines();
    wait_until("the slots have reached the shards", || {
        groups(&server).1 == ["shard-1", "shard-2", "shard-3"]
    })
    .unwrap();
    assert_eq!(fill(&mut client, "t:", 0..100), 100);
    client.expect_texts(&[("PREFIX SET t: MAXMEMORY 90kb", "+OK")]);
    wait_until("all shards refuse", || fill(&mut client, "t:", 0..100) == 0).unwrap();
    server.kill().unwrap();

    let server = start("2");
    let mut client = server.lines();
    wait_until("the shard is dropped", || groups(&server).0.len() == 3).unwrap();
    // This outlasts an exchange of reports, since nothing shows when one is over.
    let until = Instant::now() + Duration::from_millis(600);
    while Instant::now() < until {
        assert_eq!(fill(&mut client, "t:", 100..110), 0);
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_group_without_keys_of_a_full_prefix_refuses_the_first_one() {
    let (_world, mut client) = three_parts("MAXMEMORY 100kb");
    client.expect_texts(&[("PREFIX SET t: MAXMEMORY 85kb", "+OK")]);
    // The root group has none of the keys, and this script leaves it so.
    let script = "EVAL \"redis.call('SET',KEYS[1],1) redis.call('DEL',KEYS[1])\" 1 t:new";
    client.await_text(script, FULL);
    client.expect_texts(&[("SET t:new 1", FULL), ("EXISTS t:new", ":0")]);
}

#[test]
fn moves_neither_refuse_writes_nor_evict_keys_below_the_limit() {
    for limit in [
        "MAXMEMORY 95kb",
        "MAXMEMORY 95kb MAXMEMORY-POLICY allkeys-lru",
    ] {
        let (world, mut client) = three_parts(limit);
        move_around(&world, &mut client, |client| {
            for prefix in ["t:a:", "t:b:", "t:c:"] {
                assert_eq!(fill(client, prefix, 0..1), 1);
                assert_eq!(present(client, prefix, 0..30), 30);
            }
        });
    }
}
