//! [`FloodPeer`]: the exchange between a directory and a linked other one.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::message::FloodMessage;
use super::{ANSWER_TIMEOUT_NS, PAGE_BYTES};

/// Maximum size of the new records queued for one peer, in bytes.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of other messages queued for one peer; further ones are dropped.
const MESSAGES_MAX: usize = 64;

/// Half of the first pause after a peer had nothing new, in nanoseconds.
const REST_NS: u64 = 500_000_000;
/// Maximum number of times that the pause is doubled.
const REST_DOUBLINGS: u32 = 7;

/// An expected answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpectedAnswer {
    /// The leaves that differ.
    Leaves,
    /// The records in some leaves.
    Pull,
    /// The next page of a scan.
    Scan,
}

/// Invariants: `queued_bytes` is the sum of `queue`'s lengths and at most [`QUEUE_BYTES_MAX`];
/// `messages.len() <= MESSAGES_MAX`.
#[derive(Debug, Default)]
pub(super) struct FloodPeer {
    /// New records to be sent.
    queue: VecDeque<Bytes>,
    queued_bytes: usize,
    /// True if records had to be left out; the peer must find them by comparing.
    is_lagging: bool,
    messages: Vec<Bytes>,
    /// Leaves whose records are still to be requested.
    to_pull: BTreeSet<u16>,
    /// Expected answers with their deadlines.
    work: Vec<(ExpectedAnswer, u64)>,
    /// True if requests have brought new records.
    has_progress: bool,
    /// Number of consecutive exchanges without new records; it determines the pause until
    /// `rests_until_ns`.
    fruitless: u32,
    rests_until_ns: u64,
}

impl FloodPeer {
    /// Queues a new record; returns whether there was room.
    pub(super) fn push(&mut self, record: Bytes) -> bool {
        if self.queued_bytes + record.len() > QUEUE_BYTES_MAX {
            self.is_lagging = true;
            return false;
        }
        self.queued_bytes += record.len();
        self.queue.push_back(record);
        true
    }

    pub(super) fn send(&mut self, message: Bytes) {
        if self.messages.len() < MESSAGES_MAX {
            self.messages.push(message);
        }
    }

    /// Takes everything queued: new records in batches, then the other messages.
    pub(super) fn take_messages(&mut self) -> Vec<Bytes> {
        let mut out = Vec::new();
        while !self.queue.is_empty() {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while bytes < PAGE_BYTES
                && let Some(record) = self.queue.pop_front()
            {
                bytes += record.len();
                batch.push(record);
            }
            out.push(FloodMessage::Records(batch).encode());
        }
        self.queued_bytes = 0;
        out.append(&mut self.messages);
        out
    }

    /// Whether records were left out since the last call.
    pub(super) fn take_lag(&mut self) -> bool {
        std::mem::take(&mut self.is_lagging)
    }

    pub(super) fn wait_for(&mut self, work: ExpectedAnswer, now_ns: u64) {
        self.finish(work);
        self.work.push((work, now_ns + ANSWER_TIMEOUT_NS));
    }

    /// Notes that an answer has come; returns whether it was expected.
    pub(super) fn finish(&mut self, work: ExpectedAnswer) -> bool {
        let before = self.work.len();
        self.work.retain(|(waiting, _)| *waiting != work);
        self.work.len() < before
    }

    pub(super) fn is_waiting_for(&self, work: ExpectedAnswer) -> bool {
        self.work.iter().any(|(waiting, _)| *waiting == work)
    }

    pub(super) fn is_working(&self) -> bool {
        !self.work.is_empty()
    }

    /// Gives up on answers that are overdue.
    pub(super) fn give_up(&mut self, now_ns: u64) {
        let before = self.work.len();
        self.work.retain(|(_, deadline_ns)| now_ns < *deadline_ns);
        if self.work.len() < before {
            self.to_pull.clear();
        }
    }

    pub(super) fn add_pulls(&mut self, leaves: Vec<u16>, limit: usize) {
        for leaf in leaves {
            if self.to_pull.len() < limit {
                self.to_pull.insert(leaf);
            }
        }
    }

    /// Takes the next leaves to request.
    pub(super) fn next_pulls(&mut self, limit: usize) -> Vec<u16> {
        let mut next = Vec::new();
        while next.len() < limit
            && let Some(leaf) = self.to_pull.pop_first()
        {
            next.push(leaf);
        }
        next
    }

    pub(super) fn made_progress(&mut self) {
        self.has_progress = true;
    }

    /// Whether new records have come since the last call. If not, the peer has records that this
    /// node does not believe, and is left alone for a while, longer each time.
    pub(super) fn take_progress(&mut self, now_ns: u64) -> bool {
        let has_progress = std::mem::take(&mut self.has_progress);
        self.fruitless = if has_progress {
            0
        } else {
            self.fruitless.saturating_add(1)
        };
        let rest_ns = REST_NS << self.fruitless.min(REST_DOUBLINGS);
        self.rests_until_ns = if has_progress { 0 } else { now_ns + rest_ns };
        has_progress
    }

    pub(super) fn is_resting(&self, now_ns: u64) -> bool {
        now_ns < self.rests_until_ns
    }
}
