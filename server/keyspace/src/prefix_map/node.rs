//! The nodes of a [`PrefixMap`](super::PrefixMap): leaves with entries, inner nodes with children.
//!
//! Nodes are shared between maps and copied before they change, unless only this map uses them. All
//! leaves have the same depth. Small nodes are merged with a neighbour if both fit into one with
//! room to spare, so that nodes are rarely less than a quarter full.

use std::sync::Arc;

use smallvec::SmallVec;

use super::index::{FAN_OUT, Found, Index};
use super::prefix::{Len, Prefix};

/// Number of elements in the nodes of a newly built tree.
const FILL: usize = FAN_OUT * 3 / 4;

/// The value and parent of a prefix.
#[derive(Clone, Debug)]
pub(super) struct PrefixEntry<T> {
    pub len: Len,
    /// Length of the parent prefix, if there is one.
    pub parent: Option<Len>,
    pub value: T,
}

/// A node with everything below it.
#[derive(Clone, Debug)]
pub(super) enum PrefixChild<T> {
    Leaf(Arc<PrefixLeaf<T>>),
    Inner(Arc<Inner<T>>),
}

/// Prefixes in order with their entries; at most [`FAN_OUT`], and at least one except during a
/// change.
///
/// The data that most lookups need is contiguous and excludes the prefixes, so that more of it
/// stays in the cache.
#[derive(Clone, Debug)]
pub(super) struct PrefixLeaf<T> {
    index: Index<u64>,
    pub entries: SmallVec<PrefixEntry<T>, FAN_OUT>,
    pub prefixes: Vec<Prefix>,
}

/// Children in order; at most [`FAN_OUT`], and at least one except during a change.
///
/// Invariant: `mins[i]` is the first prefix below child `i`, and `index` is that of `mins`.
#[derive(Clone, Debug)]
pub(super) struct Inner<T> {
    index: Index<u128>,
    pub mins: Vec<Prefix>,
    pub children: Vec<PrefixChild<T>>,
}

impl<T> PrefixChild<T> {
    /// Returns the entry of the last prefix that does not sort after the key, and the number of
    /// bytes that the two have in common.
    #[inline]
    pub(super) fn predecessor(&self, key: &[u8]) -> Option<(&PrefixEntry<T>, usize)> {
        let mut child = self;
        let mut begun = None;
        loop {
            match child {
                Self::Inner(inner) => {
                    let found = inner.find(key, begun);
                    child = &inner.children[found.count.checked_sub(1)?];
                    begun = Some(found.in_common);
                }
                Self::Leaf(leaf) => {
                    let found = leaf.find(key, begun);
                    let entry = &leaf.entries[found.count.checked_sub(1)?];
                    return Some((entry, found.in_common.min(entry.len.get())));
                }
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of entries or children.
    fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.entries.len(),
            Self::Inner(inner) => inner.children.len(),
        }
    }

    /// Returns the first prefix below the node, which must not be empty.
    fn min(&self) -> &Prefix {
        match self {
            Self::Leaf(leaf) => &leaf.prefixes[0],
            Self::Inner(inner) => &inner.mins[0],
        }
    }

    /// Creates a node above these.
    pub(super) fn join(children: Vec<Self>) -> Self {
        Self::Inner(Arc::new(Inner::new(children)))
    }
}

impl<T: Clone> PrefixChild<T> {
    /// Builds a tree of these entries, which must be sorted by prefix.
    pub(super) fn build(entries: Vec<(Prefix, PrefixEntry<T>)>) -> Option<Self> {
        let leaf = |entries: Vec<_>| Self::Leaf(Arc::new(PrefixLeaf::new(entries)));
        let mut level: Vec<Self> = in_chunks(entries).map(leaf).collect();
        while level.len() > 1 {
            level = in_chunks(level).map(Self::join).collect();
        }
        level.pop()
    }

    /// Inserts an entry. Returns the old value of its prefix, or a node that was split off and
    /// belongs after this one.
    pub(super) fn insert(
        &mut self,
        prefix: Prefix,
        entry: PrefixEntry<T>,
    ) -> Result<T, Option<Self>> {
        match self {
            Self::Leaf(leaf) => {
                let inserted = Arc::make_mut(leaf).insert(prefix, entry);
                inserted.map_err(|right| right.map(|right| Self::Leaf(Arc::new(right))))
            }
            Self::Inner(inner) => {
                let inserted = Arc::make_mut(inner).insert(prefix, entry);
                inserted.map_err(|right| right.map(|right| Self::Inner(Arc::new(right))))
            }
        }
    }

