//! `CLUSTER FOUND`, `MEET` and `FORGET`: the nodes of a cluster change.

use bailiwick_control::joining::JoinError;
use bailiwick_directory::cluster_file::{Address, Cluster, is_name};
use bailiwick_replication::{Feature, NodeId};
use bailiwick_state_machine::commands::{CommandError, FINISH_UPGRADE, is_option};

use super::links::NO_CLUSTER;
use crate::commands::{NodeContext, NodeOutcome, SHOWN_MAX_BYTES};
use crate::node::topology::node_name;
use crate::residency::survey;

pub(crate) fn found(context: &mut NodeContext<'_>) -> NodeOutcome {
    if context.args.len() > 3 {
        return Err(context.subcommand_error());
    }
    let name = context.args.get(2).map(shown);
    if name.as_deref().is_some_and(|name| !is_name(name)) {
        return Err(CommandError::text(
            "ERR the name of a cluster has 1 to 64 letters, digits, '-', '_' or '.'",
        ));
    }
    let (node, client) = (context.node.clone(), context.session.client.address.clone());
    tracing::info!(client, "received a command to found a cluster");
    context.blocking(move |out| {
        let entrance = node.entrance.get().ok_or(CommandError::Loading)?;
        entrance
            .found(&node, name.as_deref(), client.parse().ok())
            .map_err(refusal)?;
        out.ok();
        Ok(())
    })
}

/// The port of Redis's cluster bus is checked but not needed: the other node tells its peer port.
pub(crate) fn meet(context: &mut NodeContext<'_>) -> NodeOutcome {
    let args = context.args;
    if args.len() > 5 {
        return Err(context.subcommand_error());
    }
    let port = |text: &[u8], kind: &str| {
        let text = shown(text);
        let invalid =
            |_| CommandError::composed(format!("ERR Invalid {kind} port specified: {text}"));
        text.parse::<u16>().map_err(invalid)
    };
    let base = port(args.arg(3), "base")?;
    args.get(4).map(|text| port(text, "bus")).transpose()?;
    let address = Address::of(&String::from_utf8_lossy(args.arg(2)), base).ok_or_else(|| {
        CommandError::composed(format!(
            "ERR Invalid node address specified: {}:{base}",
            shown(args.arg(2))
        ))
    })?;
    let (node, client) = (context.node.clone(), &context.session.client.address);
    tracing::info!(client, %address, "received a command to meet a node");
    context.blocking(move |out| {
        let entrance = node.entrance.get().ok_or(CommandError::Loading)?;
        let met = entrance.meet(&node, &address);
        met.map_err(|error| CommandError::composed(format!("ERR cannot meet {address}: {error}")))?;
        out.ok();
        Ok(())
    })
}

/// With `ERASED`, the operator confirms that the node's data directory is gone.
pub(crate) fn forget(context: &mut NodeContext<'_>) -> NodeOutcome {
    let is_erased = context.args.len() == 4 && is_option(context.args, 3, "erased");
    if context.args.len() > 3 && !is_erased {
        return Err(CommandError::arity("cluster|forget"));
    }
    if is_erased && context.node.core.lacks(Feature::ERASED_NODES)? {
        return Err(CommandError::composed(format!(
            "ERR ERASED needs level 8; {FINISH_UPGRADE}"
        )));
    }
    let (cluster, own) = context.node.settings.cluster().ok_or(NO_CLUSTER)?;
    let name = shown(context.args.arg(2));
    let number = name.parse().ok().map(NodeId);
    if let Some((id, roster)) = number.zip(context.node.roster.get().cloned())
        && roster.is_forgotten(id)
    {
        // An order whose reply was lost can be repeated.
        if !is_erased {
            return context.ok();
        }
        return context.blocking(move |out| {
            roster.note_erased(id);
            out.ok();
            Ok(())
        });
    }
    let id = named_node(&cluster, context.args.arg(2))?;
    if id == own {
        return Err(CommandError::text(
            "ERR a node cannot forget itself; give the order to another one",
        ));
    }
    let roster = context
        .node
        .roster
        .get()
        .cloned()
        .ok_or(CommandError::Loading)?;
    let client = &context.session.client.address;
    tracing::info!(client, node = id.0, "received a command to forget a node");
    let node = context.node.clone();
    context.blocking(move |out| {
        roster
            .forget(id, || survey::erase(&node, id) || is_erased)
            .map_err(refusal)?;
        out.ok();
        Ok(())
    })
}

/// Finds a node by its number, or by its name in `CLUSTER NODES`.
pub(super) fn named_node(cluster: &Cluster, word: &[u8]) -> Result<NodeId, CommandError> {
    let (name, mut ids) = (shown(word), cluster.nodes.iter().map(|node| node.id));
    let id = ids.find(|id| id.to_string() == name || node_name(cluster, *id) == name);
    id.ok_or_else(|| CommandError::composed(format!("ERR Unknown node {name}")))
}

fn refusal(error: JoinError) -> CommandError {
    CommandError::composed(match error {
        JoinError::Unavailable(reason) => format!("TRYAGAIN {reason}"),
        JoinError::Refused(reason) => format!("ERR {reason}"),
    })
}

fn shown(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(SHOWN_MAX_BYTES)]).into_owned()
}
