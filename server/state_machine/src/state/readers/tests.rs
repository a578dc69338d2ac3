mod comparison;

use std::sync::Arc;

use bailiwick_authority::authority::{Authority, Place};
use bailiwick_authority::policy::{Policies, PolicyChange};
use bailiwick_authority::transactions::{Priority, TransactionPart, Verdict};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_ids::{GroupId, Level};
use bailiwick_keyspace::codec::Reader;
use bailiwick_keyspace::{ClockOffset, SlotRange};
use bytes::Bytes;

use super::*;
use crate::commands::{Counters, ScriptInput};
use crate::state::testing::with_words;
use crate::state::{
    EntryHead, Origin, ProposalWriter, ProxiedReply, State, decode_replies, execute_single,
};

const RULES: [&str; 3] = ["f: READERS us FRESH", "r: READERS us", "r:ap: READERS ap"];

fn policies() -> Policies {
    RULES.iter().fold(Policies::default(), |policies, line| {
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        let change = PolicyChange::parse(&words[1..], &|it| it.len() == 2).unwrap();
        policies.with(words[0], &change).unwrap()
    })
}

fn execute(state: &mut State, fill: impl FnOnce(&mut ProposalWriter<'_>)) -> String {
    let head = EntryHead {
        level: Level::CURRENT,
        time_ms: 1000,
        seed: 1,
    };
    let (_, replies) = execute_single(state, head, ScriptInput::NONE, Protocol::Resp2, fill);
    String::from_utf8_lossy(&replies).replace("\r\n", " ")
}

fn run(state: &mut State, words: &str) -> String {
    execute(state, |writer| {
        with_words(words, |args| writer.command(0, args))
    })
}

fn group() -> State {
    let mut state = State::empty();
    execute(&mut state, |writer| writer.genesis(2, 7, GroupId(0)));
    state.authority.set_policies(policies());
    state
}

fn proposal(words: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = ProposalWriter::new(&mut bytes, Origin::default(), 1, 0);
    with_words(words, |args| writer.proxied(Protocol::Resp2, 0, args));
    writer.finish();
    bytes
}

fn begin(state: &State) -> (CopyExport, ReaderCopy) {
    let (mut export, head) = CopyExport::begin(state, Arc::new(state.authority.coverage("us")));
    export.set_receiver_level(Level::CURRENT);
    (export, ReaderCopy::new(head))
}

/// Brings a copy to the next point, and returns the bytes that this took.
fn catch_up(state: &State, (export, copy): &mut (CopyExport, ReaderCopy)) -> usize {
    let mut bytes = 0;
    loop {
        let changes = export.next(state, 1000, 4096).unwrap();
        bytes += changes.bytes();
        copy.apply(changes).unwrap();
        if copy.point().is_some() {
            return bytes;
        }
    }
}

/// The reply of a copy whose group's time is at most 100 ms beyond its point.
fn read(copy: &ReaderCopy, is_under_lease: bool, words: &str) -> Option<String> {
    let view = copy.view(is_under_lease, (10, 100)).unwrap();
    let (outcomes, _) = view.answer(&proposal(words), (1 << 20, 0), &Counters::default());
    let ProxiedReply::Done(reply) = decode_replies(&outcomes).unwrap().pop()? else {
        panic!("{words} has failed");
    };
    Some(String::from_utf8_lossy(reply).replace("\r\n", " "))
}

#[test]
fn a_copy_follows_the_clock_offset_of_its_group() {
    let mut state = group();
    run(&mut state, "SET r:k v PX 9000");
    let mut stream = begin(&state);
    catch_up(&state, &mut stream);
    let (mut export, mut copy) = stream;
    for offset_ms in [3_600_000, -1000, 0] {
        state.keyspace.clock_offset = ClockOffset(offset_ms);
        let mut sent = Vec::new();
        export.next(&state, 1000, 4096).unwrap().put(&mut sent);
        let sent = Bytes::from(sent);
        let changes = CopyChanges::take(&mut Reader::new(&sent), &sent);
        copy.apply(changes.unwrap()).unwrap();
        let deadline = format!(":{} ", 10_000 + offset_ms);
        assert_eq!(read(&copy, false, "PEXPIRETIME r:k"), Some(deadline));
        assert_eq!(read(&copy, false, "PTTL r:k").unwrap(), ":8990 ");
    }
}

#[test]
fn the_coverage_is_what_the_group_serves_and_the_rules_name() {
    let (mut root, other) = (Authority::new(GroupId(0)), GroupId(1));
    root.set_policies(policies());
    let undivided = root.coverage("us");
    for prefix in [&b"r:a:"[..], b"r:b:", b"f:s:", b"f:s:hole:"] {
        let _ = root.delegate(prefix, GroupId(0)).unwrap();
    }
    root.spread(b"f:s:").unwrap();
    assert_eq!(root.coverage("us"), undivided);
    for name in [b"r:b:".to_vec(), SlotRange::of_key(b"{x}").name(b"f:s:")] {
        let _ = root.relocate(&name, other).unwrap();
        let _ = root.freeze(&name, 2, 1).unwrap();
    }
    let (coverage, mut covered) = (root.coverage("us"), 0);
    for head in [
        "",
        "r",
        "r:",
        "r:a:",
        "r:ap:",
        "r:b:",
        "f:",
        "f:s:",
        "f:s:hole:",
    ] {
        for key in ["{x}", "{y}"].map(|tag| format!("{head}{tag}").into_bytes()) {
            let rule = root
                .policies()
                .readers(&key)
                .filter(|it| it.1.regions == ["us"]);
            let is_covered = rule.is_some() && root.place(&key) == Place::Here;
            assert_eq!(coverage.covers(&key), is_covered, "{}", key.escape_ascii());
            assert_eq!(coverage.covers_fresh(&key), is_covered && key[0] == b'f');
            covered += usize::from(is_covered);
        }
    }
    assert_eq!(covered, 9);
}

#[test]
fn a_copy_gets_its_keys_only_and_of_large_ones_the_changes() {
    let mut state = group();
    for n in 0..3000 {
        run(&mut state, &format!("MSET r:{n} 1 r:ap:{n} 2 other:{n} 3"));
        run(&mut state, &format!("HSET f:large field{n} {n}"));
    }
    let mut stream = begin(&state);
    stream
        .1
        .apply(stream.0.next(&state, 1000, 100).unwrap())
        .unwrap();
    assert!(stream.1.point().is_none());
    (0..1500).for_each(|n| drop(run(&mut state, &format!("DEL r:{n}"))));
    assert!(catch_up(&state, &mut stream) > 30_000);
    assert_eq!(stream.1.keyspace().len(), 1501);
    run(&mut state, "HSET f:large field7 new");
    assert!(catch_up(&state, &mut stream) < 3000);
    assert_eq!(
        read(&stream.1, true, "HGET f:large field7").unwrap(),
        "$3 new "
    );
    assert_eq!(read(&stream.1, false, "GET r:2000").unwrap(), "$1 1 ");
    assert_eq!(read(&stream.1, true, "GET r:2000"), None);
    assert_eq!(read(&stream.1, false, "GET r:ap:1"), None);
    run(&mut state, "SWAPDB 0 1");
    assert!(stream.0.next(&state, 1000, 100).is_none());
    assert!(begin(&state).0.next(&group(), 1000, 100).is_none());
}

#[test]
fn a_key_that_may_just_have_expired_is_left_to_the_group() {
    let mut state = group();
    run(&mut state, "SET r:late 1 PXAT 1100");
    let (mut stream, script) = (
        begin(&state),
        "EVAL_RO return(redis.call('GET','r:late')) 0",
    );
    catch_up(&state, &mut stream);
    assert_eq!(read(&stream.1, false, script).unwrap(), "$1 1 ");
    run(&mut state, "SET r:soon 1 PXAT 1099");
    run(&mut state, "HSETEX r:hash PXAT 1050 FIELDS 1 a 1");
    catch_up(&state, &mut stream);
    assert_eq!(read(&stream.1, false, "PTTL r:late").unwrap(), ":90 ");
    for words in ["GET r:soon", "HGET r:hash a", script] {
        assert_eq!(read(&stream.1, false, words), None, "{words}");
    }
}

#[test]
fn a_footprint_has_all_that_may_change_fresh_keys() {
    let state = group();
    let of = |words| Footprint::of_proposal(&state.authority, &proposal(words));
    for words in [
        "GET f:a",
        "SET r:a 1",
        "EVAL x 0",
        "SCRIPT LOAD x",
        "_FREEZE other: 2 1",
    ] {
        assert_eq!(of(words), None, "{words}");
    }
    for words in [
        "SORT r:a STORE f:a",
        "EVAL x 1 f:a",
        "_BLOCK 1 1 1 2 0 BLMOVE q f:a LEFT LEFT 0",
    ] {
        let keys = of(words).unwrap().keys;
        assert!(keys.contains(b"f:a") && !keys.is_all(), "{words}");
    }
    for words in [
        "FLUSHALL",
        "SWAPDB 0 1",
        "_FLUSH ALL",
        "FUNCTION FLUSH",
        "_FOLLOW 1 1 m p b",
    ] {
        assert!(of(words).unwrap().keys.is_all(), "{words}");
    }
    assert!(of("_FREEZE r:a: 2 1").unwrap().has_move && of("_FREEZE r 2 1").unwrap().has_move);
}

/// Runs a step of a scenario. `LOCK` and `UNLOCK` stand for a transaction with the key `other`.
fn run_step(state: &mut State, step: &str) {
    let part = TransactionPart::default();
    let request = match step {
        "LOCK" => RequestBuf::of([&b"_PREPARE"[..], &part.encode(), b"1", b"other"]),
        "UNLOCK" => {
            let verdict = Verdict::Abort(Priority::default()).encode();
            RequestBuf::of([&b"_RELEASE"[..], part.id.to_string().as_bytes(), &verdict])
        }
        _ => RequestBuf::of(step.split(' ').map(str::as_bytes)),
    };
    let reply = execute(state, |writer| writer.command(0, request.get(0)));
    assert!(!reply.starts_with('-'), "{step}: {reply}");
}

#[test]
fn no_copy_shows_a_key_that_a_waiter_changes_without_an_announcement() {
    // In each scenario the last step makes the waiter change `f:a`, without naming it.
    for scenario in [
        "WAIT BLMOVE other f:a LEFT LEFT 0; RPUSH other x",
        "WAIT BLMOVE f:a other LEFT LEFT 0; LOCK; RPUSH f:a x; UNLOCK",
        "WAIT BRPOPLPUSH f:a other 0; LOCK; RPUSH f:a x; UNLOCK",
        "WAIT BLPOP other f:a 0; LOCK; RPUSH f:a x; UNLOCK",
        "WAIT BLMPOP 0 2 f:a other LEFT; LOCK; RPUSH f:a x; UNLOCK",
        "WAIT BZPOPMIN f:a other 0; LOCK; ZADD f:a 1 x; UNLOCK",
        "WAIT BZMPOP 0 2 f:a other MAX; LOCK; ZADD f:a 1 x; UNLOCK",
        "GROUPS; CONSUME STREAMS f:a other > >; LOCK; XADD f:a * a b; UNLOCK",
        "GROUPS; CONSUME STREAMS f:a other > >; XADD other * a b",
        "GROUPS; CONSUME STREAMS f:a >; XGROUP SETID f:a g 0; _FOUNDED",
        "GROUPS; CONSUME STREAMS f:a >; XGROUP DELCONSUMER f:a g me; _FOUNDED",
        "GROUPS; CONSUME CLAIM 50 STREAMS f:a >; _FOUNDED",
    ] {
        let (is_shown, is_changed) = play(scenario);
        assert!(
            is_changed && !is_shown,
            "{scenario}: changed: {is_changed}, shown: {is_shown}"
        );
    }
}

#[test]
fn a_copy_shows_the_keys_of_waiters_that_have_nothing_to_take() {
    for scenario in [
        "WAIT BLPOP f:a other 0; RPUSH other x",
        "GROUPS; WAIT XREAD BLOCK 0 STREAMS f:a other $ $; XADD other * a b",
        "GROUPS; CONSUME STREAMS f:a >; _FOUNDED",
    ] {
        let (is_shown, is_changed) = play(scenario);
        assert!(
            is_shown && !is_changed,
            "{scenario}: changed: {is_changed}, shown: {is_shown}"
        );
    }
}

/// Returns whether a copy shows `f:a` before the last step, and whether that step changes it.
fn play(scenario: &str) -> (bool, bool) {
    let scenario = scenario
        .replace(
            "GROUPS",
            "XADD f:a 1 a b; XGROUP CREATE f:a g $; XGROUP CREATE other g $ MKSTREAM",
        )
        .replace("CONSUME ", "WAIT XREADGROUP GROUP g me BLOCK 0 ")
        .replace("WAIT", "_BLOCK 1 1 1 2 0");
    let (mut state, (steps, last)) = (group(), scenario.rsplit_once("; ").unwrap());
    steps.split("; ").for_each(|it| run_step(&mut state, it));
    let (mut stream, before) = (begin(&state), state.keyspace.revision(0, b"f:a", 0));
    catch_up(&state, &mut stream);
    run_step(&mut state, last);
    (
        read(&stream.1, true, "TYPE f:a").is_some(),
        state.keyspace.revision(0, b"f:a", 0) != before,
    )
}

#[test]
fn a_script_writes_no_fresh_key_that_it_has_not_declared() {
    let mut state = group();
    let script = "EVAL redis.call('INCR','r:a');return(redis.call('INCR','f:a'))";
    assert!(run(&mut state, &format!("{script} 0")).starts_with("-CROSSSLOT"));
    assert!(run(&mut state, "EVAL redis.call('FLUSHALL') 0").contains("FRESH"));
    assert_eq!(run(&mut state, &format!("{script} 1 f:a")), ":1 ");
    assert_eq!(run(&mut state, "GET r:a"), "$1 1 ");
}
