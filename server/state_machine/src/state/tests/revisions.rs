//! Reads across groups notice the changes that WATCH ignores.

use bailiwick_authority::transactions::TransactionPart;
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_ids::{GroupId, Level};

use crate::commands::ScriptInput;
use crate::state::testing::restored;
use crate::state::{EntryHead, State, execute_single};

/// Commands with their keys. Some restore the content that the key had before.
const UNWATCHED_EDITS: &[(&str, &str)] = &[
    ("s", "XGROUP CREATE s g 0"),
    ("s", "XGROUP CREATECONSUMER s g other"),
    ("s", "XGROUP DELCONSUMER s g other"),
    ("s", "XREADGROUP GROUP g me STREAMS s >"),
    ("s", "XCLAIM s g other 0 1-0"),
    ("s", "XAUTOCLAIM s g me 0 0"),
    ("s", "XNACK s g FAIL IDS 1 1-0"),
    ("s", "XCFGSET s IDMP-MAXSIZE 5"),
    ("s", "XIDMPRECORD s p i 1-0"),
    ("s", "XACK s g 1-0"),
    ("s", "XGROUP SETID s g 0"),
    ("s", "XGROUP DESTROY s g"),
    ("s", "XSETID s 9-0"),
    ("n", "SETBIT n 0 0"),
];

fn execute<'a>(state: &mut State, words: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let head = EntryHead {
        level: state.level,
        time_ms: 1000,
        seed: 1,
    };
    let (request, is_new) = (RequestBuf::of(words), state.applied.0 == 0);
    let (outcome, reply) = execute_single(state, head, ScriptInput::NONE, Protocol::Resp2, |it| {
        if is_new {
            it.genesis(1, 7, GroupId(0));
        }
        it.command(0, request.get(0));
    });
    outcome.unwrap();
    reply
}

fn run(state: &mut State, line: &str) {
    execute(state, line.split(' ').map(str::as_bytes));
}

/// Sends the part of a transaction across groups that has one key, and at most one step.
fn send_part(state: &mut State, command: &str, key: &str, line: &str) -> Vec<u8> {
    let step = Vec::from_iter(line.split_whitespace().map(str::as_bytes));
    let part = TransactionPart {
        steps: Vec::from_iter((!step.is_empty()).then_some((0, step.len()))),
        ..TransactionPart::default()
    };
    let part = part.encode();
    execute(
        state,
        [command.as_bytes(), &part, b"1", key.as_bytes()]
            .into_iter()
            .chain(step),
    )
}

fn group(level: Level) -> State {
    let mut state = State {
        level,
        ..State::empty()
    };
    run(&mut state, "XADD s 1-0 a b");
    run(&mut state, "SET n 1");
    state
}

#[test]
fn every_unwatched_edit_changes_the_version_that_all_replicas_report() {
    for is_across_groups in [false, true] {
        let state = &mut group(Level::CURRENT);
        let mut seen = Vec::from(["s", "n"].map(|key| send_part(state, "_PEEK", key, "")));
        for (key, line) in UNWATCHED_EDITS {
            let watched = state.keyspace.watch_state(0, key.as_bytes(), 0);
            match is_across_groups {
                true => drop(send_part(state, "_DECIDE", key, line)),
                false => run(state, line),
            }
            let report = send_part(state, "_PEEK", key, "");
            assert!(!seen.contains(&report), "{line}");
            assert_eq!(
                send_part(&mut restored(state), "_PEEK", key, ""),
                report,
                "{line}"
            );
            assert_eq!(
                state.keyspace.watch_state(0, key.as_bytes(), 0),
                watched,
                "{line}"
            );
            seen.push(report);
        }
    }
}

#[test]
fn a_rollback_restores_the_revision() {
    let keyspace = &mut group(Level::CURRENT).keyspace;
    let before = keyspace.revision(0, b"s", 0);
    keyspace.begin_undo();
    keyspace.begin_undo();
    keyspace.count_unwatched_edit(0, b"s");
    keyspace.keep_changes();
    keyspace.count_unwatched_edit(0, b"s");
    keyspace.roll_back();
    assert_eq!(keyspace.revision(0, b"s", 0), before);
    assert!(keyspace.encode_unwatched_edits().is_empty());
}

#[test]
fn checkpoints_of_level_7_get_no_counts() {
    let state = &mut group(Level::V7);
    UNWATCHED_EDITS
        .iter()
        .for_each(|(_, line)| run(state, line));
    assert!(state.keyspace.encode_unwatched_edits().is_empty());
}

#[test]
fn checkpoints_have_the_removals_since_a_hold_from_level_9() {
    for (level, is_removed) in [(Level::V8, None), (Level::V9, Some(true))] {
        let state = &mut group(level);
        send_part(state, "_HOLD", "s", "");
        let pinned = state.keyspace.last_write();
        run(state, "DEL n");
        let copy = restored(state).keyspace;
        assert_eq!(copy.removed_after(pinned)(b"n"), is_removed);
        assert_eq!(copy.last_write() == pinned, is_removed.is_none());
    }
}
