//! Keeps elements from the blocked clients of nodes that may have failed.
//!
//! *Invariant: an entry that a leader builds while it has no link to a node serves no waiter of that
//! node.* The entry begins with `_FORSAKE` for each such node that has waiters in the applied state.
//! Waiters that the applied state does not show yet are handled as follows:
//!
//! * Blocking requests that are not logged yet are dropped with their link. A live node resends them.
//! * If entries in flight contain requests of the node, the next entry waits until they are applied.
//! * A blocking request that another member relays for the node ends its entry, and the next entry
//!   waits in the same way. It can still take an element that is already there, so a node that lacks
//!   only the link to the leader serves its clients by polling (`waiter_notices`).
//!
//! An element that was served is never put back. Its reply is kept until the node fetches it or
//! restarts.

use std::collections::BTreeMap;

use bailiwick_frame::RequestBuf;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{LogIndex, NodeId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::state::{Origin, PROXIED};

use super::Member;

/// The nodes whose links are up.
#[derive(Default)]
pub(super) struct Contacts {
    linked: BTreeMap<NodeId, Contact>,
    /// The last entry that may add or remove waiters of a node without a link.
    barrier: LogIndex,
}

struct Contact {
    incarnation: u64,
    /// The last entry in which this node, as leader, logged a proposal of the other one.
    last_entry: LogIndex,
}

impl Contacts {
    /// Records that a proposal of another node goes into an entry. Returns true if nothing may follow
    /// it there.
    pub(super) fn note_logged(&mut self, origin: Origin, proposal: &[u8], entry: LogIndex) -> bool {
        let contact = self.linked.get_mut(&node_of(origin));
        if let Some(contact) = contact.filter(|it| it.incarnation <= origin.incarnation) {
            contact.last_entry = entry;
            return false;
        }
        let ends_entry = may_block(proposal);
        if ends_entry {
            self.wait_for(entry);
        }
        ends_entry
    }

    /// Holds back the next entry until this one is applied.
    pub(super) fn wait_for(&mut self, entry: LogIndex) {
        self.barrier = self.barrier.max(entry);
    }

    fn link_up(&mut self, node: NodeId, incarnation: u64) {
        self.link_down(node);
        let contact = Contact {
            incarnation,
            last_entry: LogIndex::ZERO,
        };
        self.linked.insert(node, contact);
    }

    fn link_down(&mut self, node: NodeId) {
        if let Some(contact) = self.linked.remove(&node) {
            self.wait_for(contact.last_entry);
        }
    }
}

impl Member {
    /// Notes that the link to a node is up, and which incarnation it has.
    pub fn note_incarnation(&mut self, node: NodeId, incarnation: u64) {
        self.contacts.link_up(node, incarnation);
        if self.replica.is_leader() {
            self.call_served(|id| u64::from(id.node) == node.0);
        }
    }

    /// Notes that the link to a node is down.
    pub(super) fn note_silence(&mut self, node: NodeId) {
        self.contacts.link_down(node);
        let may_be_old = self.roll_calls.link_down(node);
        self.forwarded.retain(|it| {
            node_of(it.head.origin) != node || !may_be_old && !may_block(&it.proposal)
        });
    }

    /// Whether the applied state shows all waiters of the nodes without a link.
    pub(super) fn knows_lost_waiters(&mut self, now: u64) -> bool {
        // Another leader may have truncated the log meanwhile.
        let barrier = self.contacts.barrier;
        if barrier <= self.replica.applied() || self.replica.end() <= self.replica.applied() {
            return true;
        }
        if barrier <= self.replica.decided() {
            // It is applied later in this turn.
            self.gap_ends_at = Some(now);
        }
        false
    }

    /// The commands that remove the waiters of nodes without a link, and of earlier incarnations.
    pub(super) fn forsake_commands(&self) -> Vec<RequestBuf> {
        let (state, own) = (self.shared.state.read(), self.options.origin);
        if state.waiters.is_empty() {
            return Vec::new();
        }
        let command = |(node, incarnation): (u32, u64)| {
            let contact = self.contacts.linked.get(&NodeId(node.into()));
            let current = match node == own.node {
                true => Some(own.incarnation),
                false => contact.map(|it| it.incarnation),
            };
            let is_over = current.is_some_and(|current| incarnation < current);
            // Stored replies alone need no entry.
            let is_lost = current.is_none()
                && state
                    .waiters
                    .of_incarnation(node, incarnation)
                    .any(|(id, _)| !state.waiters.is_leaving(id))
                && !injected_bug::is_on(InjectedBug::LostNodesServed);
            (is_over || is_lost).then(|| forsake(node, incarnation, is_over))
        };
        let incarnations = state.waiters.incarnations();
        incarnations.into_iter().filter_map(command).collect()
    }
}

/// Whether an encoded proposal may register a waiter. A value that contains the name of the command
/// counts too, which is harmless.
pub(super) fn may_block(proposal: &[u8]) -> bool {
    const NAME: &[u8] = b"_BLOCK";
    proposal.windows(NAME.len()).any(|window| window == NAME)
}

pub(super) fn node_of(origin: Origin) -> NodeId {
    NodeId((origin.node & !PROXIED).into())
}

fn forsake(node: u32, incarnation: u64, is_over: bool) -> RequestBuf {
    rare::mark("waiters-forsaken");
    let (node, incarnation) = (node.to_string(), incarnation.to_string());
    let is_over: &[u8] = if is_over { b"1" } else { b"0" };
    RequestBuf::of([
        b"_FORSAKE",
        node.as_bytes(),
        incarnation.as_bytes(),
        is_over,
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGIN: Origin = Origin {
        node: 3 | PROXIED,
        incarnation: 7,
    };

    #[test]
    fn entries_in_flight_become_a_barrier_when_their_node_is_lost() {
        let mut contacts = Contacts::default();
        contacts.link_up(NodeId(2), 1);
        contacts.link_up(NodeId(3), 7);
        assert!(!contacts.note_logged(ORIGIN, b"_BLOCK", LogIndex(5)));
        contacts.link_down(NodeId(2));
        assert_eq!(contacts.barrier, LogIndex::ZERO);
        contacts.link_down(NodeId(3));
        assert_eq!(contacts.barrier, LogIndex(5));
    }

    #[test]
    fn a_blocking_request_of_a_lost_or_restarted_node_ends_its_entry() {
        let mut contacts = Contacts::default();
        assert!(!contacts.note_logged(ORIGIN, b"SET k v", LogIndex(4)));
        assert!(contacts.note_logged(ORIGIN, b"_BLOCK", LogIndex(5)));
        contacts.link_up(NodeId(3), 8);
        assert!(contacts.note_logged(ORIGIN, b"_BLOCKGROW", LogIndex(6)));
        assert_eq!(contacts.barrier, LogIndex(6));
    }
}
