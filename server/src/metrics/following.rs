//! Figures about the Redis masters that the node follows.

use bailiwick_services::follow::MasterStatus;

use super::exposition::{Exposition, Metric};
use crate::node::Node;

static MASTERS: &[Metric<MasterStatus>] = &[
    (
        "bailiwick_master_losses",
        "Failed commands and skipped values since the master's last snapshot. Any prevents the switch.",
        |it| Some((it.failed + it.skipped) as f64),
    ),
    (
        "bailiwick_master_stale_keys",
        "Keys that have to be fetched from the master again.",
        |it| Some(it.stale as f64),
    ),
];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    let masters = node.following.masters().into_iter();
    let masters = Vec::from_iter(masters.map(|it| (it.address.to_string(), it)));
    if !masters.is_empty() {
        out.table_by("master", MASTERS, &masters);
    }
}
