//! [`Sampler`]: random keys of a database, for eviction and `RANDOMKEY`. The same random number selects
//! the same key on every replica.

use crate::partition::{Partition, Visibility};
use crate::{Entry, Keyspace, Table};

/// Mean number of small partitions among which a rough sampler chooses a key.
const NEIGHBOURS: u64 = 8;
/// Number of such shares that it tries before it gives up.
const SHARES_TRIED: u64 = 32;

/// Chooses random keys of a database, each with about the same probability.
pub struct Sampler<'a> {
    keyspace: &'a Keyspace,
    database: usize,
    /// The tables, each with the number of keys in it and in those before it.
    tables: Vec<(usize, &'a Table)>,
    /// Number of keys in small partitions, if these are not among the tables.
    unlisted: usize,
    prefers_resident: bool,
}

impl Keyspace {
    /// Creates a sampler for the keys of a database. That looks at every partition.
    #[must_use]
    pub fn sampler(&self, database: usize) -> Sampler<'_> {
        let partitions = self.visible_slots().map(|slot| &self.partitions[slot]);
        Sampler::of(self, database, partitions)
    }

    /// Creates a sampler that looks at a few small partitions for each key. It may miss the keys of a
    /// database that hardly any of them use.
    #[must_use]
    pub fn rough_sampler(&self, database: usize) -> Sampler<'_> {
        let large = self.large_partitions();
        let tables = large.iter().filter_map(|it| it.tables.get(database));
        Sampler {
            unlisted: self.len_of(database) - tables.map(Table::len).sum::<usize>(),
            ..Sampler::of(self, database, large)
        }
    }
}

impl<'a> Sampler<'a> {
    /// Returns the key selected by `random`; `None` if there are no keys.
    #[must_use]
    pub fn random(&self, random: u64) -> Option<&'a Entry> {
        let listed = self.tables.last().map_or(0, |(end, _)| *end);
        // The table uses other bits of the number, which the multiplication mixes.
        let mixed = random.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let at = ((u128::from(mixed) * (listed + self.unlisted) as u128) >> 64) as usize;
        match self
            .tables
            .get(self.tables.partition_point(|&(end, _)| end <= at))
        {
            Some((_, table)) if self.prefers_resident => table.random_resident(random),
            Some((_, table)) => table.random(random),
            None if self.unlisted == 0 => None,
            None => self.random_unlisted(xxhash_rust::xxh3::xxh3_64(&random.to_le_bytes())),
        }
    }

    /// Makes it choose keys whose values are on disk only seldom, since evicting them frees little.
    #[must_use]
    pub fn preferring_resident(mut self) -> Self {
        self.prefers_resident = self.tables.iter().any(|it| it.1.cold_totals().0 > 0);
        let mut end = 0;
        for (own_end, table) in self.tables.iter_mut().filter(|_| self.prefers_resident) {
            end += (table.len() - table.cold_totals().0).max(table.len().min(1));
            *own_end = end;
        }
        self
    }

    fn of(
        keyspace: &'a Keyspace,
        database: usize,
        partitions: impl IntoIterator<Item = &'a Partition>,
    ) -> Self {
        let served = (partitions.into_iter()).filter(|it| it.visibility == Visibility::Served);
        let tables = served.filter_map(|it| it.tables.get(database));
        let mut end = 0;
        let tables = tables.filter(|table| !table.is_empty()).map(|table| {
            end += table.len();
            (end, table)
        });
        Self {
            keyspace,
            database,
            tables: tables.collect(),
            unlisted: 0,
            prefers_resident: false,
        }
    }

    fn random_unlisted(&self, random: u64) -> Option<&'a Entry> {
        let all = u64::from(u32::MAX);
        let width = (all * NEIGHBOURS / self.keyspace.visible_partitions() as u64).min(all);
        (0..SHARES_TRIED).find_map(|share| {
            let first = (random >> 16).wrapping_add(share * width) as u32;
            let hashes = first..=first.saturating_add(width as u32);
            let partitions = self.keyspace.small_partitions(hashes);
            Self::of(self.keyspace, self.database, partitions).random(random)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{Expiry, NewValue};

    const DRAWS: u64 = 4000;

    /// A large partition, and as many keys in small ones.
    fn keyspace(rooms: impl Iterator<Item = u32>) -> Keyspace {
        let mut keyspace = Keyspace::new(2, 7);
        for room in rooms {
            keyspace.add_partition(format!("room:{room}:").as_bytes(), Visibility::Served);
        }
        for number in 0..5000 {
            for key in [format!("room:{number}:topic"), format!("page:{number}")] {
                keyspace.set(0, key.as_bytes(), NewValue::String(b"v"), Expiry::None, 0);
            }
        }
        keyspace.check_invariants();
        keyspace
    }

    fn draws(keyspace: &Keyspace) -> Vec<&[u8]> {
        let (sampler, hash) = (keyspace.rough_sampler(0), |it: u64| {
            keyspace.hash(&it.to_le_bytes()).0
        });
        (0..DRAWS)
            .map(|it| sampler.random(hash(it)).unwrap().key())
            .collect()
    }

    #[test]
    fn a_rough_sampler_weighs_small_and_large_partitions_by_their_keys() {
        let keyspace = keyspace(0..5000);
        let rooms = Vec::from_iter(
            draws(&keyspace)
                .into_iter()
                .filter(|it| it.starts_with(b"room")),
        );
        assert!((1850..2150).contains(&rooms.len()), "{}", rooms.len());
        assert!(BTreeSet::from_iter(rooms).len() > 1400);
        assert!(keyspace.rough_sampler(1).random(1).is_none());
    }

    #[test]
    fn a_rough_sampler_does_not_depend_on_the_order_in_which_partitions_came() {
        assert_eq!(draws(&keyspace(0..5000)), draws(&keyspace((0..5000).rev())));
    }
}
