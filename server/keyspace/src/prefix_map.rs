//! [`PrefixMap`]: a map from byte-string prefixes to values, which finds the longest prefix of a
//! key.
//!
//! Every request does this lookup, so it takes no lock and allocates nothing. The map is a value
//! that is replaced as a whole (behind an `ArcSwap`): a clone costs one pointer, and a change
//! copies only the nodes on the path to it, and only if they are shared.
//!
//! # How a key finds its prefix
//!
//! The prefixes are stored in byte order in a B+ tree. The last prefix that does not sort after the
//! key, its *predecessor*, either is the longest match or begins with it: any match that does not
//! sort after the predecessor is also a prefix of the predecessor. Each prefix stores the length of
//! its *parent*, the next shorter match. So if the predecessor does not match, the search continues
//! with the key cut to the parent's length, or to the part that key and predecessor have in common.
//! Most keys sort directly after their prefix, and then one search is enough.
//!
//! All strings of a node have a common beginning. The first bytes after it are in one array
//! (`index`), so that a search waits for memory about once per level, and the upper levels stay in
//! the cache. The prefixes themselves (`prefix`) are stored separately, and are read only if those
//! bytes do not show all of them.
//!
//! The map knows nothing about epochs, groups and records. No operation fails.

mod index;
mod iter;
mod node;
mod prefix;
#[cfg(test)]
mod tests;

pub use iter::PrefixIter;
use node::{PrefixChild, PrefixEntry};
use prefix::{Len, Prefix};

/// A map from byte-string prefixes to values. Clones are cheap and independent.
///
/// Invariant: each entry's `parent` names the longest other prefix that it begins with.
#[derive(Clone, Debug)]
pub struct PrefixMap<T> {
    root: Option<PrefixChild<T>>,
    len: usize,
}

impl<T> Default for PrefixMap<T> {
    fn default() -> Self {
        Self { root: None, len: 0 }
    }
}

impl<T> PrefixMap<T> {
    /// An empty map.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of prefixes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no prefixes.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the value of exactly this prefix.
    pub fn get(&self, prefix: &[u8]) -> Option<&T> {
        self.entry(prefix).map(|entry| &entry.value)
    }

    /// Returns the longest prefix of `key` in the map, as a part of `key`, with its value.
    #[inline(always)]
    pub fn longest<'k>(&self, key: &'k [u8]) -> Option<(&'k [u8], &T)> {
        match self.root.as_ref()? {
            // Many maps have one prefix, usually the empty one.
            PrefixChild::Leaf(leaf) if self.len == 1 => {
                let entry = &leaf.entries[0];
                let head = key.get(..entry.len.get())?;
                (head.is_empty() || *head == *leaf.prefixes[0]).then_some((head, &entry.value))
            }
            root => Self::longest_below(root, key),
        }
    }

    fn longest_below<'m, 'k>(root: &'m PrefixChild<T>, key: &'k [u8]) -> Option<(&'k [u8], &'m T)> {
        let mut rest = key;
        loop {
            let (entry, in_common) = root.predecessor(rest)?;
            if in_common == entry.len.get() {
                return Some((&key[..in_common], &entry.value));
            }
            rest = &key[..in_common.min(entry.parent?.get())];
        }
    }

    /// Returns the longest prefix in the map that is shorter than `prefix` and matches it.
    pub fn parent<'k>(&self, prefix: &'k [u8]) -> Option<(&'k [u8], &T)> {
        let (_, shorter) = prefix.split_last()?;
        self.longest(shorter)
    }

    /// Returns all prefixes that begin with `prefix`, itself included, in byte order.
    pub fn under(&self, prefix: &[u8]) -> PrefixIter<'_, T> {
        PrefixIter::new(self.root.as_ref(), prefix).below(prefix)
    }

    /// Returns the prefixes below `prefix` with no other in between, in byte order.
    pub fn children(&self, prefix: &[u8]) -> PrefixIter<'_, T> {
        PrefixIter::new(self.root.as_ref(), prefix)
            .below(prefix)
            .shallow()
    }

    /// Returns this prefix and all after it, in byte order.
    pub fn iter_from(&self, first: &[u8]) -> PrefixIter<'_, T> {
        PrefixIter::new(self.root.as_ref(), first)
    }

    /// Returns all prefixes in byte order.
    pub fn iter(&self) -> PrefixIter<'_, T> {
        self.iter_from(b"")
    }

    fn entry(&self, prefix: &[u8]) -> Option<&PrefixEntry<T>> {
        let (entry, in_common) = self.root.as_ref()?.predecessor(prefix)?;
        let is_match = in_common == entry.len.get();
        (is_match && in_common == prefix.len()).then_some(entry)
    }

    /// Whether a longer prefix begins with this one.
    fn has_below(&self, prefix: &[u8]) -> bool {
        self.under(prefix)
            .any(|(below, _)| below.len() > prefix.len())
    }
}

