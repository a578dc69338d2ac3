//! Changes of a hash tree, and the splitting and joining of its leaves.

use bailiwick_tree::{Shared, Spot};

use super::leaf::{Leaf, LeafRef};
use super::packed_leaf::PackedLeaf;
use super::{HashTree, Record};

impl HashTree {
    /// Adds `key` or replaces its value; true if the key is new. The value must be empty in a tree
    /// without values.
    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) -> bool {
        self.put(Record {
            key,
            value,
            expires_at_ms: None,
        })
    }

    /// Like [`HashTree::insert`], for a record that may have an expiry.
    pub(crate) fn put(&mut self, record: Record<'_>) -> bool {
        self.put_hashed(self.hash(record.key), record)
    }

    #[inline]
    pub(super) fn put_hashed(&mut self, hash: u64, record: Record<'_>) -> bool {
        debug_assert!(self.with_values || record.value.is_empty());
        if let Some((index, _)) = self.summarized(record.key) {
            let leaf = Leaf::of(hash, record, self.with_values);
            self.leaves.replace(index, LeafRef::of(leaf));
            self.join(index);
            return false;
        }
        let Some((link, at)) = self.find(hash, record.key) else {
            self.insert_leaf(self.index_beside_long_page(hash).unwrap_or(0), hash, record);
            return true;
        };
        if at.is_ok() && !self.with_values {
            self.limit_loans();
            return false;
        }
        let spot = link.spot();
        if link.leaf.packed().is_some() && !record.is_long() {
            self.put_packed(spot, at, hash, record);
        } else {
            self.put_apart(spot.index, at, hash, record);
        }
        at.is_err()
    }

    /// Sets or removes the expiry of `key`, and returns the old one; `None` if there is no such key.
    pub(crate) fn set_expiry(
        &mut self,
        key: &[u8],
        expires_at_ms: Option<i64>,
    ) -> Option<Option<i64>> {
        if let Some((index, old)) = self.summarized(key)
            && self.amend_expiry(index, expires_at_ms).is_some()
        {
            return Some(old.expires_at_ms);
        }
        let hash = self.hash(key);
        let (link, at) = self.find(hash, key)?;
        let old = link.leaf.record(at.ok()?, self.with_values);
        let (spot, old_ms) = (link.spot(), old.expires_at_ms);
        if link.leaf.packed().is_some() {
            let value = &old.value.to_vec();
            self.put_packed(
                spot,
                at,
                hash,
                Record {
                    key,
                    value,
                    expires_at_ms,
                },
            );
        } else {
            self.leaves.edit_at(spot, |link| {
                if let Leaf::Long(long) = Shared::make_mut(&mut link.leaf) {
                    long.expires_at_ms = expires_at_ms;
                }
            });
        }
        Some(old_ms)
    }

    /// Removes `key`; false if it does not exist.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        if let Some((index, _)) = self.summarized(key) {
            self.remove_leaf(index);
            return true;
        }
        let Some((link, Ok(at))) = self.find(self.hash(key), key) else {
            self.limit_loans();
            return false;
        };
        let spot = link.spot();
        if link.len == 1 {
            self.remove_leaf(spot.index);
            return true;
        }
        let remove = |leaf: &mut PackedLeaf| {
            leaf.remove(at);
            leaf.is_sparse()
        };
        if self.leaves.edit_at(spot, |link| link.change(at, remove)) {
            self.join(spot.index);
        }
        true
    }

    #[inline]
    fn put_packed(&mut self, spot: Spot, at: Result<usize, usize>, hash: u64, record: Record<'_>) {
        let with_values = self.with_values;
        let (Ok(from) | Err(from)) = at;
        let put = |leaf: &mut PackedLeaf| {
            match at {
                Ok(at) => leaf.replace(at, record, with_values),
                Err(at) => leaf.insert(at, hash, record, with_values),
            }
            leaf.is_full()
        };
        if self.leaves.edit_at(spot, |link| link.change(from, put)) {
            // Checkpoints and patches bring records in hash order.
            let is_appending =
                spot.index + 1 == self.leaves.len() && from + 1 == self.link(spot.index).len;
            self.split_while_full(spot.index, is_appending);
        }
    }

    /// Puts a record that is long, or whose search has ended at a long one.
    #[inline(never)]
    fn put_apart(&mut self, index: usize, at: Result<usize, usize>, hash: u64, record: Record<'_>) {
        let (link, with_values) = (self.link(index), self.with_values);
        let (Ok(start) | Err(start)) = at;
        let (end, len) = (start + usize::from(at.is_ok()), link.len);
        let collides = (start > 0 && link.leaf.hash(start - 1) == hash)
            || (end < len && link.leaf.hash(end) == hash);
        if collides {
            if link.leaf.packed().is_none() {
                let packed = PackedLeaf::of(hash, link.leaf.record(0, with_values), with_values);
                self.leaves
                    .edit(index, |link| *link = LeafRef::of(Leaf::Packed(packed)));
            }
            return self.put_packed(self.link(index).spot(), at, hash, record);
        }
        if 0 < end && end < len {
            self.split(index, end);
        }
        if 0 < start && start < end {
            self.split(index, start);
        }
        // The old record now has a leaf to itself, or the new one belongs between two leaves.
        let index = index + usize::from(start > 0);
        if at.is_ok() {
            self.leaves.edit(index, |link| {
                Shared::make_mut(&mut link.leaf).replace_only(record, with_values);
            });
            if !record.is_long() {
                self.join(index);
            }
        } else if !record.is_long() && self.packed(index).is_some() {
            self.put_packed(self.link(index).spot(), Err(0), hash, record);
        } else {
            self.insert_leaf(index, hash, record);
        }
    }

    fn insert_leaf(&mut self, index: usize, hash: u64, record: Record<'_>) {
        let leaf = Leaf::of(hash, record, self.with_values);
        self.leaves.insert(index, LeafRef::of(leaf));
    }

    fn remove_leaf(&mut self, index: usize) {
        self.leaves.discard(index);
        // It may have kept two sparse leaves apart.
        self.join_with_previous(index);
    }

    /// Returns a leaf if it is packed and in memory: a fuller neighbour is not worth a read.
    fn packed(&self, index: usize) -> Option<&PackedLeaf> {
        if self.leaves.is_cold(index) {
            return None;
        }
        self.leaves.get(index)?.lend().leaf.packed()
    }

    /// Moves the records from `at` on into a new leaf.
    fn split(&mut self, index: usize, at: usize) {
        let upper = self
            .leaves
            .edit(index, |link| link.change(at, |leaf| leaf.split_off(at)));
        self.leaves
            .insert(index + 1, LeafRef::of(Leaf::Packed(upper)));
    }

    fn split_while_full(&mut self, index: usize, is_appending: bool) {
        while let Some(at) = self
            .packed(index)
            .and_then(|leaf| leaf.split_point(is_appending))
        {
            self.split(index, at);
            self.split_while_full(index + 1, is_appending);
        }
    }

    /// Merges a leaf with a neighbour, if both fit into one.
    fn join(&mut self, index: usize) {
        if !self.join_with_previous(index + 1) {
            self.join_with_previous(index);
        }
    }

    fn join_with_previous(&mut self, index: usize) -> bool {
        let lower = index.checked_sub(1).and_then(|index| self.packed(index));
        let fits = lower
            .zip(self.packed(index))
            .is_some_and(|(lower, upper)| lower.can_join(upper));
        if fits {
            let upper = self.leaves.remove(index);
            let upper = upper.leaf.packed().expect("only packed leaves fit");
            self.leaves.edit(index - 1, |link| {
                link.change(link.len, |leaf| leaf.join(upper))
            });
        }
        fits
    }
}
