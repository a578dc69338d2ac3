//! Scripts on values that are too large to be lent, and listings in scripts and transactions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::regions::World;
use bailiwick_harness::server::{Launch, wait_until};

use super::shards::key_of_each_shard;
use super::{exec, expect_all, layout, three_regions};
use crate::http::client::Http;
use crate::monitoring::scrape::Scrape;
use crate::spreading::{await_shares, three_groups};

/// Adds 10 KB to a value of each type under the prefix `KEYS[1]`.
const FILL: &str = "local p = KEYS[1] for i = 1, 50 do local v = p .. i .. string.rep('.', 200) \
    redis.call('rpush', p .. 'list', v) redis.call('sadd', p .. 'set', v) \
    redis.call('zadd', p .. 'zset', i, v) redis.call('hset', p .. 'hash', i, v) \
    redis.call('xadd', p .. 'stream', i, 'f', v) redis.call('append', p .. 'text', v) end \
    return redis.call('xgroup', 'create', p .. 'stream', 'g', 0)";

/// Moves an element between the lists `KEYS[1]` and `KEYS[2]`.
const MOVE: &str = "return redis.call('rpush', KEYS[2], redis.call('lpop', KEYS[1])) > 0";

/// Scripts whose replies are the same on any server. `A:` and `B:` stand for prefixes of two groups,
/// and `r` for `redis.call`.
const SCRIPTS: &[&str] = &[
    // Commands with keys of both groups.
    "return {r('lmove', 'A:list', 'B:list', 'left', 'right'), r('rpoplpush', 'B:list', 'A:short')}",
    "return {redis.pcall('lmove', 'A:list', 'B:set', 'left', 'left'), r('llen', 'A:list')}",
    "return r('smove', 'A:set', 'B:set', r('srandmember', 'A:set'))",
    "return {r('lmpop', 3, 'A:none', 'B:list', 'A:list', 'left'), r('zmpop', 2, 'A:zset', 'B:zset', 'min')}",
    "return r('xreadgroup', 'group', 'g', 'c', 'count', 1, 'streams', 'A:stream', 'B:stream', '>', '>')",
    "return {r('exists', 'A:set', 'B:set', 'A:set'), r('msetnx', 'A:new', 1, 'B:text', 1)}",
    "return {r('zunionstore', 'A:union', 2, 'A:zset', 'B:zset'), r('rename', 'A:union', 'B:moved')}",
    "redis.setresp(3) return {r('zscore', 'A:zset', r('zrange', 'A:zset', 0, 0)[1]), r('hget', 'B:hash', 0) == nil}",
    // Arguments that differ from run to run. The next script finds that both groups got the same.
    "local v = r('spop', 'A:set') r('hset', 'A:hash', 'v', v) r('hset', 'B:hash', 'v', v)",
    "return {r('hget', 'A:hash', 'v') == r('hget', 'B:hash', 'v'), r('sismember', 'A:set', r('hget', 'B:hash', 'v'))}",
    "local t = table.concat(r('time')) r('hset', 'A:hash', 't', t) r('hset', 'B:hash', 't', t)",
    "return r('hget', 'A:hash', 't') == r('hget', 'B:hash', 't')",
    "r('hset', 'B:hash', 'id', r('xadd', 'A:stream', '*', 'f', 'v'))",
    "return r('hget', 'B:hash', 'id') == r('xrevrange', 'A:stream', '+', '-', 'count', 1)[1][1]",
    // A job, as BullMQ adds it.
    "local id = r('incr', 'A:id') r('hset', 'B:job:' .. id, 'f', 1) r('zadd', 'A:zset', 99, id) return r('rpush', 'B:list', id)",
    // Writes before an error stay.
    "r('append', 'A:text', 'x') r('append', 'B:text', 'y') r('incr', 'B:list')",
    "return {r('getrange', 'A:text', -5, -1), r('getrange', 'B:text', -5, -1)}",
    // Listings have the script's own writes.
    "r('del', 'B:moved') r('set', 'A:listed', 1) local keys = r('keys', '*') table.sort(keys) return {keys, r('dbsize')}",
    "local at, sum = '0', 0 repeat local page = r('scan', at, 'match', '*:list', 'count', 5) at = page[1] \
     for _, key in ipairs(page[2]) do sum = sum + r('llen', key) end until at == '0' return sum",
    "return r('exists', r('randomkey'))",
];

fn fill(client: &mut Lines, prefixes: [&str; 2]) {
    client.await_reply("FLUSHALL", "+OK");
    for prefix in prefixes {
        assert_eq!(client.call(&format!("EVAL \"{FILL}\" 1 {prefix}")), "+OK");
    }
}

