//! Reading and changing a tree that has pages.
//!
//! *Invariant: moving items to disk and back changes no index, rank, key or content size.*

use std::ops::Range;
use std::sync::Arc;

use super::CountedTree;
use super::ends::{ColdItems, End};
use super::repair::Repairer;
use crate::item::{Item, Sums};
use crate::node::{BottomChange, Cut, Subtree, filled, sums_of};
use crate::page::{Loans, Page, PageStore};

/// Lookups keep about this much, since one command may read more pages than fit into memory.
const LENT_MAX_BYTES: usize = 256 << 10;

/// What a tree has on disk, or could move there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PageUsage {
    /// The number of pages.
    pub pages: usize,
    /// Their size.
    pub disk_bytes: usize,
    /// The memory of the items that could go to disk.
    pub hot_bytes: usize,
    /// The memory of the pages that it has lent.
    pub lent_bytes: usize,
}

impl std::ops::AddAssign for PageUsage {
    fn add_assign(&mut self, other: Self) {
        self.pages += other.pages;
        self.disk_bytes += other.disk_bytes;
        self.hot_bytes += other.hot_bytes;
        self.lent_bytes += other.lent_bytes;
    }
}

/// The part of a tree that exists from its first page on.
#[derive(Clone)]
pub(super) struct Paging<T: Item> {
    pub(super) store: Arc<dyn PageStore>,
    /// Moves some items to disk, and returns the memory freed. Only pageable items have this code.
    pub(super) write_back: fn(&mut CountedTree<T>, &Arc<dyn PageStore>) -> usize,
    /// The index at which the next spill begins.
    pub(super) hand: usize,
    /// The front and the back, while they are on disk.
    pub(super) ends: [Option<ColdItems<T>>; 2],
    pub(super) totals: PageTotals,
    pub(super) loans: Loans,
    pub(super) repairer: Repairer<T>,
}

/// Sums over pages. Nodes do not have them, since each edit of any tree would pay for that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PageTotals {
    pub(super) pages: usize,
    pub(super) items: usize,
    pub(super) disk_bytes: usize,
    pub(super) heap_bytes: usize,
}

impl PageTotals {
    pub(super) fn add(&mut self, page: &Page) {
        self.pages += 1;
        self.items += page.items();
        self.disk_bytes += page.locator().bytes as usize;
        self.heap_bytes += page.heap_bytes();
    }

    pub(super) fn subtract(&mut self, page: &Page) {
        self.pages -= 1;
        self.items -= page.items();
        self.disk_bytes -= page.locator().bytes as usize;
        self.heap_bytes -= page.heap_bytes();
    }
}

impl<T: Item> CountedTree<T> {
    /// Whether any items are on disk.
    #[inline]
    pub fn is_paged(&self) -> bool {
        self.paging.as_ref().is_some_and(|it| it.totals.pages > 0)
    }

    /// Returns the memory of the pages that lookups have read. They are held until
    /// [`Self::end_loans`], or until a page is edited. A clone holds none of them.
    #[inline]
    pub fn lent_bytes(&self) -> usize {
        self.paging.as_ref().map_or(0, |it| it.loans.bytes())
    }

    /// Whether further lookups should use a clone, which releases its pages when it is dropped.
    #[inline]
    pub fn has_lent_enough(&self) -> bool {
        self.lent_bytes() > LENT_MAX_BYTES
    }

    /// Releases the pages that lookups have read, if they are many.
    #[inline]
    pub fn limit_loans(&mut self) {
        if self.has_lent_enough() {
            self.end_loans();
        }
    }

    /// Releases the pages that lookups have read.
    #[inline]
    pub fn end_loans(&mut self) {
        if let Some(paging) = &mut self.paging {
            paging.loans = Loans::default();
        }
    }

    /// Whether the bits of an index are its path. Pages divide the full nodes of an array.
    #[inline]
    pub(super) fn has_full_nodes(&self) -> bool {
        T::IS_ARRAY && self.paging.is_none()
    }

