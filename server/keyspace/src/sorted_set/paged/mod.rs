//! The form of a large sorted set that can have pages. Each of its two trees has a copy of every
//! member, so that their pages are independent.

mod score_key;
mod score_leaf;
mod score_page;
mod score_search;
mod score_tree;

use std::borrow::Cow;
use std::ops::Range;

use bailiwick_tree::PageNeeds;

pub(super) use self::score_leaf::put_scored;
pub(super) use self::score_tree::ScoreTree;
use super::{Scored, order};
use crate::defrag::Mover;
use crate::hash_tree::{HashTree, Record};
use crate::paging::BULKY_BYTES;

/// A sweep passes this many members in the time of one removal from a page.
const SWEPT_PER_REMOVAL: usize = 256;

/// A test that the members before some place pass.
type Before<'a> = &'a dyn Fn(Scored<'_>) -> bool;

/// Invariant: both trees have the same members and scores, except while the set is loaded.
#[derive(Clone)]
pub(super) struct PagedSet {
    pub(super) members: HashTree,
    pub(super) scores: ScoreTree,
}

impl PagedSet {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            members: HashTree::new(seed, true),
            scores: ScoreTree::default(),
        }
    }

    #[cold]
    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Self>() + self.members.heap_bytes() + self.scores.leaves.heap_bytes()
    }

    /// Returns the mean size of a member with its score.
    pub(super) fn mean_bytes(&self) -> usize {
        (self.members.content_bytes() / self.members.len().max(1)).max(1)
    }

    #[cold]
    pub(super) fn score(&self, member: &[u8]) -> Option<f64> {
        let members = lender(&self.members, self.members.has_lent_enough());
        members.record(member).map(|record| scored(record).1)
    }

    pub(super) fn visit_by_hash(
        &self,
        from: usize,
        count: usize,
        visit: &mut dyn FnMut(Scored<'_>) -> bool,
    ) {
        self.members
            .visit_while(from, count, &mut |record| visit(scored(record)));
    }

    /// Adds, rescores or removes a member; `old` is its current score.
    #[cold]
    pub(super) fn change(&mut self, member: &[u8], old: Option<f64>, new: Option<f64>) {
        if let Some(old) = old {
            let rank = self.scores.rank((member, old));
            self.scores.remove(rank..rank + 1);
        }
        if let Some(new) = new {
            self.scores.insert((member, new));
            self.index((member, new));
        } else {
            self.members.remove(member);
        }
    }

    /// Puts a member into the tree of members only. Returns whether it is new there.
    pub(super) fn index(&mut self, (member, score): Scored<'_>) -> bool {
        let is_new = self.members.insert(member, &score.to_le_bytes());
        self.members.end_loans();
        is_new
    }

    #[cold]
    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        if ranks.is_empty() {
            return;
        }
        if self.should_sweep(ranks.len()) {
            self.sweep(ranks.clone());
        } else {
            self.scores.visit(ranks.clone(), false, &mut |(member, _)| {
                self.members.remove(member)
            });
        }
        self.scores.remove(ranks);
    }

    /// Adds the pages that [`PagedSet::remove`] reads.
    pub(super) fn need_removal(&self, ranks: Range<usize>, needs: &mut PageNeeds) {
        if ranks.is_empty() {
            return;
        }
        // A neighbour takes the place of an end of the tree.
        let leaves = &self.scores.leaves;
        for (rank, neighbour) in [
            (ranks.start, ranks.start.saturating_sub(1)),
            (ranks.end - 1, ranks.end),
        ] {
            leaves.need_ranks(rank..rank + 1, needs);
            leaves.need_unless_bulky(leaves.spanned_by(neighbour..neighbour + 1), needs);
        }
        if self.should_sweep(ranks.len()) {
            self.members.tree().need_all(needs);
        } else if leaves.need_ranks(ranks.clone(), needs) {
            self.scores.visit(ranks, false, &mut |(member, _)| {
                self.members.need_key(member, needs) || !needs.has_ended()
            });
        }
    }

    /// Whether removing so many members in score order would edit the same pages again and again.
    fn should_sweep(&self, count: usize) -> bool {
        let usage = self.members.tree().usage();
        let reads = usage.pages.max(usage.disk_bytes / BULKY_BYTES);
        count > self.members.len() / SWEPT_PER_REMOVAL && count > reads
    }

    /// Removes these ranks from the tree of members, in one pass over it.
    fn sweep(&mut self, ranks: Range<usize>) {
        // The clone that is read keeps replaced leaves and pages, so it is renewed.
        const MEMBERS_PER_CLONE: usize = 4096;
        let (first, last) = (self.scores.at(ranks.start), self.scores.at(ranks.end - 1));
        let mut kept = 0;
        while kept < self.members.len() {
            self.members
                .clone()
                .visit_while(kept, MEMBERS_PER_CLONE, &mut |record| {
                    if order(first, scored(record)).is_le() && order(scored(record), last).is_le() {
                        self.members.remove(record.key);
                    } else {
                        kept += 1;
                    }
                    true
                });
        }
    }

    /// Moves one piece of each tree; returns whether there are more.
    pub(super) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        self.members.defragment(piece, mover) | self.scores.defragment(piece, mover)
    }
}

pub(super) fn scored(record: Record<'_>) -> Scored<'_> {
    let bytes = record.value.try_into().expect("the value is a score");
    (record.key, f64::from_le_bytes(bytes))
}

/// Returns the tree for a lookup: a clone, whose loans end with it, if the tree has lent enough.
fn lender<T: Clone>(tree: &T, has_lent_enough: bool) -> Cow<'_, T> {
    match has_lent_enough {
        true => Cow::Owned(tree.clone()),
        false => Cow::Borrowed(tree),
    }
}
