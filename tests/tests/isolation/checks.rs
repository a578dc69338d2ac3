//! What must work for the prefix `org:eu:` during an outage elsewhere.

use std::collections::BTreeSet;

use bailiwick_harness::cluster::Cluster;
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::wait_until;

/// The nodes of the healthy region.
pub(super) const HEALTHY: [u32; 3] = [1, 2, 3];
/// Those of them that are in the group of the prefix.
pub(super) const MEMBERS: [u32; 2] = [1, 2];

/// One run of a check, through one node.
struct Probe<'a> {
    cluster: &'a Cluster,
    node: u32,
    client: Lines,
    /// Distinguishes the keys of this run. It replaces `{}` in requests and replies.
    tag: String,
}

impl Probe<'_> {
    fn tagged(&self, text: &str) -> String {
        text.replace("{}", &self.tag)
    }

    fn call(&mut self, line: &str) -> String {
        self.client.call(&self.tagged(line))
    }

    #[track_caller]
    fn expect(&mut self, line: &str, text: &str) {
        let reply = self.call(line);
        assert!(reply.contains(&self.tagged(text)), "{line}: {reply}");
    }

    #[track_caller]
    fn await_reply(&mut self, line: &str, text: &str) {
        let line = self.tagged(line);
        self.client.await_text(&line, text);
    }

    fn second_client(&self) -> Lines {
        self.cluster.lines(self.node)
    }
}

/// Makes the changes that need the root group.
pub(super) fn prepare(cluster: &Cluster) {
    let load = "FUNCTION LOAD \"#!lua name=app\\nredis.register_function('bump', \
                function(keys) return redis.call('INCR', keys[1]) end)\"";
    cluster.lines(1).expect_texts(&[
        (load, "$3|app"),
        (
            "PREFIX SET org:eu:cache: MAXMEMORY 16kb MAXMEMORY-POLICY allkeys-lru",
            "+OK",
        ),
        ("PREFIX SET org:eu:quota: MAXMEMORY 16kb", "+OK"),
        ("PREFIX SET org:eu:rate: MAXOPS 100", "+OK"),
        ("PREFIX SET org:eu:doc: FEED org:eu:changes", "+OK"),
        ("SET org:eu:kept yes", "+OK"),
    ]);
    for node in HEALTHY {
        cluster.lines(node).await_text("PREFIX POLICIES", "FEED");
    }
}

/// Runs every check through the leader, a follower and a node outside the group.
pub(super) fn run_all(cluster: &Cluster, phase: &str) {
    let run = |name: &str, check: fn(&mut Probe<'_>)| {
        for node in HEALTHY {
            println!("{name} through node {node}");
            let (client, tag) = (cluster.lines(node), format!("{phase}-{name}-{node}"));
            check(&mut Probe {
                cluster,
                node,
                client,
                tag,
            });
        }
    };
    run("commands", reads_and_writes);
    run("scripts", scripts);
    run("expiry", expiry);
    run("eviction", eviction);
    run("limits", limits);
    run("pops", blocking_pops);
    run("feeds", feeds);
    run("tracking", tracking);
    run("listings", listings);
    run("prefix", new_prefix);
}

fn reads_and_writes(probe: &mut Probe<'_>) {
    probe.expect("SET org:eu:{} 1", "+OK");
    probe.expect("MULTI", "+OK");
    probe.expect("INCR org:eu:{}", "+QUEUED");
    probe.expect("INCR spare:{}", "+QUEUED");
    probe.expect("EXEC", "*2|:2|:1");
    probe.expect("GET org:eu:{}", "$1|2");
    probe.expect("INFO", "connected_clients");
}

fn scripts(probe: &mut Probe<'_>) {
    probe.expect(
        "EVAL \"return redis.call('INCR', KEYS[1])\" 1 org:eu:{}",
        ":1",
    );
    probe.expect("FCALL bump 1 org:eu:{}", ":2");
    let name = probe
        .call("SCRIPT LOAD \"return '{}'\"")
        .replace("$40|", "");
    probe.expect(&format!("EVALSHA {name} 1 org:eu:k"), "|{}");
}

