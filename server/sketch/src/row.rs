//! [`Row`]: the layers of a filter.

use bailiwick_tree::{CountedTree, Item, ItemRef, Shared};

/// A change beside a clone copies a page anyway, so a slice of that size at most doubles its cost.
const FLAT_MAX_BYTES: usize = 4080;

/// A vector whose clones share what neither has changed. It panics at indexes beyond its end.
#[derive(Clone, Debug)]
pub(crate) enum Row<T: Item> {
    /// Smaller and faster than a tree, and enough for most sketches.
    Flat(Shared<[T]>),
    Tree(Shared<CountedTree<T>>),
}

impl<T: Item> Row<T> {
    const FLAT_MAX: usize = FLAT_MAX_BYTES / size_of::<T>();

    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Flat(items) => items.len(),
            Self::Tree(tree) => tree.len(),
        }
    }

    #[inline]
    pub(crate) fn at(&self, index: usize) -> &T {
        let item = match self {
            Self::Flat(items) => items.get(index),
            Self::Tree(tree) => out_of_line(move || tree.get(index).map(ItemRef::lend)),
        };
        item.expect("the index is within the row")
    }

    #[inline]
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + ExactSizeIterator {
        (0..self.len()).map(|index| self.at(index))
    }

    #[inline]
    pub(crate) fn edit<R>(&mut self, index: usize, change: impl FnOnce(&mut T) -> R) -> R {
        match self {
            Self::Flat(items) => change(&mut unshared(items)[index]),
            Self::Tree(tree) => Shared::make_mut(tree).edit(index, change),
        }
    }

    pub(crate) fn push(&mut self, item: T) {
        match self {
            Self::Flat(items) => {
                let all = items.iter().cloned().chain([item]);
                *self = match items.len() < Self::FLAT_MAX {
                    true => Self::Flat(all.collect()),
                    false => Self::Tree(Shared::new(all.collect())),
                };
            }
            Self::Tree(tree) => Shared::make_mut(tree).push(item),
        }
    }

    pub(crate) fn remove_last(&mut self) {
        let last = self.len() - 1;
        match self {
            Self::Flat(items) => *items = items[..last].iter().cloned().collect(),
            Self::Tree(tree) => drop(Shared::make_mut(tree).remove(last)),
        }
    }
}

impl<T: Item> Default for Row<T> {
    fn default() -> Self {
        Self::Flat(Vec::new().into())
    }
}

/// Runs code for a tree, so that the code for a slice beside it is small enough to be inlined.
#[cold]
#[inline(never)]
pub(crate) fn out_of_line<R>(run: impl FnOnce() -> R) -> R {
    run()
}

/// Returns a slice for writing, after copying it if it is shared.
#[inline]
pub(crate) fn unshared<T: Clone>(items: &mut Shared<[T]>) -> &mut [T] {
    if !items.is_unique() {
        *items = items.iter().cloned().collect();
    }
    Shared::get_mut(items).expect("a copy is not shared")
}
