//! Clients that cache keys of other regions: no change is missed, whatever fails.

use std::thread;
use std::time::Duration;

use bailiwick_harness::client::Value;
use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::regions::{Layout, World};
use bailiwick_harness::relay::Rule;
use bailiwick_harness::server::{POLL, wait_until};
use bailiwick_workloads::caching::{Cache, Place, check_no_loop};

use super::expect;

fn cache(world: &World, region: &str, options: &str) -> Cache {
    Cache::new(world.connect(region).unwrap(), options).unwrap()
}

#[test]
fn a_copy_is_given_up_when_the_key_is_written_through_any_node() {
    let world = World::start(&Layout::three(1)).unwrap();
    world.set_around("us", Rule::slow(3, 5));
    for reader in ["eu", "us", "ap"] {
        for key in ["eu:k", "us:k", "ap:k", "k"] {
            let mut cache = cache(&world, reader, "");
            expect(&world, reader, &format!("SET {key} 0"), &Value::ok());
            cache.settle(key).unwrap();
            for (round, writer) in ["eu", "us", "ap"].into_iter().enumerate() {
                let value = (round + 1).to_string();
                cache.settle(key).unwrap();
                expect(&world, writer, &format!("SET {key} {value}"), &Value::ok());
                cache.wait_until_told(key).unwrap();
                assert_eq!(
                    cache.get(key).unwrap(),
                    Value::bytes(&value),
                    "{key} in {reader}"
                );
            }
        }
    }
}

#[test]
fn an_own_write_is_invalidated_with_its_reply_although_its_report_is_late() {
    let mut options = Options::relayed(4).steady();
    options.group = vec![1, 2, 3];
    let cluster = Cluster::start(&options).unwrap();
    let leader = cluster.wait_for_leader().unwrap();
    let followers = Vec::from_iter(cluster.group().filter(|it| *it != leader));
    let (answering, reporting) = (followers[0], followers[1]);
    for member in [leader, answering] {
        cluster.relay().set_both(4, member, Rule::CUT);
    }
    let mut cache = Cache::new(cluster.connect(4).unwrap(), "").unwrap();
    cache.keep("k").unwrap();
    cluster.relay().set_both(4, answering, Rule::OPEN);
    cluster.wait_for_link(4, answering, "state", "up").unwrap();
    cluster.relay().set_both(4, reporting, Rule::slow(150, 0));
    for words in [
        &["RPUSH", "k", "a", "b"][..],
        &["BLPOP", "k", "0"],
        &["EVAL", "redis.call('RPUSH', 'k', 'c')", "0"],
        &["FLUSHALL"],
    ] {
        cache.keep("k").unwrap();
        let reply = cache.ask(words).unwrap();
        assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
        cache.listen().unwrap();
        assert!(!cache.copies.contains_key("k"), "{words:?}");
        // The late report must not stand in for that of the next write.
        thread::sleep(Duration::from_millis(400));
    }
    // Once the leader reports again, a script costs only the copies of the keys that it writes.
    cluster.relay().set_both(4, leader, Rule::OPEN);
    let keeps_other_copies = || {
        cache.keep("k").unwrap();
        (cache.ask(&["EVAL", "redis.call('INCR', 'n')", "0"])).unwrap();
        cache.listen().unwrap();
        cache.copies.contains_key("k")
    };
    wait_until("the leader reports", keeps_other_copies).unwrap();
}

#[test]
fn who_does_not_want_to_hear_of_its_own_changes_does_not_on_any_node() {
    let world = World::start(&Layout::three(1)).unwrap();
    world.set_around("us", Rule::slow(3, 5));
    for (here, elsewhere) in [("us", "ap"), ("ap", "eu"), ("eu", "us")] {
        let place = Place {
            here: &|| world.connect(here),
            elsewhere: &|| world.connect(elsewhere),
            head: "eu:",
            foreign: "us:other",
            runs_scripts: here == "eu",
        };
        check_no_loop(&place).unwrap();
    }
}

#[test]
fn what_scripts_call_in_another_region_is_counted_there_once() {
    let world = World::start(&Layout::three(3)).unwrap();
    let script = "return redis.call('STRLEN', KEYS[1])";
    for (request, calls) in [("EVAL", 1), ("EVAL_RO", 2)] {
        let eval = [request, script, "1", "eu:k"];
        let answer = world.connect("us").unwrap().call(eval).unwrap();
        assert_eq!(answer, Value::Integer(0));
        world.cluster.wait_for_agreement().unwrap();
        let count = |node| {
            let stats = world
                .cluster
                .connect(node)
                .unwrap()
                .run("INFO commandstats");
            let stats = stats.unwrap().text();
            let calls = stats.split_once("cmdstat_strlen:calls=").map(|(_, rest)| {
                let (calls, _) = rest.split_once(',').unwrap();
                calls.parse::<u32>().unwrap()
            });
            calls.unwrap_or(0)
        };
        assert_eq!(world.cluster.nodes().map(count).sum::<u32>(), calls);
    }
}

#[test]
fn broadcasting_tells_of_the_keys_of_all_regions() {
    let world = World::start(&Layout::three(1)).unwrap();
    let mut cache = cache(&world, "us", " BCAST PREFIX eu: PREFIX us:");
    for key in ["eu:k", "us:k"] {
        // After the first invalidation it has received all of them.
        let mut n = 0;
        let told = cache.wait("news", |cache| {
            n += 1;
            cache.copies.insert(key.to_owned(), Value::Null);
            expect(&world, "ap", &format!("SET {key} {n}"), &Value::ok());
            cache.listen()?;
            Ok(!cache.copies.contains_key(key))
        });
        told.unwrap();
        for _ in 0..20 {
            cache.copies.insert(key.to_owned(), Value::Null);
            n += 1;
            expect(&world, "eu", &format!("SET {key} {n}"), &Value::ok());
            cache.wait_until_told(key).unwrap();
        }
    }
}

