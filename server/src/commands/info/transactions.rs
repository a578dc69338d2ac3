//! The section of INFO about transactions across groups.

use super::Lines;
use crate::counters;
use crate::node::Node;

/// Number of pairs of prefixes that are shown.
const SHOWN_PAIRS: usize = 20;

pub(super) fn section(node: &Node, lines: &mut Lines) {
    let (counts, held) = (node.transaction_counts(), node.lock_counts());
    lines.counters(counters::transactions::OF_NODE, &counts);
    for counter in counters::transactions::OF_GROUP {
        let sum: u64 = held.iter().map(|(_, locks)| (counter.read)(locks)).sum();
        lines.field(counter.info_name, sum);
    }
    lines.field("unlisted_prefix_pairs", counts.unlisted_pairs);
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
