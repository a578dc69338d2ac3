//! Commands on all keys, in all regions: the result is complete, or an error that names the missing
//! part.

use std::collections::BTreeSet;
use std::thread;
use std::time::Instant;

use bailiwick_harness::client::{Value, request};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::{DEADLINE, POLL, wait_until};

use super::{expect, expect_error, expect_on, scan};

const PREFIXES: [&str; 5] = ["eu:", "us:", "ap:", "us:shop:", ""];

const KEYS_EACH: usize = 200;

fn filled() -> (World, BTreeSet<String>) {
    fill(Layout::three(1))
}

fn fill(layout: Layout) -> (World, BTreeSet<String>) {
    let layout = layout.owning("us:shop:", "ap");
    let world = World::start(&layout).unwrap();
    let mut client = world.connect("ap").unwrap();
    let mut keys = BTreeSet::new();
    let mut bytes = Vec::new();
    for prefix in PREFIXES {
        for n in 0..KEYS_EACH {
            let key = format!("{prefix}key-{n}");
            bytes.extend(request(["SET", &key, "v"]));
            keys.insert(key);
        }
    }
    client.send(&bytes).unwrap();
    for _ in &keys {
        assert_eq!(client.read().unwrap(), Value::ok());
    }
    (world, keys)
}

fn under(keys: &BTreeSet<String>, prefix: &str) -> BTreeSet<String> {
    let keys = keys.iter().filter(|key| key.starts_with(prefix));
    keys.cloned().collect()
}

/// The keys that a scan found; checks that each was returned once.
#[track_caller]
fn once(found: Vec<String>) -> BTreeSet<String> {
    let count = found.len();
    let found: BTreeSet<String> = found.into_iter().collect();
    assert_eq!(found.len(), count, "a key was returned twice");
    found
}

#[test]
fn listings_are_complete_from_everywhere() {
    let (world, keys) = filled();
    for region in ["eu", "us", "ap"] {
        let mut client = world.connect(region).unwrap();
        let size = Value::Integer(keys.len() as i64);
        expect_on(&mut client, "DBSIZE", &size);
        assert!(once(scan(&mut client, "")) == keys, "SCAN from {region}");
        assert!(
            once(scan(&mut client, " COUNT 333")) == keys,
            "SCAN COUNT from {region}"
        );
        for prefix in ["us:", "us:shop:", "eu:"] {
            let found = once(scan(&mut client, &format!(" MATCH {prefix}* COUNT 50")));
            assert_eq!(
                found,
                under(&keys, prefix),
                "SCAN MATCH {prefix}* from {region}"
            );
        }
        let of_type = once(scan(&mut client, " TYPE string COUNT 500"));
        assert_eq!(of_type.len(), keys.len());
        let none = scan(&mut client, " TYPE list COUNT 500");
        assert!(none.is_empty(), "{none:?}");
        let listed = client.run("KEYS us:*").unwrap();
        let listed = listed.list().iter().map(Value::text);
        assert_eq!(listed.collect::<BTreeSet<_>>(), under(&keys, "us:"));
        let random = client.run("RANDOMKEY").unwrap().text();
        assert!(keys.contains(&random), "{random}");
    }
    expect(&world, "us", "FLUSHDB", &Value::ok());
    for region in ["eu", "us", "ap"] {
        expect(&world, region, "DBSIZE", &Value::Integer(0));
        expect(&world, region, "RANDOMKEY", &Value::Null);
    }
}

#[test]
fn a_scan_returns_every_key_although_a_prefix_moves_meanwhile() {
    let (world, keys) = filled();
    let mut client = world.connect("eu").unwrap();
    let mut found = BTreeSet::new();
    let mut cursor = "0".to_owned();
    let mut steps = 0;
    loop {
        let answer = client.run(&format!("SCAN {cursor} COUNT 20")).unwrap();
        let [next, listed] = answer.list() else {
            panic!("SCAN {cursor}: {answer:?}");
        };
        found.extend(listed.list().iter().map(Value::text));
        cursor = next.text();
        steps += 1;
        match steps {
            5 => expect(&world, "us", "PREFIX MOVE us: GROUP ap", &Value::ok()),
            10 => world.wait_for_owner("us:", "ap").unwrap(),
            15 => expect(&world, "us", "PREFIX DROP us:shop:", &Value::ok()),
            20 => world.wait_until_gone("us:shop:").unwrap(),
            25 => expect(
                &world,
                "ap",
                "PREFIX CREATE eu:key-1 GROUP us",
                &Value::ok(),
            ),
            _ => {}
        }
        if cursor == "0" {
            break;
        }
    }
    assert!(steps > 25, "the scan was over after {steps} steps");
    let missing: Vec<_> = keys.difference(&found).collect();
    assert!(missing.is_empty(), "{} missing: {missing:?}", missing.len());
    assert_eq!(found, keys);
    expect(&world, "us", "DBSIZE", &Value::Integer(keys.len() as i64));
}

