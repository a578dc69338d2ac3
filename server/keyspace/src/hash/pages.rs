//! A large hash in pages. Its frame is the seed, and then the index of expiries.

use std::ops::Range;

use bailiwick_tree::{PageNeeds, PagedTree};

use super::expiry_index::ExpiryIndex;
use super::large::LargeHash;
use super::view::{FieldsRef, HashRef};
use super::{Fields, Hash};
use crate::{HashTree, Layout, Paged, Parts};

impl<'a> HashRef<'a> {
    /// Returns its tree, if that has pages.
    #[must_use]
    #[inline]
    pub fn paged_tree(self) -> Option<&'a HashTree> {
        match self.0 {
            FieldsRef::Large(large) if large.tree.is_paged() => Some(&large.tree),
            _ => None,
        }
    }

    /// Adds the pages that [`Hash::remove_expired`] reads.
    pub fn need_expired(self, now_ms: i64, limit: usize, needs: &mut PageNeeds) {
        if let FieldsRef::Large(large) = self.0 {
            let due = large.expiries.iter().take_while(|it| it.0 < now_ms);
            for (_, hash) in due.take(limit) {
                large.tree.need_hash_prefix(hash, needs);
            }
        }
    }

    /// Calls `read` with an equal hash. However often this is repeated, only a few pages stay held.
    #[inline]
    pub fn look_up<R>(self, read: impl FnOnce(HashRef<'_>) -> R) -> R {
        let clone = match self.0 {
            FieldsRef::Large(large) if large.tree.has_lent_enough() => Some(detached(large)),
            _ => None,
        };
        read(match &clone {
            Some(large) => HashRef(FieldsRef::Large(large)),
            None => self,
        })
    }
}

#[cold]
fn detached(large: &LargeHash) -> Box<LargeHash> {
    Box::new(large.clone())
}

impl Paged for Hash {
    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        if let Fields::Large(large) = &self.0 {
            visit(large.tree.tree());
        }
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        if let Fields::Large(large) = &mut self.0 {
            visit(large.tree.tree_mut());
        }
    }

    fn visit_frame(&self, visit: &mut dyn FnMut(&[u8])) {
        if let Fields::Large(large) = &self.0 {
            visit(&large.tree.seed().to_le_bytes());
            large.expiries.visit_chunks(visit);
        }
    }

    fn from_frame(parts: &mut Parts<'_>, _: &Layout) -> Option<Self> {
        let mut large = LargeHash::new(u64::from_le_bytes(parts.next()?.try_into().ok()?));
        large.expiries = ExpiryIndex::from_chunks(parts)?;
        Some(Self(Fields::Large(Box::new(large))))
    }

    fn need_pieces(&self, pieces: Range<usize>, needs: &mut PageNeeds) {
        if let Some(tree) = self.view().paged_tree() {
            tree.need_ranks(pieces, needs);
        }
    }
}
