//! Spreading begins and ends while clients work, and prefixes come and go below a spread one.

use std::thread;

use bailiwick_harness::client::{Client, Value};
use bailiwick_harness::cluster::Options;
use bailiwick_harness::server::{Launch, wait_until};
use bailiwick_harness::slots::{holder_of, keys_by_group, slot_of};
use bailiwick_workloads::counting::{self, Counting};

use super::{
    PAUSE, assert_filled, await_owner, await_ranges, await_shares, fill, move_range, order,
    spread_by_hand, three_groups, three_groups_with,
};

/// All keys that a whole SCAN returns, in order, each as often as it came.
fn scan(client: &mut Client, pattern: &str) -> Vec<String> {
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let reply = client.call(["SCAN", &cursor, "MATCH", pattern, "COUNT", "40"]);
        let reply = reply.unwrap();
        let [next, keys] = reply.list() else {
            panic!("SCAN {cursor}: {reply:?}");
        };
        found.extend(keys.list().iter().map(Value::text));
        cursor = next.text();
        if cursor == "0" {
            found.sort_unstable();
            return found;
        }
    }
}

#[test]
fn spreading_begins_and_ends_while_clients_count_and_scan() {
    let cluster = three_groups();
    let keys = fill(&cluster, "s:key:", 1500);
    let clients = Counting::start(&cluster, "s:count", [1, 3], 2).unwrap();
    thread::scope(|scope| {
        let changes = scope.spawn(|| {
            order(&cluster, "CLUSTER PLAN RESUME");
            order(&cluster, "PREFIX SET s: SPREAD GROUPS root a");
            let ranges = await_shares(&cluster, "s:", 2);
            let counts = keys_by_group(&ranges);
            assert_eq!(counts.values().sum::<u64>(), 1504, "{ranges:?}");
            assert!(counts["a"] > 600 && counts["root"] > 600, "{ranges:?}");
            order(&cluster, "PREFIX SET s: SPREAD NO");
            await_ranges(&cluster, "s:", <[_]>::is_empty);
        });
        let mut client = cluster.connect(2).unwrap();
        while !changes.is_finished() {
            let found = scan(&mut client, "s:key:*");
            assert!(found == keys, "SCAN has returned {} keys", found.len());
            thread::sleep(PAUSE);
        }
    });
    let counts = clients.stop().unwrap();
    for node in cluster.nodes() {
        counting::check(&cluster, node, &counts).unwrap();
        assert_filled(&cluster, node, &keys);
        assert_eq!(cluster.lines(node).call("DBSIZE"), ":1504");
    }
}

#[test]
fn small_ranges_leave_and_return_in_one_batch_with_their_holes() {
    let cluster = three_groups();
    let keys = ["s:", "s:own:"].map(|head| fill(&cluster, head, 50));
    order(&cluster, "PREFIX CREATE s:own: GROUP b");
    await_owner(&cluster, "s:own:0000", "b");
    order(&cluster, "PREFIX SET s: SPREAD GROUPS a");
    order(&cluster, "CLUSTER PLAN RESUME");
    cluster.wait_for_output(1, "prefixes=256").unwrap();
    await_shares(&cluster, "s:", 1);
    // A holder without the hole would take these keys for its own.
    keys.iter().for_each(|it| assert_filled(&cluster, 2, it));
    assert_eq!(scan(&mut cluster.connect(2).unwrap(), "s:own:*"), keys[1]);

    order(&cluster, "PREFIX SET s: SPREAD NO");
    await_ranges(&cluster, "s:", <[_]>::is_empty);
    cluster.wait_for_output(2, "prefixes=256").unwrap();
    keys.iter().for_each(|it| assert_filled(&cluster, 3, it));
    assert_eq!(cluster.lines(3).call("DBSIZE"), ":100");
}

#[test]
#[ignore = "moves all ranges four times; part of tests/run --long"]
fn prefixes_below_a_spread_one_take_their_keys_and_give_them_back() {
    // The order for an open prefix waits until its ranges are gathered.
    let cluster = three_groups_with(Options::direct(3).with("--request-timeout", "55000"));
    let keys = ["s:", "s:own:", "s:open:"].map(|head| fill(&cluster, head, 200));
    spread_by_hand(&cluster, "s:");
    let clients = Counting::start(&cluster, "s:own:count", [2], 2).unwrap();
    let await_spread_keys = |count: u64| {
        await_ranges(&cluster, "s:", |it| {
            keys_by_group(it).values().sum::<u64>() == count
        });
        keys.iter().for_each(|it| assert_filled(&cluster, 3, it));
    };
    await_spread_keys(602);
    order(&cluster, "PREFIX CREATE s:own: GROUP b");
    await_owner(&cluster, "s:own:0000", "b");
    await_spread_keys(400);
    order(&cluster, "PREFIX CREATE s:open: OPEN NODES 1 2 3");
    await_spread_keys(200);

    let mut client = cluster.lines(2);
    client.await_reply("PREFIX DROP s:open:", "+OK");
    await_spread_keys(400);
    client.await_reply("PREFIX DROP s:own:", "+OK");
    await_spread_keys(602);
    client.await_reply("PREFIX DROP s:", "+OK");
    wait_until("the prefix is gone", || {
        !client.call("PREFIX LIST").contains("s:")
    })
    .unwrap();
    counting::check(&cluster, 1, &clients.stop().unwrap()).unwrap();
    keys.iter().for_each(|it| assert_filled(&cluster, 3, it));
    assert_eq!(client.call("DBSIZE"), ":602");
}

