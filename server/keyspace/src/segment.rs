//! A small hash table that holds the entries of one range of hashes.
//!
//! A [`Table`](super::Table) consists of segments. A segment never holds more than
//! [`SEGMENT_MAX_ENTRIES`]; when it is full its table splits it in two, so growth never moves more
//! than that many pointers at once. Segments are behind `Arc`: a checkpoint keeps clones of the
//! `Arc`s, and a writer that finds a segment shared copies it first (only the pointers; the entries
//! themselves remain shared).
//!
//! An entry is in the bucket that the low bits of its hash select, or in the next one that had room.
//! Each bucket counts the entries that have passed it, and a search ends at one that none has. So
//! most lookups read one cache line here, and a removal leaves no tombstone.

mod bucket;
mod cold_keys;
mod cold_records;
#[cfg(test)]
mod tests;
mod tiering;

use bucket::Bucket;
pub use cold_keys::ColdKeys;

use super::cache::prefetch_line;
use super::defrag::Mover;
use super::entry::Entry;
use super::key_hash::KeyHash;
use super::same_bytes::same_bytes;

/// Maximum number of entries, at which a segment is split. Their 28 buckets take 1,792 bytes, which
/// is one of the allocator's sizes.
pub const SEGMENT_MAX_ENTRIES: usize = 224;

/// Highest mean number of entries in a bucket.
const BUCKET_LOAD: usize = 8;

/// A segment that snapshots may share. Without weak references, a writer can tell by a plain load
/// that it is alone; the standard `Arc` needs an atomic exchange, which waits for all earlier stores.
pub type SharedSegment = triomphe::Arc<Segment>;

/// The entries whose hashes begin with one prefix of `depth` bits.
///
/// Invariant: `len <= buckets.len() * BUCKET_LOAD <= SEGMENT_MAX_ENTRIES`, so some bucket has room,
/// and a bucket's count of overflowed entries fits into its byte.
#[derive(Clone)]
pub struct Segment {
    depth: u8,
    /// Number of entries in the buckets, which are called *resident*.
    len: u8,
    buckets: Box<[Bucket]>,
    cold: Option<Box<ColdKeys>>,
}

impl Segment {
    /// Creates an empty segment for hashes that share their first `depth` bits.
    #[must_use]
    pub fn new(depth: u8) -> Self {
        Self::with_room(depth, 0)
    }

    /// Returns the number of leading bits that the hashes in this segment share.
    #[must_use]
    pub fn depth(&self) -> u8 {
        self.depth
    }

