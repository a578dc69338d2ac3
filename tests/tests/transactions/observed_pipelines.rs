//! Pipelines on shards that subscribers, Redis replicas, feeds and caches observe.

use std::collections::BTreeSet;

use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::wait_until;

use super::joint_scripts::{load, start, unsynced_shards};
use super::shards::joint_commits;
use crate::way_out::replica_of;

/// The number of items in a pipeline, and of pipelines.
const ITEMS: usize = 40;
const PIPELINES: usize = 10;

/// Sends the items as one pipeline, and checks that none fails.
fn run(client: &mut Lines, items: &[String]) {
    let pipeline = items.join("\n");
    client.send(&pipeline);
    for line in pipeline.lines() {
        let reply = client.read();
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
}

/// The value behind each field with this name in a reply.
fn fields<'r>(reply: &'r str, name: &str) -> Vec<&'r str> {
    let words = Vec::from_iter(reply.split('|'));
    let named = words.windows(3).filter(|it| it[0] == name);
    named.map(|it| it[2]).collect()
}

#[test]
fn they_share_commits_and_all_observers_see_their_order() {
    let (server, tags) = start(&unsynced_shards().args(["--notify-keyspace-events", "E$"]));
    let [client, subscriber] = &mut [server.lines(), server.lines()];
    client.run_all(&["PREFIX SET item: FEED changes:{*}"]);
    subscriber.call("SUBSCRIBE __keyevent@0__:set");
    let replica = replica_of(server.port());
    let monitor = &mut replica.lines();
    monitor.run_all(&["MONITOR"]);
    let script = load(client, "return r('set', ARGV[1], 1)", [&tags[0], &tags[1]]);
    for has_scripts in [false, true] {
        let (mut keys, before) = (Vec::new(), joint_commits(client));
        for _ in 0..PIPELINES {
            let items = (0..ITEMS).map(|at| {
                let key = format!("item:{}{has_scripts}{}", tags[at % 3 % 2], keys.len());
                keys.push(key.clone());
                match at % 4 {
                    1 => format!("MULTI\nSET {key} 1\nGET {key}\nEXEC"),
                    2 if has_scripts => format!("{script} {key}"),
                    _ => format!("SET {key} 1"),
                }
            });
            run(client, &Vec::from_iter(items));
        }
        let commits = joint_commits(client) - before;
        assert!(commits > 0, "with scripts: {has_scripts}");
        for key in &keys {
            assert_eq!(subscriber.read().rsplit('|').next(), Some(&**key));
            let mut lines = std::iter::repeat_with(|| monitor.read().to_lowercase());
            let set = lines.find(|it| it.contains("] \"set\""));
            assert!(
                set.as_ref().unwrap().contains(&format!("\"{key}\"")),
                "{set:?} for {key}"
            );
        }
    }
    assert_eq!(client.call("WAIT 1 0"), ":1");
    for stream in client.call("KEYS changes:*").split('|').skip(2).step_by(2) {
        let read = format!("XRANGE {stream} - +");
        assert_eq!(replica.lines().call(&read), client.call(&read));
    }
    assert_eq!(client.info("stats", "sync_full"), "1");
}

#[test]
fn no_write_overtakes_an_earlier_one_that_takes_two_phases() {
    let (server, [a, b]) = start(&unsynced_shards().args(["--notify-keyspace-events", "E$"]));
    let [client, subscriber] = &mut [server.lines(), server.lines()];
    subscriber.call("SUBSCRIBE __keyevent@0__:set");
    let both = format!("MULTI\nMSET {a}1 x {b}1 x\nSINTERCARD 2 {a}none {b}none\nEXEC");
    for later in [&a, &b]
        .map(|tag| format!("{tag}2"))
        .iter()
        .cycle()
        .take(200)
    {
        run(client, &[both.clone(), format!("SET {later} x")]);
        let events = [(); 3].map(|()| subscriber.read());
        assert!(events[2].ends_with(later), "{events:?}");
    }
}

