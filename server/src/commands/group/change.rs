//! `GROUP ADD`, `REMOVE`, `REPLACE` and `TRANSFER`. The group's leader carries them out.

use std::time::Duration;

use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_cluster::routing::internal_request;
use bailiwick_frame::Protocol;
use bailiwick_group::group::{Change, ChangeGuard, Group, GroupReplica};
use bailiwick_replication::NodeId;
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::{CommandError, NodeCommand, Outcome};

use super::{NO_CLUSTER, NamedGroup, node_id, recover};
use crate::commands::{NodeContext, NodeOutcome};
use crate::node::Node;

/// Maximum wait for news of a node that has just joined, and for its links. It serves clients as soon
/// as one other node knows it.
const JOIN_PATIENCE: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn change(which: NodeCommand, context: &mut NodeContext<'_>) -> NodeOutcome {
    if context.node.settings.cluster().is_none() {
        return Err(NO_CLUSTER);
    }
    let args = context.args;
    let named = NamedGroup::find(context.node, args.arg(2))?;
    let node = node_id(args.arg(3))?;
    let change = match which {
        NodeCommand::GroupAdd => Change::Add(node),
        NodeCommand::GroupRemove => Change::Remove(node),
        NodeCommand::GroupTransfer => Change::Transfer(node),
        _ if args.len() == 4 => Change::Replace(node),
        _ if args.len() != 6 || !args.arg(4).eq_ignore_ascii_case(b"WITH") => {
            return Err(CommandError::Syntax);
        }
        _ => match node_id(args.arg(5))? {
            new if new == node => Change::Replace(node),
            new => Change::Swap { old: node, new },
        },
    };
    let client = &context.session.client.address;
    tracing::info!(client, group = named.name, %change, "received a command to change the group");
    let own = context.node.clone();
    context.blocking(move |out| {
        if let Some(group) = named.as_member() {
            match carry_out(&own, group, change, None) {
                // This node was removed meanwhile, so the remaining members have to be asked.
                Err(_) if named.as_member().is_none() => {}
                outcome => return outcome.map(|()| out.ok()),
            }
        }
        let request = RemoteRequest::Change(named.id, change, None);
        let ask = || {
            own.core
                .ask_member(named.id, request.clone(), out.protocol())
        };
        match (retry_briefly(ask), &named.local) {
            (Some(reply), _) => out.raw(&reply),
            // Members of an older version can only be asked by a replica that knows their leader.
            (None, Some(group)) => {
                let group_replica = group.group_replica().ok_or(NO_CLUSTER)?;
                check_node(group_replica, change)?;
                let done = group_replica.change(change, None);
                done.map_err(|_| named.unanswered(&own))?;
                out.ok();
            }
            (None, None) => return Err(named.unanswered(&own)),
        }
        Ok(())
    })
}

/// Has a change made in a group of which this node is a member. Blocks.
pub(crate) fn carry_out(
    node: &Node,
    group: &Group,
    change: Change,
    guard: Option<ChangeGuard>,
) -> Outcome {
    let group_replica = group.group_replica().ok_or(NO_CLUSTER)?;
    check_node(group_replica, change)?;
    match (guard, change.joiner()) {
        (None, _) => recover::check_majority(group_replica)?,
        (Some(_), Some(joiner)) => check_room(node, group, joiner)?,
        (Some(_), None) => {}
    }
    let done = group_replica.change(change, guard);
    if let (Err(reason), None) = (&done, guard) {
        tracing::warn!(group = group.name(), %change, reason, "the group was not changed");
    }
    done.map_err(|reason| CommandError::composed(format!("ERR {reason}")))
}

/// Asks a node whether the group fits. If it does not answer, the change itself will fail.
fn check_room(node: &Node, group: &Group, joiner: NodeId) -> Outcome {
    let bytes = group.memory_bytes();
    let request = RemoteRequest::Room {
        memory_bytes: bytes,
        disk_bytes: bytes + group.tier_figures().map_or(0, |it| it.bytes),
    };
    let reply = node.core.remote.ask(joiner, request, Protocol::Resp2);
    match reply.map(|reply| internal_request::parse(&reply)) {
        Ok(Err(refusal)) => Err(CommandError::composed(refusal.to_string())),
        _ => Ok(()),
    }
}

/// Refuses a node that does not exist. A node that was removed from the cluster's file may still be
/// a member, and can be removed.
fn check_node(group_replica: &GroupReplica, change: Change) -> Outcome {
    let node = change.node();
    let find = || group_replica.cluster().node(node).map(|entry| entry.id);
    let found = match change.joiner() {
        Some(_) => retry_briefly(find),
        None => find(),
    };
    if found.is_some() {
        return Ok(());
    }
    if matches!(change, Change::Remove(_)) {
        let members = group_replica.describe().map(|described| described.members);
        if members.is_some_and(|members| members.iter().any(|member| member.node == node)) {
            return Ok(());
        }
    }
    let cluster = group_replica.cluster();
    let known: Vec<_> = cluster.nodes.iter().map(|node| node.id.0).collect();
    if !group_replica.host().config().has_file {
        return Err(CommandError::composed(format!(
            "ERR unknown node {node}; see CLUSTER MEMBERS"
        )));
    }
    Err(unknown_node(node, known))
}

/// Repeats an attempt until it succeeds, for [`JOIN_PATIENCE`] at most.
fn retry_briefly<T>(attempt: impl Fn() -> Option<T>) -> Option<T> {
    let wait = Wait::at_most(JOIN_PATIENCE).every(RETRY_INTERVAL);
    loop {
        match attempt() {
            None if wait.again() => {}
            outcome => return outcome,
        }
    }
}

fn unknown_node(node: NodeId, mut known: Vec<u64>) -> CommandError {
    known.sort_unstable();
    let known: Vec<_> = known.iter().map(ToString::to_string).collect();
    CommandError::composed(format!(
        "ERR unknown node {node}; this node's cluster file has {}",
        known.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_about_a_node_names_those_that_exist() {
        assert_eq!(
            unknown_node(NodeId(9), vec![10, 2]).to_string(),
            "ERR unknown node 9; this node's cluster file has 2, 10"
        );
    }
}
