//! The requests under way to one group: those waiting to be packed, request batches whose clients
//! wait for an answer, and what is known of the leader.

use std::collections::{BTreeMap, VecDeque};

use bailiwick_group::group::batch_clients::NotedBatch;
use bailiwick_group::proposal::{Proposal, Withdrawals};
use bailiwick_replication::NodeId;
use bytes::Bytes;

/// Maximum number of times that the resend delay is doubled.
const MAX_DOUBLINGS: u32 = 4;

/// The state for one group.
#[derive(Default)]
pub(super) struct GroupQueue {
    pub(super) reads: BatchQueue,
    pub(super) writes: BatchQueue,
    pub(super) heard: LeaderHint,
    /// Round-robin counter for choosing a member when the leader is not known.
    pub(super) turn: usize,
}

/// The members' latest word on who leads.
#[derive(Clone, Copy, Default)]
pub(super) struct LeaderHint {
    /// `None` if they did not know, or the answer turned out to be wrong.
    pub(super) leader: Option<NodeId>,
    pub(super) at: u64,
}

/// The queue of either reads or writes.
#[derive(Default)]
pub(super) struct BatchQueue {
    /// Waiting proposals with their deadlines, the earliest first.
    pub(super) waiting: VecDeque<(u64, Box<Proposal>)>,
    pub(super) pending: BTreeMap<u64, PendingBatch>,
    pub(super) last: u64,
}

/// A request batch whose clients wait.
pub(super) struct PendingBatch {
    pub(super) proposals: Vec<Box<Proposal>>,
    pub(super) body: Bytes,
    pub(super) deadline: u64,
    pub(super) sent: Option<LastSend>,
    /// Earliest time to send it.
    pub(super) not_before: u64,
    /// Number of times it was sent.
    pub(super) times: u32,
    /// Number of times it was answered with `Elsewhere`, or refused by a busy group: `bounced <=
    /// times`. While a group elects a leader this happens every few milliseconds, and says nothing
    /// about how long an answer takes.
    pub(super) bounced: u32,
    /// Number of times that its link ended before the answer. That is no sign of a slow group, and
    /// backing off for it could put the next attempt beyond the deadline.
    interrupted: u32,
    withdrawals: Withdrawals,
    _noted: Option<NotedBatch>,
}

impl PendingBatch {
    /// Creates a request batch that is to be sent at once.
    pub(super) fn new(
        proposals: Vec<Box<Proposal>>,
        body: Bytes,
        deadline: u64,
        noted: Option<NotedBatch>,
    ) -> Self {
        Self {
            proposals,
            body,
            deadline,
            sent: None,
            not_before: 0,
            times: 0,
            bounced: 0,
            interrupted: 0,
            withdrawals: Withdrawals::default(),
            _noted: noted,
        }
    }

    /// Makes it due if it was last sent to this node.
    pub(super) fn note_link_down(&mut self, node: NodeId) {
        if self.sent.take_if(|sent| sent.to == node).is_some() {
            self.interrupted += 1;
        }
    }

    /// Makes it due if pops were withdrawn from it.
    pub(super) fn note_withdrawals(&mut self, now: u64) {
        if self.withdrawals.have_grown(&self.proposals, now) {
            self.sent = None;
        }
    }

    /// Whether it may have been executed: a member that says `Elsewhere` has not taken it, and each
    /// sending gets at most one such answer.
    pub(super) fn was_taken(&self) -> bool {
        self.unanswered() > 0
    }

    /// Number of times it was sent without an answer.
    pub(super) fn unanswered(&self) -> u32 {
        self.times - self.bounced
    }

    /// Time at which it is sent again unless there is an answer.
    pub(super) fn resend_at(&self, sent_at: u64, resend_ns: u64) -> u64 {
        let doublings = self.unanswered().saturating_sub(self.interrupted + 1);
        sent_at + (resend_ns << doublings.min(MAX_DOUBLINGS))
    }
}

/// The last recipient of a request batch, and the time of sending.
pub(super) struct LastSend {
    pub(super) to: NodeId,
    pub(super) at: u64,
    /// The leader at that time, if one was known and linked.
    pub(super) leader: Option<NodeId>,
}

impl GroupQueue {
    pub(super) fn kind(&mut self, reads: bool) -> &mut BatchQueue {
        if reads {
            &mut self.reads
        } else {
            &mut self.writes
        }
    }

    pub(super) fn kinds(&mut self) -> [&mut BatchQueue; 2] {
        [&mut self.reads, &mut self.writes]
    }

    pub(super) fn is_idle(&self) -> bool {
        self.reads.is_idle() && self.writes.is_idle()
    }
}

impl BatchQueue {
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.pending.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_silence_lengthens_the_backoff_and_lost_links_do_not() {
        let mut pending = PendingBatch::new(Vec::new(), Bytes::new(), u64::MAX, None);
        for (to, lost, delay) in [(1, 1, 10), (2, 2, 10), (3, 1, 10), (3, 3, 20)] {
            pending.times += 1;
            pending.sent = Some(LastSend {
                to: NodeId(to),
                at: 0,
                leader: None,
            });
            assert_eq!(pending.resend_at(0, 10), delay);
            pending.note_link_down(NodeId(lost));
            assert_eq!(pending.sent.is_none(), to == lost);
            assert!(pending.was_taken());
        }
    }
}
