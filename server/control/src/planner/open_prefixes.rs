//! The steps that change the nodes of open prefixes.
//!
//! A silent node may be alone in having some writes, whatever the quorum: it may be cut off and still
//! take them, or the other copy may have been lost since, and not been made again. Nobody else can
//! tell. *Invariant: a node is forgotten only if the operator has drained it, or if it has come back
//! without its data.*

use std::collections::{BTreeMap, BTreeSet};

use bailiwick_replication::NodeId;

use super::layout::Layout;
use super::plan::{PlannerStep, Subject};
use super::state::{OpenPrefixState, Presence};
use crate::open::OPEN_NODES_MAX;

/// The next nodes of a prefix.
struct Rearrangement {
    weights: BTreeMap<NodeId, u32>,
    forgotten: Option<NodeId>,
    reason: String,
    waits_for: Option<String>,
}

pub(super) fn propose(layout: &mut Layout<'_>) {
    for open in &layout.state.open_prefixes {
        let subject = Subject::OpenPrefix(open.prefix.clone());
        if open.is_moving || layout.memory.running.contains_key(&subject) {
            continue;
        }
        let name = open.prefix.escape_ascii().to_string();
        match next(layout, open) {
            Ok(None) => {}
            Ok(Some(next)) => {
                let step = PlannerStep::OpenPrefix {
                    prefix: open.prefix.clone(),
                    version: open.version,
                    weights: next.weights,
                    forgotten: next.forgotten,
                };
                layout.push(step, name, next.reason).waits_for = next.waits_for;
            }
            Err(reason) => layout.note_unmet(&name, reason),
        }
    }
}

/// The next change of a prefix, or why one that is needed cannot be made.
fn next(layout: &Layout<'_>, open: &OpenPrefixState) -> Result<Option<Rearrangement>, String> {
    let (state, memory) = (layout.state, layout.memory);
    let nodes = || open.weights.keys().copied();
    let down = Vec::from_iter(nodes().filter(|id| !layout.node(*id).is_up()));
    // A node that has begun to hand over its keys was up when it was drained, and may only restart.
    let is_given_up = |id: &NodeId| match layout.node(*id).presence {
        Presence::Down { for_ms } if layout.node(*id).is_draining && open.weights[id] > 0 => {
            for_ms >= memory.timing.settled_ms
        }
        _ => false,
    };
    let gone = down
        .iter()
        .copied()
        .filter(|id| is_given_up(id) || memory.is_gone(state, *id));
    if let Some(gone) = gone.max_by_key(|id| is_written_off(layout, *id)) {
        check_forgettable(layout, open, gone, down.len())?;
        return Ok(Some(Rearrangement {
            weights: without(layout, open, gone)?,
            forgotten: Some(gone),
            reason: format!("node {gone} is gone"),
            waits_for: None,
        }));
    }
    if let Some(id) = down.iter().find(|id| open.weights[id] == 0) {
        return Err(format!(
            "node {id} fell silent while it handed over its keys, and is waited for until \
             replace-after; PREFIX SET {} FORGET {id} gives up what it alone has",
            open.prefix.escape_ascii()
        ));
    }
    let missing = down.first().map(|id| format!("node {id} is missing"));
    let leaving = nodes().find(|id| open.weights[id] == 0);
    let waits_for = missing.or(leaving.map(|id| format!("node {id} is handing over its keys")));
    if let Some(old) = nodes().find(|id| layout.node(*id).is_draining && open.weights[id] > 0) {
        return Ok(Some(Rearrangement {
            weights: without(layout, open, old)?,
            forgotten: None,
            reason: format!("node {old} is drained"),
            // A dead node would never finish handing over its keys.
            waits_for: waits_for.or_else(|| {
                let is_unsure = memory.is_newly_drained(state, old);
                is_unsure.then(|| format!("node {old} has yet to show that it is up"))
            }),
        }));
    }
    let mut weights = staying(open);
    let regions = BTreeSet::from_iter(weights.keys().map(|id| layout.region_of(*id)));
    let new = regions
        .iter()
        .find_map(|region| spare(layout, open, region));
    let Some(new) = new.filter(|_| open.spans_regions && open.weights.len() < OPEN_NODES_MAX)
    else {
        return Ok(None);
    };
    weights.insert(new, 1);
    Ok(Some(Rearrangement {
        weights,
        forgotten: None,
        reason: format!("node {new} is new in '{}'", layout.region_of(new)),
        waits_for: waits_for.or_else(|| memory.unproven(state, new)),
    }))
}

fn is_written_off(layout: &Layout<'_>, id: NodeId) -> bool {
    layout.node(id).is_draining || layout.node(id).presence == Presence::Superseded
}

fn check_forgettable(
    layout: &Layout<'_>,
    open: &OpenPrefixState,
    gone: NodeId,
    down: usize,
) -> Result<(), String> {
    let prefix = open.prefix.escape_ascii();
    if down >= open.copies {
        Err(format!(
            "node {gone} is gone, and no node that is up may have some of the keys; if they are \
             lost for good, see PREFIX SET {prefix} FORGET {gone}"
        ))
    } else if is_written_off(layout, gone) {
        Ok(())
    } else {
        Err(format!(
            "node {gone} is gone, and may have writes that no other node has; CLUSTER DRAIN {gone} \
             gives them up"
        ))
    }
}

fn staying(open: &OpenPrefixState) -> BTreeMap<NodeId, u32> {
    let mut weights = open.weights.clone();
    weights.retain(|_, weight| *weight > 0);
    weights
}

/// The weights when a node has left, and another of its region has its place if there is one.
fn without(
    layout: &Layout<'_>,
    open: &OpenPrefixState,
    old: NodeId,
) -> Result<BTreeMap<NodeId, u32>, String> {
    let (mut weights, region) = (staying(open), layout.region_of(old));
    let weight = weights.remove(&old);
    let has_room = open.weights.len() < OPEN_NODES_MAX;
    weights.extend(spare(layout, open, region).filter(|_| has_room).zip(weight));
    if weights.len() < open.copies {
        return Err(format!(
            "node {old} cannot leave, since COPIES {} needs as many nodes; start another one in \
             '{region}'",
            open.copies
        ));
    }
    Ok(weights)
}

/// The least busy node of a region that has no part in the prefix.
fn spare(layout: &Layout<'_>, open: &OpenPrefixState, region: &str) -> Option<NodeId> {
    let nodes = layout.nodes_in(region);
    let nodes = nodes.filter(|id| layout.node(*id).is_usable() && !open.weights.contains_key(id));
    nodes.min_by_key(|id| layout.load(*id).members)
}
