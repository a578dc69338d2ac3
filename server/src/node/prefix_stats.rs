//! Traffic of this node's clients, by prefix.
//!
//! Each runtime thread has a table of its own, so only readers contend for its lock. Connections
//! fill it (`connection::measure::meter`), and only on a node that has an HTTP port.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use parking_lot::Mutex;

use super::Node;

/// Maximum number of prefixes in a table. Traffic of further ones counts for the empty prefix.
const MAX_PREFIXES: usize = 10_000;

/// Counters of one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrefixTraffic {
    /// Number of requests whose first key belongs to the prefix.
    pub requests: u64,
    /// Size of their arguments.
    pub bytes_in: u64,
    /// Size of their replies.
    pub bytes_out: u64,
}

impl AddAssign for PrefixTraffic {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
    }
}

/// The table of one runtime thread.
#[derive(Default)]
pub struct PrefixStats(Mutex<BTreeMap<Vec<u8>, PrefixTraffic>>);

impl PrefixStats {
    /// Adds to the counters of a prefix.
    pub fn add(&self, prefix: &[u8], traffic: PrefixTraffic) {
        let mut table = self.0.lock();
        if let Some(total) = table.get_mut(prefix) {
            *total += traffic;
            return;
        }
        let has_room = table.len() < MAX_PREFIXES;
        let prefix = if has_room { prefix } else { b"" };
        *table.entry(prefix.to_vec()).or_default() += traffic;
    }

    /// Forgets all traffic.
    pub fn reset(&self) {
        self.0.lock().clear();
    }
}

impl Node {
    /// Whether traffic is counted by prefix.
    #[must_use]
    pub fn counts_prefixes(&self) -> bool {
        !self.http_addresses().is_empty()
    }

    /// Returns the prefixes that have had traffic, summed over all threads. Dropped prefixes are
    /// removed from the tables on the way.
    #[must_use]
    pub fn prefix_traffic(&self) -> BTreeMap<Vec<u8>, PrefixTraffic> {
        let mut totals = BTreeMap::<_, PrefixTraffic>::new();
        for worker in self.workers() {
            let mut table = worker.prefixes.0.lock();
            if let Some(cluster_node) = self.core.cluster_node() {
                let view = cluster_node.directory.view();
                table.retain(|prefix, _| view.owner_of_prefix(prefix).is_some());
            }
            for (prefix, traffic) in &*table {
                *totals.entry(prefix.clone()).or_default() += *traffic;
            }
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_counts_new_prefixes_for_the_empty_one() {
        let stats = PrefixStats::default();
        let one = PrefixTraffic {
            requests: 1,
            ..PrefixTraffic::default()
        };
        for number in (0..MAX_PREFIXES + 3).chain([7]) {
            stats.add(number.to_string().as_bytes(), one);
        }
        let table = stats.0.lock();
        assert_eq!(table.len(), MAX_PREFIXES + 1);
        assert_eq!(table[&b""[..]].requests, 3);
        assert_eq!(table[&b"7"[..]].requests, 2);
    }
}
