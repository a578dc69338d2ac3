//! Decides which nodes' clients the group's waiters still wait for.
//!
//! A client that waits for keys is known to the group as a waiter of its node. If that node is
//! gone, an element would be handed to nobody. So the leader ends the waiters of nodes that it has
//! not heard of for [`GRACE_NS`], and at once those of incarnations that are over. A node that was
//! only cut off makes its requests again, in their old places. Replies to requests that were
//! already served are kept as long as the node's incarnation may last.
//!
//! A leader also notifies the nodes that have replies to fetch: when they are served, when their
//! link comes up, and when it begins to lead.

use bailiwick_frame::RequestBuf;
use std::collections::BTreeMap;

use bailiwick_replication::NodeId;
use bailiwick_state_machine::waiters::WaiterId;

use super::Member;

use crate::group::proxy_message;

/// Time without contact after which a node's clients are no longer waited for, in nanoseconds.
/// Links notice within a second that the other side is gone.
const GRACE_NS: u64 = 5_000_000_000;

/// The incarnations of nodes with which this one is in contact.
#[derive(Default)]
pub(super) struct Contacts {
    nodes: BTreeMap<NodeId, Contact>,
}

#[derive(Clone, Copy)]
enum Contact {
    /// The link is up, with this incarnation at its other end.
    Up(u64),
    /// The link is down; since when, once that has been checked.
    Down(Option<u64>),
}

/// A node's incarnation whose clients are no longer waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ExpiredNode {
    node: u32,
    incarnation: u64,
    /// True if there is a later incarnation.
    is_over: bool,
}

impl Contacts {
    fn judge(&mut self, (node, incarnation): (u32, u64), now: u64) -> Option<ExpiredNode> {
        let contact = self.nodes.entry(NodeId(u64::from(node)));
        let (is_lost, is_over) = match contact.or_insert(Contact::Down(None)) {
            Contact::Up(current) => (incarnation < *current, incarnation < *current),
            Contact::Down(since) => {
                let since = *since.get_or_insert(now);
                (now >= since + GRACE_NS, false)
            }
        };
        is_lost.then_some(ExpiredNode {
            node,
            incarnation,
            is_over,
        })
    }
}

impl ExpiredNode {
    /// The command that ends the waiting.
    pub(super) fn command(&self) -> RequestBuf {
        let (node, incarnation) = (self.node.to_string(), self.incarnation.to_string());
        let is_over: &[u8] = if self.is_over { b"1" } else { b"0" };
        RequestBuf::of([
            b"_FORSAKE",
            node.as_bytes(),
            incarnation.as_bytes(),
            is_over,
        ])
    }
}

impl Member {
    /// Notes that the link to a node is up, and which incarnation it has.
    pub fn note_incarnation(&mut self, node: NodeId, incarnation: u64) {
        let contact = Contact::Up(incarnation);
        self.contacts.nodes.insert(node, contact);
        if self.replica.is_leader() {
            self.call_served(|id| u64::from(id.node) == node.0);
        }
    }

    /// Notes that the link to a node is down.
    pub(super) fn note_silence(&mut self, node: NodeId) {
        self.contacts.nodes.insert(node, Contact::Down(None));
    }

    /// Whether clients wait on a node whose link is down.
    pub(super) fn misses_waiting_node(&self) -> bool {
        let incarnations = self.shared.state.read().waiters.incarnations();
        let mut nodes = incarnations
            .into_iter()
            .map(|(node, _)| NodeId(node.into()));
        nodes.any(|node| node != self.replica.member().node && !self.peers.contains_key(&node))
    }

    /// The incarnations whose clients are no longer to be waited for.
    pub(super) fn expired(&mut self, now: u64) -> Vec<ExpiredNode> {
        let incarnations = {
            let state = self.shared.state.read();
            if state.waiters.is_empty() {
                return Vec::new();
            }
            state.waiters.incarnations()
        };
        let own = self.options.origin;
        self.contacts
            .nodes
            .insert(NodeId(u64::from(own.node)), Contact::Up(own.incarnation));
        let judged = incarnations
            .into_iter()
            .filter_map(|incarnation| self.contacts.judge(incarnation, now));
        let judged: Vec<ExpiredNode> = judged.collect();
        let state = self.shared.state.read();
        // An incarnation whose waiters are gone but whose replies are kept needs no second entry.
        let has_work = |expired: &ExpiredNode| {
            let of = (expired.node, expired.incarnation);
            let mut ids = state.waiters.ids();
            expired.is_over || ids.any(|id| (id.node, id.incarnation) == of)
        };
        judged.into_iter().filter(has_work).collect()
    }

    /// Notifies the nodes that have replies to fetch, for the waiters for which `is_meant` holds.
    pub(super) fn call_served(&mut self, is_meant: impl Fn(WaiterId) -> bool) {
        let ids: Vec<WaiterId> = {
            let state = self.shared.state.read();
            state.waiters.served().filter(|id| is_meant(*id)).collect()
        };
        self.notify_served(ids);
    }

    /// Tells the nodes of these waiters to check for replies.
    pub(super) fn notify_served(&mut self, ids: Vec<WaiterId>) {
        let mut by_node: BTreeMap<NodeId, Vec<(u64, u64)>> = BTreeMap::new();
        for id in ids {
            let node = NodeId(u64::from(id.node));
            let waiters = by_node.entry(node).or_default();
            waiters.push((id.incarnation, id.number));
        }
        let own = self.replica.member().node;
        for (node, waiters) in by_node.into_iter().filter(|(node, _)| *node != own) {
            self.proxied
                .tell(node, proxy_message::ProxyMessage::Woken { waiters });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_out_of_contact_is_waited_for_a_while() {
        let mut contacts = Contacts::default();
        let incarnation = (3, 7);
        assert_eq!(contacts.judge(incarnation, 100), None);
        assert_eq!(contacts.judge(incarnation, 99 + GRACE_NS), None);
        let lost = contacts.judge(incarnation, 100 + GRACE_NS);
        assert!(lost.is_some_and(|lost| !lost.is_over));
        contacts.nodes.insert(NodeId(3), Contact::Up(7));
        assert_eq!(contacts.judge(incarnation, u64::MAX), None);
        contacts.nodes.insert(NodeId(3), Contact::Down(None));
        assert_eq!(contacts.judge(incarnation, 1 << 40), None);
    }

    #[test]
    fn an_incarnation_that_is_over_is_not_waited_for() {
        let mut contacts = Contacts::default();
        contacts.nodes.insert(NodeId(3), Contact::Up(8));
        let lost = contacts.judge((3, 7), 1);
        assert!(lost.is_some_and(|lost| lost.is_over));
        assert_eq!(contacts.judge((3, 8), 1), None);
    }
}
