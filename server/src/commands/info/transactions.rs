//! The section of INFO about transactions across groups.

use bailiwick_authority::transactions::LockCounts;

use super::Lines;
use crate::node::Node;

/// Number of pairs of prefixes that are shown.
const SHOWN_PAIRS: usize = 20;

pub(super) fn section(node: &Node, lines: &mut Lines) {
    let (counts, held) = (node.transaction_counts(), node.lock_counts());
    let sum = |of: fn(&LockCounts) -> usize| held.iter().map(|it| of(&it.1) as u64).sum();
    for (name, number) in [
        ("total_transactions", counts.transactions),
        ("transaction_snapshots", counts.snapshots),
        ("transaction_failures", counts.failures),
        ("transaction_conflicts", counts.conflicts),
        ("transaction_reruns", counts.reruns),
        ("lock_waits", counts.lock_waits),
        ("locked_keys", sum(|it| it.locked_keys)),
        ("transactions_prepared", sum(|it| it.prepared)),
        ("transactions_in_doubt", sum(|it| it.in_doubt)),
        ("transactions_unconfirmed", sum(|it| it.unconfirmed)),
        ("transaction_memory", sum(|it| it.memory_bytes)),
        ("unlisted_prefix_pairs", counts.unlisted_pairs),
    ] {
        lines.field(name, number);
    }
    for (at, (pair, count)) in node.frequent_pairs(SHOWN_PAIRS).into_iter().enumerate() {
        let [first, second] = pair.map(|prefix| shown(&prefix));
        let value = format_args!("count={count},first={first},second={second}");
        lines.field(&format!("prefix_pair{at}"), value);
    }
}

/// Clients split a value at these signs, and users choose prefixes.
fn shown(prefix: &[u8]) -> String {
    let text = prefix.escape_ascii().to_string();
    text.replace(',', "\\x2c").replace('=', "\\x3d")
}
