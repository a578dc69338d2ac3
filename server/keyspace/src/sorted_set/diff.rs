//! Steps between versions of a large sorted set: a member is the name, and its score the value.

use std::cmp::Ordering;

use bailiwick_tree::PageNeeds;

use super::element::ScoredMember;
use super::hot::HotSet;
use super::large::Large;
use super::tree::Tree;
use super::{SortedSet, SortedSetEncoding, order};
use crate::patch::{
    self, COMPARISON_BYTES, DiffCursor, DiffProgress, PUT, PatchStep, PatchWriter, Patchable,
    REMOVE,
};

/// A lookup by member misses the cache, and takes as long as this many comparisons.
const LOOKUP_COMPARISONS: usize = 16;

const ONLY_LARGE: &str = "only large sorted sets are compared";

impl SortedSet {
    pub(crate) fn is_large(&self) -> bool {
        self.large().is_some()
    }
}

impl Patchable for SortedSet {
    fn empty_large(seed: u64) -> Self {
        Self::of_large(Large::new(seed))
    }

    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        match [old, self].map(|it| it.large().expect(ONLY_LARGE)) {
            [Large::Hot(old), Large::Hot(new)] => new.diff(old, progress, out, write_step),
            [Large::Paged(old), Large::Paged(new)] => new.members.diff(&old.members, progress, out),
            [old, new] => diff_forms(old, new, progress, out),
        }
    }

    fn need_diff(&self, old: &Self, progress: &DiffProgress, bytes: usize, needs: &mut PageNeeds) {
        match [old, self].map(|it| it.large().expect(ONLY_LARGE)) {
            [Large::Paged(old), Large::Paged(new)] => {
                new.members.need_diff(&old.members, progress, bytes, needs)
            }
            [old, new] => {
                if need_walk([new, old], progress.new.element, bytes, needs) {
                    need_walk([old, new], progress.old.element, bytes, needs);
                }
            }
        }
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
            let rank = set.rank((step.name, old));
            set.remove(rank..rank + 1);
        }
        let Some(score) = score_in(step).filter(|_| step.action == PUT) else {
            return old.is_some();
        };
        set.insert(step.name, score);
        set.score(step.name).map(f64::to_bits) == Some(score.to_bits())
    }
}

impl HotSet {
    /// Calls `change` with further members that differ from `old`, and their new scores, until `out`
    /// is full. Returns true after the last one.
    pub(super) fn diff<'a>(
        &'a self,
        old: &'a Self,
        progress: &'a mut DiffProgress,
        out: &mut PatchWriter,
        mut change: impl FnMut(&'a [u8], Option<f64>, &mut PatchWriter),
    ) -> bool {
        let cursors = (
            RankCursor::new(old.tree(), &mut progress.old.element),
            RankCursor::new(self.tree(), &mut progress.new.element),
        );
        patch::merge(cursors, out, |old, new, out| match (old, new) {
            (Some(old), Some(new)) if old.score().to_bits() == new.score().to_bits() => {}
            (_, Some(new)) => {
                out.charge(LOOKUP_COMPARISONS * COMPARISON_BYTES);
                change(new.scored().0, Some(new.score()), out);
            }
            (Some(old), None) => {
                out.charge(LOOKUP_COMPARISONS * COMPARISON_BYTES);
                // A member with another score is put where the walk meets that score.
                if self.score(old.scored().0).is_none() {
                    change(old.scored().0, None, out);
                }
            }
            (None, None) => {}
        })
    }
}

/// Different forms share nothing, so the members of each are looked up in the other. In hash order,
/// that reads the pages one after another.
fn diff_forms(
    old: &Large,
    new: &Large,
    progress: &mut DiffProgress,
    out: &mut PatchWriter,
) -> bool {
    let mut walk = |set: &Large, done: &mut usize, is_new: bool| {
        set.visit_by_hash(*done, &mut |(member, score)| {
            if out.is_full() {
                return false;
            }
            out.charge(LOOKUP_COMPARISONS * COMPARISON_BYTES);
            let differs = match is_new {
                true => old.score(member).map(f64::to_bits) != Some(score.to_bits()),
                false => new.score(member).is_none(),
            };
            match differs {
                true => write_step(member, is_new.then_some(score), out),
                false => out.charge(member.len()),
            }
            *done += 1;
            true
        });
        *done == set.len()
    };
    walk(new, &mut progress.new.element, true) && walk(old, &mut progress.old.element, false)
}

/// Adds about `bytes` of pages for one walk of [`diff_forms`]. Returns whether they reach its end.
fn need_walk(
    [walked, other]: [&Large; 2],
    from: usize,
    bytes: usize,
    needs: &mut PageNeeds,
) -> bool {
    let mut end = from;
    match (walked, other) {
        (Large::Paged(paged), _) => {
            end = from.saturating_add(bytes.div_ceil(paged.mean_bytes()).max(2));
            paged.members.need_ranks(from..end, needs);
        }
        (_, Large::Paged(paged)) => {
            let full_bytes = needs.bytes().saturating_add(bytes);
            walked.visit_by_hash(from, &mut |(member, _)| {
                end += 1;
                paged.members.need_key(member, needs)
                    && needs.bytes() <= full_bytes
                    && (end - from) * LOOKUP_COMPARISONS * COMPARISON_BYTES <= bytes
            });
        }
        _ => {}
    }
    end >= walked.len()
}

fn write_step(member: &[u8], score: Option<f64>, out: &mut PatchWriter) {
    match score {
        Some(score) => out.step(PUT, 0, member, &score.to_le_bytes()),
        None => out.step(REMOVE, 0, member, b""),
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