impl<T: Clone> PrefixMap<T> {
    /// Sets the value of `prefix` and returns the old one. The time is proportional to the number
    /// of prefixes directly below a new one.
    pub fn insert(&mut self, prefix: &[u8], value: T) -> Option<T> {
        let len = Len::of(prefix);
        let parent = self.parent(prefix).map(|(parent, _)| Len::of(parent));
        let has_below = self.has_below(prefix);
        let entry = PrefixEntry { len, parent, value };
        let Some(root) = &mut self.root else {
            self.root = PrefixChild::build(vec![(prefix.into(), entry)]);
            self.len = 1;
            return None;
        };
        match root.insert(prefix.into(), entry) {
            Ok(old) => return Some(old),
            Err(None) => {}
            Err(Some(right)) => {
                let left = self.root.take();
                self.root = Some(PrefixChild::join(left.into_iter().chain([right]).collect()));
            }
        }
        self.len += 1;
        if has_below && let Some(root) = &mut self.root {
            root.reparent(prefix, &|parent| parent < Some(len), Some(len));
        }
        None
    }

    /// Removes `prefix` and returns its value. The time is proportional to the number of prefixes
    /// directly below it.
    pub fn remove(&mut self, prefix: &[u8]) -> Option<T> {
        let entry = self.entry(prefix)?;
        let (len, parent) = (entry.len, entry.parent);
        let root = self.root.as_mut()?;
        let value = root.remove(prefix);
        self.len -= 1;
        if root.is_empty() {
            self.root = None;
        } else if let Some(child) = root.only_child() {
            self.root = Some(child);
        }
        if self.has_below(prefix)
            && let Some(root) = &mut self.root
        {
            root.reparent(prefix, &|other| other == Some(len), parent);
        }
        Some(value)
    }
}

impl<T: Clone> FromIterator<(Vec<u8>, T)> for PrefixMap<T> {
    /// Builds a map of these prefixes; the last of equal ones wins. Faster than inserting them one
    /// by one.
    fn from_iter<I: IntoIterator<Item = (Vec<u8>, T)>>(entries: I) -> Self {
        let mut entries: Vec<_> = entries.into_iter().collect();
        entries.reverse();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        entries.dedup_by(|next, kept| next.0 == kept.0);
        let len = entries.len();
        // Prefixes that the next one may begin with.
        let mut ancestors: Vec<Prefix> = Vec::new();
        let entries = entries.into_iter().map(|(prefix, value)| {
            while ancestors.pop_if(|last| !prefix.starts_with(last)).is_some() {}
            let len = Len::of(&prefix);
            let parent = ancestors.last().map(|parent| Len::of(parent));
            let prefix = Prefix::from(&prefix[..]);
            ancestors.push(prefix.clone());
            (prefix, PrefixEntry { len, parent, value })
        });
        Self {
            root: PrefixChild::build(entries.collect()),
            len,
        }
    }
}
