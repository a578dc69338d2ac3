//! Nodes and links that break in the middle of a transaction.

use bailiwick_harness::regions::World;
use bailiwick_harness::relay::Rule;

use super::operating::{impatient_world, reset_and_lock_for_ap};
use super::{exec, expect_all, layout, three_regions};

/// Three regions whose requests give up soon.
fn world() -> World {
    let world = World::start(&layout().with("--request-timeout", "1500")).unwrap();
    world
        .cluster
        .lines(3)
        .await_reply("MSET eu:a 0 us:a 0 ap:a 0", "+OK");
    // Unlike MGET, these leave no locks for a fault to catch.
    for key in ["eu:a", "us:a", "ap:a"] {
        world
            .cluster
            .lines(2)
            .await_reply(&format!("GET {key}"), "$1|0");
    }
    world
}

#[test]
fn keys_wait_for_a_lost_decider_and_others_do_not() {
    let mut world = impatient_world(2);
    let reader = &mut world.cluster.lines(2);
    // Its first write abroad waits for the directory of others, which the fault would hold up.
    reader.await_reply("SET eu:a 0", "+OK");
    let _client = reset_and_lock_for_ap(&world, &[2], "MSET us:a 0 ap:a 0", "MSET us:a 1 ap:a 1");
    reader.await_text("GET us:a", "-TRYAGAIN Key 'us:a' is locked");
    world.cluster.kill(3).unwrap();
    world.cluster.relay().heal();
    reader.await_reply("MSET us:b 1 eu:a 1", "+OK");

    // The lock outlasts a restart, too.
    world.cluster.terminate(2).unwrap();
    world.cluster.restart(2).unwrap();
    let reader = &mut world.cluster.lines(2);
    reader.await_reply("GET us:b", "$1|1");
    assert!(
        reader
            .call("SET us:a 2")
            .starts_with("-TRYAGAIN Key 'us:a' is locked")
    );
    world.cluster.restart(3).unwrap();
    reader.await_reply("MGET us:a ap:a", "*2|$1|0|$1|0");
}

#[test]
fn a_transaction_that_needs_a_lost_group_has_no_effect() {
    let world = world();
    world.set_around("us", Rule::CUT);
    let client = &mut world.cluster.lines(3);
    for line in [
        "MSET eu:a 1 us:a 1 ap:a 1",
        "MGET eu:a us:a",
        "RENAME us:a ap:b",
    ] {
        let reply = client.call(line);
        assert!(reply.starts_with("-CLUSTERDOWN"), "{line}: {reply}");
    }
    client.await_reply("MGET eu:a ap:a", "*2|$1|0|$1|0");
    world.cluster.relay().heal();
    client.await_reply("MGET eu:a us:a ap:a", "*3|$1|0|$1|0|$1|0");
    expect_all(client, &[("EXISTS ap:b", ":0")]);
}

#[test]
fn a_full_group_only_refuses_what_would_grow_in_it() {
    let world = three_regions();
    let client = &mut world.cluster.lines(3);
    let full = &mut world.cluster.lines(2);
    expect_all(
        full,
        &[("SET us:a 1", "+OK"), ("CONFIG SET maxmemory 1", "+OK")],
    );
    full.await_text("SET us:a 1", "-OOM");
    assert_eq!(client.call("SET ap:a 1"), "+OK");
    for line in [
        "MSET us:b 1 ap:b 1",
        "MSETNX us:b 1 ap:b 1",
        "RENAME ap:a us:b",
    ] {
        let reply = client.call(line);
        assert_eq!(
            reply, "-OOM command not allowed when used memory > 'maxmemory'. (group 'us')",
            "{line}"
        );
    }
    assert_eq!(exec(client, &["GET us:a", "SET ap:a 2"]), "*2|$1|1|+OK");
    expect_all(
        client,
        &[
            ("RENAME us:a ap:c", "+OK"),
            ("DEL ap:c ap:a us:b ap:b", ":2"),
        ],
    );
}

#[test]
fn a_later_stream_does_not_give_the_error_while_the_first_is_lost() {
    // Participants are heard in the order of their groups, so each takes a turn.
    for (node, first, later) in [(2, "us", "ap"), (3, "ap", "us")] {
        let mut world = world();
        let client = &mut world.cluster.lines(1);
        let line = format!("XREADGROUP GROUP g c STREAMS {first}:s {later}:s eu:s > > >");
        client.await_text(&line, &format!("-NOGROUP No such key '{first}:s'"));
        world.cluster.kill(node).unwrap();
        let reply = client.call(&line);
        assert!(reply.starts_with("-CLUSTERDOWN"), "{line}: {reply}");
    }
}
