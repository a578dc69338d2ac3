//! The cluster as cluster clients see it: nodes with their roles, groups with their slots.
//!
//! A value that is computed on request. In Redis a node serves one set of slots, as master or as
//! replica; here a node may lead one group and follow in others. It is shown as master of the slots
//! of all groups that it leads. Once clients know a node as a replica they use it for nothing else,
//! so only nodes that are no masters are shown as replicas.
//!
//! The leader is the last one that this node knows of. If it knows none for a group, the first
//! member stands in: the node that is asked gets the request executed all the same.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_directory::cluster_file::{Address, Port, TlsAddresses};
use bailiwick_replication::{GroupId, NodeId};

use super::slots::SlotMap;

/// The group that owns the empty prefix.
const ROOT: GroupId = GroupId(0);

/// The beginning of the names of the groups that the planner makes, such as `spread-eu-1`.
pub const SPREAD_GROUP: &str = "spread-";

/// Nodes, groups and slots.
#[derive(Clone, Debug)]
pub struct Topology {
    /// This node.
    pub me: NodeId,
    /// All nodes, by id.
    pub nodes: BTreeMap<NodeId, NodeInfo>,
    pub groups: BTreeMap<GroupId, GroupInfo>,
    /// The group that owns each slot.
    pub slots: Arc<SlotMap>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// Forty hexadecimal digits that never change.
    pub name: String,
    /// Address for clients.
    pub client: Address,
    /// Address for cluster clients, if it has a port for them.
    pub cluster: Option<Address>,
    /// Addresses for clients that use TLS.
    pub tls: TlsAddresses,
    /// Address for other nodes.
    pub peer: Address,
    /// True if this node has a link to it, or is it.
    pub is_connected: bool,
}

/// A group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupInfo {
    pub name: String,
    /// The number of the configuration.
    pub configuration: u64,
    pub members: Vec<NodeId>,
    /// The members whose nodes run with another data directory, and so take no part.
    pub strangers: Vec<NodeId>,
    /// The leader, if this node knows it.
    pub leader: Option<NodeId>,
}

/// The role in which a cluster client sees a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It has slots, or stands in for no single master.
    Master,
    /// It keeps a copy for this master.
    ReplicaOf(NodeId),
}

/// A master and its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    pub master: NodeId,
    pub replicas: Vec<NodeId>,
}

/// Consecutive slots with the nodes that serve them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    /// The first and the last slot.
    pub slots: (u16, u16),
    pub group: GroupId,
    /// The node that serves them.
    pub master: NodeId,
    /// The nodes that keep copies.
    pub replicas: Vec<NodeId>,
}

impl NodeInfo {
    /// The node's address for clients that came in by this port; `None` if they use TLS, and it is
    /// not known to have a port for that.
    #[must_use]
    pub fn address(&self, port: Port) -> Option<&Address> {
        if port.uses_tls() {
            return self.tls.of(port.is_for_clusters());
        }
        let cluster = self.cluster.as_ref();
        let cluster = cluster.filter(|_| port.is_for_clusters());
        Some(cluster.unwrap_or(&self.client))
    }
}

impl Topology {
    /// The leader of a group, if this node reaches it and a majority. A leader that is cut off may
    /// believe for long that it still leads.
    #[must_use]
    pub fn working_leader(&self, group: &GroupInfo) -> Option<NodeId> {
        let is_working = |id: &NodeId| self.reaches(group, *id) && self.reaches_majority(group);
        group.leader.filter(is_working)
    }

    /// Whether this node reaches most members of a group.
    #[must_use]
    pub fn reaches_majority(&self, group: &GroupInfo) -> bool {
        let reached = group.members.iter().filter(|id| self.reaches(group, **id));
        reached.count() > group.members.len() / 2
    }

    fn reaches(&self, group: &GroupInfo, member: NodeId) -> bool {
        !group.strangers.contains(&member)
            && self.nodes.get(&member).is_some_and(|it| it.is_connected)
    }

    /// A node's address for clients that came in by this port. If it has none, this node's address
    /// stands in, since any node answers for any key.
    #[must_use]
    pub fn address(&self, node: &NodeInfo, port: Port) -> Address {
        let here = || self.nodes.get(&self.me)?.address(port);
        let address = node.address(port).or_else(here);
        address.unwrap_or(&node.client).clone()
    }

