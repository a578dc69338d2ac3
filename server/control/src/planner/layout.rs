//! [`Layout`]: the cluster as it will be after the steps that are running or proposed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bailiwick_directory::directory::record::DirectoryMember;
use bailiwick_group::group::{Change, ChangeGuard};
use bailiwick_replication::{GroupId, NodeId};

use super::memory::PlannerMemory;
use super::plan::{PlannerStep, ProposedStep, Subject, Unmet};
use super::state::{ClusterState, GroupState, NodeState, Presence};

/// The condition of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberHealth {
    Up,
    /// Its node is silent, and may come back.
    Absent,
    /// Its node is no longer waited for.
    Gone,
    /// Its node is up with another data directory.
    Emptied,
}

/// The work of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeLoad {
    pub(super) members: usize,
    /// Its groups that are to be led in its region. If these are even, the leaders can be.
    pub(super) homes: usize,
    pub(super) leaders: usize,
    /// Those of the groups that it leads which share a spread prefix.
    pub(super) spread_leaders: usize,
}

/// Groups, loads, and what has been proposed so far.
pub(super) struct Layout<'a> {
    pub(super) state: &'a ClusterState,
    pub(super) memory: &'a PlannerMemory,
    pub(super) groups: Vec<GroupState>,
    pub(super) regions: BTreeMap<&'a str, Vec<NodeId>>,
    loads: BTreeMap<NodeId, NodeLoad>,
    pub(super) proposed: Vec<ProposedStep>,
    pub(super) unmet: Vec<Unmet>,
    pub(super) notes: Vec<Unmet>,
    /// The share of each spread prefix that has yet to move, for those that are being rebalanced.
    pub(super) misplaced: BTreeMap<String, f64>,
    /// The groups that have ranges of a prefix with a rule.
    pub(super) spread_groups: BTreeSet<GroupId>,
    /// The groups that may be dissolved soon, so that their members need not be moved.
    pub(super) dissolving: BTreeSet<GroupId>,
    /// The regions whose number of groups is about to change.
    pub(super) resizing: BTreeSet<String>,
    /// True if there may be steps as soon as the nodes have reported their loads.
    pub(super) awaits_news: bool,
}

impl<'a> Layout<'a> {
    /// The layout after the running steps.
    pub(super) fn new(state: &'a ClusterState, memory: &'a PlannerMemory) -> Self {
        let mut layout = Self {
            state,
            memory,
            groups: state.groups.clone(),
            regions: BTreeMap::new(),
            loads: BTreeMap::new(),
            proposed: Vec::new(),
            unmet: Vec::new(),
            notes: Vec::new(),
            misplaced: BTreeMap::new(),
            spread_groups: (state
                .spreads
                .iter()
                .flat_map(|it| it.owners.iter().copied()))
            .collect(),
            dissolving: BTreeSet::new(),
            resizing: BTreeSet::new(),
            awaits_news: false,
        };
        for (id, node) in &state.nodes {
            layout.regions.entry(&node.region).or_default().push(*id);
        }
        for (at, group) in state.groups.iter().enumerate() {
            layout.count(at, |number| *number += 1);
            if let Some(PlannerStep::Group { change, guard, .. }) =
                memory.running_step(&Subject::Group(group.id))
                && guard.configuration == group.configuration
            {
                layout.apply(at, *change);
            }
        }
        layout
    }

