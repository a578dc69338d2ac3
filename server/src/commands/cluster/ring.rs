//! CLUSTER RING: a map of this node's place on the ring, its neighbours and its links.

use bailiwick_replication::link::LinkState;
use bailiwick_ring::Id;
use bailiwick_state_machine::commands::CommandError;

use super::links::NO_CLUSTER;
use crate::commands::{Flow, NodeContext, NodeOutcome};

pub(crate) fn ring(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.node.settings.cluster().ok_or(NO_CLUSTER)?;
    let cluster_node = context
        .node
        .core
        .cluster_node()
        .ok_or(CommandError::Loading)?;
    let (overlay, links) = (&cluster_node.overlay, cluster_node.host().links());
    let table = overlay.table();
    let alive = cluster_node.cluster_members.on_ring();
    let mut nodes: Vec<Id> = alive.iter().map(|node| Id(node.0)).collect();
    nodes.sort_unstable_by_key(|id| id.position());
    let up = links
        .status()
        .into_iter()
        .filter(|link| link.state == LinkState::Up);
    let texts = [
        ("position", &*format!("{:016x}", table.me().position())),
        ("mode", if links.is_mesh() { "mesh" } else { "ring" }),
        (
            "directory",
            if overlay.is_partial() {
                "partial"
            } else {
                "full"
            },
        ),
    ];
    let lists = [
        ("predecessors", table.predecessors().to_vec()),
        ("successors", table.successors().to_vec()),
        ("fingers", table.fingers().collect()),
        ("links", up.map(|link| Id(link.node.0)).collect()),
        ("nodes", nodes),
    ];
    let mut out = context.encoder();
    out.map(1 + texts.len() + lists.len());
    out.bulk(b"node");
    out.integer(table.me().0.cast_signed());
    for (name, text) in texts {
        out.bulk(name.as_bytes());
        out.bulk(text.as_bytes());
    }
    for (name, ids) in lists {
        out.bulk(name.as_bytes());
        out.array(ids.len());
        ids.iter().for_each(|id| out.integer(id.0.cast_signed()));
    }
    Ok(Flow::Continue)
}
