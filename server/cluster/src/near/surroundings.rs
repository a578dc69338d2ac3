//! [`Surroundings`]: the parts of a node that near reads use.

use std::sync::Arc;

use bailiwick_group::group_replicas::GroupReplicas;
use bailiwick_group::proposal::{Freshness, Proposal};
use bailiwick_group::service::Service;
use bailiwick_replication::{Feature, GroupId, Level, NodeId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{NearMessage, Regions};
use crate::cluster_node::ClusterNode;

/// Number of nodes of a region to which links are opened, in a cluster that is no mesh.
const DIALLED_CANDIDATES: usize = 3;

/// The links, groups and view of the cluster of one node.
pub(super) struct Surroundings {
    pub(super) me: NodeId,
    region: String,
    pub(super) cluster_node: Arc<ClusterNode>,
    pub(super) group_replicas: Arc<GroupReplicas>,
}

impl Surroundings {
    pub(super) fn new(cluster_node: Arc<ClusterNode>, group_replicas: Arc<GroupReplicas>) -> Self {
        let (me, cluster) = (cluster_node.host().me().node, cluster_node.host().cluster());
        Self {
            me,
            region: cluster
                .node(me)
                .map_or_else(String::new, |it| it.region.clone()),
            cluster_node,
            group_replicas,
        }
    }

    /// Whether a node can be sent messages now. Its link is opened, or kept open.
    pub(super) fn reaches(&self, node: NodeId) -> bool {
        self.reaches_with(node, Feature::READ_REPLICAS)
    }

    fn reaches_with(&self, node: NodeId, feature: Feature) -> bool {
        let host = self.cluster_node.host();
        if !host.links().is_mesh() {
            host.links().need(node);
        }
        host.knows(node, feature)
    }

    /// Sends a message; false if there is no link for it.
    pub(super) fn send(&self, to: NodeId, message: &NearMessage) -> bool {
        let host = self.cluster_node.host();
        self.reaches_with(to, message.feature())
            && host.links().send(to, Service::Near.frame(message.encode()))
    }

    /// Whether this node lets copies answer such reads. All but those of any age rely on clocks.
    pub(super) fn allows(&self, freshness: Freshness) -> bool {
        freshness == Freshness::Any || self.group_replicas.tuning().lease_reads
    }

    /// Asks the leader of a group for the reader of this region.
    pub(super) fn locate(&self, group: GroupId) {
        let leader = self.cluster_node.proxy.leader(group);
        let leader = leader.or_else(|| self.cluster_node.members_to_ask(group).first().copied());
        if let Some(leader) = leader.filter(|it| *it != self.me) {
            self.send(leader, &NearMessage::Locate { group });
        }
    }

    /// A member of the group in this region, unless its leader is here, too.
    pub(super) fn near_member(&self, group: GroupId) -> Option<NodeId> {
        let cluster = self.cluster_node.host().cluster();
        let is_near = |node: &NodeId| {
            cluster
                .node(*node)
                .is_some_and(|it| it.region == self.region)
        };
        let snapshot = self.cluster_node.cluster_members.members_snapshot();
        if snapshot.leader(group).is_some_and(|it| is_near(&it.node)) {
            return None;
        }
        let view = self.cluster_node.directory.view();
        let mut members = view.group(group)?.members.iter().map(|it| it.node);
        members
            .find(|it| *it != self.me && is_near(it) && snapshot.is_alive(*it) && self.reaches(*it))
    }

    /// Has a proposal answered by its group.
    pub(super) fn send_home(&self, proposal: Box<Proposal>) {
        let group = self.group_replicas.get(proposal.request.target);
        match group.filter(|it| it.standing().serves()) {
            Some(group) => group.submit(&mut vec![proposal]),
            None => self.cluster_node.proxy.submit([proposal]),
        }
    }

    fn nodes_of(&self, region: &str) -> Vec<NodeId> {
        let cluster = self.cluster_node.host().cluster();
        let nodes = cluster.nodes.iter().filter(|it| it.region == region);
        nodes.map(|it| it.id).collect()
    }
}

impl Regions for Surroundings {
    fn own(&self) -> &str {
        &self.region
    }

    fn candidates(&self, group: GroupId, region: &str) -> Vec<NodeId> {
        let snapshot = self.cluster_node.cluster_members.members_snapshot();
        let mut nodes = self.nodes_of(region);
        // Groups prefer different nodes, and all leaders of one group the same.
        let rank = |node: NodeId| xxh3_64_with_seed(&node.0.to_le_bytes(), group.0.into());
        nodes.sort_by_key(|node| (!snapshot.is_alive(*node), rank(*node)));
        let linked = self.linked(region);
        let is_linked = |(at, node): &(usize, NodeId)| {
            *at < DIALLED_CANDIDATES && self.reaches(*node) || linked.contains(node)
        };
        let nodes = nodes.into_iter().enumerate().filter(is_linked);
        nodes.map(|(_, node)| node).collect()
    }

    fn linked(&self, region: &str) -> Vec<NodeId> {
        let mut nodes = self.nodes_of(region);
        let host = self.cluster_node.host();
        nodes.retain(|node| host.knows(*node, Feature::READ_REPLICAS));
        nodes
    }

    fn level(&self, node: NodeId) -> Option<Level> {
        self.cluster_node.host().linked(node).map(|it| it.level)
    }

    fn allowance_ns(&self, node: NodeId) -> u64 {
        self.cluster_node.host().links().allowance(node).as_nanos() as u64
    }
}
