//! Replies depend on the time that clients see, and lifetimes only on steady time.

use bailiwick_keyspace::{ClockOffset, FIELD_EXPIRY_MAX_MS};

use crate::commands::testing::{Fixture, check, run};
use crate::state::State;

/// In 2033, so that 60 years earlier is after 1970.
const UNIX_MS: i64 = 2_000_000_000_123;
const YEAR_MS: i64 = 365 * 86_400_000;
const OFFSETS: [i64; 6] = [1501, -1501, YEAR_MS, -YEAR_MS, 60 * YEAR_MS, -60 * YEAR_MS];

const SETUP: [&str; 6] = [
    "SET k 1 EX 100",
    "HSETEX h EX 100 FIELDS 1 f v",
    "XADD s 1-1 f v",
    "XGROUP CREATE s g 0",
    "XGROUP CREATECONSUMER s g inactive",
    "XREADGROUP GROUP g c STREAMS s >",
];

const DURATIONS: [&str; 7] = [
    "TTL k",
    "PTTL k",
    "OBJECT IDLETIME k",
    "HTTL h FIELDS 1 f",
    "HPTTL h FIELDS 1 f",
    "XPENDING s g - + 9",
    "XINFO CONSUMERS s g",
];

const TIMESTAMPS: [&str; 7] = [
    "EXPIRETIME k",
    "PEXPIRETIME k",
    "HEXPIRETIME h FIELDS 1 f",
    "HPEXPIRETIME h FIELDS 1 f",
    "XINFO STREAM s FULL",
    "DUMP h",
    "DUMP s",
];

const TIME: &str = "EVAL \"return redis.call('TIME')\" 0";

/// A fixture at [`UNIX_MS`], whose keys are two seconds old.
fn with_offset(offset: i64) -> Fixture {
    let mut fixture = Fixture {
        now_ms: UNIX_MS - offset - 2000,
        ..Fixture::default()
    };
    fixture.keyspace.clock_offset = ClockOffset(offset);
    for line in SETUP {
        assert!(!run(&mut fixture, line).starts_with('-'), "{line}");
    }
    fixture.now_ms += 2000;
    fixture
}

/// Runs the lines a second apart, and compares replies and resulting times with those at offset 0.
fn check_all_offsets(lines: &[&str]) {
    let replies = |offset| {
        let (mut fixture, mut replies) = (with_offset(offset), Vec::new());
        for line in lines {
            let all = [*line].into_iter().chain(DURATIONS).chain(TIMESTAMPS);
            replies.extend(all.map(|it| format!("{line}; {it}: {}", run(&mut fixture, it))));
            fixture.now_ms += 1000;
        }
        replies
    };
    let expected = replies(0);
    for offset in OFFSETS {
        for (reply, expected) in replies(offset).iter().zip(&expected) {
            assert_eq!(reply, expected, "offset {offset}");
        }
    }
}

#[test]
fn time_arguments_mean_the_same_at_any_offset() {
    let mut forms = Vec::from(
        [
            "SETEX k # 1",
            "PSETEX k # 1",
            "XCLAIM s g d 0 1-1 TIME #",
            "XCLAIM s g d 0 1-1 IDLE #",
        ]
        .map(String::from),
    );
    for name in ["EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT"] {
        forms.push(format!("{name} k #"));
        forms.push(format!("{name} k # GT"));
        forms.push(format!("H{name} h # FIELDS 1 f"));
    }
    for option in ["EX", "PX", "EXAT", "PXAT"] {
        for head in ["SET k 1", "GETEX k", "MSETEX 1 k 1", "INCREX k"] {
            forms.push(format!("{head} {option} #"));
        }
        forms.push(format!("HGETEX h {option} # FIELDS 1 f"));
        forms.push(format!("HSETEX h {option} # FIELDS 1 f v"));
    }
    for form in forms {
        for time in [-1, 0, 1, UNIX_MS / 1000 + 101, UNIX_MS, UNIX_MS + 1] {
            check_all_offsets(&[&form.replace('#', &time.to_string())]);
        }
    }
}

#[test]
fn streams_and_scripts_see_unix_time() {
    check_all_offsets(&[TIME, &TIME.replace("EVAL", "EVAL_RO"), "XADD s * f v"]);
    check_all_offsets(&[
        "XNACK s g FAIL IDS 1 1-1",
        "XREADGROUP GROUP g d CLAIM 0 STREAMS s >",
        "XREADGROUP GROUP g c CLAIM 0 STREAMS s >",
    ]);
    let add = "XADD s IDMP p m * f v";
    check_all_offsets(&[
        "XCFGSET s IDMP-DURATION 5",
        add,
        "XTRIM s MAXLEN 9",
        "XIDMPRECORD s p m 1-1",
        add,
        add,
        add,
    ]);
}