    /// The node that answers for a group: its leader, or else its first member.
    #[must_use]
    pub fn master_of(&self, group: GroupId) -> Option<NodeId> {
        let group = self.groups.get(&group)?;
        let known = |node: &NodeId| self.nodes.contains_key(node);
        let leader = group.leader.filter(known);
        leader.or_else(|| group.members.iter().copied().find(known))
    }

    /// The replicas of each master, including those without slots. Each node appears once.
    #[must_use]
    pub fn shards(&self) -> BTreeMap<NodeId, Vec<NodeId>> {
        let mut shards: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let holders = self.holders();
        for &node in self.nodes.keys() {
            let master = self.replicated_by(node, &holders);
            shards
                .entry(master.unwrap_or(node))
                .or_default()
                .extend(master.map(|_| node));
        }
        shards
    }

    /// The shard that this node is in.
    #[must_use]
    pub fn own_shard(&self) -> Shard {
        let master = self.own_master();
        let replicas = self.shards().remove(&master).unwrap_or_default();
        Shard { master, replicas }
    }

    /// The first group with slots of this node's shard.
    #[must_use]
    pub fn own_group(&self) -> Option<GroupId> {
        let master = self.own_master();
        self.holders()
            .into_iter()
            .find_map(|(group, of)| (of == master).then_some(group))
    }

    fn own_master(&self) -> NodeId {
        self.replicated_by(self.me, &self.holders())
            .unwrap_or(self.me)
    }

    /// The groups that have slots, with their masters.
    fn holders(&self) -> BTreeMap<GroupId, NodeId> {
        let groups = self.slots.ranges().into_keys();
        groups
            .filter_map(|group| Some((group, self.master_of(group)?)))
            .collect()
    }

    /// The master of which a node is shown as a replica.
    ///
    /// In Redis, a replica only ever takes over all slots of a master, and clients break on any other
    /// step. So a node that may get a part is a master without slots: one whose leader has several
    /// groups, or one for which the planner will make a group.
    fn replicated_by(&self, node: NodeId, holders: &BTreeMap<GroupId, NodeId>) -> Option<NodeId> {
        let led_by = |node: NodeId| holders.values().filter(|it| **it == node).count();
        let mut first = None;
        for (group, &master) in holders {
            let group = &self.groups[group];
            if group.members.contains(&node) {
                if led_by(master) > 1 || group.name.starts_with(SPREAD_GROUP) {
                    return None;
                }
                first.get_or_insert(master);
            }
        }
        first.filter(|_| led_by(node) == 0)
    }

    /// The nodes that have slots.
    #[must_use]
    pub fn masters(&self) -> BTreeSet<NodeId> {
        self.holders().into_values().collect()
    }

    /// All slots in ascending order. The slots of a group that this node does not know are served
    /// by the root group.
    #[must_use]
    pub fn ranges(&self) -> Vec<Range> {
        let (mut all, shards) = (Vec::new(), self.shards());
        for (group, ranges) in self.slots.ranges() {
            let Some(master) = self.master_of(group).or_else(|| self.master_of(ROOT)) else {
                continue;
            };
            let mut replicas = shards.get(&master).cloned().unwrap_or_default();
            replicas.retain(|node| self.nodes[node].is_connected);
            all.extend(ranges.into_iter().map(|slots| Range {
                slots,
                group,
                master,
                replicas: replicas.clone(),
            }));
        }
        all.sort_by_key(|range| range.slots);
        all
    }

    /// Like [`ranges`](Self::ranges), with every node. Replicas that are down stay with their master,
    /// and masters without slots appear as replicas of the first one.
    #[must_use]
    pub fn ranges_with_all_nodes(&self) -> Vec<Range> {
        let (mut ranges, shards) = (self.ranges(), self.shards());
        let masters = BTreeSet::from_iter(ranges.iter().map(|range| range.master));
        for range in &mut ranges {
            range.replicas = shards.get(&range.master).cloned().unwrap_or_default();
            if masters.first() == Some(&range.master) {
                range
                    .replicas
                    .extend(shards.keys().filter(|node| !masters.contains(node)));
            }
        }
        ranges
    }

