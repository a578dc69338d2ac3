//! [`PendingRecords`]: records that cannot be believed yet, because the record that would entitle
//! their author, or the author's key, has not arrived.
//!
//! Records of different nodes overtake each other: a prefix may be delegated by a group whose own
//! record is still on its way. Such records are held here until something changes. The number is
//! limited in total and for each sender, so that no sender can displace the records of others; the
//! sender's oldest record is dropped first. A record that waits too long is dropped with the reason
//! why it waited.

use std::collections::{HashMap, HashSet, VecDeque};

use bailiwick_replication::NodeId;
use bytes::Bytes;

use super::record::SignedRecord;
use super::store::Refusal;
use crate::node_key::PublicKey;

/// Maximum number of waiting records.
const PENDING_RECORDS_MAX: usize = 4096;
/// Maximum number of waiting records from one sender.
pub const PENDING_SENDER_MAX: usize = 1024;
/// Number of calls of [`PendingRecords::grow_older`] after which a record is dropped.
pub const PENDING_AGE_MAX: u32 = 30;

/// A waiting record.
#[derive(Debug)]
pub(super) struct Waiting {
    pub record: SignedRecord,
    pub from: NodeId,
    pub why: Refusal,
    /// The key with which its signature was verified.
    pub signed_with: Option<PublicKey>,
    pub age: u32,
}

/// Invariants: `waiting.len() <= PENDING_RECORDS_MAX`; `of_sender` counts them by sender, and no
/// count is 0 or above [`PENDING_SENDER_MAX`]; `known` holds their bytes.
#[derive(Debug, Default)]
pub(super) struct PendingRecords {
    waiting: VecDeque<Waiting>,
    of_sender: HashMap<NodeId, usize>,
    known: HashSet<Bytes>,
}

impl PendingRecords {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Adds a record, unless the same one is already waiting. Returns the record that was dropped
    /// to make room.
    pub(super) fn push(&mut self, new: Waiting) -> Option<Waiting> {
        if !self.known.insert(new.record.bytes().clone()) {
            return None;
        }
        let of_sender = self.of_sender.get(&new.from).copied().unwrap_or(0);
        let gone = if of_sender >= PENDING_SENDER_MAX {
            self.waiting
                .iter()
                .position(|waiting| waiting.from == new.from)
        } else {
            (self.waiting.len() >= PENDING_RECORDS_MAX).then_some(0)
        };
        let gone = gone.and_then(|index| self.waiting.remove(index));
        if let Some(gone) = &gone {
            self.forget(gone);
        }
        *self.of_sender.entry(new.from).or_default() += 1;
        self.waiting.push_back(new);
        gone
    }

    /// Takes all records, in order of arrival.
    pub(super) fn take_all(&mut self) -> VecDeque<Waiting> {
        self.of_sender.clear();
        self.known.clear();
        std::mem::take(&mut self.waiting)
    }

    /// Takes the records that have waited too long.
    pub(super) fn grow_older(&mut self) -> Vec<Waiting> {
        let (mut stay, mut gone) = (VecDeque::new(), Vec::new());
        for mut waiting in self.waiting.drain(..) {
            waiting.age += 1;
            if waiting.age < PENDING_AGE_MAX {
                stay.push_back(waiting)
            } else {
                gone.push(waiting)
            }
        }
        self.waiting = stay;
        for waiting in &gone {
            self.forget(waiting);
        }
        gone
    }

    fn forget(&mut self, gone: &Waiting) {
        self.known.remove(gone.record.bytes());
        if let Some(count) = self.of_sender.get_mut(&gone.from) {
            *count -= 1;
            if *count == 0 {
                self.of_sender.remove(&gone.from);
            }
        }
    }
}
