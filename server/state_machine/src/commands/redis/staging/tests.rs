use bailiwick_authority::transactions::{DatabaseChange, StageChange, WriteSet};
use bailiwick_keyspace::{Entry, NewValue, PatchSender, PatchWriter, Stamp, rdb};

use super::STAGE_PATCH;
use crate::commands::testing::{Fixture, check, run};
use crate::upstream::FollowMode;

/// The request that stages the number 2, with these arguments before the value.
fn staging(arguments: &str) -> String {
    let entry = Entry::new(b"", NewValue::from_bytes(b"2"), None, Stamp::default());
    request(arguments, &rdb::dump(&entry))
}

fn request(arguments: &str, value: &[u8]) -> String {
    let escaped = Vec::from_iter(value.iter().map(|it| format!("\\x{it:02x}")));
    format!("STAGEKEY {arguments} \"{}\"", escaped.concat())
}

#[track_caller]
fn refuses(fixture: &mut Fixture, lines: &[&str], start: &str) {
    for line in lines {
        let reply = run(fixture, line);
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
}

#[test]
fn a_commit_replaces_its_prefix_once() {
    let fixture = &mut Fixture::default();
    check(fixture, &[("MSET a:old 1 z 1", "+OK")]);
    refuses(fixture, &["STAGECOMMIT 2 a:"], "-STALE");
    fixture.counters.key_changes.switch_on();
    let steps = [
        ("STAGEBEGIN 2 70 a:", "+OK"),
        (&staging("2 a:new 0"), "+OK"),
        (&staging("2 a:expired 1"), "+OK"),
        (&staging("2 outside 0"), "+OK"),
        ("STAGECOUNT", "3"),
        ("STAGECOUNT a:", "2"),
        ("DBSIZE", "2"),
    ];
    check(fixture, &steps);
    assert!(fixture.counters.key_changes.is_empty());
    assert_eq!(fixture.keyspace.fence(), 70);
    check(fixture, &[("STAGECOMMIT 2 a:", "+OK"), ("STAGEID", "3")]);
    let late = ["STAGECOMMIT 2 a:", "STAGEBEGIN 2 0", &staging("2 a:b 0")];
    refuses(fixture, &late, "-STALE");
    let left = [
        ("EXISTS a:old a:expired outside", "0"),
        ("INCR a:new", "3"),
        ("INCR z", "2"),
        ("STAGECOUNT", "0"),
    ];
    check(fixture, &left);
}

#[test]
fn a_watched_absent_key_changes_with_the_commit_and_not_before() {
    let fixture = &mut Fixture::default();
    let state = |it: &Fixture| it.keyspace.watch_state(0, b"a", it.now_ms);
    let before = state(fixture);
    check(
        fixture,
        &[("STAGEBEGIN 2 0", "+OK"), (&staging("2 a 0"), "+OK")],
    );
    assert_eq!(state(fixture), before);
    check(fixture, &[("STAGECOMMIT 2 a", "+OK"), ("DEL a", "1")]);
    assert_ne!(state(fixture), before);
}

#[test]
fn bad_arguments_and_followers_of_redis_are_refused() {
    let fixture = &mut Fixture::default();
    let bad = [
        "STAGECOMMIT 0 a",
        "STAGEBEGIN 3 0",
        "STAGEBEGIN -2 0",
        "STAGEBEGIN 2 -1",
        "STAGEBEGIN 2 9223372036854775807",
        "STAGEBEGIN 2 0 a b",
        "STAGEID a b",
        "STAGEKEY 2 a 0 junk",
        &staging("2 a -1"),
    ];
    refuses(fixture, &bad, "-ERR");
    fixture.upstream.mode = FollowMode::Writable;
    let writes = ["STAGEBEGIN 2 0", &staging("2 a 0"), "STAGECOMMIT 2 a"];
    refuses(fixture, &writes, "-READONLY");
    check(fixture, &[("STAGEID", "0"), ("STAGECOUNT", "0")]);
}

#[test]
fn prepared_changes_are_decoded_as_they_were_encoded() {
    let changes = [
        StageChange::Begin(2, 9),
        StageChange::Commit(2, b"a:"[..].into()),
    ];
    let set = WriteSet {
        databases: changes.map(DatabaseChange::Stage).into(),
        ..WriteSet::default()
    };
    let decoded = WriteSet::decode(&set.encode(99).unwrap(), 0, 1).unwrap();
    assert_eq!(decoded.databases, set.databases);
}

#[test]
fn a_list_is_complete_only_after_each_patch_of_one_attempt() {
    let fixture = &mut Fixture::default();
    for number in 0..40 {
        run(fixture, &format!("RPUSH a {number:x>1000}"));
    }
    let (expected, mut patches) = (run(fixture, "LRANGE a 0 -1"), Vec::new());
    let entry = fixture.keyspace.entry(0, b"a").unwrap().clone();
    let mut sender = PatchSender::new(&entry, 0, 1).unwrap();
    let (last, foreign) = loop {
        let (patch, is_last) = sender
            .next_patch(&entry, &mut PatchWriter::new(1), &mut Vec::new())
            .unwrap();
        let line = |attempt: u8| {
            let head = [STAGE_PATCH, u8::from(is_last), 0, 0, attempt, 0];
            request("2 b 0", &[&head[..], &[0; 8], &patch].concat())
        };
        if is_last {
            break (line(1), line(2));
        }
        patches.push(line(1));
    };
    let (begin, misfit) = (
        request("2 b 0", &[STAGE_PATCH]),
        "-ERR the patch does not fit",
    );
    check(fixture, &[("STAGEBEGIN 2 0", "+OK")]);
    refuses(
        fixture,
        &[&request("2 b 0", &[STAGE_PATCH, 0])],
        "-ERR the patch is",
    );
    for (rounds, end, reply) in [(2, &last, misfit), (1, &foreign, misfit), (1, &last, "+OK")] {
        check(fixture, &[(&begin, "0")]);
        for line in (0..rounds).flat_map(|_| &patches) {
            check(fixture, &[(line, "+OK")]);
        }
        assert!(run(fixture, end).starts_with(reply));
    }
    refuses(fixture, &[&patches[0], &last], misfit);
    let steps = [
        ("EXISTS b", "0"),
        (&begin, "+OK"),
        ("STAGECOMMIT 2 b", "+OK"),
        ("LRANGE b 0 -1", &expected),
        ("TTL b", "-1"),
    ];
    check(fixture, &steps);
}

#[test]
fn a_staged_key_makes_earlier_runs_stale_in_a_group_that_has_seen_no_beginning() {
    let fixture = &mut Fixture::default();
    let restart = |id: u64| request(&format!("{id} a 0"), &[STAGE_PATCH]);
    check(fixture, &[(&staging("2 a 0"), "+OK"), (&restart(4), "0")]);
    refuses(fixture, &[&restart(2), &staging("2 a 0")], "-STALE");
    check(fixture, &[(&staging("6 a 0"), "+OK")]);
    refuses(fixture, &[&restart(4), "STAGECOMMIT 4 a"], "-STALE");
    check(fixture, &[("STAGECOMMIT 6 a", "+OK"), ("INCR a", "3")]);
}
