//! The representation of a large hash: a tree of fields, and an index of those that expire.

use super::expiry_index::ExpiryIndex;
use crate::hash_tree::{HashTree, Record};

/// Invariant: `expiries` has one deadline for each record of `tree` that has an expiry.
#[derive(Clone, Debug)]
pub(super) struct LargeHash {
    pub(super) tree: HashTree,
    pub(super) expiries: ExpiryIndex,
}

impl LargeHash {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            tree: HashTree::new(seed, true),
            expiries: ExpiryIndex::default(),
        }
    }

    /// Adds or replaces a field; true if it is new.
    pub(super) fn put(&mut self, record: Record<'_>) -> bool {
        self.reindex(record.key, record.expires_at_ms);
        self.tree.put(record)
    }

    /// Sets or removes the expiry of a field, if the field exists.
    pub(super) fn set_expiry(&mut self, field: &[u8], to_ms: Option<i64>) {
        if let Some(from_ms) = self.tree.set_expiry(field, to_ms) {
            self.move_deadline(field, from_ms, to_ms);
        }
    }

    /// Removes a field; false if it does not exist.
    pub(super) fn remove(&mut self, field: &[u8]) -> bool {
        self.reindex(field, None);
        self.tree.remove(field)
    }

    /// Removes up to `limit` expired fields in the order of (time, hash), which is the same on
    /// every replica.
    pub(super) fn remove_expired(
        &mut self,
        now_ms: i64,
        limit: usize,
        gone: &mut dyn FnMut(&[u8]),
    ) {
        let mut field = Vec::new();
        for _ in 0..limit {
            let Some((at_ms, hash)) = self.expiries.first().filter(|first| first.0 < now_ms) else {
                return;
            };
            let found = self
                .tree
                .iter_from_hash(hash)
                .find(|record| record.expires_at_ms == Some(at_ms));
            found
                .expect("every deadline has a field")
                .key
                .clone_into(&mut field);
            self.expiries.remove(at_ms, hash);
            self.tree.remove(&field);
            gone(&field);
        }
    }

    /// Updates the index before the field's expiry changes in the tree.
    fn reindex(&mut self, field: &[u8], to_ms: Option<i64>) {
        let from_ms = match self.expiries.len() {
            0 => None,
            _ => self.tree.head(field).and_then(|head| head.expires_at_ms),
        };
        self.move_deadline(field, from_ms, to_ms);
    }

    #[inline]
    fn move_deadline(&mut self, field: &[u8], from_ms: Option<i64>, to_ms: Option<i64>) {
        if from_ms == to_ms {
            return;
        }
        let hash = self.tree.hash(field);
        if let Some(at_ms) = from_ms {
            self.expiries.remove(at_ms, hash);
        }
        if let Some(at_ms) = to_ms {
            self.expiries.insert(at_ms, hash);
        }
    }
}
