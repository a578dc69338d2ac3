//! The steps that bring leaders to their regions, and even them out there.
//!
//! Two nodes may have no group in common, so a surplus is passed along a chain of groups. Each chain
//! lowers the sum of the squares of the nodes' leaders, and so the transfers come to an end.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bailiwick_group::group::Change;
use bailiwick_replication::NodeId;

use super::layout::{Layout, MemberHealth, NodeLoad};
use super::plan::{PlannerStep, Subject};
use super::state::GroupState;

/// Maximum number of chains that are planned ahead.
const CHAINS_MAX: usize = 16;

/// The members that should lead a group, and whether its rule names their region.
fn eligible(layout: &Layout<'_>, group: &GroupState) -> (Vec<NodeId>, bool) {
    let members = group.members.iter();
    let members = members.filter(|it| layout.health(it) == MemberHealth::Up);
    let mut able = Vec::from_iter(members.map(|member| member.node));
    able.retain(|id| layout.node(*id).is_usable());
    // A full leader hands over by itself if that helps. While most members are full it does not: a
    // new leader might not even serve reads.
    let may_change = !layout.is_full(group);
    able.retain(|id| group.leader == Some(*id) || may_change && !layout.node(*id).is_full);
    let mut named = group.rule.iter().flat_map(|rule| rule.leader());
    if let Some(region) = named.find(|it| able.iter().any(|id| layout.region_of(*id) == *it)) {
        able.retain(|id| layout.region_of(*id) == region);
        return (able, true);
    }
    let counts = layout.count_by_region(group.nodes());
    let size = |id: &NodeId| counts[layout.region_of(*id)];
    let most = able.iter().map(size).max();
    able.retain(|id| Some(size(id)) == most);
    // Without a rule, the operator may rely on the region in which the leader is.
    if let Some(leader) = group
        .leader
        .filter(|it| group.rule.is_none() && able.contains(it))
    {
        able.retain(|id| layout.region_of(*id) == layout.region_of(leader));
    }
    (able, false)
}

/// The leader of a group that has no step of another kind.
fn idle_leader(layout: &Layout<'_>, busy: &BTreeSet<Subject>, at: usize) -> Option<NodeId> {
    let (group, subject) = (&layout.groups[at], Subject::Group(layout.groups[at].id));
    let is_busy = busy.contains(&subject) || layout.memory.running.contains_key(&subject);
    group.leader.filter(|leader| !is_busy && group.has(*leader))
}

/// Proposes to move the leaders that are in the wrong region, or on a node that is drained.
pub(super) fn bring_home(layout: &mut Layout<'_>, busy: &BTreeSet<Subject>) {
    let (state, memory) = (layout.state, layout.memory);
    for (at, group) in state.groups.iter().enumerate() {
        let Some(leader) = idle_leader(layout, busy, at) else {
            continue;
        };
        let (mut able, is_named) = eligible(layout, &layout.groups[at]);
        if able.is_empty() || able.contains(&leader) || !layout.node(leader).is_up() {
            continue;
        }
        let region = layout.region_of(able[0]);
        let is_draining = layout.node(leader).is_draining;
        let overrides = is_named || is_draining;
        if let Some(pinned) = memory
            .pinned(group.id)
            .filter(|it| it.is_firm || !overrides)
        {
            if pinned.is_firm && is_named {
                let reason = format!(
                    "it is not led in '{region}', since priority in the cluster file comes first"
                );
                layout.note_unmet(&group.name, reason);
            }
            continue;
        }
        let failure = memory.failure(state, group.id, able[0]);
        able.retain(|id| memory.failure(state, group.id, *id).is_none());
        let waits = |id: NodeId| memory.unsettled(state, id);
        let best = able.into_iter();
        let Some(best) = best.min_by_key(|id| (waits(*id).is_some(), layout.load(*id).leaders))
        else {
            let error = failure.unwrap_or_default();
            let reason = format!("its leader could not be moved to '{region}': {error}");
            layout.note_unmet(&group.name, reason);
            continue;
        };
        let reason = match (is_draining, is_named) {
            (true, _) => format!("node {leader} is drained"),
            (_, true) => format!("the rule asks for a leader in '{region}'"),
            (_, false) => format!("most members are in '{region}'"),
        };
        let proposed = layout.propose(at, Change::Transfer(best), reason);
        proposed.waits_for = waits(best);
        if let PlannerStep::Group { guard, .. } = &mut proposed.step {
            guard.overrides_choice = overrides;
        }
    }
}

