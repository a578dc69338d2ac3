//! The two forms of a large sorted set.
//!
//! *Invariant: from level 8 on, no result depends on the form,* which differs between replicas.

use std::ops::Range;

use super::Scored;
use super::hot::HotSet;
use super::paged::{PagedSet, scored};

#[derive(Clone)]
pub(super) enum Large {
    Hot(HotSet),
    Paged(Box<PagedSet>),
}

impl Large {
    /// Creates an empty set; `seed` determines the order of scans.
    pub(super) fn new(seed: u64) -> Self {
        Self::Hot(HotSet::new(seed))
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Hot(hot) => hot.len(),
            Self::Paged(paged) => paged.members.len(),
        }
    }

    #[inline]
    pub(super) fn heap_bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Hot(hot) => hot.heap_bytes(),
                Self::Paged(paged) => paged.heap_bytes(),
            }
    }

    #[inline]
    pub(super) fn score(&self, member: &[u8]) -> Option<f64> {
        match self {
            Self::Hot(hot) => hot.score(member),
            Self::Paged(paged) => paged.score(member),
        }
    }

    /// Returns the number of members before a place.
    #[inline]
    pub(super) fn rank(&self, place: Scored<'_>) -> usize {
        match self {
            Self::Hot(hot) => hot.tree().rank(place),
            Self::Paged(paged) => paged.scores.rank(place),
        }
    }

    /// Visits the members in hash order, from number `from` on, until `visit` returns false. Their
    /// pages stay on loan, which tells the sender of a patch when to end it.
    pub(super) fn visit_by_hash(&self, from: usize, visit: &mut dyn FnMut(Scored<'_>) -> bool) {
        match self {
            Self::Hot(hot) => hot.index().visit(from, visit),
            Self::Paged(paged) => _ = paged.members.iter_from(from).map(scored).all(visit),
        }
    }

    /// Adds a member that does not exist yet.
    #[inline]
    pub(super) fn insert(&mut self, member: &[u8], score: f64) {
        match self {
            Self::Hot(hot) => hot.insert(member, score),
            Self::Paged(paged) => paged.change(member, None, Some(score)),
        }
    }

    /// Changes the score of a member; `old` is the current one.
    #[inline]
    pub(super) fn rescore(&mut self, member: &[u8], old: f64, new: f64) {
        match self {
            Self::Hot(hot) => hot.rescore(member, old, new),
            Self::Paged(paged) => paged.change(member, Some(old), Some(new)),
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        match self {
            Self::Hot(hot) => ranks.clone().for_each(|_| hot.remove(ranks.start)),
            Self::Paged(paged) => paged.remove(ranks),
        }
    }
}
