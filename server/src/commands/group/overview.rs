//! A snapshot of this node's knowledge of a group, for GROUP INFO, INFO and ROLE.
//!
//! Every node has an answer: one without a cluster is the only member of a group, and one that
//! starts or ends knows little. A member's replica answers on its own thread, so on such a node an
//! overview must not be taken on a thread that serves connections ([`Overview::blocks`]).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_cluster::routing::topology::Shard;
use bailiwick_directory::cluster_file::{Address, Cluster, DEFAULT_GROUP, Port};
use bailiwick_group::group::{Description, Group, MemberDescription};
use bailiwick_replication::{ConfigurationId, LogIndex, NodeId};

use crate::node::Node;
use crate::replicas::ReplicationStream;

/// Id of a node without a cluster, which is the first and only one.
pub(super) const ONLY_NODE: NodeId = NodeId(1);

/// A group as this node sees it.
pub(crate) struct Overview<'a> {
    /// The cluster; `None` for a node that runs without one.
    pub(crate) cluster: Option<Cow<'a, Cluster>>,
    /// The group's name.
    pub(crate) group: String,
    /// The members and their progress.
    pub(crate) description: Description,
    /// Last log entry applied to this node's state.
    pub(crate) applied: LogIndex,
    /// Number of clients that wait for the group's keys.
    pub(crate) waiters: usize,
    /// The stream of changes for Redis replicas, if there is one.
    pub(crate) feed: Option<Arc<ReplicationStream>>,
    /// True if Redis Sentinel asks. It learns of the members only from the node that it takes for
    /// the master.
    pub(crate) is_for_sentinel: bool,
    /// The roles that the client is shown, unless they are those in the group.
    pub(crate) shard: Option<Shard>,
    /// Addresses of nodes for the client, unless it uses the plain port.
    addresses: BTreeMap<NodeId, Address>,
}

impl<'a> Overview<'a> {
    /// Whether [`Overview::of`] waits for the replica's thread.
    pub(crate) fn blocks(node: &Node) -> bool {
        node.core
            .group()
            .is_some_and(|group| group.group_replica().is_some())
    }

    /// Takes an overview of the group that represents this node.
    pub(crate) fn of(node: &'a Node) -> Self {
        Self::of_group(node, node.core.group())
    }

    /// Takes the same overview for a client that came in by this port.
    pub(crate) fn for_client(node: &'a Node, port: Port, is_for_sentinel: bool) -> Self {
        if port.is_for_clusters()
            && let Some(topology) = node.topology()
        {
            let group = topology.own_group().filter(|_| Self::blocks(node));
            let group = group.and_then(|id| node.core.group_replicas.get(id));
            let nodes = topology.nodes.iter();
            return Self {
                shard: Some(topology.own_shard()),
                addresses: nodes
                    .map(|(id, it)| (*id, topology.address(it, port)))
                    .collect(),
                ..Self::of_group(node, group.as_ref().or(node.core.group()))
            };
        }
        let (overview, tls) = (
            Self::of(node),
            port.uses_tls().then(|| node.all_tls_addresses()),
        );
        // Clients would connect to members that are listed as replicas, and find more masters.
        let alone = Shard {
            master: overview.description.node,
            replicas: Vec::new(),
        };
        Self {
            is_for_sentinel,
            shard: (node.has_standalone_view() && !is_for_sentinel).then_some(alone),
            addresses: tls.unwrap_or_default(),
            ..overview
        }
    }

    /// Returns the node that the client is shown as the master.
    pub(crate) fn master(&self) -> Option<NodeId> {
        self.shard
            .as_ref()
            .map(|it| it.master)
            .or(self.description.leader)
    }

    /// Takes an overview of one of this node's groups; `None` is the root group before it is
    /// loaded.
    pub(super) fn of_group(node: &'a Node, group: Option<&Arc<Group>>) -> Self {
        let state = group.and_then(|group| group.glance());
        let applied = state.as_ref().map_or(LogIndex::ZERO, |state| state.applied);
        let waiters = state.as_ref().map_or(0, |state| state.waiters.len());
        drop(state);
        let Some((cluster, id)) = node.settings.cluster() else {
            return Self {
                cluster: None,
                group: DEFAULT_GROUP.to_owned(),
                description: only_member(applied),
                applied,
                waiters,
                feed: node.replicas.feed(),
                is_for_sentinel: false,
                shard: None,
                addresses: BTreeMap::new(),
            };
        };
        let described = group.and_then(|group| group.group_replica()?.describe());
        let description = described.unwrap_or_else(|| {
            let leader = group.and_then(|group| leader_of(group, id));
            unknown(id, leader)
        });
        let own = member(&description, id).map(|own| own.applied);
        Self {
            cluster: Some(Cow::Owned(Cluster::clone(&cluster))),
            group: group
                .and_then(|group| Some(group.group_replica()?.group_name()))
                .unwrap_or_else(|| cluster.root().name.clone()),
            applied: own.unwrap_or(applied),
            waiters,
            description,
            feed: node.replicas.feed(),
            is_for_sentinel: false,
            shard: None,
            addresses: BTreeMap::new(),
        }
    }

