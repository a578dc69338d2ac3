//! Figures about the limits of prefixes.

use bailiwick_authority::policy::PrefixLimits;

use super::exposition::{Exposition, Metric};
use crate::counters;
use crate::node::Node;

static LIMITS: &[Metric<PrefixLimits>] = &[
    (
        "bailiwick_limit_max_memory_bytes",
        "MAXMEMORY or MAXDISK of a prefix, or of each of its children.",
        |limits| Some(limits.memory_bytes? as f64),
    ),
    (
        "bailiwick_limit_max_ops",
        "MAXOPS of a prefix, or of each of its children.",
        |limits| Some(limits.ops? as f64),
    ),
];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    let (mut rules, mut with_memory, mut with_rate) = (Vec::new(), Vec::new(), Vec::new());
    for (prefix, limits, figures) in node.limit_figures(|_| true) {
        let label = prefix.escape_ascii().to_string();
        with_memory.extend(limits.memory_bytes.map(|_| (label.clone(), figures)));
        with_rate.extend(limits.ops.map(|_| (label.clone(), figures)));
        rules.push((label, limits));
    }
    out.table_by("prefix", LIMITS, &rules);
    out.counters_by("prefix", counters::limits::OF_MEMORY, &with_memory);
    out.counters_by("prefix", counters::limits::OF_RATE, &with_rate);
}
