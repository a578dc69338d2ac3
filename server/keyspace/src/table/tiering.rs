//! A table's part in moving values to disk and back. None of this changes what commands see.

use std::borrow::Cow;

use super::Table;
use crate::{ColdKeys, ColdValue, Entry, KeyHash, Object, SEGMENT_MAX_ENTRIES, Segment};

/// A deeper segment in a checkpoint is taken for damage: it would need billions of keys.
const MAX_DEPTH: u8 = 28;

impl Table {
    /// The number of keys whose values are only on disk, and the size of those and of all pages.
    /// The latter may be out of date.
    #[must_use]
    pub fn cold_totals(&self) -> (usize, u64) {
        (self.cold_len, self.cold_bytes + self.page_bytes)
    }

    /// Like [`Table::get`], but leaves no stub behind.
    pub(crate) fn peek(&self, key: &[u8]) -> Option<Cow<'_, Entry>> {
        let (segment, hash) = self.locate(key);
        let resident = segment.find(hash, |it| it.key() == key).map(Cow::Borrowed);
        resident.or_else(|| segment.cold_keys()?.new_stub(key).map(Cow::Owned))
    }

    /// Like [`Table::random`], but of a segment's keys it prefers those whose values take memory.
    pub(crate) fn random_resident(&self, random: u64) -> Option<&Entry> {
        let segment = self.segment(KeyHash(random));
        match (random as u32 as usize).checked_rem(segment.resident_len()) {
            Some(number) => segment.resident().nth(number),
            None => self.random(random),
        }
    }

    pub(crate) fn nth_segment(&self, number: usize) -> Option<&Segment> {
        self.segments.get(number).map(|it| &**it)
    }

    /// Makes a key cold, unless its entry is no longer this one.
    pub(crate) fn make_cold(&mut self, entry: &Entry, value: &ColdValue) {
        let (hash, seed) = (self.hash(entry.key()), self.seed);
        let made = self.change_segment(hash, |segment| {
            segment.find(hash, |it| it.is_clone_of(entry))?;
            segment.take_cold(hash, entry.key());
            segment.remove_where(hash, |it| it.is_clone_of(entry));
            segment.insert_cold(entry, value);
            segment.fit(seed);
            Some(())
        });
        if made.is_some() {
            self.heap_bytes -= entry.memory_bytes();
            self.count_cold(value);
        }
    }

    /// Makes a key resident with what a stub of it has read, unless it has another value by now.
    /// With `keeps_copy`, it is warm.
    pub(crate) fn make_resident(&mut self, stub: &Entry, keeps_copy: bool) {
        let (hash, key) = (self.hash(stub.key()), stub.key());
        let is_same = |it: &Entry| {
            (it.cold_value(), it.version(), it.expires_at_ms())
                == (stub.cold_value(), stub.version(), stub.expires_at_ms())
        };
        if let Some(value) = stub.cold_value().filter(|it| it.is_loaded())
            && self.get(key).is_some_and(is_same)
        {
            let entry = stub.thawed();
            self.unpack(hash, key);
            self.replace_resident(hash, entry.clone());
            if keeps_copy {
                self.change_segment(hash, |it| it.note_warm(hash, entry, value));
            }
        }
    }

    pub(crate) fn resident(&self, key: &[u8]) -> Option<&Entry> {
        let (segment, hash) = self.locate(key);
        segment.find(hash, |it| it.key() == key)
    }

    /// Changes a resident object without a new version or an access.
    pub(crate) fn move_pages(&mut self, key: &[u8], change: &mut dyn FnMut(&mut Object)) {
        if self
            .resident(key)
            .and_then(Entry::resident_object)
            .is_none()
        {
            return;
        }
        let hash = self.hash(key);
        let index = self.prepare_change(hash, key);
        if let Some(entry) = Self::unshare(&mut self.segments[index]).get_mut(hash, key) {
            let before = entry.memory_bytes();
            entry.edit(entry.version(), &mut |object| {
                change(object);
                false
            });
            // These may be its first pages.
            entry.name_trees();
            self.heap_bytes = self.heap_bytes - before + entry.memory_bytes();
        }
    }

    /// Drops the stub that a lookup has made, with what it has read.
    pub(crate) fn drop_lent(&mut self, key: &[u8]) {
        let hash = self.hash(key);
        self.change_segment(hash, |it| it.drop_lent(hash, key));
    }

    /// Adds the cold keys of a segment with this depth, of which `key` is one.
    pub(crate) fn restore_cold(&mut self, key: &[u8], depth: u8, keys: ColdKeys) {
        let (hash, seed) = (self.hash(key), self.seed);
        while self.segment(hash).depth() < depth.min(MAX_DEPTH) {
            self.split(hash);
            // The other half may wait long for its keys.
            let other = KeyHash(hash.0 ^ 1 << (64 - self.segment(hash).depth()));
            self.change_segment(other, |it| it.fit(seed));
        }
        let segment = self.segment(hash);
        if segment.depth() != depth
            || segment.cold_keys().is_some()
            || segment.len() + keys.len() > SEGMENT_MAX_ENTRIES
        {
            return keys.stubs().for_each(|it| self.insert(it));
        }
        let bytes = keys.survey(seed, |at_ms, hash| self.index(at_ms, hash));
        self.field_expiries.extend(keys.field_expiries(seed));
        self.len += keys.len();
        self.cold_len += keys.len();
        self.cold_bytes += bytes;
        self.change_segment(hash, |it| {
            it.set_cold_keys(keys);
            it.fit(seed);
        });
    }

    /// Returns the number of the segment of a key that is about to change. If the key is cold, its
    /// stub is resident afterwards.
    #[inline(always)]
    pub(super) fn prepare_change(&mut self, hash: KeyHash, key: &[u8]) -> usize {
        let index = self.segment_index(hash);
        if self.segments[index].cold_keys().is_some() {
            self.unpack(hash, key);
        }
        index
    }

    /// The same for a change that needs the value.
    #[inline(always)]
    pub(super) fn prepare_edit(&mut self, hash: KeyHash, key: &[u8]) -> usize {
        let index = self.segment_index(hash);
        if self.segments[index].cold_keys().is_some()
            && let Some(stub) = self.unpack(hash, key)
        {
            self.replace_resident(hash, stub.thawed());
        }
        index
    }

    /// Makes the stub of a cold key resident, and returns it. The caller replaces or removes it.
    #[cold]
    pub(crate) fn unpack(&mut self, hash: KeyHash, key: &[u8]) -> Option<Entry> {
        let seed = self.seed;
        let stub = self.change_segment(hash, |segment| {
            (segment.take_cold(hash, key)).inspect(|it| segment.insert_new(hash, it.clone(), seed))
        })?;
        self.heap_bytes += stub.memory_bytes();
        self.cold_len -= 1;
        self.cold_bytes -= u64::from(stub.cold_value()?.locator().bytes);
        Some(stub)
    }

    /// Adds the key of a stub to a segment that has room.
    #[cold]
    pub(super) fn insert_stub(&mut self, hash: KeyHash, stub: &Entry, value: &ColdValue) {
        self.change_segment(hash, |it| it.insert_cold(stub, value));
        self.count_cold(value);
        self.len += 1;
    }

    fn count_cold(&mut self, value: &ColdValue) {
        self.cold_len += 1;
        self.cold_bytes += u64::from(value.locator().bytes);
    }

    fn replace_resident(&mut self, hash: KeyHash, entry: Entry) {
        self.heap_bytes += entry.memory_bytes();
        let old = self.change_segment(hash, |it| {
            Some(std::mem::replace(it.get_mut(hash, entry.key())?, entry))
        });
        self.heap_bytes -= old.expect("the key was unpacked").memory_bytes();
    }

    /// Counts the segment's own memory, but not that of its entries.
    fn change_segment<R>(&mut self, hash: KeyHash, change: impl FnOnce(&mut Segment) -> R) -> R {
        let index = self.segment_index(hash);
        let segment = Self::unshare(&mut self.segments[index]);
        let before = segment.memory_bytes();
        let result = change(segment);
        self.heap_bytes = self.heap_bytes - before + segment.memory_bytes();
        result
    }
}