fn expiry(probe: &mut Probe<'_>) {
    // Only members get every event if the leader changes.
    let mut subscriber = probe.cluster.lines(probe.node.min(MEMBERS[1]));
    subscriber.call("SUBSCRIBE __keyevent@0__:expired");
    probe.expect("SET org:eu:{} 1 PX 20", "+OK");
    while !subscriber.read().ends_with(&probe.tag) {}
}

fn eviction(probe: &mut Probe<'_>) {
    probe.expect("SETRANGE org:eu:cache:{} 20000 x", ":20001");
    probe.await_reply("EXISTS org:eu:cache:{}", ":0");
    probe.expect("SETRANGE org:eu:{} 2000000 x", ":2000001");
    probe.expect("EXPIRE org:eu:{} 3600", ":1");
    let cluster = probe.cluster;
    let set_limit = |limit| {
        let line = format!("CONFIG SET maxmemory-policy volatile-lru maxmemory {limit}");
        for node in MEMBERS {
            cluster.lines(node).expect_texts(&[(&line, "+OK")]);
        }
    };
    set_limit("1500kb");
    probe.await_reply("EXISTS org:eu:{}", ":0");
    set_limit("0");
}

fn limits(probe: &mut Probe<'_>) {
    probe.expect("SETRANGE org:eu:quota:large 20000 x", ":20001");
    probe.await_reply("SET org:eu:quota:small 1", "MAXMEMORY of prefix");
    probe.expect("DEL org:eu:quota:large", ":1");
    probe.await_reply("SET org:eu:quota:small 1", "+OK");
    probe.expect("INFO limits", "maxops=100,delayed_requests=");
    wait_until("requests are delayed", || {
        probe.client.send(&["GET org:eu:rate:k"; 15].join("\n"));
        (0..15).for_each(|_| assert_eq!(probe.client.read(), "$-1"));
        !probe
            .call("INFO limits")
            .contains("maxops=100,delayed_requests=0,")
    })
    .unwrap();
}

fn blocking_pops(probe: &mut Probe<'_>) {
    let mut waiter = probe.second_client();
    let id = waiter.call("CLIENT ID").replace(':', "");
    waiter.send(&probe.tagged("BLPOP org:eu:{} 0"));
    probe.await_reply(&format!("CLIENT LIST ID {id}"), "flags=b");
    probe.expect("RPUSH org:eu:{} job", ":1");
    assert!(waiter.read().ends_with("|job"));
    probe.expect("BLPOP org:eu:{} 0.01", "*-1");
}

fn feeds(probe: &mut Probe<'_>) {
    probe.expect("SET org:eu:doc:{} 1", "+OK");
    probe.expect("XREVRANGE org:eu:changes + - COUNT 1", "org:eu:doc:{}");
}

fn tracking(probe: &mut Probe<'_>) {
    let mut cache = probe.second_client().resp3();
    assert_eq!(cache.call("CLIENT TRACKING ON"), "+OK");
    cache.send(&probe.tagged("GET org:eu:{}"));
    while cache.read() != "_" {}
    probe.expect("SET org:eu:{} 1", "+OK");
    assert!(cache.read().starts_with(">2|$10|invalidate"));
}

fn listings(probe: &mut Probe<'_>) {
    probe.expect("MSET org:eu:{}:a 1 org:eu:{}:b 1", "+OK");
    probe.expect("KEYS org:eu:{}:*", "*2|");
    let (mut cursor, mut found) = ("0".to_owned(), BTreeSet::new());
    loop {
        let reply = probe.call(&format!("SCAN {cursor} MATCH org:eu:*"));
        assert!(reply.starts_with("*2|"), "{reply}");
        found.extend(
            reply
                .split('|')
                .filter(|it| it.contains(&probe.tag))
                .map(String::from),
        );
        cursor = reply.split('|').nth(2).unwrap().to_owned();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(found.len(), 2, "{found:?}");
}

fn new_prefix(probe: &mut Probe<'_>) {
    probe.expect("SET org:eu:{}:n 1", "+OK");
    probe.expect("PREFIX CREATE org:eu:{}: GROUP spare", "+OK");
    probe.await_reply("PREFIX OWNER org:eu:{}:n", "|spare|");
    probe.expect("INCR org:eu:{}:n", ":2");
}
