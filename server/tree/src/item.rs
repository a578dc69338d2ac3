//! What a tree holds, and how it refers to that.

use std::ops::Deref;

/// The pointer for the content of items. It tests uniqueness with a load, where `make_mut` of the
/// standard library needs a compare-exchange.
pub type Shared<T> = triomphe::Arc<T>;

/// A piece of a large value.
///
/// Cloning must be cheap. All methods take constant time, and their results must not depend on who
/// shares the content. `key` and `count` should dereference no pointer.
pub trait Item: Clone + Send + Sync + 'static {
    /// What the items are ordered by, or `()`.
    type Key: Clone + Send + Sync + 'static;

    /// Whether the length changes only at the back. Nodes are then full, and indexed by shifts.
    const IS_ARRAY: bool = false;

    /// An item with one element and more content than this is *bulky*. It can be on disk even at an
    /// end of the tree, and is moved and discarded unread. Not for arrays.
    const BULKY_BYTES: Option<usize> = None;

    /// Returns the key. Keeping keys in order is up to the user of the tree.
    fn key(&self) -> &Self::Key;

    /// Returns the number of elements, which may be 0.
    fn count(&self) -> usize {
        1
    }

    /// Returns a size that depends on the content alone.
    fn content_bytes(&self) -> usize {
        0
    }

    /// Returns the bytes of memory behind the item's pointer.
    fn heap_bytes(&self) -> usize;

    /// Returns the address of the content. Items of equal identity must have equal content.
    fn identity(&self) -> usize;

    /// Loads the reference count. It is called for all items of a node before they are cloned,
    /// since the cache misses of loads overlap, and those of atomic increments do not.
    fn prefetch(&self) {}
}

/// Where an item is. Valid until its tree gains or loses items, or another item is edited.
#[derive(Clone, Copy, Debug)]
pub struct Spot {
    /// The number of items before it.
    pub index: usize,
    /// Its slot in each node, with that in the bottom node in the lowest bits; 0 for the two ends.
    pub(crate) path: u64,
}

/// An item that was found.
#[derive(Clone, Debug)]
pub struct ItemRef<'a, T: Item> {
    item: &'a T,
    spot: Spot,
}

impl<'a, T: Item> ItemRef<'a, T> {
    #[inline]
    pub(crate) fn new(item: &'a T, index: usize, path: u64) -> Self {
        let spot = Spot { index, path };
        Self { item, spot }
    }

    /// Returns where the item is, so that an edit need not search again.
    #[inline]
    pub fn spot(&self) -> Spot {
        self.spot
    }

    /// Returns the item for as long as the tree is borrowed.
    #[inline]
    pub fn lend(self) -> &'a T {
        self.item
    }
}

impl<T: Item> Deref for ItemRef<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.item
    }
}

/// The sizes of some items, or a difference of sizes in two's complement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sums {
    pub(crate) items: usize,
    pub(crate) count: usize,
    pub(crate) content_bytes: usize,
    pub(crate) heap_bytes: usize,
}

impl Sums {
    #[inline]
    pub(crate) fn of<T: Item>(item: &T) -> Self {
        Self {
            items: 1,
            count: item.count(),
            content_bytes: item.content_bytes(),
            heap_bytes: item.heap_bytes(),
        }
    }

    /// Whether they are those of one [bulky](Item::BULKY_BYTES) item.
    #[inline]
    pub(crate) fn is_bulky<T: Item>(self) -> bool {
        (self.items, self.count) == (1, 1)
            && T::BULKY_BYTES.is_some_and(|it| self.content_bytes > it)
    }

    #[inline]
    pub(crate) fn add(&mut self, other: Self) {
        self.items = self.items.wrapping_add(other.items);
        self.count = self.count.wrapping_add(other.count);
        self.content_bytes = self.content_bytes.wrapping_add(other.content_bytes);
        self.heap_bytes = self.heap_bytes.wrapping_add(other.heap_bytes);
    }

    #[inline]
    pub(crate) fn subtract(&mut self, other: Self) {
        self.items = self.items.wrapping_sub(other.items);
        self.count = self.count.wrapping_sub(other.count);
        self.content_bytes = self.content_bytes.wrapping_sub(other.content_bytes);
        self.heap_bytes = self.heap_bytes.wrapping_sub(other.heap_bytes);
    }
}
