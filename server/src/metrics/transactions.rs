//! Figures about transactions across groups.

use super::exposition::{Exposition, label_value};
use crate::counters;
use crate::node::Node;

/// Maximum number of pairs of prefixes that get series; the most frequent ones do.
const MAX_SERIES: usize = 200;

pub(super) fn write(node: &Node, out: &mut Exposition) {
    out.counters(counters::transactions::OF_NODE, &node.transaction_counts());
    out.counters_by(
        "group",
        counters::transactions::OF_GROUP,
        &node.lock_counts(),
    );
    out.family(
        "bailiwick_prefix_pair_transactions_total",
        "Transactions with keys of two prefixes in different groups.",
    );
    for (pair, count) in node.frequent_pairs(MAX_SERIES) {
        let [first, second] = pair.map(|prefix| label_value(&prefix));
        out.sample(&[("first", &first), ("second", &second)], count as f64);
    }
}
