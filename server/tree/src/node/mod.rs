//! The nodes between the two ends of a tree.

mod reshape;

use std::hint::black_box;

pub(crate) use self::reshape::{BottomChange, Cut};
use crate::item::{Item, Shared, Sums};
use crate::page::Page;

pub(crate) const BOTTOM_BITS: u32 = 5;
/// Wider nodes would save lookups a level, but a change to a shared tree would copy more.
pub(crate) const INNER_BITS: u32 = 4;
pub(crate) const BOTTOM_MAX: usize = 1 << BOTTOM_BITS;
const INNER_MAX: usize = 1 << INNER_BITS;

/// A slice without spare room, so that each level costs a lookup one pointer. It is never empty.
#[derive(Clone)]
pub(crate) enum Node<T: Item> {
    /// All slots are filled. They are options so that items can move to the node's successor.
    Bottom(Shared<[Option<T>]>),
    /// The *shift*, which is the number of bits of a path below this node, and the children.
    Inner(u32, Shared<[Subtree<T>]>),
    /// A bottom node on disk. Its sums have no heap bytes.
    Cold(Page),
}

/// The slots of a bottom node, or the page that has them.
pub(crate) type Slots<'a, T> = Result<&'a [Option<T>], &'a Page>;

const THAWED: &str = "a page is thawed before it changes";

/// A node, with what a search must know before it enters.
#[derive(Clone)]
pub(crate) struct Subtree<T: Item> {
    /// The key of the first item.
    pub(crate) key: T::Key,
    /// Within an inner node, `items` includes those of the earlier children.
    pub(crate) sums: Sums,
    pub(crate) node: Node<T>,
}

impl<T: Item> Node<T> {
    pub(crate) fn shift(&self) -> u32 {
        match self {
            Self::Bottom(_) | Self::Cold(_) => 0,
            Self::Inner(shift, _) => *shift,
        }
    }

    /// Returns the number of bits of a path from this node down, which is its parent's shift.
    fn bits(&self) -> u32 {
        match self {
            Self::Bottom(_) | Self::Cold(_) => BOTTOM_BITS,
            Self::Inner(shift, _) => shift + INNER_BITS,
        }
    }

    /// Returns the number of slots, and its limit.
    pub(crate) fn width(&self) -> (usize, usize) {
        match self {
            Self::Bottom(items) => (items.len(), BOTTOM_MAX),
            Self::Cold(page) => (page.items(), BOTTOM_MAX),
            Self::Inner(_, children) => (children.len(), INNER_MAX),
        }
    }

    fn first_key(&self) -> T::Key {
        match self {
            Self::Bottom(items) => filled(&items[0]).key().clone(),
            Self::Inner(_, children) => children[0].key.clone(),
            Self::Cold(_) => unreachable!("{THAWED}"),
        }
    }

    /// Returns the bottom node that has the item at `index`, and the item's path.
    #[inline]
    pub(crate) fn locate(&self, mut index: usize, has_full_nodes: bool) -> (Slots<'_, T>, u64) {
        let (mut node, mut path) = (self, 0);
        loop {
            match node {
                Self::Bottom(items) => return (Ok(items), path | index as u64),
                Self::Cold(page) => return (Err(page), path | index as u64),
                Self::Inner(shift, children) if has_full_nodes => {
                    node = &children[inner_slot(index as u64, *shift)].node;
                }
                Self::Inner(shift, children) => {
                    let slot = slot_of(children, index);
                    index -= items_before(children, slot);
                    path |= (slot as u64) << shift;
                    node = &children[slot].node;
                }
            }
        }
    }

    /// Returns the item at `path`, unless a node above it is shared.
    pub(crate) fn unshared_mut(&mut self, path: u64) -> Option<&mut T> {
        match self {
            Self::Bottom(items) => Shared::get_mut(items)?[bottom_slot(path)].as_mut(),
            Self::Cold(_) => None,
            Self::Inner(shift, children) => {
                let child = &mut Shared::get_mut(children)?[inner_slot(path, *shift)];
                child.node.unshared_mut(path)
            }
        }
    }

    /// Returns the slot at `path`, after copying the shared nodes above it.
    pub(crate) fn slot_mut(&mut self, path: u64) -> &mut Option<T> {
        let mut node = self;
        loop {
            match node {
                Self::Bottom(items) => return &mut unshare(items)[bottom_slot(path)],
                Self::Cold(_) => unreachable!("{THAWED}"),
                Self::Inner(shift, children) => {
                    node = &mut unshare(children)[inner_slot(path, *shift)].node;
                }
            }
        }
    }
}

