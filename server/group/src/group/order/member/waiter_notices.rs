//! Tells nodes that do not apply the log when their waiters have been served or removed.
//!
//! The leader notifies them immediately. But it removes waiters exactly when it has no link to their
//! node (`contacts`), so every member also sends a *reminder*: after a short delay, or when its own
//! link to the node is back. The node then repeats its requests. If it still has no link to the
//! leader, they are removed again, so the delay is the interval at which it polls.
//!
//! A notice may be lost or repeated. The node also checks by itself, every [`LOOK_AGAIN`].

use std::collections::BTreeMap;

use bailiwick_replication::NodeId;
use bailiwick_state_machine::waiters::WaiterId;

use super::Member;
use crate::group::proxy_message::ProxyMessage;
use crate::group::wakeups::LOOK_AGAIN;

/// Interval between two rounds of reminders, in nanoseconds.
const REMINDER_NS: u64 = 250_000_000;
/// Maximum number of pending reminders.
const MAX_REMINDERS: usize = 1 << 14;

/// The waiters whose nodes may have missed the leader's notice.
#[derive(Default)]
pub(super) struct Reminders {
    pending: BTreeMap<WaiterId, Reminder>,
    due_at: u64,
}

struct Reminder {
    /// False if the waiter was removed without a reply.
    was_served: bool,
    /// Time by which the node has checked by itself.
    expires_at: u64,
}

impl Reminders {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// The nodes that are to be reminded, each once.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        let mut nodes = Vec::from_iter(self.pending.keys().map(|id| NodeId(id.node.into())));
        nodes.dedup();
        nodes
    }
}

impl Member {
    /// Handles the waiters with stored replies that applied entries have served or removed.
    pub(super) fn note_woken(&mut self, ids: Vec<WaiterId>, now: u64) {
        if ids.is_empty() || !self.replica.is_member() {
            return;
        }
        if self.reminders.is_empty() {
            self.reminders.due_at = now + REMINDER_NS;
        }
        let (state, leads) = (self.shared.state.read(), self.replica.is_leader());
        let may_be_missed = |id: &&WaiterId| {
            let is_notified = leads && self.peers.contains_key(&NodeId(id.node.into()));
            id.node != self.options.origin.node && !is_notified
        };
        let room = MAX_REMINDERS - self.reminders.pending.len();
        for id in ids.iter().filter(may_be_missed).take(room) {
            let reminder = Reminder {
                was_served: state.waiters.has_served(*id),
                expires_at: now + LOOK_AGAIN.as_nanos() as u64,
            };
            self.reminders.pending.insert(*id, reminder);
        }
        drop(state);
        if leads {
            self.notify(ids);
        }
    }

    /// Reminds the linked nodes that have neither fetched their reply nor repeated their request.
    pub(super) fn send_reminders(&mut self, now: u64) {
        if self.reminders.is_empty() || now < self.reminders.due_at {
            return;
        }
        self.reminders.due_at = now + REMINDER_NS;
        let (state, mut due) = (self.shared.state.read(), Vec::new());
        self.reminders.pending.retain(|id, reminder| {
            let is_needed = match reminder.was_served {
                true => state.waiters.has_served(*id),
                false => state.waiters.get(*id).is_none(),
            };
            let is_linked = self.peers.contains_key(&NodeId(id.node.into()));
            if is_needed && is_linked {
                due.push(*id);
            }
            is_needed && !is_linked && now < reminder.expires_at
        });
        drop(state);
        self.notify(due);
    }

    /// Notifies the nodes that have replies to fetch, for the waiters for which `is_meant` holds.
    pub(super) fn call_served(&mut self, is_meant: impl Fn(WaiterId) -> bool) {
        let ids: Vec<WaiterId> = {
            let state = self.shared.state.read();
            state.waiters.served().filter(|id| is_meant(*id)).collect()
        };
        self.notify(ids);
    }

    fn notify(&mut self, ids: Vec<WaiterId>) {
        let mut by_node: BTreeMap<NodeId, Vec<(u64, u64)>> = BTreeMap::new();
        for id in ids {
            let waiters = by_node.entry(NodeId(id.node.into())).or_default();
            waiters.push((id.incarnation, id.number));
        }
        by_node.remove(&self.replica.member().node);
        for (node, waiters) in by_node {
            self.proxied.tell(node, ProxyMessage::Woken { waiters });
        }
    }
}
