//! Changes of tables. Every change goes through here, which updates the sums over all tables,
//! notifies everything that tracks keys (an undo, a handoff, waiting clients), and collects garbage
//! to be released later.

use super::Keyspace;
use crate::partition::NEVER;
use crate::{Garbage, Table};

/// Numbers of keys in a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) len: usize,
    pub(crate) expiring: usize,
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
        self.change_table(slot, database, change)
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
        Some(self.change_table(slot, database, change))
    }

    /// Subtracts a partition from the totals.
    pub(super) fn discount(&mut self, slot: usize) {
        let partition = &self.partitions[slot];
        for (table, totals) in partition.tables.iter().zip(&mut self.totals) {
            self.memory_bytes -= table.memory_bytes();
            if partition.is_visible() {
                totals.len -= table.len();
                totals.expiring -= table.expiring_len();
            }
        }
    }

    /// Adds a partition to the totals.
    pub(super) fn count(&mut self, slot: usize) {
        let partition = &self.partitions[slot];
        for (table, totals) in partition.tables.iter().zip(&mut self.totals) {
            self.memory_bytes += table.memory_bytes();
            if partition.is_visible() {
                totals.len += table.len();
                totals.expiring += table.expiring_len();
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
    #[inline]
    pub(super) fn change_table<R>(
        &mut self,
        slot: usize,
        database: usize,
        change: impl FnOnce(&mut Table) -> R,
    ) -> R {
        let partition = &mut self.partitions[slot];
        let is_visible = partition.is_visible();
        let table = &mut partition.tables[database];
        let before = (table.len(), table.expiring_len(), table.memory_bytes());
        let result = change(table);
        // Each sum includes what the table had before.
        self.memory_bytes = self.memory_bytes - before.2 + table.memory_bytes();
        if is_visible {
            let totals = &mut self.totals[database];
            totals.len = totals.len - before.0 + table.len();
            totals.expiring = totals.expiring - before.1 + table.expiring_len();
        }
        let needs_listing = partition.due_ms != NEVER
            || table.expiring_len() > 0
            || table.next_field_expiry_ms().is_some()
            || table.is_empty() != (before.0 == 0);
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
