//! The section of INFO about values on disk.

use super::Lines;
use crate::counters;
use crate::node::Node;

pub(super) fn section(node: &Node, lines: &mut Lines) {
    let Some(it) = node.tier_report() else {
        return lines.field("tier_status", "off");
    };
    lines.field(
        "tier_status",
        if it.failure.is_some() { "err" } else { "ok" },
    );
    lines.counters(counters::tier::ALL, &it);
}
