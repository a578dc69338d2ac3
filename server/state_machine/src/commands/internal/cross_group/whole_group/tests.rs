//! Commands about all keys beside locks, and locks on the whole group.

use std::collections::BTreeSet;

use bailiwick_authority::authority::{Authority, Share};
use bailiwick_authority::transactions::{
    Loan, PartReport, Priority, TransactionId, TransactionPart, Transactions, Verdict, WriteSet,
};
use bailiwick_frame::{Encoder, Protocol, ReplyRef, RequestBuf, reply};
use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::codec::Reader;
use proptest::prelude::*;

use crate::commands::testing::{Fixture, check, execute, run, run_raw, show};
use crate::commands::{ListingLocks, lookup_logged};
use crate::upstream::put_command;

const OK: &[u8] = b"+OK\r\n";

fn call(fixture: &mut Fixture, words: &[&[u8]]) -> Vec<u8> {
    let (words, mut reply) = (RequestBuf::of(words.iter().copied()), Vec::new());
    let command = lookup_logged(words.get(0)).unwrap();
    let out = &mut Encoder::new(&mut reply, Protocol::Resp2);
    if let Err(error) = execute(fixture, &command, words.get(0), out) {
        reply = format!("-{error}\r\n").into_bytes();
    }
    fixture.authority.check_invariants();
    fixture.keyspace.check_invariants();
    reply
}

/// The elements of an array, which may be arrays themselves.
fn elements(array: &[u8]) -> Vec<&[u8]> {
    let mut rest = &array[array.iter().position(|it| *it == b'\n').unwrap() + 1..];
    let next = || {
        let len = reply::extent(rest, Protocol::Resp2).unwrap()?;
        rest.split_off(..len)
    };
    std::iter::from_fn(next).collect()
}

/// Attempts with lower numbers are older.
fn priority(number: u64) -> Priority {
    Priority {
        since_us: number,
        first: TransactionId {
            number,
            ..TransactionId::default()
        },
    }
}

/// Sends a part with these keys and steps, and returns the replies and the name of the report.
fn send(
    fixture: &mut Fixture,
    (command, number): (&str, u64),
    whole_group: Option<&[u8]>,
    keys: &[&str],
    steps: &[(usize, &str)],
) -> (Vec<Vec<u8>>, String) {
    let sizes = steps.iter().map(|it| (it.0, it.1.split(' ').count()));
    let part = TransactionPart {
        id: priority(number).first,
        priority: priority(number),
        decider: 9,
        patience_ms: 1000,
        steps: sizes.collect(),
        whole_group,
        ..TransactionPart::default()
    };
    let (part, count) = (part.encode(), keys.len().to_string());
    let mut words = vec![command.as_bytes(), &part, count.as_bytes()];
    let rest = steps.iter().flat_map(|it| it.1.split(' '));
    words.extend(keys.iter().copied().chain(rest).map(str::as_bytes));
    let reply = call(fixture, &words);
    let mut replies = elements(&reply);
    let report = PartReport::decode(ReplyRef::bulk(replies.pop().unwrap()).unwrap());
    let mut name = format!("{:?}", report.unwrap());
    name.truncate(name.find([' ', '(']).unwrap_or(name.len()));
    (replies.into_iter().map(<[u8]>::to_vec).collect(), name)
}

fn share(fixture: &Fixture) -> Vec<u8> {
    Share::of(&fixture.authority, b"").encode()
}

fn prepare_set(fixture: &mut Fixture, number: u64, key: &str) -> String {
    let step = format!("SET {key} new");
    send(fixture, ("_PREPARE", number), None, &[key], &[(0, &step)]).1
}

fn prepare_flush(fixture: &mut Fixture, number: u64) -> String {
    let (share, steps) = (share(fixture), [(0, "FLUSHALL")]);
    send(fixture, ("_PREPARE", number), Some(&share), &[], &steps).1
}

fn release(fixture: &mut Fixture, number: u64, verdict: Verdict<'_>) {
    let id = priority(number).first.to_string();
    let reply = call(fixture, &[b"_RELEASE", id.as_bytes(), &verdict.encode()]);
    assert_eq!(reply, OK);
}

fn commit(fixture: &mut Fixture, number: u64) {
    let nothing = WriteSet::default().encode(usize::MAX).unwrap();
    release(fixture, number, Verdict::Commit(&nothing));
}

