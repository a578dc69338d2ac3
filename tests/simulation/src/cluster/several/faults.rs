//! Changes of members and leaders, and what makes them hard: rushes on nodes that are about to leave
//! a group, and commits that are held up.

use bailiwick_group::group::Change;
use bailiwick_replication::{GroupId, NodeId};

use super::World;
use crate::cluster::MS;
use crate::cluster::network::Links;

/// Range of the time for which a commit is held up, in nanoseconds: about as long as another leader
/// needs to have it aborted, and shorter than links need to notice.
const HELD_UP_NS: std::ops::Range<u64> = 40 * MS..190 * MS;

/// Duration of a rush, in nanoseconds.
const RUSH_NS: u64 = 700 * MS;

/// A rush: clients ask a node that is about to leave a group for keys of that group.
pub(super) struct Rush {
    node: u64,
    group: GroupId,
    until: u64,
}

impl World {
    /// Holds up a node's messages to a destination from the moment at which it is about to ask for
    /// a commit, while another node becomes leader of the source. The new leader has the attempt
    /// aborted, and the commit arrives when it is no longer expected.
    pub(super) fn hold_up_commit(&mut self, node: u64, source: GroupId, destination: GroupId) {
        let one_in = self.plan.held_up_one_in;
        if !self.faults || one_in == 0 || self.rng.u32(..one_in) > 0 {
            return;
        }
        let told = format!("what node {node} sends to {destination} is held up");
        let destination = self.newest_configuration(destination);
        let source_members = self.newest_configuration(source).members;
        let successors = source_members.iter().map(|member| member.node);
        // A node that does not hear of the order in time cannot take over in time.
        let can_hear = |of: &NodeId| of.0 != node && destination.member(*of).is_none();
        let successors: Vec<NodeId> = successors.filter(can_hear).collect();
        if successors.is_empty() {
            return;
        }
        let successor = successors[self.rng.usize(..successors.len())];
        let for_ns = self.rng.u64(HELD_UP_NS);
        self.tell(|| told);
        for member in destination.members {
            if member.node.0 != node {
                self.cut(node, member.node.0, for_ns);
            }
        }
        self.counts.held_up += 1;
        self.order(node, source, Change::Transfer(successor));
    }

    pub(super) fn any_group(&mut self) -> GroupId {
        GroupId(self.rng.u32(..self.plan.groups.len() as u32))
    }

    /// Lets a node join a group, or leave it unless it is the last one.
    pub(super) fn change_members(&mut self) {
        let (group, node, by) = (self.any_group(), self.any_node(), self.any_node());
        // Nodes other than the leader can do little about an order.
        let by = match self.rng.u32(..4) {
            0 => by,
            _ => self.leader_of(group).unwrap_or(by),
        };
        let configuration = self.newest_configuration(group);
        let change = match configuration.member(NodeId(node)) {
            Some(_) if self.is_stranger(node, &configuration) => Change::Replace(NodeId(node)),
            None if configuration.members.len() < 4 => Change::Add(NodeId(node)),
            Some(_) if configuration.members.len() > 1 => Change::Remove(NodeId(node)),
            _ => return,
        };
        if let Change::Remove(_) = change {
            self.begin_rush(node, group);
        }
        self.order(by, group, change);
    }

    /// Begins a rush on a node that is about to leave a group, so that requests are under way when
    /// it leaves.
    fn begin_rush(&mut self, node: u64, group: GroupId) {
        let until = self.now + RUSH_NS;
        self.case.rush = Some(Rush { node, group, until });
        for client in 0..self.clients.len() {
            if self.clients[client].is_free() && self.rng.u32(..3) > 0 {
                self.clients[client].node = node;
            }
        }
    }

    /// The group for whose keys this client is to ask in a rush, if it takes part in one.
    pub(super) fn rush_of(&self, client: usize) -> Option<GroupId> {
        let rush = self.case.rush.as_ref();
        let rush = rush.filter(|rush| self.now < rush.until);
        let rush = rush.filter(|rush| rush.node == self.clients[client].node);
        rush.map(|rush| rush.group)
    }

    pub(super) fn change_leader(&mut self, by: u64) {
        let (group, to) = (self.any_group(), NodeId(self.any_node()));
        self.order(by, group, Change::Transfer(to));
    }
}
