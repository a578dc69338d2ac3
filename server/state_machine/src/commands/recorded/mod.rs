//! Tests of the commands that the Redis of the system tests is too old for.

use bailiwick_ids::Level;

use super::events;
use super::testing::{Fixture, check, run};

/// Returns the events since the last call, each after ` !`.
pub(super) fn take_events(fixture: &Fixture) -> String {
    let changes = fixture.counters.key_changes.take();
    let names = changes.iter().flat_map(events::of).map(|(_, name)| name);
    names
        .filter(|name| !["new", "keymiss", "overwritten", "type_changed"].contains(name))
        .flat_map(|name| [" !", name])
        .collect()
}

#[test]
fn replies_and_events_are_those_recorded_from_redis() {
    let mut fixture = Fixture::default();
    fixture.counters.key_changes.switch_on();
    for line in include_str!("redis-8.8.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
    {
        let (request, expected) = line.split_once(" => ").unwrap();
        assert_eq!(
            run(&mut fixture, request) + &take_events(&fixture),
            expected,
            "{request}"
        );
    }
}

#[test]
fn entries_of_the_released_level_know_none_of_it() {
    let mut fixture = Fixture {
        level: Level::V5,
        ..Fixture::default()
    };
    check(
        &mut fixture,
        &[
            ("HSET h a 1", "1"),
            ("HSCAN h 0 NOVALUES", "-ERR syntax error"),
            ("SET k v IFNE w", "-ERR syntax error"),
            ("ZUNIONSTORE d 1 z AGGREGATE COUNT", "-ERR syntax error"),
            ("BITOP DIFF d k", "-ERR syntax error"),
            ("EVAL \"return redis.REDIS_VERSION\" 0", "\"7.2.5\""),
        ],
    );
    let reply = run(&mut fixture, "EVAL \"return redis.pcall('hexpire')\" 0");
    assert!(reply.contains("Unknown Redis command"), "{reply}");
}
