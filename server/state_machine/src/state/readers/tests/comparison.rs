//! A new export that reuses the reader's previous copy.

use super::*;
use crate::state::testing::restored;

/// Each line adds an element to a large value.
const GROWTH: [&str; 8] = [
    "APPEND r:string #",
    "RPUSH r:list #",
    "SADD r:set #",
    "HSET r:hash # 1",
    "ZADD r:sorted 1 #",
    "XADD r:stream * a #",
    "JSON.ARRAPPEND r:json $ \"#\"",
    "BF.ADD r:filter #",
];

fn grow(state: &mut State, number: usize) {
    for line in GROWTH {
        run_step(state, &line.replace('#', &format!("e{number:0200}")));
    }
}

fn filled() -> State {
    let mut state = group();
    run_step(&mut state, "JSON.SET r:json $ []");
    run_step(&mut state, "BF.RESERVE r:filter 0.01 100000");
    for number in 0..600 {
        grow(&mut state, number);
        run_step(&mut state, &format!("SET r:{number} {number:0200}"));
    }
    run_step(&mut state, "XGROUP CREATE r:stream g 0");
    state
}

fn copy_of(state: &State) -> ReaderCopy {
    let mut stream = begin(state);
    catch_up(state, &mut stream);
    stream.1
}

/// Runs a comparison, and calls `meanwhile` after each message.
fn compare(
    state: &mut State,
    previous: &ReaderCopy,
    mut meanwhile: impl FnMut(&mut State),
) -> (CopyExport, ReaderCopy) {
    let (mut export, mut copy) = begin(state);
    export.begin_comparison();
    while let Some(checksums) = export.next_checksums(state, 4096) {
        meanwhile(state);
        export.note_missing(&copy.reuse(Some(previous), &checksums).unwrap());
    }
    (export, copy)
}

/// The hash of each key's whole record.
fn content(keyspace: &bailiwick_keyspace::Keyspace) -> Vec<u64> {
    let mut hashes = Vec::new();
    let cursor = keyspace.scan(0, 0, 10_000, b"r:", |entry| {
        hashes.push(bailiwick_authority::record::put_transferred(
            &entry,
            0,
            &mut Vec::new(),
        ));
    });
    assert_eq!(cursor, 0);
    hashes.sort_unstable();
    hashes
}

#[test]
fn unchanged_values_of_any_type_are_not_sent_again_and_can_be_patched() {
    let old_leader = filled();
    let (previous, mut state) = (copy_of(&old_leader), restored(&old_leader));
    state.authority.set_policies(policies());
    let mut stream = compare(&mut state, &previous, |_| {});
    assert_eq!(catch_up(&state, &mut stream), 0);
    grow(&mut state, 600);
    run_step(&mut state, "DEL r:1");
    catch_up(&state, &mut stream);
    assert_eq!(content(stream.1.keyspace()), content(&state.keyspace));
    assert_eq!(content(previous.keyspace()), content(&old_leader.keyspace));
}

#[test]
fn any_change_before_or_during_a_comparison_reaches_the_copy() {
    let mut state = filled();
    let mut copy = copy_of(&state);
    for change in [
        "DEL r:1",
        "SET r:new 1",
        "PEXPIREAT r:2 9000",
        "PEXPIREAT r:string 9000",
        "PEXPIREAT r:set 9000",
        "SETRANGE r:string 5 x",
        "LSET r:list 3 x",
        &format!("HPEXPIREAT r:hash 9000 FIELDS 1 e{:0200}", 7),
        "XREADGROUP GROUP g me COUNT 1 STREAMS r:stream >",
        "RENAME r:sorted r:3",
        "SET r:3 small",
    ] {
        run_step(&mut state, change);
        let mut stream = compare(&mut state, &copy, |_| {});
        catch_up(&state, &mut stream);
        copy = stream.1;
        assert_eq!(
            content(copy.keyspace()),
            content(&state.keyspace),
            "{change}"
        );
    }
    let mut number = 0;
    let mut stream = compare(&mut state, &copy, |state| {
        number += 1;
        grow(state, 1000 + number);
        run_step(state, &format!("DEL r:{number}"));
    });
    catch_up(&state, &mut stream);
    assert_eq!(content(stream.1.keyspace()), content(&state.keyspace));
}

#[test]
fn a_renamed_value_of_any_type_is_not_sent_again_and_stays_within_the_coverage() {
    let mut state = filled();
    let previous = copy_of(&state);
    // The export learns of these renames only after it has compared their results.
    let mut swap = ["r:set r:new", "r:hash r:set", "r:new r:hash"].into_iter();
    let mut stream = compare(&mut state, &previous, |state| {
        for keys in swap.by_ref() {
            run_step(state, &format!("RENAME {keys}"));
        }
    });
    catch_up(&state, &mut stream);
    for (number, line) in GROWTH.iter().enumerate() {
        let key = line.split(' ').nth(1).unwrap();
        run_step(&mut state, &format!("RENAME {key} r:{number}"));
        assert!(catch_up(&state, &mut stream) < 1000, "{key}");
    }
    stream.0.set_receiver_level(Level::V7);
    run_step(&mut state, "RENAME r:0 r:1");
    assert!(catch_up(&state, &mut stream) > 100_000);
    assert_eq!(content(stream.1.keyspace()), content(&state.keyspace));
    stream.0.set_receiver_level(Level::V8);
    run_step(&mut state, "RENAME r:1 r:ap:1");
    catch_up(&state, &mut stream);
    assert_eq!(stream.1.keyspace().len(), state.keyspace.len() - 1);
}
