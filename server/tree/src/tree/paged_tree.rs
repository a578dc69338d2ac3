//! [`PagedTree`]: what the disk tier does with a tree, whatever its items are.

use std::any::Any;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::ends::{ColdItems, End};
use super::spill::page_len;
use super::{CountedTree, PageName, PageUsage, Span, TreeSpill};
use crate::item::Sums;
use crate::node::BOTTOM_MAX;
use crate::page::{Page, PageBytes, PageLocator, PageNeeds, PageStore, Pageable, Unreadable};

/// Consecutive items, as a node's own checkpoint has them.
pub enum Run {
    /// The items themselves.
    Hot(PageBytes),
    /// The page that has them.
    Cold(PageRecord),
}

/// What a tree knows of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRecord {
    /// Where it is stored.
    pub locator: PageLocator,
    /// The encoded key of its first item, or its [summary](Page::summary).
    pub key: Vec<u8>,
    /// The number of its items.
    pub items: usize,
    /// The number of its elements.
    pub count: usize,
    /// The sum of [`Item::content_bytes`](crate::Item::content_bytes).
    pub content_bytes: usize,
}

impl PageRecord {
    pub(super) fn of<T: Pageable>(span: &Span<'_, T>, page: &Page) -> Self {
        Self {
            locator: page.locator(),
            key: match page.summary() {
                [] => T::encode_key(span.key),
                summary => summary.to_vec(),
            },
            items: span.sums.items,
            count: span.sums.count,
            content_bytes: span.sums.content_bytes,
        }
    }
}

/// A [`CountedTree`] of [`Pageable`] items.
pub trait PagedTree: Any + Send + Sync {
    /// Returns its sizes. Constant time.
    fn usage(&self) -> PageUsage;

    /// Returns [`PageStore::whole_value_bytes`] of its store; no limit without one.
    fn whole_value_bytes(&self) -> u64;

    /// Returns the content size of these elements, without spans that also have others. Reads no page.
    fn content_within(&self, ranks: Range<usize>) -> usize;

    /// See [`CountedTree::end_loans`].
    fn end_loans(&mut self);

    /// Adds all its pages, in order.
    fn need_all(&self, needs: &mut PageNeeds);

    /// Chooses items with about this much memory; `None` if none can go to disk.
    fn plan_spill(&self, bytes: usize, store: &Arc<dyn PageStore>) -> Option<TreeSpill>;

    /// Writes the items of one page, for [`TreeSpill::write`].
    ///
    /// # Errors
    /// The store fails.
    fn write_items(&self, indexes: Range<usize>, store: &Arc<dyn PageStore>) -> io::Result<Page>;

    /// Replaces the written items by their pages, except those that have changed since the plan.
    fn apply_spill(&mut self, spill: &TreeSpill);

    /// Plans, writes and applies a spill. Returns the memory freed. Blocks.
    ///
    /// # Errors
    /// The store fails. The tree has lost nothing.
    fn spill(&mut self, bytes: usize, store: &Arc<dyn PageStore>) -> io::Result<usize> {
        let Some(mut spill) = self.plan_spill(bytes, store) else {
            return Ok(0);
        };
        let written = spill.write();
        self.apply_spill(&spill);
        written.map(|()| spill.heap_bytes)
    }

    /// Thaws its pages in order, until `needs` cannot hold one.
    fn recall(&mut self, needs: &mut PageNeeds);

    /// Has the store repair a page, if it is one of this tree. `place` is the key of the value, and
    /// the number of the tree in it. Returns whether the page was repaired. Blocks.
    fn repair(&self, page: &Page, place: (&[u8], usize), error: &Unreadable) -> bool;

    /// Sets the place with which its own lookups and edits call [`PagedTree::repair`].
    fn set_place(&self, key: &[u8], number: usize);

    /// Adds the pages that could not be repaired. Constant time if there are none.
    fn need_damaged(&self, needs: &mut PageNeeds);

    /// Adds the pages that may take the place of an end when up to `count` elements are removed.
    fn need_next_ends(&self, count: usize, needs: &mut PageNeeds);

    /// Returns the content of another replica's page, if it has those elements. Blocks.
    fn copy_page(&self, name: &PageName) -> Option<Vec<u8>>;

    /// Returns the next run, and advances `done`, which starts at 0; `None` after the last. The two
    /// ends come first. Pages of other stores than this one are read.
    ///
    /// # Errors
    /// Such a page cannot be read.
    fn next_run(&self, done: &mut usize, store: &dyn PageStore) -> Result<Option<Run>, Unreadable>;

    /// Adds a result of [`PagedTree::next_run`] to a tree that has the earlier ones; `None` if it is
    /// invalid. The tree may be spilled in between.
    #[must_use]
    fn push_run(&mut self, run: &Run, store: &Arc<dyn PageStore>) -> Option<()>;
}

impl<T: Pageable> PagedTree for CountedTree<T> {
    fn usage(&self) -> PageUsage {
        let totals = self.page_totals();
        let end_bytes: usize = self.spillable_ends().map(|(_, bytes)| bytes).sum();
        PageUsage {
            pages: totals.pages,
            disk_bytes: totals.disk_bytes,
            hot_bytes: self.middle_sums().heap_bytes + end_bytes,
            lent_bytes: self.lent_bytes(),
        }
    }

    fn whole_value_bytes(&self) -> u64 {
        (self.paging.as_ref()).map_or(u64::MAX, |it| it.store.whole_value_bytes())
    }

