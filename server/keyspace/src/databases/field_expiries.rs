//! Finding the hashes whose fields have expired.

use super::Keyspace;
use crate::Table;

impl Keyspace {
    /// Whether `key` may have expired fields; cheaper than looking it up.
    #[must_use]
    #[inline]
    pub fn may_have_expired_fields(&self, database: usize, key: &[u8], now_ms: i64) -> bool {
        let next_ms = self
            .table_of(database, key)
            .and_then(Table::next_field_expiry_ms);
        next_ms.is_some_and(|at_ms| at_ms < now_ms)
    }

    /// Returns database and key of up to `limit` hashes with fields that expired before `now_ms`,
    /// in the same order on every replica. Frozen and arriving partitions are left out.
    #[must_use]
    pub fn with_expired_fields(
        &self,
        now_ms: i64,
        limit: usize,
        is_spared: &dyn Fn(&[u8]) -> bool,
    ) -> Vec<(usize, Box<[u8]>)> {
        let tables = self.due_slots(now_ms).into_iter().flat_map(|slot| {
            self.partitions[slot]
                .tables
                .iter()
                .take(self.databases())
                .enumerate()
        });
        let keys = tables.flat_map(|(database, table)| {
            table
                .with_expired_fields(now_ms)
                .filter(move |entry| !is_spared(entry.key()))
                .map(move |entry| (database, entry.key().into()))
        });
        keys.take(limit).collect()
    }
}
