//! The information about groups and nodes that notifications need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use bailiwick_cluster::NodeCore;
use bailiwick_group::group::Host;
use bailiwick_replication::{Feature, GroupId, NodeId};

use super::{ClusterPeers, WritePath};
use crate::pubsub::GroupRole;

/// The node and its groups, as long as the node exists.
pub(super) struct ClusterView {
    node: Weak<NodeCore>,
    host: Arc<Host>,
}

impl ClusterView {
    pub(super) fn new(node: &Arc<NodeCore>, host: &Arc<Host>) -> Self {
        Self {
            node: Arc::downgrade(node),
            host: host.clone(),
        }
    }

    /// Returns the group that owns a key, as far as this node knows.
    pub(super) fn group_of(&self, key: &[u8]) -> Option<GroupId> {
        self.node.upgrade()?.routes()?.target_of(key).group()
    }

    /// Whether a key has no prefix but the empty one.
    pub(super) fn is_of_empty_prefix(&self, key: &[u8]) -> bool {
        let routes = self.node.upgrade().and_then(|node| node.routes());
        routes.is_none_or(|routes| routes.view().home(key).0.is_empty())
    }

    pub(super) fn role(&self, group: GroupId) -> GroupRole {
        let replica = self
            .node
            .upgrade()
            .and_then(|it| it.group_replicas.get(group));
        replica.map_or_else(GroupRole::default, |it| GroupRole {
            leads: it.standing().leads(),
            takes_part: it.standing().takes_part(),
            members: self.members(group),
            lagging: it.standing().lagging(),
        })
    }

    pub(super) fn write_path(&self, group: GroupId) -> Option<WritePath> {
        let node = self.node.upgrade()?;
        let replica = node.group_replicas.get(group);
        Some(
            match replica.and_then(|it| it.standing().serving_period()) {
                Some(period) => WritePath::Replica(period),
                None => WritePath::Proxy {
                    follower_answers: node.cluster_node()?.proxy.follower_answers(group),
                },
            },
        )
    }

    /// Returns the groups whose writes this node applies itself.
    pub(super) fn served_groups(&self) -> Vec<GroupId> {
        let Some(node) = self.node.upgrade() else {
            return Vec::new();
        };
        let replicas = node.group_replicas.all();
        let serving = replicas.values().filter(|it| it.standing().serves());
        serving.map(|it| it.id()).collect()
    }

    pub(super) fn has_series(&self) -> bool {
        self.node
            .upgrade()
            .is_some_and(|it| it.has(Feature::ORDERED_MESSAGES))
    }

    pub(super) fn me(&self) -> NodeId {
        self.host.me().node
    }

    /// Whether another node has a link to this one, or would get one on demand.
    pub(super) fn may_reach(&self, node: NodeId) -> bool {
        self.is_linked(node) || !self.host.links().is_mesh()
    }

    fn is_linked(&self, node: NodeId) -> bool {
        self.host.linked(node).is_some()
    }
}

impl ClusterPeers for ClusterView {
    fn groups(&self) -> Vec<GroupId> {
        let node = self.node.upgrade();
        let cluster_node = node.as_ref().and_then(|node| node.cluster_node());
        cluster_node.map_or_else(Vec::new, |cluster_node| {
            let view = cluster_node.directory.view();
            view.groups().map(|group| group.id).collect()
        })
    }

    fn members(&self, group: GroupId) -> Vec<NodeId> {
        let node = self.node.upgrade();
        let cluster_node = node.as_ref().and_then(|node| node.cluster_node());
        cluster_node.map_or_else(Vec::new, |cluster_node| {
            let view = cluster_node.directory.view();
            let record = view.group(group);
            let members = record.into_iter().flat_map(|record| &record.members);
            members.map(|member| member.node).collect()
        })
    }

    fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.node.upgrade()?.cluster_node()?.proxy.leader(group)
    }

    fn reachable(&self, group: GroupId) -> Vec<NodeId> {
        let mut members = self.members(group);
        members.iter().for_each(|node| self.need(*node));
        members.retain(|node| self.is_linked(*node));
        let leader = self.leader(group);
        // The leader first: others apply the same entries a moment later.
        members.sort_by_key(|node| Some(*node) != leader);
        members
    }

    fn need(&self, node: NodeId) {
        self.host.links().need(node);
    }

    fn takes_part(&self, group: GroupId) -> bool {
        let group_replica = self
            .node
            .upgrade()
            .and_then(|node| node.group_replicas.get(group));
        // A member that is cut off, so that its clients are served elsewhere, does not learn of
        // changes by itself.
        group_replica.is_some_and(|group_replica| group_replica.standing().serves())
    }

    fn contacts(&self) -> BTreeMap<GroupId, Option<NodeId>> {
        let Some(node) = self.node.upgrade() else {
            return BTreeMap::new();
        };
        let own = self.host.me().node;
        let group_replicas = node.group_replicas.all();
        let taken = group_replicas
            .values()
            .filter(|group_replica| group_replica.standing().serves());
        let linked = BTreeSet::from_iter(self.host.all_linked().iter().map(|hello| hello.node));
        let view = node.cluster_node().map(|it| it.directory.snapshot());
        let has_majority = |group: GroupId| {
            let record = view.as_ref().and_then(|view| view.group(group));
            record.is_none_or(|record| {
                let members = record.members.iter();
                let reached = members.filter(|it| it.node == own || linked.contains(&it.node));
                record.members.is_empty() || 2 * reached.count() > record.members.len()
            })
        };
        let contact = |standing: &bailiwick_group::group::Standing, group: GroupId| {
            if standing.leads() {
                return has_majority(group).then_some(own);
            }
            standing.leader().filter(|leader| linked.contains(leader))
        };
        taken
            .map(|group_replica| {
                (
                    group_replica.id(),
                    contact(group_replica.standing(), group_replica.id()),
                )
            })
            .collect()
    }

    fn settle(&self, group: GroupId) -> bool {
        let node = self.node.upgrade();
        let group_replica = node.and_then(|node| node.group_replicas.get(group));
        group_replica.is_none_or(|it| it.state_unless_held().is_some())
    }
}
