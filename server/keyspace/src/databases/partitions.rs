//! Creation, removal and transfer of partitions. Each of these changes is a step of the log, and
//! costs no more than iterating over the keys that move to another partition.
//!
//! The caller (the group's authority) knows which partitions must exist. A missing partition is a
//! bug and panics.

use std::collections::BTreeMap;

use super::Keyspace;
use crate::partition::{Partition, Tracked};
use crate::slot_range::prefix_of;
use crate::{
    Changes, Entry, Expiry, Garbage, NewValue, RelocationKind, SlotRange, Stamp, Table, Visibility,
};

impl Keyspace {
    /// Adds an empty partition.
    pub fn add_partition(&mut self, prefix: &[u8], visibility: Visibility) {
        let shown = prefix.escape_ascii();
        assert!(!self.has_partition(prefix), "a second partition '{shown}'");
        let partition = Partition::new(prefix, visibility);
        let slot = match self.vacant.pop() {
            Some(slot) => {
                self.partitions[slot as usize] = partition;
                slot
            }
            None => {
                self.partitions.push(partition);
                u32::try_from(self.partitions.len() - 1).expect("2^32 partitions exceed memory")
            }
        };
        self.name(prefix, slot, visibility);
        self.list(slot as usize);
    }

    /// Moves the keys with this prefix into a partition of their own, in one step, as logs below
    /// level 7 do.
    pub fn split_partition(&mut self, prefix: &[u8]) {
        let (_, &parent) = self.index.longest(prefix).expect("a parent is served here");
        let parent = parent as usize;
        self.add_partition(prefix, Visibility::Served);
        let tables = self.update(parent, |partition| {
            partition.note_all();
            let tables = partition.tables.iter_mut();
            tables
                .map(|table| table.extract(prefix))
                .collect::<Vec<_>>()
        });
        let seed = self.seed;
        let used = tables
            .iter()
            .rposition(Option::is_some)
            .map_or(0, |last| last + 1);
        let tables = tables.into_iter().take(used);
        self.update(self.slot_of(prefix), |partition| {
            let tables = tables.map(|table| table.unwrap_or_else(|| Table::new(seed)));
            partition.tables = tables.collect();
        });
    }

    /// Removes a partition by merging its keys into the one above it.
    pub fn merge_partition(&mut self, prefix: &[u8]) {
        let above = self.above(prefix).expect("a parent is served here").0;
        self.merge_partition_into(prefix, above);
    }

    /// Removes a partition by merging its keys into another one.
    pub fn merge_partition_into(&mut self, prefix: &[u8], into: &[u8]) {
        let parent = self.slot_of(into);
        if self.is_unsorted(parent) {
            self.finish_sorting_of(into);
        }
        self.ledger.note_merge(self.slot_of(prefix), parent);
        let partition = self.take_partition(prefix);
        if partition.arrival != self.partitions[parent].arrival {
            self.note_arrival(into);
        }
        let seed = self.seed;
        self.update(parent, |parent| {
            parent.note_all();
            let missing = partition.tables.len().saturating_sub(parent.tables.len());
            parent.tables.extend((0..missing).map(|_| Table::new(seed)));
            for (table, from) in parent.tables.iter_mut().zip(partition.tables) {
                table.absorb(from);
            }
        });
    }

    /// Drops a partition with all its keys.
    pub fn drop_partition(&mut self, prefix: &[u8]) {
        let partition = self.take_partition(prefix);
        if partition.is_visible() {
            self.taps.note_partition(prefix);
        }
        let tables = partition
            .tables
            .into_iter()
            .filter(|table| !table.is_empty());
        self.garbage.extend(tables.map(Garbage::Table));
    }

    /// Drops the copies of these keys in a frozen partition above, before a partition of their own
    /// becomes visible.
    ///
    /// After a prefix has moved to another group, that group may delegate a part of it, and that
    /// part may come here before the prefix is dropped here. The keys of that part in the old
    /// partition are outdated: a checkpoint, which does not name partitions, would mix them with
    /// the ones received.
    pub fn drop_old_copies(&mut self, prefix: &[u8]) {
        let Some((_, &above)) = self.above(prefix) else {
            return;
        };
        let above = above as usize;
        if self.partitions[above].visibility != Visibility::Frozen {
            return;
        }
        let old: Vec<Table> = self.update(above, |partition| {
            let tables = partition.tables.iter_mut();
            tables.filter_map(|table| table.extract(prefix)).collect()
        });
        self.garbage.extend(old.into_iter().map(Garbage::Table));
    }