#[test]
fn randomkey_finds_a_key_that_moves_after_it_was_counted() {
    let mut layout = Layout::three(1).with("--request-timeout", "600000");
    layout.root = vec![1];
    let mut world = World::start(&layout).unwrap();
    let [us, ap] = ["us", "ap"].map(|region| world.node_in(region));
    expect(&world, "eu", "SET us:key v", &Value::ok());
    // The count waits for this node, while the others have answered.
    world.cluster.stop(ap).unwrap();
    let mut client = world.connect("eu").unwrap();
    client.send(&request(["RANDOMKEY"])).unwrap();
    expect(&world, "eu", "GET us:key", &Value::bytes("v"));
    expect(&world, "eu", "PREFIX MOVE us: GROUP eu", &Value::ok());
    world.wait_until_settled(us, "us:").unwrap();
    world.cluster.cont(ap).unwrap();
    assert_eq!(client.read().unwrap(), Value::bytes("us:key"));

    // Keys that are counted but have expired are not found either way.
    expect(&world, "eu", "DEBUG SET-ACTIVE-EXPIRE 0", &Value::ok());
    expect(&world, "eu", "PEXPIRE us:key 1", &Value::Integer(1));
    let has_expired = || client.run("EXISTS us:key").unwrap() == Value::Integer(0);
    wait_until("the key expires", has_expired).unwrap();
    expect(&world, "eu", "DBSIZE", &Value::Integer(1));
    expect(&world, "eu", "RANDOMKEY", &Value::Null);
}

#[test]
fn a_listing_that_cannot_reach_an_owner_is_an_error_that_names_the_prefix() {
    // A region that is cut off is soon given up. The other requests must not wait for a disk.
    let layout = Layout::three(1).with("--request-timeout", "2000");
    let (world, keys) = fill(layout.with("--fsync", "never"));
    world.set_around("us", Rule::HELD);
    for line in ["DBSIZE", "KEYS *", "SCAN 0", "SCAN 0 MATCH us:* COUNT 10"] {
        let text = expect_error(&world, "eu", line, "CLUSTERDOWN");
        assert!(text.contains("us:"), "{line}: {text}");
    }
    // Groups that cannot have matching keys are not asked.
    let mut client = world.connect("eu").unwrap();
    let found = once(scan(&mut client, " MATCH eu:* COUNT 50"));
    assert_eq!(found, under(&keys, "eu:"));
    world.cluster.relay().heal();
    world.wait_until_serving().unwrap();
    assert!(once(scan(&mut client, " COUNT 100")) == keys);
}

#[test]
fn a_node_that_has_just_started_lists_and_flushes_all_keys_or_says_why_not() {
    let (mut world, keys) = filled();
    let node = world.node_in("eu");
    let size = Value::Integer(keys.len() as i64);
    for round in 0..3 {
        world.cluster.kill(node).unwrap();
        world.cluster.spawn(node).unwrap();
        // This holds from the first accepted connection on.
        let begin = Instant::now();
        let mut answered = 0;
        while answered < 20 && begin.elapsed() < DEADLINE {
            let client = world.cluster.connect(node);
            let sizes =
                client.and_then(|mut client| Ok([client.run("DBSIZE")?, client.run("KEYS us:*")?]));
            match sizes {
                Ok([all, listed]) => {
                    if let Value::Integer(_) = all {
                        assert_eq!(all, size, "DBSIZE, round {round}");
                        answered += 1;
                    }
                    if let Value::List(listed) = listed {
                        assert_eq!(
                            listed.len(),
                            under(&keys, "us:").len(),
                            "KEYS, round {round}"
                        );
                    }
                }
                Err(_) => thread::sleep(POLL),
            }
        }
        assert!(answered > 0, "no answer in round {round}");
    }
    world.cluster.kill(node).unwrap();
    world.cluster.spawn(node).unwrap();
    let flushed = || world.cluster.connect(node)?.run("FLUSHALL");
    let begin = Instant::now();
    while flushed().ok() != Some(Value::ok()) {
        assert!(begin.elapsed() < DEADLINE, "FLUSHALL is never done");
        thread::sleep(POLL);
    }
    expect(&world, "us", "DBSIZE", &Value::Integer(0));
}
