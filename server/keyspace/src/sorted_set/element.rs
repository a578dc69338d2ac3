//! [`ScoredMember`]: a member with its score, shared by the table and the tree of a large set.

use super::Scored;
use crate::{Entry, NewValue, Stamp, ValueRef};

/// A member and its score.
///
/// The member is stored in the same kind of block as a key of the keyspace, with its score as the
/// value, so that the index by member and the tree can share it, each with one pointer. The score
/// is repeated next to the pointer, so that a search reads members only if scores are equal.
#[derive(Clone)]
pub(super) struct ScoredMember {
    score: f64,
    block: Entry,
}

impl ScoredMember {
    /// Creates an element with a new block.
    pub(super) fn new(member: &[u8], score: f64) -> Self {
        Self {
            score,
            block: Entry::new(
                member,
                NewValue::Int(score_bits(score)),
                None,
                Stamp::default(),
            ),
        }
    }

    /// Creates an element that shares the index's block.
    pub(super) fn of(block: &Entry) -> Self {
        Self {
            score: score_of(block),
            block: block.clone(),
        }
    }

    /// Returns the block, to be shared with the index.
    pub(super) fn block(&self) -> &Entry {
        &self.block
    }

    /// Returns the score, without reading the block.
    pub(super) fn score(&self) -> f64 {
        self.score
    }

    /// Returns member and score.
    pub(super) fn scored(&self) -> Scored<'_> {
        (self.block.key(), self.score)
    }
}

/// Returns the number of ordered items whose elements are before a place.
#[inline]
pub(super) fn count_before<T>(
    items: &[T],
    element: impl Fn(&T) -> &ScoredMember,
    (member, score): Scored<'_>,
) -> usize {
    let lower = count_leading(items, |item| element(item).score < score);
    let rest = &items[lower..];
    let is_tied = |item: &T| element(item).score == score;
    if !rest.first().is_some_and(is_tied) {
        return lower;
    }
    let tied = match rest.get(1).is_some_and(is_tied) {
        true => &rest[..count_leading(rest, is_tied)],
        false => &rest[..1],
    };
    lower + tied.partition_point(|item| element(item).block.key() < member)
}

/// Like `partition_point`, in two rounds. The reads of a round do not depend on each other, so
/// their cache misses overlap, unlike those of a binary search.
#[inline]
fn count_leading<T>(items: &[T], holds: impl Fn(&T) -> bool) -> usize {
    const STRIDE: usize = 8;
    let (chunks, _) = items.as_chunks::<STRIDE>();
    let passed = STRIDE * chunks.iter().filter(|[.., last]| holds(last)).count();
    let rest = &items[passed..items.len().min(passed + STRIDE - 1)];
    passed + rest.iter().filter(|item| holds(item)).count()
}

/// Returns the number that a block holds for this score.
pub(super) fn score_bits(score: f64) -> i64 {
    score.to_bits() as i64
}

/// Returns the score stored in a block.
pub(super) fn score_of(block: &Entry) -> f64 {
    match block.value() {
        ValueRef::Int(bits) => f64::from_bits(bits as u64),
        other => unreachable!("a member's block holds its score, not {other:?}"),
    }
}
