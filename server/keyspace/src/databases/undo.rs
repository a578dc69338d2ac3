//! Rollback of the changes made by a script, or by a transaction with scripts.
//!
//! While an undo is open, the keyspace records the original entry of each key when it is first
//! changed, and the table of each database that is cleared. Entries are shared, not copied, so
//! recording one costs a pointer; if a value of several elements is then changed, it is cloned as
//! it would be for a checkpoint. [`Keyspace::roll_back`] restores everything: values with their
//! versions, the write counter, the creation slots, the fencing counter, and the set of touched
//! awaited keys. So a replica after a rollback has the same state as one that never started, and it
//! does not matter on how many replicas a script needed a second attempt. Only the shape of a large
//! sorted set may differ ([`Keyspace::note_members`]).
//!
//! An undo is opened and closed within one request. Partitions do not change meanwhile. Undos nest:
//! only the innermost records, and it passes its records on if its changes are kept.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Keyspace;
use crate::same_bytes::same_bytes;
use crate::{
    Aggregate, Elements, Entry, Expiry, Garbage, KeyRename, NewValue, Object, RawString, SortedSet,
    SortedSetRef, Stamp, StringMut, Table,
};

/// Up to this many steps are searched for a key one by one, and their memory is used again.
const FEW_STEPS: usize = 16;
/// Maximum memory for keys that is used again.
const SPARE_KEY_BYTES: usize = 4096;
/// Maximum size of an entry that is copied instead of shared.
const COPIED_BYTES: usize = 512;
/// Maximum number of members whose scores are recorded for an edit, instead of the sorted set.
const FEW_MEMBERS: usize = 16;
/// If a value has shrunk by more, its old version is garbage.
const DROPPED_MAX_BYTES: u64 = 64 << 10;

/// Changes since the undo was opened, in order.
///
/// Invariant: since the last step for a whole database, `steps` has at most one entry of each key.
/// Those behind the first [`FEW_STEPS`] of them are in `touched`, by database.
#[derive(Default)]
pub(super) struct Undo {
    steps: Vec<Step>,
    /// The keys of the steps, one after the other.
    keys: Vec<u8>,
    /// Number of steps up to the last one for a whole database.
    settled: usize,
    touched: Vec<BTreeSet<Box<[u8]>>>,
    /// Old values of creation slots, in the order of their changes, until all slots were saved.
    creations: Vec<(usize, u32)>,
    /// Old values of all creation slots, saved when databases were first swapped.
    all_creations: Option<Box<[u32]>>,
    /// Old counts of swaps, saved at the same time.
    swaps: Option<Vec<u32>>,
    /// Old counts of unwatched edits, by slot.
    unwatched_edits: BTreeMap<usize, u32>,
    before: Counters,
    /// The undo that was open when this one began.
    outer: Option<Box<Undo>>,
    /// The last step undoes the next edit, whose entry therefore need not be recorded.
    covers_next_edit: bool,
}

/// Counters and lengths of lists when the undo was opened.
#[derive(Clone, Copy, Default)]
struct Counters {
    version: u32,
    fence: u64,
    /// Number of awaited keys that had been touched.
    awaited: usize,
    removals: usize,
}

enum Step {
    /// A key and its original entry.
    Key(usize, Range<usize>, Option<Entry>),
    /// An edit of a large value whose entry was not recorded.
    Overwritten {
        database: usize,
        key: Range<usize>,
        stamp: Stamp,
        part: OldPart,
    },
    /// A cleared table: the slot of its partition, its database, its content.
    Cleared(usize, usize, Box<Table>),
    /// Two databases that were swapped.
    Swapped(usize, usize),
    /// A rename, of which exports learn only if it is kept.
    Renamed(KeyRename),
}

/// What an edit replaces in a large value.
enum OldPart {
    /// Bytes of a string, with their position.
    Bytes(usize, Box<[u8]>),
    /// Members of a sorted set, with their scores unless they were absent.
    Scores(Vec<(Box<[u8]>, Option<f64>)>),
}

impl OldPart {
    /// Copies the scores of members, if they are few and short, and no edit of them empties the set.
    fn scores<'a>(
        set: SortedSetRef<'_>,
        members: impl Iterator<Item = (&'a [u8], Option<f64>)>,
    ) -> Option<Self> {
        let most = FEW_MEMBERS.min(set.len() / 2);
        let copies = members.enumerate().map(|(at, (member, score))| {
            (at < most && member.len() <= COPIED_BYTES).then(|| (Box::from(member), score))
        });
        copies.collect::<Option<Vec<_>>>().map(Self::Scores)
    }
}