/// Replaces the transactions by what a checkpoint would bring back.
fn restore(fixture: &mut Fixture) {
    let (bytes, keyspace) = (fixture.authority.transactions.encode(), &fixture.keyspace);
    let decoded = Transactions::decode(&bytes, keyspace.seed(), keyspace.databases());
    fixture.authority.transactions = decoded.unwrap();
}

fn locks_of(fixture: &mut Fixture, line: &str) -> Option<ListingLocks> {
    let reply = run_raw(fixture, line);
    let answer = ReplyRef::bulk(&reply).unwrap();
    let mut reader = Reader::new(answer);
    Share::take(&mut reader).unwrap();
    ListingLocks::find(&answer[reader.at()..])
}

#[test]
fn a_flush_of_one_group_waits_for_its_locks_and_keeps_new_ones_away() {
    let fixture = &mut Fixture::default();
    check(fixture, &[("SET kept 1", "+OK")]);
    assert_eq!(prepare_set(fixture, 1, "a"), "Ready");
    let reply = run(fixture, "_FLUSH ALL");
    assert!(reply.starts_with("-TRYAGAIN Key 'a' is locked"), "{reply}");
    check(fixture, &[("DBSIZE", "1")]);
    assert_eq!(prepare_set(fixture, 2, "b"), "Conflict");
    commit(fixture, 1);
    run(fixture, "_FLUSH ALL");
    check(fixture, &[("DBSIZE", "0")]);
    assert_eq!(prepare_set(fixture, 2, "b"), "Ready");
}

#[test]
fn a_flush_of_a_redis_master_waits_for_locks() {
    let fixture = &mut Fixture::default();
    let mut batch = Vec::new();
    put_command(&mut batch, 0, [&b"FLUSHALL"[..]]);
    check(fixture, &[("SET kept 1", "+OK")]);
    assert_eq!(prepare_set(fixture, 1, "a"), "Ready");
    call(fixture, &[b"_FOLLOW", b"0", b"1", b"\x02", b"", &batch]);
    assert_eq!(fixture.upstream.receipt.rest, batch);
    check(fixture, &[("DBSIZE", "1")]);
    commit(fixture, 1);
    call(fixture, &[b"_FOLLOW", b"0", b"2", b"\x02", b"", &batch]);
    check(fixture, &[("DBSIZE", "0")]);
}

#[test]
fn a_listing_names_the_oldest_lock_that_concerns_it() {
    let fixture = &mut Fixture::default();
    assert_eq!(locks_of(fixture, "_COUNT"), None);
    assert_eq!(prepare_set(fixture, 1, "a"), "Ready");
    let first = locks_of(fixture, "_COUNT").unwrap();
    assert_eq!((&*first.key, first.oldest_ms), (&b"a"[..], first.newest_ms));
    assert_eq!(locks_of(fixture, "_SCAN 0 MATCH a*"), Some(first.clone()));
    assert_eq!(locks_of(fixture, "_SCAN 0 MATCH b*"), None);
    let behind = format!("_SCAN {}", fixture.keyspace.position_of(b"a") + 1);
    assert_eq!(locks_of(fixture, &behind), None);

    fixture.now_ms += 1;
    assert_eq!(prepare_set(fixture, 2, "b"), "Ready");
    assert_eq!(locks_of(fixture, "_COUNT").unwrap().key, b"a");
    commit(fixture, 1);
    assert!(locks_of(fixture, "_COUNT").unwrap().oldest_ms > first.newest_ms);

    commit(fixture, 2);
    assert_eq!(prepare_flush(fixture, 3), "Ready");
    assert!(locks_of(fixture, "_SCAN 0 MATCH any*").is_some());
}

#[test]
fn a_lock_on_the_whole_group_keeps_everything_away_and_outlasts_a_checkpoint() {
    let fixture = &mut Fixture::default();
    check(fixture, &[("SET kept 1", "+OK")]);
    assert_eq!(prepare_flush(fixture, 5), "Ready");
    restore(fixture);
    assert!(!fixture.authority.serves_all());
    assert!(fixture.authority.not_served(b"any").is_some());
    assert_eq!(prepare_set(fixture, 6, "a"), "Conflict");
    let decided = send(fixture, ("_DECIDE", 7), None, &["a"], &[(0, "SET a 1")]);
    assert_eq!(decided.1, "Conflict");
    assert_eq!(prepare_flush(fixture, 8), "Conflict");
    assert_eq!(fixture.keyspace.len(), 1);
    commit(fixture, 5);
    assert!(fixture.keyspace.is_empty() && fixture.authority.serves_all());

    check(fixture, &[("SET kept 1", "+OK")]);
    assert_eq!(prepare_flush(fixture, 1), "Ready");
    release(fixture, 1, Verdict::Abort(priority(1)));
    check(fixture, &[("DBSIZE", "1")]);
}

