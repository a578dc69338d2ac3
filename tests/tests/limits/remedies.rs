//! A limit does not block what frees memory: workers drain their queues, and feeds are trimmed.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, wait_until};

use super::{FULL, await_figure, figure, fill, pipeline, present};
use crate::durability::aged::founder;
use crate::feeds::places::two_regions;

const TAKE: &str = "\"local job = redis.call('LPOP','t:jobs') \
                    if job then redis.call('ZADD','t:reserved',1,job) end return job\"";
/// It removes one byte, and adds ten thousand.
const HOARD: &str = "\"redis.call('DEL','t:0') redis.call('SET','t:0',1) \
                     return redis.call('RPUSH','t:hoard',string.rep('x',10000))\"";

/// Gives `t:` three jobs, and then a limit far below its size.
fn overfill(client: &mut Lines) {
    fill(client, "t:", 0..100);
    client.expect_texts(&[
        ("RPUSH t:jobs a b c", ":3"),
        ("PREFIX SET t: MAXMEMORY 10kb", "+OK"),
    ]);
    await_figure(client, "t:", "full", 1);
}

#[track_caller]
fn hoard_until_refused(client: &mut Lines, line: &str) {
    let accepted = (0..20)
        .take_while(|_| client.call(line).starts_with(':'))
        .count();
    assert!((1..=8).contains(&accepted), "{accepted}");
    client.expect_texts(&[(line, FULL)]);
}

/// Overwrites a key with this many kilobytes in all.
#[track_caller]
fn overwrite(client: &mut Lines, key: &str, kilobytes: usize) {
    let lines = vec![format!("SET {key} {}", "v".repeat(1000)); 10];
    for _ in 0..kilobytes / lines.len() {
        assert_eq!(pipeline(client, &lines), ["+OK"; 10]);
    }
}

fn stream_len(client: &mut Lines, stream: &str) -> usize {
    client.call(&format!("XLEN {stream}"))[1..].parse().unwrap()
}

#[test]
fn only_a_script_that_consumes_may_add_to_a_full_prefix() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let client = &mut server.lines();
    overfill(client);
    let script = |body: &str| format!("EVAL \"{body}\" 0");
    let (add, pop, allow) = (
        "redis.call('SET','t:new',1)",
        "return redis.call('LPOP','t:jobs')",
        "#!lua flags=allow-oom\\n",
    );
    client.expect_texts(&[
        (
            &script(&format!("redis.call('DEL','t:absent') {add}")),
            FULL,
        ),
        (
            &script(&format!("redis.call('EXPIRE','t:0',999) {add} error('x')")),
            FULL,
        ),
        (
            &script(&format!("redis.call('GETEX','t:0','EX',999) {add}")),
            FULL,
        ),
        (&script(&format!("{allow}{add}")), FULL),
        (&script(&format!("{add} {pop}")), FULL),
        ("EXISTS t:new", ":0"),
        ("TTL t:0", ":-1"),
        (&format!("EVAL {TAKE} 0"), "$1|a"),
        (&script(&format!("{allow}{add} {pop}")), "$1|b"),
        ("EXISTS t:new t:reserved", ":2"),
        (
            &script(&format!("redis.call('PEXPIRE','t:0',0) return {add}")),
            "+OK",
        ),
    ]);
}

#[test]
fn the_overdraft_is_bounded_and_a_restart_repeats_its_refusals() {
    let launch = Launch::unsynced().unwrap();
    let mut server = launch.start().unwrap();
    let (client, hoard) = (&mut server.lines(), &format!("EVAL {HOARD} 0"));
    overfill(client);
    hoard_until_refused(client, hoard);
    client.expect_texts(&[("SAVE", "+OK"), (hoard, FULL)]);
    let len = client.call("LLEN t:hoard");
    server.kill().unwrap();
    server = launch.start().unwrap();
    server.lines().expect_texts(&[
        ("LLEN t:hoard", &len),
        ("DEL t:hoard", ":1"),
        (&format!("EVAL {TAKE} 0"), "$1|a"),
    ]);
}

#[test]
fn scripts_across_groups_have_the_same_overdraft() {
    let world = two_regions();
    let client = &mut world.cluster.lines(1);
    client.expect_texts(&[("PREFIX CREATE t: GROUP us MAXMEMORY 1mb", "+OK")]);
    overfill(client);
    let others = "eu:a eu:b eu:c";
    client.expect_texts(&[(&format!("EVAL {TAKE} 5 {others} t:jobs t:reserved"), "$1|a")]);
    hoard_until_refused(client, &format!("EVAL {HOARD} 5 {others} t:0 t:hoard"));
}