    /// Removes an existing prefix and returns its value.
    pub(super) fn remove(&mut self, prefix: &[u8]) -> T {
        match self {
            Self::Leaf(leaf) => Arc::make_mut(leaf).remove(prefix),
            Self::Inner(inner) => Arc::make_mut(inner).remove(prefix),
        }
    }

    /// Returns the child of a node that has only one.
    pub(super) fn only_child(&self) -> Option<Self> {
        match self {
            Self::Inner(inner) if inner.children.len() == 1 => Some(inner.children[0].clone()),
            Self::Inner(_) | Self::Leaf(_) => None,
        }
    }

    /// Sets a new parent for the selected entries below `prefix`.
    pub(super) fn reparent(
        &mut self,
        prefix: &[u8],
        is_chosen: &dyn Fn(Option<Len>) -> bool,
        parent: Option<Len>,
    ) {
        match self {
            Self::Leaf(leaf) => {
                let first = leaf.prefixes.partition_point(|other| **other <= *prefix);
                let below = leaf.prefixes[first..].partition_point(|p| p.starts_with(prefix));
                let below = first..first + below;
                let is_meant = |entry: &PrefixEntry<T>| is_chosen(entry.parent);
                if leaf.entries[below.clone()].iter().any(is_meant) {
                    let entries = Arc::make_mut(leaf).entries[below].iter_mut();
                    entries
                        .filter(|entry| is_meant(entry))
                        .for_each(|entry| entry.parent = parent);
                }
            }
            Self::Inner(inner) => {
                let first = inner.child_of(prefix);
                let below = inner.mins[first + 1..]
                    .iter()
                    .take_while(|m| m.starts_with(prefix));
                let last = first + below.count();
                for child in &mut Arc::make_mut(inner).children[first..=last] {
                    child.reparent(prefix, is_chosen, parent);
                }
            }
        }
    }

    /// Appends the content of the next node, which must have the same depth.
    fn append(&mut self, next: Self) {
        match (self, next) {
            (Self::Leaf(leaf), Self::Leaf(next)) => {
                let leaf = Arc::make_mut(leaf);
                let mut entries = leaf.take();
                entries.extend(Arc::unwrap_or_clone(next).take());
                *leaf = PrefixLeaf::new(entries);
            }
            (Self::Inner(inner), Self::Inner(next)) => {
                let inner = Arc::make_mut(inner);
                inner.children.extend(Arc::unwrap_or_clone(next).children);
                *inner = Inner::new(std::mem::take(&mut inner.children));
            }
            _ => unreachable!("all leaves are equally deep"),
        }
    }
}

impl<T> PrefixLeaf<T> {
    fn new(entries: Vec<(Prefix, PrefixEntry<T>)>) -> Self {
        let (prefixes, entries): (Vec<_>, _) = entries.into_iter().unzip();
        Self {
            index: Index::new(prefixes.iter().map(|prefix| &**prefix)),
            entries,
            prefixes,
        }
    }

    /// Removes and returns everything, leaving the node empty until it is rebuilt.
    fn take(&mut self) -> Vec<(Prefix, PrefixEntry<T>)> {
        let entries = std::mem::take(&mut self.entries);
        std::mem::take(&mut self.prefixes)
            .into_iter()
            .zip(entries)
            .collect()
    }

    /// Finds the position of the key among the prefixes; `begun` as in [`Index::find`].
    #[inline]
    pub(super) fn find(&self, key: &[u8], begun: Option<usize>) -> Found {
        self.index.find(
            key,
            begun,
            |at| &self.prefixes[at],
            |at| self.entries[at].len.get(),
        )
    }

