//! Changing a tree. An index out of bounds is a panic.

use std::ops::Range;

use super::{CountedTree, End};
use crate::item::{Item, Shared, Spot, Sums};
use crate::node::{Subtree, bottom_slot, filled};

impl<T: Item> CountedTree<T> {
    /// Changes the item at `index`, including its key and sizes. `change` must itself copy the
    /// item's content if that is shared.
    #[inline]
    pub fn edit<R>(&mut self, index: usize, change: impl FnOnce(&mut T) -> R) -> R {
        let path = match index {
            _ if self.is_end(index) => 0,
            _ if T::IS_ARRAY => index as u64 - 1,
            _ => self.path_of(index),
        };
        self.edit_at(Spot { index, path }, change)
    }

    /// Like [`Self::edit`], for an item that was just found.
    #[inline]
    pub fn edit_at<R>(&mut self, mut spot: Spot, change: impl FnOnce(&mut T) -> R) -> R {
        let is_end = self.is_end(spot.index);
        let slot = match spot.index {
            0 if self.front.is_some() => &mut self.front,
            1.. if is_end && self.back.is_some() => &mut self.back,
            _ => self.thawed_slot(&mut spot),
        };
        let item = slot.as_mut().expect("the item exists");
        let before = Sums::of(item);
        let result = change(item);
        let mut growth = Sums::of(item);
        growth.subtract(before);
        self.totals.add(growth);
        if !is_end && (growth != Sums::default() || Self::has_key_above(spot.path)) {
            self.renew_path(spot.path, growth);
        }
        result
    }

    #[inline]
    pub(super) fn is_end(&self, index: usize) -> bool {
        index == 0 || index == self.len().wrapping_sub(1)
    }

    /// Whether a node has a copy of the key of the item at `path`.
    #[inline]
    fn has_key_above(path: u64) -> bool {
        size_of::<T::Key>() > 0 && bottom_slot(path) == 0
    }

    #[inline(never)]
    fn path_of(&self, index: usize) -> u64 {
        self.locate_unread(index).1
    }

    pub(super) fn root_mut(&mut self) -> &mut Subtree<T> {
        Shared::make_mut(self.middle.as_mut().expect("the tree has a middle"))
    }

    #[inline(never)]
    fn thawed_slot(&mut self, spot: &mut Spot) -> &mut Option<T> {
        assert!(spot.index < self.len());
        if self.paging.is_some() {
            self.prepare_edit(spot.index);
            match spot.index {
                0 => return &mut self.front,
                index if self.is_end(index) => return &mut self.back,
                index => spot.path = self.path_of(index),
            }
        }
        debug_assert_eq!(spot.path, self.path_of(spot.index), "the spot is stale");
        self.root_mut().node.slot_mut(spot.path)
    }

    #[inline(never)]
    fn renew_path(&mut self, path: u64, growth: Sums) {
        let root = self.root_mut();
        root.book(path, growth);
        if Self::has_key_above(path) {
            root.renew_keys(path);
        }
    }

    /// Returns the item at `index`, if it is in memory and no node above it is shared. Its key and
    /// sizes must stay as they are.
    pub fn unshared_mut(&mut self, index: usize) -> Option<&mut T> {
        match index {
            0 => self.front.as_mut(),
            _ if index >= self.len() => None,
            _ if self.is_end(index) => self.back.as_mut(),
            _ => {
                let path = self.path_of(index);
                let root = Shared::get_mut(self.middle.as_mut()?)?;
                root.node.unshared_mut(path)
            }
        }
    }

    /// Appends an item.
    #[inline]
    pub fn push(&mut self, item: T) {
        self.insert(self.len(), item);
    }

