//! This node's view of the cluster's shape: slots, leaders, and the topology for cluster clients.
//! It is put together from the cluster's file, the directory, this node's group replicas, answers
//! of other nodes, and their gossip.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use bailiwick_cluster::cluster_node::ClusterNode;
use bailiwick_cluster::routing::slots::SlotMap;
use bailiwick_cluster::routing::topology::{GroupInfo, NodeInfo, Topology};
use bailiwick_directory::cluster_file::{Address, Cluster, NodeEntry, Port, TlsAddresses};
use bailiwick_directory::directory::View;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::link::LinkState;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_settings::config::ClientView;
use parking_lot::Mutex;
use sha1::{Digest as _, Sha1};

use super::Node;
use super::new_masters::NewMasters;
use super::shard_channels::SubscribedSlots;
use crate::clients::{Client, ClientFlag};

/// The blocks of client IDs. Their product stays within the exact integers of JavaScript.
const CLIENT_IDS_PER_NODE: u64 = 100_000_000_000;
const CLIENT_ID_BLOCKS: u64 = 90_000;

/// The slot map, cached until the directory changes.
#[derive(Default)]
pub struct SlotCache {
    kept: ArcSwapOption<CachedSlots>,
    pub(super) new_masters: Mutex<NewMasters>,
    pub(super) subscribed: SubscribedSlots,
}

struct CachedSlots {
    generation: u64,
    map: Arc<SlotMap>,
    /// The groups that have slots.
    holders: BTreeSet<GroupId>,
}

/// The slots whose master is another node. While they are the same, no channel becomes foreign.
#[derive(PartialEq, Eq)]
pub struct ForeignSlots {
    map: Arc<SlotMap>,
    groups: BTreeSet<GroupId>,
}

impl SlotCache {
    /// Returns the map for the contents of the directory.
    fn of(&self, view: &View) -> Arc<CachedSlots> {
        let generation = view.generation();
        if let Some(kept) = &*self.kept.load()
            && kept.generation == generation
        {
            return kept.clone();
        }
        let tagged = view
            .under(b"{")
            .map(|(prefix, owner)| (prefix, owner.group));
        let ranges = view
            .ranges_of(b"")
            .map(|(range, owner)| (range, owner.group));
        let map = Arc::new(SlotMap::of(tagged).with_ranges(ranges));
        let kept = Arc::new(CachedSlots {
            generation,
            holders: map.ranges().into_keys().collect(),
            map,
        });
        self.kept.store(Some(kept.clone()));
        kept
    }
}

impl Node {
    /// Whether this client is to take the cluster for one standalone Redis.
    #[must_use]
    pub fn shows_standalone(&self, client: &Client) -> bool {
        !client.has(ClientFlag::ClusterPort) && self.has_standalone_view()
    }

    /// The same for any client that is not on a cluster port.
    #[must_use]
    pub fn has_standalone_view(&self) -> bool {
        self.settings.load().client_view != ClientView::Member
    }

    /// Whether the commands of operators cover all nodes by default.
    #[must_use]
    pub fn has_unified_view(&self) -> bool {
        self.settings.load().client_view == ClientView::Unified
    }

