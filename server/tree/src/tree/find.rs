//! Finding an item by index, rank or key.

use super::{CountedTree, End};
use crate::item::{Item, ItemRef, Spot, Sums};
use crate::node::{
    BOTTOM_BITS, Node, Slots, bottom_slot, filled, inner_slot, items_before, slot_of,
};

impl<T: Item> CountedTree<T> {
    /// Returns the item that is now at a spot, which may be stale or of another tree. Finds only items
    /// in memory between the two ends.
    #[inline]
    pub fn revisit(&self, spot: Spot) -> Option<ItemRef<'_, T>> {
        let (mut node, mut index, mut path) = (&self.middle()?.node, 1, 0);
        loop {
            match node {
                Node::Inner(shift, children) => {
                    let slot = inner_slot(spot.path, *shift);
                    node = &children.get(slot)?.node;
                    index += items_before(children, slot);
                    path |= (slot as u64) << shift;
                }
                Node::Bottom(items) => {
                    let slot = bottom_slot(spot.path);
                    return (slot < items.len()).then(|| found(items, slot, index, path));
                }
                Node::Cold(_) => return None,
            }
        }
    }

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

    /// Like [`Self::get`], without the spot. Small enough to be inlined for an array in memory.
    #[inline(always)]
    pub fn item(&self, index: usize) -> Option<&T> {
        if let Some(root) = self.middle()
            && self.has_full_nodes()
            && (1..self.len() - 1).contains(&index)
            && let (Ok(slots), path) = root.node.locate(index - 1, true)
        {
            return slots.get(bottom_slot(path))?.as_ref();
        }
        (index < self.len())
            .then(|| self.get(index))?
            .map(ItemRef::lend)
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
            _ if index == 0 => (self.end_slots(End::Front), 0),
            Some(root) if index < self.len() - 1 => {
                root.node.locate(index - 1, self.has_full_nodes())
            }
            _ => (self.end_slots(End::Back), 0),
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
        let size_at = |end| self.map_end(end, &size, |cold| sum(&cold.sums));
        match offset.checked_sub(size_at(End::Front)?) {
            None => Some((self.end_item(End::Front)?, offset)),
            Some(rest) => {
                let back = size_at(End::Back)?;
                match offset.checked_sub(sum(&self.totals) - back) {
                    None => self.seek_in_middle(rest, size, sum),
                    Some(rest) if rest >= back => None,
                    Some(rest) => Some((self.end_item(End::Back)?, rest)),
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
        let count_at = |end| self.map_end(end, T::count, |it| it.sums.count).unwrap_or(0);
        let mut node = match &self.middle {
            _ if index == 0 => return 0,
            _ if index >= self.len() => return self.count(),
            Some(root) if index < self.len() - 1 => &root.node,
            _ => return self.count() - count_at(End::Back),
        };
        let (mut index, mut count) = (index - 1, count_at(End::Front));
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
        if self.end_key(End::Back).is_some_and(&passes) {
            return self.end_item(End::Back);
        }
        let mut node = match &self.middle {
            Some(root) if passes(&root.key) => &root.node,
            _ => return self.end_item(End::Front),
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
        let mut high = match self.end_key(End::Back) {
            Some(low) if *low <= hash => return Some((self.end_item(End::Back)?, u64::MAX)),
            Some(low) => *low,
            None => u64::MAX,
        };
        let mut subtree = match self.middle() {
            Some(root) if root.key <= hash => root,
            root => {
                let next = root.map_or(high, |root| root.key);
                return Some((self.end_item(End::Front)?, next));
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
