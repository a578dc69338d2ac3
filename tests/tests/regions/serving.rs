//! Commands on keys of other regions, from any node.

use std::collections::BTreeSet;
use std::thread;

use bailiwick_frame::Protocol;
use bailiwick_harness::client::{Value, request};
use bailiwick_harness::regions::{Layout, World, in_map};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::Launch;

use super::{expect, expect_on};

const REGIONS: [&str; 3] = ["eu", "us", "ap"];

fn queued() -> Value {
    Value::Status("QUEUED".to_owned())
}

#[test]
fn any_node_answers_for_any_key_and_all_see_it_at_once() {
    let world = World::start(&Layout::three(3)).unwrap();
    let nodes: Vec<u32> = world.cluster.nodes().collect();
    for (round, writer) in nodes.iter().enumerate() {
        for prefix in ["eu:", "us:", "ap:", ""] {
            let key = format!("{prefix}key");
            let value = format!("{round} by {writer}");
            let mut client = world.cluster.connect(*writer).unwrap();
            assert_eq!(client.call(["SET", &key, &value]).unwrap(), Value::ok());
            let counted = client.call(["INCR", &format!("{prefix}count")]).unwrap();
            assert_eq!(counted, Value::Integer(round as i64 + 1));
            // The write is acknowledged to one client, so all others see it, on any node.
            for reader in &nodes {
                let mut client = world.cluster.connect(*reader).unwrap();
                let found = client.call(["GET", &key]).unwrap();
                assert_eq!(found, Value::bytes(&value), "{key} on node {reader}");
            }
        }
    }
    for region in REGIONS {
        world.wait_for_leader(region).unwrap();
    }
}

#[test]
fn a_pipeline_over_all_regions_keeps_its_order() {
    const REQUESTS: i64 = 150;
    let world = World::start(&Layout::three(1)).unwrap();
    world.set_around("us", Rule::slow(3, 5));
    thread::scope(|scope| {
        for region in REGIONS {
            let mut client = world.connect(region).unwrap();
            scope.spawn(move || {
                let mut bytes = Vec::new();
                for n in 0..REQUESTS {
                    for prefix in REGIONS {
                        bytes.extend(request(["INCR", &format!("{prefix}:from-{region}")]));
                        bytes.extend(request(["GET", &format!("{prefix}:from-{region}")]));
                    }
                    bytes.extend(request(["ECHO", &n.to_string()]));
                }
                client.send(&bytes).unwrap();
                for n in 0..REQUESTS {
                    for _ in REGIONS {
                        assert_eq!(client.read().unwrap(), Value::Integer(n + 1));
                        assert_eq!(client.read().unwrap(), Value::bytes((n + 1).to_string()));
                    }
                    assert_eq!(client.read().unwrap(), Value::bytes(n.to_string()));
                }
            });
        }
    });
}

#[test]
fn transactions_and_watch_work_on_keys_of_another_region() {
    let world = World::start(&Layout::three(1)).unwrap();
    let mut client = world.connect("us").unwrap();
    expect(&world, "ap", "SET eu:watched 1", &Value::ok());

    expect_on(&mut client, "WATCH eu:watched eu:absent", &Value::ok());
    expect_on(&mut client, "GET eu:watched", &Value::bytes("1"));
    expect_on(&mut client, "MULTI", &Value::ok());
    expect_on(&mut client, "INCR eu:watched", &queued());
    expect_on(&mut client, "GET eu:watched", &queued());
    let done = Value::List(vec![Value::Integer(2), Value::bytes("2")]);
    expect_on(&mut client, "EXEC", &done);

    // The conflicting write may come from the key's region, from another one, or through the same
    // node.
    for (region, line) in [
        ("eu", "SET eu:watched 5"),
        ("ap", "SET eu:absent 5"),
        ("us", "DEL eu:absent"),
    ] {
        expect_on(&mut client, "WATCH eu:watched eu:absent", &Value::ok());
        world.connect(region).unwrap().run(line).unwrap();
        expect_on(&mut client, "MULTI", &Value::ok());
        expect_on(&mut client, "INCR eu:watched", &queued());
        expect_on(&mut client, "EXEC", &Value::Null);
    }
    expect(&world, "us", "GET eu:watched", &Value::bytes("5"));

    // An error of one command does not undo the others, as in Redis.
    expect_on(&mut client, "SET eu:text word", &Value::ok());
    expect_on(&mut client, "MULTI", &Value::ok());
    expect_on(&mut client, "INCR eu:text", &queued());
    expect_on(&mut client, "SET eu:done yes", &queued());
    let answer = client.run("EXEC").unwrap();
    let [Value::Error(_), done] = answer.list() else {
        panic!("EXEC: {answer:?}");
    };
    assert_eq!(*done, Value::ok());
    expect(&world, "eu", "GET eu:done", &Value::bytes("yes"));
}

