//! [`Outages`]: which groups have been out of reach for a whole timeout. No I/O, no clock.
//!
//! A request waits for its group, because most outages are short. But if every request for a lost
//! region waited, they would fill the connection pools of clients that also use healthy ones.
//!
//! **Invariant: a request fails at once only if it has had no effect, and half of its group's
//! members have had no link for as long as a request waits.** The first link that changes this ends
//! the outage, so no request is spent on finding that out.

use std::collections::BTreeMap;

use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::{Flag, Keys};

/// The times since which links are down, in nanoseconds.
#[derive(Default)]
pub(super) struct Outages {
    /// `None` until the next look at the time.
    down_since: BTreeMap<NodeId, Option<u64>>,
    has_news: bool,
    /// Time for which a link is tried after it was last needed; `None` if links always stand.
    pub(super) link_idle_ns: Option<u64>,
    /// Where links rest: since when those to a group have been needed without a break, and when last.
    needed: BTreeMap<GroupId, (u64, u64)>,
}

impl Outages {
    pub(super) fn link_up(&mut self, node: NodeId) {
        self.down_since.remove(&node);
    }

    pub(super) fn link_down(&mut self, node: NodeId) {
        self.down_since.insert(node, None);
        self.has_news = true;
    }

    /// Dates the links that have gone down since the last call.
    pub(super) fn note_time(&mut self, now: u64) {
        if std::mem::take(&mut self.has_news) {
            for since in self.down_since.values_mut() {
                since.get_or_insert(now);
            }
        }
    }

    /// Whether a group with this number of `members` has been out of reach for `timeout_ns`.
    /// `unlinked` are those of them to which there is no link.
    pub(super) fn is_lost(
        &mut self,
        (group, members): (GroupId, usize),
        unlinked: impl Iterator<Item = NodeId>,
        timeout_ns: u64,
        now: u64,
    ) -> bool {
        // A link that nobody has needed says nothing about its node.
        let needed_since = self.link_idle_ns.map_or(0, |idle_ns| {
            let (since, last) = self.needed.entry(group).or_insert((now, now));
            if now > *last + idle_ns {
                *since = now;
            }
            *last = now;
            *since
        });
        let is_gone = |node: &NodeId| {
            let since = self.down_since.entry(*node).or_default().get_or_insert(now);
            now >= needed_since.max(*since) + timeout_ns
        };
        members > 0 && 2 * unlinked.filter(is_gone).count() >= members
    }
}

/// Whether a client waits for a proposal. The node's own requests, and those that look after a
/// blocked client, are repeated when they fail, and rely on the timeout for their pace.
pub(super) fn is_of_client(proposal: &Proposal) -> bool {
    proposal.request.items.iter().all(|item| match item {
        Item::Command { command, .. } => {
            !command.has(Flag::Internal)
                || command.keys != Keys::None
                || command.has(Flag::ForClient)
        }
        _ => true,
    })
}
