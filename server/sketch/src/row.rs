//! [`Row`]: the blocks of pages of an array, or the layers of a filter.

use bailiwick_tree::{CountedTree, Gap, Item, ItemRef, Shared};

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

    pub(crate) fn filled(len: usize, filler: T) -> Self {
        if len <= Self::FLAT_MAX {
            return Self::Flat(std::iter::repeat_n(filler, len).collect());
        }
        let mut tree = CountedTree::default();
        tree.resize(len, filler);
        Self::Tree(Shared::new(tree))
    }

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
            Self::Tree(tree) => in_tree(tree, index),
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

    /// Returns an item unless a clone shares its place.
    pub(crate) fn unshared_mut(&mut self, index: usize) -> Option<&mut T> {
        match self {
            Self::Flat(items) => Shared::get_mut(items)?.get_mut(index),
            Self::Tree(tree) => Shared::get_mut(tree)?.unshared_mut(index),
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

    /// Returns where the rows may differ.
    pub(crate) fn gaps(&self, old: &Self) -> Vec<Gap> {
        match (self, old) {
            (Self::Tree(new), Self::Tree(old)) => new.gaps(old),
            (Self::Flat(new), Self::Flat(old)) if Shared::ptr_eq(new, old) => Vec::new(),
            _ => vec![Gap {
                old: 0..old.len(),
                new: 0..self.len(),
            }],
        }
    }
}

impl<T: Item> Default for Row<T> {
    fn default() -> Self {
        Self::Flat(Vec::new().into())
    }
}

/// Out of line, so that the look-up in a flat row is inlined.
#[inline(never)]
fn in_tree<T: Item>(tree: &CountedTree<T>, index: usize) -> Option<&T> {
    tree.get(index).map(ItemRef::lend)
}

/// Returns a slice for writing, after copying it if it is shared.
#[inline]
pub(crate) fn unshared<T: Clone>(items: &mut Shared<[T]>) -> &mut [T] {
    if !items.is_unique() {
        *items = items.iter().cloned().collect();
    }
    Shared::get_mut(items).expect("a copy is not shared")
}
