//! A cuckoo filter: tables of buckets, whose slots hold fingerprints of one byte.
//!
//! An item has two buckets in each table, and either follows from the other and the fingerprint.
//! So a fingerprint can give way without its item being known. If that frees no slot, the filter
//! gets a further table.

mod probe;
mod stored;

use bailiwick_tree::PageNeeds;

use crate::format::Stored;
use crate::pages::Pages;
use crate::room::{Refusal, Room, require};
use crate::row::Row;
use crate::slot::PAGE_BYTES;
use probe::{FREE, Probe};

/// Every look-up visits every table.
const MAX_TABLES: usize = 1024;
/// A compaction ends once it has looked at about so many slots.
const COMPACTION_SLOTS: usize = 1 << 27;

/// The parameters of a [`Cuckoo`] beside its size.
#[derive(Clone, Copy, Debug)]
pub struct CuckooOptions {
    pub bucket_slots: u8,
    /// Number of fingerprints that may give way to a new one.
    pub max_iterations: u16,
    /// Ratio of the sizes of two successive tables; 0 if there is only one.
    pub expansion: u16,
}

impl Default for CuckooOptions {
    fn default() -> Self {
        Self {
            bucket_slots: 2,
            max_iterations: 20,
            expansion: 1,
        }
    }
}

/// A multiset that may hold items which were never added.
///
/// Invariants: `1 <= tables.len() <= MAX_TABLES`; table `n` has `buckets * expansion^n` buckets,
/// which is a power of two.
#[derive(Clone, Debug)]
pub struct Cuckoo {
    options: CuckooOptions,
    buckets: u64,
    items: u64,
    removals: u64,
    tables: Row<Pages>,
}

impl Cuckoo {
    /// Creates an empty filter. Buckets and expansion are rounded up to powers of two.
    pub fn new(
        capacity: u32,
        mut options: CuckooOptions,
        room: &mut Room,
    ) -> Result<Self, Refusal> {
        require(options.bucket_slots > 0)?;
        if options.expansion > 0 {
            let rounded = options.expansion.checked_next_power_of_two();
            options.expansion = rounded.ok_or(Refusal::Invalid)?;
        }
        let buckets = u64::from(capacity) / u64::from(options.bucket_slots);
        Self::with_tables(1, buckets.next_power_of_two(), options, room)
    }

    /// Whether the item may be in the filter.
    #[must_use]
    pub fn contains(&self, item: &[u8]) -> bool {
        let probe = Probe::of(item, self.options.bucket_slots);
        self.tables
            .iter()
            .any(|table| probe.find(table, probe.fingerprint).is_some())
    }

    /// Returns how often the item is in the filter at most.
    #[must_use]
    pub fn count(&self, item: &[u8]) -> usize {
        let probe = Probe::of(item, self.options.bucket_slots);
        self.tables.iter().map(|table| probe.count(table)).sum()
    }

    /// Adds an item once more. A refusal changes nothing.
    pub fn add(&mut self, item: &[u8], room: &mut Room) -> Result<(), Refusal> {
        let probe = Probe::of(item, self.options.bucket_slots);
        let (count, rounds) = (self.tables.len(), self.options.max_iterations);
        let tables = &mut self.tables;
        let is_placed = (0..count).rev().any(|it| probe.place(tables, it))
            || tables.edit(count - 1, |table| probe.displace(table, rounds));
        if !is_placed {
            self.grow(room)?;
            probe.place(&mut self.tables, count);
        }
        self.items = self.items.wrapping_add(1);
        Ok(())
    }

    /// Removes an item once; false if it is not there.
    pub fn remove(&mut self, item: &[u8]) -> bool {
        let probe = Probe::of(item, self.options.bucket_slots);
        let mut numbers = (0..self.tables.len()).rev();
        if !numbers.any(|it| probe.remove(&mut self.tables, it)) {
            return false;
        }
        // Loaded chunks can disagree with their header.
        self.items = self.items.wrapping_sub(1);
        self.removals = self.removals.wrapping_add(1);
        if self.tables.len() > 1 && self.removals > self.items / 10 {
            self.compact(false);
        }
        true
    }