impl<T: Item> Subtree<T> {
    /// Adds to the sums above the item at `path`.
    pub(crate) fn book(&mut self, path: u64, growth: Sums) {
        let mut subtree = self;
        loop {
            subtree.sums.add(growth);
            let Node::Inner(shift, children) = &mut subtree.node else {
                return;
            };
            subtree = &mut unshare(children)[inner_slot(path, *shift)];
        }
    }

    /// Renews the keys above the item at `path`.
    #[inline(never)]
    pub(crate) fn renew_keys(&mut self, path: u64) {
        if let Node::Inner(shift, children) = &mut self.node {
            unshare(children)[inner_slot(path, *shift)].renew_keys(path);
        }
        self.key = self.node.first_key();
    }

    /// Panics if the shape or a sum is wrong. `before` counts the items of earlier siblings.
    pub(crate) fn check(&self, before: usize, has_full_nodes: bool) -> Sums {
        let (width, max) = self.node.width();
        assert!((1..=max).contains(&width));
        let mut sums = Sums::default();
        match &self.node {
            Node::Bottom(items) => sums = sums_of(items),
            Node::Cold(_) => {
                sums = Sums {
                    items: width,
                    heap_bytes: 0,
                    ..self.sums
                }
            }
            Node::Inner(shift, children) => {
                for (slot, child) in children.iter().enumerate() {
                    assert_eq!(child.node.bits(), *shift);
                    assert!(!has_full_nodes || sums.items == slot << shift);
                    sums.add(child.check(sums.items, has_full_nodes));
                }
            }
        }
        let items = before + sums.items;
        assert_eq!(self.sums, Sums { items, ..sums });
        sums
    }
}

#[inline]
pub(crate) fn bottom_slot(path: u64) -> usize {
    path as usize % BOTTOM_MAX
}

#[inline]
pub(crate) fn inner_slot(path: u64, shift: u32) -> usize {
    (path >> shift) as usize % INNER_MAX
}

/// Returns the slot of the child that has the item at `index`, or else of the last one.
#[inline]
pub(crate) fn slot_of<T: Item>(children: &[Subtree<T>], index: usize) -> usize {
    let mut slot = 0;
    while slot + 1 < children.len() && children[slot].sums.items <= index {
        slot += 1;
    }
    slot
}

#[inline]
pub(crate) fn items_before<T: Item>(children: &[Subtree<T>], slot: usize) -> usize {
    let previous = children.get(slot.wrapping_sub(1));
    previous.map_or(0, |child| child.sums.items)
}

#[inline]
pub(crate) fn filled<T>(slot: &Option<T>) -> &T {
    slot.as_ref().expect("the slot is filled")
}

#[inline(never)]
pub(crate) fn sums_of<T: Item>(slots: &[Option<T>]) -> Sums {
    let mut sums = Sums::default();
    for slot in slots {
        sums.add(Sums::of(filled(slot)));
    }
    sums
}

/// What a node consists of.
trait Slot: Clone {
    /// See [`Item::prefetch`].
    fn prefetch(&self);
}

impl<T: Item> Slot for Option<T> {
    fn prefetch(&self) {
        filled(self).prefetch();
    }
}

impl<T: Item> Slot for Subtree<T> {
    fn prefetch(&self) {
        black_box(match &self.node {
            Node::Bottom(items) => Shared::count(items),
            Node::Inner(_, children) => Shared::count(children),
            Node::Cold(page) => page.items(),
        });
    }
}

/// Makes a slice with a single allocation.
#[inline(never)]
fn build<S>(width: usize, slot: &mut dyn FnMut(usize) -> S) -> Shared<[S]> {
    Shared::from_header_and_iter((), (0..width).map(slot)).into()
}

#[inline]
fn unshare<S: Slot>(slots: &mut Shared<[S]>) -> &mut [S] {
    if !slots.is_unique() {
        copy(slots);
    }
    Shared::get_mut(slots).expect("a copy is not shared")
}

#[cold]
#[inline(never)]
fn copy<S: Slot>(slots: &mut Shared<[S]>) {
    slots.iter().for_each(S::prefetch);
    *slots = build(slots.len(), &mut |at| slots[at].clone());
}