    #[expect(
        clippy::result_large_err,
        reason = "the rare case of a split gives a whole node"
    )]
    fn insert(&mut self, prefix: Prefix, entry: PrefixEntry<T>) -> Result<T, Option<Self>> {
        let at = self.find(&prefix, None).count;
        if self.prefixes[..at].last() == Some(&prefix) {
            let value = &mut self.entries[at - 1].value;
            return Ok(std::mem::replace(value, entry.value));
        }
        if self.index.insert(at, &prefix, &self.prefixes[0]) {
            self.prefixes.insert(at, prefix);
            self.entries.insert(at, entry);
            return Err(None);
        }
        let mut entries = self.take();
        entries.insert(at, (prefix, entry));
        let right = split(&mut entries, at).map(Self::new);
        *self = Self::new(entries);
        Err(right)
    }

    fn remove(&mut self, prefix: &[u8]) -> T {
        let at = self.find(prefix, None).count - 1;
        self.index.remove(at);
        self.prefixes.remove(at);
        self.entries.remove(at).value
    }
}

impl<T> Inner<T> {
    fn new(children: Vec<PrefixChild<T>>) -> Self {
        let mins: Vec<_> = children.iter().map(|child| child.min().clone()).collect();
        let index = Index::new(mins.iter().map(|min| &**min));
        Self {
            index,
            mins,
            children,
        }
    }

    /// Finds the position of the key among the first prefixes of the children; `begun` as in
    /// [`Index::find`].
    #[inline]
    fn find(&self, key: &[u8], begun: Option<usize>) -> Found {
        self.index
            .find(key, begun, |at| &self.mins[at], |at| self.mins[at].len())
    }

    /// Returns the child that a key belongs to.
    pub(super) fn child_of(&self, key: &[u8]) -> usize {
        self.find(key, None).count.saturating_sub(1)
    }
}

impl<T: Clone> Inner<T> {
    #[expect(
        clippy::result_large_err,
        reason = "the rare case of a split gives a whole node"
    )]
    fn insert(&mut self, prefix: Prefix, entry: PrefixEntry<T>) -> Result<T, Option<Self>> {
        let at = self.child_of(&prefix);
        let right = match self.children[at].insert(prefix, entry) {
            Ok(old) => return Ok(old),
            Err(right) => right,
        };
        if right.is_none() && self.mins[at] == *self.children[at].min() {
            return Err(None);
        }
        let inserted = at + usize::from(right.is_some());
        self.children.splice(at + 1..at + 1, right);
        let right = split(&mut self.children, inserted).map(Self::new);
        *self = Self::new(std::mem::take(&mut self.children));
        Err(right)
    }

    fn remove(&mut self, prefix: &[u8]) -> T {
        let at = self.child_of(prefix);
        let value = self.children[at].remove(prefix);
        if self.children[at].is_empty() {
            self.children.remove(at);
        } else if !self.join_small(at) && self.mins[at] == *self.children[at].min() {
            return value;
        }
        *self = Self::new(std::mem::take(&mut self.children));
        value
    }

    /// Merges a small child with a neighbour, if that leaves room; returns whether it did.
    fn join_small(&mut self, at: usize) -> bool {
        let len = |index: usize| self.children.get(index).map_or(FAN_OUT, PrefixChild::len);
        if len(at) > FAN_OUT / 4 {
            return false;
        }
        let mut neighbours = [at.checked_sub(1), Some(at)].into_iter().flatten();
        let Some(left) = neighbours.find(|left| len(*left) + len(left + 1) <= FILL) else {
            return false;
        };
        let right = self.children.remove(left + 1);
        self.children[left].append(right);
        true
    }
}

/// If there are too many elements, removes those that go into a new node. If the last element has
/// just been inserted (`inserted` is its position), more are likely to follow it, so only a few go.
fn split<E>(elements: &mut Vec<E>, inserted: usize) -> Option<Vec<E>> {
    if elements.len() <= FAN_OUT {
        return None;
    }
    let is_last = inserted + 1 == elements.len();
    Some(elements.split_off(if is_last { FILL } else { elements.len() / 2 }))
}

/// Divides the elements into nodes of about the same size.
fn in_chunks<E>(elements: Vec<E>) -> impl Iterator<Item = Vec<E>> {
    let chunks = elements.len().div_ceil(FILL).max(1);
    let len = elements.len().div_ceil(chunks).max(1);
    let mut elements = elements.into_iter();
    std::iter::from_fn(move || {
        let chunk: Vec<E> = elements.by_ref().take(len).collect();
        (!chunk.is_empty()).then_some(chunk)
    })
}