impl Undo {
    /// Whether one of the first few steps has the entry of a key.
    fn has_early_entry(&self, database: usize, key: &[u8]) -> bool {
        let is_same = |step: &Step| match step {
            Step::Key(other, range, _) => {
                *other == database && same_bytes(&self.keys[range.clone()], key)
            }
            Step::Overwritten { .. } | Step::Cleared(..) | Step::Swapped(..) | Step::Renamed(_) => {
                false
            }
        };
        self.steps[self.settled..]
            .iter()
            .take(FEW_STEPS)
            .any(is_same)
    }

    fn touch(&mut self, database: usize, key: &[u8]) -> bool {
        if self.has_early_entry(database, key) {
            return false;
        }
        if self.steps.len() - self.settled < FEW_STEPS {
            return true;
        }
        if self.touched.len() <= database {
            self.touched.resize_with(database + 1, BTreeSet::new);
        }
        let touched = &mut self.touched[database];
        !touched.contains(key) && touched.insert(key.into())
    }

    fn store_key(&mut self, key: &[u8]) -> Range<usize> {
        self.keys.extend_from_slice(key);
        self.keys.len() - key.len()..self.keys.len()
    }

    fn note_key(&mut self, database: usize, key: &[u8], entry: Option<Entry>) {
        let range = self.store_key(key);
        self.steps.push(Step::Key(database, range, entry));
    }

    /// Takes over the records of an undo within this one, except those of keys that it has itself.
    #[cold]
    fn absorb(&mut self, inner: &mut Self) {
        for step in std::mem::take(&mut inner.steps) {
            match step {
                Step::Key(database, key, entry)
                    if self.touch(database, &inner.keys[key.clone()]) =>
                {
                    self.note_key(database, &inner.keys[key], entry);
                }
                known @ Step::Key(..) => inner.steps.push(known),
                Step::Overwritten { .. } => unreachable!("only the outermost undo records parts"),
                Step::Cleared(slot, database, table) => self.note_cleared(slot, database, *table),
                Step::Swapped(first, second) => self.note_swapped(first, second),
                Step::Renamed(rename) => self.note_rename(rename),
            }
        }
        inner.touched.clear();
        for (&slot, &before) in &inner.unwatched_edits {
            self.note_unwatched_edits(slot, before);
        }
        if let Some(before) = inner.swaps.take() {
            self.note_swap_counts(before);
        }
        if self.all_creations.is_none() {
            self.creations.append(&mut inner.creations);
            self.all_creations = inner.all_creations.take();
        }
    }

    pub(super) fn note_cleared(&mut self, slot: usize, database: usize, table: Table) {
        self.touched.clear();
        self.steps
            .push(Step::Cleared(slot, database, Box::new(table)));
        self.settled = self.steps.len();
    }

    /// Records the old value of a creation slot before a key is created.
    pub(super) fn note_creation(&mut self, slot: usize, before: u32) {
        if self.all_creations.is_none() {
            self.creations.push((slot, before));
        }
    }

    /// Records all creation slots before they change.
    pub(super) fn note_absences(&mut self, before: &[u32]) {
        if self.all_creations.is_none() {
            self.all_creations = Some(before.into());
        }
    }

    /// Records the counts of swaps before they change.
    pub(super) fn note_swap_counts(&mut self, before: Vec<u32>) {
        self.swaps.get_or_insert(before);
    }

    /// Records a count of unwatched edits before it changes.
    pub(super) fn note_unwatched_edits(&mut self, slot: usize, before: u32) {
        self.unwatched_edits.entry(slot).or_insert(before);
    }

    pub(super) fn note_rename(&mut self, rename: KeyRename) {
        self.steps.push(Step::Renamed(rename));
    }

    pub(super) fn note_swapped(&mut self, first: usize, second: usize) {
        self.touched.clear();
        self.steps.push(Step::Swapped(first, second));
        self.settled = self.steps.len();
    }
}

/// Returns an entry with the same content that later changes leave alone. A small one is copied:
/// if it were shared, the key would move to another block with each change, which is slower.
fn set_aside(entry: &Entry) -> Entry {
    if entry.memory_bytes() > COPIED_BYTES || entry.cold_value().is_some() {
        return entry.clone();
    }
    let (value, expires_at_ms) = (NewValue::Same(entry), entry.expires_at_ms());
    Entry::new(entry.key(), value, expires_at_ms, entry.stamp())
}

