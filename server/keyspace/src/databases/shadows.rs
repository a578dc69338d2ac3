//! Shadow databases: where the keys of a restore wait until they replace the visible ones.
//!
//! The shadow of database `d` is table `d + databases()` of the ordinary partitions. So its keys are
//! sorted, moved, checkpointed and counted as memory with their partition, while no command can name
//! them. They do not expire.
//!
//! Nothing here can be undone, so scripts must not get here.

use super::{Keyspace, Totals};
use crate::slot_range::prefix_of;
use crate::{Entry, Expiry, Garbage, NewValue, Patch, Table, Visibility};

/// Which keys of a partition begin with a prefix, judging by its name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Overlap {
    None,
    Some,
    All,
}

impl Overlap {
    fn of(partition: &[u8], prefix: &[u8]) -> Self {
        match prefix_of(partition) {
            own if own.starts_with(prefix) => Self::All,
            own if prefix.starts_with(own) => Self::Some,
            _ => Self::None,
        }
    }

    /// Takes the keys with the prefix out of one of the partition's tables.
    fn take(self, table: &mut Table, prefix: &[u8], seed: u64) -> Option<Table> {
        match self {
            Self::None => None,
            Self::Some => table.extract_where(|entry| entry.key().starts_with(prefix)),
            Self::All => Some(std::mem::replace(table, Table::new(seed))),
        }
    }
}

impl Keyspace {
    /// Maximum number of databases, without their shadows.
    pub const MAX_DATABASES: usize = 1024;

    /// Number of databases together with their shadows, which checkpoints and handoffs may name.
    #[must_use]
    pub fn databases_with_shadows(&self) -> usize {
        self.totals.len()
    }

    /// What precedes exported keys, so that only a keyspace with as many databases accepts them. Any
    /// other would confuse shadow keys and visible ones.
    #[must_use]
    pub fn databases_label(&self) -> [u8; 3] {
        /// No record or other item of a handoff begins with this byte.
        const TAG: u8 = 0x50;
        let [low, high] = (self.databases() as u16).to_le_bytes();
        [TAG, low, high]
    }

    /// Raises the number of databases. The new ones are empty, and the shadows move behind them.
    pub fn raise_databases(&mut self, databases: usize) {
        let (before, seed) = (self.databases(), self.seed);
        if databases <= before {
            return;
        }
        let has_shadows = |slot: &usize| self.partitions[*slot].tables.len() > before;
        let shifted = Vec::from_iter((0..self.partitions.len()).filter(has_shadows));
        self.totals.resize(2 * databases, Totals::default());
        for slot in shifted {
            self.update(slot, |partition| {
                // An export has sent the shadows under their previous numbers.
                partition.note_all();
                let added = (before..databases).map(|_| Table::new(seed));
                partition.tables.splice(before..before, added);
            });
        }
        if !self.swaps.is_empty() {
            self.swaps.resize(databases, 0);
        }
        // A read replica learns the number when its copy begins.
        self.taps.note_all();
    }

    /// Returns the number of the latest restore that has concerned the keys here.
    #[must_use]
    pub fn stage_id(&self) -> u64 {
        self.stage_id
    }

    /// Raises that number. It never falls.
    pub fn raise_stage_id(&mut self, id: u64) {
        self.stage_id = self.stage_id.max(id);
    }

    /// Returns the number of shadow keys, excluding those that are still arriving.
    #[must_use]
    pub fn shadow_len(&self) -> usize {
        let shadows = &self.totals[self.databases()..];
        shadows.iter().map(|totals| totals.len).sum()
    }

    /// Returns the number of shadow keys that [`Keyspace::promote_shadows`] would make visible.
    #[must_use]
    pub fn shadow_len_with(&self, prefix: &[u8]) -> usize {
        let in_partition = |slot: usize| {
            let partition = &self.partitions[slot];
            let shadows = partition.tables.iter().skip(self.databases());
            match Overlap::of(&partition.name, prefix) {
                Overlap::None => 0,
                Overlap::Some => (shadows.flat_map(Table::iter))
                    .filter(|entry| entry.key().starts_with(prefix))
                    .count(),
                Overlap::All => shadows.map(Table::len).sum(),
            }
        };
        self.served_slots().into_iter().map(in_partition).sum()
    }

