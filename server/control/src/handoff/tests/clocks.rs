//! Moves and reclaims between groups whose steady times differ.

use std::cell::Cell;

use bailiwick_cluster::routing::internal_request::{self, Failure, Reply};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_keyspace::{ClockOffset, TimeShift};
use bailiwick_replication::{GroupId, Level, NodeId};
use bailiwick_state_machine::commands::ScriptInput;
use bailiwick_state_machine::state::{EntryHead, State, execute_single};

use super::world::{begun, begun_at};
use crate::handoff::clocks::measure;
use crate::handoff::{Convoy, End, PrefixBatch, Source, Step, TokenFloor};

const HOUR_MS: i64 = 3_600_000;

/// Runs a command at the time and level of the state, and returns its reply.
fn execute<'a>(state: &mut State, words: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let head = EntryHead {
        level: state.level,
        time_ms: state.time_ms,
        seed: 5,
    };
    let request = RequestBuf::of(words);
    let (_, reply) = execute_single(state, head, ScriptInput::NONE, Protocol::Resp2, |it| {
        it.command(0, request.get(0));
    });
    reply
}

fn run(state: &mut State, line: &str) -> String {
    let reply = String::from_utf8(execute(state, line.split(' ').map(str::as_bytes))).unwrap();
    assert!(!reply.starts_with('-'), "{line}: {reply}");
    reply
}

fn fill(state: &mut State) {
    let large_hash = format!("HSET a:large f {} g kept", "x".repeat(900));
    let large_entry = format!("XADD a:once IDMP p m * f {}", "x".repeat(900));
    for line in [
        "_DELEGATE a: 0",
        &large_entry,
        "SET a:string value EX 1800",
        "HSET a:small f value g kept",
        "HEXPIRE a:small 600 FIELDS 1 f",
        &large_hash,
        "HEXPIRE a:large 700 FIELDS 1 f",
        "EXPIRE a:large 900",
        "XADD a:stream 1-1 f value",
        "XADD a:stream 1-2 f value",
        "XGROUP CREATE a:stream g 0",
        "XREADGROUP GROUP g c STREAMS a:stream >",
        "XGROUP CREATECONSUMER a:stream g inactive",
        "XNACK a:stream g FAIL IDS 1 1-2",
    ] {
        run(state, line);
    }
}

fn durations(state: &mut State) -> [String; 8] {
    let replies = [
        "OBJECT IDLETIME a:string",
        "OBJECT IDLETIME a:large",
        "PTTL a:string",
        "PTTL a:large",
        "HPTTL a:small FIELDS 2 f g",
        "HPTTL a:large FIELDS 2 f g",
        "XPENDING a:stream g - + 9",
        "XINFO CONSUMERS a:stream g",
    ];
    replies.map(|line| run(state, line))
}

/// Moves `a:` to the second group in chunks of this size, or else in a batch.
fn move_prefix(groups: &mut [State; 2], chunk_bytes: Option<usize>) {
    run(&mut groups[0], "_MOVE a: 1");

    let own_clock = (groups[0].time_ms, ClockOffset::ZERO);
    let ask = || internal_request::parse(run(&mut groups[1], "_CLOCK").as_bytes());
    let shift = measure(|| own_clock, ask, 0).unwrap();
    let mut source =
        chunk_bytes.map(|it| Source::new(GroupId(0), NodeId(1), b"a:").with_chunks_of(it));
    let batch = PrefixBatch {
        prefixes: vec![b"a:".to_vec()],
        ..PrefixBatch::default()
    };
    let mut convoy = Convoy::of_batch(GroupId(0), NodeId(1), &batch).with_shift(shift);
    if let Some(source) = &mut source {
        source.set_shift(shift);
    }
    let mut answer = None;
    let last = loop {
        let step = match &mut source {
            Some(source) => source.next(&groups[0], answer.take()),
            None => convoy.next(&groups[0], answer.take()),
        };
        let (Step::Ask { group, command } | Step::Send { group, command }) = &step else {
            break step;
        };
        let words = command.iter().map(Vec::as_slice);
        let reply = execute(&mut groups[group.0 as usize], words);
        answer = Some(internal_request::parse(&reply));
    };
    assert_eq!(last, Step::End(End::Done));
    groups[1].check_invariants();
}

fn check_move(leads_ms: [i64; 2], chunk_bytes: Option<usize>) {
    let aged = || {
        let mut state = begun(GroupId(0));
        state.time_ms += leads_ms[0];
        fill(&mut state);
        state.time_ms += 60_000;
        state
    };
    let mut groups = [aged(), begun(GroupId(1))];
    groups[1].time_ms += leads_ms[1];
    move_prefix(&mut groups, chunk_bytes);
    assert_eq!(
        durations(&mut groups[1]),
        durations(&mut aged()),
        "{leads_ms:?} {chunk_bytes:?}"
    );
    for (later_ms, len) in [(39_999, ":1\r\n"), (1, ":2\r\n")] {
        groups[1].time_ms += later_ms;
        run(&mut groups[1], "XADD a:once IDMP p m * f v");
        assert_eq!(run(&mut groups[1], "XLEN a:once"), len);
    }
}

