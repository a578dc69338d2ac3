//! Adding items to nodes, and removing them.
//!
//! Unless it is within an inner node, a subtree here counts only its own items.

use std::cmp::Ordering;
use std::ops::Range;

use super::{
    BOTTOM_BITS, BOTTOM_MAX, INNER_BITS, INNER_MAX, Node, Subtree, THAWED, build, items_before,
    slot_of, sums_of, unshare,
};
use crate::item::{Item, Shared, Sums};

/// No path has bits for more levels.
const MAX_LEVELS: usize = (u64::BITS / INNER_BITS) as usize;

/// Changes a bottom node, given the slot of an item in it. May return a node to put behind it.
pub(crate) type BottomChange<'a, T> = dyn FnMut(&mut Subtree<T>, usize) -> Option<Subtree<T>> + 'a;

/// Where an overfull node is cut. A tree that grows at an end leaves full nodes behind.
#[derive(Clone, Copy)]
pub(crate) enum Cut {
    Front,
    Half,
    Back,
}

impl Cut {
    /// Returns how many of `width` slots stay in the lower node.
    fn lower(self, width: usize, max: usize) -> usize {
        match self {
            _ if width <= max => width,
            Self::Front => 1,
            Self::Half => width / 2,
            Self::Back => max,
        }
    }
}

impl<T: Item> Subtree<T> {
    #[inline(never)]
    pub(crate) fn bottom(width: usize, item: &mut dyn FnMut(usize) -> Option<T>) -> Self {
        let items = build(width, item);
        let (sums, node) = (sums_of(&items), Node::Bottom(items));
        let key = node.first_key();
        Self { key, sums, node }
    }

    #[inline(never)]
    fn inner(width: usize, child: &mut dyn FnMut(usize) -> Self) -> Self {
        let mut children = build(width, child);
        let sums = accumulate(unshare(&mut children));
        let node = Node::Inner(children[0].node.bits(), children);
        let key = node.first_key();
        Self { key, sums, node }
    }

    /// Inserts an item below this root, but not within a page. Between two nodes, it joins the upper
    /// one, unless `prefers_lower` is set.
    pub(crate) fn insert(&mut self, index: usize, item: T, prefers_lower: bool) {
        let cut = match index {
            0 => Cut::Front,
            _ if index == self.sums.items => Cut::Back,
            _ => Cut::Half,
        };
        let (back, mut item) = (usize::from(prefers_lower && index > 0), Some(item));
        self.change_bottom(index - back, cut, &mut |bottom, slot| {
            bottom.insert_or_split(slot + back, item.take()?, cut)
        });
    }

    /// Inserts an item into this bottom node. Returns the upper part if that had to be split.
    fn insert_or_split(&mut self, index: usize, item: T, cut: Cut) -> Option<Self> {
        let (growth, mut item) = (Sums::of(&item), Some(item));
        let Node::Bottom(items) = &mut self.node else {
            assert!(index == 0 || index == self.sums.items, "{THAWED}");
            let new = Self::bottom(1, &mut |_| item.take());
            return Some(if index == 0 {
                std::mem::replace(self, new)
            } else {
                new
            });
        };
        // Summing all items anew would read their contents.
        self.sums.add(growth);
        let (width, mut upper) = (items.len() + 1, None);
        let mut next = |at: usize| match at.cmp(&index) {
            Ordering::Less => take(items, at),
            Ordering::Equal => item.take(),
            Ordering::Greater => take(items, at - 1),
        };
        let lower = cut.lower(width, BOTTOM_MAX);
        if lower < width {
            let rest = Self::bottom(width - lower, &mut |at| next(lower + at));
            self.sums.subtract(rest.sums);
            upper = Some(rest);
        }
        *items = build(lower, &mut next);
        if index == 0 {
            self.key = self.node.first_key();
        }
        upper
    }

