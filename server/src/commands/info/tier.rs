//! The section of INFO about values on disk.

use super::Lines;
use crate::node::Node;

pub(super) fn section(node: &Node, lines: &mut Lines) {
    let Some(it) = node.tier_report() else {
        return lines.field("tier_status", "off");
    };
    lines.field(
        "tier_status",
        if it.failure.is_some() { "err" } else { "ok" },
    );
    for (name, number) in [
        ("tier_values", it.values),
        ("tier_value_bytes", it.value_bytes),
        ("tier_file_bytes", it.file_bytes),
        ("tier_cached_bytes", it.cached_bytes),
        ("tier_hits", it.hits),
        ("tier_misses", it.misses),
        ("tier_reads", it.reads),
        ("tier_read_us", it.read_us),
        ("tier_read_p99_us", it.read_p99_us),
        ("tier_writes", it.writes),
        ("tier_written_bytes", it.written_bytes),
        ("tier_damaged_reads", it.damaged_reads),
        ("tier_repairs", it.repairs),
    ] {
        lines.field(name, number);
    }
}