/// Compares the replies of a server that was just filled with those of a single group.
fn compare_with_one_group(client: &mut Lines, [a, b]: [&str; 2]) {
    let server = Launch::unsynced().unwrap().start().unwrap();
    let reference = &mut server.lines();
    fill(reference, [a, b]);
    // The groups change roles. One by one, the scripts declare no keys; in a pipeline, some.
    for (a, b, keys, depth) in [(a, b, "0", 1), (b, a, "2 A:list B:hash", SCRIPTS.len())] {
        let lines = Vec::from_iter(SCRIPTS.iter().map(|script| {
            let line = format!("EVAL \"local r = redis.call {script}\" {keys}");
            line.replace("A:", a).replace("B:", b)
        }));
        for pipeline in lines.chunks(depth) {
            client.send(&pipeline.join("\n"));
            for line in pipeline {
                let expected = reference.call(line);
                assert!(!expected.starts_with("-ERR"), "{line}: {expected}");
                assert_eq!(client.read(), expected, "{line}");
            }
        }
    }
    let steps: [&str; 5] = [
        &format!("LPUSH {a}list first"),
        &format!("EVAL \"{MOVE}\" 2 {a}list {b}list"),
        &format!("LMOVE {b}list {b}only RIGHT LEFT"),
        "SCAN 0 MATCH *only COUNT 1000",
        "DBSIZE",
    ];
    assert_eq!(exec(client, &steps), exec(reference, &steps));
}

#[test]
fn shards_reply_like_one_group() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let client = &mut server.lines();
    let [a, b] = key_of_each_shard(client).map(|tag| format!("{{{tag}}}:"));
    fill(client, [&a, &b]);
    compare_with_one_group(client, [&a, &b]);
}

#[test]
fn time_does_not_go_back_on_a_key_while_a_group_is_slow() {
    /// Stamps its keys, and returns the microseconds since the previous stamp of the first one.
    const STAMP: &str = "local time = redis.call('time') local now = time[1] * 1e6 + time[2] \
        local previous = redis.call('hget', KEYS[1], 'stamp') or 0 \
        for _, key in ipairs(KEYS) do redis.call('hset', key, 'stamp', now) end \
        return now - previous";
    /// Longer than a hold lasts.
    const STALL: Duration = Duration::from_millis(1500);

    let cluster = &mut three_regions().cluster;
    fill(&mut cluster.lines(1), ["eu:", "ap:"]);
    let is_done = &AtomicBool::new(false);
    thread::scope(|scope| {
        for keys in ["2 eu:hash ap:hash", "1 eu:hash"] {
            let mut client = cluster.lines(1);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    let reply = client.call(&format!("EVAL \"{STAMP}\" {keys}"));
                    let step = reply
                        .strip_prefix(':')
                        .and_then(|it| it.parse::<i64>().ok());
                    assert!(step.is_some_and(|it| it > 0), "{keys}: {reply}");
                }
            });
        }
        let stalled = (0..4).try_for_each(|_| {
            thread::sleep(STALL / 3);
            cluster.stop(3)?;
            thread::sleep(STALL);
            cluster.cont(3)
        });
        is_done.store(true, Ordering::Relaxed);
        stalled.unwrap();
    });
}

#[test]
fn names_of_keys_can_follow_from_the_time() {
    const RECORD: &str = "local now = table.concat(redis.call('time'), '.') \
        for i = 1, 3 do redis.call('set', 'event:' .. now .. ':' .. i, 1) end \
        return redis.call('incr', KEYS[1])";

    let cluster = three_groups();
    let client = &mut cluster.lines(1);
    // With so many groups, each run finds some that the previous one has not used.
    for (group, node) in ["c", "d", "e", "f", "g", "h"]
        .into_iter()
        .zip((1..=3).cycle())
    {
        client.await_reply(&format!("GROUP CREATE {group} NODES {node}"), "+OK");
    }
    client.await_reply("CLUSTER PLAN RESUME", "+OK");
    client.await_reply("PREFIX SET event: SPREAD GROUPS a b c d e f g h", "+OK");
    await_shares(&cluster, "event:", 8);
    for count in 1..=40 {
        let reply = client.call(&format!("EVAL \"{RECORD}\" 1 count"));
        assert_eq!(reply, format!(":{count}"));
    }
}

#[test]
fn calls_of_a_resp3_client_survive_a_restart() {
    let launch = Launch::bailiwick().unwrap().args(["--shards", "2"]);
    let mut server = launch.start().unwrap();
    let [a, b] = key_of_each_shard(&mut server.lines()).map(|key| format!("{{{key}}}"));
    fill(&mut server.lines(), [&a, &b]);
    let client = &mut server.lines().resp3();
    // Whichever shard decides, the other one's set is called.
    for (from, to, number) in [(&a, &b, 1), (&b, &a, 2), (&a, &b, 3)] {
        let request = format!("SMOVE {from}set {to}set {from}{number}{}", ".".repeat(200));
        assert_eq!(client.call(&request), ":1");
    }
    server.kill().unwrap();
    let server = launch.start().unwrap();
    let client = &mut server.lines();
    client.await_reply(&format!("SCARD {a}set"), ":49");
    client.await_reply(&format!("SCARD {b}set"), ":51");
}

