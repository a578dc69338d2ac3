//! Keys that begin with `c` are called, and those with `h` are at hand in the decider.

use bailiwick_authority::authority::Share;
use bailiwick_authority::policy::PolicyChange;
use bailiwick_authority::transactions::{
    BatchMarks, CallList, Loan, PartCalls, PartReport, TransactionPart, Transactions,
};
use bailiwick_frame::{ReplyRef, reply};
use bailiwick_ids::Level;
use bailiwick_keyspace::Fullness;

use super::*;
use crate::commands::internal::cross_group::router::mix;
use crate::commands::scan::POSITIONS;
use crate::commands::testing::{Fixture, execute, run, run_raw, with_args};

/// A string, a list, a set, a stream and an absent key each.
const CALLED: [&str; 5] = ["cv", "cl", "cs", "cx", "cn"];
const AT_HAND: [&str; 5] = ["hv", "hl", "hs", "hx", "hn"];

fn filled(initials: &[&str], protocol: Protocol) -> Fixture {
    let mut fixture = Fixture {
        protocol,
        ..Fixture::default()
    };
    let lines = "SET @v 1;RPUSH @l a b;SADD @s @;XADD @x 1 f v;XGROUP CREATE @x g 0";
    for initial in initials {
        for line in lines.replace('@', initial).split(';') {
            run(&mut fixture, line);
        }
    }
    fixture
}

fn send(fixture: &mut Fixture, words: &[&[u8]]) -> Vec<u8> {
    let (request, mut reply) = (RequestBuf::of(words.iter().copied()), Vec::new());
    let command = lookup_logged(request.get(0)).unwrap();
    let out = &mut Encoder::new(&mut reply, fixture.protocol);
    execute(fixture, &command, request.get(0), out).unwrap();
    reply
}

/// Returns the reply of the only step, if it has one, and the report.
fn send_part(
    fixture: &mut Fixture,
    name: &str,
    part: &TransactionPart<'_>,
    keys: [&str; 5],
    step: &[&[u8]],
) -> (Vec<u8>, Vec<u8>) {
    let part = part.encode();
    let mut words = vec![name.as_bytes(), &part, b"5"];
    words.extend(keys.map(str::as_bytes));
    words.extend_from_slice(step);
    let all = send(fixture, &words);
    let (head, rest) = ReplyRef::split(&all).unwrap();
    let (first, report) = rest.split_at(match head {
        ReplyRef::Array(1) => 0,
        _ => reply::extent(rest, fixture.protocol).unwrap().unwrap(),
    });
    (first.to_vec(), ReplyRef::bulk(report).unwrap().to_vec())
}

/// Makes an attempt with one step, and returns its reply, or the report if that is no commit. In
/// `predicted`, `;` separates the step's commands and `,` the calls of one.
fn attempt(
    [decider, participant]: &mut [Fixture; 2],
    line: &str,
    predicted: &str,
) -> Result<Vec<u8>, String> {
    let is_scripted = line.starts_with("EVAL");
    let mut own = CallList {
        keys: CALLED.iter().map(|key| key.as_bytes().into()).collect(),
        ..CallList::default()
    };
    for (number, calls) in predicted.split(';').enumerate() {
        own.calls
            .extend(calls.split_terminator(',').map(|call| KeyCall {
                database: 0,
                is_resp3: decider.protocol == Protocol::Resp3 && !is_scripted,
                is_scripted,
                seed: mix(mix(1, 0), number as u64),
                words: call.split(' ').map(Vec::from).collect(),
            }));
    }
    let share = Share::of(&decider.authority, b"").encode();
    let part_with = |own, borrowed| TransactionPart {
        loan_bytes: 1000,
        whole_group: Some(&share),
        calls: Some(PartCalls {
            seed: Some(1),
            key_counts: vec![8],
            own,
            borrowed,
            ..PartCalls::default()
        }),
        ..TransactionPart::default()
    };
    let (_, report) = send_part(
        participant,
        "_PREPARE",
        &part_with(own.clone(), vec![]),
        CALLED,
        &[],
    );
    let Some(PartReport::Ready {
        values, replies, ..
    }) = PartReport::decode(&report)
    else {
        panic!("{line} is not prepared");
    };
    let mut part = part_with(CallList::default(), vec![CallList { replies, ..own }]);
    part.loans.push(Loan {
        group: GroupId(1),
        keys: Vec::new(),
        values,
    });
    let (reply, decision) = with_args(line, |args| {
        part.steps.push((0, args.len()));
        send_part(
            decider,
            "_DECIDE",
            &part,
            AT_HAND,
            &Vec::from_iter(args.iter()),
        )
    });
    match PartReport::decode(&decision).unwrap() {
        PartReport::Committed(verdicts) => send(participant, &[b"_RELEASE", b"0-0-0", verdicts[0]]),
        other => return Err(format!("{other:?}")),
    };
    Ok(reply)
}