#[test]
fn a_feed_is_trimmed_before_keys_are_refused_or_evicted() {
    for limit in [
        "PREFIX SET t: MAXMEMORY 300kb",
        "PREFIX SET t: MAXMEMORY 300kb MAXMEMORY-POLICY allkeys-random",
        "PREFIX SET t: STORE disk MAXDISK 300kb",
        "CONFIG SET maxmemory 400kb",
        "CONFIG SET maxmemory 400kb maxmemory-policy allkeys-random",
    ] {
        let server = Launch::unsynced().unwrap().start().unwrap();
        let client = &mut server.lines();
        client.expect_texts(&[
            (limit, "+OK"),
            ("PREFIX SET t: FEED t:log VALUES", "+OK"),
            ("XGROUP CREATE t:log slow $", "+OK"),
        ]);
        overwrite(client, "t:a", 600);
        assert_eq!(fill(client, "t:", 0..250), 250, "{limit}");
        assert_eq!(present(client, "t:", 0..250), 250, "{limit}");
        client.expect_texts(&[
            ("XREVRANGE t:log + - COUNT 1", "|t:249|"),
            ("XREADGROUP GROUP slow c STREAMS t:log >", "-TRIMMED"),
        ]);
    }
}

#[test]
fn a_prefix_with_a_feed_still_has_its_limit_and_recovers_after_removals() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let client = &mut server.lines();
    client.expect_texts(&[("PREFIX SET t: MAXMEMORY 100kb FEED t:log VALUES", "+OK")]);
    let accepted = fill(client, "t:", 0..150);
    assert!((85..=100).contains(&accepted), "{accepted}");
    assert!(stream_len(client, "t:log") > 0);
    client.expect_texts(&[("FLUSHALL", "+OK")]);
    overwrite(client, "t:a", 200);
    client.expect_texts(&[("PREFIX SET t: MAXMEMORY 20kb", "+OK")]);
    wait_until("the feed is trimmed without a write", || {
        figure(client, "t:", "used-memory").is_some_and(|it| it <= 20 << 10)
    })
    .unwrap();
}

#[test]
fn all_members_trim_only_the_feed_of_the_full_child() {
    let cluster = Cluster::start(&Options::direct(3).with("--fsync", "never").steady()).unwrap();
    let client = &mut cluster.lines(cluster.wait_for_leader().unwrap() % 3 + 1);
    client.expect_texts(&[(
        "PREFIX SET t: EACH : MAXMEMORY 100kb FEED t:*:log VALUES",
        "+OK",
    )]);
    overwrite(client, "t:2:a", 50);
    overwrite(client, "t:1:a", 300);
    wait_until("the members have the same trimmed stream", || {
        let lens = [1, 2, 3].map(|node| stream_len(&mut cluster.lines(node), "t:1:log"));
        lens == [lens[0]; 3] && (50..100).contains(&lens[0])
    })
    .unwrap();
    assert_eq!(stream_len(client, "t:2:log"), 51);
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn maxbytes_bounds_a_stream_but_keeps_the_last_transaction() {
    let launch = Launch::unsynced().unwrap();
    let mut server = launch.start().unwrap();
    server.lines().expect_texts(&[
        ("PREFIX SET t: FEED log MAXBYTES 0", "MAXBYTES needs a size"),
        ("PREFIX SET t: FEED log VALUES MAXBYTES 11000", "+OK"),
    ]);
    overwrite(&mut server.lines(), "t:a", 50);
    server.kill().unwrap();
    server = launch.start().unwrap();
    let client = &mut server.lines();
    assert_eq!(stream_len(client, "log"), 10);
    client.expect_texts(&[
        (
            "PREFIX POLICIES",
            "MAXLEN 100000 MAXBYTES 11000 VALUES 4096",
        ),
        ("PREFIX SET t: FEED log MAXBYTES 1", "+OK"),
        ("MSET t:a 1 t:b 2", "+OK"),
    ]);
    assert_eq!(stream_len(client, "log"), 2);
}

#[test]
fn a_feed_in_one_group_makes_room_for_the_keys_of_another() {
    let world = two_regions();
    let client = &mut world.cluster.lines(1);
    client.expect_texts(&[
        ("PREFIX SET t: MAXMEMORY 300kb", "+OK"),
        ("PREFIX CREATE t:f: GROUP us FEED t:f:log VALUES", "+OK"),
    ]);
    fill(client, "t:", 0..1);
    overwrite(client, "t:f:a", 400);
    for (keys, len) in [(0..100, 200), (100..200, 100)] {
        assert_eq!(fill(client, "t:", keys), 100);
        wait_until("the feed is trimmed", || {
            stream_len(client, "t:f:log") < len
        })
        .unwrap();
    }
}

#[test]
fn a_burst_in_one_group_is_not_refused_for_the_feed_of_another() {
    let server = founder()
        .args(["--fsync", "never", "--maxmemory", "600kb"])
        .start()
        .unwrap();
    let client = &mut server.lines();
    client.expect_texts(&[("PREFIX CREATE f: NODES 1 FEED f:log VALUES", "+OK")]);
    overwrite(client, "f:a", 700);
    // The round that removes the second key has measured the whole feed.
    for count in ["1", "2"] {
        client.expect_texts(&[("SET short 1 PX 1", "+OK")]);
        wait_until("the key is removed", || {
            client.info("stats", "expired_keys") == count
        })
        .unwrap();
    }
    assert_eq!(fill(client, "t:", 0..300), 300);
    wait_until("the feed is trimmed", || stream_len(client, "f:log") < 300).unwrap();
}
