//! Which entries in flight hold up the read of a field that has just expired.

use bailiwick_authority::policy::{Policies, PolicyChange};
use bailiwick_frame::Protocol;
use bailiwick_ids::{GroupId, Level};

use crate::commands::{ScriptInput, lookup_logged};
use crate::state::testing::with_words;
use crate::state::{EntryHead, EntryWriter, Origin, State, UndecidedEntry, execute_single};

const HEAD: EntryHead = EntryHead {
    level: Level::CURRENT,
    time_ms: 1000,
    seed: 1,
};
const NODE: Origin = Origin {
    node: 1,
    incarnation: 1,
};

fn in_flight(line: &str) -> UndecidedEntry {
    let mut entry = Vec::new();
    let mut writer = EntryWriter::new(&mut entry, HEAD);
    let mut proposal = writer.proposal(NODE, 1, 0);
    with_words(line, |args| proposal.command(0, args));
    proposal.finish();
    UndecidedEntry::new(entry.into())
}

#[test]
fn a_part_of_a_transaction_may_revive_any_field_of_its_keys() {
    let state = &mut State {
        level: HEAD.level,
        ..State::empty()
    };
    let (outcome, _) = execute_single(state, HEAD, ScriptInput::NONE, Protocol::Resp2, |it| {
        it.genesis(1, 7, GroupId(0));
        for line in ["HSET h lasting v", "HSETEX h PX 100 FIELDS 1 f v"] {
            with_words(line, |args| it.command(0, args));
        }
    });
    outcome.unwrap();
    let fresh = state.fresh_expiry(HEAD.time_ms + 200);
    for (line, expected) in [
        ("HSET h lasting w", false),
        ("RENAME h renamed", true),
        ("_DECIDE part 2 h renamed RENAME h renamed", true),
        ("_PREPARE part 1 h", true),
        ("_PREPARE part 1 other", false),
        ("EVAL script 1 h", true),
        ("EVAL script 1 other", false),
    ] {
        let waits = with_words("HLEN h", |args| {
            fresh.may_be_undone(&lookup_logged(args).unwrap(), 0, args, &in_flight(line))
        });
        assert_eq!(waits, expected, "{line}");
    }
}

#[test]
fn reads_that_show_the_time_or_a_key_of_a_read_replica_are_not_backdated() {
    let mut state = State::empty();
    let readers = PolicyChange::parse(&[&b"READERS"[..], b"us"], &|_| true).unwrap();
    let policies = Policies::default().with(b"copied:", &readers).unwrap();
    state.authority.set_policies(policies);
    let fresh = state.fresh_expiry(HEAD.time_ms);
    for (line, expected) in [
        ("HGETALL h", true),
        ("MGET a b", true),
        ("PEXPIRETIME k", true),
        ("TTL k", false),
        ("PTTL k", false),
        ("HTTL h FIELDS 1 f", false),
        ("HPTTL h FIELDS 1 f", false),
        ("TIME", false),
        ("EVAL_RO script 1 k", false),
        ("MGET a copied:b", false),
        ("SORT_RO names GET *", false),
    ] {
        let is_backdated = with_words(line, |args| {
            fresh.may_be_ignored_by(&lookup_logged(args).unwrap(), args)
        });
        assert_eq!(is_backdated, expected, "{line}");
    }
}