    /// Moves fingerprints to older tables, and drops empty ones from the end. Unless it
    /// `is_thorough`, it stops at the first table that stays.
    pub fn compact(&mut self, is_thorough: bool) {
        let mut slots_left = COMPACTION_SLOTS;
        for number in (1..self.tables.len()).rev() {
            match self.drain(number, &mut slots_left) {
                Some(true) if number + 1 == self.tables.len() => self.tables.remove_last(),
                Some(_) if is_thorough => {}
                _ => break,
            }
        }
        self.removals = 0;
    }

    /// Adds the pages with the buckets of an item.
    pub fn need_item(&self, item: &[u8], needs: &mut PageNeeds) {
        let probe = Probe::of(item, self.options.bucket_slots);
        for table in self.tables.iter() {
            for bucket in probe.buckets(table) {
                table.need(bucket, needs);
            }
        }
    }

    /// Returns the parameters, as they were rounded.
    #[must_use]
    pub fn options(&self) -> CuckooOptions {
        self.options
    }

    /// Returns the number of buckets of the first table.
    #[must_use]
    pub fn buckets(&self) -> u64 {
        self.buckets
    }

    /// Returns the number of fingerprints.
    #[must_use]
    pub fn items(&self) -> u64 {
        self.items
    }

    /// Returns the number of removals since the last compaction.
    #[must_use]
    pub fn removals(&self) -> u64 {
        self.removals
    }

    fn with_tables(
        count: u64,
        buckets: u64,
        options: CuckooOptions,
        room: &mut Room,
    ) -> Result<Self, Refusal> {
        require(count > 0 && options.bucket_slots > 0 && options.max_iterations > 0)?;
        require(buckets.is_power_of_two() && options.expansion.count_ones() <= 1)?;
        let mut filter = Self {
            options,
            buckets,
            items: 0,
            removals: 0,
            tables: Row::default(),
        };
        (0..count).try_for_each(|_| filter.grow(room))?;
        Ok(filter)
    }

    fn grow(&mut self, room: &mut Room) -> Result<(), Refusal> {
        let slots = match self.tables.iter().next_back() {
            None => self
                .buckets
                .saturating_mul(self.options.bucket_slots.into()),
            Some(_) if self.options.expansion == 0 => return Err(Refusal::Full),
            Some(_) if self.tables.len() == MAX_TABLES => return Err(Refusal::TooLarge),
            Some(last) => last.bytes() as u64 * u64::from(self.options.expansion),
        };
        let bytes = room.take(self.array_bytes(), slots)?;
        let table = Pages::zeroed_beside(bytes, self.tables.iter().next());
        self.tables.push(table);
        Ok(())
    }

    /// Moves what it can out of a table. Returns whether that was all; `None` if it gave up.
    fn drain(&mut self, number: usize, slots_left: &mut usize) -> Option<bool> {
        let tables = &mut self.tables;
        let bucket_slots = self.options.bucket_slots;
        let mut is_empty = true;
        for page in 0..tables.at(number).page_count() {
            let held = tables.at(number).sparse_page(page).into_owned();
            *slots_left = slots_left.checked_sub(held.len())?;
            for (slot, fingerprint) in (page * PAGE_BYTES..).zip(held).filter(|it| it.1 != FREE) {
                *slots_left = slots_left.checked_sub(2 * usize::from(bucket_slots) * number)?;
                let probe = Probe::at(slot, fingerprint, bucket_slots);
                match (0..number).any(|older| probe.place(tables, older)) {
                    true => tables.edit(number, |table| table.set_cell(slot, [FREE])),
                    false => is_empty = false,
                }
            }
        }
        Some(is_empty)
    }
}
