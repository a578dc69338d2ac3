//! Finding ranks in a [`ScoreTree`].
//!
//! A search with [`PageNeeds`] adds the pages that it reads, and returns `None` at the first one
//! that is not held. Without them it waits for the disk, and always has a result.

use bailiwick_tree::PageNeeds;

use super::{Before, ScoreTree, Scored, lender, order};
use crate::sorted_set::bisect;

impl ScoreTree {
    /// Returns the number of members before a place.
    #[cold]
    pub(crate) fn rank(&self, place: Scored<'_>) -> usize {
        self.partition_point(&|it| order(it, place).is_lt())
    }

    #[cold]
    pub(crate) fn partition_point(&self, before: Before<'_>) -> usize {
        self.search(before, None).expect("it may read any page")
    }

    /// Returns the number of members that pass. Reads one page, unless abbreviated keys are tied.
    pub(crate) fn search(
        &self,
        before: Before<'_>,
        mut needs: Option<&mut PageNeeds>,
    ) -> Option<usize> {
        let lender = lender(&self.leaves, self.leaves.has_lent_enough());
        let leaves = &*lender;
        let span = |if_unknown| leaves.span_of_key(|key| key.passes(before).unwrap_or(if_unknown));
        let (Some(first), Some(last)) = (span(false), span(true)) else {
            return Some(0);
        };
        let mut read = |index: usize| {
            let is_held = |needs: &mut PageNeeds| leaves.need_items(index..index + 1, needs);
            needs.as_deref_mut().is_none_or(is_held).then_some(())?;
            Some(leaves.get(index)?.lend().iter())
        };
        let unknown = first.indexes().start + 1..last.indexes().end;
        let index = bisect(unknown, |index| read(index)?.next().map(before))? - 1;
        let bulky = leaves.bulky_page_at(index);
        let passed = match bulky.and_then(|it| it.key.passes(before)) {
            Some(passes) => usize::from(passes),
            None => read(index)?.take_while(|it| before(*it)).count(),
        };
        Some(leaves.count_before(index) + passed)
    }

    /// See [`SortedSetRef::lex_point`](crate::SortedSetRef::lex_point).
    #[cold]
    pub(crate) fn search_lex(
        &self,
        before: Before<'_>,
        mut needs: Option<&mut PageNeeds>,
    ) -> Option<usize> {
        let highest = match self.leaves.bulky_page_at(self.leaves.len().wrapping_sub(1)) {
            Some(span) => Some(span.key.score),
            None => self.last().map(|it| it.1),
        };
        if self.leaves.span_at(0).map(|it| it.key.score) == highest {
            return self.search(before, needs);
        }
        let lender = lender(self, self.leaves.has_lent_enough());
        bisect(0..self.leaves.count(), |rank| {
            self.passes_by_keys(rank, before).or_else(|| {
                self.may_read(rank, needs.as_deref_mut())?;
                Some(before(lender.at(rank)))
            })
        })
    }

    /// Whether a member passes a test of its bytes, if the keys around its page tell.
    fn passes_by_keys(&self, rank: usize, before: Before<'_>) -> Option<bool> {
        let span = self.leaves.span_of_rank(rank)?;
        if span.is_bulky_page() {
            return span.key.passes(before);
        }
        let next = self.leaves.span_at(span.indexes().end)?.key;
        let passes = span.key.passes(before)?;
        (span.key.score == next.score && passes == next.passes(before)?).then_some(passes)
    }

    /// Returns `None` unless the rank exists and a search may read it.
    pub(super) fn may_read(&self, rank: usize, needs: Option<&mut PageNeeds>) -> Option<()> {
        let span = self.leaves.span_of_rank(rank)?;
        needs.is_none_or(|needs| span.need(needs)).then_some(())
    }
}