#[test]
fn copies_are_given_up_when_the_region_is_cut_off_and_when_its_node_is_killed() {
    let mut world = World::start(&Layout::three(1)).unwrap();
    expect(&world, "eu", "SET eu:k 1", &Value::ok());
    let mut cache = cache(&world, "us", "");
    cache.settle("eu:k").unwrap();
    world.set_around("eu", Rule::CUT);
    cache.wait_until_told("eu:k").unwrap();
    // No node that could report this change is linked.
    expect(&world, "eu", "SET eu:k 2", &Value::ok());
    world.set_around("eu", Rule::OPEN);
    cache.settle("eu:k").unwrap();
    assert_eq!(cache.get("eu:k").unwrap(), Value::bytes("2"));
    let node = world.node_in("eu");
    world.cluster.kill(node).unwrap();
    cache.wait_until_told("eu:k").unwrap();
    world.cluster.restart(node).unwrap();
    cache.settle("eu:k").unwrap();
    expect(&world, "ap", "SET eu:k 3", &Value::ok());
    cache.wait_until_told("eu:k").unwrap();
    assert_eq!(cache.get("eu:k").unwrap(), Value::bytes("3"));
}

#[test]
fn copies_are_given_up_when_the_keys_move_and_are_told_of_from_there() {
    let world = World::start(&Layout::three(1)).unwrap();
    expect(
        &world,
        "eu",
        "PREFIX CREATE eu:moving: GROUP eu",
        &Value::ok(),
    );
    world.wait_for_owner("eu:moving:", "eu").unwrap();
    for reader in ["eu", "us", "ap"] {
        expect(&world, reader, "SET eu:moving:k 0", &Value::ok());
        let mut cache = cache(&world, reader, "");
        for to in ["us", "ap", "eu"] {
            cache.settle("eu:moving:k").unwrap();
            let value = format!("for {to}");
            world
                .connect("eu")
                .unwrap()
                .run(&format!("PREFIX MOVE eu:moving: GROUP {to}"))
                .unwrap();
            world.wait_for_owner("eu:moving:", to).unwrap();
            let set = ["SET", "eu:moving:k", &value];
            assert_eq!(world.connect("ap").unwrap().call(set).unwrap(), Value::ok());
            let seen = cache.wait("the new value", |cache| {
                cache.listen()?;
                Ok(cache.get("eu:moving:k")? == Value::bytes(&value))
            });
            seen.unwrap();
        }
    }
}

#[test]
fn nodes_tell_their_subscribers_of_keys_of_other_regions() {
    let world = World::start(&Layout::three(1)).unwrap();
    let mut listener = world.connect("us").unwrap();
    let set = ["CONFIG", "SET", "notify-keyspace-events", "KEA"];
    assert_eq!(world.connect("us").unwrap().call(set).unwrap(), Value::ok());
    listener.run("PSUBSCRIBE __keyspace@0__:*:k").unwrap();
    for (key, writer) in [("eu:k", "ap"), ("us:k", "eu"), ("ap:k", "us")] {
        // Unlike the subscription, the setting takes some time to arrive.
        listener.set_timeout(20 * POLL).unwrap();
        let channel = format!("__keyspace@0__:{key}");
        let mut n = 0;
        let told = loop {
            n += 1;
            assert!(n < 1000, "nothing is told of {key}");
            expect(&world, writer, &format!("SET {key} {n}"), &Value::ok());
            // Ignore late messages about the previous key.
            let mut told = std::iter::from_fn(|| listener.read().ok());
            if let Some(told) = told.find(|told| told.list()[2].text() == channel) {
                break told;
            }
        };
        assert_eq!(told.list()[3].text(), "set");
    }
}

#[test]
fn a_write_is_reported_after_a_move_has_invalidated_the_key() {
    let world = World::start(&Layout::three(1).owning("moving:", "eu")).unwrap();
    let mut client = world.cluster.lines(world.node_in("eu")).resp3();
    client.call("CLIENT TRACKING ON");
    client.call("GET moving:k");
    expect(&world, "eu", "PREFIX MOVE moving: GROUP us", &Value::ok());
    world.wait_for_owner("moving:", "us").unwrap();
    let invalidation = ">2|$10|invalidate|*1|$8|moving:k";
    assert_eq!(client.read(), invalidation);
    expect(&world, "us", "SET moving:k 1", &Value::ok());
    assert_eq!(client.read(), invalidation);
}

#[test]
fn a_write_is_reported_after_the_report_of_an_earlier_one_has_overtaken_a_read() {
    let world = World::start(&Layout::three(1)).unwrap();
    let mut watcher = cache(&world, "us", "");
    watcher.settle("eu:other").unwrap();
    world.set_around("us", Rule::slow(100, 0));
    let mut cache = cache(&world, "us", "");
    expect(&world, "eu", "SET eu:k 1", &Value::ok());
    let value = cache.get("eu:k").unwrap();
    // Like Lettuce, it stores the value after it has handled an invalidation behind the reply.
    cache.copies.insert("eu:k".to_owned(), value);
    expect(&world, "eu", "SET eu:k 2", &Value::ok());
    cache.wait_until_told("eu:k").unwrap();
}
