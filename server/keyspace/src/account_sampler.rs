//! [`AccountSampler`]: random keys of a prefix with a limit, however few of their tables' keys they are.

use crate::ledger::Holding;
use crate::{Entry, KeyHash, Keyspace, Table};

/// Maximum number of tables that one sampler looks at.
const TABLES_MAX: usize = 256;
/// The gaps between hashes differ, so a key is chosen among so many behind a random hash.
const NEIGHBOURS: u64 = 8;

/// Chooses keys of an account, each with about the same probability.
pub struct AccountSampler<'a>(Vec<SampledTable<'a>>);

struct SampledTable<'a> {
    /// Number of the account's keys in this table, and in those before it.
    end: u64,
    database: usize,
    table: &'a Table,
    holding: &'a Holding,
}

impl Keyspace {
    /// Creates a sampler for a scope. If its keys are in very many tables, `random` selects some.
    #[must_use]
    pub fn account_sampler(&self, name: &[u8], random: u64) -> AccountSampler<'_> {
        let (first, mut end) = ((random as usize % self.partitions.len().max(1), 0), 0);
        let holdings = self.ledger.account(name).map(|it| &it.holdings).into_iter();
        let holdings = holdings.flat_map(|it| it.range(first..).chain(it.range(..first)));
        let tables = holdings
            .take(TABLES_MAX)
            .map(|(&(slot, database), holding)| {
                end += holding.keys;
                let table = &self.partitions[slot].tables[database];
                SampledTable {
                    end,
                    database,
                    table,
                    holding,
                }
            });
        AccountSampler(tables.collect())
    }
}

impl<'a> AccountSampler<'a> {
    /// Returns the key selected by `random`, with its database. If two keys have the same hash, it may
    /// be one of another prefix.
    #[must_use]
    pub fn random(&self, random: u64) -> Option<(usize, &'a Entry)> {
        let at = KeyHash::of(&random.to_le_bytes(), 0)
            .0
            .checked_rem(self.0.last()?.end)?;
        let chosen = &self.0[self.0.partition_point(|it| it.end <= at)];
        let hashes = &chosen.holding.hashes;
        let mut circle = hashes.range(KeyHash(random)..).chain(hashes.iter().cycle());
        let entry = match circle.nth((random % NEIGHBOURS) as usize) {
            Some(hash) => chosen.table.with_hash(*hash),
            None => chosen.table.random(random),
        };
        Some((chosen.database, entry?))
    }
}
