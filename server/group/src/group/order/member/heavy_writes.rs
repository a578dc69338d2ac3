//! Large writes, which keep a member's thread from answering heartbeats.
//!
//! Copying, writing and applying many megabytes takes longer than an election period. The leader
//! would be replaced, and so would each successor, which has to handle the same entry. So a leader
//! announces such work before it begins, and elections run slowly on all members for that time.
//!
//! A leader that dies meanwhile is missed as quickly as ever, since its links end. Its successor
//! inherits the rest of the time, as it may have to handle the same entry. Only a leader announces,
//! so one whose thread hangs is replaced when its last announcement has run out.

use bailiwick_replication::consensus::Outgoing;
use bailiwick_replication::link::Class;
use bailiwick_replication::{Feature, NodeId};

use super::Member;
use super::message::Message;

/// Less than this is handled well within an election period.
const HEAVY_BYTES: u64 = 4 << 20;
/// Time that each byte may take on its way through all members, in nanoseconds: 16 MB a second.
pub(super) const NS_PER_BYTE: u64 = 64;
/// Time that is allowed in addition, in nanoseconds.
const MARGIN_NS: u64 = 1_000_000_000;
/// Maximum length of an announcement, in nanoseconds.
const MAX_BUSY_NS: u64 = 60_000_000_000;

/// The announcement that lasts longest.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HeavyWrites {
    until: u64,
    length_ns: u64,
    /// The leadership in which this node has last announced something.
    promised: u64,
}

impl HeavyWrites {
    pub(super) fn is_announced(&self, now: u64) -> bool {
        now < self.until
    }
}

impl Member {
    /// Prepares for input of this size; returns the messages to send before it is passed in.
    pub fn announce(&mut self, input_bytes: u64, now: u64) -> Vec<Outgoing> {
        let own = self.replica.member().node;
        if self.replica.leader() != Some(own) {
            return Vec::new();
        }
        // A successor begins with what its own clients had sent to the previous leader.
        let promised = self.replica.promised();
        let is_new = !self.replica.is_leader() && self.heavy_writes.promised != promised;
        if input_bytes < HEAVY_BYTES && !is_new {
            return Vec::new();
        }
        let bytes = input_bytes + self.waiting_bytes();
        if bytes < HEAVY_BYTES || !self.sees_majority() {
            return Vec::new();
        }
        self.heavy_writes.promised = promised;
        let length_ns = MARGIN_NS + bytes * NS_PER_BYTE;
        self.note_busy(own, length_ns, now);
        for member in self.replica.configuration().members {
            let node = member.node;
            if self.reaches(node, Feature::MEMBER_REPORTS) {
                self.send(node, Class::Urgent, &Message::Busy { length_ns });
            }
        }
        self.replica.take_messages()
    }

    /// Handles an announcement.
    pub(super) fn note_busy(&mut self, from: NodeId, length_ns: u64, now: u64) {
        let length_ns = length_ns.min(MAX_BUSY_NS);
        let until = now + length_ns;
        if self.replica.leader() == Some(from) && until > self.heavy_writes.until {
            (self.heavy_writes.until, self.heavy_writes.length_ns) = (until, length_ns);
        }
    }

    /// Slows down elections while an announcement lasts, and the leader and a majority are linked.
    /// A leader that has lost its majority must say so in time, or a member that still reaches it
    /// would not take over.
    pub(super) fn pace_elections(&mut self, now: u64) {
        let is_linked = |node| node == self.replica.member().node || self.peers.contains_key(&node);
        let is_slow =
            self.heavy_writes.is_announced(now) && self.replica.leader().is_some_and(is_linked);
        let period_ns = (is_slow && self.sees_majority()).then_some(self.heavy_writes.length_ns);
        self.replica.stretch_elections(period_ns);
    }
}