#[test]
fn a_flush_that_has_met_a_lock_goes_before_younger_transactions() {
    let fixture = &mut Fixture::default();
    assert_eq!(prepare_set(fixture, 7, "a"), "Ready");
    assert_eq!(prepare_flush(fixture, 5), "Conflict");
    restore(fixture);
    assert_eq!(prepare_set(fixture, 8, "b"), "Conflict");
    assert_eq!(prepare_set(fixture, 4, "c"), "Ready");
    commit(fixture, 7);
    commit(fixture, 4);
    assert_eq!(prepare_flush(fixture, 6), "Conflict");
    assert_eq!(prepare_flush(fixture, 5), "Ready");
    // Another group has had a conflict.
    release(fixture, 5, Verdict::Retry { is_firm: false });
    assert_eq!(prepare_set(fixture, 8, "b"), "Conflict");
    assert!(fixture.authority.serves_all());
    // The coordinator never comes back.
    fixture.now_ms += 1000;
    assert_eq!(prepare_set(fixture, 8, "b"), "Ready");
}

#[test]
fn a_group_whose_share_has_changed_takes_no_part() {
    let fixture = &mut Fixture::default();
    let before = share(fixture);
    check(fixture, &[("SET kept 1", "+OK"), ("_DELEGATE p: 1", "+OK")]);
    for command in ["_PREPARE", "_DECIDE"] {
        let sent = send(fixture, (command, 1), Some(&before), &[], &[(0, "FLUSHDB")]);
        assert_eq!(sent.1, "Outdated");
    }
    assert_eq!(fixture.keyspace.len(), 1);
}

#[test]
fn no_prefix_leaves_or_enters_a_locked_group() {
    let source = &mut Fixture::default();
    check(source, &[("_DELEGATE p: 1", "+OK")]);
    assert_eq!(prepare_flush(source, 1), "Ready");
    assert!(run(source, "_FREEZE p: 2 1").starts_with("-LOCKED"));
    commit(source, 1);
    check(source, &[("_FREEZE p: 2 1", "+OK")]);

    let destination = &mut Fixture {
        authority: Authority::new(GroupId(1)),
        ..Fixture::default()
    };
    check(destination, &[("_ARRIVE p: 2 0 1", "+GUARDED")]);
    let words = ["_COMMIT", "p:", "2", "1", "0", "0", "\0\0"].map(str::as_bytes);
    assert_eq!(prepare_flush(destination, 1), "Ready");
    assert!(call(destination, &words).starts_with(b"-LOCKED"));
    commit(destination, 1);
    assert_eq!(call(destination, &words), OK);
    // A repeated step gets the answer of the first time.
    assert_eq!(prepare_flush(destination, 2), "Ready");
    assert_eq!(call(destination, &words), OK);
}

#[test]
fn a_restore_waits_for_its_verdict_and_a_stale_one_fails_as_a_whole_part() {
    let fixture = &mut Fixture::default();
    check(fixture, &[("SET a 1", "+OK"), ("STAGEBEGIN 2 0", "+OK")]);
    let (share, steps) = (share(fixture), [(0, "STAGECOMMIT 2 a")]);
    assert_eq!(
        send(fixture, ("_PREPARE", 1), Some(&share), &[], &steps).1,
        "Ready"
    );
    restore(fixture);
    assert_eq!(
        (fixture.keyspace.len(), fixture.keyspace.stage_id()),
        (1, 2)
    );
    commit(fixture, 1);
    assert_eq!(
        (fixture.keyspace.len(), fixture.keyspace.stage_id()),
        (0, 3)
    );

    let part = TransactionPart {
        id: priority(2).first,
        steps: vec![(0, 3)],
        whole_group: Some(&share),
        ..TransactionPart::default()
    };
    for name in [&b"_PREPARE"[..], b"_DECIDE"] {
        let reply = call(
            fixture,
            &[name, &part.encode(), b"0", b"STAGECOMMIT", b"2", b"a"],
        );
        assert!(reply.starts_with(b"-STALE"), "{}", show(&reply));
        assert!(!fixture.authority.transactions.has_locks());
    }
}

