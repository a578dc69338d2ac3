//! The status reports that this node has written or received. The module `status` exchanges them.

use std::collections::BTreeMap;
use std::time::Instant;

use bailiwick_replication::NodeId;
use bytes::Bytes;
use parking_lot::Mutex;

/// A report as JSON, with the time at which it was begun or has arrived.
pub(crate) type DatedReport = (Instant, Bytes);

/// The state of the exchange.
#[derive(Default)]
pub(crate) struct StatusReports {
    /// This node's last report. It is locked while the next is written.
    pub(crate) own: Mutex<Option<DatedReport>>,
    /// The latest report of each released node.
    pub(crate) of_released: Mutex<BTreeMap<NodeId, DatedReport>>,
    pub(crate) polled: Mutex<PolledReports>,
}

/// The reports of all nodes, for those who poll.
#[derive(Default)]
pub(crate) struct PolledReports {
    pub(crate) reports: Vec<(NodeId, Bytes)>,
    /// The end of the round that has brought them.
    pub(crate) collected_at: Option<Instant>,
    pub(crate) is_collecting: bool,
}
