//! [`MembersSnapshot`]: the parts of gossip that are looked up often, for readers: the nodes'
//! claims to lead groups, and their addresses for cluster clients.
//!
//! A snapshot never changes; the owner of the gossip creates the next one. If several nodes claim
//! to lead a group the latest leadership counts, and only nodes that seem to be alive are
//! considered. The claims may be out of date, or false: they decide which node is asked first,
//! never which one may answer. Lookups cannot fail.

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_replication::{GroupId, NodeId};

use super::NodeFacts;
use crate::cluster_file::{Address, TlsAddresses};
use crate::directory::View;

/// A node's claim to lead a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderClaim {
    pub node: NodeId,
    /// The number of the claimed leadership; rises from one to the next.
    pub leadership: u64,
    /// Time when this node first heard of the claim, in nanoseconds of the clock used to create the
    /// snapshot.
    pub heard_ns: u64,
}

/// A snapshot of the nodes' claims and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembersSnapshot {
    leaders: BTreeMap<GroupId, LeaderClaim>,
    cluster: BTreeMap<NodeId, Address>,
    tls: BTreeMap<NodeId, TlsAddresses>,
    sentinel_ports: BTreeMap<NodeId, u16>,
    full: BTreeSet<NodeId>,
}

impl MembersSnapshot {
    /// The groups that have no known leader, or no majority of members that answer.
    pub fn silent_groups(
        &self,
        view: &View,
        is_led_here: impl Fn(GroupId) -> bool,
        answers: impl Fn(NodeId) -> bool,
    ) -> BTreeSet<GroupId> {
        let silent = view.groups().filter(|group| {
            let answering = group.members.iter().filter(|it| answers(it.node)).count();
            let has_leader = is_led_here(group.id) || self.leader(group.id).is_some();
            2 * answering <= group.members.len() || !has_leader
        });
        silent.map(|it| it.id).collect()
    }

    /// The snapshot that follows this one, created from nodes and their facts.
    #[must_use]
    pub fn next<'f>(
        &self,
        nodes: impl Iterator<Item = (NodeId, &'f NodeFacts)>,
        now_ns: u64,
    ) -> Self {
        let mut next = Self::default();
        for (node, facts) in nodes {
            if let Ok(address) = facts.cluster.parse() {
                next.cluster.insert(node, address);
            }
            let tls = TlsAddresses {
                client: facts.tls.parse().ok(),
                cluster: facts.cluster_tls.parse().ok(),
            };
            next.tls.insert(node, tls);
            next.sentinel_ports
                .extend(facts.sentinel_port.map(|port| (node, port)));
            next.full.extend(facts.is_full.then_some(node));
            for group_replica in &facts.group_replicas {
                if let Some(leadership) = group_replica.leads_since {
                    self.note(&mut next, group_replica.group, (leadership, node), now_ns);
                }
            }
        }
        next
    }

    /// The claim to lead a group.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Option<LeaderClaim> {
        self.leaders.get(&group).copied()
    }

    /// Whether a node seems to be alive.
    #[must_use]
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.tls.contains_key(&node)
    }

    /// Whether a node says that its disk takes no writes.
    #[must_use]
    pub fn is_full(&self, node: NodeId) -> bool {
        self.full.contains(&node)
    }

    /// A node's address for Redis Cluster clients, according to the node itself.
    #[must_use]
    pub fn cluster_address(&self, node: NodeId) -> Option<&Address> {
        self.cluster.get(&node)
    }

    /// A node's addresses for clients that use TLS, according to the node itself.
    #[must_use]
    pub fn tls_addresses(&self, node: NodeId) -> TlsAddresses {
        self.tls.get(&node).cloned().unwrap_or_default()
    }

    /// A node's port for clients of Sentinel, according to the node itself.
    #[must_use]
    pub fn sentinel_port(&self, node: NodeId) -> Option<u16> {
        self.sentinel_ports.get(&node).copied()
    }

    fn note(&self, next: &mut Self, group: GroupId, claim: (u64, NodeId), now_ns: u64) {
        let (leadership, node) = claim;
        let is_later = |known: &LeaderClaim| (known.leadership, known.node) > claim;
        if next.leaders.get(&group).is_some_and(is_later) {
            return;
        }
        let is_same = |known: &LeaderClaim| (known.leadership, known.node) == claim;
        let known = self.leader(group).filter(is_same);
        let heard_ns = known.map_or(now_ns, |known| known.heard_ns);
        let claim = LeaderClaim {
            node,
            leadership,
            heard_ns,
        };
        next.leaders.insert(group, claim);
    }
}

#[cfg(test)]
mod tests {
    use super::super::ReplicaFacts;
    use super::*;
    use crate::directory::testing::key;

    const GROUP: GroupId = GroupId(7);

    fn facts(leads_since: Option<u64>, cluster: &str) -> NodeFacts {
        NodeFacts {
            region: String::new(),
            zone: String::new(),
            client: String::new(),
            cluster: cluster.to_owned(),
            tls: String::new(),
            cluster_tls: String::new(),
            sentinel_port: None,
            is_full: false,
            peer: String::new(),
            key: key(1).public(),
            disk: 0,
            group_replicas: vec![ReplicaFacts {
                group: GROUP,
                leads_since,
            }],
            directory: 0,
        }
    }

    fn members_snapshot(
        before: &MembersSnapshot,
        claims: &[(u64, Option<u64>)],
        now_ns: u64,
    ) -> MembersSnapshot {
        let facts: Vec<_> = claims
            .iter()
            .map(|(node, leads_since)| (NodeId(*node), facts(*leads_since, "")))
            .collect();
        before.next(facts.iter().map(|(node, facts)| (*node, facts)), now_ns)
    }

    #[test]
    fn of_two_that_lead_the_later_leadership_counts() {
        for claims in [[(1, Some(5)), (2, Some(6))], [(1, Some(6)), (2, Some(5))]] {
            let members_snapshot = members_snapshot(&MembersSnapshot::default(), &claims, 1);
            assert_eq!(
                members_snapshot.leader(GROUP).map(|claim| claim.leadership),
                Some(6)
            );
        }
        let follower = members_snapshot(&MembersSnapshot::default(), &[(1, None)], 1);
        assert_eq!(follower.leader(GROUP), None);
    }

    #[test]
    fn a_claim_keeps_the_time_at_which_it_was_heard_first() {
        let first = members_snapshot(&MembersSnapshot::default(), &[(1, Some(5))], 10);
        let same = members_snapshot(&first, &[(1, Some(5)), (2, None)], 20);
        assert_eq!(same.leader(GROUP).map(|claim| claim.heard_ns), Some(10));
        let later = members_snapshot(&same, &[(1, Some(7))], 30);
        assert_eq!(later.leader(GROUP).map(|claim| claim.heard_ns), Some(30));
        let gone = members_snapshot(&later, &[], 40);
        let back = members_snapshot(&gone, &[(1, Some(7))], 50);
        assert_eq!(back.leader(GROUP).map(|claim| claim.heard_ns), Some(50));
    }

    #[test]
    fn an_address_that_is_none_is_left_out() {
        let (good, bad) = (facts(None, "10.0.0.1:7001"), facts(None, "10.0.0.1"));
        let nodes = [(NodeId(1), &good), (NodeId(2), &bad)];
        let members_snapshot = MembersSnapshot::default().next(nodes.into_iter(), 1);
        let shown = members_snapshot
            .cluster_address(NodeId(1))
            .map(ToString::to_string);
        assert_eq!(shown.as_deref(), Some("10.0.0.1:7001"));
        assert_eq!(members_snapshot.cluster_address(NodeId(2)), None);
    }
}
