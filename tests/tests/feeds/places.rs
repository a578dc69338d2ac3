//! Keys stay with their streams in prefixes of every kind.

use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_harness::server::wait_until;

use super::column;

/// Node 1 in eu, and node 2 in us.
pub(crate) fn two_regions() -> World {
    let regions = ["eu", "us"].map(str::to_owned).to_vec();
    World::start(&Layout {
        regions,
        root: vec![1],
        ..Layout::three(1).with("--fsync", "never")
    })
    .unwrap()
}

#[test]
fn orders_that_would_part_keys_from_their_stream_are_refused() {
    let world = two_regions();
    let client = &mut world.cluster.lines(2);
    client.expect_texts(&[
        ("PREFIX SET eu:doc: FEED us:changes", "'eu:' could move"),
        ("PREFIX SET e FEED log", "'eu:' could move"),
        ("PREFIX SET eu: WITHIN eu", "+OK"),
        ("PREFIX SET eu:doc: FEED eu:changes", "+OK"),
        ("PREFIX INFO eu:", "FEED eu:changes MAXLEN 100000"),
        ("PREFIX CREATE eu:doc: GROUP eu", "could move"),
        ("PREFIX CREATE eu:ch GROUP eu", "could move"),
        ("PREFIX SET eu: SPREAD GROUPS eu", "by slot"),
        ("PREFIX MOVE eu: OPEN", "have no order"),
        ("PREFIX SET eu:doc:a: FEED NO", "inherits FEED"),
        ("PREFIX CREATE eu:doc:a: GROUP eu FEED eu:doc:a:log", "+OK"),
        ("PREFIX SET eu:doc:a: FEED NO", "could move"),
        ("PREFIX CREATE cart: OPEN", "+OK"),
        ("PREFIX SET cart:1 FEED cart:log", "have no order"),
        ("MSET eu:doc:1 x eu:doc:a:1 y", "+OK"),
    ]);
    assert_eq!(column(client, "eu:changes", "key"), "eu:doc:1");
    assert_eq!(column(client, "eu:doc:a:log", "key"), "eu:doc:a:1");
}

#[test]
fn children_have_their_own_streams_and_share_the_name_of_a_transaction() {
    let world = two_regions();
    let (eu, us) = (&mut world.cluster.lines(1), &mut world.cluster.lines(2));
    eu.expect_texts(&[
        ("PREFIX SET room: EACH : FEED room:*:log", "+OK"),
        ("SET room:1:a x", "+OK"),
    ]);
    us.expect_texts(&[
        ("SET room:2:a x", "+OK"),
        ("PREFIX OWNER room:2:log", "us"),
        ("RENAME room:1:a room:2:b", "+OK"),
    ]);
    // A far group may apply its part after the reply. A read of its key waits for that.
    eu.expect_texts(&[("EXISTS room:1:a", ":0"), ("EXISTS room:2:b", ":1")]);
    let [from, to] = ["room:1:log", "room:2:log"].map(|it| column(eu, it, "tx"));
    assert_eq!(from.split(' ').nth(2).unwrap().split('-').count(), 3);
    assert_eq!(from.split(' ').nth(2), to.split(' ').nth(2));
    eu.expect_texts(&[("FLUSHALL", "+OK"), ("PREFIX MOVE room:2: GROUP eu", "+OK")]);
    wait_until("it has moved", || {
        us.call("PREFIX OWNER room:2:").ends_with("eu")
    })
    .unwrap();
    us.expect_texts(&[("INCR room:2:n", ":1")]);
    assert_eq!(
        column(us, "room:2:log", "event"),
        "start set rename_to flushall incrby"
    );
}

#[test]
fn each_change_of_a_spread_prefix_is_in_one_of_its_streams() {
    let world = two_regions();
    let mut client = world.cluster.lines(2);
    client.expect_texts(&[
        ("CLUSTER PLAN PAUSE", "+OK"),
        ("PREFIX SET eu: FEED eu:log:{*}", "+OK"),
        ("PREFIX SET eu: SPREAD GROUPS eu us", "+OK"),
        ("PREFIX SET eu: FEED eu:log", "by slot"),
        ("PREFIX MOVE eu: SLOTS 0-1023 GROUP us", "+OK"),
    ]);
    for number in 0..200 {
        assert_eq!(client.call(&format!("INCR eu:{number}")), ":1");
    }
    let rules = world.connect("us").unwrap().run("PREFIX POLICIES").unwrap();
    let streams = Vec::from_iter(
        in_map(&rules.list()[0], "streams")
            .unwrap()
            .list()
            .iter()
            .map(|it| it.text()),
    );
    wait_until("a range has moved", || {
        world.owner(2, &streams[0]).unwrap().group == "us"
    })
    .unwrap();
    let reply = client.call(&format!(
        "XREAD STREAMS {}{}",
        streams.join(" "),
        " 0".repeat(256)
    ));
    assert_eq!(reply.matches("|start|").count(), 256, "{reply}");
    assert!((0..200).all(|it| reply.matches(&format!("|eu:{it}|")).count() == 1));
}

#[test]
fn readers_leave_the_stream_to_the_group() {
    let world = two_regions();
    let (eu, us) = (&mut world.cluster.lines(1), &mut world.cluster.lines(2));
    eu.expect_texts(&[
        ("PREFIX SET eu: READERS us FRESH FEED eu:log", "+OK"),
        ("MSET eu:a 1 eu:b 1", "+OK"),
        ("XTRIM eu:log MAXLEN 1", ":2"),
    ]);
    wait_until("the copy answers", || {
        us.call("GET eu:a") == "$1|1" && us.info("readers", "near_reads") != "0"
    })
    .unwrap();
    us.expect_texts(&[("XREAD STREAMS eu:none eu:log 0 1-1", "-TRIMMED")]);
}

#[test]
fn streams_that_move_while_their_rule_changes_get_each_mark_once() {
    let world = two_regions();
    let client = &mut world.cluster.lines(2);
    let start = ("PREFIX SET eu: FEED eu:log:{*}", "+OK");
    client.expect_texts(&[
        ("CLUSTER PLAN PAUSE", "+OK"),
        start,
        ("PREFIX SET eu: SPREAD GROUPS eu us", "+OK"),
    ]);
    let rules = world.connect("us").unwrap().run("PREFIX POLICIES").unwrap();
    client.expect_texts(&[("PREFIX MOVE eu: SLOTS 0-16383 GROUP us", "+OK")]);
    // Each rule has streams of its own, so that one rule cannot undo another.
    let names = ["log", "a", "b", "c", "d"];
    for name in &names[1..] {
        client.expect_texts(&[(&format!("PREFIX SET eu: FEED eu:{name}:{{*}}"), "+OK")]);
    }
    for stream in in_map(&rules.list()[0], "streams").unwrap().list() {
        let marks = names.map(|it| column(client, &stream.text().replace("log", it), "event"));
        assert_eq!(
            [&marks[0], &marks[4]],
            ["start stop", "start"],
            "{stream:?}"
        );
        // A range may have been frozen for all the time of a rule.
        assert!(
            marks[1..4]
                .iter()
                .all(|it| ["start stop", ""].contains(&&**it)),
            "{marks:?}"
        );
    }
}
