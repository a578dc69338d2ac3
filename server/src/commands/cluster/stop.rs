//! CLUSTER STOP: a shutdown that leaves every group its majority.
//!
//! *Invariant: of two nodes that are told to stop at the same time, at least one knows of the other.*
//! Each announces its intention in its report before it asks for those of the others.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_group::group::GroupReplica;
use bailiwick_replication::NodeId;
use bailiwick_state_machine::commands::{CommandError, Outcome, is_option};
use serde::{Deserialize, Serialize};

use super::joining::named_node;
use crate::commands::{NodeContext, NodeOutcome};
use crate::node::all_nodes::{self, Gap, Question};
use crate::node::{Node, Shutdown};
use crate::status::{self, text::list};

/// Time for the node's own round of reports, and for the elections of its successors.
const CHECK_AND_HAND_OVER: Duration = Duration::from_secs(8);

/// Tells a node to stop.
#[derive(Serialize, Deserialize)]
pub(crate) struct StopNode {
    node: u64,
    is_forced: bool,
}

impl Question for StopNode {
    const NAME: &str = "stop";
    type Answer = ();

    fn answer(&self, node: &Arc<Node>) -> Outcome {
        if node.core.group().is_none() {
            return Err(CommandError::Loading);
        }
        let is_first = !node.intends_to_stop.swap(true, Ordering::SeqCst);
        if !self.is_forced && !is_first {
            return Err(CommandError::text(
                "ERR The node has been told to stop already",
            ));
        }
        if !self.is_forced {
            check(node).inspect_err(|_| node.intends_to_stop.store(false, Ordering::SeqCst))?;
        }
        tracing::info!(
            is_forced = self.is_forced,
            "CLUSTER STOP received; handing over"
        );
        let groups = node.core.group_replicas.all().clone();
        let replicas = groups.values().filter_map(|it| it.group_replica());
        GroupReplica::hand_over_all(&Vec::from_iter(replicas));
        node.order_shutdown(Shutdown::Save);
        Ok(())
    }

    fn concerns(&self, node: NodeId) -> bool {
        node.0 == self.node
    }

    fn duration(&self) -> Duration {
        CHECK_AND_HAND_OVER
    }
}

/// Refuses if anything that is served now would not be without this node, unless it is the only one.
fn check(node: &Arc<Node>) -> Outcome {
    let status = status::fresh(node);
    match status.find_node(status.node).map(|it| &it.needed_by) {
        Some(needed_by) if !needed_by.is_empty() && status.nodes.len() > 1 => {
            Err(CommandError::composed(format!(
                "ERR Without node {0}, {1} would lack a majority. Nothing was done. Wait until the other \
                 members are up and have caught up, or use --force (CLUSTER STOP {0} FORCE)",
                status.node,
                list(needed_by)
            )))
        }
        _ => Ok(()),
    }
}

/// `CLUSTER STOP node-id [FORCE]`.
pub(crate) fn stop(context: &mut NodeContext<'_>) -> NodeOutcome {
    context.check_rights(&["shutdown"])?;
    let (node, args) = (context.node.clone(), context.args);
    let is_forced = args.len() == 4 && is_option(args, 3, "force");
    if args.len() > 3 && !is_forced {
        return Err(CommandError::Syntax);
    }
    let id = match node.settings.cluster() {
        Some((cluster, _)) => named_node(&cluster, args.arg(2))?,
        None if args.arg(2) == b"1" => node.id(),
        None => {
            return Err(CommandError::text(
                "ERR Unknown node; this is node 1, and runs alone",
            ));
        }
    };
    let order = StopNode {
        node: id.0,
        is_forced,
    };
    context.blocking(move |out| {
        let text = match all_nodes::ask(&node, &order).missing.0.remove(&id) {
            None => {
                out.ok();
                return Ok(());
            }
            Some(Gap::Refused(error)) => error,
            Some(Gap::Late) => format!("UNCERTAIN Node {id} got the order and has not answered"),
            Some(gap) => format!("ERR Node {id} cannot be told to stop: {gap}. Nothing was done"),
        };
        Err(CommandError::composed(text))
    })
}
