//! What can be known of a tree without reading its pages.

use std::ops::Range;

use super::CountedTree;
use super::ends::{ColdItems, End};
use crate::item::{Item, Sums};
use crate::node::{Node, bottom_slot, filled, items_before};
use crate::page::{Page, PageNeeds};

/// A larger page is not read on speculation.
const EXPECTED_MAX_BYTES: u32 = 1 << 20;

/// The items of a bottom node, or an end of the tree. They are in memory or on disk together.
pub struct Span<'a, T: Item> {
    /// The key of the first item.
    pub key: &'a T::Key,
    /// The page, if they are on disk.
    pub page: Option<&'a Page>,
    /// Empty for a page.
    pub(super) slots: &'a [Option<T>],
    pub(super) before: Sums,
    pub(super) sums: Sums,
}

impl<T: Item> Span<'_, T> {
    /// Returns the indexes of its items.
    pub fn indexes(&self) -> Range<usize> {
        self.before.items..self.before.items + self.sums.items
    }

    /// Returns the ranks of its elements.
    pub fn ranks(&self) -> Range<usize> {
        self.before.count..self.before.count + self.sums.count
    }

    /// Returns the sum of [`Item::content_bytes`].
    pub fn content_bytes(&self) -> usize {
        self.sums.content_bytes
    }

    /// Describes its items once they are in this page.
    pub(super) fn in_page(&self, page: Page) -> ColdItems<T> {
        let (key, mut sums) = (self.key.clone(), self.sums);
        sums.heap_bytes = 0;
        ColdItems { key, sums, page }
    }

    /// Adds its page, if any. Returns whether its items can be read without the disk.
    pub fn need(&self, needs: &mut PageNeeds) -> bool {
        self.page.is_none_or(|page| needs.add(page))
    }
}

