//! Tests of the stream commands, with a clock that stands still where replies contain times.

use bailiwick_frame::Protocol;
use bailiwick_ids::Level;

use crate::commands::testing::*;

#[test]
fn an_automatic_id_is_the_time_of_the_log() {
    let mut fixture = Fixture::default();
    check(
        &mut fixture,
        &[
            ("XADD s * a 1", "\"1700000000123-0\""),
            ("XADD s * a 1", "\"1700000000123-1\""),
            ("XADD s 1700000000123-* a 1", "\"1700000000123-2\""),
            ("XADD s 1800000000000-5 a 1", "\"1800000000000-5\""),
            ("XADD s * a 1", "\"1800000000000-6\""),
            (
                "XADD s 1800000000000 a 1",
                "-ERR The ID specified in XADD is equal or smaller than the target stream top item",
            ),
            ("XADD none NOMKSTREAM * a 1", "nil"),
            ("XLEN s", "5"),
            ("TYPE s", "+stream"),
            ("OBJECT ENCODING s", "\"stream\""),
        ],
    );
}

#[test]
fn deliveries_are_dated_by_the_log() {
    let mut fixture = Fixture::default();
    check(
        &mut fixture,
        &[
            ("XGROUP CREATE s g $ MKSTREAM", "+OK"),
            ("XADD s 1-0 a 1", "\"1-0\""),
            ("XADD s 2-0 b 2", "\"2-0\""),
            (
                "XREADGROUP GROUP g c COUNT 1 STREAMS s >",
                "[[\"s\" [[\"1-0\" [\"a\" \"1\"]]]]]",
            ),
        ],
    );
    fixture.now_ms += 500;
    check(
        &mut fixture,
        &[
            ("XPENDING s g - + 10", "[[\"1-0\" \"c\" 500 1]]"),
            ("XPENDING s g IDLE 501 - + 10", "[]"),
            ("XPENDING s g", "[1 \"1-0\" \"1-0\" [[\"c\" \"1\"]]]"),
            (
                "XINFO CONSUMERS s g",
                "[[\"name\" \"c\" \"pending\" 1 \"idle\" 500 \"inactive\" 500]]",
            ),
            ("XGROUP CREATECONSUMER s g d", "1"),
            ("XAUTOCLAIM s g d 501 0", "[\"0-0\" [] []]"),
            (
                "XAUTOCLAIM s g d 500 0",
                "[\"0-0\" [[\"1-0\" [\"a\" \"1\"]]] []]",
            ),
            ("XPENDING s g - + 10 d", "[[\"1-0\" \"d\" 0 2]]"),
            ("XPENDING s g - + 10 c", "[]"),
            ("XCLAIM s g c 0 1-0 IDLE 70 JUSTID", "[\"1-0\"]"),
            ("XPENDING s g - + 10", "[[\"1-0\" \"c\" 70 2]]"),
            (
                "XREADGROUP GROUP g c STREAMS s 0",
                "[[\"s\" [[\"1-0\" [\"a\" \"1\"]]]]]",
            ),
            ("XPENDING s g - + 10", "[[\"1-0\" \"c\" 0 3]]"),
            ("XDEL s 1-0", "1"),
            (
                "XREADGROUP GROUP g c STREAMS s 0",
                "[[\"s\" [[\"1-0\" nil]]]]",
            ),
            ("XAUTOCLAIM s g d 0 0", "[\"0-0\" [] [\"1-0\"]]"),
            ("XACK s g 1-0", "0"),
            ("XGROUP DELCONSUMER s g c", "0"),
        ],
    );
}

