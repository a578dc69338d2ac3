//! The steps that keep one group for each node in a region over which a prefix is spread.
//!
//! A group is made when its node has settled, and dropped when its ranges have left. Nodes that come
//! or are drained together are waited for, so that no range moves twice, and no member of a group that
//! is about to go.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bailiwick_directory::cluster_file::{GroupRule, SpreadRule};
use bailiwick_keyspace::slot_range::RANGES;
use bailiwick_replication::{GroupId, NodeId};

use super::layout::Layout;
use super::plan::{PlannerStep, ProposedStep, SpreadGroupChange, Subject};
use super::state::{GroupState, SPREAD_GROUP};

/// Number of members of a group, if the region has as many nodes.
const MEMBERS: usize = 3;

/// Proposes the steps, and returns the groups that are to have ranges, for the regions where that is
/// known.
pub(super) fn propose(layout: &mut Layout<'_>) -> BTreeMap<String, Vec<GroupId>> {
    let state = layout.state;
    let wanted = state
        .spreads
        .iter()
        .filter_map(|spread| match &spread.rule {
            SpreadRule::Region(region) => Some(&**region),
            SpreadRule::Groups(_) => None,
        });
    let wanted = BTreeSet::from_iter(wanted);
    let present = state.groups.iter().filter_map(GroupState::spread_region);
    let regions = BTreeSet::from_iter(present.chain(wanted.iter().copied()));
    let mut targets = BTreeMap::new();
    for region in regions {
        let counts =
            |id: &NodeId| !layout.node(*id).is_draining && !layout.memory.is_gone(state, *id);
        let nodes = layout.nodes_in(region).filter(counts);
        let nodes = Vec::from_iter(nodes.filter(|_| wanted.contains(region)).take(RANGES));
        if nodes.is_empty() && wanted.contains(region) {
            let reason = format!("no node of '{region}' is left for the spread prefixes");
            layout.note_unmet(region, reason);
        } else if let Some(groups) = resize(layout, region, &nodes) {
            targets.insert(region.to_owned(), groups);
        }
    }
    targets
}

/// Proposes the next step for a region, and returns the groups that stay unless more are to come.
fn resize(layout: &mut Layout<'_>, region: &str, nodes: &[NodeId]) -> Option<Vec<GroupId>> {
    let (state, memory) = (layout.state, layout.memory);
    let own = state
        .groups
        .iter()
        .filter(|it| it.spread_region() == Some(region));
    let mut own = Vec::from_iter(own);
    own.sort_by_cached_key(|group| {
        let leaving = group.nodes().filter(|id| !nodes.contains(id)).count();
        let owners = state.spreads.iter().flat_map(|it| &it.owners);
        (
            leaving,
            Reverse(owners.filter(|it| **it == group.id).count()),
            group.id,
        )
    });
    let (staying, surplus) = own.split_at(nodes.len().min(own.len()));
    let is_busy = memory
        .running
        .contains_key(&Subject::Region(region.to_owned()));
    if own.len() != nodes.len() && !nodes.is_empty() || is_busy {
        layout.resizing.insert(region.to_owned());
    }
    let drained = layout
        .nodes_in(region)
        .find(|id| memory.is_newly_drained(state, *id));
    if let Some(drained) = drained {
        layout.dissolving.extend(own.iter().map(|it| it.id));
        if let Some(group) = surplus.last() {
            let reason = format!("node {drained} is drained");
            push(layout, region, &group.name, SpreadGroupChange::Drop, reason).waits_for =
                Some("further nodes may be drained".to_owned());
        }
        return None;
    }
    // One that has a prefix of its own does not go, so it is looked after like any other.
    let has_ranges = |id: GroupId| layout.spread_groups.contains(&id);
    let going = surplus.iter().map(|it| it.id);
    let going =
        Vec::from_iter(going.filter(|id| has_ranges(*id) || state.unused_groups.contains(id)));
    layout.dissolving.extend(&going);
    if going.is_empty() && own.len() >= nodes.len() && !is_busy {
        layout.resizing.remove(region);
    }
    let up = Vec::from_iter(nodes.iter().filter(|id| layout.node(**id).is_up()));
    let rule = GroupRule::new(&[&format!("{region}:{}", nodes.len().min(MEMBERS))], &[]).ok();
    let rule = rule.filter(|rule| rule.size() <= up.len());
    let count = format!(
        "'{region}' has {} nodes and {} groups",
        nodes.len(),
        own.len()
    );
    if own.len() < nodes.len()
        && let Some(rule) = &rule
    {
        if !is_busy {
            let names = (1..).map(|number| format!("{SPREAD_GROUP}{region}-{number}"));
            let name = names
                .take(state.groups.len() + 1)
                .find(|name| state.groups.iter().all(|it| it.name != *name))?;
            let waits_for = up.iter().find_map(|id| memory.unproven(state, **id));
            let first = own.iter().all(|it| !layout.spread_groups.contains(&it.id));
            push(
                layout,
                region,
                &name,
                SpreadGroupChange::Create(rule.clone()),
                count,
            )
            .waits_for = waits_for.filter(|_| !first);
        }
        return None;
    }
    let is_small = |it: &&&GroupState| {
        it.rule.as_ref().map(GroupRule::size) < rule.as_ref().map(GroupRule::size)
    };
    let unused = surplus
        .iter()
        .find(|it| state.unused_groups.contains(&it.id));
    match (unused, staying.iter().find(is_small).zip(rule.clone())) {
        _ if is_busy => {}
        (Some(group), _) => {
            push(layout, region, &group.name, SpreadGroupChange::Drop, count);
        }
        (None, Some((group, rule))) => {
            push(
                layout,
                region,
                &group.name,
                SpreadGroupChange::Set(group.id, rule),
                count,
            );
        }
        (None, None) => {}
    }
    let mut staying = Vec::from_iter(staying.iter().map(|it| it.id));
    staying.sort_unstable();
    Some(staying)
}

fn push<'l>(
    layout: &'l mut Layout<'_>,
    region: &str,
    name: &str,
    change: SpreadGroupChange,
    reason: String,
) -> &'l mut ProposedStep {
    let step = PlannerStep::SpreadGroup {
        region: region.to_owned(),
        name: name.to_owned(),
        change,
    };
    layout.push(step, name.to_owned(), reason)
}
