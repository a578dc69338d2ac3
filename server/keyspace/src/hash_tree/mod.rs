//! An ordered map by key hash, with or without values: the representation of large sets and hashes.
//!
//! It is a tree of three levels: pages of leaves of records. A record is a few bytes in its leaf,
//! so an element of a large value needs no allocation and no pointer of its own.
//!
//! **Order.** Records are ordered by (hash under the tree's seed, key), which does not depend on
//! how the tree grew. [`HashTree::nth`] finds a record by its rank, so a random choice is exactly
//! uniform. The cursor of [`HashTree::scan`] is a position in that order: insertions and removals
//! do not move other records, so an element that exists throughout a scan is returned exactly once.
//!
//! **Sharing.** Pages and leaves are behind `Arc`. Cloning a tree of a million records copies a few
//! hundred pointers; the first change of a clone copies a page of pointers and a leaf.
//!
//! **Bounds.** A change moves at most the bytes of one leaf (a few kilobytes, or one long record),
//! sometimes the pointers of a page, and once in some thousand changes the pointers to all pages.

mod diff;
mod interpolation;
mod leaf;
mod page;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use interpolation::Fraction;
use leaf::Leaf;
pub(super) use leaf::Record;
use page::{LeafRef, Page};

use super::KeyHash;
use super::defrag::Mover;

/// Number of low hash bits dropped from scan cursors. With units of 2^18 hashes, a cursor is below
/// 2^46 and has at most 14 digits: it survives clients that store numbers as doubles, also in Lua,
/// which prints no more digits.
const POSITION_SHIFT: u32 = 18;

/// A page, with the data needed to search for it.
#[derive(Clone, Debug)]
struct PageRef {
    low: u64,
    /// Number of records in all leaves.
    len: usize,
    page: Arc<Page>,
}

/// Records in hash order.
///
/// Invariants: there is at least one page, and each has at least one leaf, which may be empty;
/// `low` of the first page and its first leaf is 0, and that of every page equals that of its first
/// leaf; records of equal hash are in one leaf; `len` and `heap_bytes` are the sums over all pages.
#[derive(Clone, Debug)]
pub(super) struct HashTree {
    seed: u64,
    with_values: bool,
    len: usize,
    heap_bytes: usize,
    pages: Vec<PageRef>,
}

/// Position of a record, existing or not.
struct RecordPosition {
    page: usize,
    leaf: usize,
    /// Position in the leaf: that of the record, or where it would be inserted.
    at: Result<usize, usize>,
    hash: u64,
}

impl HashTree {
    /// Creates an empty tree, ordered by hashes under `seed`.
    pub(super) fn new(seed: u64, with_values: bool) -> Self {
        let leaf = Leaf::default();
        let mut tree = Self {
            seed,
            with_values,
            len: 0,
            heap_bytes: leaf.heap_bytes(),
            pages: Vec::new(),
        };
        let page = Page {
            leaves: vec![LeafRef {
                low: 0,
                len: 0,
                leaf: Arc::new(leaf),
            }],
        };
        tree.heap_bytes += page.own_bytes();
        tree.pages.push(PageRef {
            low: 0,
            len: 0,
            page: Arc::new(page),
        });
        tree
    }

    /// Number of records.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Bytes of memory behind this value's pointers.
    pub(super) fn heap_bytes(&self) -> usize {
        self.heap_bytes + self.pages.capacity() * size_of::<PageRef>()
    }

    /// Returns the hash by which `key` is ordered.
    pub(super) fn hash(&self, key: &[u8]) -> u64 {
        KeyHash::of(key, self.seed).0
    }

