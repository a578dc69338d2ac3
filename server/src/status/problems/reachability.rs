//! Nodes that the node which was asked has no link to. Each is named once, with the cause if that is
//! known, and with what the planner does about it.

use std::collections::BTreeMap;

use super::{Problem, Severity, nodes_named};
use crate::status::plan::UnmetReport;
use crate::status::snapshot::{ClusterStatus, NodeStatus};
use crate::status::text::list;

pub(super) fn problems(status: &ClusterStatus) -> Vec<Problem> {
    let (mut refused, witness) = refused_for_secret(status).unwrap_or_default();
    let mut texts = Vec::new();
    if !refused.is_empty() {
        texts.push(format!(
            "The cluster secret of {} differs from that of node {witness}, so they refuse each \
             other; complete the rotation, or give all nodes the same secret and restart them. Do not \
             give it to a node with the data of a lost cluster that this one has replaced.",
            nodes_named(&refused),
        ));
    }
    let own = status
        .find_node(status.node)
        .and_then(|it| it.report.as_ref());
    if let Some(strangers) = own
        .map(|it| &it.of_other_clusters)
        .filter(|it| !it.is_empty())
    {
        texts.push(format!(
            "There is no link to {}, and a node of another cluster uses the same ID; start each \
             node with the files of its own cluster, and check their peer addresses.",
            nodes_named(strangers),
        ));
        refused.extend(strangers);
    }
    let mut regions = BTreeMap::<&str, Vec<&NodeStatus>>::new();
    for node in &status.nodes {
        regions.entry(&node.region).or_default().push(node);
    }
    for (region, nodes) in regions {
        let away = nodes
            .iter()
            .filter(|it| !it.connected && !refused.contains(&it.id));
        let away = Vec::from_iter(away.map(|node| node.id));
        let text = match away[..] {
            [] => continue,
            _ if away.len() == nodes.len() => format!("Region {region} is unreachable."),
            [id] => format!("Node {id} in {region} is unreachable."),
            _ => format!("Nodes {} in {region} are unreachable.", list(&away)),
        };
        let mut unmet = status.plan.iter().flat_map(|plan| &plan.unmet);
        texts.push(
            match unmet.any(|it| away.iter().any(|id| waits_for(it, *id))) {
                true => {
                    text + " Restart or reconnect the missing nodes; groups with a rule replace \
                them after replace-after."
                }
                false => text,
            },
        );
    }
    texts
        .into_iter()
        .map(|it| Severity::Warning.says(it))
        .collect()
}

/// The nodes that one node refuses, and that node: the one that was asked, if it refuses any.
fn refused_for_secret(status: &ClusterStatus) -> Option<(Vec<u64>, u64)> {
    let mut nodes = status
        .find_node(status.node)
        .into_iter()
        .chain(&status.nodes);
    nodes.find_map(|node| {
        let refused = &node.report.as_ref()?.refused_for_secret;
        (!refused.is_empty()).then(|| (refused.clone(), node.id))
    })
}

/// Whether a rule is unmet only because of a node that [`problems`] names.
pub(super) fn explains(status: &ClusterStatus, unmet: &UnmetReport) -> bool {
    (status.nodes.iter()).any(|it| !it.connected && waits_for(unmet, it.id))
}

fn waits_for(unmet: &UnmetReport, node: u64) -> bool {
    unmet
        .reason
        .starts_with(&format!("node {node} has been silent"))
        && unmet.reason.contains("is waited for")
}
