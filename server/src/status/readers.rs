//! The readers of a group, as its leader reports them.

use bailiwick_replication::GroupId;
use serde::{Deserialize, Serialize};

use super::text::prefix_name;
use crate::node::Node;

/// Maximum number of prefixes that are named for a reader.
const NAMED_PREFIXES: usize = 20;

/// A region that is to have a reader.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ReaderReport {
    pub(crate) region: String,
    /// For people.
    pub(crate) prefixes: Vec<String>,
    /// `None` if no node of the region can be the reader.
    pub(crate) node: Option<u64>,
    /// `None` while the keys are being copied.
    pub(crate) age_ms: Option<u64>,
}

/// Returns the readers of a group that this node leads.
pub(crate) fn of_group(node: &Node, group: GroupId) -> Vec<ReaderReport> {
    let feeds = node.core.near.feeds().into_iter();
    let reports = feeds.filter(|it| it.group == group).map(|feed| {
        let prefixes = feed.prefixes.iter().take(NAMED_PREFIXES);
        ReaderReport {
            prefixes: prefixes.map(|it| prefix_name(it)).collect(),
            region: feed.region,
            node: feed.node.map(|it| it.0),
            age_ms: feed.age_ms,
        }
    });
    reports.collect()
}
