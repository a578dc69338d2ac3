//! All logical databases of a group.
//!
//! **Partitions.** The keys under each prefix that the group serves are stored in a [`Partition`]
//! of their own, or in one for each range if the prefix is spread; the longest prefix of a key
//! decides, and a range comes before its own prefix. This is invisible to commands, which use a
//! database and a key. Whether a key may be used at all is decided by the group's authority, which
//! every command checks first; a key without a partition is absent.
//!
//! The state behind WATCH is in `watch`; changes of tables and their totals are in `change`;
//! partitions come and go in `partitions`, and new ones get their keys in `sorting`.

mod booking;
mod change;
mod defrag;
mod edit;
mod field_expiries;
#[cfg(test)]
mod inventory;
mod partitions;
mod patches;
mod read_log;
mod removals;
mod renames;
mod revisions;
mod shadows;
mod shares;
mod sorting;
mod sweep;
mod taps;
mod tiering;
mod undo;
mod upkeep;
mod watch;

use std::collections::{BTreeMap, VecDeque};

pub use read_log::ReadLog;
pub use sorting::SORT_STEP_KEYS;
pub use sweep::SweepCursor;
pub use taps::KeyTap;
pub use tiering::{SegmentCursor, TierMove};
pub use watch::{CREATION_SLOTS, WatchState};

use super::partition::Partition;
use super::{
    Awaited, ClockOffset, Entry, Expiry, Garbage, KeyHash, Layout, Ledger, NewValue, PrefixMap,
    RangeMap, Stamp, Table, Thresholds, Visibility,
};
use crate::slot_range::covers;
use change::Totals;
use sorting::Sorting;
use undo::Undo;

/// The logical databases of a group.
///
/// Invariants: `index`, `range_names` and `staged` together contain each slot of `partitions` that is not vacant
/// exactly once; `only` is the slot of the visible partition, if there is exactly one; `totals` and
/// `memory_bytes` are sums over the tables.
pub struct Keyspace {
    seed: u64,
    /// Thresholds at which values get a large representation.
    pub thresholds: Thresholds,
    /// Converts stored times to those that clients see.
    pub clock_offset: ClockOffset,
    /// Slots of the visible partitions of whole prefixes.
    pub(super) index: PrefixMap<u32>,
    /// Slots of the visible partitions of ranges, by name and for keys.
    range_names: BTreeMap<Box<[u8]>, u32>,
    pub(super) ranges: RangeMap<u32>,
    sorting: Sorting,
    upkeep: upkeep::Upkeep,
    shares: shares::Shares,
    /// Slots of the staged partitions. They are kept apart, because an arriving partition may not
    /// fit the visible ones before it has arrived as a whole.
    pub(super) staged: BTreeMap<Box<[u8]>, u32>,
    pub(super) partitions: Vec<Partition>,
    vacant: Vec<u32>,
    only: Option<usize>,
    /// Totals of the visible partitions, by database; then those of their shadows.
    pub(super) totals: Vec<Totals>,
    /// Memory used by all partitions.
    memory_bytes: usize,
    /// Number of writes; wraps around.
    version: u32,
    /// The last fencing token given out, or a higher number.
    ///
    /// Invariant: no group has ever given a higher token to a key that this group serves. The
    /// number never falls, and a group that receives a prefix raises its own to that of the source
    /// at the time when the source stopped serving the prefix. So the tokens of a key increase,
    /// wherever it is served.
    fence: u64,
    /// Number of the latest restore. Like `fence`, it never falls and follows the prefixes.
    stage_id: u64,
    creations: watch::Creations,
    /// How often each database was swapped, for WATCH; empty until one is.
    swaps: Vec<u32>,
    /// Counts of the changes that WATCH ignores, by slot; empty until there is one.
    unwatched_edits: Vec<u32>,
    /// The latest removals, the oldest first; empty until a transaction pins its time.
    removals: VecDeque<removals::RemovedKey>,
    /// Values to be dropped later on another thread.
    garbage: Vec<Garbage>,
    /// Keys that blocked clients wait for.
    pub awaited: Awaited,
    /// Reads that the other replicas are to count. Not part of the state.
    pub read_log: ReadLog,
    /// The memory of prefixes with limits.
    pub ledger: Ledger,
    taps: taps::Taps,
    /// True while the commands of a Redis master run, for which no key has expired.
    pub ignores_expiry: bool,
    /// Record of changes, while they may have to be rolled back.
    undo: Option<Box<Undo>>,
    /// An empty record whose memory the next one uses.
    spare_undo: Option<Box<Undo>>,
}

