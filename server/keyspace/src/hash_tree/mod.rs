//! An ordered map by key hash, with or without values: the representation of large sets and hashes.
//!
//! It is a [`CountedTree`] of leaves of records. A record is a few bytes in its leaf,
//! so an element of a large value needs no allocation and no pointer of its own.
//!
//! **Order.** Records are ordered by (hash under the tree's seed, key), which does not depend on
//! how the tree grew. [`HashTree::nth`] finds a record by its rank, so a random choice is exactly
//! uniform. The cursor of [`HashTree::scan`] is a position in that order: insertions and removals
//! do not move other records, so an element that exists throughout a scan is returned exactly once.
//!
//! **Sharing.** A clone shares all leaves. A change copies one leaf and the path to it.
//!
//! **Bounds.** A change moves the bytes of its record, and a few kilobytes of others. A long record
//! has a leaf of its own, unless another key has the same hash.

mod bulky;
mod diff;
mod interpolation;
mod leaf;
mod packed_leaf;
mod page_format;
mod pages;
mod recent;
#[cfg(test)]
mod tests;
mod write;

use bailiwick_tree::{CountedTree, ItemRef};

pub use bulky::FieldHead;
use interpolation::Fraction;
use leaf::{Leaf, LeafRef};
pub(super) use packed_leaf::Record;
use recent::RecentPlace;

use super::KeyHash;
use super::cache::{LOOK_AHEAD, prefetch_line};
use super::defrag::Mover;

/// Number of low hash bits dropped from scan cursors. With units of 2^18 hashes, a cursor is below
/// 2^46 and has at most 14 digits: it survives clients that store numbers as doubles, also in Lua,
/// which prints no more digits.
const POSITION_SHIFT: u32 = 18;

/// Number of leaves that are defragmented together.
const DEFRAG_LEAVES: usize = 48;

/// Records in hash order.
///
/// Invariants: no leaf is empty; records of equal hash are in one leaf.
#[derive(Clone, Debug)]
pub struct HashTree {
    seed: u64,
    with_values: bool,
    leaves: CountedTree<LeafRef>,
}

impl HashTree {
    /// Creates an empty tree, ordered by hashes under `seed`.
    pub(super) fn new(seed: u64, with_values: bool) -> Self {
        Self {
            seed,
            with_values,
            leaves: CountedTree::default(),
        }
    }

    /// Returns the seed of its hashes.
    pub(super) fn seed(&self) -> u64 {
        self.seed
    }