    /// Changes the visibility of a partition. If its keys were elsewhere, the caller has to tell
    /// WATCH ([`Keyspace::note_arrival`]).
    pub fn show_partition(&mut self, prefix: &[u8], visibility: Visibility) {
        self.finish_sorting_of(prefix);
        let slot = self.slot_of(prefix);
        let before = self.partitions[slot].visibility;
        if visibility != Visibility::Served {
            self.book_departure(slot);
        }
        self.update(slot, |partition| partition.visibility = visibility);
        match before {
            Visibility::Staged => self
                .ledger
                .note_arrival(prefix, slot, RelocationKind::Arrived),
            Visibility::Frozen => self
                .ledger
                .note_arrival(prefix, slot, RelocationKind::Returned),
            Visibility::Served => {}
        }
        self.unname(prefix, slot as u32);
        self.name(prefix, slot as u32, visibility);
    }

    /// Returns the partitions, by prefix.
    #[must_use]
    pub fn partitions(&self) -> BTreeMap<&[u8], Visibility> {
        let staged = self.staged.iter().map(|(prefix, slot)| (&**prefix, slot));
        let partitions = self.visible().chain(staged);
        partitions
            .map(|(prefix, &slot)| (prefix, self.partitions[slot as usize].visibility))
            .collect()
    }

    /// Whether there is a partition for exactly this prefix.
    #[must_use]
    pub fn has_partition(&self, prefix: &[u8]) -> bool {
        self.find_partition(prefix).is_some()
    }

    /// Returns the tables of a partition by database, up to the last one ever used.
    pub fn partition_tables(&self, prefix: &[u8]) -> &[Table] {
        self.find_partition(prefix)
            .map_or(&[], |slot| &self.partitions[slot].tables)
    }

    /// Returns the number of keys of a partition in all databases and their shadows.
    #[must_use]
    pub fn partition_len(&self, prefix: &[u8]) -> usize {
        self.partition_tables(prefix).iter().map(Table::len).sum()
    }

    /// Returns the size of a partition in bytes: its memory, and its values that are only on disk.
    #[must_use]
    pub fn partition_bytes(&self, prefix: &[u8]) -> usize {
        let tables = self.partition_tables(prefix).iter();
        tables
            .map(|it| it.memory_bytes() + it.cold_totals().1 as usize)
            .sum()
    }

    /// Returns the entry of a key in a partition of any visibility, expired or not.
    #[must_use]
    pub fn partition_entry(&self, prefix: &[u8], database: usize, key: &[u8]) -> Option<&Entry> {
        self.partition_tables(prefix).get(database)?.get(key)
    }

    /// Starts to track the changed keys of a partition; false if there is no such partition.
    pub fn track_changes(&self, prefix: &[u8]) -> bool {
        self.track(prefix, Tracked::default())
    }

    /// The same for a keyspace with one partition, without a limit on the number of keys.
    pub fn track_all_changes(&self) {
        self.track(b"", Tracked::unbounded());
    }

    fn track(&self, prefix: &[u8], tracked: Tracked) -> bool {
        let slot = self.find_partition(prefix);
        slot.map(|slot| self.partitions[slot].track(tracked))
            .is_some()
    }

    /// Stops tracking changes.
    pub fn untrack_changes(&self, prefix: &[u8]) {
        if let Some(slot) = self.find_partition(prefix) {
            self.partitions[slot].untrack();
        }
    }

    /// Removes and returns up to `max` of the changed keys. `None` if changes are not tracked,
    /// because the partition was removed or the state was replaced by a checkpoint.
    #[must_use]
    pub fn take_changes(&self, prefix: &[u8], max: usize) -> Option<Changes> {
        self.partitions[self.find_partition(prefix)?].take_changes(max)
    }

