//! The partitions that need upkeep: those with keys that expire, and those without keys.
//!
//! A group may have a million partitions, and looks for such work several times a second. So both
//! kinds are listed as the tables change.
//!
//! Invariant: only served partitions are listed, each by the earliest expiry in its tables.

use std::collections::{BTreeMap, BTreeSet};

use super::Keyspace;
use crate::partition::{NEVER, Partition, Visibility};
use crate::slot_range::SlotRange;
use crate::table::Table;

/// The lists, with the slots of partitions.
#[derive(Default)]
pub(super) struct Upkeep {
    due: BTreeSet<(i64, u32)>,
    /// With the write counter at the time when each became empty.
    empty: BTreeMap<u32, u32>,
}

impl Keyspace {
    /// Returns when the next key or field expires, considering only those that can be removed then.
    #[must_use]
    pub fn next_expiry_ms(&self) -> Option<i64> {
        self.upkeep.due.first().map(|(at_ms, _)| *at_ms)
    }

    /// Returns the served partitions without keys, each with a number that stays the same for as
    /// long as it stays empty. Order and numbers differ between replicas.
    pub fn empty_partitions(&self) -> impl Iterator<Item = (&[u8], u32)> {
        let empty = self.upkeep.empty.iter();
        empty.map(|(slot, since)| (&*self.partitions[*slot as usize].name, *since))
    }

    /// Returns the partitions in which something has expired, in the same order on every replica.
    pub(super) fn due_slots(&self, now_ms: i64) -> Vec<usize> {
        let due = self.upkeep.due.range(..(now_ms, 0));
        let mut slots = Vec::from_iter(due.map(|(_, slot)| *slot as usize));
        slots.sort_by_cached_key(|slot| {
            let name = &*self.partitions[*slot].name;
            (SlotRange::parse(name).is_some(), name)
        });
        slots
    }

    /// Brings the lists up to date with a partition.
    pub(super) fn list(&mut self, slot: usize) {
        let databases = self.databases();
        let (partition, number) = (&mut self.partitions[slot], slot as u32);
        self.shares.note_size(number, partition);
        let (due_ms, is_empty) = needs_of(partition, databases);
        let listed_ms = std::mem::replace(&mut partition.due_ms, due_ms);
        if listed_ms != due_ms {
            self.upkeep.due.remove(&(listed_ms, number));
            (self.upkeep.due).extend((due_ms != NEVER).then_some((due_ms, number)));
        }
        if is_empty {
            self.upkeep.empty.entry(number).or_insert(self.version);
        } else {
            self.upkeep.empty.remove(&number);
        }
    }

    /// Takes a partition off the lists, before it changes as a whole.
    pub(super) fn unlist(&mut self, slot: usize) {
        let listed_ms = std::mem::replace(&mut self.partitions[slot].due_ms, NEVER);
        self.upkeep.due.remove(&(listed_ms, slot as u32));
        self.upkeep.empty.remove(&(slot as u32));
    }

    pub(super) fn check_lists(&self) {
        let needs = (0..).zip(
            self.partitions
                .iter()
                .map(|it| needs_of(it, self.databases())),
        );
        let due = needs.clone().map(|(slot, (due_ms, _))| (due_ms, slot));
        assert_eq!(self.upkeep.due, due.filter(|it| it.0 != NEVER).collect());
        let empty = needs.filter_map(|(slot, (_, is_empty))| is_empty.then_some(slot));
        assert!(empty.eq(self.upkeep.empty.keys().copied()));
    }
}

/// The time by which a partition is listed, and whether it is listed as empty.
fn needs_of(partition: &Partition, databases: usize) -> (i64, bool) {
    if partition.visibility != Visibility::Served {
        return (NEVER, false);
    }
    // Shadow keys do not expire, but they keep their partition in use.
    let tables = partition.tables.iter().take(databases);
    let times = tables.map(|table| {
        let of_keys = table.next_expiry_ms().unwrap_or(NEVER);
        of_keys.min(table.next_field_expiry_ms().unwrap_or(NEVER))
    });
    let is_empty = partition.tables.iter().all(Table::is_empty);
    (times.fold(NEVER, i64::min), is_empty)
}
