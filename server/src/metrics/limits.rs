//! Figures about the limits of prefixes.

use bailiwick_authority::policy::PrefixLimits;

use super::exposition::{Exposition, Metric};
use crate::node::Node;
use crate::node::limit_figures::LimitFigures;

static LIMITS: &[Metric<(PrefixLimits, LimitFigures)>] = &[
    (
        "bailiwick_limit_max_memory_bytes",
        "MAXMEMORY or MAXDISK of a prefix, or of each of its children.",
        |(limits, _)| Some(limits.memory_bytes? as f64),
    ),
    (
        "bailiwick_limit_max_ops",
        "MAXOPS of a prefix, or of each of its children.",
        |(limits, _)| Some(limits.ops? as f64),
    ),
    (
        "bailiwick_limit_used_memory_bytes",
        "Memory that counts against MAXMEMORY in this node's groups.",
        |(limits, it)| limits.memory_bytes.map(|_| it.used_bytes as f64),
    ),
    (
        "bailiwick_limit_evicted_keys_total",
        "Keys of the prefix that these groups have evicted.",
        |(limits, it)| limits.memory_bytes.map(|_| it.evicted_keys as f64),
    ),
    (
        "bailiwick_limit_full",
        "Groups of this node, or children in them, in which the prefix refuses to grow.",
        |(limits, it)| limits.memory_bytes.map(|_| it.full as f64),
    ),
    (
        "bailiwick_limit_delayed_requests_total",
        "Requests of this node's clients that have waited for MAXOPS.",
        |(limits, it)| limits.ops.map(|_| it.delayed_requests as f64),
    ),
    (
        "bailiwick_limit_refused_requests_total",
        "Requests of this node's clients that MAXOPS has refused.",
        |(limits, it)| limits.ops.map(|_| it.refused_requests as f64),
    ),
];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    let rows = node.limit_figures(|_| true).into_iter();
    let rows = rows.map(|(prefix, limits, it)| (prefix.escape_ascii().to_string(), (limits, it)));
    out.table_by("prefix", LIMITS, &Vec::from_iter(rows));
}
