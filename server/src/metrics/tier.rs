//! Figures about values on disk.

use super::exposition::{Exposition, Metric};
use crate::counters;
use crate::node::Node;
use crate::node::tier_report::TierReport;

static TIER: &[Metric<TierReport>] = &[(
    "bailiwick_tier_failing",
    "1 while values cannot go to disk.",
    |it| Some(it.failure.is_some().into()),
)];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    if let Some(report) = node.tier_report() {
        out.counters(counters::tier::ALL, &report);
        out.table(TIER, &report);
    }
}
