//! Moving items to disk, in three steps, so that the tree can change while they are written.

use std::any::Any;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::paged_tree::PagedTree;
use super::paging::{PageTotals, Paging};
use super::repair::Repairer;
use super::{CountedTree, End, Span};
use crate::item::Sums;
use crate::node::{Cut, Node, filled, sums_of};
use crate::page::{Loans, Page, PageBytes, PageStore, Pageable};

/// A larger item stays in memory, since reading it would take several times its size.
const ITEM_MAX_BYTES: usize = 256 << 20;

/// An edit that lacks memory writes back this much.
const WRITE_BACK_BYTES: usize = 256 << 10;

/// Items of one tree that are on their way to disk.
pub struct TreeSpill {
    /// The tree when they were chosen. Since it shares them, none can change in place.
    snapshot: Box<dyn PagedTree>,
    store: Arc<dyn PageStore>,
    /// The items of each page.
    runs: Vec<Range<usize>>,
    /// The pages that have been written.
    pages: Vec<Page>,
    /// The memory of the items.
    pub heap_bytes: usize,
}

impl TreeSpill {
    /// Writes the pages. Blocks.
    ///
    /// # Errors
    /// The store fails. The pages before that can still be applied.
    pub fn write(&mut self) -> io::Result<()> {
        for run in &self.runs[self.pages.len()..] {
            let page = self.snapshot.write_items(run.clone(), &self.store)?;
            self.pages.push(page);
        }
        Ok(())
    }
}

impl<T: Pageable> CountedTree<T> {
    pub(super) fn choose_pages(
        &self,
        bytes: usize,
        store: &Arc<dyn PageStore>,
    ) -> Option<TreeSpill> {
        let (mut runs, mut heap_bytes) = (Vec::new(), 0);
        for mut indexes in self.spill_order().into_iter().flatten() {
            while heap_bytes < bytes
                && let Some(span) = self.first_hot_span(indexes.clone())
            {
                indexes.start = span.indexes().start;
                let mut rest = span.slots;
                while !rest.is_empty() && heap_bytes < bytes {
                    let (run, behind) = rest.split_at(page_len(rest, &**store));
                    let first = filled(&run[0]);
                    if first.stored_bytes() <= ITEM_MAX_BYTES && !first.is_pinned() {
                        runs.push(indexes.start..indexes.start + run.len());
                        heap_bytes += sums_of(run).heap_bytes;
                    }
                    (rest, indexes.start) = (behind, indexes.start + run.len());
                }
            }
        }
        for (index, end_bytes) in self.spillable_ends() {
            if heap_bytes < bytes && self.get(index)?.stored_bytes() <= ITEM_MAX_BYTES {
                runs.push(index..index + 1);
                heap_bytes += end_bytes;
            }
        }
        (!runs.is_empty()).then(|| TreeSpill {
            snapshot: Box::new(self.clone()),
            store: store.clone(),
            runs,
            pages: Vec::new(),
            heap_bytes,
        })
    }

    /// Goes on from the last spill, so the items that have been in memory longest tend to go first.
    /// The two outer nodes go last, because queues work there.
    fn spill_order(&self) -> Option<[Range<usize>; 4]> {
        self.middle()?;
        let first = self.span_at(1)?.indexes();
        let last = self.span_at(self.len() - 2)?.indexes();
        let inner = first.end..last.start.max(first.end);
        let hand = self.paging.as_ref().and_then(|it| self.span_at(it.hand));
        let hand = hand
            .map_or(0, |it| it.indexes().start)
            .clamp(inner.start, inner.end);
        Some([
            hand..inner.end,
            inner.start..hand,
            first,
            inner.end..last.end,
        ])
    }