    /// The slots that a node serves, as ranges without gaps, in ascending order.
    #[must_use]
    pub fn slots_of(&self, node: NodeId) -> Vec<(u16, u16)> {
        let ranges = self.slots.ranges().into_iter();
        let own = ranges.filter(|(group, _)| self.master_of(*group) == Some(node));
        let mut own: Vec<(u16, u16)> = own.flat_map(|(_, ranges)| ranges).collect();
        own.sort_unstable();
        let mut joined: Vec<(u16, u16)> = Vec::new();
        for (first, last) in own {
            match joined.last_mut() {
                Some(before) if before.1 + 1 == first => before.1 = last,
                _ => joined.push((first, last)),
            }
        }
        joined
    }

    /// The role of a node.
    #[must_use]
    pub fn role(&self, node: NodeId) -> Role {
        let master = self.replicated_by(node, &self.holders());
        master.map_or(Role::Master, Role::ReplicaOf)
    }

    /// The groups whose keys this node lists to cluster clients. Such clients ask every master and
    /// add up the results. So a group is listed by the master of its slots; a group without slots
    /// is listed by the master of the root group, or if that has none, of the first slot. A replica
    /// lists the keys of its master.
    #[must_use]
    pub fn share(&self) -> BTreeSet<GroupId> {
        let master = self.own_master();
        let lists = |group: &GroupId| {
            let by = if self.slots.has_slot(*group) {
                *group
            } else if self.slots.has_slot(ROOT) {
                ROOT
            } else {
                self.slots.group(0)
            };
            self.master_of(by) == Some(master)
        };
        self.groups.keys().copied().filter(lists).collect()
    }

    /// Whether the group can be expected to answer.
    #[must_use]
    pub fn is_up(&self, group: GroupId) -> bool {
        let Some(group) = self.groups.get(&group) else {
            return false;
        };
        let is_connected =
            |node: &NodeId| self.nodes.get(node).is_some_and(|node| node.is_connected);
        match group.leader {
            Some(leader) => is_connected(&leader),
            // The group has not been asked yet.
            None => !group.members.contains(&self.me) && group.members.iter().any(is_connected),
        }
    }

    /// The group's name for people.
    #[must_use]
    pub fn group_name(&self, group: GroupId) -> String {
        let known = self.groups.get(&group);
        known.map_or_else(|| format!("#{}", group.0), |group| group.name.clone())
    }
}

#[doc(hidden)]
pub mod testing {
    //! Three nodes; root is led by 1, `eu` with `{eu}` by 2, `logs` without a tag by 3.

    use super::*;

