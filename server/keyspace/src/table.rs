//! The keys of one logical database under one prefix: extendible hashing over segments.
//!
//! The first `depth` bits of a key's hash select a slot of the directory, which refers to a
//! segment. A full segment is split alone; the directory doubles (at four bytes per slot) only if
//! the segment is as deep as the directory. So no insertion ever moves more than one segment's
//! entries.
//!
//! **Cursor.** [`Table::scan`] iterates in hash order, and a cursor is a position in that order.
//! Splits and growth change where a key is stored but not its hash, so every key that exists
//! throughout a scan is returned; a key that is added or removed during the scan may or may not be;
//! none is returned twice.
//!
//! **Expiry** is stored in the entry; an ordered index of (time, hash) finds expired keys. The
//! table never reads a clock: `now_ms` is an argument, and hiding expired keys is left to the
//! caller.
//!
//! **Checkpoint.** [`Table::freeze`] clones the segments' `Arc`s; later writers copy a segment when
//! they first change it.
//!
//! Not done here: segments are not merged when keys are removed. A table that was once large keeps
//! its (then nearly empty) segments until it is cleared.

mod defrag;
mod divide;
mod field_expiries;
mod tiering;
mod walk;
mod write;

use std::collections::BTreeSet;
use std::ops::Bound;

pub(super) use walk::{POSITION_END, POSITION_SHIFT};

use super::entry::Entry;
use super::key_hash::KeyHash;
use super::segment::{Segment, SharedSegment};

/// Estimated memory of the expiry index per key: two words in a B-tree that is two thirds full.
const EXPIRY_INDEX_BYTES: usize = 24;

/// Change of a key's expiry when its value is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The key does not expire.
    None,
    /// The key expires after this millisecond of log time.
    At(i64),
    /// The expiry does not change.
    Keep,
}

impl Expiry {
    /// Returns the new expiry of something that has the `present` one.
    #[must_use]
    #[inline]
    pub fn resolve(self, present: Option<i64>) -> Option<i64> {
        match self {
            Self::None => None,
            Self::At(at_ms) => Some(at_ms),
            Self::Keep => present,
        }
    }
}

/// Result of editing an object in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit<R> {
    /// The key does not exist.
    Absent,
    /// The key holds another kind of value.
    Refused,
    /// Result of the edit.
    Done(R),
}

/// A hash table with cheap snapshots, hash-ordered scans and an expiry index.
///
/// Invariants: `directory.len() == 1 << depth`; every segment has `depth() <= depth` and is in
/// exactly `1 << (depth - segment.depth())` neighbouring slots; `len` is the sum of the segments'
/// lengths; no stub is resident between calls; the index and the entries contain the same expiries. Two keys with the same 64-bit hash
/// and the same expiry share an index element; if one of them is removed, the other is still hidden
/// when it expires, but stays in memory until it is next written.
#[derive(Clone)]
pub struct Table {
    seed: u64,
    depth: u8,
    directory: Vec<u32>,
    segments: Vec<SharedSegment>,
    len: usize,
    /// The number of cold keys, and the size of their values.
    cold_len: usize,
    cold_bytes: u64,
    /// The size of its values' pages when the tier last passed them, so that writes need not count it.
    pub(crate) page_bytes: u64,
    /// Memory used by entries and segments, without directory and index.
    heap_bytes: usize,
    expiries: BTreeSet<(i64, KeyHash)>,
    /// Sum of the times in the index, in a type wide enough for it.
    expiry_sum_ms: i128,
    /// The earliest expiry of a field, for each hash that has one.
    field_expiries: BTreeSet<(i64, KeyHash)>,
    /// Removed entries that take too long to release immediately.
    discarded: Vec<Entry>,
}

/// A snapshot of a table's segments.
#[derive(Clone)]
pub struct Frozen {
    segments: Vec<SharedSegment>,
    len: usize,
    has_expiring_fields: bool,
}