    /// Moves the items of this bottom node from `slot` on into a new one, unless either would be empty.
    pub(crate) fn split_off(&mut self, slot: usize) -> Option<Self> {
        let Node::Bottom(items) = &mut self.node else {
            unreachable!("{THAWED}")
        };
        (1..items.len()).contains(&slot).then(|| {
            let upper = Self::bottom(items.len() - slot, &mut |at| take(items, slot + at));
            *items = build(slot, &mut |at| take(items, at));
            self.sums.subtract(upper.sums);
            upper
        })
    }

    /// Changes the bottom node of this root that has the item at `index`, or else the last one.
    pub(crate) fn change_bottom(
        &mut self,
        index: usize,
        cut: Cut,
        change: &mut BottomChange<'_, T>,
    ) {
        if let Some(upper) = self.change_or_split(index, cut, change) {
            *self = Self::inner(2, &mut |at| [&*self, &upper][at].clone());
        }
    }

    /// Returns the upper part if the node had to be split.
    fn change_or_split(
        &mut self,
        index: usize,
        cut: Cut,
        change: &mut BottomChange<'_, T>,
    ) -> Option<Self> {
        let Node::Inner(_, children) = &mut self.node else {
            return change(self, index);
        };
        let slot = slot_of(children, index);
        let within = index - items_before(children, slot);
        let children = separate(children);
        let Some(new) = children[slot].change_or_split(within, cut, change) else {
            self.sums = accumulate(children);
            if index == 0 {
                self.key = self.node.first_key();
            }
            return None;
        };
        let next = |at: usize| match at.cmp(&(slot + 1)) {
            Ordering::Less => &children[at],
            Ordering::Equal => &new,
            Ordering::Greater => &children[at - 1],
        };
        let width = children.len() + 1;
        let lower = cut.lower(width, INNER_MAX);
        let upper =
            (lower < width).then(|| Self::inner(width - lower, &mut |at| next(lower + at).clone()));
        *self = Self::inner(lower, &mut |at| next(at).clone());
        upper
    }

    /// Removes some of the items below this root, but not all.
    pub(crate) fn remove(&mut self, indexes: Range<usize>) {
        self.cut_out(indexes);
        while let Node::Inner(_, children) = &self.node
            && let [only] = &children[..]
        {
            self.node = only.node.clone();
        }
    }

    fn cut_out(&mut self, Range { start, end }: Range<usize>) {
        match &mut self.node {
            Node::Cold(_) => unreachable!("{THAWED}"),
            Node::Bottom(items) => {
                self.sums.subtract(sums_of(&items[start..end]));
                *items = build(items.len() - (end - start), &mut |at| {
                    take(items, if at < start { at } else { at + end - start })
                });
            }
            Node::Inner(_, children) => {
                let children = separate(children);
                let (mut kept, mut before) = (0, 0);
                for slot in 0..children.len() {
                    let (earlier, rest) = children.split_at_mut(slot);
                    let child = &mut rest[0];
                    let len = child.sums.items;
                    let part = start.saturating_sub(before)..end.saturating_sub(before).min(len);
                    before += len;
                    if part.len() == len {
                        continue;
                    }
                    if !part.is_empty() {
                        child.cut_out(part);
                    }
                    if kept > 0 && earlier[kept - 1].should_join(child) {
                        earlier[kept - 1].join(child);
                        continue;
                    }
                    if kept < slot {
                        children.swap(kept, slot);
                    }
                    kept += 1;
                }
                if kept < children.len() {
                    *self = Self::inner(kept, &mut |at| children[at].clone());
                } else {
                    self.sums = accumulate(children);
                }
            }
        }
        if start == 0 {
            self.key = self.node.first_key();
        }
    }

    /// A joined node has room left, so that the next insertion does not split it again.
    fn should_join(&self, next: &Self) -> bool {
        let ((lower, max), (upper, _)) = (self.node.width(), next.node.width());
        let has_page = matches!(self.node, Node::Cold(_)) || matches!(next.node, Node::Cold(_));
        !has_page && lower.min(upper) < max / 4 && lower + upper <= max * 3 / 4
    }