#[test]
fn orders_that_do_not_fit_are_refused_with_their_reason() {
    let cluster = three_groups();
    order(&cluster, "PREFIX CREATE own: GROUP b");
    order(&cluster, "PREFIX CREATE open: OPEN NODES 1 2 3");
    order(&cluster, "PREFIX SET s: SPREAD GROUPS a b");
    move_range(&cluster, "s:", "s:key", "a");
    order(&cluster, "PREFIX CREATE room: GROUP b");
    await_owner(&cluster, "room:", "b");
    let mut client = cluster.lines(2);
    client.await_reply("PREFIX SET room: EACH :", "+OK");
    client.await_reply("SET room:7:topic cats", "+OK");
    for (line, told) in [
        ("PREFIX SET room:7: SPREAD NO", "there is no prefix"),
        ("PREFIX MOVE room:7: SLOTS 0-63 GROUP a", "is not spread"),
        (
            "PREFIX SET open: SPREAD GROUPS a b",
            "an open prefix is on all of its nodes",
        ),
        ("PREFIX MOVE s: OPEN NODES 1 2 3", "is spread"),
        ("PREFIX MOVE own: SLOTS 0-63 GROUP a", "is not spread"),
        ("PREFIX MOVE none: SLOTS 0-63 GROUP a", "is not spread"),
        ("PREFIX SET none: SPREAD NO", "there is no prefix"),
        ("PREFIX MOVE s: SLOTS 0-100 GROUP a", "write SLOTS 0-127"),
        ("PREFIX SET s: SPREAD GROUPS a nobody", "unknown group"),
        ("PREFIX SET s: SPREAD REGION nowhere", "nowhere"),
        ("GROUP DROP a", "slots of prefix 's:'"),
    ] {
        let reply = client.call(line);
        assert!(
            reply.starts_with('-') && reply.contains(told),
            "{line}: {reply}"
        );
    }
}

#[test]
fn any_node_changes_a_prefix_that_was_spread_a_moment_ago() {
    let cluster = three_groups();
    order(&cluster, "PREFIX SET s: SPREAD GROUPS a b");
    let mut clients = [1, 2, 3].map(|node| cluster.lines(node));
    for (at, parent) in (0..3).flat_map(|at| [(at, "s:"), (at, "t:")]) {
        let (gathered, steered) = (format!("{parent}g{at}:"), format!("{parent}m{at}:"));
        for (client, line) in [
            (0, format!("PREFIX SET {gathered} SPREAD GROUPS a b")),
            (at, format!("PREFIX SET {gathered} SPREAD NO")),
            (0, format!("PREFIX SET {steered} SPREAD GROUPS a b")),
            (at, format!("PREFIX MOVE {steered} SLOTS 0-63 GROUP a")),
        ] {
            assert_eq!(clients[client].call(&line), "+OK", "{line}");
        }
    }
}

#[test]
fn slots_do_not_go_to_a_group_without_room() {
    let cluster = three_groups();
    order(&cluster, "PREFIX SET s: SPREAD GROUPS a");
    move_range(&cluster, "s:", "s:large", "b");
    let mut client = cluster.lines(1);
    assert_eq!(client.call("SETRANGE s:large 8000000 x"), ":8000001");
    for node in [1, 2] {
        assert_eq!(cluster.lines(node).call("CONFIG SET maxmemory 8mb"), "+OK");
    }
    for (line, node) in [
        ("PREFIX MOVE s: SLOTS 0-16383 GROUP a", 2),
        ("PREFIX SET s: SPREAD NO", 1),
        ("PREFIX DROP s:", 1),
    ] {
        let reply = client.call(line);
        let told = format!("-ERR node {node} has no room below maxmemory");
        assert!(reply.starts_with(&told), "{line}: {reply}");
    }
    let slots = slot_of("s:large") / 64 * 64;
    order(&cluster, "PREFIX SET s: SPREAD GROUPS a");
    order(&cluster, "CLUSTER PLAN RESUME");
    let is_told = || client.call("CLUSTER PLAN").contains("node 2 has no room");
    wait_until("the plan says why it waits", is_told).unwrap();
    await_ranges(&cluster, "s:", |it| holder_of(it, slots) == Some("b"));
}

#[test]
fn a_node_alone_refuses_to_spread_and_says_why() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let mut client = server.lines();
    for line in [
        "PREFIX SET s: SPREAD GROUPS root",
        "PREFIX CREATE s: SPREAD REGION eu",
        "PREFIX MOVE s: SLOTS 0-63 GROUP root",
    ] {
        let reply = client.call(line);
        assert!(
            reply.starts_with("-ERR") && reply.contains("cluster"),
            "{line}: {reply}"
        );
    }
}