    pub(super) fn node(&self, id: NodeId) -> &'a NodeState {
        &self.state.nodes[&id]
    }

    pub(super) fn region_of(&self, id: NodeId) -> &'a str {
        &self.node(id).region
    }

    pub(super) fn load(&self, id: NodeId) -> NodeLoad {
        self.loads.get(&id).copied().unwrap_or_default()
    }

    pub(super) fn health(&self, member: &DirectoryMember) -> MemberHealth {
        let node = self.node(member.node);
        match node.presence {
            Presence::Up { .. } if node.disk == member.disk => MemberHealth::Up,
            Presence::Up { .. } => MemberHealth::Emptied,
            _ if self.memory.is_gone(self.state, member.node) => MemberHealth::Gone,
            _ => MemberHealth::Absent,
        }
    }

    /// Whether so many members are full that a group takes no writes but removals.
    pub(super) fn is_full(&self, group: &GroupState) -> bool {
        let with_room = group.nodes().filter(|id| !self.node(*id).is_full);
        with_room.count() <= group.members.len() / 2
    }

    /// Whether a node of the region that has members may be about to come back.
    pub(super) fn expects_return(&self, region: &str) -> bool {
        self.nodes_in(region).any(|id| {
            !self.node(id).is_up()
                && self.load(id).members > 0
                && !self.memory.is_gone(self.state, id)
        })
    }

    pub(super) fn nodes_in(&self, region: &str) -> impl Iterator<Item = NodeId> + Clone {
        self.regions.get(region).into_iter().flatten().copied()
    }

    /// The number of members in each region.
    pub(super) fn count_by_region(
        &self,
        nodes: impl Iterator<Item = NodeId>,
    ) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        nodes.for_each(|id| *counts.entry(self.region_of(id)).or_default() += 1);
        counts
    }

    /// The region in which a group is led when all is well, if there is just one.
    pub(super) fn home(&self, group: &GroupState) -> Option<&'a str> {
        let known = |name: &str| Some(*self.regions.get_key_value(name)?.0);
        let counts = match &group.rule {
            Some(rule) if !rule.leader().is_empty() => return known(&rule.leader()[0]),
            Some(rule) => rule.regions().collect(),
            None => self.count_by_region(group.nodes()),
        };
        let most = counts.values().max()?;
        let mut largest = counts.iter().filter(|(_, count)| *count == most);
        let (first, _) = largest.next()?;
        known(first).filter(|_| largest.next().is_none())
    }

    /// The number of members, other than `but`, that are in the zone of `node`.
    pub(super) fn zone_mates(
        &self,
        group: &GroupState,
        node: NodeId,
        but: Option<NodeId>,
    ) -> usize {
        let own = self.node(node);
        let others = group.nodes().filter(|id| *id != node && Some(*id) != but);
        let others = others.map(|id| self.node(id));
        let is_mate = |it: &&NodeState| it.zone == own.zone && it.region == own.region;
        others
            .filter(|_| !own.zone.is_empty())
            .filter(is_mate)
            .count()
    }

    /// The nodes of a region that could join a group.
    pub(super) fn candidates(&self, group: &GroupState, region: &str) -> Vec<NodeId> {
        let may_join = |id: &NodeId| {
            self.node(*id).is_usable()
                && !group.has(*id)
                && self.memory.failure(self.state, group.id, *id).is_none()
        };
        let is_allowed = self.state.excluding(group.id, region).is_none();
        self.nodes_in(region)
            .filter(|id| is_allowed && may_join(id))
            .collect()
    }

    /// The best node of a region to join a group, in place of `leaving`.
    pub(super) fn best_candidate(
        &self,
        group: &GroupState,
        region: &str,
        leaving: Option<NodeId>,
    ) -> Option<NodeId> {
        let candidates = self.candidates(group, region).into_iter();
        candidates.min_by_key(|id| self.burden(group, *id, leaving))
    }

    /// How bad a node is for a group: first by its zone, then by its load.
    pub(super) fn burden(
        &self,
        group: &GroupState,
        node: NodeId,
        but: Option<NodeId>,
    ) -> (usize, usize, usize, NodeId) {
        let load = self.load(node);
        let is_home = self.home(group) == Some(self.region_of(node));
        let homes = if is_home { load.homes } else { 0 };
        (self.zone_mates(group, node, but), homes, load.members, node)
    }

    /// The nodes in descending order of a part of their load.
    pub(super) fn busiest(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        part: fn(NodeLoad) -> usize,
    ) -> Vec<NodeId> {
        let mut nodes = Vec::from_iter(nodes);
        nodes.sort_by_key(|id| Reverse(part(self.load(*id))));
        nodes
    }

    /// Adds a step to the plan, and lets the layout be as after it.
    pub(super) fn propose(
        &mut self,
        at: usize,
        change: Change,
        reason: String,
    ) -> &mut ProposedStep {
        let group = &self.state.groups[at];
        let step = PlannerStep::Group {
            group: group.id,
            change,
            guard: ChangeGuard {
                configuration: group.configuration,
                overrides_choice: false,
            },
        };
        self.apply(at, change);
        self.push(step, group.name.clone(), reason)
    }

    pub(super) fn push(
        &mut self,
        step: PlannerStep,
        name: String,
        reason: String,
    ) -> &mut ProposedStep {
        let at = self.proposed.len();
        self.proposed.push(ProposedStep {
            step,
            name,
            reason,
            waits_for: None,
            evens_out: None,
        });
        &mut self.proposed[at]
    }

    pub(super) fn note_unmet(&mut self, subject: &str, reason: String) {
        let subject = subject.to_owned();
        self.unmet.push(Unmet { subject, reason });
    }

    pub(super) fn note(&mut self, subject: &str, reason: String) {
        let subject = subject.to_owned();
        self.notes.push(Unmet { subject, reason });
    }

    /// The subjects that have a proposed step.
    pub(super) fn subjects(&self) -> BTreeSet<Subject> {
        self.proposed.iter().map(|it| it.step.subject()).collect()
    }

    pub(super) fn apply(&mut self, at: usize, change: Change) {
        self.count(at, |number| *number -= 1);
        let joiner = change.joiner().map(|node| DirectoryMember {
            node,
            disk: self.state.nodes.get(&node).map_or(0, |it| it.disk),
        });
        let group = &mut self.groups[at];
        let stays = |id| Some(id) != change.leaver() && Some(id) != change.joiner();
        group.members.retain(|member| stays(member.node));
        // A node may have been forgotten while a step that names it runs.
        let is_known = |member: &DirectoryMember| self.state.nodes.contains_key(&member.node);
        group.members.extend(joiner.filter(is_known));
        if let Change::Transfer(node) = change {
            group.leader = Some(node);
        }
        self.count(at, |number| *number += 1);
    }

    fn count(&mut self, at: usize, change: fn(&mut usize)) {
        let (group, state) = (&self.groups[at], self.state);
        let home = self.home(group);
        for id in group.nodes() {
            let load = self.loads.entry(id).or_default();
            change(&mut load.members);
            if home == Some(&state.nodes[&id].region) {
                change(&mut load.homes);
            }
            if group.leader == Some(id) {
                change(&mut load.leaders);
                if self.spread_groups.contains(&group.id) {
                    change(&mut load.spread_leaders);
                }
            }
        }
    }
}
