//! Attempts whose decider is lost, with participants that hear nothing but what the test tells them.

use std::collections::BTreeSet;

use bailiwick_authority::transactions::{
    MAX_LISTED_ATTEMPTS, TransactionId, TransactionPart, Verdict, delivery,
};
use bailiwick_cluster::routing::internal_request::{Failure, Reply, parse};
use bailiwick_frame::{ErrorCode, Protocol, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::commands::ScriptInput;
use bailiwick_state_machine::state::{EntryHead, State, execute_single};
use bailiwick_state_machine::upstream::put_command;

use crate::handoff::{Answer, Survivors};

const GROUPS: [GroupId; 3] = [GroupId(0), GroupId(1), GroupId(2)];
const LOST: GroupId = GroupId(9);
const OTHER: GroupId = GroupId(8);

/// Each has all keys, which spares the test their prefixes.
struct Participants([State; 3]);

fn id(number: u64) -> TransactionId {
    TransactionId {
        node: 1,
        incarnation: 1,
        number,
    }
}

impl Participants {
    fn new() -> Self {
        Self(GROUPS.map(|_| State::empty()))
    }

    fn run(&mut self, group: GroupId, words: &[&[u8]]) -> Answer {
        let (state, request) = (
            &mut self.0[group.0 as usize],
            RequestBuf::of(words.iter().copied()),
        );
        let is_first = state.applied.0 == 0;
        let head = EntryHead {
            level: Level::CURRENT,
            time_ms: 1,
            seed: 1,
        };
        let (_, reply) = execute_single(state, head, ScriptInput::NONE, Protocol::Resp2, |entry| {
            if is_first {
                entry.genesis(1, head.seed, ROOT_GROUP);
            }
            entry.command(0, request.get(0));
        });
        state.check_invariants();
        parse(&reply)
    }

    /// Prepares the attempt that sets the key with its number.
    fn prepare(&mut self, groups: &[GroupId], number: u64, decider: GroupId) {
        let part = TransactionPart {
            id: id(number),
            decider: decider.0,
            steps: vec![(0, 3)],
            ..TransactionPart::default()
        };
        let (part, key) = (part.encode(), number.to_string().into_bytes());
        for group in groups {
            let _ = self.run(
                *group,
                &[b"_PREPARE", &part, b"1", &key, b"SET", &key, b"new"],
            );
        }
    }

    /// Brings one of all groups the decider's commit.
    fn release(&mut self, group: GroupId, number: u64) -> Answer {
        // No fencing token, no event, no change of a database.
        let verdict = Verdict::Commit(&[0, 0, 0]).encode();
        let all = GROUPS.iter().map(|it| (*it, &verdict[..]));
        let (id, verdict) = (id(number).to_string(), delivery((group, &verdict), all));
        self.run(group, &[b"_RELEASE", id.as_bytes(), &verdict])
    }

    /// Gives the order; its requests fail from the one with this name on.
    fn settle(&mut self, fails_at: &str) -> Result<(), Failure> {
        let mut survivors = Survivors {
            ask: &mut |groups, command| {
                let words = Vec::from_iter(command.iter().map(Vec::as_slice));
                let answer = |group: &GroupId| match words[0] == fails_at.as_bytes() {
                    true => Err(Failure::Refused("CLUSTERDOWN".to_owned())),
                    false => self.run(*group, &words),
                };
                groups.iter().map(answer).collect()
            },
            groups: GROUPS.to_vec(),
        };
        survivors.settle(&BTreeSet::from([LOST]), |_, _| {})
    }

    /// For each group, whether it has the key of an attempt; `None` if that is locked.
    fn have(&self, number: u64) -> [Option<bool>; 3] {
        let key = number.to_string().into_bytes();
        self.0.each_ref().map(|state| {
            let is_free = !state.authority.transactions.is_locked(&key);
            is_free.then(|| state.keyspace.entry(0, &key).is_some())
        })
    }
}

#[test]
fn what_one_participant_has_applied_is_committed_in_all_and_the_rest_in_none() {
    let mut groups = Participants::new();
    let last = 3 * MAX_LISTED_ATTEMPTS as u64 / 2;
    groups.prepare(&GROUPS, 0, OTHER);
    for number in 1..=last {
        groups.prepare(&GROUPS, number, LOST);
        if number % 2 == 0 {
            groups.release(GROUPS[number as usize % 3], number).unwrap();
        }
    }
    groups.settle("").unwrap();
    for number in 1..=last {
        assert_eq!(groups.have(number), [Some(number % 2 == 0); 3], "{number}");
    }
    assert_eq!(groups.have(0), [None; 3]);
}

#[test]
fn nothing_that_arrives_late_commits_a_disowned_attempt() {
    let mut groups = Participants::new();
    groups.prepare(&GROUPS[..2], 1, LOST);
    groups.settle("_CONCLUDE").unwrap_err();
    assert_eq!(
        groups.release(GROUPS[0], 1).unwrap_err().code(),
        ErrorCode::TryAgain
    );
    groups.prepare(&GROUPS[2..], 1, LOST);
    assert_eq!(groups.have(1), [None, None, Some(false)]);
    groups.settle("").unwrap();
    // The decider has come back, and may forget its verdict.
    assert_eq!(
        groups.release(GROUPS[0], 1),
        Ok(Reply::Simple("OK".to_owned()))
    );
    assert_eq!(groups.have(1), [Some(false); 3]);
    assert!(
        groups
            .0
            .iter()
            .all(|it| it.authority.transactions.memory_bytes() == 0)
    );
}

#[test]
fn only_the_verdicts_for_the_lost_group_are_written_off() {
    let mut groups = Participants::new();
    groups.prepare(&GROUPS, 1, OTHER);
    groups.release(GROUPS[0], 1).unwrap();
    groups.run(GROUPS[0], &[b"_WRITEOFF", b"2"]).unwrap();
    let records = groups.0[0].authority.transactions.committed();
    let awaited = records.flat_map(|it| it.1.verdicts.keys());
    assert_eq!(Vec::from_iter(awaited), [&GROUPS[1]]);
}

#[test]
fn the_command_of_a_redis_master_waits_for_a_lock() {
    let (mut groups, mut batch) = (Participants::new(), Vec::new());
    put_command(&mut batch, 0, [&b"APPEND"[..], b"1", b"er"]);
    groups.prepare(&GROUPS, 1, LOST);
    let follow = |groups: &mut Participants, sequence: &[u8]| {
        let words: [&[u8]; 6] = [b"_FOLLOW", b"0", sequence, &[0], b"", &batch];
        groups.run(GROUPS[0], &words).unwrap();
        groups.0[0].upstream.receipt.rest.to_vec()
    };
    assert_eq!(follow(&mut groups, b"1"), batch);
    groups.release(GROUPS[0], 1).unwrap();
    assert_eq!(follow(&mut groups, b"2"), b"");
    let length = groups.run(GROUPS[0], &[b"APPEND", b"1", b""]);
    assert_eq!(length, Ok(Reply::Integer("newer".len() as i64)));
}
