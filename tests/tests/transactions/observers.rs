//! What Redis replicas, subscribers and clients with caches see of transactions.

use bailiwick_harness::cluster::{Cluster, Options};
use bailiwick_harness::lines::Lines;
use bailiwick_harness::server::{Launch, wait_until};

use super::{exec, expect_all};
use crate::way_out::replica_of;

/// One node, whose groups `a` and `b` own `a:` and `b:`.
fn three_groups() -> Cluster {
    let mut options = Options::direct(1).with("--fsync", "never");
    for name in ["a", "b"] {
        options.tables += &format!(
            "\n[[group]]\nname = \"{name}\"\nnodes = [1]\n\
             [[prefix]]\nprefix = \"{name}:\"\ngroup = \"{name}\"\n"
        );
    }
    let cluster = Cluster::start(&options).unwrap();
    let client = &mut cluster.lines(1);
    for name in ["a", "b"] {
        let has_arrived = || {
            let info = client.call(&format!("PREFIX INFO {name}:"));
            info.contains(&format!("|group|$1|{name}|")) && info.contains("|handoff|$-1")
        };
        wait_until("the prefix has arrived", has_arrived).unwrap();
    }
    cluster
}

/// Runs a transaction that is aborted after a group has prepared its writes.
fn abort(client: &mut Lines, other: &mut Lines) {
    for watched in ["a:w", "b:w"] {
        assert_eq!(client.call(&format!("WATCH {watched}")), "+OK");
        assert_eq!(other.call(&format!("SET {watched} 1")), "+OK");
        let writes = ["SET a:never 1", "SET b:never 1", "SET never 1"];
        assert_eq!(exec(client, &writes), "*-1");
    }
}

#[test]
fn a_redis_replica_gets_each_part_in_one_transaction_before_wait_returns() {
    let cluster = three_groups();
    let replica = replica_of(cluster.address(1).port());
    let (client, reader) = (&mut cluster.lines(1), &mut replica.lines());
    let mut monitor = replica.lines();
    assert_eq!(monitor.call("MONITOR"), "+OK");
    abort(client, &mut cluster.lines(1));
    let steps = [
        "SET a:1 x",
        "RPUSH b:1 p q",
        "SET a:2 y PX 9999999",
        "LMOVE b:1 a:3 LEFT LEFT",
        "INCR b:2",
    ];
    assert_eq!(exec(client, &steps), "*5|+OK|:2|+OK|$1|p|:1");
    assert_eq!(client.call("WAIT 1 0"), ":1");
    assert_eq!(reader.call("ECHO end"), "$3|end");
    let lines = std::iter::repeat_with(|| monitor.read().to_lowercase());
    let stream = String::from_iter(lines.take_while(|it| !it.contains("\"echo\"")));
    let parts = stream.split("\"multi\"").skip(1).map(|part| {
        let part = part.split("\"exec\"").next().unwrap();
        ["\"a:", "\"b:"].map(|prefix| part.matches(prefix).count())
    });
    let mut parts = Vec::from_iter(parts);
    parts.sort_unstable();
    // Two phases send the list that was lent as one value, and a joint commit sends its two commands.
    assert!(
        matches!(parts[..], [[0, 2 | 3], [3, 0]]) && !stream.contains("never"),
        "{stream}"
    );
    let lists = [
        ("LRANGE a:3 0 -1", "*1|$1|p"),
        ("LRANGE b:1 0 -1", "*1|$1|q"),
    ];
    expect_all(reader, &lists);
    assert_eq!(
        reader.call("PEXPIRETIME a:2"),
        client.call("PEXPIRETIME a:2")
    );

    for round in 0..10 {
        client.send(&format!("MSET a:n {round} b:n {round} n {round}\nWAIT 1 0"));
        assert_eq!([client.read(), client.read()], ["+OK", ":1"]);
        assert_eq!(
            reader.call("MGET a:n b:n n"),
            format!("*3{}", format!("|$1|{round}").repeat(3))
        );
    }
}

/// Runs requests, and returns the events of each group in their order.
fn events_of(connect: impl Fn() -> Lines) -> [Vec<String>; 2] {
    let (client, mut subscriber) = (&mut connect(), connect());
    assert_eq!(client.call("CONFIG SET notify-keyspace-events KAn"), "+OK");
    subscriber.call("PSUBSCRIBE __keyspace@0__:*");
    abort(client, &mut connect());
    exec(
        client,
        &[
            "RPUSH a:l 1 2",
            "SET b:s 1 EX 1000",
            "INCR a:n",
            "INCR a:n",
            "SADD b:m 1",
        ],
    );
    let script =
        "redis.call('incr', KEYS[1]) redis.call('incr', 'b:found') redis.call('del', KEYS[1])";
    for line in [
        "MSET a:1 1 b:1 1 a:2 2",
        "RENAME a:1 b:2",
        "LMOVE a:l b:l LEFT LEFT",
        "LMOVE a:l b:l LEFT LEFT",
        "SMOVE b:m a:m 1",
        "COPY b:s a:s",
        "SUNIONSTORE b:u a:m b:m",
        &format!("EVAL \"{script}\" 1 a:t"),
        "DEL a:2 b:2 b:none",
        "SET a:end 1",
        "SET b:end 1",
    ] {
        let reply = client.call(line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
    let mut events = [Vec::new(), Vec::new()];
    while events.iter().any(|it| {
        it.last()
            .is_none_or(|it: &String| !it.ends_with(":end set"))
    }) {
        let message = subscriber.read();
        let words = Vec::from_iter(message.split('|'));
        let key = words[6].trim_start_matches("__keyspace@0__:");
        events[usize::from(key.starts_with("b:"))].push(format!("{key} {}", words[8]));
    }
    events
}

#[test]
fn each_group_has_the_events_of_redis_and_caches_are_invalidated() {
    let (cluster, redis) = (three_groups(), Launch::redis().unwrap().start().unwrap());
    assert_eq!(events_of(|| cluster.lines(1)), events_of(|| redis.lines()));

    let mut cache = cluster.lines(1).resp3();
    expect_all(
        &mut cache,
        &[("CLIENT TRACKING ON", "+OK"), ("MGET a:c b:c", "*2|_|_")],
    );
    assert_eq!(cluster.lines(1).call("MSET a:c 1 b:c 1"), "+OK");
    let mut pushes = [cache.read(), cache.read()];
    pushes.sort();
    assert_eq!(
        pushes,
        ["a:c", "b:c"].map(|key| format!(">2|$10|invalidate|*1|$3|{key}"))
    );
}