    /// Sets a key in the shadow of a database. Only a running handoff learns of it.
    pub fn set_shadow(
        &mut self,
        database: usize,
        key: &[u8],
        value: NewValue<'_>,
        expiry: Expiry,
        access: u32,
    ) {
        let stamp = self.stamp(access);
        self.change_shadow(database, key, |table| table.set(key, value, expiry, stamp));
    }

    /// Returns a key in the shadow of a database.
    #[must_use]
    pub fn shadow(&self, database: usize, key: &[u8]) -> Option<&Entry> {
        self.entry(database + self.databases(), key)
    }

    /// Like [`Keyspace::stage_patch`], for a key in the shadow of a database. The key has the expiry
    /// `partial_ms` until its last patch has fitted. One with another expiry stays as it is.
    #[must_use]
    pub fn patch_shadow(
        &mut self,
        database: usize,
        key: &[u8],
        patch: &Patch<'_>,
        is_last: bool,
        partial_ms: i64,
        access: u32,
    ) -> bool {
        let staged = self.shadow(database, key);
        if staged.is_some_and(|it| it.expires_at_ms() != Some(partial_ms)) {
            return false;
        }
        let (seed, stamp) = (self.seed, self.stamp(access));
        self.change_shadow(database, key, |table| {
            let has_fitted = patch.apply(table, key, seed, stamp);
            if !(has_fitted && is_last) {
                table.set_expiry(key, Some(partial_ms), stamp);
            }
            has_fitted
        })
    }

    /// Removes a key from the shadow of a database.
    pub fn remove_shadow(&mut self, database: usize, key: &[u8]) {
        let removed = self.change_shadow(database, key, |table| table.remove(key));
        self.garbage.extend(removed.map(Garbage::Entry));
    }

    fn change_shadow<R>(
        &mut self,
        database: usize,
        key: &[u8],
        change: impl FnOnce(&mut Table) -> R,
    ) -> R {
        let shadow = database + self.databases();
        let slot = self.slot(key);
        let slot = slot.expect("the fence lets no key pass that has no partition");
        self.add_tables(slot, shadow);
        self.partitions[slot].note(shadow, key);
        self.change_table(slot, shadow, change)
    }

    /// Removes the shadow keys of all served partitions.
    pub fn drop_shadows(&mut self) {
        let databases = self.databases();
        for slot in self.served_slots() {
            if self.partitions[slot].tables.len() <= databases {
                continue;
            }
            let dropped = self.update(slot, |partition| {
                partition.note_all();
                // The tables in front of the shadows were mostly created only to reach these.
                let tables = &mut partition.tables;
                let last = tables[..databases].iter().rposition(|it| !it.is_empty());
                let dropped = tables.split_off(last.map_or(0, |it| it + 1));
                tables.shrink_to_fit();
                dropped
            });
            self.discard(dropped);
        }
    }

    /// Replaces the keys with this prefix by the shadow keys with it, in all databases of the served
    /// partitions, and removes the other shadow keys.
    pub fn promote_shadows(&mut self, prefix: &[u8]) {
        let (databases, seed) = (self.databases(), self.seed);
        // Where a key is during a sorting does not depend on its database, so that can go on.
        for slot in self.served_slots() {
            let overlap = Overlap::of(&self.partitions[slot].name, prefix);
            if overlap == Overlap::None {
                continue;
            }
            let take = |table: &mut Table| overlap.take(table, prefix, seed);
            let replaced = self.update(slot, |partition| {
                partition.note_all();
                let used = databases.min(partition.tables.len());
                let (visible, shadows) = partition.tables.split_at_mut(used);
                let replaced = visible.iter_mut().filter_map(take).collect();
                for (table, shadow) in visible.iter_mut().zip(shadows) {
                    if let Some(restored) = take(shadow) {
                        table.absorb(restored);
                    }
                }
                replaced
            });
            self.discard(replaced);
        }
        self.drop_shadows();
        // Existing keys have new stamps, but a restored key may be gone again before EXEC.
        self.forget_absences();
        self.taps.note_partition(prefix);
        self.awaited.note_all();
    }

    /// Frozen partitions are left out: their destination may have accepted them as they are.
    fn served_slots(&self) -> Vec<usize> {
        let is_served = |slot: &usize| self.partitions[*slot].visibility == Visibility::Served;
        self.visible_slots().filter(is_served).collect()
    }

