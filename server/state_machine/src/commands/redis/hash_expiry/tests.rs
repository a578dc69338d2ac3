//! What happens to fields as time passes. Replies at one moment are tested in `recorded`.

use crate::commands::expired::remove_fields;
use crate::commands::recorded::take_events;
use crate::commands::testing::{Fixture, check, run};

/// Returns a hash `h` whose field `b` expires in 99 ms, and `count` fields that just have.
fn with_expired(count: usize) -> Fixture {
    let mut fixture = Fixture::default();
    let pairs: String = (0..count).map(|number| format!(" a{number} 7")).collect();
    run(
        &mut fixture,
        &format!("HSETEX h PX 100 FIELDS {count}{pairs}"),
    );
    run(&mut fixture, "HSETEX h PX 200 FIELDS 1 b 2");
    fixture.now_ms += 101;
    fixture.counters.key_changes.switch_on();
    fixture
}

/// Runs one step of the removal, and returns the number of fields removed.
fn step(fixture: &mut Fixture, budget: u64) -> u64 {
    remove_fields(
        &mut fixture.keyspace,
        &fixture.counters,
        (fixture.now_ms, bailiwick_ids::Level::CURRENT),
        budget,
        &|_| false,
    );
    fixture.keyspace.check_invariants();
    fixture.counters.expired_fields.take()
}

#[test]
fn no_read_shows_an_expired_field() {
    for count in [1, 600] {
        check(
            &mut with_expired(count),
            &[
                ("HGET h a0", "nil"),
                ("HMGET h a0 b", r#"[nil "2"]"#),
                ("HEXISTS h a0", "0"),
                ("HSTRLEN h a0", "0"),
                ("HLEN h", "1"),
                ("HGETALL h", r#"["b" "2"]"#),
                ("HVALS h", r#"["2"]"#),
                ("HSCAN h 0 NOVALUES COUNT 999", r#"["0" ["b"]]"#),
                ("HRANDFIELD h", r#""b""#),
                ("HRANDFIELD h 5", r#"["b"]"#),
                ("HRANDFIELD h -2", r#"["b" "b"]"#),
                ("HPTTL h FIELDS 2 a0 b", "[-2 99]"),
                ("HTTL h FIELDS 1 b", "[1]"),
                ("RPUSH l h", "1"),
                ("SORT l BY nosort GET *->a0 GET *->b", r#"[nil "2"]"#),
                ("COPY h c", "1"),
                ("RENAME c d", "+OK"),
                ("HPTTL d FIELDS 2 a0 b", "[-2 99]"),
            ],
        );
    }
}

#[test]
fn a_sample_of_a_large_hash_has_only_live_fields() {
    let mut fixture = with_expired(1500);
    let pairs: String = (0..1500).map(|number| format!(" b{number} 7")).collect();
    run(&mut fixture, &format!("HSET h{pairs}"));
    let sample = run(&mut fixture, "HRANDFIELD h 100");
    assert_eq!(
        (sample.matches('b').count(), sample.contains('a')),
        (100, false)
    );
}

#[test]
fn a_write_finds_an_expired_field_absent() {
    for (line, reply, ttl) in [
        ("HSET h a0 1", "1", "[-1]"),
        ("HSETNX h a0 1", "1", "[-1]"),
        ("HINCRBY h a0 1", "1", "[-1]"),
        ("HSETEX h XX FNX KEEPTTL FIELDS 1 a0 1", "1", "[-1]"),
        ("HSETEX h NX FIELDS 1 a0 1", "0", "[-2]"),
        ("HDEL h a0", "0", "[-2]"),
        ("HPERSIST h FIELDS 1 a0", "[-2]", "[-2]"),
        ("HEXPIRE h 9 FIELDS 1 a0", "[-2]", "[-2]"),
        ("HGETDEL h FIELDS 1 a0", "[nil]", "[-2]"),
    ] {
        let mut fixture = with_expired(2);
        check(&mut fixture, &[(line, reply), ("HTTL h FIELDS 1 a0", ttl)]);
        assert!(take_events(&fixture).starts_with(" !hexpired"), "{line}");
    }
}

#[test]
fn a_key_goes_with_its_last_field_and_passes_nothing_on() {
    for count in [1, 600] {
        let mut fixture = with_expired(count);
        run(&mut fixture, "EXPIRE h 100");
        fixture.now_ms += 100;
        check(
            &mut fixture,
            &[
                ("EXISTS h", "0"),
                ("KEYS *", "[]"),
                ("RPUSH h x", "1"),
                ("TTL h", "-1"),
            ],
        );
        assert_eq!(take_events(&fixture), " !expire !hexpired !del !rpush");
    }
}

#[test]
fn fields_are_removed_in_bounded_steps() {
    let mut fixture = with_expired(600);
    assert_eq!(
        [(); 4].map(|()| step(&mut fixture, 500)),
        [250, 250, 100, 0]
    );
    assert_eq!(take_events(&fixture), " !hexpired".repeat(3));
    fixture.now_ms += 100;
    assert_eq!(step(&mut fixture, 1), 1);
    assert_eq!(take_events(&fixture), " !hexpired !del");
    assert_eq!(
        (fixture.keyspace.len(), fixture.keyspace.next_expiry_ms()),
        (0, None)
    );
}

#[test]
fn watch_notices_an_expiry_before_the_removal() {
    let Fixture {
        keyspace, now_ms, ..
    } = with_expired(1);
    let state = |now_ms| keyspace.watch_state(0, b"h", now_ms);
    assert_ne!(state(now_ms - 1), state(now_ms));
    assert_eq!(state(now_ms), state(now_ms + 1));
}

#[test]
fn a_rollback_restores_fields_with_their_times() {
    for count in [2, 600] {
        let mut fixture = with_expired(count);
        let before = run(&mut fixture, "DUMP h");
        fixture.keyspace.begin_undo();
        check(&mut fixture, &[("HSET h a0 1 a1 1 b 1", "2")]);
        fixture.keyspace.roll_back();
        fixture.counters.expired_fields.take();
        check(&mut fixture, &[("DUMP h", &before)]);
        assert_eq!(step(&mut fixture, 2000), count as u64);
    }
}