    /// Inserts an item before the one at `index`, or at the end.
    #[inline(never)]
    pub fn insert(&mut self, index: usize, item: T) {
        let len = self.len();
        assert!(index == len || (index < len && !T::IS_ARRAY));
        let is_before_page = self.paging.is_some() && self.prepare_insertion(index);
        self.totals.add(Sums::of(&item));
        // A new end displaces the old one.
        let (at, mut inner) = match index {
            0 => (0, self.front.replace(item)),
            _ if index == len => (len.saturating_sub(2), self.back.replace(item)),
            _ => (index - 1, Some(item)),
        };
        if inner.is_none() {
            self.displace_cold_end(End::at(index));
        } else if len == 1 {
            self.back = inner;
        } else if len == 2 {
            self.middle = Some(Shared::new(Subtree::bottom(1, &mut |_| inner.take())));
        } else if let Some(item) = inner {
            self.root_mut().insert(at, item, is_before_page);
        }
    }

    /// Removes and returns the item at `index`.
    #[inline(never)]
    pub fn remove(&mut self, index: usize) -> T {
        let len = self.len();
        assert!(index < len && (index == len - 1 || !T::IS_ARRAY));
        if self.is_end(index) {
            // A page can only be repaired while it is in the tree.
            let page = self.locate_unread(index).0.err();
            let _held = page.map(|page| page.or_give_up(self.load_or_repair(page)));
            let old = self.remove_end(index);
            return old.unwrap_or_else(|page| {
                filled(&page.or_give_up(page.load()).slots::<T>()[0]).clone()
            });
        }
        let item = self.take_from_middle(index - 1);
        self.totals.subtract(Sums::of(&item));
        item
    }

    /// Removes a range of items. Only the nodes at its boundaries are copied.
    #[inline(never)]
    pub fn remove_range(&mut self, Range { start, end }: Range<usize>) {
        let len = self.len();
        assert!(start <= end && end <= len);
        if start == end {
            return;
        }
        assert!(end == len || !T::IS_ARRAY);
        let inner = start.saturating_sub(1)..end.min(len - 1).saturating_sub(1);
        if !inner.is_empty() {
            if self.paging.is_some() {
                self.prepare_removal(inner.start + 1..inner.end + 1);
            }
            self.totals.subtract(self.middle_sums());
            self.remove_from_middle(inner);
            self.totals.add(self.middle_sums());
        }
        if end == len && len > 1 {
            _ = self.remove_end(self.len() - 1);
        }
        if start == 0 {
            _ = self.remove_end(0);
        }
    }

    pub(super) fn middle_sums(&self) -> Sums {
        self.middle().map_or_else(Sums::default, |root| root.sums)
    }

    /// Counts from the start of the middle, and leaves the totals to the caller.
    #[inline(never)]
    pub(super) fn remove_from_middle(&mut self, indexes: Range<usize>) {
        if indexes.len() == self.middle_sums().items {
            self.middle = None;
        } else {
            self.root_mut().remove(indexes);
        }
    }

    /// Like [`Self::remove_from_middle`], for one item.
    #[inline(never)]
    pub(super) fn take_from_middle(&mut self, index: usize) -> T {
        if self.paging.is_some() {
            self.prepare_edit(index + 1);
        }
        let (slots, path) = self.locate(index + 1);
        let item = filled(&slots[bottom_slot(path)]).clone();
        self.remove_from_middle(index..index + 1);
        item
    }

    /// Shortens an array, or extends it with clones of `filler`. Extending takes logarithmic time
    /// and memory, because all full subtrees of fillers share their nodes, unless it has had pages.
    #[inline(never)]
    pub fn resize(&mut self, len: usize, filler: T) {
        assert!(T::IS_ARRAY);
        if len <= self.len() {
            return self.remove_range(len..self.len());
        }
        if !self.has_full_nodes() {
            return (self.len()..len).for_each(|_| self.push(filler.clone()));
        }
        if self.is_empty() && len > 1 {
            self.push(filler.clone());
        }
        self.push(filler);
        if len > self.len() {
            self.totals.subtract(self.middle_sums());
            let root = Subtree::padded(self.middle().cloned(), len - 2, filled(&self.back));
            self.totals.add(root.sums);
            self.middle = Some(Shared::new(root));
        }
    }
}