    /// The number of this node; 1 without a cluster.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.settings.cluster().map_or(NodeId(1), |(_, id)| id)
    }

    /// Returns the ID of a new client. Where clients cannot tell nodes apart, it includes the node's, so
    /// that `REDIRECT` or `CLIENT KILL ID` through another node cannot reach an unrelated client.
    #[must_use]
    pub fn next_client_id(&self) -> u64 {
        let host = self.core.host().filter(|_| self.has_standalone_view());
        let own = self.clients.next_id();
        host.map_or(own, |it| cluster_wide_id(it.me().node, own))
    }

    /// Returns the group of each Redis Cluster slot.
    #[must_use]
    pub fn slots(&self) -> Arc<SlotMap> {
        match self.core.cluster_node() {
            Some(cluster_node) => self
                .slot_cache
                .of(&cluster_node.directory.view())
                .map
                .clone(),
            None => Arc::default(),
        }
    }

    /// Returns the leader of a group, as far as this node knows.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        if let Some(group_replica) = self.core.group_replicas.get(group)
            && group_replica.standing().takes_part()
        {
            let own = self.settings.cluster().map(|(_, node)| node);
            let standing = group_replica.standing();
            return if standing.leads() {
                own
            } else {
                standing.leader()
            };
        }
        let cluster_node = self.core.cluster_node()?;
        cluster_node.proxy.leader(group).or_else(|| {
            // Nobody has named a leader for this group yet; an only member leads.
            match cluster_node
                .directory
                .view()
                .group(group)?
                .members
                .as_slice()
            {
                [only] => Some(only.node),
                _ => None,
            }
        })
    }

    /// Returns the cluster as cluster clients see it; `None` for a node that runs without one.
    #[must_use]
    pub fn topology(&self) -> Option<Topology> {
        let (cluster, me) = self.settings.cluster()?;
        let connected = self.connected();
        let members_snapshot = self
            .core
            .cluster_node()
            .map(|cluster_node| cluster_node.cluster_members.members_snapshot());
        let info = |node: &NodeEntry| {
            let is_me = node.id == me;
            let mut info = node_info(&cluster, node, is_me || connected.contains(&node.id));
            // If only a flag sets the port, this node knows its own, and those of others by gossip.
            info.cluster = info.cluster.or_else(|| {
                if is_me {
                    return self.core.place()?.cluster_address.clone();
                }
                members_snapshot.as_ref()?.cluster_address(node.id).cloned()
            });
            info.tls = self.tls_addresses(node.id);
            (node.id, info)
        };
        let groups = match self.core.cluster_node() {
            Some(cluster_node) => self.groups(cluster_node),
            None => BTreeMap::new(),
        };
        Some(Topology {
            me,
            nodes: cluster.nodes.iter().map(info).collect(),
            groups,
            slots: self.slots(),
        })
    }

    /// For a group without slots, the master in whose [share](Topology::share) it is. It is asked for
    /// each entry, so it does without the whole topology.
    #[must_use]
    pub fn lister_of_slotless(&self, group: GroupId) -> Option<NodeId> {
        let view = self.core.cluster_node()?.directory.view();
        let slots = self.slot_cache.of(&view);
        if slots.holders.contains(&group) {
            return None;
        }
        let by = match slots.holders.contains(&ROOT_GROUP) {
            true => ROOT_GROUP,
            false => slots.map.group(0),
        };
        let first = || Some(view.group(by)?.members.first()?.node);
        self.leader_of(by).or_else(first)
    }

    /// Returns the slots of other masters; `None` unless the empty prefix is spread.
    #[must_use]
    pub fn foreign_slots(&self) -> Option<ForeignSlots> {
        let view = self.core.cluster_node()?.directory.snapshot();
        let slots = view.is_spread(b"").then(|| self.slot_cache.of(&view))?;
        let holders = slots.holders.iter().copied();
        Some(ForeignSlots {
            map: slots.map.clone(),
            groups: holders.filter(|it| self.is_led_elsewhere(*it)).collect(),
        })
    }

    /// Returns the groups that have slots; `None` unless there are several.
    pub(super) fn spread_holders(&self) -> Option<BTreeSet<GroupId>> {
        let slots = self
            .slot_cache
            .of(&self.core.cluster_node()?.directory.view());
        (slots.holders.len() > 1).then(|| slots.holders.clone())
    }

    fn is_led_elsewhere(&self, group: GroupId) -> bool {
        let nodes = self.leader_of(group).zip(self.core.place());
        nodes.is_some_and(|(leader, place)| leader != place.node)
    }

    /// Returns a node's addresses for clients that use TLS, as far as this node knows them.
    fn tls_addresses(&self, id: NodeId) -> TlsAddresses {
        let place = self.core.place().filter(|place| place.node == id);
        if let Some(place) = place {
            return place.tls.clone();
        }
        let cluster_node = self.core.cluster_node();
        cluster_node.map_or_else(TlsAddresses::default, |cluster_node| {
            let members_snapshot = cluster_node.cluster_members.members_snapshot();
            members_snapshot.tls_addresses(id)
        })
    }

    /// Returns the addresses of all nodes for clients that use TLS, as far as this node knows them.
    #[must_use]
    pub fn all_tls_addresses(&self) -> BTreeMap<NodeId, Address> {
        let Some((cluster, _)) = self.settings.cluster() else {
            return BTreeMap::new();
        };
        let address = |node: &NodeEntry| Some((node.id, self.tls_addresses(node.id).client?));
        cluster.nodes.iter().filter_map(address).collect()
    }

    /// Returns a node's address for clients that use this port, as far as this node knows it.
    #[must_use]
    pub fn address_of(&self, id: NodeId, port: Port) -> Option<Address> {
        let (cluster, _) = self.settings.cluster()?;
        if port.uses_tls() {
            return self.tls_addresses(id).of(port.is_for_clusters()).cloned();
        }
        let node = cluster.node(id)?;
        if port == Port::Plain {
            return Some(node.client.clone());
        }
        let told = || {
            let members_snapshot = self.core.cluster_node()?.cluster_members.members_snapshot();
            members_snapshot.cluster_address(id).cloned()
        };
        let address = node.cluster.clone().or_else(told);
        Some(address.unwrap_or_else(|| node.client.clone()))
    }

    fn groups(&self, cluster_node: &ClusterNode) -> BTreeMap<GroupId, GroupInfo> {
        let view = cluster_node.directory.view();
        let host = cluster_node.host();
        let linked = host.all_linked().into_iter().map(|it| (it.node, it.disk));
        let disks = BTreeMap::from_iter(linked.chain([(host.me().node, host.me().disk)]));
        let groups = view.groups().map(|group| {
            let members = group.members.iter();
            // Before the first record of the root group, its disks are unknown.
            let strangers = (members.clone())
                .filter(|it| it.disk != 0)
                .filter(|it| disks.get(&it.node).is_some_and(|disk| *disk != it.disk));
            let mut info = GroupInfo {
                name: cluster_node.group_name(group.id),
                configuration: group.configuration,
                members: members.map(|member| member.node).collect(),
                strangers: strangers.map(|member| member.node).collect(),
                leader: self.leader_of(group.id),
            };
            // New members without a majority have no leader that would publish them.
            if let Some(local) = self.core.group_replicas.get(group.id)
                && let configuration = u64::from(local.standing().configuration().0)
                && configuration > info.configuration
                && let Some(state) = local.try_state()
            {
                (info.configuration, info.members) = (configuration, state.copies.members());
                info.strangers.clear();
            }
            (group.id, info)
        });
        groups.collect()
    }

    /// Returns the nodes to which there is a link, or which are alive and need none.
    pub(super) fn connected(&self) -> BTreeSet<NodeId> {
        let links = self.core.host().map(|host| host.link_status());
        let links = links.into_iter().flatten();
        let large = self
            .core
            .cluster_node()
            .filter(|it| !it.host().links().is_mesh());
        let alive = large.map_or_else(Vec::new, |it| it.cluster_members.on_ring());
        links
            .filter(|link| match link.state {
                LinkState::Up => true,
                LinkState::Idle | LinkState::Connecting => alive.binary_search(&link.node).is_ok(),
                LinkState::Down | LinkState::Refused => false,
            })
            .map(|link| link.node)
            .collect()
    }
}

