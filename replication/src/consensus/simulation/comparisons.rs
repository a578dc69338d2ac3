//! Logs that have parted after a power cut, in the positions where they are hardest to compare.
//!
//! The first member has decided ten entries in the old round. The others have only five of them,
//! and have gone on in the new round.

use omnipaxos::ballot_leader_election::Ballot;
use omnipaxos::messages::sequence_paxos::Promise;
use omnipaxos::util::LogSync;

use super::super::entry::LogSlot;
use super::super::mark::{Marks, Origin, Tail};
use super::rules::{TICK, open, three};
use super::*;

const DECIDED: u64 = 10;
const KEPT: u64 = 5;

fn old_round() -> Ballot {
    Ballot::with(1, 3, 0, 1)
}

fn new_round() -> Ballot {
    Ballot::with(1, 4, 0, 2)
}

fn mark_of(index: u64) -> Mark {
    Mark::of(&encode(index, &[]))
}

fn old_log() -> Meta {
    Meta {
        promise: Some(old_round()),
        accepted_round: Some(old_round()),
        decided: DECIDED,
        end: DECIDED,
        ..Meta::new(three(1))
    }
}

fn first_member(meta: Meta, trimmed: u64) -> Replica {
    let mut replica = open(1, meta, DECIDED);
    replica.trim(LogIndex(trimmed));
    assert_eq!(replica.trimmed().0, trimmed);
    replica
}

fn shorter_log() -> Tail {
    Tail {
        round: new_round(),
        behind: LogIndex(DECIDED),
        mark: Mark::Absent,
        decided: LogIndex(KEPT),
        end: LogIndex(KEPT),
        end_mark: mark_of(KEPT),
        entries: Vec::new(),
    }
}

fn accepted_round(replica: &Replica) -> Option<Ballot> {
    replica.log.lock().meta.accepted_round
}

fn offer_checkpoint(to: &mut Replica, from: u64, round: Ballot) {
    let mark = mark_of(DECIDED);
    let offer = Message::CheckpointNeeded {
        index: LogIndex(DECIDED),
        origin: Some(Origin { round, mark }),
    };
    to.receive(NodeId(from), three(1).id, &offer.encode(), 2 * MS)
        .expect("a message");
}

/// Returns a healing member that has heard from both others.
fn healed(source_round: Option<Ballot>, trimmed: u64) -> Replica {
    let meta = Meta {
        source_round,
        owes: Some(Ballot::default()),
        ..old_log()
    };
    let mut replica = first_member(meta, trimmed);
    assert!(replica.is_healing());
    for from in [2, 3] {
        replica.take_tail(NodeId(from), shorter_log());
    }
    replica
}

#[test]
fn a_healing_member_discards_decided_entries_that_a_later_round_lacks() {
    for trimmed in [0, KEPT + 2] {
        let replica = healed(None, trimmed);
        assert!(replica.contradiction().is_some(), "trimmed to {trimmed}");
        assert_eq!(accepted_round(&replica), Some(old_round()));
    }
}

#[test]
fn a_healing_member_keeps_decided_entries_that_it_fetched_from_that_round() {
    for trimmed in [0, KEPT + 2] {
        let replica = healed(Some(new_round()), trimmed);
        assert!(!replica.is_healing() && replica.contradiction().is_none());
        assert_eq!(accepted_round(&replica), Some(new_round()));
        assert_eq!(replica.decided().0, DECIDED);
    }
}

/// Only a source of level 8 names the round of its checkpoint.
fn keeps_a_checkpoint_while_healing(is_round_named: bool) {
    let meta = Meta {
        owes: Some(Ballot::default()),
        ..Meta::new(three(1))
    };
    let mut replica = open(1, meta, 0);
    let ahead = Tail {
        behind: LogIndex(u64::MAX),
        ..shorter_log()
    };
    replica.take_tail(NodeId(2), ahead);
    if is_round_named {
        offer_checkpoint(&mut replica, 2, new_round());
    }
    replica.install_checkpoint(LogIndex(DECIDED), mark_of(DECIDED));
    let origin = Origin {
        round: new_round(),
        mark: Mark::Absent,
    };
    let indexes = [DECIDED, KEPT].map(LogIndex);
    replica.take_entries(NodeId(2), three(1).id, indexes, Vec::new(), Some(origin));
    for from in [2, 3] {
        replica.take_tail(NodeId(from), shorter_log());
    }
    assert!(!replica.is_healing() && replica.contradiction().is_none());
    assert_eq!(replica.decided().0, DECIDED);
}

