//! Flow control: what a slow disk may cost in memory, on its own node and on the leader.
//!
//! The crate sends every entry to every follower, however far behind it is. So the leader counts
//! what each has not confirmed, its *backlog*, and ends the session of one that does not keep up.
//! Nothing more is sent until that member has worked through what it got and answers; it then
//! fetches the rest at its own pace (`catch_up`). A member whose write does not end leaves
//! consensus by itself once too many entries wait behind it.
//!
//! A member whose disk is *stalled* looks dead to elections: it neither leads nor is elected, as it
//! could not send a Prepare. It still learns what is decided, so that its clients get their replies.
//!
//! Invariants, for the [`QueueLimits`] in force:
//! * After [`Replica::ready`], the decided entries in a backlog, without the largest, take at most
//!   `backlog_bytes`. Undecided ones do not count, since a majority may need that very member.
//! * While a write is under way, entries are taken only as long as those that are not on disk take
//!   at most `unwritten_bytes`.

use std::collections::VecDeque;

use omnipaxos::ballot_leader_election::Ballot;

use super::Replica;
use super::injected_bug::{self, InjectedBug};
use crate::NodeId;

/// Memory that a message takes beside its payload while it waits in a queue.
const MESSAGE_BYTES: usize = 128;
/// Ticks after which a write that has not ended counts as blocked.
const BLOCKED_TICKS: u64 = 8;

/// Limits of the entries that a replica keeps in memory, or makes others keep. An entry is never
/// divided, so each may be exceeded by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    /// Decided entries that a member was sent and has not confirmed.
    pub backlog_bytes: usize,
    /// Entries that wait for this node's disk.
    pub unwritten_bytes: usize,
    /// Entries on disk that are kept for members that are a little behind.
    pub resident_bytes: usize,
}

impl Default for QueueLimits {
    /// Small in tests, so that they are reached.
    fn default() -> QueueLimits {
        QueueLimits {
            backlog_bytes: if cfg!(test) { 2400 } else { 16 << 20 },
            unwritten_bytes: if cfg!(test) { 2400 } else { 16 << 20 },
            resident_bytes: if cfg!(test) { 2400 } else { 8 << 20 },
        }
    }
}

/// The entries that a member was sent in this session and has not confirmed.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// For each message, the index up to which it may reach, and its size.
    messages: VecDeque<(u64, usize)>,
    bytes: usize,
}

impl Backlog {
    pub(super) fn push(&mut self, index: u64, payload_bytes: usize) {
        let bytes = payload_bytes + MESSAGE_BYTES;
        self.messages.push_back((index, bytes));
        self.bytes += bytes;
    }

    pub(super) fn confirm(&mut self, accepted: u64) {
        while let Some(&(index, bytes)) = self.messages.front()
            && index <= accepted
        {
            self.messages.pop_front();
            self.bytes -= bytes;
        }
    }

    /// Size of the decided entries without the largest.
    fn lag_bytes(&self, decided: u64) -> usize {
        let messages = self.messages.iter().filter(|(index, _)| *index <= decided);
        let sizes = messages.map(|(_, bytes)| *bytes);
        sizes.clone().sum::<usize>() - sizes.max().unwrap_or(0)
    }
}

impl Replica {
    /// Replaces the default limits.
    pub fn set_limits(&mut self, limits: QueueLimits) {
        self.limits = limits;
    }

    /// Sets whether the disk takes so long that the group should not count on this node.
    pub fn set_stalled(&mut self, is_stalled: bool) {
        if std::mem::replace(&mut self.is_stalled, is_stalled) != is_stalled {
            self.tell_status();
        }
    }

    /// Whether this node's disk is stalled.
    pub fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Whether anything has changed since the last write was handed out.
    pub fn has_unwritten(&self) -> bool {
        self.log.lock().is_dirty()
    }

    /// The largest backlog, as [`QueueLimits::backlog_bytes`] counts it.
    pub fn backlog_bytes(&self) -> usize {
        let decided = self.log.lock().decided();
        let backlogs = self.peers.values().map(|peer| &peer.backlog);
        let lags = backlogs.map(|backlog| backlog.lag_bytes(decided));
        lags.max().unwrap_or(0)
    }

    /// Size of the entries that wait for the end of the write under way.
    pub fn queued_bytes(&self) -> usize {
        match self.is_writing {
            true => self.log.lock().new_bytes(),
            false => 0,
        }
    }

    /// Stops sending to the members that do not keep up.
    pub(super) fn limit_backlogs(&mut self) {
        let (limit, leads) = (self.limits.backlog_bytes, self.epoch.is_some());
        let mut slow = Vec::new();
        for (node, peer) in &mut self.peers {
            let backlog = &mut peer.backlog;
            let is_slow = backlog.bytes > limit
                && backlog.lag_bytes(self.log.lock().decided()) > limit
                && !injected_bug::is_on(InjectedBug::NoFlowControl);
            if is_slow || !leads {
                *backlog = Backlog::default();
            }
            slow.extend((is_slow && leads).then_some(*node));
        }
        for node in slow {
            self.open_session(node);
        }
    }

    /// Whether the disk is so far behind that no more entries may be kept in memory.
    pub(super) fn is_overfull(&self) -> bool {
        let log = self.log.lock();
        self.is_writing && log.is_heavy(log.durable(), log.end(), self.limits.unwritten_bytes)
    }

    /// Whether a write does not end, because the disk is stalled or full.
    pub(super) fn is_blocked(&self) -> bool {
        self.is_stalled || self.is_writing && self.ticks >= self.write_began_at + BLOCKED_TICKS
    }

    /// Handles the sign of a node that has been elected. A blocked member cannot write the promise
    /// without which that leader tells it nothing, so it fetches what is decided instead.
    pub(super) fn note_leader(&mut self, leader: NodeId, ballot: Ballot) {
        let is_current = self.log.lock().meta.promise <= Some(ballot);
        if is_current && self.is_blocked() && !self.follows(leader, ballot) {
            self.fall_behind(leader);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_the_largest_entry_nor_undecided_ones_count_as_lag() {
        let mut backlog = Backlog::default();
        for (index, bytes) in [(1, 10), (2, 1 << 30), (3, 20), (4, 1 << 20)] {
            backlog.push(index, bytes);
        }
        assert_eq!(backlog.lag_bytes(3), 30 + 2 * MESSAGE_BYTES);
        backlog.confirm(2);
        assert_eq!(backlog.lag_bytes(4), 20 + MESSAGE_BYTES);
        backlog.confirm(4);
        assert_eq!(backlog.bytes, 0);
    }
}
