//! A fingerprint and its two buckets in one table of a cuckoo filter.

use std::ops::Range;

use crate::murmur::{FACTOR_32, hash64};
use crate::pages::Pages;
use crate::row::Row;

/// The content of a slot without a fingerprint.
pub(super) const FREE: u8 = 0;

/// A fingerprint at one of its buckets.
#[derive(Clone, Copy)]
pub(super) struct Probe {
    pub(super) fingerprint: u8,
    /// Its low bits are the number of the bucket.
    hash: u64,
    bucket_slots: usize,
}

impl Probe {
    pub(super) fn of(item: &[u8], bucket_slots: u8) -> Self {
        let hash = hash64(item, 0);
        Self {
            fingerprint: (hash % 255) as u8 + 1,
            hash,
            bucket_slots: bucket_slots.into(),
        }
    }

    /// Describes the content of a slot, for tables that are no larger than its own.
    pub(super) fn at(slot: usize, fingerprint: u8, bucket_slots: u8) -> Self {
        Self {
            fingerprint,
            hash: slot as u64 / u64::from(bucket_slots),
            bucket_slots: bucket_slots.into(),
        }
    }

    /// Returns the first slot of both buckets with this content.
    pub(super) fn find(self, table: &Pages, content: u8) -> Option<usize> {
        self.find_here(table, content)
            .or_else(|| self.other().find_here(table, content))
    }

    pub(super) fn count(self, table: &Pages) -> usize {
        let mut count = 0;
        for bucket in self.buckets(table) {
            table.each_slice(bucket, |slots| {
                count += slots
                    .iter()
                    .filter(|held| **held == self.fingerprint)
                    .count();
            });
        }
        count
    }

    pub(super) fn buckets(self, table: &Pages) -> [Range<usize>; 2] {
        [self.bucket(table), self.other().bucket(table)]
    }

    /// Takes a free slot, if there is one.
    pub(super) fn place(self, tables: &mut Row<Pages>, number: usize) -> bool {
        self.replace(tables, number, FREE, self.fingerprint)
    }

    pub(super) fn remove(self, tables: &mut Row<Pages>, number: usize) -> bool {
        self.replace(tables, number, self.fingerprint, FREE)
    }

    /// Takes the slot of a fingerprint, which does the same in its other bucket, until one finds a
    /// free slot. If none does, all go back, since the last one would be lost.
    pub(super) fn displace(mut self, table: &mut Pages, rounds: u16) -> bool {
        for round in 0..rounds {
            self = self.swap(table, round).other();
            if let Some(slot) = self.find_here(table, FREE) {
                table.set_cell(slot, [self.fingerprint]);
                return true;
            }
        }
        for round in (0..rounds).rev() {
            self = self.other().swap(table, round);
        }
        false
    }

    fn swap(self, table: &mut Pages, round: u16) -> Self {
        let slot = self.bucket(table).start + usize::from(round) % self.bucket_slots;
        let [fingerprint] = table.cell(slot);
        table.set_cell(slot, [self.fingerprint]);
        Self {
            fingerprint,
            ..self
        }
    }

    /// Looks first, so that a table which does not change stays shared.
    fn replace(self, tables: &mut Row<Pages>, number: usize, old: u8, new: u8) -> bool {
        let Some(slot) = self.find(tables.at(number), old) else {
            return false;
        };
        tables.edit(number, |table| table.set_cell(slot, [new]));
        true
    }

    fn other(self) -> Self {
        let hash = self.hash ^ (u64::from(self.fingerprint) * u64::from(FACTOR_32));
        Self { hash, ..self }
    }

    fn bucket(self, table: &Pages) -> Range<usize> {
        let number = self.hash as usize & (table.bytes() / self.bucket_slots - 1);
        number * self.bucket_slots..(number + 1) * self.bucket_slots
    }

    fn find_here(self, table: &Pages, content: u8) -> Option<usize> {
        table.find(self.bucket(table), content)
    }
}
