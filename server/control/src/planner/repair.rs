//! The steps that make the members of a group what its rule says.
//!
//! A member leaves only in the step in which its successor joins, or when the rule is met without
//! it. *Invariant: no step leaves a region with fewer members than both it had and the rule asks
//! for.*

use std::cmp::Reverse;

use bailiwick_directory::cluster_file::{GROUP_MEMBERS_MAX, GroupRule};
use bailiwick_directory::directory::record::DirectoryMember;
use bailiwick_group::group::Change;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::NodeId;

use super::layout::{Layout, MemberHealth};
use super::state::{GroupState, Presence};

/// Proposes the steps for all groups, first for those that are closest to losing their majority.
pub(super) fn propose(layout: &mut Layout<'_>) {
    let mut order = Vec::from_iter(0..layout.groups.len());
    order.sort_by_key(|at| spare_members(layout, &layout.groups[*at]));
    for at in order {
        let group = &layout.state.groups[at];
        if spare_members(layout, group).is_none() {
            let reason = format!(
                "most of its members are missing; start them, or see GROUP RECOVER {}",
                group.name
            );
            layout.note_unmet(&group.name, reason);
            continue;
        }
        let is_up = |member| layout.health(member) == MemberHealth::Up;
        if layout.dissolving.contains(&group.id) && group.members.iter().all(is_up) {
            continue;
        }
        let reasons = match &group.rule {
            Some(rule) => {
                // Each step brings the group closer to its rule.
                for _ in 0..2 * GROUP_MEMBERS_MAX {
                    let Some((change, reason)) = next(layout, &layout.groups[at], rule) else {
                        break;
                    };
                    let waits_for = missing_for(layout, &layout.groups[at], change);
                    layout.propose(at, change, reason).waits_for = waits_for;
                }
                obstacles(layout, &layout.groups[at], rule)
            }
            None => left_to_operator(layout, group),
        };
        for reason in reasons {
            layout.note_unmet(&group.name, reason);
        }
    }
}

/// The number of members that may still fail; `None` if the group has no majority.
pub(super) fn spare_members(layout: &Layout<'_>, group: &GroupState) -> Option<usize> {
    let members = group.members.iter();
    let up = members
        .filter(|it| layout.health(it) == MemberHealth::Up)
        .count();
    up.checked_sub(group.members.len() / 2 + 1)
}

/// Why a member has to leave whatever the rule says.
fn must_leave(layout: &Layout<'_>, member: &DirectoryMember) -> Option<String> {
    let (id, node) = (member.node, layout.node(member.node));
    match (layout.health(member), node.presence) {
        _ if node.is_draining => Some(format!("node {id} is drained")),
        (MemberHealth::Gone, Presence::Superseded) => {
            Some(format!("node {id} has come back as a new node"))
        }
        (MemberHealth::Gone, _) => Some(format!("node {id} has been gone for replace-after")),
        _ => None,
    }
}

/// The members that may stay.
fn staying(layout: &Layout<'_>, group: &GroupState) -> Vec<NodeId> {
    let members = group.members.iter();
    let members = members.filter(|member| must_leave(layout, member).is_none());
    members.map(|member| member.node).collect()
}

/// The regions that lack members, with the number that is missing; the emptiest first.
fn lacking<'r>(
    layout: &Layout<'_>,
    group: &GroupState,
    rule: &'r GroupRule,
) -> Vec<(&'r str, usize)> {
    let counts = layout.count_by_region(staying(layout, group).into_iter());
    let count = |region: &str| counts.get(region).copied().unwrap_or(0);
    let regions = rule
        .regions()
        .filter(|(region, wanted)| count(region) < *wanted);
    let mut lacking = Vec::from_iter(regions.map(|(it, wanted)| (it, wanted - count(it))));
    lacking.sort_by_key(|(region, _)| count(region));
    lacking
}

/// The member that the group should lose first, of those for which `is_meant` holds, and why.
fn first_to_leave(
    layout: &Layout<'_>,
    group: &GroupState,
    is_meant: impl Fn(&DirectoryMember) -> bool,
) -> Option<(NodeId, String)> {
    let members = group.members.iter().filter(|member| is_meant(member));
    let member = members.max_by_key(|member| {
        let (zone_mates, homes, members, id) = layout.burden(group, member.node, None);
        let is_down = layout.health(member) != MemberHealth::Up;
        let follows = group.leader != Some(id);
        let must = must_leave(layout, member).is_some();
        (
            must,
            is_down,
            zone_mates,
            homes,
            members,
            follows,
            Reverse(id),
        )
    })?;
    let region = layout.region_of(member.node);
    let surplus = || format!("the rule asks for fewer members in '{region}'");
    Some((
        member.node,
        must_leave(layout, member).unwrap_or_else(surplus),
    ))
}