/// Returns the ID that a client of a node has among those of all nodes.
#[must_use]
pub fn cluster_wide_id(node: NodeId, id: u64) -> u64 {
    node.0.saturating_sub(1) % CLIENT_ID_BLOCKS * CLIENT_IDS_PER_NODE + id % CLIENT_IDS_PER_NODE
}

/// Returns the permanent name of a node for cluster clients: forty hexadecimal digits that follow
/// from the cluster's name and the node's id.
#[must_use]
pub fn node_name(cluster: &Cluster, node: NodeId) -> String {
    name_of(cluster, "node", node.0)
}

/// Returns the same kind of name for a group.
#[must_use]
pub fn group_name(cluster: &Cluster, group: GroupId) -> String {
    name_of(cluster, "group", group.0.into())
}

fn name_of(cluster: &Cluster, what: &str, number: u64) -> String {
    let hash = Sha1::new()
        .chain_update(format!("bailiwick {what} {number} of "))
        .chain_update(cluster.id().to_string())
        .finalize();
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn node_info(cluster: &Cluster, node: &NodeEntry, is_connected: bool) -> NodeInfo {
    NodeInfo {
        name: node_name(cluster, node.id),
        client: node.client.clone(),
        cluster: node.cluster.clone(),
        tls: TlsAddresses::default(),
        peer: node.peer.clone(),
        is_connected,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_follow_from_the_cluster_and_the_number() {
        let cluster = |name: &str| Cluster {
            name: name.to_owned(),
            secret: None,
            peer_tls: None,
            nodes: Vec::new(),
            groups: Vec::new(),
            prefixes: Vec::new(),
        };
        let name = node_name(&cluster("test"), NodeId(1));
        assert!(name.len() == 40 && name.bytes().all(|byte| byte.is_ascii_hexdigit()));
        assert_eq!(name, node_name(&cluster("test"), NodeId(1)));
        for other in [
            node_name(&cluster("test"), NodeId(2)),
            node_name(&cluster("tests"), NodeId(1)),
            group_name(&cluster("test"), GroupId(1)),
        ] {
            assert_ne!(name, other);
        }
    }
}
