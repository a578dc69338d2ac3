//! Operations that leave a [bulky](Item::BULKY_BYTES) item unread if it is on disk.

use std::ops::Range;

use super::{CountedTree, Span};
use crate::item::Item;
use crate::page::{Page, PageNeeds, Pageable};

impl<T: Item> Span<'_, T> {
    /// Whether it is one bulky item on disk.
    pub fn is_bulky_page(&self) -> bool {
        self.page.is_some() && self.sums.is_bulky::<T>()
    }
}

impl<T: Item> CountedTree<T> {
    /// Returns the span of the item at `index`, if that is bulky and on disk.
    #[inline]
    pub fn bulky_page_at(&self, index: usize) -> Option<Span<'_, T>> {
        self.is_paged()
            .then(|| self.span_at(index))?
            .filter(Span::is_bulky_page)
    }

    /// Like [`Self::bulky_page_at`], for the rank of an element.
    #[inline]
    pub fn bulky_page_of_rank(&self, rank: usize) -> Option<Span<'_, T>> {
        self.is_paged()
            .then(|| self.span_of_rank(rank))?
            .filter(Span::is_bulky_page)
    }

    /// Like [`Self::seek`], but returns the item's index, the offset, and the item's count.
    #[inline]
    pub fn place_of(&self, rank: usize) -> Option<(usize, usize, usize)> {
        if let Some(span) = self.bulky_page_of_rank(rank) {
            return Some((span.indexes().start, 0, 1));
        }
        let (item, offset) = self.seek(rank)?;
        Some((item.spot().index, offset, item.count()))
    }

    /// Removes the item at `index`.
    pub fn discard(&mut self, index: usize) {
        match self.bulky_page_at(index) {
            Some(_) => self.remove_range(index..index + 1),
            None => drop(self.remove(index)),
        }
    }

    /// Replaces the item at `index`.
    pub fn replace(&mut self, index: usize, item: T) {
        if self.bulky_page_at(index).is_none() {
            return self.edit(index, |old| *old = item);
        }
        self.insert(index, item);
        self.discard(index + 1);
    }

    /// Adds the pages that are read when these items are discarded, replaced, or become an end.
    pub fn need_unless_bulky(&self, indexes: Range<usize>, needs: &mut PageNeeds) {
        for span in self.spans(indexes).filter(|it| !it.is_bulky_page()) {
            span.need(needs);
        }
    }
}

impl<T: Pageable> CountedTree<T> {
    /// Changes a bulky item on disk by a summary of the same size, which [`Pageable::amend`] applies.
    /// Clones keep the old one. Returns `None` if the item has to be edited instead.
    #[must_use]
    pub fn amend(&mut self, index: usize, summary: Vec<u8>) -> Option<()> {
        let (span, store) = (self.bulky_page_at(index)?, &self.paging.as_ref()?.store);
        let old = span.page.filter(|it| it.is_in(&**store))?;
        assert_eq!(old.summary().len(), summary.len());
        store.retain_page(old.locator()).then_some(())?;
        let page = Page::new::<T>(store, old.locator(), 1, span.key, Some(summary));
        self.set_page(index..index + 1, &page);
        self.end_loans();
        Some(())
    }
}