#[test]
fn transactions_from_all_regions_at_once_lose_no_update() {
    const ROUNDS: i64 = 20;
    let world = World::start(&Layout::three(1)).unwrap();
    thread::scope(|scope| {
        for region in REGIONS {
            let mut client = world.connect(region).unwrap();
            scope.spawn(move || {
                let mut done = 0;
                while done < ROUNDS {
                    expect_on(&mut client, "WATCH us:sum", &Value::ok());
                    let found = client.run("GET us:sum").unwrap().text();
                    let next = found.parse::<i64>().unwrap_or(0) + 1;
                    expect_on(&mut client, "MULTI", &Value::ok());
                    expect_on(&mut client, &format!("SET us:sum {next}"), &queued());
                    // Null: another client was faster.
                    match client.run("EXEC").unwrap() {
                        Value::List(replies) => {
                            assert_eq!(replies, [Value::ok()]);
                            done += 1;
                        }
                        other => assert_eq!(other, Value::Null),
                    }
                }
            });
        }
    });
    let sum = Value::bytes((3 * ROUNDS).to_string());
    expect(&world, "ap", "GET us:sum", &sum);
}

#[test]
fn without_transactions_what_would_have_to_be_atomic_is_refused_and_the_rest_is_split() {
    let world = World::start(&Layout::three(1)).unwrap();
    let mut client = world.connect("ap").unwrap();
    expect_on(&mut client, "ROUTE ATOMIC OFF", &Value::ok());
    for line in [
        "MSET eu:a 1 us:a 2",
        "RENAME eu:a us:a",
        "COPY eu:a us:a",
        "BITOP OR eu:a us:a ap:a",
    ] {
        let reply = client.run(line).unwrap().text();
        assert!(reply.starts_with("CROSSSLOT"), "{line}: {reply}");
    }
    expect_on(&mut client, "MULTI", &Value::ok());
    expect_on(&mut client, "SET eu:a 1", &queued());
    expect_on(&mut client, "SET us:a 1", &queued());
    match client.run("EXEC").unwrap() {
        Value::Error(text) => assert!(text.starts_with("CROSSSLOT"), "{text}"),
        other => panic!("EXEC: {other:?}"),
    }
    // None of these commands was carried out.
    expect_on(&mut client, "EXISTS eu:a us:a ap:a", &Value::Integer(0));

    expect_on(&mut client, "MSET eu:a 1 eu:b 2", &Value::ok());
    for prefix in ["us:", "ap:", ""] {
        expect_on(
            &mut client,
            &format!("SET {prefix}a {prefix}1"),
            &Value::ok(),
        );
    }
    let values = ["1", "us:1", "ap:1", "1", "2"].map(Value::bytes);
    let mut values = values.to_vec();
    values.push(Value::Null);
    expect_on(
        &mut client,
        "MGET eu:a us:a ap:a a eu:b us:none",
        &Value::List(values),
    );
    expect_on(
        &mut client,
        "EXISTS eu:a us:a us:a none",
        &Value::Integer(3),
    );
    expect_on(&mut client, "TOUCH eu:a ap:a", &Value::Integer(2));
    expect_on(&mut client, "DEL eu:a us:a ap:a none", &Value::Integer(3));
    expect_on(&mut client, "UNLINK eu:b a", &Value::Integer(2));
    expect_on(&mut client, "DBSIZE", &Value::Integer(0));
}

#[test]
fn a_node_explains_where_a_request_goes() {
    let world = World::start(&Layout::three(1)).unwrap();
    let home = world.node_in("eu");
    for (region, protocol) in [("eu", Protocol::Resp2), ("us", Protocol::Resp3)] {
        let mut client = world.connect(region).unwrap();
        client.hello(protocol).unwrap();
        let answer = client.run("ROUTE EXPLAIN eu:key").unwrap();
        let told = |name: &str| in_map(&answer, name).unwrap_or_else(|| panic!("{answer:?}"));
        assert_eq!(told("prefix").text(), "eu:");
        assert_eq!(told("group").text(), "eu");
        assert_eq!(*told("leader"), Value::Integer(home.into()));
        let hops = i64::from(region != "eu");
        assert_eq!(*told("hops"), Value::Integer(hops), "from {region}");
    }
    // A connection may ask for redirects; it then gets the address, and its requests are not
    // forwarded.
    let mut client = world.connect("us").unwrap();
    expect_on(&mut client, "ROUTE MODE redirect", &Value::ok());
    match client.run("GET eu:key").unwrap() {
        Value::Error(text) => {
            let address = world.cluster.address(home).to_string();
            assert!(
                text.starts_with("MOVED ") && text.ends_with(&address),
                "{text}"
            );
        }
        other => panic!("GET was answered {other:?}"),
    }
    expect_on(&mut client, "ROUTE MODE proxy", &Value::ok());
    expect_on(&mut client, "GET eu:key", &Value::Null);
}

