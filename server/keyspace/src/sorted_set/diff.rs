//! Steps between versions of a large sorted set: a member is the name, and its score the value.

use std::cmp::Ordering;

use super::element::ScoredMember;
use super::large::Large;
use super::tree::Tree;
use super::{SortedSet, SortedSetEncoding, order};
use crate::patch::{
    self, COMPARISON_BYTES, DiffCursor, DiffProgress, PUT, PatchStep, PatchWriter, Patchable,
    REMOVE,
};

/// A lookup by member misses the cache, and takes as long as this many comparisons.
const LOOKUP_COMPARISONS: usize = 16;

impl SortedSet {
    pub(crate) fn is_large(&self) -> bool {
        matches!(self.0, SortedSetEncoding::Large(_))
    }
}

impl Patchable for SortedSet {
    fn empty_large(seed: u64) -> Self {
        Self(SortedSetEncoding::Large(Box::new(Large::new(seed))))
    }

    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        let (SortedSetEncoding::Large(old), SortedSetEncoding::Large(set)) = (&old.0, &self.0)
        else {
            unreachable!("only large sorted sets are compared");
        };
        let cursors = (
            RankCursor::new(old.tree(), &mut progress.old.element),
            RankCursor::new(set.tree(), &mut progress.new.element),
        );
        patch::merge(cursors, out, |old, new, out| match (old, new) {
            (Some(old), Some(new)) if old.score().to_bits() == new.score().to_bits() => {}
            (_, Some(new)) => {
                let (member, score) = new.scored();
                out.charge(LOOKUP_COMPARISONS * COMPARISON_BYTES);
                out.step(PUT, 0, member, &score.to_le_bytes());
            }
            (Some(old), None) => {
                out.charge(LOOKUP_COMPARISONS * COMPARISON_BYTES);
                // A member with another score is put where the walk meets that score.
                if set.score(old.scored().0).is_none() {
                    out.step(REMOVE, 0, old.scored().0, b"");
                }
            }
            (None, None) => {}
        })
    }

    fn is_valid(step: PatchStep<'_>) -> bool {
        step.action == REMOVE || step.action == PUT && score_in(step).is_some()
    }

    fn apply(&mut self, step: PatchStep<'_>) -> bool {
        let SortedSetEncoding::Large(set) = &mut self.0 else {
            return false;
        };
        let old = set.score(step.name);
        if let Some(old) = old {
            set.remove(set.tree().rank((step.name, old)));
        }
        let Some(score) = score_in(step).filter(|_| step.action == PUT) else {
            return old.is_some();
        };
        set.insert(step.name, score);
        set.score(step.name).map(f64::to_bits) == Some(score.to_bits())
    }
}

fn score_in(step: PatchStep<'_>) -> Option<f64> {
    let score = f64::from_le_bytes(step.value.try_into().ok()?);
    (!score.is_nan()).then_some(score)
}

struct RankCursor<'a> {
    tree: &'a Tree,
    rank: &'a mut usize,
    /// The rest of the leaf from `rank` on; empty if it has not been looked up.
    rest: &'a [ScoredMember],
}

impl<'a> RankCursor<'a> {
    fn new(tree: &'a Tree, rank: &'a mut usize) -> Self {
        let rest = &[];
        Self { tree, rank, rest }
    }
}

impl<'a> DiffCursor for RankCursor<'a> {
    type Item = &'a ScoredMember;

    const PASSING_BYTES: usize = LOOKUP_COMPARISONS * COMPARISON_BYTES;

    fn item(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() && *self.rank < self.tree.len() {
            let (leaf, first) = self.tree.leaf(*self.rank);
            self.rest = &leaf[*self.rank - first..];
        }
        self.rest.first()
    }

    fn advance(&mut self) {
        *self.rank += 1;
        self.rest = &self.rest[1..];
    }

    fn pass_shared(&mut self, other: &mut Self) -> bool {
        let is_shared = std::ptr::eq(self.rest, other.rest);
        if is_shared {
            let count = self.tree.shared_len(*self.rank, other.tree, *other.rank);
            for cursor in [self, other] {
                *cursor.rank += count;
                cursor.rest = &[];
            }
        }
        is_shared
    }

    fn order(one: Self::Item, other: Self::Item) -> Ordering {
        // Reading the members would miss the cache.
        match one.block().is_clone_of(other.block()) {
            true => Ordering::Equal,
            false => order(one.scored(), other.scored()),
        }
    }
}
