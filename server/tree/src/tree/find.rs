//! Finding an item by index, rank or key.

use std::slice;

use super::CountedTree;
use crate::item::{Item, ItemRef, Sums};
use crate::node::{BOTTOM_BITS, Node, Slots, bottom_slot, filled, items_before, slot_of};

impl<T: Item> CountedTree<T> {
    /// Returns the item at `index`.
    #[inline]
    pub fn get(&self, index: usize) -> Option<ItemRef<'_, T>> {
        if index >= self.len() {
            return None;
        }
        let (slots, path) = self.locate(index);
        let item = slots.get(bottom_slot(path))?.as_ref()?;
        Some(ItemRef::new(item, index, path))
    }

    /// Returns the bottom node and the path of an existing item. An end is like a node of its own.
    #[inline]
    pub(super) fn locate(&self, index: usize) -> (&[Option<T>], u64) {
        let (slots, path) = self.locate_unread(index);
        (slots.unwrap_or_else(|page| self.lend(page)), path)
    }

    /// Like [`Self::locate`], but reads no page.
    #[inline]
    pub(super) fn locate_unread(&self, index: usize) -> (Slots<'_, T>, u64) {
        match &self.middle {
            _ if index == 0 => (Ok(slice::from_ref(&self.front)), 0),
            Some(root) if index < self.len() - 1 => {
                root.node.locate(index - 1, self.has_full_nodes())
            }
            _ => (Ok(slice::from_ref(&self.back)), 0),
        }
    }

    #[inline]
    fn slots_of<'a>(&'a self, bottom: &'a Node<T>) -> &'a [Option<T>] {
        match bottom {
            Node::Bottom(items) => items,
            Node::Cold(page) => self.lend(page),
            Node::Inner(..) => unreachable!("the search has reached the bottom"),
        }
    }

    /// Returns the item that has the element of this rank, and the element's offset in it.
    #[inline]
    pub fn seek(&self, rank: usize) -> Option<(ItemRef<'_, T>, usize)> {
        self.seek_by(rank, T::count, |sums| sums.count)
    }

    /// Like [`Self::seek`], by [`Item::content_bytes`].
    pub fn seek_content(&self, byte: usize) -> Option<(ItemRef<'_, T>, usize)> {
        self.seek_by(byte, T::content_bytes, |sums| sums.content_bytes)
    }

    #[inline]
    fn seek_by(
        &self,
        offset: usize,
        size: impl Fn(&T) -> usize,
        sum: impl Fn(&Sums) -> usize,
    ) -> Option<(ItemRef<'_, T>, usize)> {
        let front = self.front.as_ref()?;
        match offset.checked_sub(size(front)) {
            None => Some((ItemRef::new(front, 0, 0), offset)),
            Some(rest) => {
                let back = self.back.as_ref()?;
                match offset.checked_sub(sum(&self.totals) - size(back)) {
                    None => self.seek_in_middle(rest, size, sum),
                    Some(rest) if rest >= size(back) => None,
                    Some(rest) => Some((ItemRef::new(back, self.len() - 1, 0), rest)),
                }
            }
        }
    }

    #[inline(never)]
    fn seek_in_middle(
        &self,
        mut offset: usize,
        size: impl Fn(&T) -> usize,
        sum: impl Fn(&Sums) -> usize,
    ) -> Option<(ItemRef<'_, T>, usize)> {
        let (mut subtree, mut index, mut path) = (self.middle()?, 1, 0);
        loop {
            let total = sum(&subtree.sums);
            match &subtree.node {
                Node::Inner(shift, children) => {
                    let slot = scan(children, total, &mut offset, |child| sum(&child.sums));
                    index += items_before(children, slot);
                    path |= (slot as u64) << shift;
                    subtree = &children[slot];
                }
                bottom => {
                    let items = self.slots_of(bottom);
                    let slot = scan(items, total, &mut offset, |item| size(filled(item)));
                    return Some((found(items, slot, index, path), offset));
                }
            }
        }
    }

    /// Returns the number of elements in the items before `index`.
    pub fn count_before(&self, index: usize) -> usize {
        debug_assert!(index <= self.len());
        let mut node = match &self.middle {
            _ if index == 0 => return 0,
            _ if index >= self.len() => return self.count(),
            Some(root) if index < self.len() - 1 => &root.node,
            _ => return self.count() - filled(&self.back).count(),
        };
        let (mut index, mut count) = (index - 1, filled(&self.front).count());
        loop {
            match node {
                Node::Inner(_, children) => {
                    let slot = slot_of(children, index);
                    for child in &children[..slot] {
                        count += child.sums.count;
                    }
                    index -= items_before(children, slot);
                    node = &children[slot].node;
                }
                Node::Cold(_) if index == 0 => return count,
                bottom => {
                    let items = self.slots_of(bottom);
                    for item in &items[..index] {
                        count += filled(item).count();
                    }
                    return count;
                }
            }
        }
    }

    /// Returns the last item whose key passes, or else the first item. The keys that pass must come
    /// before all others.
    #[inline]
    pub fn search(&self, passes: impl Fn(&T::Key) -> bool) -> Option<ItemRef<'_, T>> {
        if let Some(back) = &self.back
            && passes(back.key())
        {
            return Some(ItemRef::new(back, self.len() - 1, 0));
        }
        let mut node = match &self.middle {
            Some(root) if passes(&root.key) => &root.node,
            _ => return Some(ItemRef::new(self.front.as_ref()?, 0, 0)),
        };
        let (mut index, mut path) = (1, 0);
        loop {
            match node {
                Node::Inner(shift, children) => {
                    let slot = children[1..].partition_point(|child| passes(&child.key));
                    index += items_before(children, slot);
                    path |= (slot as u64) << shift;
                    node = &children[slot].node;
                }
                bottom => {
                    let items = self.slots_of(bottom);
                    let slot = items[1..].partition_point(|item| passes(filled(item).key()));
                    return Some(found(items, slot, index, path));
                }
            }
        }
    }
}

