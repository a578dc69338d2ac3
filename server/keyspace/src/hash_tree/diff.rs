//! The difference between two versions of a tree.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{HashTree, Record};
use crate::patch::{self, DiffCursor, DiffPlace, DiffProgress, PUT, PatchWriter, REMOVE};

impl HashTree {
    /// Writes further steps from `old`, which has the same seed. Their number is the record's
    /// expiry, or 0. Returns true after the last one.
    pub(crate) fn diff(&self, old: &Self, at: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        let cursors = (
            RecordCursor(old, &mut at.old),
            RecordCursor(self, &mut at.new),
        );
        patch::merge(cursors, out, |old, new, out| match (old, new) {
            (Some((_, old)), Some((_, new)))
                if old.expires_at_ms == new.expires_at_ms && out.is_same(old.value, new.value) => {}
            (_, Some((_, new))) => {
                let at_ms = new.expires_at_ms.map_or(0, |it| out.shift.field_expiry(it));
                out.step(PUT, at_ms as u64, new.key, new.value);
            }
            (Some((_, old)), None) => out.step(REMOVE, 0, old.key, b""),
            (None, None) => {}
        })
    }
}

struct RecordCursor<'a>(&'a HashTree, &'a mut DiffPlace);

impl<'a> DiffCursor for RecordCursor<'a> {
    type Item = (u64, Record<'a>);

    fn item(&mut self) -> Option<Self::Item> {
        let (tree, at) = (self.0, &mut *self.1);
        loop {
            match tree.pages.get(at.page)?.page.leaves.get(at.leaf) {
                None => (at.page, at.leaf) = (at.page + 1, 0),
                Some(held) if at.element == held.len as usize => {
                    (at.leaf, at.element) = (at.leaf + 1, 0);
                }
                Some(held) => {
                    let record = held.leaf.record(at.element, tree.with_values);
                    return Some((held.leaf.hash(at.element), record));
                }
            }
        }
    }

    fn advance(&mut self) {
        self.1.element += 1;
    }

    fn pass_shared(&mut self, other: &mut Self) -> bool {
        let (ours, theirs) = (&mut *self.1, &mut *other.1);
        if ours.element != 0 || theirs.element != 0 {
            return false;
        }
        let pages = (
            &self.0.pages[ours.page].page,
            &other.0.pages[theirs.page].page,
        );
        let shared = if Arc::ptr_eq(pages.0, pages.1) && ours.leaf == theirs.leaf {
            pages.0.leaves.len() - ours.leaf
        } else {
            let pairs = (pages.0.leaves[ours.leaf..].iter()).zip(&pages.1.leaves[theirs.leaf..]);
            let same = pairs.take_while(|(one, other)| Arc::ptr_eq(&one.leaf, &other.leaf));
            same.count()
        };
        ours.leaf += shared;
        theirs.leaf += shared;
        shared > 0
    }

    fn order(one: Self::Item, other: Self::Item) -> Ordering {
        (one.0, one.1.key).cmp(&(other.0, other.1.key))
    }
}