/// The next step towards the rule, and its reason.
fn next(layout: &Layout<'_>, group: &GroupState, rule: &GroupRule) -> Option<(Change, String)> {
    let counts = layout.count_by_region(group.nodes());
    let is_surplus = |member: &DirectoryMember| {
        let region = layout.region_of(member.node);
        counts[region] > rule.count_in(region)
    };
    let emptied = group.members.iter().find(|member| {
        layout.health(member) == MemberHealth::Emptied
            && !layout.node(member.node).is_draining
            && layout
                .state
                .excluding(group.id, layout.region_of(member.node))
                .is_none()
            && !is_surplus(member)
    });
    if let Some(DirectoryMember { node, .. }) = emptied {
        let reason = format!("node {node} has lost its data directory");
        return Some((Change::Replace(*node), reason));
    }
    let lacking = lacking(layout, group, rule);
    let can_be_met = lacking
        .iter()
        .all(|(region, missing)| layout.candidates(group, region).len() >= *missing);
    for (region, _) in &lacking {
        let in_region = |member: &DirectoryMember| {
            layout.region_of(member.node) == *region && must_leave(layout, member).is_some()
        };
        let leaving = first_to_leave(layout, group, in_region)
            .or_else(|| first_to_leave(layout, group, is_surplus));
        let old = leaving.as_ref().map(|(old, _)| *old);
        let Some(new) = layout.best_candidate(group, region, old) else {
            continue;
        };
        let step = match leaving {
            Some((old, reason)) => (exchange(group, old, new), reason),
            None => (
                Change::Add(new),
                format!("the rule asks for more members in '{region}'"),
            ),
        };
        // A half-met rule may be weaker than the present members.
        if can_be_met || !loses_region_survival(layout, group, step.0) {
            return Some(step);
        }
    }
    let removes_early = injected_bug::is_on(InjectedBug::RemovedBeforeAdded);
    if !lacking.is_empty() && !removes_early {
        return None;
    }
    let may_go = |member: &DirectoryMember| {
        is_surplus(member) || removes_early && must_leave(layout, member).is_some()
    };
    let (old, reason) = first_to_leave(layout, group, may_go)?;
    Some((Change::Remove(old), reason))
}

/// The step that puts `new` in the place of `old`. An only member has to hand over to its successor,
/// so there it is the first of two.
pub(super) fn exchange(group: &GroupState, old: NodeId, new: NodeId) -> Change {
    match group.members.len() {
        1 => Change::Add(new),
        _ => Change::Swap { old, new },
    }
}

/// Whether the group survives the loss of any region now, and would not after the change.
fn loses_region_survival(layout: &Layout<'_>, group: &GroupState, change: Change) -> bool {
    let survives = |nodes: Vec<NodeId>| {
        let counts = layout.count_by_region(nodes.iter().copied());
        counts.values().all(|count| 2 * count < nodes.len())
    };
    let after = group.nodes().filter(|id| Some(*id) != change.leaver());
    survives(group.nodes().collect()) && !survives(after.chain(change.joiner()).collect())
}

/// A member that is up is removed only while all that stay are up.
fn missing_for(layout: &Layout<'_>, group: &GroupState, change: Change) -> Option<String> {
    let Change::Remove(old) = change else {
        return None;
    };
    let members = group.members.iter();
    let mut down = members.filter(|member| layout.health(member) != MemberHealth::Up);
    if down.clone().any(|member| member.node == old) {
        return None;
    }
    down.next().map(|it| format!("node {} is missing", it.node))
}

/// What keeps a group from meeting its rule after all steps.
fn obstacles(layout: &Layout<'_>, group: &GroupState, rule: &GroupRule) -> Vec<String> {
    let mut reasons = Vec::new();
    for (region, missing) in lacking(layout, group, rule) {
        if let Some(within) = layout.state.excluding(group.id, region) {
            reasons.push(format!(
                "its rule asks for members in '{region}', which is outside {within}; see GROUP SET"
            ));
            continue;
        }
        let members = group.members.iter();
        let members = members.filter(|it| layout.region_of(it.node) == region);
        let causes = members.filter_map(|member| Some(must_leave(layout, member)? + "; "));
        let failure = layout.nodes_in(region).find_map(|id| {
            let error = layout.memory.failure(layout.state, group.id, id)?;
            Some(format!(
                "node {id} could not join, and is tried again: {error}"
            ))
        });
        let advice = match layout.candidates(group, region).is_empty() {
            true => "no other node there is up and not drained; start one, or change the rule",
            false => "taking only these in would weaken the group",
        };
        reasons.push(format!(
            "{}it lacks {missing} of {} members in '{region}': {}",
            String::from_iter(causes),
            rule.count_in(region),
            failure.as_deref().unwrap_or(advice)
        ));
    }
    for member in &group.members {
        let node = layout.node(member.node);
        if let (MemberHealth::Absent, Presence::Down { for_ms }, false) =
            (layout.health(member), node.presence, node.is_draining)
        {
            reasons.push(format!(
                "node {} has been silent for {} s, and is waited for; replace-after is {} s",
                member.node,
                for_ms / 1000,
                layout.state.replace_after_ms / 1000
            ));
        }
    }
    reasons
}

/// What the planner would mend if the group had a rule.
fn left_to_operator(layout: &Layout<'_>, group: &GroupState) -> Vec<String> {
    let counts = layout.count_by_region(group.nodes());
    let regions = counts.iter().filter(|(region, _)| !region.is_empty());
    let regions = String::from_iter(regions.map(|(region, count)| format!(" {region}:{count}")));
    let reason = |member: &DirectoryMember| {
        let emptied = || format!("node {} has lost its data directory", member.node);
        let emptied = (layout.health(member) == MemberHealth::Emptied).then(emptied);
        Some(format!(
            "{}, but the group has no rule, and keeps its members; see GROUP SET {} REGIONS{regions}",
            must_leave(layout, member).or(emptied)?,
            group.name
        ))
    };
    group.members.iter().filter_map(reason).collect()
}

/// Whether a group has just the members that its rule asks for, and all of them are up.
pub(super) fn is_whole(layout: &Layout<'_>, group: &GroupState) -> bool {
    let is_well = |it: &DirectoryMember| {
        layout.health(it) == MemberHealth::Up && !layout.node(it.node).is_draining
    };
    group.rule.as_ref().is_some_and(|rule| {
        group.members.len() == rule.size()
            && group.members.iter().all(is_well)
            && lacking(layout, group, rule).is_empty()
    })
}