#[test]
fn lifetimes_and_idle_times_survive_records_patches_and_batches() {
    for leads_ms in [[0, HOUR_MS], [HOUR_MS, 0], [0, 300_000 * HOUR_MS]] {
        for chunk_bytes in [Some(1 << 20), Some(200), None] {
            check_move(leads_ms, chunk_bytes);
        }
    }
}

/// Runs a script on a key, and returns its time in microseconds.
fn told_us(state: &mut State) -> i64 {
    let line =
        "EVAL local\tt=redis.call('time');redis.call('incr',KEYS[1]);return(t[1]*1e6+t[2]) 1 a:k";
    run(state, line)[1..].trim_end().parse().unwrap()
}

#[test]
fn time_follows_a_moving_key_unless_a_clock_is_wrong_or_a_level_too_low() {
    for (lead_ms, levels, follows) in [
        (400, [Level::V9, Level::V9], true),
        (HOUR_MS, [Level::V9, Level::V9], false),
        (400, [Level::V9, Level::V8], false),
        (400, [Level::V8, Level::V9], false),
        (400, [Level::V8, Level::V8], false),
    ] {
        for chunk_bytes in [Some(200), None] {
            let mut groups = [0, 1].map(|it| begun_at(GroupId(it), levels[it as usize]));
            groups[0].time_ms += lead_ms;
            run(&mut groups[0], "_DELEGATE a: 0");
            let before_us = told_us(&mut groups[0]);
            move_prefix(&mut groups, chunk_bytes);
            let (after_us, case) = (told_us(&mut groups[1]), (lead_ms, levels, chunk_bytes));
            match follows {
                true => assert_eq!(after_us, before_us + 1, "{case:?}"),
                false => assert_eq!(after_us / 1000, groups[1].time_ms, "{case:?}"),
            }
            assert_eq!(run(&mut groups[1], "GET a:k"), "$1\r\n2\r\n");
        }
    }
}

#[test]
fn a_delayed_request_does_not_change_the_shift() {
    let (now_ms, mut delays_ms) = (Cell::new(0), [9000, 0].into_iter());
    let ask = || {
        now_ms.set(now_ms.get() + delays_ms.next().unwrap());
        let reply = format!("{} 0 0", now_ms.get() + HOUR_MS);
        Ok(Reply::Bulk(Some(reply.into_bytes())))
    };
    let shift = measure(|| (now_ms.get(), ClockOffset::ZERO), ask, 0);
    assert_eq!(shift, Ok(TimeShift(HOUR_MS)));
}

#[test]
fn only_an_older_build_gets_keys_without_a_measurement() {
    let after = |error: &str| {
        let ask = || Err(Failure::Refused(error.to_owned()));
        measure(|| (0, ClockOffset::ZERO), ask, 0).ok()
    };
    assert_eq!(after("ERR unknown command '_CLOCK'"), Some(TimeShift::ZERO));
    assert_eq!(after("CLUSTERDOWN no leader"), None);
}

#[test]
fn reclaimed_tokens_continue_above_every_clock_and_counter() {
    const NOW_MS: i64 = 600_000 * HOUR_MS;
    let at = |lead_ms: i64| (NOW_MS + lead_ms).unsigned_abs() * 1024;
    for (lead_ms, offset_ms, fence, expected, case) in [
        (0, 0, at(-5000), at(0), "correct clocks"),
        (0, 0, at(300), at(300) + 1_000_000, "skew"),
        (-HOUR_MS, HOUR_MS, 0, at(0), "booted behind"),
        (HOUR_MS, -HOUR_MS, 0, at(HOUR_MS), "booted ahead"),
        (0, 0, at(HOUR_MS), at(HOUR_MS) + (1 << 40), "an undone step"),
    ] {
        let (mut state, mut floor) = (begun(GroupId(0)), TokenFloor::default());
        state.time_ms = NOW_MS + lead_ms;
        state.keyspace.clock_offset = ClockOffset(offset_ms);
        state.keyspace.raise_fence(fence);
        for mut group in [state, begun(GroupId(1))] {
            let answer = internal_request::parse(run(&mut group, "_CLOCK").as_bytes());
            floor.note_answer(answer).unwrap();
        }
        for (error, is_ok) in [
            ("ERR unknown command '_CLOCK'", true),
            ("CLUSTERDOWN", false),
        ] {
            let answer = Err(Failure::Refused(error.to_owned()));
            assert_eq!(floor.note_answer(answer).is_ok(), is_ok);
        }
        assert_eq!(floor.token(2 * NOW_MS), expected, "{case}");
    }
}
