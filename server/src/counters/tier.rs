//! Counters of the disk tier.

use super::Counter;
use crate::node::tier_report::TierReport;

pub(crate) static ALL: &[Counter<TierReport>] = &[
    Counter::new("tier_values", |it: &TierReport| it.values).metric(
        "bailiwick_tier_values",
        "Values and pages that are on disk.",
    ),
    Counter::new("tier_pages", |it: &TierReport| it.pages).metric(
        "bailiwick_tier_pages",
        "Pages of large values that are on disk.",
    ),
    Counter::new("tier_value_bytes", |it: &TierReport| it.value_bytes).metric(
        "bailiwick_tier_value_bytes",
        "Size of the values and pages that are on disk.",
    ),
    Counter::new("tier_file_bytes", |it: &TierReport| it.file_bytes).metric(
        "bailiwick_tier_file_bytes",
        "Size of the files of the disk tier.",
    ),
    Counter::new("tier_cached_bytes", |it: &TierReport| it.cached_bytes).metric(
        "bailiwick_tier_cached_bytes",
        "Memory of values that were read from disk for a single request, and of cached pages.",
    ),
    Counter::new("tier_hits", |it: &TierReport| it.hits).metric(
        "bailiwick_tier_hits_total",
        "Values that requests have found in memory.",
    ),
    Counter::new("tier_misses", |it: &TierReport| it.misses).metric(
        "bailiwick_tier_misses_total",
        "Values for which requests have waited for the disk.",
    ),
    Counter::new("tier_reads", |it: &TierReport| it.reads).metric(
        "bailiwick_tier_reads_total",
        "Values that were read from disk.",
    ),
    Counter::new("tier_read_us", |it: &TierReport| it.read_us).metric_in_seconds(
        "bailiwick_tier_read_seconds_total",
        "Time that those reads have taken.",
    ),
    Counter::new("tier_read_p99_us", |it: &TierReport| it.read_p99_us),
    Counter::new("tier_writes", |it: &TierReport| it.writes),
    Counter::new("tier_written_bytes", |it: &TierReport| it.written_bytes).metric(
        "bailiwick_tier_written_bytes_total",
        "Size of the values that have gone to disk.",
    ),
    Counter::new("tier_damaged_reads", |it: &TierReport| it.damaged_reads).metric(
        "bailiwick_tier_damaged_reads_total",
        "Reads that have found a value damaged.",
    ),
    Counter::new("tier_repairs", |it: &TierReport| it.repairs).metric(
        "bailiwick_tier_repairs_total",
        "Damaged values that were fetched from another member.",
    ),
];