#[test]
fn a_script_can_read_each_key_that_it_lists() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let client = &mut server.lines();
    key_of_each_shard(client);
    let write = "EVAL \"for i = 1, 500 do redis.call('set', 'e' .. i, 1, 'px', 2 * i) end\" 0";
    assert_eq!(client.call(write), "$-1");
    let sum = "EVAL \"local n = 0 for _, key in ipairs(redis.call('keys', 'e*')) do \
        n = n + redis.call('get', key) end return n\" 0";
    let mut reply = String::new();
    while reply != ":0" {
        reply = client.call(sum);
        assert!(reply.starts_with(':'), "{reply}");
    }
}

#[test]
fn a_script_lists_keys_after_large_writes() {
    let launch = Launch::unsynced().unwrap().args(["--shards", "2"]);
    let server = launch.start().unwrap();
    let client = &mut server.lines();
    key_of_each_shard(client);
    let script = "EVAL \"for i = 1, 12 do redis.call('setrange', 'wide' .. i, 1e6, 'x') end \
        return #redis.call('keys', 'wide*')\" 0";
    assert_eq!(client.call(script), ":12");
}

#[test]
fn listed_or_confined_keys_do_not_take_a_round_each() {
    let world = three_regions();
    let client = &mut world.cluster.lines(3);
    let write = "EVAL \"for i = 1, 4000 do redis.call('set', KEYS[1] .. i, 1) end\" 1 eu:";
    assert_eq!(client.call(write), "$-1");
    let sum = "EVAL \"local n = 0 for _, key in ipairs(redis.call('keys', 'eu:*')) do \
        n = n + redis.call('get', key) end return n\" 0";
    assert_eq!(client.call(sum), ":4000");

    client.await_reply("PREFIX SET eu: WITHIN eu", "+OK");
    let count = "EVAL \"local n = redis.call('exists', KEYS[1]) for i = 1, 4000 do \
        n = n + redis.call('exists', 'eu:' .. i) end return n\" 1 us:none";
    assert_eq!(world.cluster.lines(1).call(count), ":4000");
}

#[test]
fn a_script_follows_a_chain_of_keys_on_another_node() {
    let mut options = Options::direct(2).with("--fsync", "never");
    options.group = vec![1];
    options.tables += "\n[[group]]\nname = \"b\"\nnodes = [2]\n\
        [[prefix]]\nprefix = \"b:\"\ngroup = \"b\"\n";
    let cluster = Cluster::start(&options).unwrap();
    let client = &mut cluster.lines(1);
    let has_moved = || client.call("PREFIX OWNER b:").ends_with("|b");
    wait_until("the prefix is in its group", has_moved).unwrap();
    let mut run = |keys: &str, script: &str| {
        client.call(&format!("EVAL \"local r = redis.call {script}\" {keys}"))
    };
    run(
        "1 b:",
        "for i = 1, 2000 do r('set', 'b:' .. i, 'b:' .. i + 1) end",
    );
    let follow = "local key, n = 'b:1', r('incr', KEYS[1]) \
        while key do key = r('get', key) n = n + 1 end return n";
    assert_eq!(run("1 a", follow), ":2002");

    let link = "for i = 1, 800 do r('hset', 'b:h' .. i, 'next', 'b:h' .. i + 1, \
        'data', string.rep('x', i % 2 == 0 and 6000 or 1)) end";
    run("1 b:", link);
    let follow = "local key, n = 'b:h1', r('incr', KEYS[1]) \
        while key do n = n + r('hincrby', key, 'seen', 1) key = r('hget', key, 'next') end return n";
    assert_eq!(run("1 c", follow), ":802");

    run(
        "1 b:",
        "for i = 1, 600 do r('setrange', 'b:' .. i, 5000, 'x') end",
    );
    let rename =
        "for i = 1, 600 do r('rename', 'b:' .. i, 'a' .. i) end return r('strlen', 'a600')";
    assert_eq!(run("1 a", rename), ":5001");
}

