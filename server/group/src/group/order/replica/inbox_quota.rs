//! The limit on what other nodes may leave in the inbox of a replica's thread.
//!
//! Senders keep within it by themselves: a leader stops sending to a member that confirms nothing,
//! and a follower forwards only so much at once. It is reached if the thread does not run for long
//! and a sender is of an older build, or repeats itself.
//!
//! Invariant: a node's messages in the inbox, without the largest, take at most the limit.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_replication::NodeId;

/// The default limit, for each node.
const INBOX_BYTES: usize = 32 << 20;
/// Memory that a message takes beside its payload.
const MESSAGE_BYTES: usize = 64;

/// The fate of a message that arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admitted {
    Yes,
    /// It is dropped, as the first of its session. The link must be cut.
    Overrun,
    /// It is dropped, because an earlier one of its session was.
    No,
}

/// Counts the messages in an inbox.
#[derive(Debug)]
pub struct InboxQuota {
    limit_bytes: usize,
    /// By sender: the size of its messages, and of the largest.
    held: BTreeMap<NodeId, (usize, usize)>,
    overrun: BTreeSet<NodeId>,
}

impl Default for InboxQuota {
    fn default() -> Self {
        Self::new(INBOX_BYTES)
    }
}

impl InboxQuota {
    /// Creates the quota of an empty inbox.
    #[must_use]
    pub fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            held: BTreeMap::new(),
            overrun: BTreeSet::new(),
        }
    }

    /// Counts a message of a session, in which there must be no gap.
    pub fn admit(&mut self, from: NodeId, payload_bytes: usize) -> Admitted {
        if self.overrun.contains(&from) {
            Admitted::No
        } else if self.admit_repeatable(from, payload_bytes) {
            Admitted::Yes
        } else {
            self.overrun.insert(from);
            Admitted::Overrun
        }
    }

    /// Counts a message that is sent again if it is dropped; false if it is to be dropped.
    pub fn admit_repeatable(&mut self, from: NodeId, payload_bytes: usize) -> bool {
        let size = payload_bytes + MESSAGE_BYTES;
        let held = self.held.entry(from).or_default();
        let (bytes, largest) = (held.0 + size, held.1.max(size));
        let fits = bytes - largest <= self.limit_bytes;
        if fits {
            *held = (bytes, largest);
        }
        fits
    }

    /// Notes that a new session with a node has begun.
    pub fn note_session(&mut self, node: NodeId) {
        self.overrun.remove(&node);
    }

    /// Notes that all messages were taken out.
    pub fn note_emptied(&mut self) {
        self.held.values_mut().for_each(|held| *held = (0, 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_has_lost_a_message_gets_no_later_one() {
        let (mut quota, node, other) = (InboxQuota::new(1000), NodeId(1), NodeId(2));
        let sizes = [400, 1 << 30, 400, 400, 1];
        let fates = sizes.map(|bytes| quota.admit(node, bytes));
        assert_eq!(fates[..3], [Admitted::Yes; 3], "the largest is extra");
        assert_eq!(fates[3..], [Admitted::Overrun, Admitted::No]);
        assert_eq!(quota.admit(other, 400), Admitted::Yes);
        quota.note_emptied();
        assert_eq!(quota.admit(node, 1), Admitted::No);
        quota.note_session(node);
        assert_eq!(quota.admit(node, 1), Admitted::Yes);
    }
}
