//! The section Keyspace.

use super::Lines;
use crate::node::Node;
use crate::node::key_counts::{self, Detail};

/// Writes a line for each database with keys: on this node, or in the whole cluster.
pub(super) fn keyspace(node: &Node, covers_cluster: bool, lines: &mut Lines) {
    let databases = match covers_cluster {
        true => key_counts::of_cluster(node).databases,
        false => key_counts::of_node(node, Detail::Counts),
    };
    for (number, size) in databases {
        let (keys, expires) = (size.keys, size.expiring);
        let mean_ttl_ms = size.ttl_sum_ms / u128::from(expires.max(1));
        let mut counts = format!("keys={keys},expires={expires},avg_ttl={mean_ttl_ms}");
        if size.expiring_hashes > 0 {
            // Redis's name, and Valkey's.
            counts += &format!(
                ",subexpiry={0},keys_with_volatile_items={0}",
                size.expiring_hashes
            );
        }
        lines.field(&format!("db{number}"), counts);
    }
}
