use std::collections::BTreeSet;

use bailiwick_authority::transactions::{Loan, PartReport, TransactionId, Verdict};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_ids::GroupId;
use bailiwick_keyspace::Fullness;
use bailiwick_keyspace::codec::Reader;

use super::*;
use crate::commands::lookup_logged;
use crate::commands::testing::{Fixture, execute, run, show};
use crate::waiters::{WaiterId, Waiters, Woken};

const QUOTA_BYTES: usize = 10;

fn call(fixture: &mut Fixture, words: &[&[u8]]) -> String {
    let (words, mut reply) = (
        RequestBuf::of(words.iter().copied()),
        Vec::with_capacity(256),
    );
    let command = lookup_logged(words.get(0)).unwrap();
    let out = &mut Encoder::limited(&mut reply, Protocol::Resp2, &QUOTA_BYTES);
    let outcome = execute(fixture, &command, words.get(0), out);
    fixture.authority.check_invariants();
    outcome.map_or_else(|error| error.to_string(), |()| show(&reply))
}

/// Sends a batch in which each line is an item. Keys that begin with `read` are read in place, and the
/// key `lent` is borrowed.
fn send(fixture: &mut Fixture, command: &str, lines: &str) -> String {
    let steps = Vec::from_iter(lines.split("; ").map(|it| Vec::from_iter(it.split(' '))));
    let mut keys = BTreeSet::from_iter(steps.iter().map(|it| it[1]));
    let nothing = WriteSet::default().encode(usize::MAX).unwrap();
    let loan = keys.take("lent").map(|key| Loan {
        group: GroupId(1),
        keys: vec![key.as_bytes()],
        values: &nothing,
    });
    let step_marks = Vec::from_iter(steps.iter().map(|it| match it[1].starts_with("read") {
        true => BatchMarks::ENDS_ITEM | BatchMarks::IN_PLACE,
        false => BatchMarks::ENDS_ITEM,
    }));
    let key_marks =
        Vec::from_iter(keys.iter().map(
            |key| match steps.iter().filter(|it| it[1] == *key).count() {
                _ if key.starts_with("read") => 0,
                1 => BatchMarks::COPIED,
                _ => BatchMarks::COPIED | BatchMarks::REUSED,
            },
        ));
    let part = TransactionPart {
        patience_ms: 1000,
        steps: steps.iter().map(|it| (0, it.len())).collect(),
        loans: Vec::from_iter(loan),
        batch: Some(BatchMarks {
            steps: &step_marks,
            keys: &key_marks,
        }),
        ..TransactionPart::default()
    };
    let (part, count) = (part.encode(), keys.len().to_string());
    let mut words = vec![command.as_bytes(), &part, count.as_bytes()];
    words.extend(keys.into_iter().chain(steps.concat()).map(str::as_bytes));
    call(fixture, &words)
}

fn release(fixture: &mut Fixture) {
    let nothing = WriteSet::default().encode(usize::MAX).unwrap();
    end(fixture, Verdict::Commit(&nothing));
}

fn end(fixture: &mut Fixture, verdict: Verdict<'_>) {
    let (id, verdict) = (TransactionId::default().to_string(), verdict.encode());
    assert_eq!(
        call(fixture, &[b"_RELEASE", id.as_bytes(), &verdict]),
        "+OK"
    );
}

fn run_all(fixture: &mut Fixture, lines: &str) -> String {
    Vec::from_iter(lines.split("; ").map(|it| run(fixture, it))).join(" ")
}

/// Runs these lines, and then begins to record events and effects.
fn observed(lines: &str) -> Fixture {
    let mut fixture = Fixture::default();
    run_all(&mut fixture, lines);
    fixture.counters.key_changes.switch_on();
    fixture.counters.effects.switch_on(false);
    fixture
}

fn effects(fixture: &Fixture) -> String {
    let bytes = fixture.counters.effects.take().bytes;
    let text = String::from_utf8_lossy(&bytes);
    Vec::from_iter(text.lines().filter(|it| !it.starts_with(['*', '$']))).join(" ")
}

#[test]
fn items_behave_as_they_do_alone() {
    const LINES: &str =
        "INCR n; GET read; RPUSH l b; INCR l; GET read:absent; GET n; SET t 1 PX 9; DEL old";
    let traces = |fixture: &mut Fixture| {
        (
            [fixture.counters.hits.get(), fixture.counters.misses.get()],
            fixture.counters.key_changes.take(),
            effects(fixture).replace("MULTI ", "").replace(" EXEC", ""),
            run_all(fixture, "MGET n t old; PTTL t; LRANGE l 0 -1"),
        )
    };
    for command in ["_DECIDE", "_PREPARE"] {
        let [mut alone, mut batched] = ["MSET read 1 old 2; RPUSH l a"; 2].map(observed);
        let expected = format!("[{} ", run_all(&mut alone, LINES));
        let replies = send(&mut batched, command, LINES);
        assert!(replies.starts_with(&expected), "{replies}");
        release(&mut batched);
        assert_eq!(traces(&mut batched), traces(&mut alone), "{command}");
    }
}

