//! One reply per request, whatever happens to its keys meanwhile: after one reply too many, a
//! connection would assign every later reply to the wrong request.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bailiwick_harness::client::{Client, Value, request};
use bailiwick_harness::regions::{Layout, World};

use super::{expect, expect_on};

/// Number of times that the prefix is created, moved and dropped.
const ROUNDS: usize = 6;

/// Requests for two keys, one of which a prefix repeatedly moves away; each with whether it can be
/// split, so that it is never refused.
fn requests() -> Vec<(Vec<Vec<&'static str>>, bool)> {
    const SCRIPT: &str = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])";
    let [one, two] = ["m:account:1", "m:ledger"];
    vec![
        (vec![vec!["MGET", one, two]], true),
        (vec![vec!["DEL", one, two]], true),
        (vec![vec!["UNLINK", one, two]], true),
        (vec![vec!["EXISTS", one, two]], true),
        (vec![vec!["TOUCH", one, two]], true),
        (vec![vec!["MSET", one, "1", two, "2"]], false),
        (vec![vec!["EVAL", SCRIPT, "2", one, two]], false),
        (
            vec![vec!["LMOVE", "m:account:l", "m:ledger:l", "LEFT", "RIGHT"]],
            false,
        ),
        (
            vec![
                vec!["MULTI"],
                vec!["SET", one, "1"],
                vec!["SET", two, "2"],
                vec!["EXEC"],
            ],
            false,
        ),
        // Listings have no keys, and concern all groups.
        (vec![vec!["DBSIZE"]], true),
        (vec![vec!["KEYS", "m:*"]], true),
    ]
}

/// Sends requests, each followed by a marker, until `over` is set. Returns the number of errors of
/// each kind.
fn ask(
    client: &mut Client,
    (lines, is_served): (&[Vec<&str>], bool),
    over: &AtomicBool,
) -> BTreeMap<String, usize> {
    let mut errors = BTreeMap::new();
    let mut count = 0;
    while !over.load(Ordering::Acquire) {
        count += 1;
        let mark = format!("mark-{count}");
        let mut bytes: Vec<u8> = lines.iter().flat_map(request).collect();
        bytes.extend(request(["ECHO", &mark]));
        client.send(&bytes).unwrap();
        for line in lines {
            let Value::Error(text) = client.read().unwrap() else {
                continue;
            };
            let code = text.split(' ').next().unwrap_or_default();
            assert!(code == "CROSSSLOT" && !is_served, "{line:?}: {text}");
            *errors.entry(code.to_owned()).or_default() += 1;
        }
        let behind = client.read().unwrap();
        assert_eq!(behind, Value::bytes(&mark), "behind {lines:?}");
    }
    assert!(count > ROUNDS, "{lines:?} was asked {count} times");
    errors
}

#[test]
fn each_request_has_one_reply_while_its_keys_go_to_several_groups() {
    let world = World::start(&Layout::three(1)).unwrap();
    let (requests, over) = (requests(), AtomicBool::new(false));
    thread::scope(|scope| {
        for (region, atomic) in [("eu", "OFF"), ("us", "ON"), ("ap", "OFF")] {
            for (lines, is_apart) in &requests {
                let mut client = world.connect(region).unwrap();
                expect_on(&mut client, &format!("ROUTE ATOMIC {atomic}"), &Value::ok());
                let is_served = *is_apart || atomic == "ON";
                let over = &over;
                scope.spawn(move || {
                    let errors = ask(&mut client, (lines, is_served), over);
                    // Each must have been refused while the keys were separated, or the test shows
                    // nothing.
                    assert_eq!(errors.is_empty(), is_served, "{lines:?}: {errors:?}");
                });
            }
        }
        for _ in 0..ROUNDS {
            expect(
                &world,
                "us",
                "PREFIX CREATE m:account: GROUP us",
                &Value::ok(),
            );
            world.wait_for_owner("m:account:", "us").unwrap();
            expect(
                &world,
                "ap",
                "PREFIX MOVE m:account: GROUP ap",
                &Value::ok(),
            );
            world.wait_for_owner("m:account:", "ap").unwrap();
            expect(&world, "eu", "PREFIX DROP m:account:", &Value::ok());
            world.wait_until_gone("m:account:").unwrap();
        }
        over.store(true, Ordering::Release);
    });
}

#[test]
fn a_transaction_runs_once_although_a_script_in_it_names_a_key_of_another_group() {
    let world = World::start(&Layout::three(1)).unwrap();
    expect(&world, "us", "SET us:x 5", &Value::ok());
    let cases = ["eu", "us", "ap"].map(|region| [(region, "on"), (region, "off")]);
    for (count, (region, atomic)) in (1..).zip(cases.concat()) {
        let mut client = world.connect(region).unwrap();
        let queued = Value::Status("QUEUED".to_owned());
        expect_on(&mut client, &format!("ROUTE ATOMIC {atomic}"), &Value::ok());
        expect_on(&mut client, "MULTI", &Value::ok());
        expect_on(&mut client, "INCR count", &queued);
        let script = "return redis.call('GET', 'us:x')";
        assert_eq!(client.call(["EVAL", script, "0"]).unwrap(), queued);
        let done = client.run("EXEC").unwrap();
        let [counted, read] = done.list() else {
            panic!("EXEC in {region}: {done:?}");
        };
        assert_eq!(*counted, Value::Integer(count), "in {region}");
        match (atomic, read) {
            ("off", Value::Error(refused)) if refused.starts_with("CROSSSLOT") => {}
            ("on", value) if *value == Value::bytes("5") => {}
            _ => panic!("EXEC in {region}, atomic {atomic}: {done:?}"),
        }
        expect_on(&mut client, "GET count", &Value::bytes(count.to_string()));
    }
}