    fn discard(&mut self, tables: Vec<Table>) {
        let filled = tables.into_iter().filter(|table| !table.is_empty());
        self.garbage.extend(filled.map(Garbage::Table));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stage(keyspace: &mut Keyspace, key: &str, expiry: Expiry) {
        keyspace.set_shadow(1, key.as_bytes(), NewValue::from_bytes(b"new"), expiry, 0);
    }

    #[test]
    fn a_shadow_key_is_hidden_outlives_a_flush_and_expires_only_when_it_is_visible() {
        let mut keyspace = Keyspace::new(2, 7);
        let tap = keyspace.tap(vec![Box::default()]);
        stage(&mut keyspace, "a", Expiry::At(5));
        keyspace.clear(1);
        keyspace.check_invariants();
        assert_eq!((keyspace.len(), keyspace.shadow_len()), (0, 1));
        assert_eq!(keyspace.next_expiry_ms(), None);
        assert_eq!(keyspace.empty_partitions().count(), 0);
        assert!(keyspace.freeze().visible.is_empty());
        assert_eq!(keyspace.take_tapped(&tap, 9), Some(Default::default()));

        keyspace.promote_shadows(b"");
        keyspace.check_invariants();
        assert!(keyspace.take_tapped(&tap, 9).unwrap().restart);
        assert_eq!(keyspace.remove_expired(9, 9, &|_| false, |_, _| {}), 1);
    }

    #[test]
    fn shadow_keys_stay_hidden_when_databases_are_added() {
        let mut keyspace = Keyspace::new(2, 7);
        stage(&mut keyspace, "a", Expiry::At(5));
        keyspace.count_swap(0, 1);
        assert_eq!(keyspace.len_of(9), 0);
        keyspace.raise_databases(10);
        keyspace.raise_databases(3);
        keyspace.check_invariants();
        assert_eq!(
            (keyspace.databases(), keyspace.len(), keyspace.shadow_len()),
            (10, 0, 1)
        );
        assert!(Keyspace::new(10, 7).restore_swaps(&keyspace.encode_swaps()));

        keyspace.promote_shadows(b"");
        assert_eq!((keyspace.len_of(1), keyspace.len()), (1, 1));
    }

    #[test]
    fn a_prefix_is_replaced_above_and_below_it_in_the_middle_of_a_sorting() {
        let mut keyspace = Keyspace::new(2, 7);
        for prefix in ["a:", "a:b:", "z:"] {
            for at in 0..300 {
                let (key, old) = (format!("{prefix}old{at}"), NewValue::from_bytes(b"old"));
                keyspace.set(at % 2, key.as_bytes(), old, Expiry::None, 0);
                stage(&mut keyspace, &format!("{prefix}new{at}"), Expiry::None);
            }
        }
        keyspace.split_partitions(&[(b"a:b:".to_vec(), Vec::new())], 0);
        keyspace.sort(900);
        assert!(keyspace.is_sorting());
        assert_eq!(keyspace.shadow_len_with(b"a:"), 600);

        keyspace.promote_shadows(b"a:");
        keyspace.check_invariants();
        assert_eq!((keyspace.len(), keyspace.shadow_len()), (900, 0));
        for entry in keyspace.iter(0).chain(keyspace.iter(1)) {
            let key = String::from_utf8_lossy(entry.key());
            assert_eq!(key.starts_with("a:"), key.contains("new"), "{key}");
        }
    }

    #[test]
    fn dropping_returns_the_memory_restarts_a_handoff_and_spares_a_frozen_partition() {
        let mut keyspace = Keyspace::new(2, 7);
        keyspace.add_partition(b"f:", Visibility::Served);
        stage(&mut keyspace, "f:a", Expiry::None);
        keyspace.show_partition(b"f:", Visibility::Frozen);
        let before = keyspace.memory_bytes();
        keyspace.track_changes(b"");
        stage(&mut keyspace, "a", Expiry::None);
        assert_eq!(keyspace.take_changes(b"", 9).unwrap().keys.len(), 1);

        keyspace.drop_shadows();
        keyspace.check_invariants();
        assert_eq!(
            (keyspace.memory_bytes(), keyspace.shadow_len()),
            (before, 1)
        );
        assert!(keyspace.take_changes(b"", 9).unwrap().restart);
    }
}