/// The groups that each node could hand over, with the nodes that could take them.
type Handovers = BTreeMap<NodeId, Vec<(usize, NodeId)>>;

/// Proposes transfers until no node leads two groups more than one that it can reach. The
/// groups of spread prefixes come first, since each of them has the same work.
pub(super) fn even_out(layout: &mut Layout<'_>) {
    even_out_among(layout, true, |load| load.spread_leaders);
    even_out_among(layout, false, |load| load.leaders);
}

/// Evens out a part of the load with the groups that have ranges, or with the others.
fn even_out_among(layout: &mut Layout<'_>, has_ranges: bool, part: fn(NodeLoad) -> usize) {
    let (state, memory, busy) = (layout.state, layout.memory, layout.subjects());
    let regions = layout.regions.keys().copied();
    let restless = BTreeSet::from_iter(regions.filter(|region| layout.expects_return(region)));
    let mut handovers = Handovers::new();
    let groups = layout.groups.iter().enumerate();
    for (at, group) in groups.filter(|(_, it)| layout.spread_groups.contains(&it.id) == has_ranges)
    {
        let leader = idle_leader(layout, &busy, at).filter(|_| memory.pinned(group.id).is_none());
        let (able, _) = eligible(layout, group);
        let is_calm = !able
            .iter()
            .any(|id| restless.contains(layout.region_of(*id)));
        if let Some(leader) = leader.filter(|leader| is_calm && able.contains(leader)) {
            let others = able.into_iter().filter(|id| *id != leader);
            let others = others.filter(|id| memory.failure(state, group.id, *id).is_none());
            let entry = handovers.entry(leader).or_default();
            entry.extend(others.map(|id| (at, id)));
        }
    }
    for _ in 0..CHAINS_MAX {
        let Some((donor, chain)) = find_chain(layout, &handovers, part) else {
            break;
        };
        let (_, receiver) = chain[0];
        let reason = format!(
            "node {donor} leads {} groups{}, node {receiver} leads {}",
            part(layout.load(donor)),
            if has_ranges { " with ranges" } else { "" },
            part(layout.load(receiver))
        );
        let region = layout.region_of(donor);
        let waits_for = chain
            .iter()
            .find_map(|(_, to)| memory.unsettled(state, *to));
        for (at, to) in chain {
            for list in handovers.values_mut() {
                list.retain(|(of, _)| *of != at);
            }
            let proposed = layout.propose(at, Change::Transfer(to), reason.clone());
            proposed.waits_for.clone_from(&waits_for);
            proposed.evens_out = Some(region.to_owned());
        }
    }
}

/// Finds a node with a surplus, and the transfers that pass it on, the last one first. Begun at that
/// end, a chain that is cut short leaves nothing worse.
fn find_chain(
    layout: &Layout<'_>,
    handovers: &Handovers,
    part: fn(NodeLoad) -> usize,
) -> Option<(NodeId, Vec<(usize, NodeId)>)> {
    // What was searched in vain for one node has nothing for a node with fewer leaders.
    let mut reached_by: BTreeMap<NodeId, Option<(NodeId, usize)>> = BTreeMap::new();
    for donor in layout.busiest(handovers.keys().copied(), part) {
        if reached_by.contains_key(&donor) {
            continue;
        }
        reached_by.insert(donor, None);
        let (mut queue, mut lightest) = (VecDeque::from([donor]), donor);
        while let Some(from) = queue.pop_front() {
            for &(at, to) in handovers.get(&from).into_iter().flatten() {
                if reached_by.contains_key(&to) {
                    continue;
                }
                reached_by.insert(to, Some((from, at)));
                queue.push_back(to);
                if part(layout.load(to)) < part(layout.load(lightest)) {
                    lightest = to;
                }
            }
        }
        if part(layout.load(lightest)) + 2 <= part(layout.load(donor)) {
            let (mut chain, mut to) = (Vec::new(), lightest);
            while let Some((from, at)) = reached_by[&to] {
                chain.push((at, to));
                to = from;
            }
            return Some((donor, chain));
        }
    }
    None
}
