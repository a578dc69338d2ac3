//! The status reports that this node has received or owes. The module `status` exchanges them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use bailiwick_replication::NodeId;
use bytes::Bytes;

/// The state of the exchange.
#[derive(Default)]
pub(crate) struct StatusReports {
    /// Beginning of the last round of requests.
    pub(crate) asked: Option<Instant>,
    /// The latest report of each node, as JSON, with the time of its arrival.
    pub(crate) latest: BTreeMap<NodeId, (Instant, Bytes)>,
    /// Nodes that wait for this node's report. While there are any, one thread is writing it.
    pub(crate) waiting: BTreeSet<NodeId>,
}
