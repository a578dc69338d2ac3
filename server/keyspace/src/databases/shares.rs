//! Shares of the partitions, for work that cannot look at each of a million: digests and random keys.
//!
//! A share is a range of the hashes of their names, so it is the same on every replica. The few
//! partitions with a large table are listed apart, and belong to every share.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::Keyspace;
use crate::Table;
use crate::partition::Partition;

/// Number of keys from which a table is large.
pub(super) const LARGE_TABLE_KEYS: usize = 4096;

/// The visible partitions.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Shares {
    /// Hashes of the names, and slots.
    by_hash: BTreeSet<(u32, u32)>,
    large: BTreeSet<u32>,
}

impl Shares {
    /// Brings the list of large partitions up to date with one.
    pub(super) fn note_size(&mut self, slot: u32, partition: &Partition) {
        let has_large = partition
            .tables
            .iter()
            .any(|it| it.len() >= LARGE_TABLE_KEYS);
        match has_large && partition.is_visible() {
            true => self.large.insert(slot),
            false => self.large.remove(&slot),
        };
    }
}

impl Keyspace {
    /// Returns the tables of the share with this number among `2^bits`, with prefix and database:
    /// first those of large and arriving partitions, then those of the others.
    pub fn share(&self, number: u64, bits: u32) -> [Vec<(&[u8], usize, &Table)>; 2] {
        let width = 1u64 << (u32::BITS - bits.min(u32::BITS));
        let first = number.wrapping_mul(width) as u32;
        let staged = self
            .staged
            .values()
            .map(|slot| &self.partitions[*slot as usize]);
        let always = self.large_partitions().into_iter().chain(staged).collect();
        let small = self.small_partitions(first..=first + (width - 1) as u32);
        [always, small].map(|partitions: Vec<&Partition>| {
            let tables = partitions.into_iter().flat_map(|partition| {
                let tables = partition.tables.iter().enumerate();
                tables.map(|(database, table)| (&*partition.name, database, table))
            });
            tables.collect()
        })
    }

    /// Returns the number of partitions that are not arriving.
    #[must_use]
    pub fn visible_partitions(&self) -> usize {
        self.shares.by_hash.len()
    }

    /// Returns the partitions with a large table, by name.
    pub(crate) fn large_partitions(&self) -> Vec<&Partition> {
        self.by_name(self.shares.large.iter().copied())
    }

    /// Returns the other partitions whose hashes are in a range, by name.
    pub(crate) fn small_partitions(&self, hashes: RangeInclusive<u32>) -> Vec<&Partition> {
        let found = (self.shares.by_hash).range((*hashes.start(), 0)..=(*hashes.end(), u32::MAX));
        self.by_name(
            found
                .map(|it| it.1)
                .filter(|it| !self.shares.large.contains(it)),
        )
    }

    /// Adds a partition that becomes visible to its share, or takes it out.
    pub(super) fn set_shared(&mut self, name: &[u8], slot: u32, is_visible: bool) {
        let member = (self.hash(name).0 as u32, slot);
        match is_visible {
            true => self.shares.by_hash.insert(member),
            false => self.shares.by_hash.remove(&member),
        };
    }

    pub(super) fn check_shares(&self) {
        let mut expected = Shares::default();
        for (name, &slot) in self.visible() {
            expected.by_hash.insert((self.hash(name).0 as u32, slot));
            expected.note_size(slot, &self.partitions[slot as usize]);
        }
        assert_eq!(self.shares, expected);
    }

    /// Slots differ between replicas, so their order must not show.
    fn by_name(&self, slots: impl Iterator<Item = u32>) -> Vec<&Partition> {
        let mut partitions = Vec::from_iter(slots.map(|it| &self.partitions[it as usize]));
        partitions.sort_unstable_by_key(|it| &it.name);
        partitions
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Expiry, NewValue, Visibility};

    #[test]
    fn each_small_partition_is_in_one_share_and_a_large_one_in_all() {
        let mut keyspace = Keyspace::new(1, 7);
        let rooms =
            Vec::from_iter((0..LARGE_TABLE_KEYS).map(|it| format!("room:{it}:").into_bytes()));
        for room in &rooms {
            keyspace.add_partition(room, Visibility::Served);
            for key in [room, &room[1..]] {
                keyspace.set(0, key, NewValue::String(b"v"), Expiry::None, 0);
            }
        }
        keyspace.drop_partition(&rooms[0]);
        keyspace.check_invariants();
        let mut seen = Vec::new();
        for number in 8..16 {
            let [large, small] = keyspace.share(number, 3);
            assert_eq!(Vec::from_iter(large.iter().map(|it| it.0)), [b""]);
            assert!((400..600).contains(&small.len()), "{}", small.len());
            seen.extend(small.iter().map(|it| it.0));
        }
        assert_eq!(seen.len(), rooms.len() - 1);
        assert_eq!(
            BTreeSet::from_iter(seen),
            rooms[1..].iter().map(Vec::as_slice).collect()
        );

        keyspace.remove(0, &rooms[0][1..]);
        assert!(keyspace.share(0, 3)[0].is_empty());
    }
}
