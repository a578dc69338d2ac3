//! Client-side caching across groups: exact invalidations in Redis's order, pipelines, and pushes
//! that wait for no request.

use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::server::wait_until;

const KEYS: [&str; 3] = ["ap:k", "eu:k", "us:k"];

fn invalidation(key: &str) -> String {
    format!(">2|$10|invalidate|*1|${}|{key}", key.len())
}

/// Everything that arrives for a pipeline, up to the reply to a following PING.
fn exchange(client: &mut Lines, lines: &str) -> Vec<String> {
    client.send(&format!("{lines}\nPING"));
    std::iter::repeat_with(|| client.read())
        .take_while(|it| it != "+PONG")
        .collect()
}

/// A world, and a tracking client in `eu` whose node gets the changes of all regions.
fn start() -> (World, Lines) {
    let world = World::start(&Layout::three(1).with("--request-timeout", "60000")).unwrap();
    let mut client = world.cluster.lines(world.node_in("eu")).resp3();
    assert_eq!(client.call("CLIENT TRACKING ON"), "+OK");
    let are_kept = || exchange(&mut client, "GET ap:first\nGET us:first") == ["_", "_"];
    wait_until("reports of other regions", are_kept).unwrap();
    (world, client)
}

#[test]
fn own_writes_invalidate_exactly_their_keys_behind_the_reply() {
    let (_world, mut client) = start();
    for (write, replies, changed) in [
        ("MSET ap:k 1 eu:k 1 us:k 1", 1, &KEYS[..]),
        ("SET us:k 2", 1, &KEYS[2..]),
        ("SETNX us:k 3", 1, &[]),
        ("MULTI\nINCR ap:k\nINCR eu:k\nEXEC", 4, &KEYS[..2]),
        (
            "EVAL \"for i = 1, 2 do redis.call('incr', KEYS[i]) end\" 2 eu:k us:k",
            1,
            &KEYS[1..],
        ),
        ("DEL ap:k eu:k us:k", 1, &KEYS),
    ]
    .repeat(5)
    {
        assert_eq!(
            exchange(&mut client, "GET ap:k\nGET eu:k\nGET us:k").len(),
            3
        );
        let expected = Vec::from_iter(changed.iter().map(|key| invalidation(key)));
        assert_eq!(exchange(&mut client, write)[replies..], expected, "{write}");
    }
    assert_eq!(
        exchange(&mut client, "FLUSHALL"),
        ["+OK", ">2|$10|invalidate|_"]
    );
}

#[test]
fn scripts_in_other_groups_register_the_keys_that_they_read() {
    let (world, mut client) = start();
    let mut writer = world.cluster.lines(world.node_in("us"));
    for command in ["EVAL", "EVAL_RO"] {
        for named in ["1 us:k", "1 eu:k", "2 eu:k us:k", "2 us:k ap:k"] {
            let line = format!("{command} \"redis.call('get', 'us:unnamed') return 1\" {named}");
            assert_eq!(exchange(&mut client, &line), [":1"], "{line}");
            writer.call("INCR us:unnamed");
            assert_eq!(client.read(), invalidation("us:unnamed"), "{line}");
        }
    }
}

#[test]
fn a_pipeline_with_caching_hints_keeps_its_replies_in_order_and_tracks_the_hinted_keys() {
    let (world, _watching) = start();
    let mut client = world.cluster.lines(world.node_in("eu")).resp3();
    assert_eq!(client.call("CLIENT TRACKING ON OPTIN"), "+OK");
    // Long replies are handed back, and their requests run again.
    for (regions, bytes) in [
        (["us", "us", "us"], 1),
        (["us", "ap", "eu"], 1),
        (["us", "us", "ap"], 60_000),
    ] {
        let keys = Vec::from_iter((0..60).map(|n| format!("{}:{n}", regions[n % 3])));
        let (mut lines, mut expected, mut cached) = (Vec::new(), Vec::new(), Vec::new());
        for (n, key) in keys.iter().enumerate() {
            let value = key.clone() + &"x".repeat(bytes);
            assert_eq!(client.call(&format!("SET {key} {value}")), "+OK");
            let value = format!("${}|{value}", value.len());
            if n % 5 != 4 {
                lines.push("CLIENT CACHING YES".to_owned());
                expected.push("+OK".to_owned());
                cached.push(invalidation(key));
            }
            if n % 2 == 0 {
                lines.push(format!("MULTI\nPTTL {key}\nGET {key}\nEXEC"));
                expected.extend(
                    ["+OK", "+QUEUED", "+QUEUED", &format!("*2|:-1|{value}")].map(String::from),
                );
            } else {
                lines.push(format!("GET {key}"));
                expected.push(value);
            }
        }
        assert!(
            exchange(&mut client, &lines.join("\n")) == expected,
            "{regions:?}"
        );
        let mut pushed = exchange(&mut client, &format!("DEL {}", keys.join(" "))).split_off(1);
        pushed.sort();
        cached.sort();
        assert_eq!(pushed, cached);
    }
}

#[test]
fn pushes_overtake_a_waiting_request_and_its_keys_are_invalidated_again() {
    let (mut world, mut client) = start();
    let (far, mut writer) = (
        world.node_in("us"),
        world.cluster.lines(world.node_in("eu")),
    );
    client.call("SUBSCRIBE news");
    world.cluster.stop(far).unwrap();
    assert_eq!(client.read(), invalidation("us:first"));
    // The first reply is sent when the others are under way.
    assert_eq!(client.call("ECHO a\nGET us:k\nGET ap:k"), "$1|a");
    writer.call("SET ap:k 1");
    assert_eq!(client.read(), invalidation("ap:k"));
    writer.call("PUBLISH news hello");
    assert_eq!(client.read(), ">3|$7|message|$4|news|$5|hello");
    world.cluster.cont(far).unwrap();
    let rest = exchange(&mut client, "ECHO b");
    let first_reply = rest.iter().position(|it| !it.starts_with('>')).unwrap();
    for key in ["us:k", "ap:k"] {
        assert!(
            rest[first_reply + 2..].contains(&invalidation(key)),
            "{rest:?}"
        );
    }
}

#[test]
fn a_caching_hint_applies_to_the_next_command_or_the_rest_of_its_transaction() {
    let (world, _watching) = start();
    let mut writer = world.cluster.lines(world.node_in("us"));
    writer.call("XADD us:s * f v");
    for (mode, lines) in [
        ("OPTIN", "MULTI\nCLIENT CACHING YES\nXLEN us:s\nEXEC"),
        ("OPTIN", "CLIENT CACHING YES\nXREAD BLOCK 0 STREAMS us:s 0"),
        ("OPTOUT", "CLIENT CACHING NO\nWATCH us:k\nXLEN us:s"),
        ("OPTOUT", "CLIENT CACHING NO\nGET\nXLEN us:s"),
    ] {
        let mut client = world.cluster.lines(world.node_in("eu")).resp3();
        exchange(
            &mut client,
            &format!("CLIENT TRACKING ON {mode}\nEXISTS us:first\n{lines}"),
        );
        writer.call("XADD us:s * f v");
        assert_eq!(client.read(), invalidation("us:s"), "{lines}");
    }
}
