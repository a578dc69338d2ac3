//! A large sorted set in memory: a hash table to find members by name, and a tree to find them by
//! score and rank.
//!
//! Table and tree share one block of memory for each member. A clone shares both, and later
//! changes copy only the paths to what they change.

use super::element::{ScoredMember, score_of};
use super::member_index::MemberIndex;
use super::tree::{Tree, TreeWalk};
use crate::defrag::Mover;

/// Invariant: the table and the tree hold the same blocks.
#[derive(Clone)]
pub(super) struct HotSet {
    index: MemberIndex,
    tree: Tree,
}

impl HotSet {
    /// Creates an empty set; `seed` determines the order of scans.
    pub(super) fn new(seed: u64) -> Self {
        Self {
            index: MemberIndex::new(seed),
            tree: Tree::default(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.tree.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.index.heap_bytes() + self.tree.heap_bytes()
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
        drop(self.tree.remove_scored((member, old)));
        self.tree.insert(self.index.rescore(member, new));
    }

    /// Removes the element with this rank.
    pub(super) fn remove(&mut self, rank: usize) {
        let element = self.tree.remove(rank);
        self.index.remove(element.block());
    }

    pub(super) fn tree(&self) -> &Tree {
        &self.tree
    }

    pub(super) fn walk(&self, start: usize, end: usize, reverse: bool) -> TreeWalk<'_> {
        self.tree.walk(start, end, reverse)
    }

    pub(super) fn index(&self) -> &MemberIndex {
        &self.index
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
        self.index.check_invariants(self.tree.len());
        self.tree.check_invariants();
        for (member, score) in self.walk(0, self.len(), false) {
            let block = self.index.get(member).expect("in the index");
            assert!(std::ptr::eq(block.key(), member), "one block for both");
            assert_eq!(score_of(block).to_bits(), score.to_bits());
        }
    }
}
