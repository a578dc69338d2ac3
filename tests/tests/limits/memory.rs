//! `MAXMEMORY` on a node without a cluster.

use bailiwick_harness::server::{Launch, Server, wait_until};

use super::{FULL, await_figure, figure, fill, present};
use crate::http::client::Http;

fn cache() -> Server {
    Launch::bailiwick()
        .unwrap()
        .args(["--storage", "memory", "--enable-debug-command", "local"])
        .start()
        .unwrap()
}

#[test]
fn a_full_prefix_refuses_only_what_would_add_to_it() {
    let server = cache();
    let client = &mut server.lines();
    client.expect_texts(&[
        ("PREFIX SET t: MAXMEMORY 10kb", "+OK"),
        ("RPUSH t:q a b c", ":3"),
    ]);
    assert_eq!(fill(client, "t:", 0..20), 10);
    assert_eq!(fill(client, "tt:", 0..20), 20);
    let script = "EVAL \"redis.call('SET','n',1) redis.pcall('SET','t:new',1)\" 0";
    client.expect_texts(&[
        ("MSET n 1 t:new 1", FULL),
        ("RENAME tt:0 t:new", FULL),
        ("COPY tt:0 t:new", FULL),
        (script, FULL),
        ("MULTI", "+OK"),
        ("SET n 1", "+QUEUED"),
        ("SET t:new 1", "+QUEUED"),
        ("EXEC", FULL),
        ("EXISTS n t:new", ":0"),
        ("STRLEN t:0", ":963"),
        ("COPY t:0 copy", ":1"),
        ("LMOVE t:q t:busy LEFT LEFT", "$1|a"),
        ("BLMOVE t:q out LEFT LEFT 0", "$1|b"),
        ("BLMOVE out t:q LEFT LEFT 0", FULL),
        ("EVAL \"return redis.call('DEL','t:0','t:1')\" 0", ":2"),
        ("SET t:new 1", "+OK"),
        (
            "SETRANGE t:new 100000000 x",
            "beyond MAXMEMORY of prefix 't:'",
        ),
        ("SETRANGE t:new 100000 x", ":100001"),
        ("SET t:0 1", FULL),
        ("FLUSHALL", "+OK"),
        ("SETRANGE t:new 100000 x", ":100001"),
        ("SET t:0 1", FULL),
        ("PREFIX SET t:a MAXMEMORY NO", "inherits MAXMEMORY"),
        ("PREFIX SET t: MAXMEMORY NO", "+OK"),
        ("SET t:0 1", "+OK"),
    ]);
}

#[test]
fn each_policy_evicts_only_the_keys_that_it_may() {
    let server = cache();
    let client = &mut server.lines();
    client.expect_texts(&[("DEBUG POPULATE 20000", "+OK")]);
    for policy in ["lru", "lfu", "random"] {
        let rule = format!("PREFIX SET a{policy} MAXMEMORY 10kb MAXMEMORY-POLICY allkeys-{policy}");
        let prefix = &format!("a{policy}");
        fill(client, prefix, 0..20);
        client.expect_texts(&[(&rule, "+OK")]);
        assert_eq!(fill(client, prefix, 20..40), 20);
        await_figure(client, prefix, "evicted-keys", 30);
        assert_eq!(figure(client, prefix, "used-memory"), Some(10 << 10));
    }
    for policy in ["lru", "lfu", "random", "ttl"] {
        fill(client, policy, 0..20);
        for number in 12..20 {
            client.expect_texts(&[(&format!("EXPIRE {policy}{number} 9999"), ":1")]);
        }
        let rule = format!("PREFIX SET {policy} MAXMEMORY 10kb MAXMEMORY-POLICY volatile-{policy}");
        client.expect_texts(&[(&rule, "+OK")]);
        await_figure(client, policy, "evicted-keys", 8);
        await_figure(client, policy, "full", 1);
        assert_eq!(present(client, policy, 0..12), 12);
    }
    assert_eq!(client.call("DBSIZE"), ":20078");
}

#[test]
fn nested_limits_both_hold_and_durable_keys_outlast_any_eviction() {
    let server = cache();
    let client = &mut server.lines();
    client.expect_texts(&[
        (
            "PREFIX SET t MAXMEMORY 30kb MAXMEMORY-POLICY allkeys-lru",
            "+OK",
        ),
        (
            "PREFIX SET t: MAXMEMORY 10kb MAXMEMORY-POLICY noeviction",
            "+OK",
        ),
        ("PREFIX SET ti MAXMEMORY 5kb FEED log", "+OK"),
    ]);
    assert_eq!(fill(client, "t:", 0..20), 11);
    assert_eq!(fill(client, "ti", 0..20), 20);
    await_figure(client, "ti", "keys", 5);
    assert_eq!(client.call("XRANGE log - +").matches("evicted").count(), 15);
    assert_eq!(fill(client, "tx", 0..100), 100);
    await_figure(client, "t", "keys", 30);
    client.expect_texts(&[(
        "CONFIG SET maxmemory-policy allkeys-random maxmemory 1",
        "+OK",
    )]);
    await_figure(client, "t", "keys", 11);
    assert_eq!(present(client, "t:", 0..20), 11);
}

#[test]
fn a_restart_repeats_the_refusals_and_keeps_the_limit() {
    let launch = Launch::unsynced().unwrap();
    let mut server = launch.start().unwrap();
    server
        .lines()
        .expect_texts(&[("PREFIX SET t: MAXMEMORY 10kb", "+OK")]);
    assert_eq!(fill(&mut server.lines(), "t:", 0..20), 11);
    server
        .lines()
        .expect_texts(&[("MSET other 1 t:new 1", FULL)]);
    // First from the log alone, then from a checkpoint with a refused write behind it.
    for _ in 0..2 {
        server.kill().unwrap();
        server = launch.start().unwrap();
        let client = &mut server.lines();
        client.expect_texts(&[
            ("DBSIZE", ":11"),
            ("SAVE", "+OK"),
            ("MSET other 1 t:new 1", FULL),
        ]);
        assert_eq!(figure(client, "t:", "used-memory"), Some(11 << 10));
    }
    server
        .lines()
        .expect_texts(&[("DEL t:0", ":1"), ("SET t:new 1", "+OK")]);
}

#[test]
fn http_clients_and_operators_learn_which_prefix_is_full() {
    let (server, address) = crate::http::start(&[]);
    let (mut http, client) = (Http::connect(address), &mut server.lines());
    client.expect_texts(&[("PREFIX SET t: MAXMEMORY 1kb", "+OK")]);
    assert_eq!(fill(client, "t:", 0..3), 2);
    http.call("PUT /v1/keys/t:new", &[], "v").assert(507, FULL);
    http.call("GET /metrics", &[], "")
        .assert(200, "bailiwick_limit_used_memory_bytes{prefix=\"t:\"} 2048");
    client.expect_texts(&[(
        "INFO limits",
        "maxmemory=1024,used_memory=2048,keys=2,evicted_keys=0,full=1",
    )]);
    wait_until("the status has it", || {
        client
            .call("CLUSTER STATUS")
            .contains("Writes below 't:' are refused")
    })
    .unwrap();
}
