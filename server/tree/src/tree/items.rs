//! Walking over items.

use std::ops::Range;

use super::{CountedTree, End};
use crate::item::{Item, ItemRef};
use crate::node::bottom_slot;

/// An iterator over a range of items. It descends once for each bottom node.
#[derive(Clone)]
pub struct Items<'a, T: Item> {
    tree: &'a CountedTree<T>,
    indexes: Range<usize>,
    /// The bottom node that was read last, and the index and path of its first item.
    slots: &'a [Option<T>],
    first: usize,
    path: u64,
}

impl<T: Item> CountedTree<T> {
    /// Returns the items at those of `indexes` that exist.
    #[inline]
    pub fn range(&self, indexes: Range<usize>) -> Items<'_, T> {
        Items {
            tree: self,
            indexes: indexes.start..indexes.end.min(self.len()),
            slots: self.end_slots(End::Front).unwrap_or_default(),
            first: 0,
            path: 0,
        }
    }
}

impl<'a, T: Item> Items<'a, T> {
    #[inline]
    fn at(&mut self, index: usize) -> Option<ItemRef<'a, T>> {
        if index.wrapping_sub(self.first) >= self.slots.len() {
            self.descend(index);
        }
        let slot = index - self.first;
        let item = self.slots.get(slot)?.as_ref()?;
        Some(ItemRef::new(item, index, self.path | slot as u64))
    }

    /// Passes the next items as long as they pass a test, and returns their number. This is much
    /// faster than `next`.
    #[inline]
    pub fn pass_while(&mut self, mut passes: impl FnMut(&T) -> bool) -> usize {
        let start = self.indexes.start;
        while !self.indexes.is_empty() && self.at(self.indexes.start).is_some() {
            let rest = &self.slots[self.indexes.start - self.first..];
            let rest = &rest[..rest.len().min(self.indexes.len())];
            let stop = rest
                .iter()
                .position(|it| !it.as_ref().is_some_and(&mut passes));
            self.indexes.start += stop.unwrap_or(rest.len());
            if stop.is_some() {
                break;
            }
        }
        self.indexes.start - start
    }

    #[inline(never)]
    fn descend(&mut self, index: usize) {
        let (slots, path) = self.tree.locate(index);
        let slot = bottom_slot(path);
        (self.slots, self.first, self.path) = (slots, index - slot, path - slot as u64);
    }
}

impl<'a, T: Item> Iterator for Items<'a, T> {
    type Item = ItemRef<'a, T>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let index = self.indexes.next()?;
        self.at(index)
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        self.indexes.size_hint()
    }

    fn nth(&mut self, skipped: usize) -> Option<Self::Item> {
        let index = self.indexes.nth(skipped)?;
        self.at(index)
    }
}

impl<T: Item> DoubleEndedIterator for Items<'_, T> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        let index = self.indexes.next_back()?;
        self.at(index)
    }
}

impl<T: Item> ExactSizeIterator for Items<'_, T> {}

impl<T: Item> std::fmt::Debug for Items<'_, T> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "items {:?}", self.indexes)
    }
}