#[test]
fn a_stream_is_described_as_redis_7_2_does() {
    let mut fixture = Fixture {
        protocol: Protocol::Resp3,
        ..Fixture::default()
    };
    for line in [
        "XADD s 1-0 a 1",
        "XADD s 2-0 a 2",
        "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c COUNT 1 STREAMS s >",
        "XGROUP CREATECONSUMER s g idle",
    ] {
        run(&mut fixture, line);
    }
    fixture.now_ms += 7;
    let head = "\"length\" 2 \"radix-tree-keys\" 1 \"radix-tree-nodes\" 2 \"last-generated-id\" \
                \"2-0\" \"max-deleted-entry-id\" \"0-0\" \"entries-added\" 2 \
                \"recorded-first-entry-id\" \"1-0\"";
    assert_eq!(
        run(&mut fixture, "XINFO STREAM s"),
        format!(
            "{{{head} \"groups\" 1 \"first-entry\" [\"1-0\" [\"a\" \"1\"]] \"last-entry\" [\"2-0\" \
             [\"a\" \"2\"]]}}"
        )
    );
    assert_eq!(
        run(&mut fixture, "XINFO STREAM s FULL COUNT 1"),
        format!(
            "{{{head} \"entries\" [[\"1-0\" [\"a\" \"1\"]]] \"groups\" [{{\"name\" \"g\" \
             \"last-delivered-id\" \"1-0\" \"entries-read\" 1 \"lag\" 1 \"pel-count\" 1 \
             \"pending\" [[\"1-0\" \"c\" 1700000000123 1]] \"consumers\" [{{\"name\" \"c\" \
             \"seen-time\" 1700000000123 \"active-time\" 1700000000123 \"pel-count\" 1 \"pending\" \
             [[\"1-0\" 1700000000123 1]]}} {{\"name\" \"idle\" \"seen-time\" 1700000000123 \
             \"active-time\" -1 \"pel-count\" 0 \"pending\" []}}]}}]}}"
        )
    );
    assert_eq!(
        run(&mut fixture, "XINFO CONSUMERS s g"),
        "[{\"name\" \"c\" \"pending\" 1 \"idle\" 7 \"inactive\" 7} {\"name\" \"idle\" \"pending\" 0 \
         \"idle\" 7 \"inactive\" -1}]"
    );
}

#[test]
fn reading_is_a_map_in_the_third_protocol_and_block_is_checked() {
    let mut fixture = Fixture {
        protocol: Protocol::Resp3,
        ..Fixture::default()
    };
    check(
        &mut fixture,
        &[
            ("XADD s 1-0 a 1", "\"1-0\""),
            ("XREAD STREAMS s t 0 0", "{\"s\" [[\"1-0\" [\"a\" \"1\"]]]}"),
            ("XREAD BLOCK 0 STREAMS s $", "nil"),
            ("XREAD BLOCK -1 STREAMS s $", "-ERR timeout is negative"),
            (
                "XREAD BLOCK 1.5 STREAMS s $",
                "-ERR timeout is not an integer or out of range",
            ),
            (
                "XREAD BLOCK 9223372036854775807 STREAMS s $",
                "-ERR timeout is out of range",
            ),
            (
                "XREAD STREAMS s t 0",
                "-ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must \
                 be specified.",
            ),
            (
                "XREADGROUP GROUP g c BLOCK 5 STREAMS s >",
                "-NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option",
            ),
        ],
    );
}

#[test]
fn an_empty_stream_stays_until_it_is_deleted() {
    let mut fixture = Fixture::default();
    check(
        &mut fixture,
        &[
            ("XADD s 5-0 a 1", "\"5-0\""),
            ("XTRIM s MAXLEN 0", "1"),
            ("EXISTS s", "1"),
            ("XLEN s", "0"),
            (
                "XADD s 5-0 a 1",
                "-ERR The ID specified in XADD is equal or smaller than the target stream top item",
            ),
            ("COPY s t", "1"),
            ("RENAME t u", "+OK"),
            ("XADD u 6 a 1", "\"6-0\""),
            ("XLEN s", "0"),
            ("DEL s", "1"),
            ("XADD s 1-0 a 1", "\"1-0\""),
        ],
    );
}

