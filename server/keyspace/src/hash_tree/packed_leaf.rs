//! The usual leaf of a hash tree: a few dozen records in one block of memory.

use super::interpolation::Fraction;
use crate::cache::{LINE_BYTES, prefetch_line};
use crate::defrag::Mover;
use crate::field_expiry::{self, EXPIRY_BYTES};
use crate::packed;
use crate::same_bytes::same_bytes;

/// Maximum number of records; a leaf with more is split.
const MAX_RECORDS: usize = 64;

/// Maximum size of a leaf's records in bytes; a leaf with more is split, unless it has a single
/// record.
pub(super) const MAX_BYTES: usize = 4096;

/// A key with its value, as they were inserted. If all values of a tree are empty, they take no
/// space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
    /// Only in trees with values.
    pub(crate) expires_at_ms: Option<i64>,
}

impl Record<'_> {
    /// Whether it gets a leaf of its own.
    pub(super) fn is_long(self) -> bool {
        self.key.len() + self.value.len() > MAX_BYTES
    }
}

/// The hash and position of a record. The hash is stored in two halves, so that a head takes twelve
/// bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Head {
    high: u32,
    low: u32,
    start: u32,
}

impl Head {
    fn new(hash: u64, start: usize) -> Self {
        Self {
            high: (hash >> 32) as u32,
            low: hash as u32,
            start: u32::try_from(start).expect("a leaf holds less than two of the longest strings"),
        }
    }

    fn hash(self) -> u64 {
        u64::from(self.high) << 32 | u64::from(self.low)
    }
}

/// Records ordered by (hash, key).
///
/// Invariants: `heads` are ordered by (hash, key of the record); the record of `heads[i]` is
/// `bytes[heads[i].start..heads[i + 1].start]`, the last one's ends with `bytes`; a record is its
/// key. If the tree has values, the key is preceded by its [`tagged_len`], and followed by the value
/// and the expiry, if there is one.
#[derive(Clone, Debug, Default)]
pub(super) struct PackedLeaf {
    heads: Vec<Head>,
    bytes: Vec<u8>,
}

impl PackedLeaf {
    /// Creates a leaf with one record.
    pub(super) fn of(hash: u64, record: Record<'_>, with_values: bool) -> Self {
        let mut leaf = Self::default();
        leaf.insert(0, hash, record, with_values);
        leaf
    }

    /// Creates a leaf from hashes and results of [`PackedLeaf::slice`].
    pub(super) fn of_slices<'a>(
        records: impl ExactSizeIterator<Item = (u64, &'a [u8])> + Clone,
    ) -> Self {
        let mut heads = Vec::with_capacity(records.len());
        let mut bytes = Vec::with_capacity(records.clone().map(|(_, slice)| slice.len()).sum());
        for (hash, slice) in records {
            heads.push(Head::new(hash, bytes.len()));
            bytes.extend_from_slice(slice);
        }
        Self { heads, bytes }
    }

    pub(super) fn content_bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn len(&self) -> usize {
        self.heads.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.heads.capacity() * size_of::<Head>() + self.bytes.capacity()
    }

    pub(super) fn hash(&self, at: usize) -> u64 {
        self.heads[at].hash()
    }