    fn content_within(&self, ranks: Range<usize>) -> usize {
        let [first, last] =
            [ranks.start, ranks.end.saturating_sub(1)].map(|it| self.span_of_rank(it));
        first.zip(last).map_or(0, |(first, last)| {
            let (mut start, mut end) = (first.before.content_bytes, last.before.content_bytes);
            if first.ranks().start < ranks.start {
                start += first.sums.content_bytes;
            }
            if last.ranks().end == ranks.end {
                end += last.sums.content_bytes;
            }
            end.saturating_sub(start)
        })
    }

    fn end_loans(&mut self) {
        Self::end_loans(self);
    }

    fn need_all(&self, needs: &mut PageNeeds) {
        self.need_items(0..self.len(), needs);
    }

    fn plan_spill(&self, bytes: usize, store: &Arc<dyn PageStore>) -> Option<TreeSpill> {
        self.choose_pages(bytes, store)
    }

    fn write_items(&self, indexes: Range<usize>, store: &Arc<dyn PageStore>) -> io::Result<Page> {
        let first = self.get(indexes.start).expect("a page has an item");
        let locator = store.write_page(self.encode_items(indexes.clone()))?;
        let summary = T::SUMMARIZE.map(|summarize| summarize(self.range(indexes.clone())));
        Ok(Page::new::<T>(
            store,
            locator,
            indexes.len(),
            first.key(),
            summary,
        ))
    }

    fn apply_spill(&mut self, spill: &TreeSpill) {
        self.replace_by_pages(spill);
    }

    fn repair(&self, page: &Page, place: (&[u8], usize), error: &Unreadable) -> bool {
        self.paging.as_ref().is_some_and(|paging| {
            let damaged = self.describe_damage(page, place, error);
            damaged.is_some_and(|it| paging.store.repair_page(&it))
        })
    }

    fn copy_page(&self, name: &PageName) -> Option<Vec<u8>> {
        self.find_content(name)
    }

    fn set_place(&self, key: &[u8], number: usize) {
        self.hint_place(key, number);
    }

    fn need_next_ends(&self, count: usize, needs: &mut PageNeeds) {
        let Some(back) = self.span_at(self.len().wrapping_sub(1)) else {
            return;
        };
        let (len, kept) = (back.ranks().end, count.saturating_add(1));
        for ranks in [0..kept.min(len), len.saturating_sub(kept)..len] {
            self.need_unless_bulky(self.spanned_by(ranks), needs);
        }
    }

    fn need_damaged(&self, needs: &mut PageNeeds) {
        self.need_failed_pages(needs);
    }

    fn recall(&mut self, needs: &mut PageNeeds) {
        let mut index = 0;
        while self.is_paged()
            && let Some(span) = self.span_at(index).filter(|span| span.need(needs))
        {
            index = span.indexes().end;
            self.thaw(index - 1);
        }
    }

    fn next_run(&self, done: &mut usize, store: &dyn PageStore) -> Result<Option<Run>, Unreadable> {
        let index = match *done {
            done if done >= self.len() => return Ok(None),
            0 => 0,
            1 => self.len() - 1,
            done => done - 1,
        };
        let span = self.span_at(index).expect("the item exists");
        let Some(page) = span.page else {
            let len = page_len(&span.slots[index - span.indexes().start..], store);
            *done += len;
            return Ok(Some(Run::Hot(self.encode_items(index..index + len))));
        };
        let run = if page.is_in(store) {
            Run::Cold(PageRecord::of(&span, page))
        } else {
            // The bytes on disk lack amendments.
            let mut needs = PageNeeds::reading(usize::MAX);
            needs.add(page);
            let _held = needs.into_result()?;
            Run::Hot(self.encode_items(span.indexes()))
        };
        *done += span.sums.items;
        Ok(Some(run))
    }

    fn push_run(&mut self, run: &Run, store: &Arc<dyn PageStore>) -> Option<()> {
        let record = match run {
            Run::Cold(record) => record,
            Run::Hot(bytes) => {
                for item in T::decode(bytes)? {
                    match self.len() {
                        0 | 1 => self.push(item),
                        // An array takes items only at its back.
                        len if T::IS_ARRAY => {
                            let last = self.edit(len - 1, |back| std::mem::replace(back, item));
                            self.push(last);
                        }
                        len => self.insert(len - 1, item),
                    }
                }
                return Some(());
            }
        };
        let key = T::decode_key(&record.key)?;
        let sums = Sums {
            items: record.items,
            count: record.count,
            content_bytes: record.content_bytes,
            heap_bytes: 0,
        };
        let is_end = self.len() < 2;
        let is_valid = (1..=BOTTOM_MAX).contains(&sums.items) && (!is_end || sums.is_bulky::<T>());
        (is_valid && store.retain_page(record.locator)).then_some(())?;
        let has_summary = T::SUMMARIZE.is_some() && record.key != T::encode_key(&key);
        let summary = has_summary.then(|| record.key.clone());
        let page = Page::new::<T>(store, record.locator, record.items, &key, summary);
        self.paging_for(store).totals.add(&page);
        let cold = ColdItems { key, sums, page };
        if is_end {
            self.set_end(End::at(self.len()), Err(cold));
        } else {
            self.extend_middle(End::Back, cold);
            self.totals.add(sums);
        }
        Some(())
    }
}
