//! The most frequent items of a stream, by the algorithm HeavyKeeper.
//!
//! An item has a bucket in each row. It counts up those that it owns, and wears down the others.
//! A heap keeps the `k` items with the highest counts.

mod bucket;
mod heap;
mod stored;

use std::cmp::Reverse;

use bailiwick_tree::PageNeeds;

use crate::grid::Grid;
use crate::murmur::hash32;
use crate::pages::Pages;
use crate::room::{Refusal, Room, require};
use bucket::Bucket;
use heap::Leader;

/// Finding an item in the heap looks at all of it.
const MAX_K: u64 = 100_000;
const FINGERPRINT_SEED: u32 = 1919;

/// The numbers of the arrays.
const BUCKETS: usize = 0;
const HEAP: usize = 1;
const NAMES: usize = 2;

/// A list of the items that were probably added most often.
///
/// Invariants: `1 <= k() <= MAX_K`; `0 < decay <= 1`; `names_end <= arrays[NAMES].bytes()`.
#[derive(Clone, Debug)]
pub struct TopK {
    grid: Grid,
    decay: f64,
    names_end: usize,
    arrays: [Pages; 3],
}

impl TopK {
    /// Creates an empty list. A foreign item lowers a count `n` with the probability `decay^n`.
    pub fn new(k: u64, grid: Grid, decay: f64, room: &mut Room) -> Result<Self, Refusal> {
        require(k > 0 && decay > 0.0 && decay <= 1.0)?;
        if k > MAX_K {
            return Err(Refusal::TooLarge);
        }
        let buckets = grid.array(Bucket::BYTES, room)?;
        let heap = Pages::zeroed(room.take(buckets.bytes(), k * Leader::BYTES as u64)?);
        Ok(Self {
            grid,
            decay,
            names_end: 0,
            arrays: [buckets, heap, Pages::zeroed(0)],
        })
    }

    /// Counts an item, and returns the one that it pushes off the list. After a refusal the item
    /// is counted, but not listed.
    pub fn add(
        &mut self,
        item: &[u8],
        increment: u32,
        random: &mut impl FnMut() -> u64,
        room: &mut Room,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let (fingerprint, mut count) = (hash32(item, FINGERPRINT_SEED), 0);
        for cell in self.grid.cells(item) {
            let mut bucket = self.bucket(cell);
            bucket.add(fingerprint, increment, self.decay, random);
            self.arrays[BUCKETS].set_cell(cell, bucket.bits().to_le_bytes());
            count = count.max(bucket.count_of(fingerprint));
        }
        let (lowest, bucket) = (self.leader(0), Bucket { fingerprint, count });
        if count < lowest.bucket.count {
            return Ok(None);
        }
        if let Some(place) = self.place_of(item, fingerprint) {
            self.sink(
                place,
                Leader {
                    bucket,
                    ..self.leader(place)
                },
            );
            return Ok(None);
        }
        let expelled = self.name(lowest);
        let leader = self.named(bucket, item, room)?;
        self.sink(0, leader);
        Ok(expelled)
    }

    /// Whether the item is on the list.
    #[must_use]
    pub fn contains(&self, item: &[u8]) -> bool {
        self.place_of(item, hash32(item, FINGERPRINT_SEED))
            .is_some()
    }

    /// Returns the count of an item, which may be too low.
    #[must_use]
    pub fn count(&self, item: &[u8]) -> u32 {
        let fingerprint = hash32(item, FINGERPRINT_SEED);
        let buckets = self.grid.cells(item).map(|cell| self.bucket(cell));
        let count = buckets.map(|it| it.count_of(fingerprint)).fold(0, u32::max);
        // Redis disregards the buckets of a listed item once they are worn down below the list.
        let is_stale = count < self.leader(0).bucket.count && self.contains(item);
        if is_stale { 0 } else { count }
    }

    /// Returns the listed items with their counts, the highest first.
    pub fn list(&self) -> impl ExactSizeIterator<Item = (Vec<u8>, u32)> {
        let mut leaders: Vec<_> = self.leaders().filter(|it| it.bucket.count > 0).collect();
        leaders.sort_by_key(|it| Reverse(it.bucket.count));
        leaders
            .into_iter()
            .map(|it| (self.name(it).unwrap_or_default(), it.bucket.count))
    }

    /// Adds the pages with the buckets of an item.
    pub fn need_item(&self, item: &[u8], needs: &mut PageNeeds) {
        for cell in self.grid.cells(item) {
            self.arrays[BUCKETS].need_cell::<{ Bucket::BYTES }>(cell, needs);
        }
    }

    /// Adds the pages with the listed items.
    pub fn need_list(&self, needs: &mut PageNeeds) {
        self.arrays[HEAP].need(0..self.arrays[HEAP].bytes(), needs);
        self.arrays[NAMES].need(0..self.names_end, needs);
    }

    /// Returns the maximum length of the list.
    #[must_use]
    pub fn k(&self) -> usize {
        self.arrays[HEAP].bytes() / Leader::BYTES
    }

    /// Returns the dimensions of the buckets.
    #[must_use]
    pub fn grid(&self) -> Grid {
        self.grid
    }

    /// Returns the decay that was given to [`TopK::new`].
    #[must_use]
    pub fn decay(&self) -> f64 {
        self.decay
    }

    fn bucket(&self, cell: usize) -> Bucket {
        Bucket::from_bits(u64::from_le_bytes(self.arrays[BUCKETS].cell(cell)))
    }
}