const STEPS: [&str; 14] = [
    "SET a 7",
    "INCR b",
    "DEL a",
    "DEL b",
    "GET a",
    "RENAME a b",
    "MOVE b 2",
    "FLUSHDB",
    "FLUSHALL",
    "SWAPDB 0 1",
    "SWAPDB 2 1",
    "SWAPDB 0 99",
    "DBSIZE",
    "KEYS *",
];

fn filled() -> Fixture {
    let mut fixture = Fixture::default();
    for (database, line) in ["MSET a 1 x 2", "MSET a 3 b 4 y 5 z 6"].iter().enumerate() {
        fixture.database = database;
        run(&mut fixture, line);
    }
    fixture
}

/// A reply, whatever the order of its elements.
fn unordered(reply: &[u8]) -> Vec<String> {
    let elements = ReplyRef::elements(reply).unwrap_or_else(|| vec![reply]);
    let mut shown: Vec<_> = elements.into_iter().map(show).collect();
    shown.sort();
    shown
}

fn contents(fixture: &mut Fixture) -> BTreeSet<(usize, String)> {
    let read = |database| {
        fixture.database = database;
        (database, run(fixture, "MGET a b x y z"))
    };
    (0..3).map(read).collect()
}

proptest! {
    #[test]
    fn steps_about_all_keys_do_what_they_do_outside_a_transaction(
        steps in prop::collection::vec((0..3usize, prop::sample::select(&STEPS[..])), 1..10),
        decides in any::<bool>(),
    ) {
        let (plain, locked) = (&mut filled(), &mut filled());
        let (share, command) = (share(locked), if decides { "_DECIDE" } else { "_PREPARE" });
        let (replies, _) = send(locked, (command, 1), Some(&share), &["a", "b"], &steps);
        if !decides {
            prop_assert_eq!(contents(locked), contents(plain));
            restore(locked);
            commit(locked, 1);
        }
        prop_assert_eq!(replies.len(), steps.len());
        for ((database, line), reply) in steps.iter().zip(replies) {
            plain.database = *database;
            prop_assert_eq!(unordered(&reply), unordered(&run_raw(plain, line)), "{}", line);
        }
        prop_assert_eq!(contents(locked), contents(plain));
    }
}

/// Runs `COPY from to` between a lender of `a` and a decider with `b`, and returns the reply.
fn copy_across(lender: &mut Fixture, decider: &mut Fixture, from: &[u8], to: &[u8]) -> String {
    let mut part = TransactionPart {
        id: priority(1).first,
        lent: 1,
        loan_bytes: 1 << 20,
        ..TransactionPart::default()
    };
    let reply = call(lender, &[b"_PEEK", &part.encode(), b"1", b"a"]);
    let report = PartReport::decode(ReplyRef::bulk(elements(&reply)[0]).unwrap());
    let Some(PartReport::Ready { values, .. }) = report else {
        panic!("{report:?}");
    };
    (part.lent, part.steps) = (0, vec![(0, 3)]);
    part.loans.push(Loan {
        group: GroupId(1),
        keys: vec![b"a"],
        values,
    });
    let head = part.encode();
    let decided = call(decider, &[b"_DECIDE", &head, b"1", b"b", b"COPY", from, to]);
    String::from_utf8_lossy(&decided).into_owned()
}

#[test]
fn a_value_of_level_8_does_not_reach_an_older_group() {
    let document = format!(r#"JSON.SET KEY $ "\"{:020000}\"""#, 0);
    for line in ["XADD KEY IDMP p 1 * f v", document.as_str()] {
        for (level, expected) in [(Level::V7, "-TRYAGAIN"), (Level::V8, "*2\r\n:1")] {
            let source = &mut Fixture::default();
            let target = || Fixture {
                level,
                ..Fixture::default()
            };
            run(source, &line.replace("KEY", "a"));
            run(source, &line.replace("KEY", "b"));
            let lent = copy_across(source, &mut target(), b"a", b"b");
            assert!(lent.starts_with(expected), "{lent:.200}");
            let returned = copy_across(&mut target(), source, b"b", b"a");
            assert!(returned.starts_with(expected), "{returned:.200}");
        }
    }
}