/// Returns a large sorted set in the hot form.
fn hot_set(object: &Object) -> Option<SortedSetRef<'_>> {
    match object {
        Object::SortedSet(set) if set.is_hot() => Some(set.view()),
        _ => None,
    }
}

impl Keyspace {
    /// Starts to record changes, until [`Keyspace::keep_changes`] or [`Keyspace::roll_back`].
    pub fn begin_undo(&mut self) {
        let before = Counters {
            version: self.version,
            fence: self.fence,
            awaited: self.awaited.touched_len(),
            removals: self.removals.len(),
        };
        let mut undo = self.spare_undo.take().unwrap_or_default();
        (undo.before, undo.outer) = (before, self.undo.take());
        undo.covers_next_edit = false;
        self.undo = Some(undo);
    }

    /// Keeps the changes since [`Keyspace::begin_undo`].
    pub fn keep_changes(&mut self) {
        let Some(mut undo) = self.undo.take() else {
            return;
        };
        debug_assert!(!undo.covers_next_edit, "an announced edit was not made");
        let is_small = undo.steps.len().max(undo.creations.len()) <= FEW_STEPS
            && undo.keys.len() <= SPARE_KEY_BYTES;
        if let Some(mut outer) = undo.outer.take() {
            outer.absorb(&mut undo);
            self.undo = Some(outer);
        }
        for step in undo.steps.drain(..) {
            match step {
                Step::Key(database, _, Some(entry))
                    if entry.is_heavy() && self.has_shrunk(database, &entry) =>
                {
                    self.garbage.push(Garbage::Entry(entry));
                }
                Step::Cleared(_, _, table) => self.garbage.push(Garbage::Table(*table)),
                Step::Renamed(rename) => self.publish_rename(&rename),
                Step::Key(..) | Step::Overwritten { .. } | Step::Swapped(..) => {}
            }
        }
        if is_small {
            undo.keys.clear();
            undo.creations.clear();
            undo.unwatched_edits.clear();
            (undo.settled, undo.all_creations, undo.swaps) = (0, None, None);
            self.spare_undo = Some(undo);
        }
    }

    /// Whether the key has lost much of its old value. Otherwise that is cheap to drop: an edit has
    /// left it only the pieces that were copied, and a replacement has made it garbage already.
    fn has_shrunk(&self, database: usize, old: &Entry) -> bool {
        self.entry(database, old.key())
            .is_none_or(|new| new.booked_bytes() + DROPPED_MAX_BYTES < old.booked_bytes())
    }

    /// Restores the state at [`Keyspace::begin_undo`].
    pub fn roll_back(&mut self) {
        let Some(mut undo) = self.undo.take() else {
            return;
        };
        for step in std::mem::take(&mut undo.steps).into_iter().rev() {
            match step {
                Step::Key(database, key, entry) => {
                    self.put_back(database, &undo.keys[key], entry.as_ref())
                }
                Step::Overwritten {
                    database,
                    key,
                    stamp,
                    part,
                } => {
                    let key = &undo.keys[key];
                    let entry = self.with_part(database, key, stamp, part);
                    self.put_back(
                        database,
                        key,
                        Some(&entry.expect("later steps were undone")),
                    );
                }
                Step::Cleared(slot, database, table) => {
                    self.partitions[slot].note_all();
                    let filled =
                        self.change_table(slot, database, |held| std::mem::replace(held, *table));
                    self.garbage.push(Garbage::Table(filled));
                    self.rebook(slot);
                }
                Step::Swapped(first, second) => self.swap(first, second),
                Step::Renamed(_) => {}
            }
        }
        // This comes last, because the steps above have changed the counters as well.
        self.undo = undo.outer.take();
        self.put_counters_back(*undo);
    }

    fn put_counters_back(&mut self, undo: Undo) {
        if let Some(creations) = undo.all_creations {
            self.creations.copy_from_slice(&creations);
        }
        for (slot, version) in undo.creations.into_iter().rev() {
            self.creations[slot] = version;
        }
        if let Some(swaps) = undo.swaps {
            self.swaps = swaps;
        }
        for (slot, edits) in undo.unwatched_edits {
            self.unwatched_edits[slot] = edits;
        }
        self.version = undo.before.version;
        self.fence = undo.before.fence;
        self.awaited.forget_touched(undo.before.awaited);
        self.removals.truncate(undo.before.removals);
    }