    pub(super) fn page_totals(&self) -> PageTotals {
        (self.paging.as_ref()).map_or_else(PageTotals::default, |it| it.totals)
    }

    #[cold]
    #[inline(never)]
    pub(super) fn lend(&self, page: &Page) -> &[Option<T>] {
        page.or_give_up(self.try_lend(page)).slots()
    }

    /// Brings the item at `index` into memory. Others may go to disk for it, because a single
    /// command can edit more pages than fit into memory.
    #[cold]
    #[inline(never)]
    pub(super) fn prepare_edit(&mut self, index: usize) {
        if self.locate_unread(index).0.is_err() {
            self.make_room();
            self.thaw(index);
        }
    }

    /// Prepares an insertion before `index`. Returns whether it is at the start of a page, which
    /// then stays on disk.
    #[cold]
    #[inline(never)]
    pub(super) fn prepare_insertion(&mut self, index: usize) -> bool {
        if self.is_within_page(index) {
            self.prepare_edit(index);
        }
        self.is_cold(index)
    }

    /// Thaws the pages that lose some of their items, and subtracts those that lose all.
    #[cold]
    #[inline(never)]
    pub(super) fn prepare_removal(&mut self, indexes: Range<usize>) {
        for boundary in [indexes.start, indexes.end] {
            if self.is_within_page(boundary) {
                self.thaw(boundary);
            }
        }
        let mut totals = self.page_totals();
        for page in self.spans(indexes).filter_map(|span| span.page) {
            totals.subtract(page);
        }
        self.note_fewer_pages(totals);
    }

    /// Whether the item at `index` and the one before it are in the same page.
    fn is_within_page(&self, index: usize) -> bool {
        let span = self.span_at(index);
        span.is_some_and(|it| it.page.is_some() && it.indexes().start < index)
    }

    fn make_room(&mut self) {
        if let Some(paging) = self.paging.as_ref().filter(|it| !it.store.count_thawed(0)) {
            let store = paging.store.clone();
            let freed = (paging.write_back)(self, &store);
            store.count_thawed(-(freed as isize));
        }
    }

    pub(super) fn thaw(&mut self, index: usize) {
        let (Err(page), Some(paging)) = (self.locate_unread(index).0, &self.paging) else {
            return;
        };
        let (loaded, mut totals) = (page.or_give_up(self.load_or_repair(page)), paging.totals);
        paging
            .store
            .count_thawed(sums_of(loaded.slots::<T>()).heap_bytes as isize);
        totals.subtract(page);
        let slots = loaded.slots::<T>();
        if self.is_end(index) {
            self.set_end(End::at(index), Ok(filled(&slots[0]).clone()));
            return self.note_fewer_pages(totals);
        }
        self.change_bottom(index, Cut::Half, &mut |cold, _| {
            let hot = Subtree::bottom(slots.len(), &mut |at| slots[at].clone());
            assert_eq!(
                cold.sums,
                Sums {
                    heap_bytes: 0,
                    ..hot.sums
                }
            );
            *cold = hot;
            None
        });
        self.note_fewer_pages(totals);
    }

    pub(super) fn note_fewer_pages(&mut self, totals: PageTotals) {
        match &mut self.paging {
            Some(paging) if totals.pages > 0 || T::IS_ARRAY => {
                (paging.totals, paging.loans) = (totals, Loans::default());
            }
            paging => *paging = None,
        }
    }

    /// Like [`Subtree::change_bottom`], with an index of the tree.
    pub(super) fn change_bottom(
        &mut self,
        index: usize,
        cut: Cut,
        change: &mut BottomChange<'_, T>,
    ) {
        self.totals.subtract(self.middle_sums());
        self.root_mut().change_bottom(index - 1, cut, change);
        self.totals.add(self.middle_sums());
    }
}
