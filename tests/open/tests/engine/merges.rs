//! What becomes of writes that were made apart.

use std::sync::Arc;

use bailiwick_ids::Level;
use bailiwick_open::{Conflicts, Listing, command_names};
use bailiwick_open_simulator::config;

use crate::{cut_off, pass, run, started, words};

/// Before the cut | on one side | later on the other | after healing | its reply.
const CASES: &str = "\
SET k 0 | SET k a | SET k b | GET k | b
SET k 0 | SET k a | DEL k | GET k | a
SET k 10 | INCRBY k 5 | DECR k | GET k | 14
INCRBY k 10 | INCR k | DEL k | GET k | 1
INCRBY k 10 | INCR k | SET k 100 | GET k | 101
SADD k a b | SADD k a | SREM k a b | SMEMBERS k | a
SADD k a | SADD k b | DEL k | SMEMBERS k | b
HSET k a 1 | HSET k b 2 | HINCRBY k a 2 | HGETALL k | a 3 b 2
HINCRBY k a 7 | HINCRBY k a 1 | HDEL k a | HGETALL k | a 1
ZADD k 1 a | ZINCRBY k 0.5 a | ZINCRBY k 2 a | ZSCORE k a | ,3.5
ZADD k 1 a | ZADD k 9 a 5 b | ZADD k 2 a | ZRANGE k 0 -1 | a b
DEL k | SADD k a | SET k b | TYPE k | +set
SET k a PX 200 | PEXPIRE k 9000 | GET k | GET k | a
SET k a PX 200 | PERSIST k | PEXPIRE k 50 | TTL k | :-1
SET k a | SET k b | PEXPIRE k 50 | GET k | b
SADD k a | PEXPIRE k 1 | SADD k b | SMEMBERS k | b
SADD k a | PEXPIRE k 100 | SADD k b | EXISTS k | :0
INCRBY k 100 | PEXPIRE k 1 | INCR k | GET k | 1
INCRBY k 100 | PEXPIRE k 9000 | INCR k | GET k | 101";

#[test]
fn each_type_merges_as_documented() {
    for case in CASES.lines() {
        let parts: Vec<&str> = case.split(" | ").collect();
        let cluster = &mut started(3, config(3, 3, 1, 1));
        run(cluster, 0, parts[0]);
        cut_off(cluster, 0);
        run(cluster, 0, parts[1]);
        run(cluster, 1, parts[2]);
        pass(cluster, 500);
        cluster.heal();
        pass(cluster, 500);
        (0..3).for_each(|node| assert_eq!(run(cluster, node, parts[3]), parts[4], "{case}"));
    }
}

/// Before the cut, on the side that misses the expiry | its next write | after healing | its reply.
const AFTER_EXPIRY: &str = "\
INCRBY k 100 | INCR k | GET k | 1
HINCRBY k f 100 | HINCRBY k f 1 | HGET k f | 1
ZINCRBY k 100 m | ZINCRBY k 1 m | ZSCORE k m | ,1";

#[test]
fn an_expired_counter_does_not_come_back_with_a_later_increment() {
    for (case, is_read_early) in AFTER_EXPIRY
        .lines()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let parts: Vec<&str> = case.split(" | ").collect();
        let cluster = &mut started(3, config(3, 3, 1, 1));
        run(cluster, 0, parts[0]);
        cut_off(cluster, 0);
        run(cluster, 1, "PEXPIRE k 50");
        pass(cluster, 200);
        run(cluster, 0, parts[1]);
        if is_read_early {
            // The writer hears of the expiry and acts on it before its own hint has left.
            cluster.engine(0).set_limits(300, 1);
            run(cluster, 0, &format!("SET a {:04000}", 0));
        }
        cluster.heal();
        for _ in 0..if is_read_early { 10 } else { 0 } {
            run(cluster, 0, parts[2]);
        }
        cluster.engine(0).set_limits(300, 1 << 20);
        pass(cluster, 1000);
        (0..3).for_each(|node| assert_eq!(run(cluster, node, parts[2]), parts[3], "{case}"));
    }
}

#[test]
fn a_counter_keeps_its_total_if_its_life_was_extended_apart() {
    let cluster = &mut started(3, config(3, 3, 1, 1));
    run(cluster, 0, "INCRBY k 100");
    run(cluster, 0, "PEXPIRE k 200");
    cut_off(cluster, 0);
    run(cluster, 0, "PEXPIRE k 60000");
    pass(cluster, 400);
    cluster.heal();
    cluster.step();
    assert_eq!(run(cluster, 0, "INCR k"), ":101");
    pass(cluster, 500);
    (0..3).for_each(|node| assert_eq!(run(cluster, node, "GET k"), "101"));
}

