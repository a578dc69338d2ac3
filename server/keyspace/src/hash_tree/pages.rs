//! A hash tree that has pages: which of them an operation reads, and how it holds only few.

use std::ops::Range;

use bailiwick_tree::{CountedTree, PageNeeds, PagedTree, Span};

use super::leaf::{Leaf, LeafRef};
use super::packed_leaf::MAX_BYTES;
use super::{HashTree, POSITION_SHIFT, Record, first_hash_at};

/// A scan that is under way has about this much loaded ahead of it.
const SCAN_AHEAD_BYTES: usize = 512 << 10;

impl HashTree {
    /// Returns the leaves, for the disk tier.
    pub(crate) fn tree(&self) -> &dyn PagedTree {
        &self.leaves
    }

    /// Like [`HashTree::tree`], for moving them.
    pub(crate) fn tree_mut(&mut self) -> &mut dyn PagedTree {
        &mut self.leaves
    }

    /// Whether any leaves are on disk.
    #[inline]
    pub(crate) fn is_paged(&self) -> bool {
        self.leaves.is_paged()
    }

    /// Releases the pages that lookups have read.
    pub(crate) fn end_loans(&mut self) {
        self.leaves.end_loans();
    }

    /// See [`CountedTree::has_lent_enough`].
    #[inline]
    pub(crate) fn has_lent_enough(&self) -> bool {
        self.leaves.has_lent_enough()
    }

    /// Releases the pages that lookups have read, if they are many.
    #[inline]
    pub(crate) fn limit_loans(&mut self) {
        self.leaves.limit_loans();
    }

    #[cold]
    #[inline(never)]
    pub(super) fn contains_without_loan(&self, key: &[u8]) -> bool {
        self.clone().record(key).is_some()
    }

    /// Visits up to `count` records from rank `from` on, until `visit` returns false; returns whether
    /// it never has. Holds one page at a time.
    #[cold]
    pub(crate) fn visit_while(
        &self,
        from: usize,
        count: usize,
        visit: &mut dyn FnMut(Record<'_>) -> bool,
    ) -> bool {
        visit_ranks(
            &self.leaves,
            from..from.saturating_add(count),
            &mut |leaf, at| visit(leaf.record(at, self.with_values)),
        )
    }

    /// Returns the ranks of the records that a scan visits, and its next cursor. Reads only the pages
    /// at both ends.
    #[cold]
    #[must_use]
    pub fn scan_ranks(&self, cursor: u64, count: usize) -> (Range<usize>, u64) {
        let rank_at = |cursor| {
            first_hash_at(cursor).map_or(self.len(), |hash| count_below(&self.leaves, hash))
        };
        let position_of = |rank| {
            let (link, at) = self.leaves.seek(rank)?;
            Some(link.leaf.hash(at) >> POSITION_SHIFT)
        };
        let start = rank_at(cursor);
        let last = position_of(start.saturating_add(count.saturating_sub(1)));
        let end = last.map_or(self.len(), |last| rank_at(last + 1));
        (start..end, position_of(end).unwrap_or(0))
    }

    /// Adds the page of `key`. Returns whether the key can be looked up without the disk.
    pub fn need_key(&self, key: &[u8], needs: &mut PageNeeds) -> bool {
        let hash = self.hash(key);
        span_of(&self.leaves, hash)
            .is_none_or(|span| is_other_long_record(&span, hash) || span.need(needs))
    }

    /// Adds the pages of those records that exist.
    pub(crate) fn need_ranks(&self, ranks: Range<usize>, needs: &mut PageNeeds) {
        self.leaves.need_ranks(ranks, needs);
    }

    /// Adds the pages that a scan reads. From its second call on, those of later calls are expected.
    pub fn need_scan(&self, cursor: u64, count: usize, needs: &mut PageNeeds) {
        let Some(start) =
            first_hash_at(cursor).and_then(|hash| need_count_below(&self.leaves, hash, needs))
        else {
            return;
        };
        // The record behind the last one gives the next cursor.
        let indexes = self
            .leaves
            .spanned_by(start..(start + 1).saturating_add(count));
        self.leaves.need_items(indexes.clone(), needs);
        if cursor > 0 && !indexes.is_empty() {
            let ahead = SCAN_AHEAD_BYTES / (self.content_bytes() / self.leaves.len() + 1);
            self.leaves
                .expect_items(indexes.end..indexes.end + ahead, needs);
        }
    }

    /// Adds the pages of all hashes with the same upper half as this one, whose lower half is zero.
    pub(crate) fn need_hash_prefix(&self, hash: u64, needs: &mut PageNeeds) {
        let ends = [hash, hash | u64::from(u32::MAX)];
        if let [Some(first), Some(last)] = ends.map(|it| span_of(&self.leaves, it)) {
            self.leaves
                .need_items(first.indexes().start..last.indexes().end, needs);
        }
    }

    /// False if the directory shows that no record has this hash, or after damage that is caught.
    #[cold]
    #[inline(never)]
    pub(super) fn may_find(&self, hash: u64) -> bool {
        span_of(&self.leaves, hash).is_some_and(|span| {
            !is_other_long_record(&span, hash) && self.leaves.can_read(span.page)
        })
    }

    /// If the search for `hash` would read a long record that has another hash, returns the index
    /// of a new leaf beside that.
    #[cold]
    #[inline(never)]
    pub(super) fn index_beside_long_page(&self, hash: u64) -> Option<usize> {
        let span = span_of(&self.leaves, hash)?;
        is_other_long_record(&span, hash)
            .then(|| span.indexes().start + usize::from(*span.key < hash))
    }
}

pub(super) fn span_of(leaves: &CountedTree<LeafRef>, hash: u64) -> Option<Span<'_, LeafRef>> {
    leaves.span_of_key(|low| *low <= hash)
}

fn is_other_long_record(span: &Span<'_, LeafRef>, hash: u64) -> bool {
    let is_long = span
        .page
        .is_some_and(|page| page.locator().bytes as usize > MAX_BYTES);
    is_long && span.ranks().len() == 1 && *span.key != hash
}

/// Counts the records with lower hashes.
fn count_below(leaves: &CountedTree<LeafRef>, hash: u64) -> usize {
    leaves.search_hash(hash).map_or(0, |(link, _)| {
        leaves.count_before(link.spot().index) + link.leaf.first_from(hash)
    })
}

/// Like [`count_below`], if `needs` can hold the page that it reads.
pub(super) fn need_count_below(
    leaves: &CountedTree<LeafRef>,
    hash: u64,
    needs: &mut PageNeeds,
) -> Option<usize> {
    span_of(leaves, hash)?
        .need(needs)
        .then(|| count_below(leaves, hash))
}

/// Like [`HashTree::visit_while`], with each record's leaf and its position there.
pub(super) fn visit_ranks(
    leaves: &CountedTree<LeafRef>,
    ranks: Range<usize>,
    visit: &mut dyn FnMut(&Leaf, usize) -> bool,
) -> bool {
    let mut passed = leaves
        .span_of_rank(ranks.start)
        .map_or(0, |span| span.ranks().start);
    leaves.visit(leaves.spanned_by(ranks.clone()), false, &mut |_, link| {
        let [start, end] = [ranks.start, ranks.end].map(|rank| rank.saturating_sub(passed));
        passed += link.len;
        (start..end.min(link.len)).all(|at| visit(&link.leaf, at))
    })
}
