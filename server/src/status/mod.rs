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
pub(crate) mod progress;
pub(crate) mod readers;
pub(crate) mod report;
mod security;
mod settings;
pub(crate) mod snapshot;
pub(crate) mod spread;
mod tasks;
pub(crate) mod text;
mod timing;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_replication::NodeId;
use bytes::Bytes;

pub(crate) use exchange::{ReportQuestion, StatusService};

use crate::node::Node;
use snapshot::ClusterStatus;

/// Maximum time for which the first caller of [`recent`] waits, and the interval between its checks.
const FIRST_WAIT: Duration = Duration::from_secs(2);
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// Returns the status from the latest reports, for those who poll. It asks for new ones, but waits
/// only if there are none.
pub(crate) async fn recent(node: &Arc<Node>) -> ClusterStatus {
    let started = Instant::now();
    exchange::refresh(node);
    while exchange::latest(node).is_empty() && started.elapsed() < FIRST_WAIT {
        tokio::time::sleep(CHECK_EVERY).await;
    }
    of_reports(node, &exchange::latest(node))
}

/// Returns the status from new reports. Blocks.
pub(crate) fn fresh(node: &Arc<Node>) -> ClusterStatus {
    of_reports(node, &exchange::collect(node))
}

fn of_reports(node: &Node, reports: &[(NodeId, Bytes)]) -> ClusterStatus {
    let mut status = snapshot::of(node, reports);
    children::add_to_parents(&mut status);
    status
}