    /// Number of records.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.leaves.count()
    }

    /// Bytes of memory behind this value's pointers.
    #[inline]
    pub(super) fn heap_bytes(&self) -> usize {
        self.leaves.heap_bytes()
    }

    /// Size of the records, which take at least as much in a checkpoint.
    pub(super) fn content_bytes(&self) -> usize {
        self.leaves.content_bytes()
    }

    /// Returns the hash by which `key` is ordered.
    pub(super) fn hash(&self, key: &[u8]) -> u64 {
        KeyHash::of(key, self.seed).0
    }

    /// Returns the record of `key`.
    pub(super) fn record(&self, key: &[u8]) -> Option<Record<'_>> {
        let (link, at) = self.find(self.hash(key), key)?;
        Some(link.lend().leaf.record(at.ok()?, self.with_values))
    }

    /// Prefetches the leaves of up to [`LOOK_AHEAD`] keys, then their heads, and then their records.
    pub(super) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if self.is_paged() {
            return;
        }
        let mut places = [None; LOOK_AHEAD];
        let mut previous = None;
        for (place, key) in places.iter_mut().zip(keys) {
            let hash = self.hash(key);
            if previous.replace(hash) == Some(hash) {
                continue;
            }
            *place = self.leaves.search_hash(hash).map(|(link, high)| {
                let spot = link.spot();
                let LeafRef { low, leaf, .. } = link.lend();
                prefetch_line(leaf.as_ptr());
                (leaf, Fraction::new(hash.max(*low), *low, high), hash, spot)
            });
        }
        for (leaf, guess, ..) in places.iter().flatten() {
            if let Some(leaf) = leaf.packed() {
                leaf.prefetch_heads(*guess);
            }
        }
        for &(leaf, guess, hash, spot) in places.iter().flatten() {
            if let Some(leaf) = leaf.packed() {
                let at = leaf.prefetch_record(hash, guess);
                RecentPlace { hash, spot, at }.remember();
            }
        }
    }

    /// Whether `key` exists.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        if self.has_lent_enough() {
            return self.contains_without_loan(key);
        }
        matches!(self.find(self.hash(key), key), Some((_, Ok(_))))
    }

    /// Returns the record with this rank in hash order.
    pub(super) fn nth(&self, rank: usize) -> Option<Record<'_>> {
        if self.is_paged() && !self.leaves.can_read(self.leaves.span_of_rank(rank)?.page) {
            return None;
        }
        let (link, at) = self.leaves.seek(rank)?;
        Some(link.lend().leaf.record(at, self.with_values))
    }

    /// Returns all records from `rank` on, in hash order.
    pub(super) fn iter_from(&self, rank: usize) -> impl Iterator<Item = Record<'_>> {
        let (index, mut skipped) = match self.leaves.seek(rank) {
            Some((link, at)) => (link.spot().index, at),
            None => (self.leaves.len(), 0),
        };
        self.leaves_from(index).flat_map(move |leaf| {
            let first = std::mem::take(&mut skipped);
            (first..leaf.len()).map(move |at| leaf.record(at, self.with_values))
        })
    }

    /// Returns the records whose hashes are not below `hash`, in hash order.
    pub(super) fn iter_from_hash(&self, hash: u64) -> impl Iterator<Item = Record<'_>> {
        self.leaves_from(self.index_of(hash)).flat_map(move |leaf| {
            (leaf.first_from(hash)..leaf.len()).map(move |at| leaf.record(at, self.with_values))
        })
    }

    /// Visits about `count` records from `cursor` on in hash order and returns the next cursor, or
    /// 0 at the end. Records at the same position are always visited by the same call.
    pub(super) fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(Record<'a>),
    ) -> u64 {
        let Some(first) = first_hash_at(cursor) else {
            return 0;
        };
        let mut visited = 0;
        let mut last = None;
        for leaf in self.leaves_from(self.index_of(first)) {
            for at in leaf.first_from(first)..leaf.len() {
                let position = leaf.hash(at) >> POSITION_SHIFT;
                if visited >= count && last != Some(position) {
                    return position;
                }
                visit(leaf.record(at, self.with_values));
                visited += 1;
                last = Some(position);
            }
        }
        0
    }

    /// Returns the leaf for a key, and the position of its record or where that would be inserted;
    /// `None` if the tree is empty, or the directory shows that the key needs a new leaf.
    #[inline]
    fn find(&self, hash: u64, key: &[u8]) -> Option<(ItemRef<'_, LeafRef>, Result<usize, usize>)> {
        if self.is_paged() && !self.may_find(hash) {
            return None;
        }
        if let Some(place) = RecentPlace::of(hash)
            && let Some(link) = self.leaves.revisit(place.spot)
            && let Some(leaf) = link.leaf.packed()
            && let Some(at) = leaf.find_at(place.at, hash, key, self.with_values)
        {
            return Some((link, at));
        }
        let (link, high) = self.leaves.search_hash(hash)?;
        // The first leaf also stands for the hashes below its own.
        let guess = Fraction::new(hash.max(link.low), link.low, high);
        let found @ (Ok(at) | Err(at)) = link.leaf.find(hash, guess, key, self.with_values);
        let spot = link.spot();
        RecentPlace { hash, spot, at }.remember();
        Some((link, found))
    }

    /// Returns the index of a leaf before which all hashes are lower.
    fn index_of(&self, hash: u64) -> usize {
        let found = self.leaves.search_hash(hash);
        found.map_or(0, |(link, _)| link.spot().index)
    }

    fn link(&self, index: usize) -> ItemRef<'_, LeafRef> {
        self.leaves.get(index).expect("the leaf exists")
    }

    fn leaves_from(&self, index: usize) -> impl Iterator<Item = &Leaf> {
        let links = self.leaves.range(index..self.leaves.len());
        links.map(|link| &*link.lend().leaf)
    }

    /// Panics if an invariant of the type does not hold. Slow; for tests.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        self.leaves.check_invariants();
        let mut last = None::<(u64, &[u8])>;
        for link in self.leaves.range(0..self.leaves.len()) {
            let LeafRef { low, len, leaf } = link.lend();
            assert_eq!((*low, *len), (leaf.hash(0), leaf.len()));
            assert!(last.is_none_or(|(hash, _)| hash < *low));
            for at in 0..*len {
                let key = leaf.record(at, self.with_values).key;
                assert_eq!(self.hash(key), leaf.hash(at));
                let this = Some((leaf.hash(at), key));
                assert!(last < this, "records rise");
                last = this;
            }
        }
    }

    /// Moves the leaves of the piece with this number; returns whether there are more pieces.
    pub(super) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        let end = self.leaves.len().min((piece + 1) * DEFRAG_LEAVES);
        for index in piece * DEFRAG_LEAVES..end {
            if let Some(link) = self.leaves.unshared_mut(index)
                && let Some(leaf) = mover.shared(&mut link.leaf)
            {
                leaf.defragment(mover);
            }
        }
        end < self.leaves.len()
    }
}

impl PartialEq for HashTree {
    fn eq(&self, other: &Self) -> bool {
        let (mut other, mut rank) = (other.clone(), 0);
        self.len() == other.len()
            && self.visit_while(0, self.len(), &mut |record| {
                other.limit_loans();
                rank += 1;
                other.nth(rank - 1) == Some(record)
            })
    }
}

/// Returns the lowest hash at a cursor, unless that is behind the end.
fn first_hash_at(cursor: u64) -> Option<u64> {
    cursor.checked_mul(1 << POSITION_SHIFT)
}
