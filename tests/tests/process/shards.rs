//! A node that runs alone and divides its keys among several groups.

use std::time::Instant;

use bailiwick_harness::client::Value;
use bailiwick_harness::server::{Launch, Server, directory, wait_until};

use super::run;
use crate::backup::{expect_tool, restored_node};

const KEYS: usize = 100;

/// The groups, and those that have slots of the empty prefix.
pub(crate) fn groups(server: &Server) -> (Vec<String>, Vec<String>) {
    let status: serde_json::Value = serde_json::from_str(&run(server, "CLUSTER STATUS")).unwrap();
    let names = |list: &serde_json::Value, field: &str| {
        let entries = list.as_array().into_iter().flatten();
        let mut names = Vec::from_iter(entries.map(|it| it[field].as_str().unwrap().to_owned()));
        names.sort();
        names.dedup();
        names
    };
    let ranges = &status["prefixes"][0]["spread"]["ranges"];
    (names(&status["groups"], "name"), names(ranges, "group"))
}

pub(super) fn fill(server: &Server) {
    let mut client = server.connect().unwrap();
    for key in (0..KEYS).map(|it| it.to_string()) {
        client.call(["SET", &key, &key]).unwrap();
    }
    let code = "#!lua name=app\nredis.register_function('one', function() return 1 end)";
    client.call(["FUNCTION", "LOAD", code]).unwrap();
    server.lines().run_all(&["SELECT 1", "SET k v EX 3600"]);
}

pub(super) fn assert_has_all_keys(server: &Server) {
    let mut client = server.connect().unwrap();
    for key in (0..KEYS).map(|it| it.to_string()) {
        assert_eq!(client.call(["GET", &key]).unwrap().text(), key);
    }
    assert_eq!(client.run("DBSIZE").unwrap(), Value::Integer(KEYS as i64));
    assert_eq!(client.run("FCALL one 1 k").unwrap(), Value::Integer(1));
    client.run("SELECT 1").unwrap();
    let ttl = client.run("TTL k").unwrap();
    assert!(matches!(ttl, Value::Integer(1..)), "{ttl:?}");
}

#[test]
fn the_keys_follow_the_number_of_shards_from_start_to_start() {
    let holder = directory().unwrap();
    let launch =
        |shards: &str| Launch::bailiwick_in(&holder).args(["--fsync", "never", "--shards", shards]);
    let mut server = launch("1").start().unwrap();
    fill(&server);
    server.kill().unwrap();
    // This one ends while its slots move.
    server = launch("3").start().unwrap();
    wait_until("slots move", || !groups(&server).1.is_empty()).unwrap();
    server.kill().unwrap();
    for shards in [&["shard-1", "shard-2"][..], &[]] {
        server = launch(&shards.len().max(1).to_string()).start().unwrap();
        assert_has_all_keys(&server);
        wait_until("the groups are as the setting says", || {
            let (all, holders) = groups(&server);
            all[1..] == *shards && holders == shards
        })
        .unwrap();
        assert_has_all_keys(&server);
        assert!(run(&server, "INFO server").contains("redis_mode:standalone"));
        server.kill().unwrap();
    }
    // A restore leaves the cluster of the shards behind.
    let reduced = launch("1");
    server = reduced.start().unwrap();
    server.signal(libc::SIGTERM).unwrap();
    assert_eq!(server.wait_for_end().unwrap(), 0);
    let data = reduced.data_path().to_str().unwrap();
    let plain = restored_node(&["--from-data", data, "--at", "latest"], 0);
    assert_has_all_keys(&plain);
    assert_eq!(run(&plain, "CLUSTER FOUND"), "OK");
}

/// Starts a node, and waits until it has these shards and no others, and they have all slots.
fn start_with_shards(launch: &Launch, count: usize) -> Server {
    let launch = launch.clone().args(["--shards", &count.to_string()]);
    let server = launch.start().unwrap();
    let numbers = (1..=count).filter(|_| count > 1);
    let shards = Vec::from_iter(numbers.map(|it| format!("shard-{it}")));
    wait_until("the groups are as the setting says", || {
        let (all, holders) = groups(&server);
        all.get(1..) == Some(&shards[..]) && holders == shards
    })
    .unwrap();
    server
}

#[test]
fn shards_that_were_dropped_just_before_a_crash_are_made_again() {
    let launch = Launch::unsynced().unwrap();
    let mut server = start_with_shards(&launch, 2);
    fill(&server);
    // Without a checkpoint, the last start replays a log in which the first shards still exist.
    for count in [1, 2] {
        server.kill().unwrap();
        server = start_with_shards(&launch, count);
    }
    assert_has_all_keys(&server);
}

#[test]
fn a_rule_that_names_dropped_shards_is_replaced() {
    let launch = Launch::unsynced().unwrap();
    let mut server = start_with_shards(&launch, 2);
    fill(&server);
    for order in [
        "PREFIX MOVE \"\" SLOTS 0-16383 GROUP shard-1",
        "GROUP DROP shard-2",
    ] {
        server.lines().await_reply(order, "+OK");
    }
    server.kill().unwrap();
    assert_has_all_keys(&start_with_shards(&launch, 2));
}

#[test]
fn a_replaced_library_is_in_effect_at_once_while_slots_move() {
    let server = Launch::unsynced()
        .unwrap()
        .args(["--shards", "2"])
        .start()
        .unwrap();
    let (mut client, mut versions) = (server.connect().unwrap(), 1..);
    wait_until("slots move", || !groups(&server).1.is_empty()).unwrap();
    wait_until("the slots have reached the shards", || {
        for version in versions.by_ref().take(5) {
            let code = format!("#!lua name=app\nredis.register_function('version', function() return {version} end)");
            let loaded = client.call(["FUNCTION", "LOAD", "REPLACE", &code]);
            assert_eq!(loaded.unwrap(), Value::bytes("app"));
            for key in ["a", "b", "c", "d"] {
                let called = client.call(["FCALL", "version", "1", key]);
                assert_eq!(called.unwrap(), Value::Integer(version), "{key}");
            }
        }
        groups(&server).1 == ["shard-1", "shard-2"]
    })
    .unwrap();
}