    /// Number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.resident_len() + self.cold_keys().map_or(0, ColdKeys::len)
    }

    pub(crate) fn resident_len(&self) -> usize {
        self.len.into()
    }

    /// Whether there are no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the next insertion needs a split first.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.len() >= SEGMENT_MAX_ENTRIES
    }

    /// Returns the memory used by the segment in bytes, without its entries.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<usize>()
            + size_of::<Self>()
            + size_of_val(&*self.buckets)
            + self.cold_keys().map_or(0, ColdKeys::memory_bytes)
    }

    /// Returns the entry of `key`.
    #[must_use]
    #[inline(always)]
    pub fn get(&self, hash: KeyHash, key: &[u8]) -> Option<&Entry> {
        self.find(hash, |entry| same_bytes(entry.key(), key))
            .or_else(|| self.cold_keys()?.get(hash, key))
    }

    /// Returns the resident entry of `key` for editing.
    #[inline(always)]
    pub fn get_mut(&mut self, hash: KeyHash, key: &[u8]) -> Option<&mut Entry> {
        let (at, slot) = self.search(hash, |entry| same_bytes(entry.key(), key))?;
        self.buckets[at].get_mut(slot)
    }

    /// Returns a resident entry for which `matches` holds. It is asked about all entries with this hash,
    /// and a few others.
    #[inline(always)]
    pub(crate) fn find(
        &self,
        hash: KeyHash,
        matches: impl FnMut(&Entry) -> bool,
    ) -> Option<&Entry> {
        let (at, slot) = self.search(hash, matches)?;
        self.buckets[at].get(slot)
    }

    /// Prefetches the bucket where the search for this hash begins.
    #[inline]
    pub(crate) fn prefetch_bucket(&self, hash: KeyHash) {
        prefetch_line(self.buckets.as_ptr().wrapping_add(self.home(hash)));
    }

    /// Prefetches the headers of all entries into the cache. A caller that then accesses them one
    /// by one (to copy, hash or write them) waits for memory about once instead of once per entry;
    /// atomic counts in particular would not overlap by themselves.
    pub fn prefetch_all(&self) {
        self.resident().for_each(Entry::prefetch_header);
    }

    /// Adds an entry whose key does not exist yet. `seed` is the table's.
    pub fn insert_new(&mut self, hash: KeyHash, entry: Entry, seed: u64) {
        debug_assert!(self.get(hash, entry.key()).is_none(), "inserted twice");
        assert!(
            !self.is_full(),
            "a full segment is split before an insertion"
        );
        if self.resident_len() == self.capacity() {
            self.resize(self.resident_len() + 1, seed);
        }
        self.place(hash, entry);
    }

    /// Removes and returns an entry for which `matches` holds. It must hold only for entries with
    /// this hash.
    pub fn remove_where(
        &mut self,
        hash: KeyHash,
        matches: impl FnMut(&Entry) -> bool,
    ) -> Option<Entry> {
        let (at, slot) = self.search(hash, matches)?;
        let mut passed = self.home(hash);
        while passed != at {
            self.buckets[passed].overflow -= 1;
            passed = self.after(passed);
        }
        self.len -= 1;
        self.buckets[at].take(slot)
    }

    /// Removes and returns all resident entries for which `matches` holds; `seed` is the table's.
    pub fn remove_all_where(&mut self, matches: impl Fn(&Entry) -> bool, seed: u64) -> Vec<Entry> {
        let hashes: Vec<_> = self
            .resident()
            .filter(|entry| matches(entry))
            .map(|entry| (KeyHash::of(entry.key(), seed), entry.key().as_ptr()))
            .collect();
        let remove = |(hash, key)| self.remove_where(hash, |entry| entry.key().as_ptr() == key);
        hashes.into_iter().filter_map(remove).collect()
    }

    /// Releases memory after many removals; `seed` is the table's.
    pub fn shrink(&mut self, seed: u64) {
        // The last bucket stays, for a key that comes and goes.
        if self.resident_len() * 8 < self.capacity() && self.buckets.len() > 1 {
            self.resize(self.resident_len() * 2, seed);
        }
    }

    /// Returns the entries that are not cold, in no particular order.
    pub fn resident(&self) -> impl Iterator<Item = &Entry> {
        self.buckets.iter().flat_map(Bucket::iter)
    }

    /// Returns the entries of [`Segment::resident`], in its order. Their keys must stay the same.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Entry> {
        self.buckets.iter_mut().flat_map(Bucket::iter_mut)
    }

    /// Moves the buckets, but not the entries.
    pub(crate) fn defragment(&mut self, mover: &mut Mover<'_>) {
        mover.slice(&mut self.buckets);
    }

    /// Returns all entries, in no particular order.
    pub fn into_entries(self) -> impl Iterator<Item = Entry> {
        let stubs = Vec::from_iter(self.cold.iter().flat_map(|it| it.stubs()));
        self.buckets
            .into_iter()
            .flat_map(Bucket::into_entries)
            .chain(stubs)
    }

    /// Moves the entries whose next hash bit is one into a new segment; both are one bit deeper
    /// afterwards.
    #[must_use]
    pub fn split(&mut self, seed: u64) -> Self {
        assert!(self.depth < 63, "a segment splits at most 63 times");
        let shift = 63 - self.depth;
        // Both get their final size. All segments of a table grow at about the same time, so none
        // would have a use for the smaller blocks that the others free.
        let mut halves = [(); 2].map(|()| Self::with_room(self.depth + 1, SEGMENT_MAX_ENTRIES));
        self.drain(seed, |hash, entry| {
            halves[(hash.0 >> shift & 1) as usize].place(hash, entry)
        });
        if let Some(mut low) = self.cold.take() {
            let high = Box::new(low.split_off(seed, |hash| hash.0 >> shift & 1 == 1));
            for (half, cold) in halves.iter_mut().zip([low, high]) {
                half.cold = Some(cold).filter(|it| !it.is_unused());
                half.fit(seed);
            }
        }
        let [low, high] = halves;
        *self = low;
        high
    }

    fn with_room(depth: u8, entries: usize) -> Self {
        let capacity = match entries {
            0 => 0,
            _ => entries.next_power_of_two().min(SEGMENT_MAX_ENTRIES),
        };
        let buckets = (0..capacity.div_ceil(BUCKET_LOAD)).map(|_| Bucket::default());
        Self {
            depth,
            len: 0,
            buckets: buckets.collect(),
            cold: None,
        }
    }

    fn capacity(&self) -> usize {
        self.buckets.len() * BUCKET_LOAD
    }

    fn resize(&mut self, entries: usize, seed: u64) {
        let mut resized = Self::with_room(self.depth, entries);
        self.drain(seed, |hash, entry| resized.place(hash, entry));
        resized.cold = self.cold.take();
        *self = resized;
    }

    /// Removes the resident entries, and passes them on with their hashes.
    fn drain(&mut self, seed: u64, mut take: impl FnMut(KeyHash, Entry)) {
        self.prefetch_all();
        self.len = 0;
        let entries = std::mem::take(&mut self.buckets)
            .into_iter()
            .flat_map(Bucket::into_entries);
        entries.for_each(|entry| take(KeyHash::of(entry.key(), seed), entry));
    }

    fn place(&mut self, hash: KeyHash, entry: Entry) {
        assert!(
            self.resident_len() < self.capacity(),
            "no room after {} entries",
            self.len
        );
        self.len += 1;
        let mut at = self.home(hash);
        loop {
            let bucket = &mut self.buckets[at];
            if let Some(slot) = bucket.vacant_slot() {
                return bucket.put(slot, hash, entry);
            }
            bucket.overflow += 1;
            at = self.after(at);
        }
    }

    /// Returns the bucket and the slot of an entry.
    #[inline(always)]
    fn search(
        &self,
        hash: KeyHash,
        mut matches: impl FnMut(&Entry) -> bool,
    ) -> Option<(usize, usize)> {
        let home = self.home(hash);
        let mut at = home;
        loop {
            let bucket = self.buckets.get(at)?;
            for slot in bucket.candidates(hash) {
                if matches(bucket.get(slot)?) {
                    return Some((at, slot));
                }
            }
            at = self.after(at);
            if bucket.overflow == 0 || at == home {
                return None;
            }
        }
    }

    #[inline]
    fn home(&self, hash: KeyHash) -> usize {
        (usize::from(hash.0 as u16) * self.buckets.len()) >> u16::BITS
    }

    #[inline]
    fn after(&self, at: usize) -> usize {
        if at + 1 == self.buckets.len() {
            0
        } else {
            at + 1
        }
    }
}