#[test]
fn replicated_groups_reply_like_one_also_with_cold_values() {
    let options = Options::direct(3).with("--fsync", "never");
    let mut options = options.with("--spill-above", "1");
    options.group = vec![1, 2, 3];
    options.tables += "\n[[group]]\nname = \"b\"\nnodes = [1, 2, 3]\n\
        [[prefix]]\nprefix = \"b:\"\ngroup = \"b\"\n";
    let cluster = Cluster::start(&options).unwrap();
    let client = &mut cluster.lines(2);
    let has_moved = || client.call("PREFIX OWNER b:").ends_with("|b");
    wait_until("the prefix is in its group", has_moved).unwrap();
    fill(client, ["a:", "b:"]);
    compare_with_one_group(client, ["a:", "b:"]);

    client.await_reply("PREFIX SET a: STORE disk", "+OK");
    client.await_reply("PREFIX SET b: STORE disk", "+OK");
    fill(client, ["a:", "b:"]);
    let are_cold = || client.info("tier", "tier_values").parse::<u32>().unwrap() >= 10;
    wait_until("the values are on disk", are_cold).unwrap();
    compare_with_one_group(client, ["a:", "b:"]);
    cluster.wait_for_agreement().unwrap();
}

#[test]
fn groups_on_different_nodes_reply_like_one_and_keep_their_values() {
    let mut layout = layout();
    layout.http = true;
    let world = World::start(&layout).unwrap();
    let client = &mut world.cluster.lines(3);
    fill(client, ["eu:", "us:"]);
    compare_with_one_group(client, ["eu:", "us:"]);

    let body = format!(r#"["EVAL", "{MOVE}", "2", "eu:list", "us:list"]"#);
    let mut http = Http::connect(world.cluster.http_address(3));
    http.call("POST /", &[], body).assert(200, r#""result":1"#);
    check_traffic(&world.cluster);
    // Node 1 decides, so the calls go to `us`.
    check_permissions(&mut world.cluster.lines(1));
    check_quota(&mut world.cluster.lines(1));
}

/// The bytes that scripts send and log do not grow with their lists. `costs` bounds their messages.
fn check_traffic(cluster: &Cluster) {
    /// For heartbeats; a tenth of what one list grows by.
    const SLACK_BYTES: f64 = 200_000.0;
    const GROW: &str =
        "for i = 1, 10000 do redis.call('rpush', KEYS[1], string.rep(redis.sha1hex(i), 5)) end";
    let total = || -> f64 {
        let scrapes = cluster
            .nodes()
            .map(|it| Scrape::of(cluster.http_address(it)));
        let names = [
            "bailiwick_link_sent_bytes_total",
            "bailiwick_log_written_bytes_total",
        ];
        scrapes.flat_map(|it| names.map(|name| it.sum(name))).sum()
    };
    let cost = || {
        let before = total();
        for node in cluster.nodes() {
            for keys in ["eu:list us:list", "us:list eu:list"] {
                let line = format!("EVAL \"{MOVE}\" 2 {keys}");
                assert_eq!(cluster.lines(node).call(&line), ":1");
            }
        }
        total() - before
    };
    let short = cost();
    for (node, key) in [(1, "eu:list"), (2, "us:list")] {
        let line = format!("EVAL \"{GROW}\" 1 {key}");
        assert_eq!(cluster.lines(node).call(&line), "$-1");
    }
    let long = cost();
    assert!(short > 0.0 && long < short + SLACK_BYTES, "{short}, {long}");
}

fn check_permissions(client: &mut Lines) {
    let user = "ACL SETUSER few on nopass +@all -keys -ltrim ~*:list %R~us:set";
    let allowed = format!("EVAL \"{MOVE}\" 2 eu:list us:list");
    expect_all(
        client,
        &[(user, "+OK"), ("AUTH few x", "+OK"), (&allowed, ":1")],
    );
    let sizes = |client: &mut Lines| exec(client, &["LLEN us:list", "SCARD us:set"]);
    let before = sizes(client);
    for call in [
        "'spop', 'us:set'",
        "'get', 'us:text'",
        "'ltrim', 'us:list', 0, 0",
        "'keys', '*'",
    ] {
        let reply = client.call(&format!(
            "EVAL \"return redis.call({call})\" 2 eu:list us:list"
        ));
        assert!(reply.starts_with("-NOPERM"), "{call}: {reply}");
    }
    assert_eq!(sizes(client), before);
}

/// A full prefix takes nothing more, and can be drained.
fn check_quota(client: &mut Lines) {
    assert_eq!(client.call("PREFIX SET us: MAXMEMORY 1mb"), "+OK");
    let push = "EVAL \"return redis.call('rpush', KEYS[2], 'x')\" 2 eu:list us:list";
    wait_until("the prefix is full", || {
        client.call(push).starts_with("-OOM")
    })
    .unwrap();
    let length: u32 = client.call("LLEN us:list")[1..].parse().unwrap();
    // This one is undone after its call, since it has consumed nothing.
    let refused = client.call(&push.replace("return", "#!lua flags=allow-oom\\nreturn"));
    assert!(refused.starts_with("-OOM"), "{refused}");
    assert_eq!(
        client.call(&format!("EVAL \"{MOVE}\" 2 us:list eu:list")),
        ":1"
    );
    assert_eq!(client.call("LLEN us:list"), format!(":{}", length - 1));
}