    /// Restores a key of a staged partition from a checkpoint, with its version; false if there is
    /// no such partition.
    #[must_use]
    pub fn restore_staged(
        &mut self,
        prefix: &[u8],
        (database, key): (usize, &[u8]),
        value: NewValue<'_>,
        expiry: Expiry,
        stamp: Stamp,
    ) -> bool {
        let Some(&slot) = self.staged.get(prefix) else {
            return false;
        };
        self.change_in(slot as usize, database, key, |table| {
            table.set(key, value, expiry, stamp)
        });
        true
    }

    /// Sets a key of a staged partition.
    pub fn stage(
        &mut self,
        prefix: &[u8],
        (database, key): (usize, &[u8]),
        value: NewValue<'_>,
        expiry: Expiry,
        access: u32,
    ) {
        let stamp = self.stamp(access);
        let slot = self.slot_of(prefix);
        self.change_in(slot, database, key, |table| {
            table.set(key, value, expiry, stamp)
        });
    }

    /// Removes a key from a staged partition; false if it did not exist.
    pub fn unstage(&mut self, prefix: &[u8], database: usize, key: &[u8]) -> bool {
        let slot = self.slot_of(prefix);
        let entry = self.change_present(slot, database, key, |table| table.remove(key));
        let Some(entry) = entry.flatten() else {
            return false;
        };
        self.awaited.note_change(database, key);
        if entry.is_heavy() {
            self.garbage.push(Garbage::Entry(entry));
        }
        true
    }

    /// The partition of the whole prefix that is next above a prefix or a range.
    pub(super) fn above<'k>(&self, name: &'k [u8]) -> Option<(&'k [u8], &u32)> {
        match prefix_of(name) {
            prefix if prefix.len() < name.len() => self.index.longest(prefix),
            prefix => self.index.parent(prefix),
        }
    }

    pub(super) fn slot_of(&self, prefix: &[u8]) -> usize {
        self.find_partition(prefix)
            .expect("the authority and the keyspace have the same prefixes")
    }

    fn take_partition(&mut self, prefix: &[u8]) -> Partition {
        self.finish_sorting_of(prefix);
        let slot = self.slot_of(prefix);
        let empty = Partition::new(b"", Visibility::Staged);
        let partition = self.update(slot, |partition| std::mem::replace(partition, empty));
        self.unname(prefix, slot as u32);
        self.vacant.push(slot as u32);
        partition
    }

    /// Changes a partition as a whole, and updates the totals.
    pub(super) fn update<R>(&mut self, slot: usize, change: impl FnOnce(&mut Partition) -> R) -> R {
        self.discount(slot);
        self.unbook(slot);
        self.unlist(slot);
        let result = change(&mut self.partitions[slot]);
        self.count(slot);
        self.begin_passes(slot, |_| true);
        self.list(slot);
        result
    }

    pub(super) fn find_partition(&self, prefix: &[u8]) -> Option<usize> {
        let slot = self.index.get(prefix).or_else(|| self.staged.get(prefix));
        let slot = slot.or_else(|| self.range_names.get(prefix));
        slot.map(|&slot| slot as usize)
    }

    fn name(&mut self, prefix: &[u8], slot: u32, visibility: Visibility) {
        if visibility == Visibility::Staged {
            self.staged.insert(prefix.into(), slot);
        } else if let Some((spread, range)) = SlotRange::parse(prefix) {
            self.range_names.insert(prefix.into(), slot);
            self.ranges.set(spread, range, Some(slot));
        } else {
            self.index.insert(prefix, slot);
        }
        self.set_shared(prefix, slot, visibility != Visibility::Staged);
        self.find_only();
    }

    fn unname(&mut self, prefix: &[u8], slot: u32) {
        self.set_shared(prefix, slot, false);
        self.index.remove(prefix);
        self.staged.remove(prefix);
        if let Some((spread, range)) = SlotRange::parse(prefix) {
            self.range_names.remove(prefix);
            self.ranges.set(spread, range, None);
        }
        self.find_only();
    }

    fn find_only(&mut self) {
        let first = self.visible_slots().next();
        self.only = first.filter(|_| self.index.len() + self.range_names.len() == 1);
    }
}

#[cfg(test)]
mod tests;
