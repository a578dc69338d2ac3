//! The tree as a whole: two ends, and the nodes between them.

mod bulky;
mod change;
mod ends;
mod find;
mod items;
mod paged_tree;
mod paging;
mod repair;
mod spans;
mod spill;

use std::fmt;

pub(crate) use self::ends::End;
pub use self::items::Items;
pub use self::paged_tree::{PageRecord, PagedTree, Run};
pub use self::paging::PageUsage;
use self::paging::{PageTotals, Paging};
pub use self::repair::{DamagedPage, PageName};
pub use self::spans::Span;
pub use self::spill::TreeSpill;
use crate::item::{Item, Shared, Sums};
use crate::node::{Node, Subtree};

/// A sequence of items. A clone copies no node, and a change copies only the shared nodes above
/// its item. Reading or editing the first or the last item touches no node.
///
/// Invariants: there is a front from one item on, a back from two and a `middle` from three; an end
/// that is on disk is in `paging`; all bottom nodes have the same depth; in an array that never had
/// pages, only the last node of each level is not full.
#[derive(Clone)]
pub struct CountedTree<T: Item> {
    front: Option<T>,
    back: Option<T>,
    middle: Option<Shared<Subtree<T>>>,
    totals: Sums,
    paging: Option<Box<Paging<T>>>,
}

impl<T: Item> CountedTree<T> {
    /// Returns the number of items.
    #[inline]
    pub fn len(&self) -> usize {
        self.totals.items
    }

    /// Whether there are no items.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of elements in all items.
    #[inline]
    pub fn count(&self) -> usize {
        self.totals.count
    }

    /// Returns the sum of [`Item::content_bytes`].
    #[inline]
    pub fn content_bytes(&self) -> usize {
        self.totals.content_bytes
    }

    /// Returns the sum of [`Item::heap_bytes`] over the items in memory, plus an estimate for the nodes
    /// and pages.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        const ITEMS_PER_NODE: usize = 16;
        let each = size_of::<Option<T>>() + size_of::<Subtree<T>>().div_ceil(ITEMS_PER_NODE);
        let bytes = self.totals.heap_bytes + self.len().saturating_sub(2) * each;
        let Some(Paging { totals, .. }) = self.paging.as_deref() else {
            return bytes;
        };
        // Pages leave the inner nodes half full.
        let each_page = size_of::<Subtree<T>>() * 8 / 7;
        bytes + totals.pages * each_page + totals.heap_bytes - totals.items * each
    }

    pub(crate) fn middle(&self) -> Option<&Subtree<T>> {
        self.middle.as_deref()
    }

    /// Panics if the shape or a sum is wrong. For tests.
    pub fn check_invariants(&self) {
        let ends = [End::Front, End::Back].map(|end| self.end_sums(end));
        assert_eq!(
            ends.map(|it| it.is_some()),
            [!self.is_empty(), self.len() > 1]
        );
        let mut sums = Sums::default();
        if let Some(root) = self.middle() {
            assert!(!matches!(&root.node, Node::Inner(_, children) if children.len() < 2));
            sums = root.check(0, self.has_full_nodes());
        }
        ends.into_iter().flatten().for_each(|end| sums.add(end));
        assert_eq!(self.totals, sums);
        let mut pages = PageTotals::default();
        for page in self.spans(0..self.len()).filter_map(|span| span.page) {
            pages.add(page);
        }
        assert_eq!(self.page_totals(), pages);
    }
}

impl<T: Item> Default for CountedTree<T> {
    #[inline]
    fn default() -> Self {
        Self {
            front: None,
            back: None,
            middle: None,
            totals: Sums::default(),
            paging: None,
        }
    }
}

impl<T: Item> fmt::Debug for CountedTree<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} elements in {} items", self.count(), self.len())
    }
}

impl<T: Item> FromIterator<T> for CountedTree<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let mut tree = Self::default();
        for item in items {
            tree.push(item);
        }
        tree
    }
}
