//! The section of INFO about the limits of prefixes.

use super::Lines;
use crate::counters;
use crate::node::Node;

pub(super) fn section(node: &Node, lines: &mut Lines) {
    let rows = node.limit_figures(|_| true);
    lines.field("limited_prefixes", rows.len());
    for (at, (prefix, limits, it)) in rows.into_iter().enumerate() {
        let prefix = prefix
            .escape_ascii()
            .to_string()
            .replace(',', "\\x2c")
            .replace('=', "\\x3d");
        let [memory, rate] =
            [counters::limits::OF_MEMORY, counters::limits::OF_RATE].map(|table| {
                let fields = table
                    .iter()
                    .map(|counter| format!("{}={}", counter.info_name, (counter.read)(&it)));
                Vec::from_iter(fields).join(",")
            });
        let (size_name, size, ops) = (
            limits.size_name(),
            limits.memory_bytes.unwrap_or(0),
            limits.ops.unwrap_or(0),
        );
        lines.field(
            &format!("limit{at}"),
            format_args!("prefix={prefix},{size_name}={size},{memory},maxops={ops},{rate}"),
        );
    }
}
