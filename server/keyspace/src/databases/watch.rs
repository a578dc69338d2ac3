//! Versions of keys for WATCH. Every write stamps the entry with the next value of a counter that
//! is part of the replicated state. For an existing key, [`Keyspace::watch_state`] is that stamp;
//! for an absent key, it is the counter's value at the last *creation* of any key in the same one
//! of [`CREATION_SLOTS`] slots. If the state of a key is the same twice, the key was not written in
//! between. The converse does not hold for absent keys: creating another key of the slot looks like
//! a change, which causes a needless retry once in several thousand creations.
//!
//! An absent key may also have been written while its partition was in another group, so its state
//! includes when that last arrived.
//! An existing key may have been in another database meanwhile, so its state includes how often
//! its database was swapped.

use std::ops::{Deref, DerefMut};

use super::Keyspace;
use crate::{Entry, Stamp, Table};

/// Number of slots for the creation counter; they take 16 KiB for the whole keyspace.
pub const CREATION_SLOTS: usize = 4096;

/// The counter's value for each slot. Each transaction across groups has keyspaces of its own, so the
/// memory is only taken for the first creation.
#[derive(Clone, Default)]
pub(super) struct Creations(Option<Box<[u32]>>);

impl Deref for Creations {
    type Target = [u32];

    #[inline]
    fn deref(&self) -> &[u32] {
        self.0.as_deref().unwrap_or(&[0; CREATION_SLOTS])
    }
}

impl DerefMut for Creations {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u32] {
        self.0.get_or_insert_with(|| vec![0; CREATION_SLOTS].into())
    }
}

/// State of a key when it was watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchState(pub u64);

impl WatchState {
    /// A state that differs from any that a keyspace returns.
    pub const CHANGED: Self = Self(u64::MAX);
}

impl Keyspace {
    /// Returns the watch state of `key`: if two states are equal, the key was not written in
    /// between.
    #[must_use]
    pub fn watch_state(&self, database: usize, key: &[u8], now_ms: i64) -> WatchState {
        WatchState(match self.get(database, key, now_ms) {
            // A field changes its hash when it expires, not only when it is removed.
            Some(entry) => {
                let swaps = self.swaps.get(database).copied().unwrap_or(0);
                // Both only rise while the stamp stays, so their sum tells of either.
                let changes = entry.expired_fields(now_ms) as u64 + u64::from(swaps);
                (1 + changes % i32::MAX as u64) << 32 | u64::from(entry.version())
            }
            None => {
                let arrival = self.slot(key).map_or(0, |it| self.partitions[it].arrival);
                // The highest bit tells it from the state of an existing key.
                let arrival = u64::from(arrival | u32::from(arrival != 0) << 31) << 32;
                arrival | u64::from(self.creations[self.creation_slot(database, key)])
            }
        })
    }

    /// The stamp of the latest write.
    #[must_use]
    pub fn last_write(&self) -> u32 {
        self.version
    }

    /// Whether an entry was written after [`Keyspace::last_write`] had this value. Stamps wrap
    /// around, so this can also hold for an entry that is four billion writes older.
    #[must_use]
    pub fn is_written_after(&self, entry: &Entry, last_write: u32) -> bool {
        self.is_stamp_after(entry.version(), last_write)
    }

    pub(super) fn is_stamp_after(&self, version: u32, last_write: u32) -> bool {
        self.version.wrapping_sub(version) < self.version.wrapping_sub(last_write)
    }

    /// Returns the counters that a checkpoint must contain so that WATCH has the same result on
    /// every replica.
    #[must_use]
    pub fn watch_counters(&self) -> (u32, &[u32]) {
        (self.version, &self.creations)
    }

    /// Restores the output of [`Keyspace::watch_counters`]; false if it does not fit this version.
    #[must_use]
    pub fn restore_watch_counters(&mut self, version: u32, creations: &[u32]) -> bool {
        if creations.len() != CREATION_SLOTS {
            return false;
        }
        self.version = version;
        self.creations.copy_from_slice(creations);
        true
    }

    /// Makes WATCH treat every absent key as changed.
    pub fn forget_absences(&mut self) {
        let version = self.stamp(0).version;
        if let Some(undo) = &mut self.undo {
            undo.note_absences(&self.creations);
        }
        self.creations.fill(version);
    }

    /// Makes WATCH treat the absent keys of one partition as changed.
    pub fn note_arrival(&mut self, prefix: &[u8]) {
        let slot = self.slot_of(prefix);
        self.partitions[slot].arrival = self.stamp(0).version.max(1);
    }

    /// Must be called before two databases are swapped. Makes WATCH treat a key that exists in only
    /// one of them as changed in the other, even if it is deleted again soon after.
    pub fn note_exchange(&mut self, first: usize, second: usize, now_ms: i64) {
        if self.len_of(first) + self.len_of(second) > CREATION_SLOTS {
            // The databases have keys in nearly all slots.
            return self.forget_absences();
        }
        let mut arriving: Vec<(usize, Box<[u8]>)> = Vec::new();
        for partition in self.visible_slots() {
            for (from, to) in [(first, second), (second, first)] {
                let entries = self.partitions[partition].tables.get(from).into_iter();
                let entries = entries.flat_map(Table::iter);
                let present = entries.filter(|entry| !entry.is_expired(now_ms));
                arriving.extend(present.map(|entry| (to, entry.key().into())));
            }
        }
        let version = self.stamp(0).version;
        for (database, key) in arriving {
            self.note_creation(database, &key, version);
        }
    }

