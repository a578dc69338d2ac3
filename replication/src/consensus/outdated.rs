//! Members whose build cannot read the log.
//!
//! A group may begin at the level of its cluster before it has heard all its members, and one of
//! them may turn out to run an older build. *Invariant: no node is sent an entry above its level.*
//! A member that would need one is *outdated*: it gets no further message of consensus, and what it
//! says counts for nothing. To the protocol that is a link that has failed in both directions.
//!
//! This ends with its next link, which may lead to a newer build, or when the log has lost those
//! entries to another leader.
//!
//! Not here: fetched entries (`catch_up`) and checkpoints, which are held back from any node.

use bytes::Bytes;
use omnipaxos::messages::Message as CrateMessage;
use omnipaxos::messages::sequence_paxos::PaxosMsg;
use omnipaxos::storage::SnapshotType;

use super::entry::LogSlot;
use super::{RETRY_TICKS, Replica};
use crate::NodeId;

impl Replica {
    /// Whether an entry is above the level that a node has reported.
    pub(super) fn is_too_new(&self, entry: &Bytes, node: NodeId) -> bool {
        let level = self.levels.get(&node).filter(|it| it.is_outdated());
        level.is_some_and(|it| entry.first() > Some(&it.0))
    }

    /// Whether a message whose last entry is `last` may go to a member. If it may not, the member is
    /// outdated from now on. Levels never fall within a log, so the last entry has the highest.
    pub(super) fn may_send(&mut self, to: NodeId, last: Option<&Bytes>) -> bool {
        if last.is_some_and(|entry| self.is_too_new(entry, to)) {
            self.outdated.insert(to);
            // Its last report must not make it a successor.
            self.peers.entry(to).or_default().status.is_idle = true;
        }
        !self.outdated.contains(&to)
    }

    /// Takes back the outdated members that can read the log as it is now.
    pub(super) fn tick_outdated(&mut self) {
        if self.outdated.is_empty() || !self.ticks.is_multiple_of(RETRY_TICKS) {
            return;
        }
        let last = {
            let log = self.log.lock();
            let end = log.end();
            (end > log.trimmed()).then(|| log.read(end - 1..end))
        };
        let Some(last) = last.and_then(|mut entries| entries.pop()) else {
            return;
        };
        for node in self.others() {
            if !self.is_too_new(&last, node) && self.outdated.remove(&node) {
                self.open_session(node);
            }
        }
    }
}

/// The last of the entries that a message carries.
pub(super) fn last_entry(message: &CrateMessage<LogSlot>) -> Option<&Bytes> {
    let CrateMessage::SequencePaxos(message) = message else {
        return None;
    };
    let sync = match &message.msg {
        PaxosMsg::AcceptDecide(message) => return message.entries.last().map(|slot| &slot.0),
        PaxosMsg::AcceptSync(message) => &message.log_sync,
        PaxosMsg::Promise(message) => message.log_sync.as_ref()?,
        _ => return None,
    };
    let decided = match &sync.decided_snapshot {
        Some(SnapshotType::Complete(prefix) | SnapshotType::Delta(prefix)) => prefix.tail.last(),
        None => None,
    };
    sync.suffix.last().or(decided).map(|slot| &slot.0)
}
