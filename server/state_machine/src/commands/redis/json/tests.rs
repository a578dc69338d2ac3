//! The replies of Redis, and what only a replicated server has to get right.

use bailiwick_frame::Protocol;
use bailiwick_ids::Level;

use crate::commands::testing::{Fixture, check, run};
use crate::commands::{CommandError, events};
use crate::upstream::put_command;

#[test]
fn replies_are_those_of_redis() {
    let mut fixture = Fixture::default();
    for line in include_str!("recorded.txt").lines().skip(1) {
        match line {
            "HELLO 3" => fixture.protocol = Protocol::Resp3,
            _ => check(&mut fixture, &[line.split_once(" => ").unwrap()]),
        }
    }
}

#[test]
fn members_keep_their_order_and_a_refused_write_changes_nothing() {
    check(
        &mut Fixture::default(),
        &[
            (
                r#"JSON.SET k $ '{"a":1,"b":9223372036854775807,"c":3}'"#,
                "+OK",
            ),
            ("JSON.DEL k $.a", "1"),
            ("JSON.OBJKEYS k", r#"["b" "c"]"#),
            ("JSON.NUMINCRBY k $.* 1", "-ERR numeric overflow"),
            ("JSON.GET k c", r#""3""#),
            ("JSON.SET new $ {}", "+OK"),
            // As in Redis, the last path leads nowhere in the old document.
            ("JSON.MSET new $.a {} new $.b 1 new $.a.c 2", "+OK"),
            ("JSON.DEBUG MEMORY new $.*", "[2 1]"),
        ],
    );
}

#[test]
fn what_a_request_does_not_carry_is_claimed() {
    let mut fixture = Fixture::default();
    let arrays = format!("{:?}", [[0]; 100]).replace(' ', "");
    run(&mut fixture, &format!("JSON.SET k $ {arrays}"));
    fixture.growth_left = 1000;
    for command in ["SET", "MSET", "MERGE", "ARRAPPEND"] {
        let reply = run(&mut fixture, &format!("JSON.{command} k $[*] {arrays}"));
        assert_eq!(reply, format!("-{}", CommandError::NoRoom));
    }
    check(
        &mut fixture,
        &[
            ("JSON.GET k", &format!("{arrays:?}")),
            ("JSON.SET k $[*] 12345678", "+OK"),
        ],
    );
    assert!((500..600).contains(&fixture.growth_left));
    fixture.growth_left = 0;
    check(
        &mut fixture,
        &[(&format!("JSON.SET k $[0] {arrays}"), "+OK")],
    );
}

#[test]
fn a_reply_that_is_too_much_work_is_one_error() {
    let mut fixture = Fixture::default();
    run(
        &mut fixture,
        &format!("JSON.SET k $ '[[\"{}\"]]'", "x".repeat(60_000)),
    );
    let path = format!("${0:?}{0:?}", [0; 30]).replace(' ', "");
    for command in ["GET", "MGET", "RESP"] {
        let reply = run(&mut fixture, &format!("JSON.{command} k {path}"));
        assert!(reply.starts_with("-ERR the path takes too much work"));
    }
}

#[test]
fn writes_have_events_and_reach_redis_replicas_as_they_are_if_that_is_safe() {
    let mut fixture = Fixture::default();
    fixture.counters.key_changes.switch_on();
    for (line, expected, effect) in [
        ("JSON.SET k $ [1,2,3,4]", "new json.set", "JSON.SET"),
        ("JSON.TOGGLE k $[0]", "", ""),
        ("JSON.FORGET k $[0]", "json.del", "JSON.FORGET"),
        ("JSON.DEL k $[0,0]", "json.del", "RESTORE"),
        ("JSON.MERGE k $[0] 5", "json.merge", "JSON.SET"),
        ("JSON.DEL k", "json.del del", "JSON.DEL"),
    ] {
        fixture.counters.effects.switch_on(true);
        run(&mut fixture, line);
        let changes = fixture.counters.key_changes.take();
        let names = changes.iter().flat_map(events::of).map(|it| it.1);
        assert_eq!(Vec::from_iter(names).join(" ").trim(), expected, "{line}");
        let effects = fixture.counters.effects.take().bytes;
        assert_eq!(
            String::from_utf8_lossy(&effects)
                .lines()
                .nth(2)
                .unwrap_or(""),
            effect
        );
    }
}

#[test]
fn no_document_is_restored_while_members_may_lack_the_type() {
    let mut fixture = Fixture::default();
    run(&mut fixture, "JSON.SET k $ [1.0]");
    let restore = format!("RESTORE copy 0 {}", run(&mut fixture, "DUMP k"));
    for (level, reply) in [
        (Level::V5, "-ERR Bad data format"),
        (Level::V6, "-ERR Bad data format"),
        (Level::V7, "+OK"),
    ] {
        fixture.level = level;
        check(&mut fixture, &[(&restore, reply)]);
    }
    check(&mut fixture, &[("JSON.GET copy", r#""[1.0]""#)]);
}

#[test]
fn the_work_of_a_path_counts_as_steps_of_a_script() {
    let mut fixture = Fixture::default();
    run(
        &mut fixture,
        &format!("JSON.SET k $ {}{}", "[".repeat(40), "]".repeat(40)),
    );
    for command in ["GET", "DEL", "MGET", "TYPE"] {
        let call = format!("redis.pcall('JSON.{command}', 'k', '$..*..*..*..*..*..*..x')");
        check(
            &mut fixture,
            &[(&format!("EVAL \"{call} return os.clock() > 0.03\" 0"), "1")],
        );
    }
}

#[test]
fn a_followed_master_makes_no_key_that_members_may_not_know() {
    let mut batch = Vec::new();
    put_command(&mut batch, 0, [&b"JSON.SET"[..], b"document", b"$", b"1"]);
    put_command(&mut batch, 0, [&b"BF.ADD"[..], b"filter", b"x"]);
    let batch: String = batch.iter().map(|it| format!("\\x{it:02x}")).collect();
    for (level, keys, failed) in [(Level::V6, "0", 2), (Level::V7, "2", 0)] {
        let mut fixture = Fixture {
            level,
            ..Fixture::default()
        };
        run(&mut fixture, &format!(r#"_FOLLOW 0 1 "\x00" "" "{batch}""#));
        assert_eq!(fixture.upstream.receipt.failed, failed);
        check(&mut fixture, &[("EXISTS document filter", keys)]);
    }
}

#[test]
fn a_replica_gets_only_the_value_at_a_path_of_names_and_indexes() {
    let mut fixture = Fixture::default();
    run(&mut fixture, r#"JSON.SET k $ '{"a":[3,4,[5]]}'"#);
    for (line, expected) in [
        ("JSON.NUMPOWBY k .a[0] 2", "JSON.SET k .a[0] 9"),
        ("JSON.CLEAR k .a[1]", "JSON.SET k .a[1] 0"),
        ("JSON.CLEAR k .a[-1]", "JSON.SET k .a[-1] []"),
        ("JSON.NUMPOWBY k .a[*] 2", "RESTORE k"),
    ] {
        fixture.counters.effects.switch_on(true);
        run(&mut fixture, line);
        let effects = fixture.counters.effects.take();
        let text = String::from_utf8_lossy(&effects.bytes);
        let words = Vec::from_iter(text.lines().skip(2).step_by(2));
        assert!(words.join(" ").starts_with(expected), "{line}: {words:?}");
    }
}
