//! Figures about transactions across groups.

use bailiwick_authority::transactions::LockCounts;

use super::exposition::{Exposition, Metric, label_value};
use crate::node::Node;
use crate::node::transaction_stats::TransactionCounts;

/// Maximum number of pairs of prefixes that get series; the most frequent ones do.
const MAX_SERIES: usize = 200;

static COUNTS: &[Metric<TransactionCounts>] = &[
    (
        "bailiwick_transactions_total",
        "Requests of this node's clients that ran across groups.",
        |it| Some(it.transactions as f64),
    ),
    (
        "bailiwick_transaction_snapshots_total",
        "Transactions across groups that read without locks.",
        |it| Some(it.snapshots as f64),
    ),
    (
        "bailiwick_transaction_failures_total",
        "Transactions across groups that were refused, or whose outcome is unknown.",
        |it| Some(it.failures as f64),
    ),
    (
        "bailiwick_transaction_conflicts_total",
        "Attempts that met another transaction or a write.",
        |it| Some(it.conflicts as f64),
    ),
    (
        "bailiwick_transaction_reruns_total",
        "Attempts that met keys which were not declared.",
        |it| Some(it.reruns as f64),
    ),
    (
        "bailiwick_lock_waits_total",
        "Requests for one group that waited for a locked key.",
        |it| Some(it.lock_waits as f64),
    ),
];

static HELD: &[Metric<LockCounts>] = &[
    (
        "bailiwick_group_locked_keys",
        "Keys that transactions across groups have locked.",
        |it| Some(it.locked_keys as f64),
    ),
    (
        "bailiwick_group_transactions_in_doubt",
        "Transactions that hold locks while their deciding group does not answer.",
        |it| Some(it.in_doubt as f64),
    ),
    (
        "bailiwick_group_transactions_unconfirmed",
        "Commits that are kept until other groups have applied them.",
        |it| Some(it.unconfirmed as f64),
    ),
];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    out.table(COUNTS, &node.transaction_counts());
    out.table_by("group", HELD, &node.lock_counts());
    out.family(
        "bailiwick_prefix_pair_transactions_total",
        "Transactions with keys of two prefixes in different groups.",
    );
    for (pair, count) in node.frequent_pairs(MAX_SERIES) {
        let [first, second] = pair.map(|prefix| label_value(&prefix));
        out.sample(&[("first", &first), ("second", &second)], count as f64);
    }
}