    /// Appends the slots of `next`, which must then be dropped.
    #[cold]
    fn join(&mut self, next: &mut Self) {
        let first = self.node.width().0;
        let width = first + next.node.width().0;
        *self = match (&mut self.node, &mut next.node) {
            (Node::Bottom(lower), Node::Bottom(upper)) => {
                Self::bottom(width, &mut |at| match at.checked_sub(first) {
                    None => take(lower, at),
                    Some(at) => take(upper, at),
                })
            }
            (Node::Inner(_, lower), Node::Inner(_, upper)) => {
                Self::inner(width, &mut |at| match at.checked_sub(first) {
                    None => detach(lower, at),
                    Some(at) => detach(upper, at),
                })
            }
            _ => unreachable!("siblings have the same height"),
        };
    }

    /// Returns the root of an array with the items of `old`, and then fillers up to `len`.
    pub(crate) fn padded(old: Option<Self>, len: usize, filler: &T) -> Self {
        let mut level = 0;
        while capacity(level) < len {
            level += 1;
        }
        Self::pad(old, level, len, filler, &mut [const { None }; MAX_LEVELS])
    }

    /// `old` may be of a lower level. `full` remembers a subtree of fillers for each level.
    fn pad(
        old: Option<Self>,
        level: usize,
        len: usize,
        filler: &T,
        full: &mut [Option<Self>],
    ) -> Self {
        let is_filler = old.is_none() && len == capacity(level);
        let known = if is_filler { &full[level] } else { &old };
        if let Some(known) = known
            && known.sums.items == capacity(level)
        {
            return known.clone();
        }
        let node = old.as_ref().map(|old| &old.node);
        let new = if level == 0 {
            Self::bottom(len, &mut |at| match node {
                Some(Node::Bottom(items)) if at < items.len() => items[at].clone(),
                _ => Some(filler.clone()),
            })
        } else {
            let each = capacity(level - 1);
            Self::inner(len.div_ceil(each), &mut |at| {
                let child = match node {
                    Some(Node::Inner(shift, children)) if 1 << shift == each => {
                        (at < children.len()).then(|| detach(children, at))
                    }
                    _ if at == 0 => old.clone(),
                    _ => None,
                };
                Self::pad(child, level - 1, each.min(len - at * each), filler, full)
            })
        };
        if is_filler {
            full[level] = Some(new.clone());
        }
        new
    }
}

/// Returns the number of items below a full node. Bottom nodes have level 0.
fn capacity(level: usize) -> usize {
    1 << (BOTTOM_BITS + INNER_BITS * level as u32)
}

/// Returns an item of a node that is about to be replaced.
fn take<T: Item>(items: &mut Shared<[Option<T>]>, slot: usize) -> Option<T> {
    match Shared::get_mut(items) {
        Some(items) => items[slot].take(),
        None => items[slot].clone(),
    }
}

/// Returns a clone of a child that counts only its own items.
fn detach<T: Item>(children: &[Subtree<T>], slot: usize) -> Subtree<T> {
    let mut child = children[slot].clone();
    child.sums.items -= items_before(children, slot);
    child
}

/// Lets each child count only its own items.
#[inline(never)]
fn separate<T: Item>(children: &mut Shared<[Subtree<T>]>) -> &mut [Subtree<T>] {
    let (children, mut before) = (unshare(children), 0);
    for child in &mut *children {
        child.sums.items -= before;
        before += child.sums.items;
    }
    children
}

/// Reverses [`separate`], and returns the sums of all children.
#[inline(never)]
fn accumulate<T: Item>(children: &mut [Subtree<T>]) -> Sums {
    let mut sums = Sums::default();
    for child in children {
        sums.add(child.sums);
        child.sums.items = sums.items;
    }
    sums
}
