//! `GROUP DROP`: ends a group that has no prefixes.
//!
//! [`drop_group`](bailiwick_control::handoff::drop_group) has the steps; this module sends them,
//! and puts their outcome into words.

use std::time::Duration;

use bailiwick_authority::authority::{GroupUse, ROOT_NAME, UseKind};
use bailiwick_cluster::NodeCore;
use bailiwick_control::handoff::{self, DropError, Evacuation, order};
use bailiwick_keyspace::SlotRange;
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, Outcome, is_option};

use crate::commands::{NodeContext, NodeOutcome, SHOWN_MAX_BYTES};

/// Maximum time until this node has heard of the decision.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two looks at its directory.
const LOOK_AGAIN: Duration = Duration::from_millis(10);
/// Pause before another attempt while the group removes a prefix that has moved.
const DEPARTURE_PAUSE: Duration = Duration::from_millis(200);
/// Time for requests that are on their way to the group, in round trips to the farthest node.
const GRACE_ROUND_TRIPS: u32 = 3;

/// `GROUP DROP group [EVACUATE]`.
pub(crate) fn drop_group(context: &mut NodeContext<'_>) -> NodeOutcome {
    let evacuates = context.args.len() == 4 && is_option(context.args, 3, "evacuate");
    if context.args.len() > 3 && !evacuates {
        return Err(CommandError::Syntax);
    }
    let (node, name) = (context.node.clone(), context.args.arg(2).to_vec());
    let client = &context.session.client.address;
    tracing::info!(
        client,
        group = shown(&name),
        "received a command to drop a group"
    );
    context.blocking(move |out| drop_named(&node.core, &name, evacuates).map(|()| out.ok()))
}

/// Drops a group, and waits until this node has heard of that.
pub(crate) fn drop_named(core: &NodeCore, name: &[u8], evacuates: bool) -> Outcome {
    let directory = &order::cluster_node(core)?.directory;
    let name = match name == core.root_name().as_bytes() {
        true => ROOT_NAME.as_bytes(),
        false => name,
    };
    let_requests_finish(core);
    let mut evacuation = Evacuation::new(core);
    let mut evacuate = |group| evacuation.pass(group);
    // A move can be settled shortly before its source has removed the keys.
    let is_departing = |it: &GroupUse| {
        let owner = directory.view().owner_of_prefix(&it.prefix);
        it.kind == UseKind::Gives && owner.is_none_or(|owner| owner.group != it.group)
    };
    let departure = Wait::at_most(TIMEOUT).every(DEPARTURE_PAUSE);
    let dropped = loop {
        let dropped = handoff::drop_evacuated(
            &mut |groups, command| order::ask_groups(core, groups, command),
            name,
            evacuates.then_some(&mut evacuate),
        );
        match dropped {
            Err(DropError::InUse(found)) if is_departing(&found) && departure.again() => {}
            outcome => break outcome,
        }
    };
    let id = dropped.map_err(|error| explain(core, &shown(name), &error))?;
    // So the next command on this node does not see the group any more.
    let is_gone = || directory.view().is_dropped(id) && core.group_replicas.get(id).is_none();
    let wait = Wait::at_most(TIMEOUT).every(LOOK_AGAIN);
    while !is_gone() && wait.again() {}
    Ok(())
}

/// Gives distant nodes time to hear of a move that has just ended. Once the group is dropped, nobody
/// can tell them whether their writes and blocked requests were served.
fn let_requests_finish(core: &NodeCore) {
    let links = core.host().into_iter().flat_map(|host| host.link_status());
    let farthest = links.filter_map(|link| link.round_trip).max();
    let wait = Wait::at_most(TIMEOUT.min(GRACE_ROUND_TRIPS * farthest.unwrap_or_default()));
    while wait.again() {}
}

fn shown(name: &[u8]) -> String {
    name[..name.len().min(SHOWN_MAX_BYTES)]
        .escape_ascii()
        .to_string()
}

fn explain(node: &NodeCore, name: &str, error: &DropError) -> CommandError {
    CommandError::composed(match error {
        DropError::Unknown => format!("ERR unknown group '{name}'; see GROUP LIST"),
        DropError::Root => "ERR the root group cannot be dropped".to_owned(),
        DropError::InUse(GroupUse { kind, prefix, .. }) => {
            if let Some((prefix, _)) = SlotRange::parse(prefix) {
                return CommandError::composed(format!(
                    "ERR group '{name}' has or gets slots of prefix '{}'; first spread that without it",
                    prefix.escape_ascii()
                ));
            }
            let prefix = prefix.escape_ascii();
            let (first, wait) = ("first PREFIX MOVE or PREFIX DROP it", "see PREFIX INFO");
            match kind {
                UseKind::Owns => format!(
                    "ERR group '{name}' owns prefix '{prefix}'; {first}, or PREFIX RECLAIM it if \
                     the group is lost for good"
                ),
                UseKind::IsHome => {
                    format!("ERR group '{name}' is the home of open prefix '{prefix}'; {first}")
                }
                UseKind::Gives => {
                    format!("ERR prefix '{prefix}' is still moving from group '{name}'; {wait}")
                }
                UseKind::Receives => {
                    format!("ERR prefix '{prefix}' is moving to group '{name}'; {wait}")
                }
                UseKind::HasChild => format!(
                    "ERR group '{name}' has children of a prefix with EACH, such as '{prefix}'; add \
                     EVACUATE to move them out, or PREFIX RECLAIM their parent if the group is lost \
                     for good"
                ),
                UseKind::Decides => format!(
                    "TRYAGAIN Transactions wait for the verdicts of group '{name}'; see CLUSTER \
                     TRANSACTIONS. If it is lost for good, PREFIX RECLAIM with any prefix ends them"
                ),
            }
        }
        DropError::Silent(group) => format!(
            "CLUSTERDOWN Group '{}' does not answer, and may have given a prefix to group \
             '{name}'; repeat this when it is back, or after PREFIX RECLAIM if it is lost for good",
            node.group_name(*group)
        ),
        DropError::Failed(group, failure) if failure.is_unsupported() => format!(
            "ERR group '{}' is not at level 7 yet, which dropping a group needs; finish the \
             upgrade first",
            node.group_name(*group)
        ),
        DropError::Failed(_, failure) => return order::explain(node, failure),
    })
}