#[test]
fn a_script_is_told_why_it_cannot_flush_several_shards() {
    let server = start_with_shards(&Launch::unsynced().unwrap(), 2);
    let refusal = server
        .lines()
        .call("EVAL \"return redis.call('FLUSHDB')\" 0");
    let expected = "-ERR 'flushdb' is not allowed in scripts while keys are in several groups; \
                    send it as a command of its own, or in MULTI. script: ";
    assert!(refusal.starts_with(expected), "{refusal}");
}

#[test]
fn shards_are_refused_where_they_cannot_work() {
    let holder = directory().unwrap();
    let refusal = |more: &[&str]| {
        let launch = Launch::bailiwick_in(&holder).args(["--shards", "2"]);
        let mut server = launch.args(more).spawn().unwrap();
        assert_eq!(server.wait_for_end().unwrap(), 2);
        server.output()
    };
    assert!(refusal(&["--found", "shop"]).contains("for a node that runs alone"));
    let founder = Launch::bailiwick_in(&holder).args(["--found", "shop"]);
    founder.start().unwrap().kill().unwrap();
    assert!(refusal(&[]).contains("belongs to the cluster 'shop'"));
}

#[test]
fn a_number_of_shards_that_has_no_effect_is_not_shown() {
    let launch = Launch::unsynced().unwrap();
    let start = |shards| launch.clone().args(["--shards", shards]).start().unwrap();
    let server = start("2");
    assert_eq!(
        server.lines().call("CONFIG GET shards"),
        "*2|$6|shards|$1|2"
    );
    // Until then, the node may still be setting its own rule.
    wait_until("slots move", || groups(&server).1 == ["shard-1", "shard-2"]).unwrap();
    wait_until("the operator has set a rule", || {
        server.lines().call("PREFIX SET \"\" SPREAD GROUPS shard-1") == "+OK"
    })
    .unwrap();
    drop(server);
    let server = start("5");
    wait_until("the number in force is shown", || {
        server.lines().call("CONFIG GET shards") == "*2|$6|shards|$1|1"
    })
    .unwrap();
}

#[test]
fn commands_about_the_node_cover_all_shards() {
    let digests = ["1", "2"].map(|shards| {
        let holder = directory().unwrap();
        let launch =
            Launch::bailiwick_in(&holder).args(["--shards", shards, "--fsync", "interval"]);
        let server = launch
            .args(["--enable-debug-command", "yes"])
            .start()
            .unwrap();
        let is_divided = || shards == "1" || groups(&server).1 == ["shard-1", "shard-2"];
        wait_until("the slots have reached the shards", is_divided).unwrap();
        let mut client = server.lines();
        let figure = |name| server.lines().info("all", name).parse::<u64>().unwrap();
        let before = figure("rdb_changes_since_last_save");
        assert_eq!(client.call("SELECT 1"), "+OK");
        assert_eq!(client.call("DEBUG POPULATE 100"), "+OK");
        assert!(figure("rdb_changes_since_last_save") >= before + 100);
        assert!(client.call("DEBUG HTSTATS 1").contains("elements: 100\n"));
        assert!(client.call("DEBUG OBJECT key:7").starts_with("+Value at:"));
        for line in [
            "EVAL return(1) 1 a",
            "EVAL return(1) 1 b",
            "EVAL return(1); 1 b",
        ] {
            assert_eq!(client.call(line), ":1");
        }
        assert_eq!(figure("number_of_cached_scripts"), 2);
        wait_until("all shards are saved", || {
            client.call("BGREWRITEAOF");
            figure("rdb_changes_since_last_save") == 0
        })
        .unwrap();
        // Each round needs a sync of its own, and periodic ones are at least a second apart.
        let (start, mut syncs) = (Instant::now(), 0);
        wait_until("there were more syncs than periodic ones", || {
            assert_eq!(client.call("SET k v"), "+OK");
            assert_eq!(client.call("WAITAOF 1 0 0"), "*2|:1|:0");
            syncs += 1;
            syncs > start.elapsed().as_secs() + 2
        })
        .unwrap();
        client.call("DEBUG DIGEST")
    });
    assert_eq!(digests[0], digests[1]);
}

#[test]
fn a_restore_keeps_the_number_of_shards_of_its_destination() {
    let start = |shards: usize| {
        let launch = Launch::unsynced()
            .unwrap()
            .args(["--shards", &shards.to_string()]);
        let server = launch.start().unwrap();
        let has_shards = || {
            let holders = groups(&server).1;
            holders.len() == shards && holders[0] != "root"
        };
        wait_until("the slots have moved", has_shards).unwrap();
        (server, launch)
    };
    let (mut source, launch) = start(3);
    fill(&source);
    source.kill().unwrap();
    let data = launch.data_path().to_str().unwrap();
    for shards in [2, 4] {
        let (server, _launch) = start(shards);
        let to = format!("127.0.0.1:{}", server.port());
        let words = [
            "restore",
            "--from-data",
            data,
            "--at",
            "latest",
            "--to",
            &to,
        ];
        let output = expect_tool(&words, 0, "restored");
        assert!(!output.contains("SPREAD"), "{output}");
        assert_eq!(groups(&server).1.len(), shards);
        assert_has_all_keys(&server);
    }
}