fn two_groups(protocol: Protocol) -> [Fixture; 2] {
    ["h", "c"].map(|it| filled(&[it], protocol))
}

fn check_like_one_group(line: &str, predicted: &str) {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let (mut groups, mut alone) = (two_groups(protocol), filled(&["h", "c"], protocol));
        assert_eq!(
            attempt(&mut groups, line, predicted),
            Ok(run_raw(&mut alone, line)),
            "{line}"
        );
        for (group, keys) in groups.iter_mut().zip([AT_HAND, CALLED]) {
            for dump in keys.map(|key| format!("DUMP {key}")) {
                assert_eq!(run(group, &dump), run(&mut alone, &dump), "{line}: {dump}");
            }
        }
    }
}

/// A script with these statements, in which `r` is `redis.pcall`.
fn script(statements: &str) -> String {
    format!(r#"EVAL "local r = redis.pcall {statements}" 0"#)
}

#[test]
fn pieces_behave_like_their_command() {
    for (line, predicted) in [
        ("RENAME cl cn", "RENAME cl cn"),
        ("DEL cv hv cv hn", "DEL cv,DEL cv"),
        ("MGET cv hl cl hv", "MGET cv,MGET cl"),
        ("MSET cl 2 hn 3", "SET cl 2"),
        ("MSETNX hn 2 cv 3", "EXISTS cv"),
        ("MSETNX hn 2 cn 3", "EXISTS cn,SET cn 3"),
        ("RPOPLPUSH cl hl", "LINDEX cl -1,RPOP cl"),
        ("LMOVE hl cv LEFT RIGHT", "RPUSH cv a"),
        ("LMOVE hl cl LEFT UP", ""),
        ("BLMOVE cn hv LEFT LEFT 0", "LINDEX cn 0"),
        ("SMOVE hs cs h", "SCARD cs,SADD cs h"),
        ("SMOVE cs hv c", "SCARD cs"),
        ("LMPOP 3 hn cl hl LEFT COUNT 5", "LMPOP 1 cl LEFT COUNT 5"),
        ("BZPOPMIN cn hn 0", "BZPOPMIN cn 0"),
        ("XREAD STREAMS cx hn hx 0 0 0", "XREAD STREAMS cx 0"),
        (
            "XREADGROUP GROUP g a STREAMS hx cn > >",
            "XPENDING cn g - + 0",
        ),
        (
            "XREADGROUP GROUP g a STREAMS hx cx > >",
            "XPENDING cx g - + 0,XREADGROUP GROUP g a STREAMS cx >",
        ),
    ] {
        check_like_one_group(line, predicted);
    }
}

#[test]
fn listings_see_earlier_writes() {
    for (listing, calls) in [
        ("'KEYS','*'", format!("_RANGE 0 {POSITIONS} MATCH *")),
        (
            "'SCAN',0,'TYPE','list'",
            format!("_RANGE 0 {POSITIONS} TYPE list"),
        ),
        ("'DBSIZE'", "_OTHERS @".to_owned()),
    ] {
        for (write, call, key) in [
            ("'DEL','cl'", "DEL cl", "cl"),
            ("'LPUSH','cn',1", "LPUSH cn 1", "cn"),
        ] {
            let predicted = format!("{call};{},TYPE {key}", calls.replace('@', key));
            check_like_one_group(
                &script(&format!("r({write}) return r({listing})")),
                &predicted,
            );
        }
    }
}

#[test]
fn wrong_predictions_commit_nothing() {
    for (statement, predicted) in [
        ("r('SET','cv',2)", ";SET cv 3"),
        ("r('SET','cv',2)", ""),
        ("r('SET','cv',2)", ";SET cv 2;DEL cl"),
        ("r('RENAME','cl','hl')", ""),
        ("r('SADD','hs','c') r('SORT','hs','BY','*v')", ""),
    ] {
        let mut groups = two_groups(Protocol::Resp2);
        let report = attempt(
            &mut groups,
            &script(&format!("r('INCR','hv') {statement}")),
            predicted,
        );
        assert!(report.unwrap_err().starts_with("Mismatch"), "{statement}");
        assert_eq!(run(&mut groups[0], "GET hv"), r#""1""#);
    }
}

#[test]
fn a_script_may_add_to_a_full_called_key_only_if_it_also_consumes() {
    for (first, predicted, is_undone) in [
        ("hl", ";LPUSH cn 1", true),
        ("cl", "LPOP cl;LPUSH cn 1", false),
    ] {
        let mut groups = two_groups(Protocol::Resp2);
        groups[1].keyspace.ledger.mark(b"c", Some(Fullness::Full));
        let line = script(&format!("r('LPOP','{first}') r('LPUSH','cn',1)"));
        let report = attempt(&mut groups, &line, predicted).err();
        assert_eq!(
            report.map(|it| it.starts_with("Undone")),
            is_undone.then_some(true)
        );
    }
}

#[test]
fn a_hold_on_the_whole_group_locks_all_keys_until_it_lapses() {
    let fixture = &mut Fixture::default();
    let share = Share::of(&fixture.authority, b"").encode();
    let part = TransactionPart {
        whole_group: Some(&share),
        ..TransactionPart::default()
    };
    let (_, report) = send_part(fixture, "_HOLD", &part, AT_HAND, &[]);
    assert!(matches!(
        PartReport::decode(&report),
        Some(PartReport::Held(..))
    ));
    assert!(fixture.authority.transactions.is_locked(b"other"));
    fixture.now_ms += 1000;
    run(fixture, "_FORGET");
    assert!(!fixture.authority.transactions.has_locks());
}

/// Prepares a batch with one call and the called key `cv`, under rules that `;` separates.
fn prepare_under(rules: &str, call: &str) -> Result<(), CommandError> {
    let fixture = &mut filled(&["c"], Protocol::Resp2);
    for rule in rules.split(';') {
        let words = Vec::from_iter(rule.split(' ').map(str::as_bytes));
        let change = PolicyChange::parse(&words[1..], &|it| it.len() == 2).unwrap();
        let policies = fixture.authority.policies().with(words[0], &change);
        fixture.authority.set_policies(policies.unwrap());
    }
    let mut calls = PartCalls {
        seed: Some(1),
        ..PartCalls::default()
    };
    calls.own.keys.push(b"cv"[..].into());
    calls.own.calls.push(KeyCall {
        words: call.split(' ').map(Vec::from).collect(),
        ..KeyCall::default()
    });
    let part = TransactionPart {
        loan_bytes: 1000,
        batch: Some(BatchMarks {
            steps: &[],
            keys: &[BatchMarks::COPIED],
        }),
        calls: Some(calls),
        ..TransactionPart::default()
    };
    let (part, mut reply) = (part.encode(), Vec::new());
    let request = RequestBuf::of([&b"_PREPARE"[..], &part, b"1", b"cv"]);
    let command = lookup_logged(request.get(0))?;
    let out = &mut Encoder::new(&mut reply, Protocol::Resp2);
    execute(fixture, &command, request.get(0), out)
}

#[test]
fn calls_obey_the_rules_of_their_prefixes() {
    let listing = format!("_RANGE 0 {POSITIONS}");
    assert_eq!(
        prepare_under("cv WITHIN de;cl WITHIN de eu", &listing),
        Ok(())
    );
    let stricter = prepare_under("cv WITHIN de eu;cl WITHIN de", &listing);
    assert!(matches!(stricter, Err(CommandError::NotServed(_))));

    assert_eq!(prepare_under("c MAXMEMORY 1mb", "SETRANGE cv 9 x"), Ok(()));
    let error = prepare_under("c MAXMEMORY 1mb", "SETRANGE cv 9999999 x").unwrap_err();
    assert!(
        error.to_string().contains("far beyond MAXMEMORY"),
        "{error}"
    );
}

/// What happens to a hold before the decision.
#[derive(Clone, Copy, Debug)]
enum HoldFate {
    Intact,
    Lapsed,
    /// It lapses, and is renewed after the write.
    Renewed,
    /// An older transaction uses the keys.
    Overtaken,
}

/// Holds the keys at hand, runs `between`, and then decides a script at the pinned time.
fn decide_at_pin(level: Level, fate: HoldFate, between: &str, reads_time: bool) -> String {
    let fixture = &mut filled(&["h", "o"], Protocol::Resp2);
    fixture.level = level;
    let (older, mut part) = (TransactionPart::default(), TransactionPart::default());
    part.priority.since_us += 1;
    let (_, held) = send_part(fixture, "_HOLD", &part, AT_HAND, &[]);
    let Some(PartReport::Held(pin, _)) = PartReport::decode(&held) else {
        panic!("the keys are not held");
    };
    part.calls = Some(PartCalls {
        pin: Some(pin),
        reads_time,
        ..PartCalls::default()
    });
    match fate {
        HoldFate::Intact => {}
        HoldFate::Lapsed | HoldFate::Renewed => fixture.authority.transactions.lapse(i64::MAX),
        HoldFate::Overtaken => drop(send_part(fixture, "_DECIDE", &older, AT_HAND, &[])),
    }
    fixture.authority.transactions.take_unlocked();
    // Like a feed, this write does not wait for holds.
    let transactions = std::mem::take(&mut fixture.authority.transactions).encode();
    for line in between.split(';') {
        run(fixture, line);
    }
    fixture.authority.transactions = Transactions::decode(&transactions, 0, 1).unwrap();
    if matches!(fate, HoldFate::Renewed) {
        send_part(fixture, "_HOLD", &part, AT_HAND, &[]);
    }
    part.calls.as_mut().unwrap().seed = Some(1);
    part.steps.push((0, 3));
    let script = b"redis.call('time') return redis.call('exists', 'hv', 'on')";
    let (_, report) = send_part(fixture, "_DECIDE", &part, AT_HAND, &[b"EVAL", script, b"0"]);
    format!("{:?}", PartReport::decode(&report).unwrap())
}

#[test]
fn a_script_sees_no_write_that_follows_its_pinned_time() {
    for (fate, between, reads_time, report) in [
        (HoldFate::Intact, "SET hv 2", true, "Committed"),
        (HoldFate::Lapsed, "SET ov 2", true, "Committed"),
        (HoldFate::Lapsed, "SET hv 2", true, "Aborted"),
        (HoldFate::Lapsed, "SET hn 2", true, "Aborted"),
        (HoldFate::Renewed, "GET hv", true, "Committed"),
        (HoldFate::Renewed, "SET hv 2", true, "Aborted"),
        (HoldFate::Overtaken, "GET hv", true, "Committed"),
        (HoldFate::Overtaken, "SET hv 2", true, "Aborted"),
        // The script uses this key without naming it.
        (HoldFate::Intact, "SET on 2", true, "Missing"),
        (HoldFate::Intact, "GET hv", false, "Mismatch"),
    ] {
        let decided = decide_at_pin(Level::CURRENT, fate, between, reads_time);
        assert!(
            decided.starts_with(report),
            "{fate:?}, {between}: {decided}"
        );
    }
}

#[test]
fn a_script_sees_no_removal_that_follows_its_pinned_time() {
    for (fate, between, report) in [
        (HoldFate::Lapsed, "DEL hv", "Aborted"),
        (HoldFate::Lapsed, "SET hn 2;DEL hn", "Aborted"),
        (HoldFate::Lapsed, "RENAME hv ov", "Aborted"),
        (HoldFate::Lapsed, "FLUSHALL", "Aborted"),
        (HoldFate::Lapsed, "SWAPDB 0 1", "Aborted"),
        (HoldFate::Lapsed, "DEL ov", "Committed"),
        (HoldFate::Renewed, "DEL hv", "Aborted"),
        (HoldFate::Overtaken, "DEL hv", "Aborted"),
        (HoldFate::Intact, "DEL hv", "Committed"),
        (HoldFate::Intact, "SET on 2;DEL on", "Missing"),
    ] {
        for (level, report) in [(Level::V9, report), (Level::V8, "Committed")] {
            let decided = decide_at_pin(level, fate, between, true);
            assert!(
                decided.starts_with(report),
                "{level}, {fate:?}, {between}: {decided}"
            );
        }
    }
}