    /// Returns the record of `key`.
    pub(super) fn record(&self, key: &[u8]) -> Option<Record<'_>> {
        let place = self.find(key);
        let at = place.at.ok()?;
        let leaf = &self.pages[place.page].page.leaves[place.leaf].leaf;
        Some(leaf.record(at, self.with_values))
    }

    /// Whether `key` exists.
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.find(key).at.is_ok()
    }

    /// Adds `key` or replaces its value; true if the key is new. The value must be empty in a tree
    /// without values.
    pub(super) fn insert(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.put(Record {
            key,
            value,
            expires_at_ms: None,
        })
    }

    /// Like [`HashTree::insert`], for a record that may have an expiry.
    pub(super) fn put(&mut self, record: Record<'_>) -> bool {
        debug_assert!(self.with_values || record.value.is_empty());
        let (place, with_values) = (self.find(record.key), self.with_values);
        if place.at.is_ok() && !with_values {
            return false;
        }
        let is_new = self.change(&place, |leaf| match place.at {
            Ok(at) => {
                leaf.replace(at, record, with_values);
                false
            }
            Err(at) => {
                leaf.insert(at, place.hash, record, with_values);
                true
            }
        });
        self.split_if_full(place.page, place.leaf);
        is_new
    }

    /// Removes `key`; false if it does not exist.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        let place = self.find(key);
        let Ok(at) = place.at else {
            return false;
        };
        self.change(&place, |leaf| leaf.remove(at));
        self.join_if_sparse(place.page, place.leaf);
        true
    }

    /// Returns the record with this rank in hash order.
    pub(super) fn nth(&self, rank: usize) -> Option<Record<'_>> {
        self.iter_from(rank).next()
    }

    /// Returns all records from `rank` on, in hash order.
    pub(super) fn iter_from(&self, rank: usize) -> impl Iterator<Item = Record<'_>> {
        let mut before = rank;
        let mut page = 0;
        while page < self.pages.len() && self.pages[page].len <= before {
            before -= self.pages[page].len;
            page += 1;
        }
        let pages = self.pages[page..].iter();
        pages
            .flat_map(|page| &page.page.leaves)
            .flat_map(move |leaf| {
                let skipped = before.min(leaf.len as usize);
                before -= skipped;
                (skipped..leaf.len as usize).map(move |at| leaf.leaf.record(at, self.with_values))
            })
    }

    /// Returns the records whose hashes are not below `hash`, in hash order.
    pub(super) fn iter_from_hash(&self, hash: u64) -> impl Iterator<Item = Record<'_>> {
        let pages = self.pages[self.page_of(hash)..].iter();
        let leaves = pages.flat_map(move |page| &page.page.leaves[page.page.index_of(hash)..]);
        leaves.flat_map(move |LeafRef { leaf, .. }| {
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
        if cursor >> (64 - POSITION_SHIFT) != 0 {
            return 0;
        }
        let first = cursor << POSITION_SHIFT;
        let page = self.page_of(first);
        let leaves = self.pages[page..].iter().flat_map(|page| &page.page.leaves);
        let mut visited = 0;
        let mut last = None;
        // The leaves before this one have only lower hashes.
        for leaf in leaves {
            let leaf = &leaf.leaf;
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

    fn find(&self, key: &[u8]) -> RecordPosition {
        let hash = self.hash(key);
        let page = self.page_of(hash);
        let leaves = &self.pages[page].page.leaves;
        let high = self.pages.get(page + 1).map_or(u64::MAX, |next| next.low);
        let guess = Fraction::new(hash, self.pages[page].low, high);
        let leaf = guess.partition_point(leaves, |leaf| leaf.low <= hash) - 1;
        let high = leaves.get(leaf + 1).map_or(high, |next| next.low);
        let guess = Fraction::new(hash, leaves[leaf].low, high);
        RecordPosition {
            page,
            leaf,
            at: leaves[leaf].leaf.find(hash, guess, key, self.with_values),
            hash,
        }
    }

    fn page_of(&self, hash: u64) -> usize {
        let behind = self.pages.partition_point(|page| page.low <= hash);
        behind.saturating_sub(1)
    }

    /// Changes a leaf, copying everything that is shared, and updates the sums.
    fn change<R>(&mut self, place: &RecordPosition, change: impl FnOnce(&mut Leaf) -> R) -> R {
        let page_ref = &mut self.pages[place.page];
        let bytes_of = |page: &Page| page.own_bytes() + page.leaves[place.leaf].leaf.heap_bytes();
        let before_bytes = bytes_of(&page_ref.page);
        let page = Arc::make_mut(&mut page_ref.page);
        let leaf_ref = &mut page.leaves[place.leaf];
        let before_len = leaf_ref.len as usize;
        let leaf = Arc::make_mut(&mut leaf_ref.leaf);
        let result = change(leaf);
        let len = leaf.len();
        leaf_ref.len = len as u32;
        page_ref.len = page_ref.len - before_len + len;
        self.len = self.len - before_len + len;
        self.heap_bytes = self.heap_bytes - before_bytes + bytes_of(page);
        result
    }

    /// Splits a leaf that has just been changed until no part is too full, then its page if that
    /// has too many leaves.
    fn split_if_full(&mut self, at: usize, leaf: usize) {
        let page_ref = &mut self.pages[at];
        if !page_ref.page.leaves[leaf].leaf.is_full() {
            return;
        }
        let page = Arc::make_mut(&mut page_ref.page);
        self.heap_bytes -= page.own_bytes();
        // The upper half is processed first, so that the lower one keeps its position.
        let mut pending = vec![leaf];
        while let Some(at) = pending.pop() {
            let lower = Arc::make_mut(&mut page.leaves[at].leaf);
            let before_bytes = lower.heap_bytes();
            let upper = if lower.is_full() { lower.split() } else { None };
            let Some(upper) = upper else { continue };
            self.heap_bytes += lower.heap_bytes() + upper.heap_bytes();
            self.heap_bytes -= before_bytes;
            page.leaves[at].len = lower.len() as u32;
            page.insert_behind(at, LeafRef::of(upper));
            pending.extend([at, at + 1]);
        }
        if page.is_full() {
            let upper = page.split();
            let upper = PageRef {
                low: upper.leaves[0].low,
                len: upper.len(),
                page: Arc::new(upper),
            };
            page_ref.len -= upper.len;
            self.heap_bytes += page_ref.page.own_bytes() + upper.page.own_bytes();
            self.pages.insert(at + 1, upper);
        } else {
            self.heap_bytes += page.own_bytes();
        }
    }

    /// Merges a leaf from which a record was just removed with a neighbour in its page if it is
    /// sparse, and then the page with a neighbour.
    fn join_if_sparse(&mut self, at: usize, leaf: usize) {
        let page_ref = &mut self.pages[at];
        let leaves = &page_ref.page.leaves;
        if !leaves[leaf].leaf.is_sparse() {
            return;
        }
        let fits = |low: usize| leaves[low].leaf.can_join(&leaves[low + 1].leaf);
        let low = [Some(leaf), leaf.checked_sub(1)].into_iter().flatten();
        let low = low
            .filter(|low| low + 1 < leaves.len())
            .find(|&low| fits(low));
        if let Some(low) = low {
            let page = Arc::make_mut(&mut page_ref.page);
            let upper = page.remove(low + 1, &mut self.heap_bytes);
            let lower = &mut page.leaves[low];
            self.heap_bytes -= lower.leaf.heap_bytes() + upper.leaf.heap_bytes();
            let joined = Arc::make_mut(&mut lower.leaf);
            joined.join(&upper.leaf);
            lower.len = joined.len() as u32;
            self.heap_bytes += joined.heap_bytes();
        }
        if self.pages[at].page.is_sparse() {
            self.join_pages(at);
        }
    }

    fn join_pages(&mut self, at: usize) {
        let pages = &self.pages;
        let fits = |low: usize| pages[low].page.can_join(&pages[low + 1].page);
        let low = [Some(at), at.checked_sub(1)].into_iter().flatten();
        let Some(low) = low
            .filter(|low| low + 1 < pages.len())
            .find(|&low| fits(low))
        else {
            return;
        };
        let upper = self.pages.remove(low + 1);
        if self.pages.capacity() > 2 * self.pages.len() {
            self.pages.shrink_to_fit();
        }
        let lower = &mut self.pages[low];
        self.heap_bytes -= lower.page.own_bytes() + upper.page.own_bytes();
        let joined = Arc::make_mut(&mut lower.page);
        joined.join(&upper.page);
        lower.len += upper.len;
        self.heap_bytes += joined.own_bytes();
    }

    /// Panics if an invariant of the type does not hold. Slow; for tests.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        let (mut len, mut heap_bytes, mut last) = (0, 0, None::<(u64, Vec<u8>)>);
        let mut low = None;
        for page_ref in &self.pages {
            let page = &page_ref.page;
            assert_eq!(page_ref.low, page.leaves[0].low);
            assert_eq!(page_ref.len, page.len());
            heap_bytes += page.own_bytes();
            for leaf_ref in &page.leaves {
                let leaf = &leaf_ref.leaf;
                assert!(low.map_or(leaf_ref.low == 0, |low| low < leaf_ref.low));
                low = Some(leaf_ref.low);
                assert_eq!(leaf_ref.len as usize, leaf.len());
                heap_bytes += leaf.heap_bytes();
                len += leaf.len();
                for at in 0..leaf.len() {
                    let record = leaf.record(at, self.with_values);
                    let hash = KeyHash::of(record.key, self.seed).0;
                    assert_eq!(hash, leaf.hash(at));
                    assert!(hash >= leaf_ref.low);
                    let this = Some((hash, record.key.to_vec()));
                    assert!(last < this, "records rise");
                    last = this;
                }
            }
        }
        assert_eq!((self.len, self.heap_bytes), (len, heap_bytes));
    }

    /// Moves the leaves of the page with this number; returns whether there are more pages.
    pub(super) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        let page = self.pages.get_mut(piece);
        if let Some(page) = page.and_then(|it| Arc::get_mut(&mut it.page)) {
            mover.vec(&mut page.leaves);
            for LeafRef { leaf, .. } in &mut page.leaves {
                if let Some(leaf) = mover.arc(leaf) {
                    leaf.defragment(mover);
                }
            }
        }
        piece + 1 < self.pages.len()
    }
}
