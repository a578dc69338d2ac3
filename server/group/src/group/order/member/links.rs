//! The links that a member needs, in a cluster whose nodes do not all link with each other.

use bailiwick_replication::{Feature, NodeId};

use super::Member;

impl Member {
    /// Whether a node is linked, and has a feature.
    pub(super) fn reaches(&self, node: NodeId, feature: Feature) -> bool {
        self.peers.contains_key(&node) && self.replica.knows(node, feature)
    }

    /// The other members, a node that is being added, and the nodes whose clients wait
    /// for keys; on a node that is no member, those that it asks before it retires. This node may be
    /// among them.
    #[must_use]
    pub fn needed_nodes(&self, now: u64) -> Vec<NodeId> {
        let (own, configuration) = (self.replica.member().node, self.replica.configuration());
        let mut nodes = self.members_to_ask(now);
        if configuration.id.0 == 0 {
            nodes.extend(self.bootstrap.needed_by(own));
        }
        if configuration.member(own).is_some() || self.has_business() {
            nodes.extend(configuration.members.iter().map(|member| member.node));
        }
        nodes.extend(self.change.as_ref().map(|active| active.change.node()));
        // Followers need them too: a new leader has to know immediately which nodes are silent.
        if self.replica.is_member() {
            nodes.extend(self.reminders.nodes());
            let waiting = self.shared.state.read().waiters.incarnations();
            nodes.extend(waiting.into_iter().map(|(node, _)| NodeId(node.into())));
        }
        nodes
    }

    /// Whether this node has never had to do with the group or has retired, so that no timer of it matters.
    #[must_use]
    pub fn is_bystander(&self) -> bool {
        let is_founder = !self
            .bootstrap
            .needed_by(self.replica.member().node)
            .is_empty();
        let is_new = self.replica.configuration_id().0 == 0 && !is_founder;
        let has_retired = self.replica.retired().is_some() && self.replica.is_vacant();
        (is_new || has_retired) && !self.has_business()
    }

    fn has_business(&self) -> bool {
        self.replica.fetching().is_some()
            || self.replica.wanted_checkpoint().is_some()
            || !self.orders.is_empty()
    }
}
