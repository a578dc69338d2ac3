//! A node without a cluster.

use bailiwick_harness::server::{Launch, wait_until};

use super::column;
use crate::http::client::Http;
use crate::way_out::replica_of;

#[test]
fn a_feed_outlasts_a_crash_and_the_founding_of_a_cluster() {
    let launch = Launch::unsynced().unwrap();
    let mut server = launch.start().unwrap();
    server.lines().expect_texts(&[
        ("SET taken 1", "+OK"),
        ("PREFIX SET d: FEED taken", "-WRONGTYPE"),
        ("PREFIX SET d: EACH :", "without a cluster"),
        ("PREFIX SET d: FEED log MAXLEN 1000", "+OK"),
        ("SET d:1 a", "+OK"),
    ]);
    server.kill().unwrap();
    let server = launch.start().unwrap();
    server.lines().expect_texts(&[
        ("PREFIX POLICIES", "FEED log MAXLEN 1000"),
        ("PREFIX INFO \"\"", "FEED log MAXLEN 1000"),
        ("DEL d:1", ":1"),
    ]);
    let seed = format!("127.0.0.1:{}", server.port());
    let joined = Launch::unsynced()
        .unwrap()
        .args(["--join", &seed])
        .start()
        .unwrap();
    let client = &mut joined.lines();
    client.expect_texts(&[
        ("INCR d:2", ":1"),
        ("PREFIX SET d: FEED NO", "+OK"),
        ("DEL d:2", ":1"),
    ]);
    assert_eq!(column(client, "log", "event"), "start set del incrby stop");
}

#[test]
fn blocked_consumers_wake_also_for_the_pop_of_another_waiter() {
    let (server, address) = crate::http::start(&[]);
    let (mut http, mut client) = (Http::connect(address), server.lines());
    http.call("POST /", &[], r#"["PREFIX", "SET", "d:", "FEED", "log"]"#)
        .assert(200, "OK");
    client.expect_texts(&[("XGROUP CREATE log g $", "+OK")]);
    let lines = [
        "XREAD BLOCK 0 STREAMS log $",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS log >",
        "BLPOP d:list 0",
    ];
    let waiters = lines.map(|line| {
        let mut waiter = server.lines();
        waiter.send(line);
        waiter
    });
    wait_until("all wait", || {
        client.info("clients", "blocked_clients") == "3"
    })
    .unwrap();
    http.call("GET /rpush/d:list/a", &[], "").assert(200, "1");
    for mut waiter in waiters {
        assert!(waiter.read().contains("d:list"));
    }
    assert_eq!(column(&mut client, "log", "left"), "0 0 1 0");
    http.call("GET /xread/streams/log/0", &[], "")
        .assert(200, "lpop");
}

#[test]
fn setting_a_feed_needs_the_rights_to_copy_the_keys() {
    let server = Launch::unsynced().unwrap().start().unwrap();
    server.lines().expect_texts(&[
        ("ACL SETUSER placer on nopass +@all", "+OK"),
        (
            "ACL SETUSER app on nopass +@all ~own:* %W~secret:* %R~log",
            "+OK",
        ),
        ("PREFIX SET secret: FEED audit", "+OK"),
        ("AUTH placer x", "+OK"),
        ("PREFIX SET secret: FEED log", "-NOPERM"),
        ("AUTH app x", "+OK"),
        ("PREFIX SET secret: FEED own:log", "-NOPERM"),
        ("PREFIX SET own: FEED log", "-NOPERM"),
        ("PREFIX SET own: FEED own:log", "+OK"),
        ("SET secret:1 a", "+OK"),
        ("XLEN audit", "-NOPERM"),
    ]);
    assert_eq!(column(&mut server.lines(), "audit", "key"), "secret:1");
}

#[test]
fn a_redis_replica_gets_the_same_stream() {
    let server = Launch::unsynced()
        .unwrap()
        .args(["--enable-debug-command", "yes"])
        .start()
        .unwrap();
    let (replica, mut client) = (replica_of(server.port()), server.lines());
    for line in [
        "PREFIX SET d: FEED log MAXLEN 10 VALUES",
        "EVAL \"for n = 1, 250 do redis.call('hset', 'd:' .. n, 'f', n) end\" 0",
        "SWAPDB 1 0",
        "FLUSHALL",
        "SELECT 2",
        "SET d:a 1",
        "FLUSHDB",
    ] {
        assert!(!client.call(line).starts_with('-'), "{line}");
        assert_eq!(client.call("WAIT 1 0"), ":1");
        assert_eq!(
            replica.lines().call("DEBUG DIGEST"),
            client.call("DEBUG DIGEST"),
            "{line}"
        );
    }
    assert!(column(&mut replica.lines(), "log", "event").ends_with("flushall set flushdb"));
}