    /// Must be called before two databases are swapped. Makes WATCH treat their existing keys as
    /// changed, even if another swap brings them back.
    pub fn count_swap(&mut self, first: usize, second: usize) {
        let mut swaps = self.swaps.clone();
        swaps.resize(self.databases(), 0);
        for database in [first, second] {
            swaps[database] = swaps[database].wrapping_add(1);
        }
        let before = std::mem::replace(&mut self.swaps, swaps);
        if let Some(undo) = &mut self.undo {
            undo.note_swap_counts(before);
        }
    }

    /// Encodes what [`Keyspace::count_swap`] has counted; nothing if it was never called.
    #[must_use]
    pub fn encode_swaps(&self) -> Vec<u8> {
        self.swaps.iter().flat_map(|it| it.to_le_bytes()).collect()
    }

    /// Restores the output of [`Keyspace::encode_swaps`]; false if it is for other databases.
    #[must_use]
    pub fn restore_swaps(&mut self, bytes: &[u8]) -> bool {
        let (counts, rest) = bytes.as_chunks();
        self.swaps = counts.iter().copied().map(u32::from_le_bytes).collect();
        rest.is_empty() && counts.len() == self.databases()
    }

    /// Returns the stamp for the next write.
    pub(super) fn stamp(&mut self, access: u32) -> Stamp {
        self.version = self.version.wrapping_add(1);
        Stamp {
            version: self.version,
            access,
        }
    }

    /// False if no write to this keyspace has ever created the key.
    #[must_use]
    pub fn may_have_created(&self, database: usize, key: &[u8]) -> bool {
        self.creations[self.creation_slot(database, key)] != 0
    }

    /// Changes the state of an absent key, which a transaction has created and removed elsewhere.
    pub fn note_transient(&mut self, database: usize, key: &[u8]) {
        let version = self.stamp(0).version;
        self.note_creation(database, key, version);
        self.note_removal(Some(key));
    }

    /// Records that the write with this version has created a key.
    pub(super) fn note_creation(&mut self, database: usize, key: &[u8], version: u32) {
        let slot = self.creation_slot(database, key);
        let before = std::mem::replace(&mut self.creations[slot], version);
        if let Some(undo) = &mut self.undo {
            undo.note_creation(slot, before);
        }
    }

    fn creation_slot(&self, database: usize, key: &[u8]) -> usize {
        let hash = self.hash(key).0;
        (hash as usize).wrapping_add(database.wrapping_mul(257)) % CREATION_SLOTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Expiry, NewValue};

    const NOW_MS: i64 = 10;

    /// Whether WATCH notices a swap of databases 0 and 1 for this key of database 0.
    fn notices(keyspace: &mut Keyspace, key: &[u8]) -> bool {
        let before = keyspace.watch_state(0, key, NOW_MS);
        keyspace.note_exchange(0, 1, NOW_MS);
        keyspace.swap(0, 1);
        keyspace.remove(0, key);
        let after = keyspace.watch_state(0, key, NOW_MS);
        keyspace.check_invariants();
        before != after
    }

    #[test]
    fn exchanged_databases_change_an_absent_key_only_if_it_is_there_in_the_other_one() {
        let mut keyspace = Keyspace::new(2, 7);
        let mut set = |database, key: &[u8], expiry| {
            keyspace.set(database, key, NewValue::Int(1), expiry, 0);
        };
        set(1, b"there", Expiry::None);
        set(0, b"expired", Expiry::At(5));
        set(1, b"expired there", Expiry::At(5));
        assert!(!notices(&mut keyspace, b"nowhere"));
        assert!(!notices(&mut keyspace, b"expired"));
        assert!(!notices(&mut keyspace, b"expired there"));
        let at = usize::from(keyspace.get(0, b"there", NOW_MS).is_none());
        assert_eq!(at, 0, "three exchanges have brought it here");
        assert!(notices(&mut keyspace, b"there"));
    }

    #[test]
    fn a_rollback_takes_back_the_count_of_swaps_and_a_copy_has_it() {
        let mut keyspace = Keyspace::new(3, 7);
        keyspace.begin_undo();
        keyspace.begin_undo();
        keyspace.count_swap(0, 1);
        keyspace.keep_changes();
        keyspace.count_swap(1, 2);
        let mut copy = Keyspace::new(3, 7);
        assert!(copy.restore_swaps(&keyspace.encode_swaps()));
        assert_eq!(copy.swaps, [1, 2, 1]);
        keyspace.roll_back();
        assert!(keyspace.encode_swaps().is_empty());
    }

    #[test]
    fn exchanged_databases_with_many_keys_change_all_absent_ones() {
        let mut keyspace = Keyspace::new(2, 7);
        for number in 0..=CREATION_SLOTS {
            keyspace.set(1, &number.to_le_bytes(), NewValue::Int(1), Expiry::None, 0);
        }
        assert!(notices(&mut keyspace, b"nowhere"));
    }
}