#[test]
fn a_conflict_is_shown_and_resolved_with_its_context() {
    let cluster = &mut started(3, config(3, 3, 1, 1));
    cluster.reconfigure(|config| config.conflicts = Conflicts::Error);
    for node in 0..3 {
        cut_off(cluster, node);
        run(cluster, node, &format!("SET k v{node}"));
    }
    cluster.heal();
    pass(cluster, 500);
    assert!(run(cluster, 0, "GET k").contains("VERSIONS"));
    let export = Listing::Export {
        ranges: 0..usize::MAX,
        rule: Conflicts::Error,
        known: Arc::default(),
    };
    assert!(
        words(&cluster.call(0, |it, ticket| it.list(ticket, export))).starts_with("-CONFLICT 'k'")
    );
    let versions = run(cluster, 1, "VERSIONS k");
    let words: Vec<&str> = versions.split(' ').collect();
    assert_eq!(
        [words[0], words[2], words[4], words[8]],
        ["v2", ":2", "v1", "v0"]
    );
    assert_eq!(words[3], "f62fcb21", "the CRC-32C of v2");
    assert!(
        run(cluster, 2, &format!("SET other x CONTEXT {}", words[12]))
            .starts_with("-ERR invalid context")
    );
    assert_eq!(
        run(cluster, 2, &format!("SET k merged CONTEXT {}", words[12])),
        "+OK"
    );
    assert_eq!(run(cluster, 2, "GET k"), "merged");
}

/// The write that the client sees | the one that it misses | a read after the delete | its reply.
const UNSEEN_WRITES: &str = "\
SET k a | SET k b | GET k | b
SET k a EX 900 | SET k b | TTL k | :-1
INCRBY k 10 | INCR k | GET k | 1
SET k 1 EXAT 4000000000 | INCR k | EXPIRETIME k | :4000000000
SADD k a b | SADD k c | SMEMBERS k | c
HSET k a 1 b 2 | HSET k b 3 | HGETALL k | b 3
ZADD k 1 a | ZADD k 2 b | ZRANGE k 0 -1 | b";

#[test]
fn a_delete_with_a_context_keeps_what_the_client_has_not_seen() {
    let delex =
        |versions: String| format!("DELEX k CONTEXT {}", versions.rsplit(' ').next().unwrap());
    for (case, node) in UNSEEN_WRITES
        .lines()
        .flat_map(|it| [(it, 0), (it, 1), (it, 3)])
    {
        let parts: Vec<&str> = case.split(" | ").collect();
        let cluster = &mut started(4, config(3, 3, 2, 2));
        run(cluster, 0, parts[0]);
        let stale = delex(run(cluster, 2, "VERSIONS k"));
        run(cluster, 0, parts[1]);
        for _ in 0..2 {
            assert_eq!(run(cluster, node, &stale), ":0", "{case}");
            assert_eq!(run(cluster, 2, parts[2]), parts[3], "{case}");
        }
        let current = delex(run(cluster, 2, "VERSIONS k"));
        assert_eq!(run(cluster, node, &current), ":1", "{case}");
        assert_eq!(run(cluster, node, &current), ":0", "{case}");
        assert!(
            cluster.run_until(|it| it.engines().all(|it| it.memory_bytes() == 0)),
            "{case}"
        );
    }
}

#[test]
fn a_delete_with_a_context_is_not_forwarded_to_an_older_build() {
    let cluster = &mut started(2, config(1, 1, 1, 1));
    cluster.engine(1).set_link(0, Some(Level::V7));
    let reply = run(cluster, 1, "DELEX k CONTEXT 00");
    assert!(reply.contains("too old"), "{reply}");
}

#[test]
fn other_commands_name_a_reason_and_do_nothing() {
    let cluster = &mut started(1, config(1, 1, 1, 1));
    for (command, reason) in [
        ("LPUSH k a", "one order"),
        ("SET k a NX", "two nodes"),
        ("DELEX k IFEQ a", "two nodes"),
        ("DELEX k CONTEXT", "not available"),
        ("DELEX k CONTEXT 00", "invalid context"),
        ("OBJECT ENCODING k", "no rule"),
        ("open.import k", "unknown command"),
    ] {
        assert!(run(cluster, 0, command).contains(reason), "{command}");
    }
    assert_eq!(cluster.engine(0).digest(0, b"k"), 0);
}

#[test]
fn the_documentation_has_every_command() {
    let page = include_str!("../../../../docs/reference/open-commands.md");
    for name in command_names() {
        assert!(
            page.contains(&format!("`{}`", name.to_uppercase())),
            "{name}"
        );
    }
}