impl Table {
    /// Creates an empty table. Every replica of a group uses the same `seed`, so that cursors are
    /// valid on all of them.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let first = Segment::new(0);
        Self {
            seed,
            depth: 0,
            directory: vec![0],
            heap_bytes: first.memory_bytes(),
            segments: vec![SharedSegment::new(first)],
            len: 0,
            cold_len: 0,
            cold_bytes: 0,
            page_bytes: 0,
            expiries: BTreeSet::new(),
            expiry_sum_ms: 0,
            field_expiries: BTreeSet::new(),
            discarded: Vec::new(),
        }
    }

    /// Returns the number of keys, including expired ones that have not been removed yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of keys that have an expiry.
    #[must_use]
    pub fn expiring_len(&self) -> usize {
        self.expiries.len()
    }

    /// Returns the memory used by entries, segments, directory and (estimated) expiry index in
    /// bytes.
    #[must_use]
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.heap_bytes + self.overhead_bytes()
    }

    /// Returns the memory used by everything but the entries in bytes.
    #[must_use]
    pub fn structure_bytes(&self) -> usize {
        let segments = self.segments.iter().map(|segment| segment.memory_bytes());
        segments.sum::<usize>() + self.overhead_bytes()
    }

    /// Returns the number of segments, which are the unit of sharing with checkpoints and of
    /// copying.
    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Returns the hash of `key` in this table.
    #[must_use]
    #[inline(always)]
    pub fn hash(&self, key: &[u8]) -> KeyHash {
        KeyHash::of(key, self.seed)
    }

    /// Returns the entry of `key`, expired or not.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        let hash = self.hash(key);
        self.segments[self.segment_index(hash)].get(hash, key)
    }

    /// Returns an entry whose key has this hash.
    pub(crate) fn with_hash(&self, hash: KeyHash) -> Option<&Entry> {
        self.segment(hash)
            .find(hash, |entry| self.hash(entry.key()) == hash)
            .or_else(|| self.segment(hash).cold_keys()?.with_hash(hash, self.seed))
    }

    /// Returns the segment and the hash of a key.
    #[inline(always)]
    pub(crate) fn locate(&self, key: &[u8]) -> (&Segment, KeyHash) {
        let hash = self.hash(key);
        (&self.segments[self.segment_index(hash)], hash)
    }

    /// Removes the entry of `key` and returns it.
    pub fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        let hash = self.hash(key);
        // Removing an absent key should not copy a segment that a checkpoint shares.
        self.segments[self.segment_index(hash)].get(hash, key)?;
        self.prepare_change(hash, key);
        self.take(hash, |entry| entry.key() == key)
    }

    /// Whether [`Table::take_discarded`] would return any entries.
    #[must_use]
    pub fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    /// Returns the entries that take too long to release immediately: replaced values and expired
    /// keys. Entries removed by [`Table::remove`] are left to its caller.
    pub fn take_discarded(&mut self) -> Vec<Entry> {
        std::mem::take(&mut self.discarded)
    }

    /// Removes up to `limit` keys that expired before `now_ms` and are not spared, passes each of them
    /// to `gone`, and returns their number.
    pub fn remove_expired(
        &mut self,
        now_ms: i64,
        limit: usize,
        is_spared: &dyn Fn(&[u8]) -> bool,
        mut gone: impl FnMut(&Entry),
    ) -> usize {
        let (mut removed, mut behind_spared) = (0, Bound::Unbounded);
        while removed < limit {
            let mut rest = self.expiries.range((behind_spared, Bound::Unbounded));
            let Some(&(at_ms, hash)) = rest.next().filter(|it| it.0 < now_ms) else {
                break;
            };
            let seed = self.seed;
            let is_due = |entry: &Entry| {
                entry.expires_at_ms() == Some(at_ms) && KeyHash::of(entry.key(), seed) == hash
            };
            if let Some(cold) = self.segment(hash).cold_keys() {
                let resident = self
                    .segment(hash)
                    .find(hash, is_due)
                    .map(|it| it.key().to_vec());
                if let Some(key) = resident.or_else(|| cold.key_expiring(at_ms, hash, seed)) {
                    self.unpack(hash, &key);
                }
            }
            match self.take(hash, |entry| is_due(entry) && !is_spared(entry.key())) {
                Some(entry) => {
                    gone(&entry);
                    if entry.is_heavy() {
                        self.discarded.push(entry);
                    }
                }
                None if self.segment(hash).find(hash, is_due).is_some() => {
                    behind_spared = Bound::Excluded((at_ms, hash));
                    continue;
                }
                // Left over from two keys that shared this element, see the type's invariants.
                None => self.unindex(at_ms, hash),
            }
            removed += 1;
        }
        removed
    }

    /// Returns the sum of all expiry times; divided by [`Table::expiring_len`] it is their mean.
    #[must_use]
    pub fn expiry_sum_ms(&self) -> i128 {
        self.expiry_sum_ms
    }

    /// Returns when the next key expires.
    #[must_use]
    #[inline]
    pub fn next_expiry_ms(&self) -> Option<i64> {
        self.expiries.first().map(|&(at_ms, _)| at_ms)
    }

    /// Returns a snapshot that shares the table's current content, at the cost of one pointer per
    /// segment.
    #[must_use]
    pub fn freeze(&self) -> Frozen {
        Frozen {
            segments: self.segments.clone(),
            len: self.len,
            has_expiring_fields: !self.field_expiries.is_empty(),
        }
    }

    /// Panics if an invariant of the type does not hold. Slow; for tests.
    pub fn check_invariants(&self) {
        assert_eq!(self.directory.len(), 1 << self.depth);
        let mut slots = vec![0usize; self.segments.len()];
        for &index in &self.directory {
            slots[index as usize] += 1;
        }
        let mut heap_bytes = 0;
        for (segment, slots) in self.segments.iter().zip(slots) {
            assert!(segment.depth() <= self.depth);
            assert_eq!(slots, 1 << (self.depth - segment.depth()));
            heap_bytes += segment.memory_bytes();
        }
        let (mut expiries, mut cold) = (BTreeSet::new(), (0, 0));
        for entry in self.iter() {
            let hash = self.hash(entry.key());
            let resident = self.segment(hash).find(hash, |it| it.key() == entry.key());
            if let Some(value) = entry.cold_value() {
                assert!(resident.is_none() && self.get(entry.key()).is_some());
                cold = (cold.0 + 1, cold.1 + u64::from(value.locator().bytes));
            } else {
                assert!(std::ptr::eq(resident.expect("found"), &*entry));
                heap_bytes += entry.memory_bytes();
            }
            expiries.extend(entry.expires_at_ms().map(|at_ms| (at_ms, hash)));
        }
        assert_eq!(self.len, self.iter().count());
        assert_eq!((self.cold_len, self.cold_bytes), cold);
        assert_eq!(self.heap_bytes, heap_bytes);
        assert_eq!(self.expiries, expiries);
        let indexed = |entry: &Entry| Some((entry.next_field_expiry_ms()?, self.hash(entry.key())));
        assert_eq!(
            self.field_expiries,
            self.iter().filter_map(|it| indexed(&it)).collect()
        );
        let sum_ms: i128 = expiries.iter().map(|(at_ms, _)| i128::from(*at_ms)).sum();
        assert_eq!(self.expiry_sum_ms, sum_ms);
    }

    #[inline]
    fn overhead_bytes(&self) -> usize {
        self.directory.capacity() * size_of::<u32>()
            + self.segments.capacity() * size_of::<SharedSegment>()
            + (self.expiries.len() + self.field_expiries.len()) * EXPIRY_INDEX_BYTES
    }

    #[inline]
    fn segment_index(&self, hash: KeyHash) -> usize {
        // Two shifts, because a shift by 64 (for depth 0) is undefined.
        self.directory[(hash.0 >> 1 >> (63 - self.depth)) as usize] as usize
    }

    #[inline]
    fn segment(&self, hash: KeyHash) -> &Segment {
        &self.segments[self.segment_index(hash)]
    }

    /// Copies a segment before it is written if a checkpoint shares it.
    #[inline(always)]
    fn unshare(segment: &mut SharedSegment) -> &mut Segment {
        if !segment.is_unique() {
            segment.prefetch_all();
        }
        SharedSegment::make_mut(segment)
    }

    fn insert_new(&mut self, hash: KeyHash, entry: Entry) {
        while self.segment(hash).is_full() {
            self.split(hash);
        }
        self.move_field_expiry(hash, None, entry.next_field_expiry_ms());
        if let Some(at_ms) = entry.expires_at_ms() {
            self.index(at_ms, hash);
        }
        if let Some(value) = entry.cold_value() {
            return self.insert_stub(hash, &entry, value);
        }
        let index = self.segment_index(hash);
        let segment = Self::unshare(&mut self.segments[index]);
        let before = segment.memory_bytes();
        self.heap_bytes += entry.memory_bytes();
        segment.insert_new(hash, entry, self.seed);
        self.heap_bytes = self.heap_bytes - before + segment.memory_bytes();
        self.len += 1;
    }

    fn take(&mut self, hash: KeyHash, matches: impl FnMut(&Entry) -> bool) -> Option<Entry> {
        let index = self.segment_index(hash);
        let segment = Self::unshare(&mut self.segments[index]);
        let before = segment.memory_bytes();
        let entry = segment.remove_where(hash, matches)?;
        segment.shrink(self.seed);
        self.heap_bytes = self.heap_bytes + segment.memory_bytes() - before - entry.memory_bytes();
        self.len -= 1;
        self.move_expiry(hash, entry.expires_at_ms(), None);
        self.move_field_expiry(hash, entry.next_field_expiry_ms(), None);
        Some(entry)
    }

    #[inline]
    fn move_expiry(&mut self, hash: KeyHash, from_ms: Option<i64>, to_ms: Option<i64>) {
        if from_ms != to_ms {
            self.reindex(hash, from_ms, to_ms);
        }
    }

    fn reindex(&mut self, hash: KeyHash, from_ms: Option<i64>, to_ms: Option<i64>) {
        if let Some(at_ms) = from_ms {
            self.unindex(at_ms, hash);
        }
        if let Some(at_ms) = to_ms {
            self.index(at_ms, hash);
        }
    }

    fn index(&mut self, at_ms: i64, hash: KeyHash) {
        if self.expiries.insert((at_ms, hash)) {
            self.expiry_sum_ms += i128::from(at_ms);
        }
    }

    fn unindex(&mut self, at_ms: i64, hash: KeyHash) {
        if self.expiries.remove(&(at_ms, hash)) {
            self.expiry_sum_ms -= i128::from(at_ms);
        }
    }
}

impl Frozen {
    /// Number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the segments one by one and releases each afterwards, so that writers have fewer and
    /// fewer segments to copy while a checkpoint proceeds.
    pub fn into_segments(self) -> impl Iterator<Item = SharedSegment> {
        self.segments.into_iter()
    }
}

#[cfg(test)]
mod tests;
