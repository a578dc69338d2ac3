//! The status of the whole cluster, which the console and `bailiwick status` show.
//!
//! Only a leader knows the lag in its group, and only a node itself its memory, traffic and round
//! trips. So the node that is asked collects a `report` from all others (`exchange`), adds what it
//! knows of nodes, groups and prefixes (`snapshot`), and finds the `problems` in that.
//!
//! **It never waits for a group**, so it still answers when regions are lost. The status is for
//! people: nothing is decided by it, and a missing report leaves a gap.

mod children;
mod exchange;
pub(crate) mod plan;
pub(crate) mod policies;
pub(crate) mod problems;
pub(crate) mod readers;
pub(crate) mod report;
mod security;
pub(crate) mod snapshot;
pub(crate) mod spread;
mod tasks;
pub(crate) mod text;
mod timing;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_replication::NodeId;
use bailiwick_runtime::wait;

pub(crate) use exchange::StatusService;

use crate::node::Node;
use snapshot::ClusterStatus;

/// Maximum time for which reports are awaited. It covers two rounds, since in a large cluster the
/// first one only opens the links.
const REPORT_WAIT: Duration = Duration::from_millis(1500);
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// Returns the status from the latest reports, for those who poll. It asks for new ones, but waits
/// only if there are none.
pub(crate) async fn recent(node: &Arc<Node>) -> ClusterStatus {
    let (started, is_first) = (Instant::now(), exchange::latest(node).is_empty());
    exchange::ask_all(node);
    while is_first && is_awaited(node, started) {
        tokio::time::sleep(CHECK_EVERY).await;
    }
    of_latest_reports(node)
}

/// Returns the status from reports that arrive from now on. Blocks.
pub(crate) fn fresh(node: &Arc<Node>) -> ClusterStatus {
    let started = Instant::now();
    while is_awaited(node, started) && wait::pause(CHECK_EVERY) {}
    of_latest_reports(node)
}

fn of_latest_reports(node: &Arc<Node>) -> ClusterStatus {
    let mut status = snapshot::of(node, &exchange::latest(node));
    children::add_to_parents(&mut status);
    status
}

/// Whether a node within reach has yet to report, and there is time for it. If so, asks again.
fn is_awaited(node: &Arc<Node>, since: Instant) -> bool {
    let is_awaited = since.elapsed() < REPORT_WAIT && !exchange::has_all(node, since);
    if is_awaited {
        exchange::ask_all(node);
    }
    is_awaited
}

/// Returns the id of this node; 1 without a cluster.
fn own_id(node: &Node) -> NodeId {
    node.settings.cluster().map_or(NodeId(1), |(_, id)| id)
}
