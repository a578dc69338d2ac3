//! [`Bucket`]: nine entries of a segment with their tags, in the size of a cache line.

use crate::cache::LINE_BYTES;
use crate::{Entry, KeyHash};

const SLOTS: usize = 9;

/// The tag of a slot without an entry.
const VACANT: u8 = 0;

/// Invariant: a slot has an entry exactly if its tag is not [`VACANT`].
///
/// The type asks for no alignment. The allocator puts blocks of whole cache lines at the start of
/// one by itself, but would take a larger block to guarantee it.
#[derive(Clone, Default)]
#[repr(C)]
pub(super) struct Bucket {
    tags: [u8; SLOTS],
    /// Number of entries that found this bucket full and are in a later one.
    pub(super) overflow: u8,
    entries: [Option<Entry>; SLOTS],
}

const _: () = assert!(size_of::<Bucket>() == LINE_BYTES);

impl Bucket {
    /// Returns the slots whose entries may have this hash.
    #[inline]
    pub(super) fn candidates(&self, hash: KeyHash) -> SlotMask {
        self.tagged(tag_of(hash))
    }

    #[inline]
    pub(super) fn vacant_slot(&self) -> Option<usize> {
        self.tagged(VACANT).next()
    }

    #[inline]
    pub(super) fn get(&self, slot: usize) -> Option<&Entry> {
        self.entries[slot].as_ref()
    }

    #[inline]
    pub(super) fn get_mut(&mut self, slot: usize) -> Option<&mut Entry> {
        self.entries[slot].as_mut()
    }

    pub(super) fn put(&mut self, slot: usize, hash: KeyHash, entry: Entry) {
        self.tags[slot] = tag_of(hash);
        self.entries[slot] = Some(entry);
    }

    pub(super) fn take(&mut self, slot: usize) -> Option<Entry> {
        self.tags[slot] = VACANT;
        self.entries[slot].take()
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().flatten()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.entries.iter_mut().flatten()
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = Entry> {
        self.entries.into_iter().flatten()
    }

    /// Compares all tags without a branch, the first eight as one word.
    #[inline]
    fn tagged(&self, tag: u8) -> SlotMask {
        const LOW_BITS: u64 = u64::from_ne_bytes([0x7f; 8]);
        let [first @ .., last] = self.tags;
        let difference = u64::from_le_bytes(first) ^ u64::from_ne_bytes([tag; 8]);
        // The sum sets the high bit of each byte in which one of the low bits is set.
        let equal = !(((difference & LOW_BITS) + LOW_BITS) | difference | LOW_BITS);
        SlotMask(equal >> 7 | u64::from(last == tag) << 63)
    }
}

/// Some slots of a bucket: bit `8 * n` stands for slot `n`, and the highest bit for the last slot.
pub(super) struct SlotMask(u64);

impl Iterator for SlotMask {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        let bits = self.0;
        self.0 &= bits.checked_sub(1)?;
        Some((bits.trailing_zeros() as usize + 1) / 8)
    }
}

/// Takes bits that select neither the segment nor the bucket.
#[inline]
fn tag_of(hash: KeyHash) -> u8 {
    ((hash.0 >> u16::BITS) as u8).max(VACANT + 1)
}
