//! The first and the last item. Only a [bulky](Item::BULKY_BYTES) one can be on disk: its slot is then
//! empty, so a lookup in memory needs no further test.

use std::{mem, slice};

use super::CountedTree;
use crate::item::{Item, ItemRef, Shared, Sums};
use crate::node::{Cut, Node, Slots, Subtree, filled};
use crate::page::Page;

/// A single item is the front.
#[derive(Clone, Copy)]
pub(crate) enum End {
    Front,
    Back,
}

impl End {
    /// Returns the end that has this index.
    #[inline]
    pub(super) fn at(index: usize) -> Self {
        if index == 0 { Self::Front } else { Self::Back }
    }
}

/// A page, with what its tree knows of it.
#[derive(Clone)]
pub(crate) struct ColdItems<T: Item> {
    pub(super) key: T::Key,
    pub(super) sums: Sums,
    pub(crate) page: Page,
}

impl<T: Item> From<ColdItems<T>> for Subtree<T> {
    fn from(ColdItems { key, sums, page }: ColdItems<T>) -> Self {
        let node = Node::Cold(page);
        Self { key, sums, node }
    }
}

/// An item, or the page that has it.
type EndItem<T> = Result<T, ColdItems<T>>;

impl<T: Item> CountedTree<T> {
    /// Returns the first item.
    #[inline]
    pub fn first(&self) -> Option<&T> {
        self.end_item(End::Front).map(ItemRef::lend)
    }

    /// Returns the last item.
    #[inline]
    pub fn last(&self) -> Option<&T> {
        (self.end_item(End::Back).map(ItemRef::lend)).or_else(|| self.first())
    }

    /// Returns the first item, unless it is on disk.
    #[inline]
    pub fn first_in_memory(&self) -> Option<&T> {
        self.front.as_ref()
    }

    /// Returns the last item, unless it is on disk.
    #[inline]
    pub fn last_in_memory(&self) -> Option<&T> {
        (self.back.as_ref()).or_else(|| self.front.as_ref().filter(|_| self.len() == 1))
    }

    #[inline]
    fn end_slot(&self, end: End) -> &Option<T> {
        match end {
            End::Front => &self.front,
            End::Back => &self.back,
        }
    }

    /// Returns a property of an end, from its item or from its page.
    #[inline]
    pub(crate) fn map_end<'a, R>(
        &'a self,
        end: End,
        hot: impl FnOnce(&'a T) -> R,
        cold: impl FnOnce(&'a ColdItems<T>) -> R,
    ) -> Option<R> {
        match self.end_slot(end) {
            Some(item) => Some(hot(item)),
            None if T::BULKY_BYTES.is_none() => None,
            None => self.paging.as_ref()?.ends[end as usize].as_ref().map(cold),
        }
    }

    #[inline]
    pub(super) fn end_item(&self, end: End) -> Option<ItemRef<'_, T>> {
        let item = self.map_end(end, |item| item, |cold| filled(&self.lend(&cold.page)[0]))?;
        Some(ItemRef::new(item, self.end_index(end), 0))
    }

    #[inline]
    pub(crate) fn end_index(&self, end: End) -> usize {
        match end {
            End::Front => 0,
            End::Back => self.len() - 1,
        }
    }

    #[inline]
    pub(super) fn end_key(&self, end: End) -> Option<&T::Key> {
        self.map_end(end, T::key, |cold| &cold.key)
    }

    #[inline]
    pub(super) fn end_sums(&self, end: End) -> Option<Sums> {
        self.map_end(end, Sums::of, |cold| cold.sums)
    }

    #[inline]
    pub(super) fn end_slots(&self, end: End) -> Slots<'_, T> {
        let slots = Ok(slice::from_ref(self.end_slot(end)));
        self.map_end(end, |_| slots, |cold| Err(&cold.page))
            .unwrap_or(slots)
    }

    /// Returns the index and the memory of each end that could go to disk.
    pub(super) fn spillable_ends(&self) -> impl Iterator<Item = (usize, usize)> {
        [End::Front, End::Back].into_iter().filter_map(|end| {
            // The count needs no look at the content.
            let sums = Sums::of(self.end_slot(end).as_ref().filter(|it| it.count() == 1)?);
            sums.is_bulky::<T>()
                .then(|| (self.end_index(end), sums.heap_bytes))
        })
    }

    /// Leaves all totals to the caller.
    fn swap_end(&mut self, end: End, new: Option<EndItem<T>>) -> Option<EndItem<T>> {
        let (hot, mut cold) = match new.transpose() {
            Ok(hot) => (hot, None),
            Err(cold) => (None, Some(cold)),
        };
        if let Some(paging) = &mut self.paging {
            mem::swap(&mut paging.ends[end as usize], &mut cold);
        }
        let hot = match end {
            End::Front => mem::replace(&mut self.front, hot),
            End::Back => mem::replace(&mut self.back, hot),
        };
        hot.map(Ok).or(cold.map(Err))
    }

    /// Leaves the totals of pages to the caller.
    pub(super) fn set_end(&mut self, end: End, new: EndItem<T>) {
        self.totals.subtract(self.end_sums(end).unwrap_or_default());
        self.swap_end(end, Some(new));
        self.totals.add(self.end_sums(end).unwrap_or_default());
    }

    /// Moves the page of an end inwards, if it has one, after a new item has taken the slot.
    #[cold]
    pub(super) fn displace_cold_end(&mut self, end: End) {
        // Otherwise a loader that looks at each last item would hold them all.
        self.end_loans();
        match (self.paging.as_mut()).and_then(|it| it.ends[end as usize].take()) {
            Some(cold) if self.len() == 2 => drop(self.swap_end(End::Back, Some(Err(cold)))),
            Some(cold) => self.extend_middle(end, cold),
            None => {}
        }
    }

    /// Leaves all totals to the caller.
    pub(super) fn extend_middle(&mut self, end: End, cold: ColdItems<T>) {
        let mut new = Some(Subtree::from(cold));
        match (self.middle_sums().items, end) {
            (0, _) => self.middle = new.map(Shared::new),
            (_, End::Front) => self
                .root_mut()
                .change_bottom(0, Cut::Front, &mut |first, _| {
                    Some(mem::replace(first, new.take()?))
                }),
            (len, End::Back) => self
                .root_mut()
                .change_bottom(len - 1, Cut::Back, &mut |_, _| new.take()),
        }
    }

    /// Removes the end at `index`, and returns it or its page. Its neighbour takes its place.
    #[inline(never)]
    pub(super) fn remove_end(&mut self, index: usize) -> Result<T, Page> {
        let inner = index.saturating_sub(2);
        let next = if self.len() <= 2 {
            (index == 0)
                .then(|| self.swap_end(End::Back, None))
                .flatten()
        } else if let Some(span) = self.bulky_page_at(inner + 1) {
            let cold = span.page.map(|page| span.in_page(page.clone()));
            self.remove_from_middle(inner..inner + 1);
            cold.map(Err)
        } else {
            Some(Ok(self.take_from_middle(inner)))
        };
        let old = self
            .swap_end(End::at(index), next)
            .expect("the item exists");
        self.totals
            .subtract(old.as_ref().map_or_else(|cold| cold.sums, Sums::of));
        old.map_err(|cold| {
            let mut totals = self.page_totals();
            totals.subtract(&cold.page);
            self.note_fewer_pages(totals);
            cold.page
        })
    }
}
