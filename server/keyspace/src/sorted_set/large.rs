//! A large sorted set: a hash table to find members by name, and a tree to find them by score and
//! rank.
//!
//! Table and tree share one block of memory for each member. Both consist of pieces behind `Arc`,
//! so a clone costs one pointer per segment of the table, and later changes copy single pieces.
//!
//! The table has the same type as those for the keyspace's keys. This provides growth without
//! pauses, scans in hash order with Redis's guarantee, and memory accounting.

use std::borrow::Cow;

use super::Scored;
use super::element::{ScoredMember, score_bits, score_of};
use super::tree::{Tree, TreeWalk};
use crate::defrag::Mover;
use crate::{Stamp, Table};

/// A large sorted set. Invariant: the table and the tree hold the same blocks.
#[derive(Clone)]
pub(super) struct Large {
    index: Table,
    tree: Tree,
}

impl Large {
    /// Creates an empty set; `seed` determines the order of scans.
    pub(super) fn new(seed: u64) -> Self {
        Self {
            index: Table::new(seed),
            tree: Tree::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.tree.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Self>() + self.index.memory_bytes() + self.tree.heap_bytes()
    }

    pub(super) fn score(&self, member: &[u8]) -> Option<f64> {
        self.index.get(member).map(score_of)
    }

    /// Adds a member that does not exist yet.
    pub(super) fn insert(&mut self, member: &[u8], score: f64) {
        let element = ScoredMember::new(member, score);
        self.index.insert(element.block().clone());
        self.tree.insert(element);
    }

    /// Changes the score of a member; `old` is the current one.
    pub(super) fn rescore(&mut self, member: &[u8], old: f64, new: f64) {
        // The element is removed from the tree first: a block that only the index holds is written
        // in place.
        drop(self.tree.remove(self.tree.rank((member, old))));
        let block = self
            .index
            .change_number(member, Stamp::default(), |_| Some(score_bits(new)));
        let block = block.expect("a member of the tree is in the index");
        self.tree.insert(ScoredMember::of(block));
    }

    /// Removes the element with this rank.
    pub(super) fn remove(&mut self, rank: usize) {
        let element = self.tree.remove(rank);
        let removed = self.index.remove(element.block().key());
        assert!(removed.is_some(), "a member of the tree is in the index");
    }

    pub(super) fn tree(&self) -> &Tree {
        &self.tree
    }

    pub(super) fn walk(&self, start: usize, end: usize, reverse: bool) -> TreeWalk<'_> {
        self.tree.walk(start, end, reverse)
    }

    /// Visits about `count` members in hash order from a cursor on, see [`Table::scan`].
    pub(super) fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(Scored<'a>),
    ) -> u64 {
        self.index.scan(cursor, count, |block| match block {
            Cow::Borrowed(block) => visit((block.key(), score_of(block))),
            Cow::Owned(_) => unreachable!("only the keys of a database go to disk"),
        })
    }

    /// Moves one piece: first the index's segments with their members, then the tree's leaves.
    /// Returns whether there are more.
    pub(super) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        if let Some(piece) = piece.checked_sub(self.index.segment_count()) {
            return self.tree.defragment(piece, mover);
        }
        let Some(segment) = self.index.unshared_segment(piece) else {
            return true;
        };
        segment.defragment(mover);
        segment.prefetch_all();
        let mut copies = Vec::new();
        for block in segment.resident() {
            let (from, bytes) = block.block_extent();
            if mover.is_misplaced(from, bytes) {
                let copy = ScoredMember::new(block.key(), score_of(block));
                mover.moved(from, copy.block().block_extent().0, bytes);
                copies.push(copy);
            }
        }
        // A block has several owners here, all of which this replaces.
        for copy in copies {
            self.remove(self.tree.rank(copy.scored()));
            self.index.insert(copy.block().clone());
            self.tree.insert(copy);
        }
        true
    }

    /// Panics if an invariant of the type does not hold. Slow; for tests.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        self.index.check_invariants();
        self.tree.check_invariants();
        assert_eq!(self.index.len(), self.tree.len());
        for (member, score) in self.walk(0, self.len(), false) {
            let block = self.index.get(member).expect("in the index");
            assert!(std::ptr::eq(block.key(), member), "one block for both");
            assert_eq!(score_of(block).to_bits(), score.to_bits());
        }
    }
}