#[test]
fn a_healing_member_keeps_a_checkpoint_that_the_others_have_not_reached() {
    keeps_a_checkpoint_while_healing(true);
    keeps_a_checkpoint_while_healing(false);
}

#[test]
fn catching_up_with_a_shorter_log_does_not_make_a_log_newer() {
    for trimmed in [0, KEPT + 2] {
        let mut replica = first_member(old_log(), trimmed);
        replica.fall_behind(NodeId(2));
        let origin = Origin {
            round: new_round(),
            mark: Mark::Absent,
        };
        let indexes = [DECIDED, KEPT].map(LogIndex);
        replica.take_entries(NodeId(2), three(1).id, indexes, Vec::new(), Some(origin));
        replica.take_tail(NodeId(2), shorter_log());
        assert!(replica.catch_up.is_none());
        assert_eq!(replica.log.lock().lineage(), old_round());
    }
}

#[test]
fn a_checkpoint_of_lost_entries_does_not_replace_a_later_log() {
    let wants_checkpoint = |round| {
        let meta = Meta {
            promise: Some(new_round()),
            accepted_round: Some(new_round()),
            decided: KEPT,
            end: KEPT + 3,
            ..Meta::new(three(1))
        };
        let mut replica = open(2, meta, KEPT);
        replica.fall_behind(NodeId(1));
        offer_checkpoint(&mut replica, 1, round);
        replica.wanted_checkpoint().is_some()
    };
    assert!(wants_checkpoint(new_round()));
    assert!(!wants_checkpoint(old_round()));
}

/// The first source falls silent, and the next one has the entries that the group has lost.
#[test]
fn fetched_entries_do_not_get_the_round_of_an_earlier_source() {
    let mut replica = open(3, Meta::new(three(1)), 0);
    let mut fetch = |round, behind, upto| {
        replica.catch_up = None;
        replica.fall_behind(NodeId(1));
        let origin = Origin {
            round,
            mark: mark_of(behind),
        };
        let entries = (behind + 1..=upto).map(|id| encode(id, &[])).collect();
        let indexes = [behind, upto].map(LogIndex);
        replica.take_entries(NodeId(1), three(1).id, indexes, entries, Some(origin));
        assert_eq!(replica.decided().0, upto);
        replica.log.lock().agrees_with(&shorter_log())
    };
    fetch(new_round(), 0, 3);
    assert!(!fetch(old_round(), 3, DECIDED));
}

/// Returns a candidate that was promised a longer log, with this mark at its last decided entry.
fn candidate_promised(theirs: Mark) -> Replica {
    let mut replica = first_member(old_log(), 0);
    let lead = Message::Lead { above: 4 }.encode();
    replica
        .receive(NodeId(2), three(1).id, &lead, MS + 1000 * TICK)
        .expect("a message");
    let end = DECIDED + 3;
    let suffix = (DECIDED + 1..=end).map(|id| LogSlot(encode(id, &[])));
    let promise = Promise {
        n: replica.log.lock().meta.promise.expect("it is a candidate"),
        n_accepted: new_round(),
        decided_idx: end as usize,
        accepted_idx: end as usize,
        log_sync: Some(LogSync {
            decided_snapshot: None,
            suffix: suffix.collect(),
            sync_idx: DECIDED as usize,
            stopsign: None,
        }),
    };
    let marks = Marks {
        own: mark_of(end),
        index: DECIDED,
        theirs,
        lineage: new_round(),
    };
    replica.weigh(NodeId(2), promise, marks);
    replica
}

/// A member can trim its log between making a promise and sending it.
#[test]
fn a_candidate_continues_only_a_log_that_has_its_last_decided_entry() {
    assert_eq!(candidate_promised(mark_of(DECIDED)).end().0, DECIDED + 3);
    assert_eq!(candidate_promised(mark_of(99)).end().0, DECIDED);
    let trimmed = candidate_promised(Mark::Unknown);
    assert_eq!(trimmed.end().0, DECIDED);
    assert_eq!(trimmed.catch_up.map(|it| it.source), Some(NodeId(2)));
}
