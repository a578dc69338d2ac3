//! The other nodes whose messages have arrived here, and whether more may be lost. No I/O, no clock.
//!
//! A node that crashes cannot say which messages it still had. So a publishing node counts as *lost*
//! if its process ends without a farewell, or stays unlinked for as long as messages wait.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bailiwick_replication::NodeId;

#[derive(Default)]
pub(super) struct PublishingNodes {
    nodes: BTreeMap<NodeId, PublisherLink>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PublisherLink {
    Up,
    DownSince(Instant),
    ProcessEnded,
}

impl PublishingNodes {
    pub(super) fn note_message(&mut self, node: NodeId) {
        self.nodes.insert(node, PublisherLink::Up);
    }

    /// Stops watching a node until its next message.
    pub(super) fn forget(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    pub(super) fn note_unlinked(&mut self, node: NodeId, now: Instant) {
        self.nodes
            .entry(node)
            .and_modify(|it| *it = PublisherLink::DownSince(now));
    }

    pub(super) fn note_linked(&mut self, node: NodeId, is_new_process: bool) {
        let link = if is_new_process {
            PublisherLink::ProcessEnded
        } else {
            PublisherLink::Up
        };
        self.nodes.entry(node).and_modify(|it| *it = link);
    }

    pub(super) fn unlinked(&self) -> impl Iterator<Item = NodeId> {
        let unlinked = self
            .nodes
            .iter()
            .filter(|(_, it)| **it != PublisherLink::Up);
        unlinked.map(|(node, _)| *node)
    }

    pub(super) fn take_lost(&mut self, patience: Duration, now: Instant) -> Vec<NodeId> {
        let mut lost = Vec::new();
        self.nodes.retain(|node, link| {
            let is_lost = match *link {
                PublisherLink::Up => false,
                PublisherLink::DownSince(since) => now - since >= patience,
                PublisherLink::ProcessEnded => true,
            };
            lost.extend(is_lost.then_some(*node));
            !is_lost
        });
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_publisher_is_lost_once_if_it_restarts_or_stays_away() {
        let (mut nodes, now, patience) = (
            PublishingNodes::default(),
            Instant::now(),
            Duration::from_secs(9),
        );
        let [returned, restarted, away, silent] = [1, 2, 3, 4].map(NodeId);
        for node in [returned, restarted, away] {
            nodes.note_message(node);
            nodes.note_unlinked(node, now);
        }
        nodes.note_unlinked(silent, now);
        nodes.note_linked(returned, false);
        nodes.note_linked(restarted, true);
        assert_eq!(nodes.take_lost(patience, now), [restarted]);
        assert_eq!(nodes.take_lost(patience, now + patience), [away]);
        assert_eq!(nodes.unlinked().count(), 0);
    }
}