#[test]
fn databases_and_binary_keys_are_the_same_from_everywhere() {
    let world = World::start(&Layout::three(1)).unwrap();
    let mut client = world.connect("us").unwrap();
    expect_on(&mut client, "SELECT 3", &Value::ok());
    let key = [b"eu:".as_slice(), &(0..=255).collect::<Vec<u8>>()].concat();
    let value = vec![0xff; 100_000];
    let set = client.call([b"SET".as_slice(), &key, &value]).unwrap();
    assert_eq!(set, Value::ok());
    let mut home = world.connect("eu").unwrap();
    assert_eq!(home.call([b"GET".as_slice(), &key]).unwrap(), Value::Null);
    expect_on(&mut home, "SELECT 3", &Value::ok());
    let found = home.call([b"GET".as_slice(), &key]).unwrap();
    assert!(found == Value::Bytes(value), "another value at home");
    let mut keys = BTreeSet::new();
    keys.extend(super::scan(&mut client, " COUNT 100"));
    assert_eq!(keys.len(), 1);
}

#[test]
fn what_clients_wait_for_another_region_is_in_all_figures() {
    const WAY_MS: u64 = 30;
    let least_us = 2 * 1000 * WAY_MS as i64;
    let world = World::start(&Layout::three(1)).unwrap();
    expect(&world, "eu", "SET us:k v", &Value::ok());
    world.set_around("us", Rule::slow(WAY_MS, 1));
    let mut client = world.connect("eu").unwrap();
    for setting in [
        "slowlog-log-slower-than 10000",
        "latency-monitor-threshold 10",
    ] {
        expect_on(&mut client, &format!("CONFIG SET {setting}"), &Value::ok());
    }
    expect_on(&mut client, "CONFIG RESETSTAT", &Value::ok());
    expect_on(&mut client, "SET us:k v", &Value::ok());
    let info = client.run("INFO commandstats").unwrap().text();
    let line = info.lines().find(|line| line.starts_with("cmdstat_set:"));
    let (_, each) = line
        .and_then(|line| line.split_once("usec_per_call="))
        .unwrap();
    let each_us: f64 = each.split(',').next().unwrap().parse().unwrap();
    assert!(each_us >= least_us as f64, "{info}");
    let slow = client.run("SLOWLOG GET").unwrap();
    let is_shown = |entry: &Value| match entry.list() {
        [_, _, Value::Integer(us), words, ..] => {
            *us >= least_us && words.list().get(1) == Some(&Value::bytes("us:k"))
        }
        _ => false,
    };
    assert!(slow.list().iter().any(is_shown), "{slow:?}");
    let latest = client.run("LATENCY LATEST").unwrap();
    let is_cause = |event: &Value| event.list().first() == Some(&Value::bytes("other-group"));
    assert!(latest.list().iter().any(is_cause), "{latest:?}");
}

#[test]
fn wait_stops_counting_earlier_writes_once_it_has_reported_all_their_copies() {
    let mut world = World::start(&Layout::three(1)).unwrap();
    let mut client = world.cluster.lines(1);
    assert_eq!(client.call("PREFIX CREATE cart: OPEN"), "+OK");
    assert_eq!(client.call("PREFIX CREATE pair: NODES 1 2 AS pair"), "+OK");
    let mut wait_after = |keys: &[&str], timeout_ms: u32| {
        for key in keys {
            assert_eq!(client.call(&format!("SET {key} v")), "+OK");
        }
        client.call(&format!("WAIT 2 {timeout_ms}"))
    };
    for (key, copies) in [
        ("eu:k", ":0"),
        ("us:k", ":0"),
        ("cart:k", ":0"),
        ("pair:k", ":1"),
    ] {
        assert_eq!(wait_after(&[key, "lock"], 0), copies, "{key}");
        assert_eq!(wait_after(&[], 0), copies, "{key}");
        assert_eq!(wait_after(&["lock"], 0), ":2", "{key}");
    }
    let mut reader = world.cluster.lines(1);
    reader.send("SET eu:k v\nWAIT 2 0\nXREAD BLOCK 1 STREAMS none 0\nWAIT 2 0");
    assert_eq!([(); 4].map(|()| reader.read()), ["+OK", ":0", "*-1", ":0"]);
    world.cluster.kill(3).unwrap();
    assert_eq!(wait_after(&["lock"], 1), ":1");
    // The pair has all its copies at once, so only the lock can make this wait.
    assert_eq!(client.call("SET pair:k v"), "+OK");
    client.send("WAIT 2 0");
    let is_blocked = || world.cluster.lines(1).info("clients", "blocked_clients") == "1";
    bailiwick_harness::server::wait_until("WAIT waits", is_blocked).unwrap();
}

