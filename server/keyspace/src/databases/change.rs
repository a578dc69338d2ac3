//! Changes of tables. Every change goes through here, which updates the sums over all tables,
//! notifies everything that tracks keys (an undo, a handoff, waiting clients), and collects garbage
//! to be released later.

use super::Keyspace;
use super::shares::LARGE_TABLE_KEYS;
use crate::partition::NEVER;
use crate::{Garbage, Table};

/// Sums over the tables of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) len: usize,
    pub(crate) expiring: usize,
    pub(crate) expiry_sum_ms: i128,
    pub(crate) expiring_hashes: usize,
}

impl Totals {
    #[inline]
    pub(super) fn of(table: &Table) -> Self {
        Self {
            len: table.len(),
            expiring: table.expiring_len(),
            expiry_sum_ms: table.expiry_sum_ms(),
            expiring_hashes: table.expiring_hashes(),
        }
    }

    /// Replaces what a table had `before`, which each sum includes.
    #[inline]
    pub(super) fn replace(&mut self, before: Self, after: Self) {
        self.len = self.len - before.len + after.len;
        self.expiring = self.expiring - before.expiring + after.expiring;
        self.expiry_sum_ms += after.expiry_sum_ms - before.expiry_sum_ms;
        self.expiring_hashes =
            self.expiring_hashes - before.expiring_hashes + after.expiring_hashes;
    }
}

impl Keyspace {
    /// Changes a key's table in a partition, creating the table if needed.
    #[inline]
    pub(super) fn change_in<R>(
        &mut self,
        slot: usize,
        database: usize,
        key: &[u8],
        change: impl FnOnce(&mut Table) -> R,
    ) -> R {
        if database >= self.partitions[slot].tables.len() {
            self.add_tables(slot, database);
        }
        if self.undo.is_some() {
            self.remember(slot, database, key);
        }
        self.partitions[slot].note(database, key);
        self.taps.note(database, key);
        self.awaited.note_set(database, key);
        self.change_key(slot, database, key, change)
    }

    /// Changes a key's table in a partition, if the table exists. The caller decides whether the
    /// key's waiters are notified.
    #[inline]
    pub(super) fn change_present<R>(
        &mut self,
        slot: usize,
        database: usize,
        key: &[u8],
        change: impl FnOnce(&mut Table) -> R,
    ) -> Option<R> {
        if database >= self.partitions[slot].tables.len() {
            return None;
        }
        if self.undo.is_some() {
            self.remember(slot, database, key);
        }
        let partition = &mut self.partitions[slot];
        partition.note(database, key);
        self.taps.note(database, key);
        Some(self.change_key(slot, database, key, change))
    }

    /// Subtracts a partition from the totals.
    pub(super) fn discount(&mut self, slot: usize) {
        let partition = &self.partitions[slot];
        for (table, totals) in partition.tables.iter().zip(&mut self.totals) {
            self.memory_bytes -= table.memory_bytes();
            if partition.is_visible() {
                totals.replace(Totals::of(table), Totals::default());
            }
        }
    }

    /// Adds a partition to the totals.
    pub(super) fn count(&mut self, slot: usize) {
        let partition = &self.partitions[slot];
        for (table, totals) in partition.tables.iter().zip(&mut self.totals) {
            self.memory_bytes += table.memory_bytes();
            if partition.is_visible() {
                totals.replace(Totals::default(), Totals::of(table));
            }
        }
    }

    /// Changes a key's table, if it exists.
    #[inline]
    pub(super) fn change<R>(
        &mut self,
        database: usize,
        key: &[u8],
        change: impl FnOnce(&mut Table) -> R,
    ) -> Option<R> {
        let slot = self.slot(key)?;
        self.change_present(slot, database, key, change)
    }

    /// Changes a table and updates the totals.
    #[inline(always)]
    pub(super) fn change_table<R>(
        &mut self,
        slot: usize,
        database: usize,
        change: impl FnOnce(&mut Table) -> R,
    ) -> R {
        let partition = &mut self.partitions[slot];
        let is_visible = partition.is_visible();
        let table = &mut partition.tables[database];
        let (before, bytes_before) = (Totals::of(table), table.memory_bytes());
        let result = change(table);
        self.memory_bytes = self.memory_bytes - bytes_before + table.memory_bytes();
        if is_visible {
            self.totals[database].replace(before, Totals::of(table));
        }
        let needs_listing = partition.due_ms != NEVER
            || table.expiring_len() > 0
            || table.next_field_expiry_ms().is_some()
            || table.is_empty() != (before.len == 0)
            || (table.len() >= LARGE_TABLE_KEYS) != (before.len >= LARGE_TABLE_KEYS);
        if table.has_discarded() {
            let discarded = table.take_discarded().into_iter();
            self.garbage.extend(discarded.map(Garbage::Entry));
        }
        if needs_listing {
            self.list(slot);
        }
        result
    }

    /// Creates the tables of a partition up to that of `database`.
    pub(super) fn add_tables(&mut self, slot: usize, database: usize) {
        let tables = &mut self.partitions[slot].tables;
        // Most partitions have one table, and there may be a million.
        tables.reserve_exact((database + 1).saturating_sub(tables.len()));
        while tables.len() <= database {
            let table = Table::new(self.seed);
            self.memory_bytes += table.memory_bytes();
            tables.push(table);
        }
    }
}