    /// Pages count as no memory, so a search by memory passes them.
    fn first_hot_span(&self, indexes: Range<usize>) -> Option<Span<'_, T>> {
        let passed = self.span_at(indexes.start)?.before.heap_bytes;
        let span = self.last_span(&|before, _| before.heap_bytes <= passed)?;
        indexes.contains(&span.indexes().start).then_some(span)
    }

    /// Encodes those of these items that exist, as one page.
    pub fn encode_items(&self, indexes: Range<usize>) -> PageBytes {
        // The store appends the shape and its checksums.
        const SPARE_BYTES: usize = 64;
        let (mut page, mut bytes) = (PageBytes::default(), 0);
        self.visit(indexes.clone(), false, &mut |_, item| {
            bytes += item.stored_bytes() + SPARE_BYTES;
            true
        });
        page.content.reserve(bytes);
        self.visit(indexes, false, &mut |_, item| {
            item.encode(&mut page);
            true
        });
        page
    }

    pub(super) fn replace_by_pages(&mut self, spill: &TreeSpill) {
        let Some(old) = (&*spill.snapshot as &dyn Any).downcast_ref::<Self>() else {
            return;
        };
        let gaps = self.gaps(old);
        for (run, page) in spill.runs.iter().zip(&spill.pages) {
            let start = match gaps[..gaps.partition_point(|it| it.old.end <= run.start)].last() {
                Some(gap) => run.start - gap.old.end + gap.new.end,
                None => run.start,
            };
            let indexes = start..start + run.len();
            if self.has_in_one_node(indexes.clone(), old, run.clone()) {
                self.replace_by_page(indexes, page, &spill.store);
            }
        }
    }

    /// Whether the items at `indexes` are in one bottom node, and are those at `run` in `old`.
    fn has_in_one_node(&self, indexes: Range<usize>, old: &Self, run: Range<usize>) -> bool {
        let span = self.span_at(indexes.start);
        let mut pairs = self.range(indexes.clone()).zip(old.range(run));
        span.filter(|it| !self.is_end(indexes.start) || it.sums.is_bulky::<T>())
            .is_some_and(|it| it.page.is_none() && indexes.end <= it.indexes().end)
            && pairs.all(|(new, old)| {
                new.identity() == old.identity()
                    && Sums::of(&*new) == Sums::of(&*old)
                    && T::encode_key(new.key()) == T::encode_key(old.key())
            })
    }

    fn replace_by_page(&mut self, indexes: Range<usize>, page: &Page, store: &Arc<dyn PageStore>) {
        let paging = self.paging_for(store);
        paging.totals.add(page);
        paging.hand = indexes.end;
        self.set_page(indexes, page);
    }

    /// Puts a page in the place of items of one span. Leaves the totals of pages to the caller.
    pub(super) fn set_page(&mut self, indexes: Range<usize>, page: &Page) {
        let span = self.span_at(indexes.start).expect("the item exists");
        let all = span.indexes();
        if self.is_end(all.start) {
            return self.set_end(End::at(all.start), Err(span.in_page(page.clone())));
        }
        if all.start < indexes.start {
            self.change_bottom(indexes.start, Cut::Half, &mut |node, slot| {
                node.split_off(slot)
            });
        }
        self.change_bottom(indexes.start, Cut::Half, &mut |node, _| {
            let rest = (indexes.end < all.end).then(|| node.split_off(indexes.len()));
            (node.node, node.sums.heap_bytes) = (Node::Cold(page.clone()), 0);
            rest.flatten()
        });
    }

    pub(super) fn paging_for(&mut self, store: &Arc<dyn PageStore>) -> &mut Paging<T> {
        self.paging.get_or_insert_with(|| {
            Box::new(Paging {
                store: store.clone(),
                // The store reports its failures, and the items stay in memory.
                write_back: |tree, store| tree.spill(WRITE_BACK_BYTES, store).unwrap_or(0),
                hand: 0,
                ends: [None, None],
                totals: PageTotals::default(),
                loans: Loans::default(),
                repairer: Repairer::default(),
            })
        })
    }
}

/// Returns the number of items in the first of the similar pages that these are divided into.
pub(super) fn page_len<T: Pageable>(slots: &[Option<T>], store: &dyn PageStore) -> usize {
    let max_bytes = T::PAGE_BYTES.min(store.page_bytes_max());
    let sizes = slots.iter().map(|slot| filled(slot).stored_bytes().max(1));
    let total: usize = sizes.clone().sum();
    let (even_bytes, mut bytes) = (total / total.div_ceil(max_bytes), 0);
    let fitting = sizes.take_while(|size| {
        bytes += size;
        bytes - size < even_bytes && bytes <= max_bytes
    });
    fitting.count().max(1)
}