    /// Returns this node as a member, if it is one.
    pub(crate) fn own(&self) -> Option<&MemberDescription> {
        self.member(self.description.node)
    }

    /// Returns a member.
    pub(crate) fn member(&self, node: NodeId) -> Option<&MemberDescription> {
        member(&self.description, node)
    }

    /// Returns the client address of a node: host and port, or `?` and 0 if it is unknown.
    pub(crate) fn client_address(&self, node: NodeId) -> (&str, u16) {
        let in_file = || Some(&self.cluster.as_ref()?.node(node)?.client);
        let address = self.addresses.get(&node).or_else(in_file);
        address.map_or(("?", 0), |address| (address.host(), address.port()))
    }

    /// Returns the last entry that this node knows to be decided.
    pub(super) fn last_decided(&self) -> LogIndex {
        let members = self.description.members.iter();
        let decided = members.map(|member| member.decided).max();
        decided.unwrap_or_default().max(self.applied)
    }
}

fn member(description: &Description, node: NodeId) -> Option<&MemberDescription> {
    let mut members = description.members.iter();
    members.find(|member| member.node == node)
}

/// Returns the leader, as the connections of this node see it.
fn leader_of(group: &Group, own: NodeId) -> Option<NodeId> {
    let standing = group.standing();
    if standing.leads() {
        Some(own)
    } else {
        standing.leader()
    }
}

/// Describes the group of a node that starts or ends.
fn unknown(node: NodeId, leader: Option<NodeId>) -> Description {
    Description {
        node,
        configuration: ConfigurationId(0),
        members: Vec::new(),
        leader,
        ballot: 0,
        election_period: std::time::Duration::ZERO,
        lease_left_ms: Some(0),
        end: LogIndex::ZERO,
        trimmed: LogIndex::ZERO,
        download: None,
        is_stranger: false,
        is_quiet: false,
        held_entries: 0,
        overlapping_entries: 0,
    }
}

/// Describes the group of a node without a cluster.
fn only_member(applied: LogIndex) -> Description {
    let own = MemberDescription {
        node: ONLY_NODE,
        is_connected: true,
        leads: true,
        is_catching_up: false,
        is_full: false,
        is_unreliable: false,
        decided: applied,
        applied,
        durable: applied,
        checkpoint: LogIndex::ZERO,
        last_contact_ms: Some(0),
    };
    Description {
        members: vec![own],
        end: applied,
        ..unknown(ONLY_NODE, Some(ONLY_NODE))
    }
}

#[cfg(test)]
pub(crate) mod testing {
    //! An overview for tests: three nodes, of which 2 leads and 3 is far behind.

    use super::*;

    pub(crate) const FILE: &str = r#"
cluster = "test"
[[node]]
id = 1
region = "eu"
client = "10.0.0.1:7101"
peer = "10.0.0.1:7201"
[[node]]
id = 2
region = "eu"
client = "10.0.0.2:7102"
peer = "10.0.0.2:7202"
[[node]]
id = 3
region = "us"
client = "[fd00::3]:7103"
peer = "[fd00::3]:7203"
[[group]]
name = "orders"
nodes = [1, 2, 3]
"#;

    fn told(node: u64, applied: u64) -> MemberDescription {
        MemberDescription {
            node: NodeId(node),
            is_connected: true,
            leads: node == 2,
            is_catching_up: false,
            is_full: false,
            is_unreliable: false,
            decided: LogIndex(applied),
            applied: LogIndex(applied),
            durable: LogIndex(applied),
            checkpoint: LogIndex(40),
            last_contact_ms: Some(12),
        }
    }

    /// Returns the group as `node` sees it.
    pub(crate) fn seen_by(node: u64, cluster: &Cluster) -> Overview<'_> {
        let far_behind = MemberDescription {
            is_connected: false,
            is_catching_up: true,
            last_contact_ms: None,
            ..told(3, 0)
        };
        let members = vec![told(1, 98), told(2, 100), far_behind];
        let description = Description {
            configuration: ConfigurationId(4),
            members,
            ballot: 7,
            lease_left_ms: Some(250),
            end: LogIndex(103),
            trimmed: LogIndex(30),
            ..unknown(NodeId(node), Some(NodeId(2)))
        };
        let applied = member(&description, NodeId(node)).expect("one of three");
        Overview {
            cluster: Some(Cow::Borrowed(cluster)),
            group: cluster.root().name.clone(),
            applied: applied.applied,
            waiters: 0,
            description,
            feed: None,
            is_for_sentinel: false,
            shard: None,
            addresses: BTreeMap::new(),
        }
    }
}
