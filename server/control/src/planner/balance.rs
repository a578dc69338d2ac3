//! The steps that spread members over the zones and nodes of each region.
//!
//! *Invariant: each move lowers one of three sums, and raises none before it:* the pairs of members
//! of a group in one zone, the squares of the nodes' [`NodeLoad::homes`], the squares of their members.
//! So no move is ever taken back, and the moves come to an end.

use std::collections::BTreeMap;

use bailiwick_group::group::Change;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::NodeId;

use super::layout::{Layout, NodeLoad};
use super::repair::{exchange, is_whole};

/// Maximum number of moves that are planned ahead in a region.
const MOVES_MAX: usize = 16;

/// A member that changes its node.
struct Move {
    at: usize,
    old: NodeId,
    new: NodeId,
    reason: String,
}

/// The groups that may be moved, by the nodes of their members.
type Movable = BTreeMap<NodeId, Vec<usize>>;

pub(super) fn propose(layout: &mut Layout<'_>) {
    let mut movable = Movable::new();
    let groups = layout.groups.iter().enumerate();
    for (at, group) in groups.filter(|(_, group)| is_whole(layout, group)) {
        for id in group.nodes() {
            movable.entry(id).or_default().push(at);
        }
    }
    for region in Vec::from_iter(layout.regions.keys().copied()) {
        // What it has would be moved back when it returns.
        if layout.expects_return(region) || layout.resizing.contains(region) {
            continue;
        }
        for _ in 0..MOVES_MAX {
            let found = across_zones(layout, region, &movable)
                .or_else(|| across_nodes(layout, region, &movable, true))
                .or_else(|| across_nodes(layout, region, &movable, false));
            let Some(Move {
                at,
                old,
                new,
                reason,
            }) = found
            else {
                break;
            };
            movable.entry(old).or_default().retain(|it| *it != at);
            movable.entry(new).or_default().push(at);
            let change = exchange(&layout.groups[at], old, new);
            let waits_for = layout.memory.unproven(layout.state, new);
            let proposed = layout.propose(at, change, reason);
            (proposed.waits_for, proposed.evens_out) = (waits_for, Some(region.to_owned()));
            if change.leaver().is_none() {
                // The repair of the group will do this.
                layout.apply(at, Change::Remove(old));
            }
        }
    }
}

/// Finds a member that shares its zone, and could be in one with fewer members.
fn across_zones(layout: &Layout<'_>, region: &str, movable: &Movable) -> Option<Move> {
    let donors = layout.busiest(layout.nodes_in(region), |load| load.members);
    donors.into_iter().find_map(|old| {
        movable.get(&old)?.iter().find_map(|&at| {
            let group = &layout.groups[at];
            let mates = Some(layout.zone_mates(group, old, None)).filter(|mates| *mates > 0)?;
            let new = layout.best_candidate(group, region, Some(old))?;
            (layout.zone_mates(group, new, Some(old)) < mates).then(|| Move {
                at,
                old,
                new,
                reason: format!("several members are in zone '{}'", layout.node(old).zone),
            })
        })
    })
}

/// Finds a member whose node has two more than another one: of the groups that are led in this
/// region, or of all.
fn across_nodes(
    layout: &Layout<'_>,
    region: &str,
    movable: &Movable,
    by_homes: bool,
) -> Option<Move> {
    let part: fn(NodeLoad) -> usize = match by_homes {
        true => |load| load.homes,
        false => |load| load.members,
    };
    let margin = match injected_bug::is_on(InjectedBug::BalancedTooFinely) {
        true => 1,
        false => 2,
    };
    let nodes = layout.busiest(layout.nodes_in(region), part);
    let count = |id: NodeId| part(layout.load(id));
    let is_good = |at: usize, old: NodeId, new: NodeId| {
        let group = &layout.groups[at];
        let suits_homes = match layout.home(group) == Some(region) {
            true => layout.load(old).homes > layout.load(new).homes,
            false => !by_homes,
        };
        suits_homes
            && !group.has(new)
            && layout.state.excluding(group.id, region).is_none()
            && layout.zone_mates(group, new, Some(old)) <= layout.zone_mates(group, old, None)
            && layout.memory.failure(layout.state, group.id, new).is_none()
    };
    nodes.iter().find_map(|&old| {
        let groups = movable.get(&old)?;
        let receivers = nodes.iter().rev().copied();
        let receivers = receivers.take_while(|new| count(*new) + margin <= count(old));
        let mut receivers = receivers.filter(|new| layout.node(*new).is_usable());
        receivers.find_map(|new| {
            let good = groups.iter().copied().filter(|at| is_good(*at, old, new));
            // Clients notice least when a follower moves.
            let at = good.min_by_key(|at| layout.groups[*at].leader == Some(old))?;
            let is_part = count(old) < layout.load(old).members;
            let which = if is_part { " led in its region" } else { "" };
            let (more, fewer) = (count(old), count(new));
            Some(Move {
                at,
                old,
                new,
                reason: format!("node {old} is in {more} groups{which}, node {new} in {fewer}"),
            })
        })
    })
}
