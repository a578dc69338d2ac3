//! Keeps the [`Ledger`](crate::Ledger) up to date with the tables.
//!
//! A change of one key is booked at once. After a new rule, or a change of a partition as a whole,
//! a *pass* goes over the hash order of the partition, a few keys in each step.

#[cfg(test)]
mod tests;

use std::borrow::Cow;

use smallvec::SmallVec;

use super::Keyspace;
use crate::ledger::Booking;
use crate::slot_range::prefix_of;
use crate::table::{POSITION_END, POSITION_SHIFT};
use crate::{AccessClock, AccountRule, Entry, Scopes, Table, Visibility};

/// What a key is taken to need in its table and in the indexes.
const KEY_OVERHEAD_BYTES: u64 = 32;

impl Entry {
    /// Returns the size, in memory or on disk, with which it counts against the limit of a prefix.
    #[must_use]
    pub fn booked_bytes(&self) -> u64 {
        let cold = self
            .cold_value()
            .map(|it| self.key().len() + it.locator().bytes as usize);
        cold.unwrap_or_else(|| self.memory_bytes() + self.page_usage().disk_bytes) as u64
            + KEY_OVERHEAD_BYTES
    }
}

impl Keyspace {
    /// Keeps accounts by these rules from now on. [`Keyspace::count_keys`] has to follow.
    pub fn set_account_rules(&mut self, version: u64, rules: Scopes<AccountRule>) {
        self.ledger.version = version;
        if !self.ledger.rules.iter().eq(rules.iter()) {
            let new = self.ledger.set_rules(rules);
            for slot in 0..self.partitions.len() {
                self.begin_passes(slot, |prefix| new.contains(prefix));
            }
        }
    }

    /// Continues the passes over about so many keys.
    pub fn count_keys(&mut self, mut keys: usize) {
        while keys > 0
            && let Some((slot, mut passes)) = self.ledger.passes.pop_first()
        {
            let partition = &self.partitions[slot];
            let tables = partition.tables.iter().take(self.databases());
            let len = tables.clone().map(Table::len).sum::<usize>().max(1);
            let from = passes.values().copied().min().unwrap_or(POSITION_END);
            let width = u128::from(POSITION_END) * keys.min(len) as u128 / len as u128;
            let until = (from + (width as u64).max(1)).min(POSITION_END);
            let (rules, head) = (self.ledger.rules.clone(), prefix_of(&partition.name));
            for (database, table) in tables.enumerate() {
                table.visit_positions(from..until, |position, entry| {
                    let lacks = |prefix| passes.get(prefix).is_some_and(|at| *at <= position);
                    for scope in rules.of(entry.key()).filter(|it| lacks(it.prefix)) {
                        let booking = Booking {
                            table: (slot, database),
                            head,
                            hash: table.hash(entry.key()),
                            bytes: (0, entry.booked_bytes()),
                            is_from_pass: true,
                        };
                        self.ledger.book(scope, booking);
                    }
                });
            }
            if until < POSITION_END {
                passes.values_mut().for_each(|at| *at = until.max(*at));
                self.ledger.passes.insert(slot, passes);
            }
            keys = keys.saturating_sub(len);
        }
        self.ledger.settle_passes();
    }

    /// Returns the clock for a key, whose prefix may evict by another policy than the node.
    #[must_use]
    #[inline(always)]
    pub fn clock_for<'c>(&self, key: &[u8], clock: &'c AccessClock) -> Cow<'c, AccessClock> {
        match self.ledger.clocks.covers(key) {
            true => Cow::Owned(self.own_clock(key, clock)),
            false => Cow::Borrowed(clock),
        }
    }

    #[cold]
    fn own_clock(&self, key: &[u8], clock: &AccessClock) -> AccessClock {
        clock.recording(self.ledger.clocks.of(key).next().is_some_and(|it| it.rule))
    }

    /// Changes one key of a table, and books that.
    #[inline(always)]
    pub(super) fn change_key<R>(
        &mut self,
        slot: usize,
        database: usize,
        key: &[u8],
        change: impl FnOnce(&mut Table) -> R,
    ) -> R {
        let before = self
            .ledger
            .rules
            .covers(key)
            .then(|| self.booked_bytes(slot, database, key));
        let result = self.change_table(slot, database, change);
        if let Some(before) = before {
            self.book(slot, database, key, before);
        }
        result
    }

    /// Books a key that had this size, and may have changed.
    #[cold]
    pub(super) fn book(&mut self, slot: usize, database: usize, key: &[u8], before: u64) {
        let (partition, after) = (
            &self.partitions[slot],
            self.booked_bytes(slot, database, key),
        );
        if before == after
            || partition.visibility != Visibility::Served
            || database >= self.databases()
        {
            return;
        }
        let booking = Booking {
            table: (slot, database),
            head: prefix_of(&partition.name),
            hash: self.hash(key),
            bytes: (before, after),
            is_from_pass: false,
        };
        let (passes, position) = (
            self.ledger.passes.get(&slot),
            booking.hash.0 >> POSITION_SHIFT,
        );
        let is_passed = |prefix| {
            passes
                .and_then(|it| it.get(prefix))
                .is_none_or(|at| position < *at)
        };
        let scopes = self.ledger.rules.of(key).filter(|it| is_passed(it.prefix));
        for scope in SmallVec::<_, 2>::from_iter(scopes) {
            self.ledger.book(scope, booking);
        }
    }

    #[cold]
    fn booked_bytes(&self, slot: usize, database: usize, key: &[u8]) -> u64 {
        self.partitions[slot].tables[database]
            .peek(key)
            .map_or(0, |it| it.booked_bytes())
    }

    /// Takes a table that was cleared out of the accounts.
    pub(super) fn unbook_table(&mut self, slot: usize, database: usize) {
        let head = prefix_of(&self.partitions[slot].name);
        self.ledger
            .drop_tables(head, (slot, database), (slot, database));
    }

    /// Takes a partition out of the accounts, until a pass has booked its keys again.
    pub(super) fn unbook(&mut self, slot: usize) {
        let head = prefix_of(&self.partitions[slot].name);
        for (name, bytes) in self.ledger.drop_tables(head, (slot, 0), (slot, usize::MAX)) {
            self.ledger.note_uncounted(&name, bytes.cast_signed());
        }
        self.ledger.passes.remove(&slot);
    }

    /// Takes a partition out of the accounts, because another group is to serve its keys.
    pub(super) fn book_departure(&mut self, slot: usize) {
        let name = &self.partitions[slot].name;
        let dropped = self
            .ledger
            .drop_tables(prefix_of(name), (slot, 0), (slot, usize::MAX));
        self.ledger.note_departure(name, dropped);
    }

    /// Has the keys of a partition counted anew.
    pub(super) fn rebook(&mut self, slot: usize) {
        self.unbook(slot);
        self.begin_passes(slot, |_| true);
    }

    /// Begins a pass for each of these rules, under which no key of the partition may be booked.
    pub(super) fn begin_passes(&mut self, slot: usize, is_meant: impl Fn(&[u8]) -> bool) {
        let partition = &self.partitions[slot];
        if partition.visibility != Visibility::Served
            || partition.tables.iter().all(Table::is_empty)
        {
            return;
        }
        let prefixes = self.ledger.rules.overlapping(prefix_of(&partition.name));
        for prefix in prefixes.filter(|it| is_meant(it)) {
            self.ledger
                .passes
                .entry(slot)
                .or_default()
                .insert(prefix.into(), 0);
        }
    }
}