    /// As seen by `me`.
    #[must_use]
    pub fn topology(me: u64) -> Topology {
        let address = |port: u64| format!("10.0.0.{}:{port}", port % 10).parse::<Address>();
        let node = |id: u64| {
            let info = NodeInfo {
                name: format!("{id:040x}"),
                client: address(7100 + id).expect("an address"),
                cluster: (id != 3).then(|| address(7300 + id).expect("an address")),
                tls: TlsAddresses {
                    client: (id != 3).then(|| address(7400 + id).expect("an address")),
                    cluster: (id == 1).then(|| address(7500 + id).expect("an address")),
                },
                peer: address(7200 + id).expect("an address"),
                is_connected: true,
            };
            (NodeId(id), info)
        };
        let group = |id: u32, name: &str, leader: Option<u64>, members: &[u64]| {
            let info = GroupInfo {
                name: name.to_owned(),
                configuration: 4,
                members: members.iter().copied().map(NodeId).collect(),
                strangers: Vec::new(),
                leader: leader.map(NodeId),
            };
            (GroupId(id), info)
        };
        let groups = [
            group(0, "root", Some(1), &[1, 2, 3]),
            group(1, "eu", Some(2), &[1, 2, 3]),
            group(2, "logs", Some(3), &[3]),
        ];
        let prefixes = [(&b"logs:"[..], GroupId(2)), (b"{eu}", GroupId(1))];
        Topology {
            me: NodeId(me),
            nodes: (1..=3).map(node).collect(),
            groups: groups.into(),
            slots: Arc::new(SlotMap::of(prefixes.into_iter())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::slots::{SLOTS, slot_of};
    use super::testing::topology;
    use super::*;

    #[test]
    fn every_slot_has_a_master_and_only_others_are_replicas() {
        let topology = topology(1);
        let ranges = topology.ranges();
        let eu = slot_of(b"{eu}");
        let shown: Vec<_> = ranges
            .iter()
            .map(|range| (range.slots, range.master.0))
            .collect();
        assert_eq!(
            shown,
            [((0, eu - 1), 1), ((eu, eu), 2), ((eu + 1, SLOTS - 1), 1)]
        );
        let replicas = Vec::from_iter(ranges.iter().map(|range| &range.replicas[..]));
        assert_eq!(replicas, [&[NodeId(3)][..], &[], &[NodeId(3)]]);
        let roles = [1, 2, 3].map(|node| topology.role(NodeId(node)));
        assert_eq!(
            roles,
            [Role::Master, Role::Master, Role::ReplicaOf(NodeId(1))]
        );
    }

    #[test]
    fn a_node_that_leads_two_groups_has_their_slots_in_one_range() {
        let mut topology = topology(1);
        assert_eq!(topology.slots_of(NodeId(1)).len(), 2);
        let eu = topology.groups.get_mut(&GroupId(1)).expect("eu");
        eu.leader = Some(NodeId(1));
        assert_eq!(topology.slots_of(NodeId(1)), [(0, SLOTS - 1)]);
        assert!(topology.slots_of(NodeId(2)).is_empty());
    }

    #[test]
    fn a_node_that_may_get_a_part_of_the_slots_of_a_master_is_no_replica() {
        let changes: [fn(&mut GroupInfo); 2] = [
            |eu| eu.leader = Some(NodeId(1)),
            |eu| eu.name = "spread-eu-1".to_owned(),
        ];
        for change in changes {
            let mut topology = topology(3);
            change(topology.groups.get_mut(&GroupId(1)).expect("eu"));
            assert_eq!(
                topology.shards(),
                [1, 2, 3].map(|node| (NodeId(node), Vec::new())).into()
            );
            assert!(topology.share().is_empty());
        }
    }

    #[test]
    fn the_shares_of_all_masters_are_everything_once() {
        let shares: Vec<_> = (1..=3).map(|me| topology(me).share()).collect();
        assert_eq!(shares[0], [GroupId(0), GroupId(2)].into());
        assert_eq!(shares[1], [GroupId(1)].into());
        assert_eq!(shares[2], shares[0], "a replica");
    }

    #[test]
    fn for_an_unknown_leader_the_first_known_member_stands_in() {
        let mut topology = topology(1);
        let root = topology.groups.get_mut(&ROOT).expect("the root");
        root.leader = None;
        root.members = [9, 3, 2].map(NodeId).to_vec();
        assert_eq!(topology.master_of(ROOT), Some(NodeId(3)));
        assert!(topology.is_up(ROOT));
        topology.groups.remove(&GroupId(1));
        assert!(
            topology
                .ranges()
                .iter()
                .all(|range| range.master == NodeId(3))
        );
        assert_eq!(topology.group_name(GroupId(1)), "#1");
    }

    #[test]
    fn by_tls_clients_are_only_sent_to_ports_with_tls() {
        let topology = topology(1);
        let shown = |port: Port| {
            let nodes = topology.nodes.values();
            nodes
                .map(|node| topology.address(node, port).port())
                .collect::<Vec<_>>()
        };
        assert_eq!(shown(Port::Plain), [7101, 7102, 7103]);
        assert_eq!(shown(Port::Cluster), [7301, 7302, 7103]);
        // This node stands in for the one without TLS.
        assert_eq!(shown(Port::Tls), [7401, 7402, 7401]);
        assert_eq!(shown(Port::ClusterTls), [7501, 7402, 7501]);
    }

    #[test]
    fn a_group_without_a_connected_leader_is_not_up() {
        let mut topology = topology(1);
        assert!(topology.is_up(GroupId(1)));
        topology
            .nodes
            .get_mut(&NodeId(2))
            .expect("node 2")
            .is_connected = false;
        assert!(!topology.is_up(GroupId(1)));
        // A member that knows no leader has none.
        topology.groups.get_mut(&ROOT).expect("the root").leader = None;
        assert!(!topology.is_up(ROOT));
    }
}