    #[inline]
    pub(super) fn record(&self, at: usize, with_values: bool) -> Record<'_> {
        let mut record = self.slice(at);
        if !with_values {
            return Record {
                key: record,
                value: &[],
                expires_at_ms: None,
            };
        }
        let tagged = packed::take_len(&mut record).expect("a record begins with a length");
        let (key, rest) = record.split_at(tagged >> 1);
        let (value, expires_at_ms) = match tagged & 1 {
            0 => (rest, None),
            _ => field_expiry::split(rest),
        };
        Record {
            key,
            value,
            expires_at_ms,
        }
    }

    #[inline]
    pub(super) fn prefetch_heads(&self, guess: Fraction) {
        prefetch_around(&self.heads, guess);
    }

    /// Prefetches the beginning of the first record whose hash is not below `hash`, and returns its position.
    #[inline]
    pub(super) fn prefetch_record(&self, hash: u64, guess: Fraction) -> usize {
        let at = guess.partition_point(&self.heads, |head| head.hash() < hash);
        let start = self.bytes.as_ptr().wrapping_add(self.start(at));
        prefetch_line(start);
        prefetch_line(start.wrapping_add(LINE_BYTES));
        at
    }

    /// Like [`Self::find`], if the records at and before `at` prove that to be the place in the tree.
    #[inline]
    pub(super) fn find_at(
        &self,
        at: usize,
        hash: u64,
        key: &[u8],
        with_values: bool,
    ) -> Option<Result<usize, usize>> {
        let next = self.heads.get(at)?.hash();
        if next == hash {
            return same_bytes(self.record(at, with_values).key, key).then_some(Ok(at));
        }
        (self.hash(at.checked_sub(1)?) < hash && hash < next).then_some(Err(at))
    }

    /// Returns the position of `key`, or the one where it would be inserted.
    pub(super) fn find(
        &self,
        hash: u64,
        guess: Fraction,
        key: &[u8],
        with_values: bool,
    ) -> Result<usize, usize> {
        self.prefetch_heads(guess);
        prefetch_around(&self.bytes, guess);
        let mut at = guess.partition_point(&self.heads, |head| head.hash() < hash);
        while at < self.heads.len() && self.heads[at].hash() == hash {
            let present = self.record(at, with_values).key;
            if same_bytes(present, key) {
                return Ok(at);
            }
            // Two keys with the same hash are rare.
            if present > key {
                break;
            }
            at += 1;
        }
        Err(at)
    }

    /// Returns the first record whose hash is not below `hash`.
    pub(super) fn first_from(&self, hash: u64) -> usize {
        self.heads.partition_point(|head| head.hash() < hash)
    }

    pub(super) fn insert(&mut self, at: usize, hash: u64, record: Record<'_>, with_values: bool) {
        let start = self.start(at);
        if self.heads.len() == self.heads.capacity() {
            let more = (self.heads.len() / 8).max(2);
            self.heads.reserve_exact(more);
        }
        self.heads.insert(at, Head::new(hash, start));
        let size = record_bytes(record, with_values);
        self.resize_record(at, 0, size);
        self.write(start, record, with_values);
    }

    /// Replaces a record with one that has the same key.
    pub(super) fn replace(&mut self, at: usize, record: Record<'_>, with_values: bool) {
        let old = self.record(at, with_values);
        if old.value.len() == record.value.len()
            && old.expires_at_ms.or(record.expires_at_ms).is_none()
        {
            let end = self.start(at + 1);
            return self.bytes[end - record.value.len()..end].copy_from_slice(record.value);
        }
        let old = self.slice(at).len();
        self.resize_record(at, old, record_bytes(record, with_values));
        self.write(self.start(at), record, with_values);
    }

    pub(super) fn remove(&mut self, at: usize) {
        let old = self.slice(at).len();
        self.resize_record(at, old, 0);
        self.heads.remove(at);
        if self.heads.capacity() > self.heads.len() * 2 {
            self.heads.shrink_to(self.heads.len() * 5 / 4);
        }
        packed::shrink(&mut self.bytes);
    }

    /// Whether the leaf should be split.
    pub(super) fn is_full(&self) -> bool {
        self.len() > MAX_RECORDS || self.bytes.len() > MAX_BYTES && self.len() > 1
    }

    /// Whether the leaf is so small that it should be merged with a neighbour.
    pub(super) fn is_sparse(&self) -> bool {
        self.len() < MAX_RECORDS / 4 && self.bytes.len() < MAX_BYTES / 4
    }

    /// Whether both leaves together would leave enough room to grow.
    pub(super) fn can_join(&self, other: &Self) -> bool {
        self.len() + other.len() <= MAX_RECORDS * 3 / 4
            && self.bytes.len() + other.bytes.len() <= MAX_BYTES * 3 / 4
    }

    /// Returns where to split the leaf; `None` if it is not full, or if all records have the same
    /// hash, as these must stay together. The lower part gets more if the next records will pass it.
    pub(super) fn split_point(&self, is_appending: bool) -> Option<usize> {
        if !self.is_full() {
            return None;
        }
        let parts = |at: &usize| self.hash(*at) != self.hash(*at - 1);
        let middle = if is_appending {
            self.len() * 3 / 4
        } else {
            self.len() / 2
        };
        (middle.max(1)..self.len())
            .find(parts)
            .or_else(|| (1..middle).rev().find(parts))
    }

    /// Removes and returns the records from `at` on.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let start = self.start(at);
        let upper = Self {
            heads: self.heads[at..]
                .iter()
                .map(|head| Head::new(head.hash(), head.start as usize - start))
                .collect(),
            bytes: self.bytes[start..].to_vec(),
        };
        // Copied, because the allocator does not shrink a block that stays half full.
        self.heads = self.heads[..at].to_vec();
        self.bytes = self.bytes[..start].to_vec();
        upper
    }

    /// Appends the records of the next leaf.
    pub(super) fn join(&mut self, next: &Self) {
        let start = self.bytes.len();
        self.heads.reserve_exact(next.heads.len());
        let moved = next.heads.iter();
        self.heads
            .extend(moved.map(|head| Head::new(head.hash(), head.start as usize + start)));
        packed::reserve(&mut self.bytes, next.bytes.len());
        self.bytes.extend_from_slice(&next.bytes);
    }

    fn start(&self, at: usize) -> usize {
        let head = self.heads.get(at);
        head.map_or(self.bytes.len(), |head| head.start as usize)
    }

    /// Returns the bytes of a record.
    pub(super) fn slice(&self, at: usize) -> &[u8] {
        &self.bytes[self.start(at)..self.start(at + 1)]
    }

    /// Moves the bytes after a record, so that it has `new` bytes instead of `old`.
    fn resize_record(&mut self, at: usize, old: usize, new: usize) {
        if new == old {
            return;
        }
        let end = self.start(at) + old;
        let len = self.bytes.len();
        if new > old {
            packed::reserve(&mut self.bytes, new - old);
            self.bytes.resize(len + new - old, 0);
        }
        self.bytes.copy_within(end..len, end - old + new);
        self.bytes.truncate(len - old + new);
        let (old, new) = (old as u32, new as u32);
        for head in &mut self.heads[at + 1..] {
            head.start = head.start - old + new;
        }
    }

    fn write(&mut self, start: usize, record: Record<'_>, with_values: bool) {
        if with_values {
            let at = packed::write_len(&mut self.bytes[start..], tagged_len(record)) + start;
            let value_at = at + record.key.len();
            self.bytes[at..value_at].copy_from_slice(record.key);
            let end = value_at + record.value.len();
            self.bytes[value_at..end].copy_from_slice(record.value);
            if record.expires_at_ms.is_some() {
                self.bytes[end..end + EXPIRY_BYTES]
                    .copy_from_slice(&field_expiry::encode(record.expires_at_ms));
            }
        } else {
            self.bytes[start..start + record.key.len()].copy_from_slice(record.key);
        }
    }

    pub(super) fn defragment(&mut self, mover: &mut Mover<'_>) {
        mover.vec(&mut self.heads);
        mover.vec(&mut self.bytes);
    }
}

#[inline]
fn prefetch_around<T>(items: &[T], guess: Fraction) {
    let middle = items.as_ptr().wrapping_add(guess.of(items.len()));
    prefetch_line(middle);
    prefetch_line(middle.wrapping_byte_sub(LINE_BYTES));
    prefetch_line(middle.wrapping_byte_add(LINE_BYTES));
}

/// Returns the length of the key with one more bit, which tells whether the record has an expiry.
/// So the first expiry in a large hash leaves all other records as they are.
fn tagged_len(record: Record<'_>) -> usize {
    record.key.len() << 1 | usize::from(record.expires_at_ms.is_some())
}

fn record_bytes(record: Record<'_>, with_values: bool) -> usize {
    if with_values {
        let expiry_bytes = record.expires_at_ms.map_or(0, |_| EXPIRY_BYTES);
        packed::len_bytes(tagged_len(record)) + record.key.len() + record.value.len() + expiry_bytes
    } else {
        record.key.len()
    }
}
