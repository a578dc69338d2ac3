//! `FRESH`: no read misses a write that was acknowledged, whichever way that took.

use super::*;

#[test]
fn no_kind_of_write_overtakes_the_readers() {
    let world = start(steady(Layout::three(2)), "READERS us FRESH");
    assert_eq!(lines(&world, "eu").call("CLUSTER PLAN PAUSE"), "+OK");
    let leader = world.wait_for_leader("eu").unwrap();
    let (mut home, mut follower) = (world.cluster.lines(leader), world.cluster.lines(3 - leader));
    // Nothing but the readers of us is far from the writers.
    world.set_around("eu", Rule::OPEN);
    world.set_around("us", Rule::slow(15, 0));
    let mut far = lines(&world, "ap");
    let mut readers = [3, 4].map(|node| world.cluster.lines(node));
    let mut value = "$-1".to_owned();
    let mut check = |write: &mut dyn FnMut() -> String, next: String| {
        for reader in &mut readers {
            wait_for_near(&world, reader, "GET cat:a", &value);
        }
        let reply = write();
        assert!(!reply.starts_with('-'), "{reply}");
        for reader in &mut readers {
            assert_eq!(reader.call("GET cat:a"), next);
        }
        value = next;
    };
    check(
        &mut || follower.call("SET cat:a follower"),
        bulk("follower"),
    );
    check(&mut || far.call("SET cat:a proxied"), bulk("proxied"));
    check(
        &mut || far.call("MSET cat:a participant ap:a 1"),
        bulk("participant"),
    );
    for (line, next) in [
        ("SET cat:a 1", bulk(1)),
        ("EVAL \"redis.call('INCR', KEYS[1])\" 1 cat:a", bulk(2)),
        ("EVAL \"redis.call('INCR', 'cat:a')\" 1 eu:other", bulk(3)),
        ("EVAL \"redis.call('INCR', 'cat:' .. 'a')\" 0", bulk(4)),
        (
            "EVAL \"redis.call('INCR', 'cat:a')\" 2 eu:other ap:other",
            bulk(5),
        ),
        ("MSET cat:a decider ap:a 1", bulk("decider")),
        ("RENAME cat:a eu:a", "$-1".to_owned()),
        ("COPY eu:a cat:a", bulk("decider")),
        ("SWAPDB 0 1", "$-1".to_owned()),
        ("SWAPDB 0 1", bulk("decider")),
        ("PEXPIREAT cat:a 1", "$-1".to_owned()),
    ] {
        check(&mut || home.call(line), next);
    }

    // A push to another prefix serves a waiter, which then writes a FRESH key.
    follower.send("BLMOVE eu:queue cat:done LEFT LEFT 0");
    let waits = || {
        ensure!(follower_waits(&world, 3 - leader));
        Ok(())
    };
    world.wait_for("nobody waits", waits).unwrap();
    assert_eq!(readers[0].call("LLEN cat:done"), ":0");
    home.call("RPUSH eu:queue job");
    assert_eq!(follower.read(), bulk("job"));
    assert_eq!(readers[0].call("LLEN cat:done"), ":1");
}

fn follower_waits(world: &World, node: u32) -> bool {
    world.cluster.lines(node).info("clients", "blocked_clients") == "1"
}

#[test]
fn a_lost_reader_has_stopped_answering_when_a_write_goes_on_without_it() {
    let world = start(
        Layout::three(1).with("--request-timeout", "8000"),
        "READERS us ap FRESH",
    );
    let [mut home, mut us, mut ap] = ["eu", "us", "ap"].map(|it| lines(&world, it));
    assert_eq!(home.call("SET cat:a old"), "+OK");
    wait_for_near(&world, &mut us, "GET cat:a", &bulk("old"));
    world.set_around("us", Rule::HELD);
    home.send("SET cat:a new");
    assert_eq!(lines(&world, "eu").call("SET eu:other 1"), "+OK");
    assert_eq!(home.read(), "+OK");
    us.send("GET cat:a");
    assert_eq!(ap.call("GET cat:a"), bulk("new"));
    // Only one write waits: all these together would not end within the time of a test.
    for _ in 0..30 {
        assert_eq!(home.call("SET cat:a new"), "+OK");
    }
    world.set_around("us", Rule::OPEN);
    assert_ne!(us.read(), bulk("old"));
    wait_for_near(&world, &mut us, "GET cat:a", &bulk("new"));
}

#[test]
fn a_reader_that_is_shut_down_ends_its_lease() {
    let mut world = start(steady(Layout::three(1)), "READERS us FRESH");
    let [mut home, mut us] = ["eu", "us"].map(|it| lines(&world, it));
    assert_eq!(home.call("SET cat:a old"), "+OK");
    wait_for_near(&world, &mut us, "GET cat:a", &bulk("old"));
    world.cluster.terminate(world.node_in("us")).unwrap();
    let leader = world.node_in("eu");
    world
        .cluster
        .wait_for_output(leader, "a reader has resigned")
        .unwrap();
    assert_eq!(home.call("SET cat:a new"), "+OK");
}

#[test]
fn readers_follow_a_prefix_that_moves_and_is_spread() {
    let world = start(Layout::three(1), "READERS us FRESH");
    world.set_around("eu", Rule::OPEN);
    world.set_around("us", Rule::slow(15, 0));
    let [mut eu, mut us, mut ap] = ["eu", "us", "ap"].map(|it| lines(&world, it));
    eu.call("SET cat:a 1");
    wait_for_near(&world, &mut us, "GET cat:a", &bulk(1));
    assert_eq!(eu.call("PREFIX MOVE cat: GROUP ap"), "+OK");
    for n in 2..12 {
        assert_eq!(ap.call("INCR cat:a"), format!(":{n}"));
        assert_eq!(us.call("GET cat:a"), bulk(n));
    }
    world.wait_for_owner("cat:", "ap").unwrap();
    world.wait_until_settled(1, "cat:").unwrap();
    wait_for_near(&world, &mut us, "GET cat:a", &bulk(11));

    world.set_around("us", Rule::OPEN);
    assert_eq!(eu.call("PREFIX CREATE cat:s: SPREAD GROUPS ap eu"), "+OK");

    for key in ["cat:s:1", "cat:s:2", "cat:s:3"] {
        assert_eq!(eu.call(&format!("SET {key} {key}")), "+OK");
        wait_for_near(&world, &mut us, &format!("GET {key}"), &bulk(key));
    }
}

#[test]
fn without_lease_reads_on_either_side_no_read_relies_on_the_clock_of_a_reader() {
    let world = start(Layout::three(1), "READERS us FRESH");
    let node = world.node_in("us");
    let mut sessions = ["READWRITE", LONG_AGE].map(|it| session(&world, node, it));
    for region in ["us", "eu"] {
        let mut operator = lines(&world, region);
        for client in &mut sessions {
            wait_for_near(&world, client, "GET cat:none", "$-1");
        }
        assert_eq!(operator.call("CONFIG SET lease-reads no"), "+OK");
        // The setting of the leader arrives no later than this write.
        assert_eq!(operator.call(&format!("SET cat:a {region}")), "+OK");
        let of_any_age = &mut session(&world, node, "READONLY");
        wait_for_near(&world, of_any_age, "GET cat:a", &bulk(region));
        for client in &mut sessions {
            assert_eq!(read(client, "GET cat:a"), (bulk(region), false));
        }
        assert_eq!(operator.call("CONFIG SET lease-reads yes"), "+OK");
    }
}
