//! Sorting: how keys get into the partitions of new prefixes and ranges, a few thousand in each
//! step of the log.
//!
//! A new partition begins *unsorted*: its keys are still in the one that it was split from. A
//! *pass* goes over all positions of the hash order, and brings the keys there to their partitions.
//! A partition that is created during a pass waits for the next.
//!
//! Invariant: a key of an unsorted partition is in that partition if the partition is part of the
//! present pass and the key's position is behind it; otherwise it is where a key of the source
//! would be. So the place of a key follows from the replicated state, and not from how tables grew.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Keyspace;
use crate::codec::{DecodeError, Reader, put_bytes, put_varint};
use crate::table::POSITION_END;
use crate::{Entry, Garbage, Table, Visibility};

/// Number of keys that one step looks at, which takes about a millisecond.
pub const SORT_STEP_KEYS: usize = 4096;

/// The partitions that do not have their keys yet, and the progress of the pass.
#[derive(Default)]
pub(super) struct Sorting {
    unsorted: BTreeMap<u32, Unsorted>,
    /// The sources of all unsorted partitions.
    split_from: BTreeSet<u32>,
    position: u64,
}

#[derive(Clone, Copy)]
struct Unsorted {
    source: u32,
    is_in_pass: bool,
}

impl Sorting {
    /// The partition that holds a key which belongs to `slot`.
    #[inline]
    pub(super) fn holder(&self, mut slot: u32, position: impl Fn() -> u64) -> u32 {
        while let Some(unsorted) = self.unsorted.get(&slot)
            && !(unsorted.is_in_pass && position() < self.position)
        {
            slot = unsorted.source;
        }
        slot
    }

    fn involves(&self, slot: u32) -> bool {
        self.unsorted.contains_key(&slot) || self.split_from.contains(&slot)
    }

    /// The partitions from which the present pass takes keys.
    fn sources(&self) -> BTreeSet<u32> {
        let in_pass = self.unsorted.iter().filter(|(_, it)| it.is_in_pass);
        in_pass
            .map(|(slot, _)| self.holder(*slot, || POSITION_END))
            .collect()
    }
}