impl Keyspace {
    /// Creates an empty keyspace with this number of databases and hash seed, and one partition for
    /// all keys.
    #[must_use]
    pub fn new(databases: usize, seed: u64) -> Self {
        let mut keyspace = Self::without_partitions(databases, seed);
        keyspace.add_partition(b"", Visibility::Served);
        keyspace
    }

    /// Creates a keyspace without partitions, which cannot store any keys yet.
    #[must_use]
    pub fn without_partitions(databases: usize, seed: u64) -> Self {
        Self {
            seed,
            thresholds: Thresholds::DEFAULT,
            clock_offset: ClockOffset::ZERO,
            index: PrefixMap::new(),
            range_names: BTreeMap::new(),
            ranges: RangeMap::default(),
            sorting: Sorting::default(),
            upkeep: upkeep::Upkeep::default(),
            shares: shares::Shares::default(),
            staged: BTreeMap::new(),
            partitions: Vec::new(),
            vacant: Vec::new(),
            only: None,
            totals: vec![Totals::default(); 2 * databases],
            memory_bytes: 0,
            version: 0,
            fence: 0,
            stage_id: 0,
            creations: watch::Creations::default(),
            swaps: Vec::new(),
            unwatched_edits: Vec::new(),
            removals: VecDeque::new(),
            garbage: Vec::new(),
            awaited: Awaited::default(),
            read_log: ReadLog::default(),
            ledger: Ledger::default(),
            taps: taps::Taps::default(),
            ignores_expiry: false,
            undo: None,
            spare_undo: None,
        }
    }

    /// Returns the hash seed of all tables.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Returns the layout of its values.
    #[must_use]
    #[inline]
    pub fn layout(&self) -> Layout {
        Layout {
            seed: self.seed,
            thresholds: self.thresholds,
        }
    }