#[test]
fn a_narrowed_intersection_misses_an_absent_set_once() {
    let (server, [a, b]) = start(&unsynced_shards().args(["--notify-keyspace-events", "Em"]));
    let [client, subscriber] = &mut [server.lines(), server.lines()];
    let members = String::from_iter((0..1000).map(|it| format!(" m{it}")));
    client.run_all(&[&format!("SADD {b}large{members}")]);
    subscriber.call("SUBSCRIBE __keyevent@0__:keymiss");
    let both = format!("MULTI\nSADD {a}small 1\nSINTER {a}small {b}large {a}none\nEXEC");
    run(client, &[both, "GET end".to_owned()]);
    let events = [(); 2].map(|()| subscriber.read());
    assert!(
        events[0].ends_with("none") && events[1].ends_with("end"),
        "{events:?}"
    );
    assert_eq!(client.info("stats", "keyspace_misses"), "2");
}

#[test]
fn a_feed_has_the_values_and_the_name_of_each_item() {
    let (server, tags) = start(&unsynced_shards());
    let client = &mut server.lines();
    client.run_all(&["PREFIX SET item: FEED changes:{*} VALUES"]);
    let [a, b] = tags.map(|tag| format!("item:{tag}"));
    let script = load(client, "r('incr', KEYS[1]) r('incr', KEYS[2])", [&a, &b]);
    let before = joint_commits(client);
    for _ in 0..PIPELINES {
        let (alone, both) = (
            [&a, &b].map(|key| format!("INCR {key}")),
            format!("MULTI\nINCR {a}\nINCR {b}\nEXEC"),
        );
        run(
            client,
            &[alone[0].clone(), alone[1].clone(), both, script.clone()],
        );
        run(client, &[alone.clone(), alone].concat());
    }
    assert!(joint_commits(client) > before);
    let streams = client.call("KEYS changes:*");
    let feeds = streams
        .split('|')
        .skip(2)
        .step_by(2)
        .map(|it| client.call(&format!("XRANGE {it} - +")));
    let feeds = Vec::from_iter(feeds.filter(|it| it.contains("incrby")));
    assert_eq!(feeds.len(), 2, "{streams}");
    let shared = feeds.iter().map(|feed| {
        let counts = Vec::from_iter((1..=5 * PIPELINES).map(|it| it.to_string()));
        assert_eq!(fields(feed, "value"), counts);
        let names = fields(feed, "tx");
        assert_eq!(BTreeSet::from_iter(&names).len(), names.len());
        Vec::from_iter(
            names
                .into_iter()
                .filter(|it| it.split(['-', '.', ':']).count() == 3),
        )
    });
    let shared = Vec::from_iter(shared);
    assert_eq!((shared[0].len(), &shared[0]), (2 * PIPELINES, &shared[1]));
}

#[test]
fn the_reads_of_a_client_that_caches_share_the_commit_and_are_tracked() {
    let (server, [a, b]) = start(&unsynced_shards());
    let (cache, writer) = (&mut server.lines().resp3(), &mut server.lines());
    cache.run_all(&["CLIENT TRACKING ON"]);
    let before = joint_commits(writer);
    for round in 0..PIPELINES {
        let pair = |tag| [format!("GET {tag}r{round}"), format!("SET {tag}w 1")];
        run(cache, &[pair(&a), pair(&b), pair(&a), pair(&b)].concat());
        for key in [&a, &b].map(|tag| format!("{tag}r{round}")) {
            writer.run_all(&[&format!("SET {key} 1")]);
            assert_eq!(
                cache.read(),
                format!(">2|$10|invalidate|*1|${}|{key}", key.len())
            );
        }
    }
    assert!(joint_commits(writer) > before);
}

#[test]
fn values_on_disk_keep_them_in_joint_commits() {
    let arguments = ["--notify-keyspace-events", "E$", "--spill-above", "1"];
    let (server, tags) = start(&unsynced_shards().args(arguments));
    let [client, subscriber] = &mut [server.lines(), server.lines()];
    client.run_all(&["PREFIX SET item: STORE disk"]);
    let (value, mut keys) = ("x".repeat(200), Vec::new());
    for at in 0..ITEMS * PIPELINES {
        keys.push(format!("item:{}{at}", tags[at % 2]));
    }
    run(
        client,
        &Vec::from_iter(keys.iter().map(|key| format!("SET {key} {value}"))),
    );
    wait_until("the values are on disk", || {
        client.info("tier", "tier_values") == keys.len().to_string()
    })
    .unwrap();
    subscriber.call("SUBSCRIBE __keyevent@0__:append");
    let script = load(client, "return r('append', KEYS[1], 1)", ["", ""]).replace(" 2  ", " 1");
    let before = joint_commits(client);
    for (pipeline, keys) in keys.chunks(ITEMS).enumerate() {
        let items = keys.iter().map(|key| match pipeline % 3 {
            0 => format!("APPEND {key} 1"),
            1 => format!("MULTI\nAPPEND {key} 1\nEXEC"),
            _ => format!("{script} {key}"),
        });
        run(client, &Vec::from_iter(items));
        for key in keys {
            assert_eq!(subscriber.read().rsplit('|').next(), Some(&**key));
        }
    }
    // A stall of the machine cancels a round.
    assert!(joint_commits(client) - before > PIPELINES as u64 * 2 / 3);
    for key in &keys {
        assert_eq!(client.call(&format!("GET {key}")), format!("$201|{value}1"));
    }
}

