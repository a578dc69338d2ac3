//! Carries out the planner's steps, with the orders that operators have. These functions block.

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::routing::internal_request;
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_frame::ChangeRefusal;
use bailiwick_frame::{ErrorCode, Protocol};
use bailiwick_keyspace::SlotRange;
use bailiwick_replication::GroupId;
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome};

use super::ranges::STEP_RANGES;
use super::{PlannerStep, SpreadGroupChange, order};
use crate::handoff::order::{ask_groups, cluster_node, deadline};
use crate::handoff::{self, DropError, ranges};
use crate::open;

/// Number of ranges of a step that are on their way together, besides the small ones.
const RANGES_AT_ONCE: usize = 4;

/// Carries out a step; the error is for people.
pub(super) fn carry_out(node: &NodeCore, step: &PlannerStep) -> Result<(), String> {
    let error = match step {
        PlannerStep::Group {
            group,
            change,
            guard,
        } => {
            let request = RemoteRequest::Change(*group, *change, Some(*guard));
            let reply = node.ask_member(*group, request, Protocol::Resp2);
            let reply = reply.ok_or_else(|| ChangeRefusal::Unreached.to_string())?;
            internal_request::parse(&reply)
                .err()
                .map(|it| it.to_string())
        }
        PlannerStep::OpenPrefix {
            prefix,
            version,
            weights,
            forgotten,
        } => {
            let done = open::order::rearrange(node, (prefix, *version), weights, *forgotten);
            done.err().map(|error| error.to_string())
        }
        PlannerStep::Ranges {
            prefix, ranges, to, ..
        } => {
            let ranges = Vec::from_iter(ranges.clone().map(SlotRange));
            let done = move_ranges(node, prefix, &ranges, *to);
            done.err().map(|error| put_off_if_busy(error.to_string()))
        }
        PlannerStep::SpreadGroup { name, change, .. } => match change {
            SpreadGroupChange::Create(rule) => order::create_group(node, name, rule)
                .err()
                .map(|it| it.to_string()),
            SpreadGroupChange::Set(group, rule) => order::set_rule(node, *group, Some(rule))
                .err()
                .map(|it| it.to_string()),
            SpreadGroupChange::Drop => drop_group(node, name),
        },
    };
    error.map_or(Ok(()), |error| {
        Err(error.strip_prefix("ERR ").unwrap_or(&error).to_owned())
    })
}

/// Moves ranges of one group, a few large ones at a time, and returns when they have arrived.
fn move_ranges(node: &NodeCore, prefix: &[u8], all: &[SlotRange], to: GroupId) -> Outcome {
    let directory = &cluster_node(node)?.directory;
    let has_arrived = |range: &SlotRange| {
        let owner = directory.view().owner_of_prefix(&range.name(prefix));
        owner.is_none_or(|owner| owner.group == to)
    };
    let order = || {
        let root = node
            .group_replicas
            .get(ROOT_GROUP)
            .filter(|it| it.standing().leads())?;
        let state = root.state_unless_held()?;
        let placement = state.authority.placement();
        placement
            .spreads
            .get(prefix)
            .filter(|_| !placement.is_paused)
            .cloned()
    };
    let planned_for = order();
    let holder = (all.first()).and_then(|it| directory.view().owner_of_prefix(&it.name(prefix)));
    let small = holder
        .map(|it| ranges::small_ranges(node, prefix, it.group))
        .unwrap_or_default();
    let (small, large): (Vec<SlotRange>, Vec<_>) = all.iter().partition(|it| small.contains(it));
    // The step may have been planned before the sizes were known.
    let (large, surplus) = large.split_at(large.len().min(STEP_RANGES));
    let outdated = || CommandError::composed(ChangeRefusal::Outdated.to_string());
    for part in large.chunks(RANGES_AT_ONCE).chain([&small[..]]) {
        while !part.iter().all(has_arrived) {
            // An operator may have given another order meanwhile.
            if planned_for.is_none() || order() != planned_for {
                return Err(outdated());
            }
            // Each time, so that the plan says why ranges that are on their way do not arrive.
            ranges::check_room(node, prefix, part, to)?;
            ranges::relocate(node, prefix, part, to)?;
            // An early end would only repeat the order.
            let wait = Wait::until(deadline(node))
                .on(directory.changes())
                .despite_shutdown();
            while !part.iter().all(has_arrived) && wait.again() {}
        }
    }
    surplus.is_empty().then_some(()).ok_or_else(outdated)
}

/// A home that has just passed its prefix on does not know the ranges any more.
fn put_off_if_busy(error: String) -> String {
    match matches!(
        ErrorCode::of(&error),
        ErrorCode::TryAgain | ErrorCode::Moving | ErrorCode::NoPrefix
    ) {
        true => ChangeRefusal::Outdated.to_string(),
        false => error,
    }
}

/// Drops a group, or says why not.
fn drop_group(node: &NodeCore, name: &str) -> Option<String> {
    let mut ask = |groups: &[GroupId], command: &[Vec<u8>]| ask_groups(node, groups, command);
    let mut evacuation = handoff::Evacuation::new(node);
    let evacuate = &mut |group| evacuation.pass(group);
    match handoff::drop_evacuated(&mut ask, name.as_bytes(), Some(evacuate)) {
        Ok(_) | Err(DropError::Unknown) => None,
        // Its last range has yet to depart, or its last verdicts to arrive.
        Err(DropError::InUse(_)) => Some(ChangeRefusal::Outdated.to_string()),
        Err(DropError::Silent(group)) => {
            Some(format!("group {} does not answer", node.group_name(group)))
        }
        Err(_) => Some(format!("GROUP DROP {name} says why it is refused")),
    }
}