impl<T: Item> CountedTree<T> {
    /// Returns the span that has the item at `index`.
    pub fn span_at(&self, index: usize) -> Option<Span<'_, T>> {
        let span = self.last_span(&|before, _| before.items <= index);
        span.filter(|_| index < self.len())
    }

    /// Returns the span that [`Self::seek`] would read.
    pub fn span_of_rank(&self, rank: usize) -> Option<Span<'_, T>> {
        let span = self.last_span(&|before, _| before.count <= rank);
        span.filter(|_| rank < self.count())
    }

    /// Returns the span that [`Self::seek_content`] would read.
    pub fn span_of_content(&self, byte: usize) -> Option<Span<'_, T>> {
        let span = self.last_span(&|before, _| before.content_bytes <= byte);
        span.filter(|_| byte < self.content_bytes())
    }

    /// Returns the span that [`Self::search`] would read.
    pub fn span_of_key(&self, passes: impl Fn(&T::Key) -> bool) -> Option<Span<'_, T>> {
        self.last_span(&|_, key| passes(key))
    }

    /// Returns the spans that have any of these items.
    pub fn spans(&self, mut indexes: Range<usize>) -> impl Iterator<Item = Span<'_, T>> {
        std::iter::from_fn(move || {
            let span = self.span_at(indexes.next()?)?;
            indexes.start = span.indexes().end;
            Some(span)
        })
    }

    /// Whether the item at `index` is in a page.
    #[inline]
    pub fn is_cold(&self, index: usize) -> bool {
        self.is_paged() && self.span_at(index).is_some_and(|it| it.page.is_some())
    }

    /// Adds the pages of those items that exist. Returns whether all can be read without the disk.
    pub fn need_items(&self, indexes: Range<usize>, needs: &mut PageNeeds) -> bool {
        let mut has_all = true;
        for span in self.spans(if self.is_paged() { indexes } else { 0..0 }) {
            has_all &= span.need(needs);
            if !has_all && needs.has_ended() {
                break;
            }
        }
        has_all
    }

    /// Like [`Self::need_items`], for the ranks of elements.
    pub fn need_ranks(&self, ranks: Range<usize>, needs: &mut PageNeeds) -> bool {
        !self.is_paged() || self.need_items(self.spanned_by(ranks), needs)
    }

    /// Returns the indexes of all items in the spans that have any of these ranks.
    pub fn spanned_by(&self, ranks: Range<usize>) -> Range<usize> {
        let Some(first) = self.span_of_rank(ranks.start).filter(|_| !ranks.is_empty()) else {
            return 0..0;
        };
        let last = self.span_of_rank(ranks.end - 1);
        first.indexes().start..last.map_or(self.len(), |it| it.indexes().end)
    }

    /// Adds the pages of these items to [`PageNeeds::ahead`].
    pub fn expect_items(&self, indexes: Range<usize>, needs: &mut PageNeeds) {
        let pages = self.spans(indexes).filter_map(|span| span.page);
        let pages = pages.filter(|page| page.locator().bytes <= EXPECTED_MAX_BYTES);
        (needs.ahead).extend(pages.filter(|page| page.loaded().is_none()).cloned());
    }

    /// Calls `visit` with each index and item until it returns false; returns whether it never has.
    /// Unlike lookups and iterators, this holds one page at a time, and can end at
    /// [damage](crate::catch_damage).
    pub fn visit(
        &self,
        mut indexes: Range<usize>,
        is_reversed: bool,
        visit: &mut dyn FnMut(usize, &T) -> bool,
    ) -> bool {
        indexes.end = indexes.end.min(self.len());
        let mut take = || {
            if is_reversed {
                indexes.next_back()
            } else {
                indexes.next()
            }
        };
        let mut next = take();
        while let Some(first) = next {
            let (slots, path) = self.locate_unread(first);
            let loaded = slots.map_err(|page| page.unless_damaged(|| self.load_or_repair(page)));
            let slots = match &loaded {
                Ok(slots) => *slots,
                Err(Some(loaded)) => loaded.slots(),
                Err(None) => return false,
            };
            let start = first - bottom_slot(path);
            while let Some(index) = next
                && let Some(slot) = slots.get(index.wrapping_sub(start))
            {
                if !visit(index, filled(slot)) {
                    return false;
                }
                next = take();
            }
        }
        true
    }

    /// Returns the last span whose start passes, or else the first. The test gets the sums of all
    /// earlier items, and the first key.
    #[inline(never)]
    pub(super) fn last_span(&self, passes: &dyn Fn(&Sums, &T::Key) -> bool) -> Option<Span<'_, T>> {
        let mut before = self.end_sums(End::Front)?;
        if let Some(key) = self.end_key(End::Back) {
            let mut before = before;
            before.add(self.middle_sums());
            if passes(&before, key) {
                return self.end_span(End::Back, before);
            }
        }
        let Some(mut subtree) = self.middle().filter(|root| passes(&before, &root.key)) else {
            return self.end_span(End::Front, Sums::default());
        };
        let mut sums = subtree.sums;
        let (slots, page) = loop {
            let children = match &subtree.node {
                Node::Bottom(slots) => break (&slots[..], None),
                Node::Cold(page) => break (&[][..], Some(page)),
                Node::Inner(_, children) => children,
            };
            for (slot, child) in children.iter().enumerate() {
                (subtree, sums) = (child, child.sums);
                sums.items -= items_before(children, slot);
                let mut behind = before;
                behind.add(sums);
                if (children.get(slot + 1)).is_none_or(|next| !passes(&behind, &next.key)) {
                    break;
                }
                before = behind;
            }
        };
        Some(Span {
            key: &subtree.key,
            page,
            slots,
            before,
            sums,
        })
    }

    fn end_span(&self, end: End, before: Sums) -> Option<Span<'_, T>> {
        let slots = self.end_slots(end);
        Some(Span {
            key: self.end_key(end)?,
            page: slots.err(),
            slots: slots.unwrap_or_default(),
            before,
            sums: self.end_sums(end)?,
        })
    }
}