impl<T: Item<Key = u64>> CountedTree<T> {
    /// Like `search(|key| *key <= hash)`, but faster if the keys are spread evenly. Also returns
    /// the key of the next item, or `u64::MAX`.
    #[inline]
    pub fn search_hash(&self, hash: u64) -> Option<(ItemRef<'_, T>, u64)> {
        let mut high = match &self.back {
            Some(back) if *back.key() <= hash => {
                return Some((ItemRef::new(back, self.len() - 1, 0), u64::MAX));
            }
            Some(back) => *back.key(),
            None => u64::MAX,
        };
        let mut subtree = match self.middle() {
            Some(root) if root.key <= hash => root,
            root => {
                let next = root.map_or(high, |root| root.key);
                return Some((ItemRef::new(self.front.as_ref()?, 0, 0), next));
            }
        };
        let (mut index, mut path) = (1, 0);
        loop {
            let low = subtree.key;
            match &subtree.node {
                Node::Inner(shift, children) => {
                    let slot = interpolate(children, hash, low, &mut high, |child| child.key);
                    index += items_before(children, slot);
                    path |= (slot as u64) << shift;
                    subtree = &children[slot];
                }
                bottom => {
                    let items = self.slots_of(bottom);
                    let slot = interpolate(items, hash, low, &mut high, |it| *filled(it).key());
                    return Some((found(items, slot, index, path), high));
                }
            }
        }
    }
}

/// Refers to an item of the bottom node that begins at `index` and `path`.
#[inline]
fn found<T: Item>(items: &[Option<T>], slot: usize, index: usize, path: u64) -> ItemRef<'_, T> {
    ItemRef::new(filled(&items[slot]), index + slot, path | slot as u64)
}

/// Returns the slot that covers `offset`, and makes that relative to it. Starts at the nearer end.
#[inline]
fn scan<S>(slots: &[S], total: usize, offset: &mut usize, size: impl Fn(&S) -> usize) -> usize {
    if *offset < total / 2 {
        let mut slot = 0;
        while let Some(rest) = offset.checked_sub(size(&slots[slot])) {
            *offset = rest;
            slot += 1;
        }
        return slot;
    }
    let (mut slot, mut start) = (slots.len(), total);
    while start > *offset {
        slot -= 1;
        start -= size(&slots[slot]);
    }
    *offset -= start;
    slot
}

/// Returns the last slot whose key is at most `hash`, and lowers `high` to the next key. `low` is
/// the first key, and `hash` is in `low..high`.
#[inline]
fn interpolate<S>(
    slots: &[S],
    hash: u64,
    low: u64,
    high: &mut u64,
    key: impl Fn(&S) -> u64,
) -> usize {
    // Few enough bits for a division of 32, which is much faster on older processors.
    let coarse = |hash: u64| ((hash - low) >> (u32::BITS + BOTTOM_BITS)) as u32;
    let mut slot = (coarse(hash) * slots.len() as u32 / (coarse(*high) + 1)) as usize;
    while key(&slots[slot]) > hash {
        slot -= 1;
    }
    while let Some(next) = slots.get(slot + 1) {
        if key(next) > hash {
            *high = key(next);
            break;
        }
        slot += 1;
    }
    slot
}
