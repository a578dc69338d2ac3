//! Figures about near reads.

use bailiwick_cluster::near::CopyReport;

use super::exposition::{Exposition, Metric};
use crate::counters;
use crate::node::Node;

static COPIES: &[Metric<CopyReport>] = &[
    (
        "bailiwick_reader_age_seconds",
        "Upper bound of the age of this node's copy of a group's prefixes.",
        |it| Some(it.age_ms? as f64 / 1000.0),
    ),
    ("bailiwick_reader_keys", "Keys in that copy.", |it| {
        Some(it.keys as f64)
    }),
    (
        "bailiwick_reader_memory_bytes",
        "Memory of that copy.",
        |it| Some(it.memory_bytes as f64),
    ),
];

static MISSING: &[Metric<usize>] = &[(
    "bailiwick_readers_missing",
    "Readers of the groups that this node leads that have no node, or not all keys yet.",
    |count| Some(*count as f64),
)];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    let near = &node.core.near;
    out.counters(counters::readers::ALL, &near.counts());
    let copies = near.copies().into_iter();
    let copies = copies.map(|it| (node.core.group_name(it.group), it));
    out.table_by("group", COPIES, &Vec::from_iter(copies));
    let feeds = near.feeds();
    out.table(
        MISSING,
        &feeds.iter().filter(|it| it.age_ms.is_none()).count(),
    );
}