#[test]
fn the_limits_of_expiries_are_unix_times() {
    for (form, max) in [
        ("PEXPIRE k #", i64::MAX - UNIX_MS),
        ("PSETEX k # 1", i64::MAX - UNIX_MS),
        ("SET k 1 PX #", i64::MAX - UNIX_MS),
        ("EXPIREAT k #", i64::MAX / 1000),
        ("HPEXPIRE h # FIELDS 1 f", FIELD_EXPIRY_MAX_MS - UNIX_MS),
        ("HPEXPIREAT h # FIELDS 1 f", FIELD_EXPIRY_MAX_MS),
    ] {
        for offset in OFFSETS {
            let mut fixture = with_offset(offset);
            for time in [max, max + 1] {
                let reply = run(&mut fixture, &form.replace('#', &time.to_string()));
                assert_eq!(reply.starts_with('-'), time > max, "{form}, {offset}");
            }
            fixture.now_ms += YEAR_MS;
            assert_eq!(run(&mut fixture, "EXISTS k h"), "1", "{form}, {offset}");
        }
    }
}

#[test]
fn a_step_changes_timestamps_but_no_duration() {
    let mut fixture = with_offset(0);
    let durations = DURATIONS.map(|it| run(&mut fixture, it));
    for offset in OFFSETS.into_iter().chain([0]) {
        fixture.keyspace.clock_offset = ClockOffset(offset);
        assert_eq!(DURATIONS.map(|it| run(&mut fixture, it)), durations);
        let unix_ms = UNIX_MS + offset;
        let expiry = run(&mut fixture, "PEXPIRETIME k");
        assert_eq!(expiry, (unix_ms + 98_000).to_string());
        let time = run(&mut fixture, TIME);
        assert!(time.contains(&(unix_ms / 1000).to_string()), "{time}");
    }
}

#[test]
fn scripts_of_a_restored_database_see_its_own_time() {
    let (mut old, mut new, mut state) = (with_offset(-YEAR_MS), with_offset(0), State::empty());
    let time = run(&mut old, TIME);
    (state.keyspace, state.scripts) = (old.keyspace, old.scripts);
    new.scripts = state.successor(1, 0).scripts;
    assert_eq!(run(&mut new, TIME), time);
}

#[test]
fn a_waiter_from_a_group_that_is_ahead_arrives_now() {
    let block = format!("_BLOCK 1 1 1 2 {} BLPOP l 0", UNIX_MS + YEAR_MS);
    let blocked = format!("+BLOCKED {UNIX_MS} 0");
    check(&mut with_offset(0), &[(&block, &blocked)]);
}

#[test]
fn messages_from_before_during_and_after_a_step_are_remembered_equally_long() {
    let add = |it: &mut Fixture, message| run(it, &format!("XADD s IDMP p {message} * f v"));
    for step in OFFSETS {
        let (mut fixture, mut originals) = (with_offset(0), Vec::new());
        for (message, offset) in [(0, 0), (1, step), (2, 0)] {
            fixture.now_ms = UNIX_MS + message;
            fixture.keyspace.clock_offset = ClockOffset(offset);
            originals.push((message, add(&mut fixture, message)));
        }
        fixture.now_ms = UNIX_MS + 99_999;
        for (message, original) in originals {
            for offset in [step, 0] {
                fixture.keyspace.clock_offset = ClockOffset(offset);
                run(&mut fixture, "XTRIM s MAXLEN 9");
                assert_eq!(add(&mut fixture, message), original, "{step}");
            }
            fixture.now_ms += 1;
            assert_ne!(add(&mut fixture, message), original, "{step}");
        }
    }
}

#[test]
fn a_record_with_an_id_that_a_client_has_set_ahead_expires_by_it_as_in_redis() {
    let (mut fixture, add) = (with_offset(0), "XADD s IDMP p m * f v");
    run(&mut fixture, "XADD s IDMP p earlier * f v");
    run(&mut fixture, &format!("XADD s {} f v", UNIX_MS + YEAR_MS));
    let original = run(&mut fixture, add);
    fixture.now_ms += YEAR_MS + 99_999;
    assert_eq!(run(&mut fixture, add), original);
    fixture.now_ms += 1;
    assert_ne!(run(&mut fixture, add), original);
}
