//! Figures about values on disk.

use super::exposition::{Exposition, Metric};
use crate::node::Node;
use crate::node::tier_report::TierReport;

static TIER: &[Metric<TierReport>] = &[
    ("bailiwick_tier_values", "Values that are on disk.", |it| {
        Some(it.values as f64)
    }),
    (
        "bailiwick_tier_value_bytes",
        "Size of the values that are on disk.",
        |it| Some(it.value_bytes as f64),
    ),
    (
        "bailiwick_tier_file_bytes",
        "Size of the files of the disk tier.",
        |it| Some(it.file_bytes as f64),
    ),
    (
        "bailiwick_tier_cached_bytes",
        "Memory of values that were read from disk for a single request.",
        |it| Some(it.cached_bytes as f64),
    ),
    (
        "bailiwick_tier_hits_total",
        "Values that requests have found in memory.",
        |it| Some(it.hits as f64),
    ),
    (
        "bailiwick_tier_misses_total",
        "Values for which requests have waited for the disk.",
        |it| Some(it.misses as f64),
    ),
    (
        "bailiwick_tier_reads_total",
        "Values that were read from disk.",
        |it| Some(it.reads as f64),
    ),
    (
        "bailiwick_tier_read_seconds_total",
        "Time that those reads have taken.",
        |it| Some(it.read_us as f64 / 1e6),
    ),
    (
        "bailiwick_tier_written_bytes_total",
        "Size of the values that have gone to disk.",
        |it| Some(it.written_bytes as f64),
    ),
    (
        "bailiwick_tier_damaged_reads_total",
        "Reads that have found a value damaged.",
        |it| Some(it.damaged_reads as f64),
    ),
    (
        "bailiwick_tier_repairs_total",
        "Damaged values that were fetched from another member.",
        |it| Some(it.repairs as f64),
    ),
    (
        "bailiwick_tier_failing",
        "1 while values cannot go to disk.",
        |it| Some(it.failure.is_some().into()),
    ),
];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    node.tier_report().iter().for_each(|it| out.table(TIER, it));
}
