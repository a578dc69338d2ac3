//! The keys that a node holds, by database: those of all its groups and of its open prefixes.

use std::collections::BTreeMap;

use super::Lines;
use crate::node::Node;

/// The keys of one database.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DatabaseSize {
    pub(crate) keys: u64,
    expiring: u64,
    /// The sum of the remaining times of the expiring keys.
    ttl_sum_ms: u128,
    expiring_hashes: usize,
    /// Memory that is not keys and values; 0 without [`Detail::Structure`].
    pub(crate) structure_bytes: u64,
}

/// Whether to add up the memory of tables, which takes time in proportion to their size.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Counts,
    Structure,
}

/// Returns the databases that have keys. A group is left out while a script keeps it busy.
pub(crate) fn databases(node: &Node, detail: Detail) -> BTreeMap<usize, DatabaseSize> {
    let mut sizes = BTreeMap::<usize, DatabaseSize>::new();
    for group in node.core.group_replicas.all().values() {
        let Some(state) = group.glance() else {
            continue;
        };
        let (keyspace, now_ms) = (&state.keyspace, group.time_ms(&state));
        for number in (0..keyspace.databases()).filter(|it| keyspace.len_of(*it) > 0) {
            let size = sizes.entry(number).or_default();
            let expiring = keyspace.expiring_len_of(number) as u64;
            let mean_ttl_ms = keyspace.mean_ttl_ms_of(number, now_ms).unsigned_abs();
            size.keys += keyspace.len_of(number) as u64;
            size.expiring += expiring;
            size.ttl_sum_ms += u128::from(expiring) * u128::from(mean_ttl_ms);
            size.expiring_hashes += keyspace.expiring_hashes_of(number);
            if detail == Detail::Structure {
                size.structure_bytes += keyspace.structure_bytes_of(number) as u64;
            }
        }
    }
    for (number, keys) in node.core.open_prefixes.keys_by_database() {
        sizes.entry(number as usize).or_default().keys += keys;
    }
    sizes
}

/// Writes the section Keyspace.
pub(crate) fn keyspace(node: &Node, lines: &mut Lines) {
    for (number, size) in databases(node, Detail::Counts) {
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