/// Five entries; the group g has read three of them, and h two.
fn read_by_two_groups() -> Fixture {
    let mut fixture = Fixture::default();
    for id in 1..=5 {
        run(&mut fixture, &format!("XADD s {id} a b"));
    }
    for (group, count) in [("g", 3), ("h", 2)] {
        run(&mut fixture, &format!("XGROUP CREATE s {group} 0"));
        run(
            &mut fixture,
            &format!("XREADGROUP GROUP {group} c COUNT {count} STREAMS s >"),
        );
    }
    fixture
}

#[test]
fn deleting_and_trimming_can_regard_groups() {
    check(
        &mut read_by_two_groups(),
        &[
            ("XACKDEL s g ACKED IDS 3 2 3 4", "[2 2 -1]"),
            ("XTRIM s MAXLEN 0 ACKED", "0"),
            ("XACK s h 2", "1"),
            ("XTRIM s MAXLEN 0 ACKED", "1"),
            ("XDELEX s IDS 2 2 4", "[-1 1]"),
            ("XADD s DELREF MAXLEN 2 6 a b", "\"6-0\""),
            ("XPENDING s h - + 9", "[]"),
            ("XDELEX s ACKED DELREF IDS 1 5", "-ERR syntax error"),
            ("XDELEX none IDS 1 x", "[-1]"),
            ("XREAD STREAMS s +", r#"[["s" [["6-0" ["a" "b"]]]]]"#),
        ],
    );
}

#[test]
fn idle_entries_come_before_new_ones_and_the_longest_idle_first() {
    let mut fixture = read_by_two_groups();
    fixture.now_ms += 10;
    let line = "XREADGROUP GROUP h d COUNT 3 CLAIM 10 STREAMS s >";
    check(
        &mut fixture,
        &[
            ("XCLAIM s h c 0 2 IDLE 50 JUSTID", r#"["2-0"]"#),
            (
                line,
                r#"[["s" [["2-0" ["a" "b"] 50 1] ["1-0" ["a" "b"] 10 1] ["3-0" ["a" "b"] 0 0]]]]"#,
            ),
            ("XPENDING s h - + 9 c", "[]"),
        ],
    );
    let words = bailiwick_frame::RequestBuf::of(line.split(' ').map(str::as_bytes));
    let command = crate::commands::lookup(words.get(0)).unwrap();
    assert!(command.keys.indexes(words.get(0)).eq([9]));
    assert!(
        command
            .keys
            .are_hidden_at(bailiwick_ids::Level::V5, words.get(0))
    );
}

#[test]
fn the_released_level_lacks_the_options_of_redis_8() {
    let mut fixture = read_by_two_groups();
    fixture.level = bailiwick_ids::Level::V5;
    for line in [
        "XTRIM s MAXLEN 0 DELREF",
        "XADD s KEEPREF 9 a b",
        "XREAD STREAMS s +",
        "XREADGROUP GROUP g c CLAIM 0 STREAMS s >",
    ] {
        assert!(run(&mut fixture, line).starts_with("-ERR"), "{line}");
    }
}

/// Returns `entries-read` and `lag` of the first group.
fn progress(fixture: &mut Fixture) -> String {
    let info = run(fixture, "XINFO GROUPS s");
    let (_, progress) = info.split_once("\"entries-read\" ").unwrap();
    progress.replace("\"lag\" ", "").replace(']', "")
}

#[test]
fn the_lag_leaves_out_entries_that_were_trimmed_unread() {
    let read = "XREADGROUP GROUP g c STREAMS s >";
    for (level, expected) in [
        (Level::V6, ["1 20", "4 17", "99 -78"]),
        (Level::V7, ["1 3", "21 0", "21 0"]),
    ] {
        let mut fixture = Fixture {
            level,
            ..Fixture::default()
        };
        for line in ["XGROUP CREATE s g $ MKSTREAM", "XADD s * f v", read] {
            run(&mut fixture, line);
        }
        for _ in 0..20 {
            run(&mut fixture, "XADD s MAXLEN 3 * f v");
        }
        let lines = ["XLEN s", read, "XGROUP SETID s g $ ENTRIESREAD 99"];
        let seen = lines.map(|line| {
            run(&mut fixture, line);
            progress(&mut fixture)
        });
        assert_eq!(seen, expected);
        // A counter that an earlier level has left behind.
        run(&mut fixture, "XGROUP SETID s g $ ENTRIESREAD 4");
        fixture.level = Level::V7;
        assert_eq!(progress(&mut fixture), "4 0");
    }
}

#[test]
fn a_recheck_waits_for_the_first_entry_that_still_exists() {
    for (level, expected) in [(Level::V6, "70"), (Level::V7, "100")] {
        let mut fixture = Fixture {
            level,
            ..Fixture::default()
        };
        run(&mut fixture, "XGROUP CREATE s g $ MKSTREAM");
        for line in ["XADD s 1 f v", "XADD s 2 f v"] {
            fixture.now_ms += 30;
            run(&mut fixture, line);
            run(&mut fixture, "XREADGROUP GROUP g c STREAMS s >");
        }
        let recheck = "_RECHECK GROUP g c CLAIM 100 STREAMS s >";
        check(
            &mut fixture,
            &[(recheck, "70"), ("XDEL s 1", "1"), (recheck, expected)],
        );
    }
}

#[test]
fn a_dump_keeps_when_consumers_were_last_active() {
    let mut fixture = Fixture::default();
    for line in [
        "XGROUP CREATE s g $ MKSTREAM",
        "XGROUP CREATECONSUMER s g never",
        "XADD s 1 f v",
        "XREADGROUP GROUP g c STREAMS s >",
        "XREADGROUP GROUP g c STREAMS s >",
        r#"EVAL "redis.call('restore', 't', 0, redis.call('dump', 's'))" 0"#,
    ] {
        run(&mut fixture, line);
        fixture.now_ms += 10;
    }
    let copy = run(&mut fixture, "XINFO CONSUMERS t g");
    assert!(copy.contains(r#""idle" 20 "inactive" 30"#), "{copy}");
    assert_eq!(copy, run(&mut fixture, "XINFO CONSUMERS s g"));
}

#[test]
fn records_of_producers_take_memory_until_they_expire() {
    let mut fixture = Fixture::default();
    let add = format!("XADD s IDMP p {} * f v", "i".repeat(9000));
    let bytes = |fixture: &mut Fixture| run(fixture, "MEMORY USAGE s").parse::<u64>().unwrap();
    run(&mut fixture, "_SETTHRESHOLDS stream-idmp-duration 2");
    let original = run(&mut fixture, &add);
    fixture.now_ms += 1999;
    assert_eq!(run(&mut fixture, &add), original);
    fixture.now_ms += 1;
    let info = run(&mut fixture, "XINFO STREAM s");
    assert!(
        info.contains(r#""pids-tracked" 0 "iids-tracked" 0"#),
        "{info}"
    );
    assert_ne!(run(&mut fixture, &add), original);
    assert!(bytes(&mut fixture) > 9000);
    fixture.now_ms += 2000;
    run(&mut fixture, "XADD s * f v");
    assert!(bytes(&mut fixture) < 9000);

    run(&mut fixture, &add);
    for (elapsed_ms, is_kept) in [(1999, true), (1, false)] {
        fixture.now_ms += elapsed_ms;
        assert_eq!(run(&mut fixture, "_EXPIRERECORDS s"), "+OK");
        assert_eq!(bytes(&mut fixture) > 9000, is_kept);
    }
}

#[test]
fn unused_fields_of_xinfo_are_shown_only_if_asked_for() {
    let mut fixture = Fixture::default();
    run(&mut fixture, "XGROUP CREATE s g $ MKSTREAM");
    for is_shown in [false, true] {
        let info = run(&mut fixture, "XINFO STREAM s FULL");
        for field in [r#""idmp-maxsize" 100"#, r#""nacked-count" 0"#] {
            assert_eq!(info.contains(field), is_shown, "{info}");
        }
        run(&mut fixture, "_SETTHRESHOLDS stream-info-fields 1");
    }
}
