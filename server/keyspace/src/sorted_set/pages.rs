//! A sorted set as the disk tier sees it, and the pages that its operations read.

use std::ops::Range;

use bailiwick_tree::{PageNeeds, PagedTree};

use super::large::Large;
use super::paged::PagedSet;
use super::{REPRESENTATION_LARGE, Scored, SortedSet, SortedSetEncoding, SortedSetRef, order};
use crate::hash_tree::HashTree;
use crate::layout::Layout;
use crate::packed::Parts;
use crate::paging::Paged;

impl Paged for SortedSet {
    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        if let Some(paged) = self.view().paged() {
            visit(paged.members.tree());
            visit(&paged.scores.leaves);
        }
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        if let SortedSetEncoding::Large(large) = &mut self.0
            && let Large::Paged(paged) = &mut **large
        {
            visit(paged.members.tree_mut());
            visit(&mut paged.scores.leaves);
        }
    }

    fn visit_frame(&self, visit: &mut dyn FnMut(&[u8])) {
        visit(&[REPRESENTATION_LARGE]);
    }

    fn from_frame(parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        let set = Large::Paged(Box::new(PagedSet::new(layout.seed)));
        (parts.next()? == [REPRESENTATION_LARGE]).then(|| Self::of_large(set))
    }

    fn need_pieces(&self, pieces: Range<usize>, needs: &mut PageNeeds) {
        if let Some(pages) = self.view().pages() {
            pages.need_ranks(pieces, needs);
        }
    }
}

impl<'a> SortedSetRef<'a> {
    /// Returns `None` unless it has the form that can have pages.
    #[must_use]
    #[inline]
    pub fn pages(self) -> Option<SortedSetPages<'a>> {
        self.paged().map(SortedSetPages)
    }
}

/// A sorted set that can have pages. A `need` adds those that an operation reads. It reads only
/// pages that are held, and returns `None` if its result depends on another.
#[derive(Clone, Copy)]
pub struct SortedSetPages<'a>(&'a PagedSet);

impl<'a> SortedSetPages<'a> {
    /// Returns the tree that scans and the lookups of scores read.
    #[must_use]
    pub fn members(self) -> &'a HashTree {
        &self.0.members
    }

    /// Visits the members with these ranks in that tree. Blocks, and holds one page at a time.
    pub fn visit_members(self, ranks: Range<usize>, visit: &mut dyn FnMut(Scored<'_>)) {
        self.0
            .visit_by_hash(ranks.start, ranks.len(), &mut |member| {
                visit(member);
                true
            });
    }

    /// For [`SortedSetRef::rank`], and for adding a member at this place.
    pub fn need_place(self, place: Scored<'_>, needs: &mut PageNeeds) -> Option<usize> {
        self.need_partition_point(&|it| order(it, place).is_lt(), needs)
    }

    /// For [`SortedSetRef::partition_point`].
    pub fn need_partition_point(
        self,
        before: &dyn Fn(Scored<'_>) -> bool,
        needs: &mut PageNeeds,
    ) -> Option<usize> {
        self.0.scores.search(before, Some(needs))
    }

    /// For [`SortedSetRef::lex_point`].
    pub fn need_lex_point(
        self,
        before: &dyn Fn(Scored<'_>) -> bool,
        needs: &mut PageNeeds,
    ) -> Option<usize> {
        self.0.scores.search_lex(before, Some(needs))
    }

    /// For [`SortedSetRef::visit_ranks`].
    pub fn need_ranks(self, ranks: Range<usize>, needs: &mut PageNeeds) {
        self.0.scores.leaves.need_ranks(ranks, needs);
    }

    /// For [`SortedSet::remove_ranks`].
    pub fn need_removal(self, ranks: Range<usize>, needs: &mut PageNeeds) {
        self.0.need_removal(ranks, needs);
    }

    /// For [`SortedSetRef::visit_unordered`], and for the scores of any members.
    pub fn need_members(self, needs: &mut PageNeeds) {
        self.0.members.tree().need_all(needs);
    }

    /// Expects a reader to go on behind these ranks for about `bytes`.
    pub fn expect_behind(
        self,
        ranks: Range<usize>,
        reverse: bool,
        bytes: usize,
        needs: &mut PageNeeds,
    ) {
        let (leaves, count) = (&self.0.scores.leaves, bytes / self.0.mean_bytes());
        let ahead = match reverse {
            true => ranks.start.saturating_sub(count)..ranks.start,
            false => ranks.end..ranks.end + count,
        };
        leaves.expect_items(leaves.spanned_by(ahead), needs);
    }
}