    /// Records the current entry of `key`, unless it was recorded since the undo was opened.
    #[cold]
    pub(super) fn remember(&mut self, slot: usize, database: usize, key: &[u8]) {
        let Some(undo) = &mut self.undo else {
            return;
        };
        if !std::mem::take(&mut undo.covers_next_edit) && undo.touch(database, key) {
            let table = self.partitions[slot].tables.get(database);
            let entry = table.and_then(|table| table.get(key)).map(set_aside);
            undo.note_key(database, key, entry);
        }
    }

    /// Runs one edit of a string that writes only within `range`. An open undo then records just
    /// these bytes if it can, because sharing the string would make the edit copy a chunk.
    #[inline]
    pub fn overwriting<R>(
        &mut self,
        database: usize,
        key: &[u8],
        range: Range<usize>,
        edit: impl FnOnce(&mut Self) -> R,
    ) -> R {
        if self.undo.is_some() && range.len() <= COPIED_BYTES {
            self.note_part(database, key, |object| {
                let string = object.view().as_string()?;
                (matches!(string, RawString::Chunked(_)) && range.end <= string.len())
                    .then(|| OldPart::Bytes(range.start, string.window(range).into()))
            });
        }
        edit(self)
    }

    /// Announces that the next change is an edit of only these members of the sorted set at `key`.
    /// An open undo then records just their scores if it can, because sharing the set would make
    /// the edit copy hundreds of counted pointers.
    ///
    /// A rollback does not restore the shape of the set then, which replies show below level 8.
    pub fn note_members<'a>(
        &mut self,
        database: usize,
        key: &[u8],
        members: impl Iterator<Item = &'a [u8]>,
    ) {
        self.note_part(database, key, |object| {
            let set = hot_set(object)?;
            OldPart::scores(set, members.map(|member| (member, set.score(member))))
        });
    }

    /// Like [`Keyspace::note_members`], for the members with these ranks.
    pub fn note_ranks(
        &mut self,
        database: usize,
        key: &[u8],
        ranks: impl FnOnce(SortedSetRef<'_>) -> Range<usize>,
    ) {
        self.note_part(database, key, |object| {
            let set = hot_set(object)?;
            let members = set.walk(ranks(set), false);
            OldPart::scores(set, members.map(|(member, score)| (member, Some(score))))
        });
    }

    /// Records the part of a value that the next edit replaces, if possible.
    #[inline(never)]
    fn note_part(
        &mut self,
        database: usize,
        key: &[u8],
        part_of: impl FnOnce(&Object) -> Option<OldPart>,
    ) -> Option<()> {
        let undo = self.undo.as_ref()?;
        // After a recorded entry, later changes of the key would not be undone before this step.
        if undo.outer.is_some()
            || undo.steps.len() >= FEW_STEPS
            || undo.has_early_entry(database, key)
        {
            return None;
        }
        let entry = self.table_of(database, key)?.get(key)?;
        let (stamp, part) = (entry.stamp(), part_of(entry.separate_object()?)?);
        let undo = self.undo.as_mut()?;
        let key = undo.store_key(key);
        undo.steps.push(Step::Overwritten {
            database,
            key,
            stamp,
            part,
        });
        undo.covers_next_edit = true;
        Some(())
    }

    /// A copy of an entry, with a part of its value put back.
    fn with_part(&self, database: usize, key: &[u8], stamp: Stamp, part: OldPart) -> Option<Entry> {
        let entry = self.table_of(database, key)?.get(key)?;
        let mut object;
        match part {
            OldPart::Bytes(at, bytes) => {
                object = entry.to_edited_string()?;
                StringMut::of(&mut object)?.write(at, &bytes);
            }
            OldPart::Scores(scores) => {
                object = entry.separate_object()?.clone();
                let set = SortedSet::of_mut(&mut object)?;
                for (member, score) in scores {
                    // A change of the score would keep the sign of a zero.
                    set.remove(&member);
                    if let Some(score) = score {
                        set.set(&member, score, &self.layout());
                    }
                }
            }
        }
        Some(Entry::new(
            key,
            NewValue::Object(object),
            entry.expires_at_ms(),
            stamp,
        ))
    }

    fn put_back(&mut self, database: usize, key: &[u8], entry: Option<&Entry>) {
        let Some(entry) = entry else {
            self.take(database, key);
            return;
        };
        if entry.cold_value().is_some_and(|it| !it.is_loaded()) {
            // It stays on disk, where it may be damaged.
            self.take(database, key);
            let slot = self
                .slot(key)
                .expect("a key was there, so it has a partition");
            return self.change_in(slot, database, key, |table| table.insert(entry.clone()));
        }
        let expiry = entry.expires_at_ms().map_or(Expiry::None, Expiry::At);
        let is_there = self.restore(database, key, NewValue::Same(entry), expiry, entry.stamp());
        assert!(is_there, "a key was there, so it has a partition");
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        AccessClock, Aggregate, Expiry, Hash, Keyspace, Layout, NewValue, Object, WatchState,
    };

    fn set(keyspace: &mut Keyspace, database: usize, key: &[u8], value: &[u8]) {
        keyspace.set(database, key, NewValue::String(value), Expiry::At(99), 0);
    }

    fn shown(keyspace: &Keyspace) -> Vec<String> {
        let mut all: Vec<String> = (0..2)
            .flat_map(|database| {
                let entries = keyspace.iter(database);
                entries.map(move |entry| format!("{database} {entry:?}"))
            })
            .collect();
        all.sort();
        all
    }

    fn watched(keyspace: &Keyspace) -> Vec<WatchState> {
        [(0, b"a"), (0, b"b"), (0, b"h"), (1, b"a")]
            .map(|(database, key)| keyspace.watch_state(database, key, 0))
            .to_vec()
    }

    fn filled() -> Keyspace {
        let mut keyspace = Keyspace::new(2, 7);
        set(&mut keyspace, 0, b"a", b"1");
        set(&mut keyspace, 1, b"a", b"2");
        set(&mut keyspace, 0, b"b", b"3");
        let mut hash = Hash::default();
        hash.set(b"f", b"v", &Layout::new(7));
        let value = NewValue::Object(hash.into_object());
        keyspace.set(0, b"h", value, Expiry::None, 0);
        keyspace
    }

    #[test]
    fn overwritten_bytes_are_put_back_among_any_other_changes() {
        const LEN: usize = 20_000;
        let content = |keyspace: &Keyspace| {
            let object = keyspace.entry(0, b"a").unwrap().separate_object().unwrap();
            (
                object.view().as_string().unwrap().to_vec(),
                watched(keyspace),
            )
        };
        let write = |keyspace: &mut Keyspace, at: usize, byte: u8| {
            let change = |object: &mut Object| {
                (
                    crate::StringMut::of(object).unwrap().write(at, &[byte]),
                    true,
                )
            };
            keyspace.overwriting(0, b"a", at..at + 1, |it| {
                it.edit(0, b"a", &AccessClock::default(), |_| true, change)
            });
        };
        for sequence in 0..6usize.pow(4) {
            let mut keyspace = filled();
            let value = NewValue::Object(Object::String(vec![255; LEN]));
            keyspace.set(0, b"a", value, Expiry::At(99), 0);
            let before = content(&keyspace);
            keyspace.begin_undo();
            for turn in 0..4u8 {
                match sequence / 6usize.pow(turn.into()) % 6 {
                    0 => write(&mut keyspace, 5, turn),
                    1 => (0..20).for_each(|at| write(&mut keyspace, at, turn)),
                    2 => write(&mut keyspace, LEN, turn),
                    3 => drop(keyspace.take(0, b"a")),
                    4 => keyspace.swap(0, 1),
                    _ => {
                        keyspace.begin_undo();
                        write(&mut keyspace, 5, turn);
                        keyspace.keep_changes();
                    }
                }
            }
            let steps = &keyspace.undo.as_ref().unwrap().steps;
            assert!(
                sequence > 0 || steps.len() == 4,
                "bytes are recorded, not the entry"
            );
            keyspace.roll_back();
            assert!(content(&keyspace) == before, "{sequence}");
        }
    }

    fn set_field(keyspace: &mut Keyspace, value: &[u8]) {
        let clock = AccessClock::default();
        keyspace.edit(
            0,
            b"h",
            &clock,
            |_| true,
            |object| match object {
                Object::Hash(hash) => (hash.set(b"f", value, &Layout::new(7)), true),
                _ => unreachable!("a hash"),
            },
        );
    }

    #[test]
    fn what_is_rolled_back_is_as_it_was_and_unseen_by_watch() {
        let mut keyspace = filled();
        let before = (shown(&keyspace), watched(&keyspace));
        keyspace.begin_undo();
        set(&mut keyspace, 0, b"a", b"x");
        set(&mut keyspace, 0, b"a", b"y");
        set(&mut keyspace, 0, b"new", b"z");
        keyspace.remove(0, b"b");
        keyspace.set_expiry(1, b"a", None);
        set_field(&mut keyspace, b"w");
        assert_ne!(shown(&keyspace), before.0);
        keyspace.roll_back();
        assert_eq!((shown(&keyspace), watched(&keyspace)), before);
        keyspace.check_invariants();
    }

    #[test]
    fn databases_that_were_emptied_or_exchanged_come_back() {
        let mut keyspace = filled();
        let before = shown(&keyspace);
        keyspace.begin_undo();
        set(&mut keyspace, 0, b"a", b"x");
        keyspace.clear(0);
        set(&mut keyspace, 0, b"a", b"y");
        keyspace.swap(0, 1);
        set(&mut keyspace, 0, b"a", b"z");
        keyspace.clear(1);
        keyspace.roll_back();
        assert_eq!(shown(&keyspace), before);
        keyspace.check_invariants();
    }

    #[test]
    fn counters_and_touched_keys_come_back() {
        let mut keyspace = filled();
        keyspace.next_fence();
        for key in [&b"a"[..], b"b", b"new"] {
            keyspace.awaited.add(0, key, true);
        }
        set(&mut keyspace, 0, b"b", b"touched before");
        let counters = |keyspace: &Keyspace| {
            let (version, creations) = keyspace.watch_counters();
            (version, creations.to_vec(), keyspace.fence())
        };
        let before = counters(&keyspace);
        keyspace.begin_undo();
        set(&mut keyspace, 0, b"a", b"x");
        set(&mut keyspace, 0, b"new", b"y");
        set(&mut keyspace, 1, b"other", b"y");
        keyspace.swap(0, 1);
        set(&mut keyspace, 1, b"newer", b"y");
        keyspace.next_fence();
        assert_ne!(counters(&keyspace), before);
        keyspace.roll_back();
        assert_eq!(counters(&keyspace), before);
        assert_eq!(keyspace.awaited.take_touched(), [(0, (*b"b").into())]);
        set(&mut keyspace, 0, b"a", b"z");
        let touched = keyspace.awaited.take_touched();
        assert_eq!(touched.len(), 1, "what was taken back can be touched again");
    }

    #[test]
    fn an_undo_knows_nothing_of_the_one_before() {
        let mut keyspace = filled();
        let change = |keyspace: &mut Keyspace, keys: u8, value: &[u8]| {
            keyspace.begin_undo();
            keyspace.swap(0, 1);
            for key in (0..keys).chain(0..keys) {
                set(keyspace, 0, &[key], value);
            }
            let steps = keyspace.undo.as_ref().map(|undo| undo.steps.len());
            assert_eq!(steps, Some(1 + usize::from(keys)));
        };
        for keys in [1, 15, 16, 17, 40] {
            change(&mut keyspace, keys, b"kept");
            keyspace.keep_changes();
            let before = (shown(&keyspace), keyspace.creations.to_vec());
            change(&mut keyspace, keys + 1, b"undone");
            keyspace.roll_back();
            assert_eq!((shown(&keyspace), keyspace.creations.to_vec()), before);
        }
    }

    #[test]
    fn an_undo_takes_back_what_the_undos_within_it_have_kept() {
        let mut keyspace = filled();
        let seen = |it: &Keyspace| (shown(it), watched(it), it.creations.to_vec());
        let before = seen(&keyspace);
        keyspace.begin_undo();
        set(&mut keyspace, 0, b"a", b"outer");
        for round in 0..4 {
            let between = seen(&keyspace);
            keyspace.begin_undo();
            set(&mut keyspace, 0, b"a", &[round]);
            (0..20 + round).for_each(|key| set(&mut keyspace, 0, &[key], &[round]));
            match round {
                0 => set_field(&mut keyspace, b"w"),
                2 => keyspace.swap(0, 1),
                _ => keyspace.clear(1),
            }
            if round == 1 {
                keyspace.roll_back();
                assert_eq!(seen(&keyspace), between);
            } else {
                keyspace.keep_changes();
                assert_ne!(seen(&keyspace), between);
            }
            set(&mut keyspace, 1, b"b", &[round]);
        }
        keyspace.roll_back();
        assert_eq!(seen(&keyspace), before);
        keyspace.check_invariants();
    }

    #[test]
    fn what_is_kept_is_changed() {
        let mut keyspace = filled();
        keyspace.begin_undo();
        keyspace.clear(0);
        set(&mut keyspace, 1, b"a", b"x");
        keyspace.keep_changes();
        assert_eq!(shown(&keyspace).len(), 1);
        assert_eq!(keyspace.take_garbage().len(), 1);
        keyspace.check_invariants();
    }
}
