//! The section of INFO about the limits of prefixes.

use super::Lines;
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
        let fields = [
            (limits.size_name(), limits.memory_bytes.unwrap_or(0)),
            ("used_memory", it.used_bytes),
            ("keys", it.keys),
            ("evicted_keys", it.evicted_keys),
            ("full", it.full),
            ("maxops", limits.ops.unwrap_or(0)),
            ("delayed_requests", it.delayed_requests),
            ("refused_requests", it.refused_requests),
        ];
        let fields = fields
            .map(|(name, number)| format!("{name}={number}"))
            .join(",");
        lines.field(
            &format!("limit{at}"),
            format_args!("prefix={prefix},{fields}"),
        );
    }
}
