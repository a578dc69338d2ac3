//! The difference between two versions of a tree.

use std::cmp::Ordering;

use bailiwick_tree::PageNeeds;

use super::leaf::Leaf;
use super::{HashTree, Record};
use crate::patch::{
    self, DiffCursor, DiffPlace, DiffProgress, PUT, PatchWriter, REMOVE, SET_EXPIRY,
};

impl HashTree {
    /// Adds the pages that [`HashTree::diff`] reads next, if it handles about `bytes`.
    pub(crate) fn need_diff(
        &self,
        old: &Self,
        at: &DiffProgress,
        bytes: usize,
        needs: &mut PageNeeds,
    ) {
        patch::need_gaps([&old.leaves, &self.leaves], at, bytes, needs);
    }

    /// Writes further steps from `old`, which has the same seed. Their number is the record's
    /// expiry, or 0. Returns true after the last one.
    pub(crate) fn diff(&self, old: &Self, at: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        let find = || self.leaves.gaps(&old.leaves);
        patch::each_gap(at, find, |gap, old_at, new_at| {
            let cursors = (
                RecordCursor::new(old, old_at, gap.old.end),
                RecordCursor::new(self, new_at, gap.new.end),
            );
            patch::merge(cursors, out, |old, new, out| match (old, new) {
                (Some((_, old)), Some((_, new)))
                    if old.expires_at_ms == new.expires_at_ms
                        && out.is_same(old.value, new.value) => {}
                (old, Some((_, new))) => {
                    let at_ms = new.expires_at_ms.map_or(0, |it| out.shift.field_expiry(it));
                    match old.is_some_and(|(_, old)| can_omit_value(old, new, out)) {
                        true => out.step(SET_EXPIRY, at_ms as u64, new.key, b""),
                        false => out.step(PUT, at_ms as u64, new.key, new.value),
                    }
                }
                (Some((_, old)), None) => out.step(REMOVE, 0, old.key, b""),
                (None, None) => {}
            })
        })
    }
}

/// Whether a long record has changed only its expiry, and the receiver has a step for that.
fn can_omit_value(old: Record<'_>, new: Record<'_>, out: &mut PatchWriter) -> bool {
    out.may_omit_values
        && new.is_long()
        && old.expires_at_ms != new.expires_at_ms
        && (std::ptr::eq(old.value, new.value) || out.is_same(old.value, new.value))
}

struct RecordCursor<'a> {
    tree: &'a HashTree,
    at: &'a mut DiffPlace,
    /// Index of the first leaf behind the gap.
    end: usize,
    /// The leaf of `at`, once it has been looked up.
    leaf: Option<&'a Leaf>,
}

impl<'a> RecordCursor<'a> {
    fn new(tree: &'a HashTree, at: &'a mut DiffPlace, end: usize) -> Self {
        Self {
            tree,
            at,
            end,
            leaf: None,
        }
    }
}

impl<'a> DiffCursor for RecordCursor<'a> {
    type Item = (u64, Record<'a>);

    fn item(&mut self) -> Option<Self::Item> {
        let (tree, at) = (self.tree, &mut *self.at);
        while at.leaf < self.end {
            let leaf = *self
                .leaf
                .get_or_insert_with(|| &tree.link(at.leaf).lend().leaf);
            if at.element < leaf.len() {
                let record = leaf.record(at.element, tree.with_values);
                return Some((leaf.hash(at.element), record));
            }
            (at.leaf, at.element, self.leaf) = (at.leaf + 1, 0, None);
        }
        None
    }

    fn advance(&mut self) {
        self.at.element += 1;
    }

    fn order(one: Self::Item, other: Self::Item) -> Ordering {
        (one.0, one.1.key).cmp(&(other.0, other.1.key))
    }
}