    /// Returns the hash of a key, which determines its position in scans.
    #[must_use]
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        KeyHash::of(key, self.seed)
    }

    /// Number of databases.
    #[must_use]
    pub fn databases(&self) -> usize {
        self.totals.len() / 2
    }

    /// Returns the number of keys in all databases, excluding those that are still arriving.
    #[must_use]
    pub fn len(&self) -> usize {
        let visible = &self.totals[..self.databases()];
        visible.iter().map(|totals| totals.len).sum()
    }

    /// Whether all databases are empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the memory used by all databases in bytes, including keys that are still arriving.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.memory_bytes + self.ledger.memory_bytes
    }

    /// Returns the entry of `key` unless it has expired at `now_ms`.
    #[must_use]
    #[inline]
    pub fn get(&self, database: usize, key: &[u8], now_ms: i64) -> Option<&Entry> {
        self.entry(database, key)
            .filter(|entry| !entry.is_expired(now_ms) || self.ignores_expiry)
    }

    /// Returns the entry of `key`, expired or not.
    #[must_use]
    #[inline]
    pub fn entry(&self, database: usize, key: &[u8]) -> Option<&Entry> {
        self.table_of(database, key)?.get(key)
    }

    /// Sets `key`, replacing an existing value.
    pub fn set(
        &mut self,
        database: usize,
        key: &[u8],
        value: NewValue<'_>,
        expiry: Expiry,
        access: u32,
    ) {
        let stamp = self.stamp(access);
        let slot = self.slot(key);
        let slot = slot.expect("the fence lets no key pass that has no partition");
        let set = |table: &mut Table| table.set(key, value, expiry, stamp);
        if self.change_in(slot, database, key, set) {
            self.note_creation(database, key, stamp.version);
        }
    }

    /// Replaces the value of the existing key `key` by an equivalent one in another representation.
    /// WATCH does not notice.
    pub fn reencode(&mut self, database: usize, key: &[u8], value: NewValue<'_>) {
        let Some(entry) = self.entry(database, key) else {
            return;
        };
        let stamp = Stamp {
            version: entry.version(),
            access: entry.access(),
        };
        self.change(database, key, |table| {
            table.set(key, value, Expiry::Keep, stamp)
        });
    }

    /// Changes the expiry of `key`; false if the key does not exist.
    pub fn set_expiry(&mut self, database: usize, key: &[u8], at_ms: Option<i64>) -> bool {
        let access = self.entry(database, key).map_or(0, Entry::access);
        let stamp = self.stamp(access);
        let set = self.change(database, key, |table| table.set_expiry(key, at_ms, stamp));
        set.unwrap_or(false)
    }

    /// Removes `key`, expired or not, and returns its entry for inspection; dropping it is cheap.
    pub fn remove(&mut self, database: usize, key: &[u8]) -> Option<Entry> {
        let entry = self.take(database, key)?;
        if entry.is_heavy() {
            self.garbage.push(Garbage::Entry(entry.clone()));
        }
        Some(entry)
    }

    /// Removes `key` and returns its entry, to be stored elsewhere.
    pub fn take(&mut self, database: usize, key: &[u8]) -> Option<Entry> {
        let entry = self.change(database, key, |table| table.remove(key))??;
        self.awaited.note_change(database, key);
        self.note_removal(Some(key));
        Some(entry)
    }

    /// Stores an entry under another key or in another database, replacing an existing one.
    pub fn put(&mut self, database: usize, key: &[u8], entry: &Entry, access: u32) {
        let expiry = entry.expires_at_ms().map_or(Expiry::None, Expiry::At);
        self.set(database, key, NewValue::Same(entry), expiry, access);
    }

    /// Removes up to `limit` keys that expired before `now_ms`, passes each with its database to
    /// `gone`, and returns their number. Spared keys stay, as do frozen and arriving partitions.
    pub fn remove_expired(
        &mut self,
        now_ms: i64,
        limit: usize,
        is_spared: &dyn Fn(&[u8]) -> bool,
        mut gone: impl FnMut(usize, &[u8]),
    ) -> usize {
        let slots = self.due_slots(now_ms);
        let is_due = |table: &Table| table.next_expiry_ms().is_some_and(|at| at < now_ms);
        let mut removed = 0;
        for database in 0..self.databases() {
            for &slot in &slots {
                if !self.partitions[slot]
                    .tables
                    .get(database)
                    .is_some_and(is_due)
                {
                    continue;
                }
                let mut keys: Vec<(Box<[u8]>, u64)> = Vec::new();
                removed += self.change_table(slot, database, |table| {
                    let note =
                        |entry: &Entry| keys.push((entry.key().into(), entry.booked_bytes()));
                    table.remove_expired(now_ms, limit - removed, is_spared, note)
                });
                for (key, bytes) in &keys {
                    gone(database, key);
                    if self.ledger.rules.covers(key) {
                        self.book(slot, database, key, *bytes);
                    }
                    self.partitions[slot].note(database, key);
                    self.taps.note(database, key);
                    self.awaited.note_change(database, key);
                    self.note_removal(Some(key));
                }
            }
        }
        removed
    }

    /// Whether anything in the table of `key` has expired. Mostly not, and this is cheaper to check
    /// than the key itself.
    #[must_use]
    #[inline(always)]
    pub fn may_have_expired(&self, database: usize, key: &[u8], now_ms: i64) -> bool {
        let is_due = |next_ms: Option<i64>| next_ms.is_some_and(|at_ms| at_ms < now_ms);
        let table = self.table_of(database, key);
        table.is_some_and(|it| is_due(it.next_expiry_ms()) || is_due(it.next_field_expiry_ms()))
    }

    /// Removes `key` if it has expired, and returns its entry for inspection.
    pub fn remove_if_expired(&mut self, database: usize, key: &[u8], now_ms: i64) -> Option<Entry> {
        if self.ignores_expiry || !self.entry(database, key)?.is_expired(now_ms) {
            return None;
        }
        self.remove(database, key)
    }

    /// Removes all keys of a database. No partition may be frozen.
    pub fn clear(&mut self, database: usize) {
        let slots: Vec<usize> = self.visible_slots().collect();
        let seed = self.seed;
        for slot in slots {
            let tables = &mut self.partitions[slot].tables;
            if tables.get(database).is_none_or(Table::is_empty) {
                continue;
            }
            let cleared = self.change_table(slot, database, |table| {
                std::mem::replace(table, Table::new(seed))
            });
            self.unbook_table(slot, database);
            self.partitions[slot].note_all();
            self.taps.note_all();
            match &mut self.undo {
                Some(undo) => undo.note_cleared(slot, database, cleared),
                None => self.garbage.push(Garbage::Table(cleared)),
            }
        }
        self.ledger.note_flush();
        self.awaited.note_cleared();
        self.note_removal(None);
    }

    /// Swaps two databases. No partition may be frozen, and WATCH must be notified before
    /// ([`Keyspace::note_exchange`]).
    pub fn swap(&mut self, first: usize, second: usize) {
        let slots: Vec<usize> = self.visible_slots().collect();
        let last = first.max(second);
        for slot in slots {
            if self.partitions[slot].tables.len() > first.min(second) {
                self.add_tables(slot, last);
                self.partitions[slot].tables.swap(first, second);
                self.rebook(slot);
                self.partitions[slot].note_all();
            }
        }
        self.totals.swap(first, second);
        self.taps.note_all();
        self.awaited.note_all();
        self.note_removal(None);
        if let Some(undo) = &mut self.undo {
            undo.note_swapped(first, second);
        }
    }

    /// Returns cleared, removed or replaced values that may take long to release.
    pub fn take_garbage(&mut self) -> Vec<Garbage> {
        std::mem::take(&mut self.garbage)
    }

    /// Returns a new fencing token that is higher than all earlier ones.
    pub fn next_fence(&mut self) -> u64 {
        self.fence += 1;
        self.fence
    }

    /// Returns an upper bound of all fencing tokens given out.
    #[must_use]
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// Returns a keyspace without keys and rules, in which commands behave as they do in this one.
    #[must_use]
    pub fn empty_like(&self) -> Self {
        let mut empty = Self::new(self.databases(), self.seed());
        (empty.thresholds, empty.clock_offset) = (self.thresholds, self.clock_offset);
        empty.fence = self.fence;
        empty
    }

    /// Makes all future tokens higher than `fence`.
    pub fn raise_fence(&mut self, fence: u64) {
        self.fence = self.fence.max(fence);
    }

    /// Restores an entry from a checkpoint, with its version; false if there is no partition for
    /// it.
    #[must_use]
    pub fn restore(
        &mut self,
        database: usize,
        key: &[u8],
        value: NewValue<'_>,
        expiry: Expiry,
        stamp: Stamp,
    ) -> bool {
        let Some(slot) = self.slot(key) else {
            return false;
        };
        self.change_in(slot, database, key, |table| {
            table.set(key, value, expiry, stamp)
        });
        true
    }

    /// Panics if an invariant of the type does not hold. Slow; for tests.
    pub fn check_invariants(&self) {
        let mut totals = vec![Totals::default(); self.databases_with_shadows()];
        let mut memory_bytes = 0;
        let slots = self.visible().count() + self.staged.len() + self.vacant.len();
        assert_eq!(slots, self.partitions.len());
        let visible = self.visible().map(|(prefix, slot)| (prefix, slot, true));
        let staged = self.staged.iter();
        let staged = staged.map(|(prefix, slot)| (&**prefix, slot, false));
        for (prefix, &slot, is_visible) in visible.chain(staged) {
            let partition = &self.partitions[slot as usize];
            assert_eq!(partition.is_visible(), is_visible);
            assert!(partition.tables.len() <= self.databases_with_shadows());
            for (table, totals) in partition.tables.iter().zip(&mut totals) {
                table.check_invariants();
                memory_bytes += table.memory_bytes();
                if partition.is_visible() {
                    totals.replace(Totals::default(), Totals::of(table));
                }
                for entry in table.iter() {
                    let found = self.find_slot(entry.key());
                    assert!(!is_visible || found == Some(slot as usize), "{entry:?}");
                    assert!(covers(prefix, entry.key()), "{entry:?}");
                }
            }
        }
        self.check_lists();
        self.check_shares();
        assert_eq!(self.totals, totals);
        assert_eq!(self.memory_bytes, memory_bytes);
    }

    /// Returns the partitions that are not arriving: prefixes, then ranges, each in byte order.
    pub(super) fn visible(&self) -> impl Iterator<Item = (&[u8], &u32)> {
        let ranges = self.range_names.iter().map(|(name, slot)| (&**name, slot));
        self.index.iter().chain(ranges)
    }

    /// Returns the slots of the partitions that are not arriving, by prefix.
    pub(super) fn visible_slots(&self) -> impl Iterator<Item = usize> {
        self.visible().map(|(_, &slot)| slot as usize)
    }

    /// Returns the table that holds a key if the key exists.
    #[inline]
    pub(super) fn table_of(&self, database: usize, key: &[u8]) -> Option<&Table> {
        self.partitions[self.slot(key)?].tables.get(database)
    }

    /// Returns the partition of a key, if it is visible.
    #[inline]
    pub(super) fn slot(&self, key: &[u8]) -> Option<usize> {
        if self.only.is_some() {
            return self.only;
        }
        self.find_slot(key)
    }

    fn find_slot(&self, key: &[u8]) -> Option<usize> {
        let whole = self.index.longest(key);
        let min_len = whole.map_or(0, |(prefix, _)| prefix.len());
        let slot = match self.ranges.find(key, min_len, |_| true) {
            Some((.., slot)) => slot,
            None => *whole?.1,
        };
        Some(self.sorting.holder(slot, || self.position_of(key)) as usize)
    }
}