#[test]
fn debug_reaches_the_keys_of_all_groups_and_open_prefixes() {
    let world = World::start(&Layout::three(1).with("--client-view", "standalone")).unwrap();
    let mut client = world.cluster.lines(1);
    for line in [
        "PREFIX CREATE cart: OPEN",
        "PREFIX CREATE user: GROUP us EACH :",
    ] {
        assert_eq!(client.call(line), "+OK");
    }
    let launch = Launch::unsynced()
        .unwrap()
        .args(["--enable-debug-command", "yes"]);
    let server = launch.start().unwrap();
    let mut alone = server.lines();
    let digests = ["root", "eu", "us", "cart", "user:7"].map(|head| {
        let (node, fill) = match head {
            "cart" => (1, "MSET cart:0 value:0 cart:1 value:1".to_owned()),
            _ => (3, format!("DEBUG POPULATE 2 {head}")),
        };
        assert_eq!(world.cluster.lines(node).call(&fill), "+OK");
        assert_eq!(alone.call(&fill), "+OK");
        let mut call = |line: &str| {
            let line = line.replace('@', head);
            alone.call(&line);
            client.call(&line)
        };
        // A member looks at its own replica, which a read brings up to date.
        assert_eq!(call("GET @:1"), "$7|value:1");
        assert_eq!(call("EXPIRE @:1 9999"), ":1");
        assert_eq!(call("HSET @:hash a 1"), ":1");
        let object = call("DEBUG OBJECT @:0");
        assert!(
            object.contains("encoding:embstr serializedlength:8 "),
            "{head}: {object}"
        );
        assert_eq!(call("DEBUG OBJECT @:2"), "-ERR no such key");
        call("DEBUG DIGEST-VALUE @:0 @:1 @:2 @:hash")
    });
    assert!(digests.iter().all(|it| *it == digests[0]), "{digests:?}");
    for line in [
        "SELECT 3",
        "DEBUG POPULATE 1500 us",
        "XADD ap:s 1 f v",
        "ZADD us:z 0.1 m",
        "SELECT 0",
        "DEBUG DIGEST",
        "MULTI",
        "DEBUG DIGEST",
        "EXEC",
    ] {
        assert_eq!(client.call(line), alone.call(line), "{line}");
    }
    assert_eq!(client.call("CONFIG SET client-view member"), "+OK");
    assert_ne!(client.call("DEBUG DIGEST"), alone.call("DEBUG DIGEST"));
    assert_eq!(
        client.call("DEBUG DIGEST-VALUE us:0"),
        format!("*1|+{}", "0".repeat(40))
    );
}

/// The recipe of the clients guide, with the keys of Redisson's scripts for a lock and a map cache.
#[test]
fn prefixes_for_its_helper_keys_keep_the_objects_of_redisson_in_their_region() {
    let layout = Layout {
        root: vec![1],
        ..Layout::three(1)
    };
    let mut world = World::start(&layout).unwrap();
    let mut client = world.cluster.lines(2);
    let heads = [
        "",
        "redisson_lock__channel:",
        "redisson_unlock_latch:",
        "redisson__timeout__set:",
        "redisson__idle__set:",
        "redisson__map_cache__last_access__set:",
    ];
    for head in heads {
        let created = client.call(&format!("PREFIX CREATE {head}{{us: GROUP us WITHIN us"));
        assert_eq!(created, "+OK");
        world.wait_for_owner(&format!("{head}{{us:"), "us").unwrap();
    }
    let moved = client.call("PREFIX MOVE redisson__timeout__set:{us: GROUP eu");
    assert!(moved.contains("outside WITHIN us"), "{moved}");
    for node in [1, 3] {
        world.cluster.kill(node).unwrap();
    }
    let script = "for _, key in ipairs(KEYS) do redis.call('incr', key) end return 1";
    for keys in [
        "3 us:lock redisson_lock__channel:{us:lock} redisson_unlock_latch:{us:lock}:7",
        "5 us:users redisson__timeout__set:{us:users} redisson__idle__set:{us:users} \
         redisson__map_cache__last_access__set:{us:users} {us:users}:redisson_options",
    ] {
        assert_eq!(client.call(&format!("EVAL \"{script}\" {keys}")), ":1");
    }
}

#[test]
fn a_prefix_can_get_children_directly_after_its_creation() {
    let cluster = crate::spreading::three_groups();
    let mut client = cluster.lines(1);
    client.send("PREFIX CREATE room: GROUP a\r\nPREFIX SET room: EACH :");
    assert_eq!([client.read(), client.read()], ["+OK", "+OK"]);
}