impl Keyspace {
    /// The name of the partition from which one for this prefix or range would be split.
    #[must_use]
    pub fn partition_above<'k>(&self, name: &'k [u8]) -> Option<&'k [u8]> {
        self.above(name).map(|(above, _)| above)
    }

    /// Creates partitions, each given with the one that has its keys now. Up to `at_once` keys are
    /// looked at in this step; if there are more, [`Keyspace::sort`] has to follow.
    pub fn split_partitions(&mut self, splits: &[(Vec<u8>, Vec<u8>)], at_once: usize) {
        let slots = splits.iter().map(|(_, source)| self.slot_of(source) as u32);
        let sources = BTreeSet::from_iter(slots);
        let is_at_once = self.len_in(&sources) <= at_once
            && !sources.iter().any(|it| self.sorting.involves(*it));
        for (name, source) in splits {
            self.add_partition(name, Visibility::Served);
            let (slot, source) = (self.slot_of(name), self.slot_of(source));
            self.partitions[slot].arrival = self.partitions[source].arrival;
            self.partitions[source].note_all();
            if !is_at_once {
                let unsorted = Unsorted {
                    source: source as u32,
                    is_in_pass: self.sorting.position == 0,
                };
                self.sorting.unsorted.insert(slot as u32, unsorted);
                self.sorting.split_from.insert(unsorted.source);
            }
        }
        for source in sources.into_iter().filter(|_| is_at_once) {
            self.sort_out(source as usize, 0..POSITION_END);
        }
    }

    /// Whether any partition waits for its keys.
    #[must_use]
    pub fn is_sorting(&self) -> bool {
        !self.sorting.unsorted.is_empty()
    }

    /// Whether a partition lacks keys of its own, or has those of another one.
    #[must_use]
    pub fn is_being_sorted(&self, prefix: &[u8]) -> bool {
        let slot = self.find_partition(prefix);
        slot.is_some_and(|slot| self.sorting.involves(slot as u32))
    }

    /// Whether some keys of a partition are still in the one that it was split from.
    #[must_use]
    pub fn lacks_keys_of(&self, prefix: &[u8]) -> bool {
        self.find_partition(prefix)
            .is_some_and(|slot| self.is_unsorted(slot))
    }

    /// Visits about `keys` keys of a partition from a position on: the same ones on every replica, in
    /// any order. Returns the next position, unless that is the end.
    pub fn visit_partition(
        &self,
        prefix: &[u8],
        from: u64,
        keys: usize,
        mut visit: impl FnMut(&[u8]),
    ) -> Option<u64> {
        let left = u128::from(POSITION_END.checked_sub(from).filter(|it| *it > 0)?);
        let width =
            u128::from(POSITION_END) * keys as u128 / self.partition_len(prefix).max(1) as u128;
        let until = from + width.clamp(1, left) as u64;
        for table in self.partition_tables(prefix) {
            table.visit_positions(from..until, |_, entry| visit(entry.key()));
        }
        (until < POSITION_END).then_some(until)
    }

    /// Continues the pass over about `keys` keys.
    pub fn sort(&mut self, keys: usize) {
        if !self.is_sorting() {
            return;
        }
        let (sources, from) = (self.sorting.sources(), self.sorting.position);
        // The keys are evenly distributed, though those behind the pass may have gone.
        let left = u128::from(POSITION_END - from);
        let width = left * keys as u128 / self.len_in(&sources).max(1) as u128;
        let all = self.len() + self.shadow_len();
        let least = u128::from(POSITION_END) * keys as u128 / all.max(1) as u128;
        let until = from + width.max(least).clamp(1, left) as u64;
        self.sorting.position = until;
        for source in sources {
            self.sort_out(source as usize, from..until);
        }
        if until == POSITION_END {
            let Sorting {
                unsorted,
                split_from,
                position,
            } = &mut self.sorting;
            unsorted.retain(|_, it| !std::mem::replace(&mut it.is_in_pass, true));
            *split_from = unsorted.values().map(|it| it.source).collect();
            *position = 0;
        }
    }

    /// Sorts everything at once if this partition is concerned, before it changes as a whole.
    /// Handoffs wait instead, so this is rare.
    pub fn finish_sorting_of(&mut self, prefix: &[u8]) {
        while self.is_being_sorted(prefix) {
            self.sort(usize::MAX);
        }
    }

    /// Encodes what a checkpoint needs to know of the partitions beyond their names; nothing if all
    /// are sorted, and none has arrived.
    #[must_use]
    pub fn encode_partitions(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (name, slot) in self.visible() {
            let arrival = self.partitions[*slot as usize].arrival;
            let unsorted = self.sorting.unsorted.get(slot);
            if arrival == 0 && unsorted.is_none() {
                continue;
            }
            if out.is_empty() {
                put_varint(&mut out, self.sorting.position);
            }
            put_bytes(&mut out, name);
            out.extend_from_slice(&arrival.to_le_bytes());
            out.push(unsorted.map_or(0, |it| 1 + u8::from(it.is_in_pass)));
            if let Some(unsorted) = unsorted {
                put_bytes(&mut out, &self.partitions[unsorted.source as usize].name);
            }
        }
        out
    }

    /// Restores the output of [`Keyspace::encode_partitions`], before any key.
    ///
    /// # Errors
    /// The bytes are anything else, or name a partition that does not exist.
    pub fn restore_partitions(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        let mut reader = Reader::new(bytes);
        let malformed = DecodeError::Malformed(0);
        let position = Some(reader.varint()?).filter(|it| *it < POSITION_END);
        self.sorting.position = position.ok_or(malformed)?;
        while !reader.is_done() {
            let slot = self.find_partition(reader.string()?).ok_or(malformed)?;
            self.partitions[slot].arrival = u32::from_le_bytes(reader.array()?);
            if let [kind @ (1 | 2)] = reader.array()? {
                let source = self.find_partition(reader.string()?).ok_or(malformed)? as u32;
                // In a circle, the search for a key would never end.
                if self.sorting.holder(source, || POSITION_END) == slot as u32 {
                    return Err(malformed);
                }
                let is_in_pass = kind == 2;
                let unsorted = Unsorted { source, is_in_pass };
                self.sorting.split_from.insert(source);
                if self
                    .sorting
                    .unsorted
                    .insert(slot as u32, unsorted)
                    .is_some()
                {
                    return Err(malformed);
                }
            }
        }
        Ok(())
    }

    pub(super) fn is_unsorted(&self, slot: usize) -> bool {
        self.sorting.unsorted.contains_key(&(slot as u32))
    }

    /// Adds the partitions that may hold keys of these.
    pub(crate) fn add_unsorted_sources(&self, slots: &mut Vec<u32>) {
        if self.is_sorting() {
            slots.extend(&self.sorting.split_from);
            slots.sort_unstable();
            slots.dedup();
        }
    }

    fn len_in(&self, slots: &BTreeSet<u32>) -> usize {
        let partitions = slots.iter().map(|slot| &self.partitions[*slot as usize]);
        partitions.flat_map(|it| &it.tables).map(Table::len).sum()
    }

    /// Moves those keys of a partition, at these positions, that belong into another one.
    fn sort_out(&mut self, source: usize, positions: Range<u64>) {
        for database in 0..self.partitions[source].tables.len() {
            let mut strays: Vec<(usize, Entry)> = Vec::new();
            let table = &self.partitions[source].tables[database];
            table.visit_positions(positions.clone(), |_, entry| {
                let slot = self.find_slot(entry.key()).filter(|slot| *slot != source);
                strays.extend(slot.map(|slot| (slot, entry.into_owned())));
            });
            let has_strays = !strays.is_empty();
            for (slot, entry) in strays {
                self.change_key(source, database, entry.key(), |table| {
                    drop(table.remove(entry.key()))
                });
                self.add_tables(slot, database);
                self.change_key(slot, database, entry.key(), |table| {
                    table.adopt(entry.clone())
                });
            }
            if has_strays && self.partitions[source].tables[database].is_empty() {
                // It would keep all its segments.
                let empty = Table::new(self.seed);
                let old = self.change_table(source, database, |it| std::mem::replace(it, empty));
                self.garbage.push(Garbage::Table(old));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Expiry, NewValue, SlotRange};

    const KEYS: usize = 3000;

    fn key(number: usize) -> Vec<u8> {
        format!("{}{number}", ["a:", "a:b:", "c:"][number % 3]).into_bytes()
    }

    fn filled() -> Keyspace {
        let mut keyspace = Keyspace::new(2, 7);
        for number in 0..KEYS {
            keyspace.set(number % 2, &key(number), NewValue::Int(1), Expiry::At(9), 0);
        }
        keyspace
    }

    fn split(keyspace: &mut Keyspace, names: impl IntoIterator<Item = Vec<u8>>) {
        let with_source = |name: Vec<u8>| {
            let source = keyspace.partition_above(&name).unwrap().to_vec();
            (name, source)
        };
        let splits = Vec::from_iter(names.into_iter().map(with_source));
        keyspace.split_partitions(&splits, 100);
    }

    /// Checks that every key is found, listed once, and restored to the same partition.
    fn check(keyspace: &Keyspace) {
        keyspace.check_invariants();
        let mut copy = Keyspace::without_partitions(2, 7);
        for (name, visibility) in keyspace.partitions() {
            copy.add_partition(name, visibility);
        }
        if keyspace.is_sorting() {
            copy.restore_partitions(&keyspace.encode_partitions())
                .unwrap();
        }
        for number in 0..KEYS {
            assert!(keyspace.entry(number % 2, &key(number)).is_some());
            copy.set(number % 2, &key(number), NewValue::Int(1), Expiry::None, 0);
        }
        for name in keyspace.partitions().into_keys() {
            assert_eq!(copy.partition_len(name), keyspace.partition_len(name));
        }
        let (mut listed, mut cursor) = (0, None);
        while cursor != Some(0) {
            cursor = Some(keyspace.scan(0, cursor.unwrap_or(0), 200, b"a:b:", |_| listed += 1));
        }
        assert_eq!(listed, KEYS / 6);
    }

    #[test]
    fn keys_are_found_at_every_step_of_passes_that_overlap() {
        let mut keyspace = filled();
        split(&mut keyspace, [b"a:".to_vec()]);
        assert_eq!(keyspace.partition_len(b"a:"), 0, "no table was walked");
        keyspace.sort(500);
        assert!((200..450).contains(&keyspace.partition_len(b"a:")));
        split(&mut keyspace, [b"a:b:".to_vec()]);
        split(&mut keyspace, SlotRange::all().map(|it| it.name(b"")));
        while keyspace.is_sorting() {
            check(&keyspace);
            keyspace.sort(700);
        }
        check(&keyspace);
        let lens = [&b""[..], b"a:", b"a:b:"].map(|it| keyspace.partition_len(it));
        assert_eq!(lens, [0, KEYS / 3, KEYS / 3]);
    }

    #[test]
    fn a_partition_that_changes_as_a_whole_gets_its_keys_first() {
        let mut keyspace = filled();
        split(&mut keyspace, [b"a:".to_vec(), b"c:".to_vec()]);
        keyspace.sort(500);
        keyspace.show_partition(b"a:", Visibility::Frozen);
        assert_eq!(keyspace.partition_len(b"a:"), 2 * KEYS / 3);
        check(&keyspace);
    }

    #[test]
    fn an_arrival_changes_only_the_absent_keys_of_its_partition() {
        let mut keyspace = filled();
        let states = |it: &Keyspace| [b"a:x", b"b:x"].map(|key| it.watch_state(0, key, 0));
        let before = states(&keyspace);
        split(&mut keyspace, [b"a:".to_vec()]);
        assert_eq!(states(&keyspace), before);
        keyspace.finish_sorting_of(b"a:");
        keyspace.note_arrival(b"a:");
        assert_ne!(states(&keyspace)[0], before[0]);
        assert_eq!(states(&keyspace)[1], before[1]);
        keyspace.merge_partition(b"a:");
        assert_ne!(states(&keyspace)[0], before[0]);
    }
}