#[test]
fn troublesome_keys_are_excluded_without_any_effect() {
    let fixture = &mut Fixture::default();
    fixture.level = Level::V8;
    for (number, request) in [
        "BLPOP once",
        "BLPOP twice",
        "BLPOP x y",
        "BRPOPLPUSH moved on",
    ]
    .iter()
    .enumerate()
    {
        run(
            fixture,
            &format!("_BLOCK 1 1 {} 2 0 {request} 0", number + 1),
        );
    }
    send(fixture, "_PREPARE", "INCR late");
    fixture.now_ms += 1000;
    fixture.keyspace.ledger.mark(b"full:", Some(Fullness::Full));
    for (lacks_memory, lines, keys) in [
        (
            false,
            "INCR n; GET late; INCR full:a; DEL full:b",
            "full:a late",
        ),
        (
            false,
            "LPUSH once a; LPUSH twice a; DEL twice; LPUSH x a",
            "twice",
        ),
        (false, "LPUSH y a; LPUSH x a; LPUSH moved a", "moved x y"),
        (true, "INCR n; DEL other", "n"),
    ] {
        fixture.lacks_memory = lacks_memory;
        let report = PartReport::Excluded(keys.split(' ').map(str::as_bytes).collect());
        let expected = format!("[\"{}\"]", report.encode().escape_ascii());
        assert_eq!(send(fixture, "_DECIDE", lines), expected);
        assert_eq!(fixture.keyspace.len_of(0), 0);
    }
}

/// What the nodes are told about their waiters, each with its number.
fn woken(fixture: &mut Fixture) -> String {
    let told = |(id, woken): (WaiterId, Woken)| match woken {
        Woken::Done(reply) => format!("{} {}", id.number, show(&reply)),
        other => format!("{} {other:?}", id.number),
    };
    Vec::from_iter(fixture.waiters.take_woken().into_iter().map(told)).join(", ")
}

#[test]
fn a_waiter_that_is_promised_an_element_ends_with_the_verdict() {
    const WAITS: &str = "_BLOCK 1 1 1 2 0 BLPOP q 0; _BLOCK 2 1 2 2 0 BRPOPLPUSH q taken 0; \
        _BLOCK 1 1 3 2 0 BLPOP q 0; _BLOCK 1 1 4 2 0 XREAD BLOCK 0 STREAMS x 0";
    const ITEMS: &str = "RPUSH q a; RPUSH q b; RPUSH q c; RPUSH q d; XADD x 1 f v; XLEN x";
    for is_committed in [true, false] {
        let fixture = &mut Fixture::default();
        run_all(fixture, WAITS);
        assert!(send(fixture, "_PREPARE", ITEMS).starts_with("[1 1 1 1 "));
        assert!(fixture.authority.transactions.is_locked(b"taken"));
        let ends = "_UNBLOCK 1 1 1; _FORSAKE 2 1 1; _UNBLOCK 1 1 4";
        assert_eq!(run_all(fixture, ends), "+PROMISED +OK +REMOVED");
        assert_eq!(woken(fixture), "");
        assert_eq!(fixture.waiters.incarnations(), [(1, 1)]);
        let mut checkpoint = Vec::new();
        fixture.waiters.put(&mut checkpoint);
        fixture.waiters = Waiters::take(&mut Reader::new(&checkpoint)).unwrap();
        if is_committed {
            release(fixture);
            assert_eq!(woken(fixture), r#"1 ["q" "a"], 3 ["q" "c"], 2 "b""#);
            assert_eq!(run_all(fixture, "LPOP q; LPOP taken"), r#""d" "b""#);
        } else {
            end(fixture, Verdict::Retry { is_firm: false });
            assert_eq!(woken(fixture), "1 Again, 2 Again");
            assert_eq!((fixture.waiters.len(), fixture.keyspace.len()), (1, 0));
        }
        fixture.waiters.check_invariants();
    }
}

#[test]
fn a_long_reply_hides_neither_the_others_nor_the_commit() {
    let fixture = &mut observed("SETRANGE read 99999 x");
    let expected = format!(r#"[1 -{} 2 "\x01\x00"]"#, CommandError::REPLY_TOO_LONG);
    assert_eq!(
        send(fixture, "_DECIDE", "INCR n; GET read; INCR n"),
        expected
    );
    assert_eq!(effects(fixture), "INCR n INCR n");
}

#[test]
fn a_long_script_is_returned_without_any_effect() {
    let fixture = &mut observed("SET n 1");
    let reply = send(
        fixture,
        "_DECIDESCRIPT",
        "INCR n; EVAL repeat--\nuntil(false) 0; INCR n",
    );
    assert!(reply.contains("too long for a batch"), "{reply}");
    assert_eq!(run(fixture, "INCR n"), "2");
}

#[test]
fn marks_need_level_8_and_must_fit_their_steps() {
    let fixture = &mut Fixture::default();
    assert!(send(fixture, "_DECIDE", "INCR read").contains("malformed"));
    fixture.level = Level::V7;
    assert!(send(fixture, "_DECIDE", "INCR n").contains("malformed"));
}

#[test]
fn replicas_get_values_where_commands_could_have_another_result() {
    for (delay_ms, expected) in [(5, "MULTI INCR n PERSIST n EXEC"), (6, "SET n 2")] {
        let fixture = &mut observed("SET n 1 PX 5");
        send(fixture, "_PREPARE", "INCR n; PERSIST n");
        fixture.now_ms += delay_ms;
        release(fixture);
        assert_eq!(effects(fixture), expected);
    }
    let fixture = &mut observed("SET n 1");
    send(
        fixture,
        "_DECIDE",
        "SET lent 7; RENAME lent own; INCR own; INCR n",
    );
    assert_eq!(effects(fixture), "MULTI INCR n SET own 8 EXEC");
}

#[test]
fn observers_leave_no_trace_in_the_replicated_state() {
    let [with, without] = [observed("DEL n"), Fixture::default()].map(|mut fixture| {
        send(&mut fixture, "_PREPARE", "INCR n; GET read");
        let transactions = &fixture.authority.transactions;
        (transactions.encode(), transactions.encode_for_digest())
    });
    assert_eq!(with, without);
}
