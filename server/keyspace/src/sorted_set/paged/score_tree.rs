//! [`ScoreTree`]: members by rank, in leaves that can go to disk. A rank that does not exist causes a
//! panic.

use std::ops::Range;

use bailiwick_tree::{CountedTree, Item, ItemRef};
use smallvec::SmallVec;

use super::score_leaf::{LEAF_BYTES, ScoreLeaf, all_scored, put_scored, split_scored};
use super::{Scored, order};
use crate::defrag::Mover;

/// A leaf that was split or joined has at most this size, so that it has room to grow.
const RESHAPED_BYTES: usize = LEAF_BYTES * 2 / 3;

/// Number of leaves that are defragmented together.
const DEFRAG_LEAVES: usize = 48;

#[derive(Clone, Default)]
pub(crate) struct ScoreTree {
    pub(crate) leaves: CountedTree<ScoreLeaf>,
}

impl ScoreTree {
    /// Returns a member, whose page is then on loan.
    #[cold]
    pub(crate) fn at(&self, rank: usize) -> Scored<'_> {
        let (leaf, offset) = self.seek(rank);
        leaf.lend()
            .iter()
            .nth(offset)
            .expect("the leaf has the rank")
    }

    pub(super) fn last(&self) -> Option<Scored<'_>> {
        self.leaves.last()?.iter().last()
    }

    /// Calls `visit` until it returns false; returns whether it never has. Takes no loans.
    #[cold]
    pub(crate) fn visit(
        &self,
        ranks: Range<usize>,
        reverse: bool,
        visit: &mut dyn FnMut(Scored<'_>) -> bool,
    ) -> bool {
        if ranks.is_empty() {
            return true;
        }
        let span = |rank| self.leaves.span_of_rank(rank).expect("the rank exists");
        let (first, last) = (span(ranks.start), span(ranks.end - 1));
        let mut skipped = match reverse {
            true => last.ranks().end - ranks.end,
            false => ranks.start - first.ranks().start,
        };
        let (mut left, mut goes_on) = (ranks.len(), true);
        let indexes = first.indexes().start..last.indexes().end;
        self.leaves.visit(indexes, reverse, &mut |_, leaf| {
            if skipped < leaf.count() {
                let mut members: SmallVec<_, 64> = leaf.iter().collect();
                if reverse {
                    members.reverse();
                }
                goes_on = members[skipped..].iter().take(left).all(|it| visit(*it));
                left = left.saturating_sub(leaf.count() - skipped);
            }
            skipped = skipped.saturating_sub(leaf.count());
            goes_on && left > 0
        });
        goes_on
    }

    /// Adds members from [`put_scored`] at the end. Only searches need them to be in order.
    pub(crate) fn append(&mut self, mut bytes: &[u8]) {
        let first = self.leaves.len();
        while let Some(leaf) = ScoreLeaf::take(&mut bytes, LEAF_BYTES) {
            self.leaves.push(leaf);
        }
        self.join_with_previous(first);
    }

    /// Adds members from [`put_scored`] at their places, which is fastest if they continue the order.
    pub(crate) fn insert_all(&mut self, bytes: &[u8]) {
        let members = self.last().into_iter().chain(all_scored(bytes));
        if members.is_sorted_by(|one, next| order(*one, *next).is_lt()) {
            self.append(bytes);
        } else {
            all_scored(bytes).for_each(|member| self.insert(member));
        }
    }

    pub(super) fn insert(&mut self, member: Scored<'_>) {
        let (rank, mut bytes) = (self.rank(member), Vec::new());
        put_scored(&mut bytes, member);
        // The search has read the leaf of the previous member, unless that is bulky.
        let previous = rank.saturating_sub(1);
        let Some((index, offset, count)) = self.leaves.place_of(previous) else {
            return self.append(&bytes);
        };
        let at = offset + usize::from(rank > 0);
        let old = || &self.seek(previous).0.lend().bytes[..];
        if count == 1 && (self.leaves.bulky_page_at(index).is_some() || old().len() > LEAF_BYTES) {
            // A long member is not copied for its neighbours.
            self.replace(index + at..index + at, &bytes);
            self.join_with_previous(index + at + 1);
        } else {
            let (lower, upper) = split_scored(old(), at);
            let bytes = [lower, &bytes, upper].concat();
            self.replace(index..index + 1, &bytes);
        }
    }

    /// Removes at least one member.
    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        let ((first, from), (last, to)) = (self.seek(ranks.start), self.seek(ranks.end - 1));
        let (start, end) = (first.spot().index, last.spot().index + 1);
        let kept = [
            split_scored(&first.bytes, from).0,
            split_scored(&last.bytes, to + 1).1,
        ]
        .concat();
        self.replace(start..end, &kept);
        if kept.len() < LEAF_BYTES / 4 {
            self.join_with_previous(start + 1);
            self.join_with_previous(start);
        }
    }

    /// Moves the leaves of the piece with this number; returns whether there are more pieces.
    pub(super) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        let end = (piece + 1) * DEFRAG_LEAVES;
        for index in piece * DEFRAG_LEAVES..end {
            if let Some(leaf) = self.leaves.unshared_mut(index) {
                leaf.defragment(mover);
            }
        }
        end < self.leaves.len()
    }

    fn seek(&self, rank: usize) -> (ItemRef<'_, ScoreLeaf>, usize) {
        self.leaves.seek(rank).expect("the rank exists")
    }

    /// Replaces leaves by as many as these members need.
    fn replace(&mut self, mut indexes: Range<usize>, mut bytes: &[u8]) {
        let max_bytes = if bytes.len() > LEAF_BYTES {
            RESHAPED_BYTES
        } else {
            LEAF_BYTES
        };
        // An edit changes no node's shape, unlike a removal and an insertion.
        if !indexes.is_empty()
            && let Some(leaf) = ScoreLeaf::take(&mut bytes, max_bytes)
        {
            self.leaves.edit(indexes.start, |old| *old = leaf);
            indexes.start += 1;
        }
        self.leaves.remove_range(indexes.clone());
        while let Some(leaf) = ScoreLeaf::take(&mut bytes, max_bytes) {
            self.leaves.insert(indexes.start, leaf);
            indexes.start += 1;
        }
        self.leaves.end_loans();
    }

    /// Joins two leaves, if they are small and in memory.
    fn join_with_previous(&mut self, index: usize) {
        let hot = |index| (!self.leaves.is_cold(index)).then(|| self.leaves.get(index))?;
        if let (Some(lower), Some(upper)) = (hot(index.wrapping_sub(1)), hot(index))
            && lower.bytes.len() + upper.bytes.len() <= RESHAPED_BYTES
        {
            let bytes = [&lower.bytes[..], &upper.bytes[..]].concat();
            self.replace(index - 1..index + 1, &bytes);
        }
    }
}