#[test]
fn pages_and_cold_values_that_no_request_names_keep_them_in_joint_commits() {
    let arguments = ["--notify-keyspace-events", "El", "--spill-above", "1"];
    let (server, tags) = start(&unsynced_shards().args(arguments));
    let [client, subscriber] = &mut [server.lines(), server.lines()];
    client.run_all(&["PREFIX SET item: STORE disk"]);
    let [queue, done] = [0, 1].map(|at| format!("item:{}list", tags[at]));
    let (jobs, padding) = (ITEMS * PIPELINES, "x".repeat(1000));
    let job = |at: usize| format!("item:{}{at}{padding}", tags[at % 2]);
    let adds = (0..jobs).map(|at| format!("RPUSH {queue} {0}\nSET {0} {at}{padding}", job(at)));
    run(client, &Vec::from_iter(adds));
    let mut figure = |name| client.info("tier", name).parse::<usize>().unwrap();
    let is_spilled = || figure("tier_values") >= jobs && figure("tier_pages") > 0;
    wait_until("the values are on disk", is_spilled).unwrap();
    subscriber.call("SUBSCRIBE __keyevent@0__:lpop __keyevent@0__:rpush");
    subscriber.read();
    let script = "return r('rpush', KEYS[2], #r('get', r('lpop', KEYS[1])))";
    let (script, before) = (load(client, script, [&queue, &done]), joint_commits(client));
    for pipeline in 0..PIPELINES {
        let item = match pipeline % 2 {
            0 => script.clone(),
            _ => format!("MULTI\nLPOP {queue}\nRPUSH {done} 0\nEXEC"),
        };
        run(client, &vec![item; ITEMS]);
        // The shards of one item have no order.
        for _ in 0..ITEMS {
            let events = BTreeSet::from([(); 2].map(|()| subscriber.read()));
            assert_eq!(events.len(), 2, "{events:?}");
        }
    }
    // A stall of the machine cancels a round.
    let two_phases = client.info("transactions", "transaction_rehearsals");
    assert!(
        two_phases.parse::<usize>().unwrap() < 2 * ITEMS,
        "{two_phases}"
    );
    assert!((1..3 * ITEMS as u64).contains(&(joint_commits(client) - before)));
    assert_eq!(
        client.call(&format!("LRANGE {done} 9 10")),
        "*2|$4|1001|$4|1002"
    );
    assert_eq!(client.call(&format!("LLEN {done}")), format!(":{jobs}"));
}

#[test]
fn only_a_command_on_whole_values_leaves_the_joint_commits_of_its_pipeline() {
    let (server, tags) = start(&unsynced_shards().args(["--notify-keyspace-events", "E$"]));
    let [client, subscriber] = &mut [server.lines(), server.lines()];
    subscriber.call("SUBSCRIBE __keyevent@0__:set");
    let before = joint_commits(client);
    for pipeline in 0..PIPELINES {
        let key = |at: usize| format!("{}{pipeline}-{at}", tags[at % 2]);
        let mut items = Vec::from_iter((0..ITEMS).map(|at| format!("SET {} 1", key(at))));
        for at in [30, 20, 10] {
            items.insert(at, format!("RENAME {} {}", key(at - 1), key(at - 2)));
        }
        run(client, &items);
        for at in 0..ITEMS {
            assert_eq!(subscriber.read().rsplit('|').next(), Some(&*key(at)));
        }
    }
    // Each pipeline has four runs of SET. A stall of the machine cancels a round.
    assert!(joint_commits(client) - before > 3 * PIPELINES as u64);
}
