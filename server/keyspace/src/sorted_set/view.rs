//! [`SortedSetRef`]: reading a sorted set.

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

use super::large::Large;
use super::paged::{self, PagedSet, ScoreTree};
use super::small::{self, SmallRef};
use super::{
    REPRESENTATION_LARGE, REPRESENTATION_SMALL, Scored, SortedSet, SortedSetEncoding, bisect,
    order, tree,
};
use crate::Elements;

/// A sorted set for reading, be it a [`SortedSet`] or embedded in an entry.
#[derive(Clone, Copy)]
pub struct SortedSetRef<'a>(EncodingRef<'a>);

#[derive(Clone, Copy)]
enum EncodingRef<'a> {
    Small(SmallRef<'a>),
    Large(&'a Large),
}

impl SortedSet {
    /// Returns the set for reading.
    #[must_use]
    #[inline]
    pub fn view(&self) -> SortedSetRef<'_> {
        SortedSetRef(match &self.0 {
            SortedSetEncoding::Small(small) => EncodingRef::Small(small.view()),
            SortedSetEncoding::Large(large) => EncodingRef::Large(large),
        })
    }
}

impl<'a> SortedSetRef<'a> {
    /// Reads bytes from [`SortedSet::packed_mut`].
    #[inline]
    pub(crate) fn from_packed(bytes: &'a [u8]) -> Self {
        Self(EncodingRef::Small(SmallRef(bytes)))
    }

    #[inline]
    pub(super) fn paged(self) -> Option<&'a PagedSet> {
        match self.0 {
            EncodingRef::Large(Large::Paged(paged)) => Some(paged),
            _ => None,
        }
    }

    /// Returns the score of a member.
    #[must_use]
    pub fn score(self, member: &[u8]) -> Option<f64> {
        match self.0 {
            EncodingRef::Small(small) => small.score(member),
            EncodingRef::Large(large) => large.score(member),
        }
    }

    /// Returns the number of members before a place, whether or not there is a member at that
    /// place.
    #[must_use]
    pub fn rank(self, place: Scored<'_>) -> usize {
        match self.0 {
            EncodingRef::Small(small) => small
                .iter()
                .take_while(|&element| order(element, place).is_lt())
                .count(),
            EncodingRef::Large(large) => large.rank(place),
        }
    }

    /// Returns the number of members before the first one for which `before` is false. If `before`
    /// is true again for a later member, the result is any such boundary in a large set, and the
    /// first one in a small set.
    #[must_use]
    pub fn partition_point(self, before: impl Fn(Scored<'_>) -> bool) -> usize {
        match self.0 {
            EncodingRef::Small(small) => {
                small.iter().take_while(|&element| before(element)).count()
            }
            EncodingRef::Large(Large::Hot(hot)) => hot.tree().partition_point(before),
            EncodingRef::Large(Large::Paged(paged)) => paged.scores.partition_point(&before),
        }
    }

    /// Like [`SortedSetRef::partition_point`] for a test that fits the order of members' bytes. If
    /// scores differ, the boundary that it finds still depends only on content and representation.
    #[must_use]
    pub fn lex_point(self, before: impl Fn(Scored<'_>) -> bool) -> usize {
        let point = match self.0 {
            EncodingRef::Large(Large::Paged(paged)) => paged.scores.search_lex(&before, None),
            EncodingRef::Large(Large::Hot(hot)) if !hot.tree().has_one_score() => {
                bisect(0..hot.len(), |rank| {
                    let (leaf, first) = hot.tree().leaf(rank);
                    Some(before(leaf[rank - first].scored()))
                })
            }
            _ => return self.partition_point(before),
        };
        point.expect("it may read any member")
    }

    /// Returns all members in order.
    pub fn iter(self) -> Walk<'a> {
        self.walk(0..self.len(), false)
    }

    /// Returns the members with these ranks in order, or in reverse order if `reverse`. Their pages
    /// stay on loan; [`SortedSetRef::visit_ranks`] avoids that.
    ///
    /// # Panics
    /// If a rank does not exist.
    #[must_use]
    pub fn walk(self, ranks: Range<usize>, reverse: bool) -> Walk<'a> {
        Walk(match self.0 {
            EncodingRef::Large(Large::Hot(hot)) => {
                Steps::Hot(hot.walk(ranks.start, ranks.end, reverse))
            }
            EncodingRef::Large(Large::Paged(paged)) => Steps::Paged(&paged.scores, ranks, reverse),
            EncodingRef::Small(small) => {
                let len = ranks.len();
                let mut iter = small.iter();
                iter.by_ref().take(ranks.start).for_each(drop);
                if reverse {
                    Steps::Backward(iter.take(len).collect())
                } else {
                    Steps::Forward(iter.take(len))
                }
            }
        })
    }

    /// Like [`SortedSetRef::walk`], but holds one page at a time. Calls `visit` until it returns
    /// false; returns whether it never has.
    #[inline]
    pub fn visit_ranks(
        self,
        ranks: Range<usize>,
        reverse: bool,
        mut visit: impl FnMut(Scored<'_>) -> bool,
    ) -> bool {
        match self.paged() {
            Some(paged) => paged.scores.visit(ranks, reverse, &mut visit),
            None => self.walk(ranks, reverse).all(visit),
        }
    }

    /// Calls `visit` with each member and score until it returns false, in an order that differs
    /// between replicas. The paged form passes copies, in hash order, so that looking them up in other
    /// values reads each page once.
    pub fn visit_unordered(self, mut visit: impl FnMut(Cow<'a, [u8]>, f64) -> bool) {
        match self.paged() {
            Some(paged) => {
                paged.visit_by_hash(0, usize::MAX, &mut |it| visit(it.0.to_vec().into(), it.1))
            }
            None => _ = self.iter().all(|it| visit(it.0.into(), it.1)),
        }
    }

    /// Visits about `count` members from a cursor on, and returns the next cursor, or 0 at the end.
    /// Every member that exists throughout a scan is visited; a small set is visited all at once.
    /// Where a call stops depends on the history of the set.
    pub fn scan(self, cursor: u64, count: usize, mut visit: impl FnMut(Scored<'a>)) -> u64 {
        match self.0 {
            EncodingRef::Small(small) => {
                small.iter().for_each(visit);
                0
            }
            EncodingRef::Large(Large::Hot(hot)) => hot.index().scan(cursor, count, visit),
            EncodingRef::Large(Large::Paged(set)) => set
                .members
                .scan(cursor, count, |record| visit(paged::scored(record))),
        }
    }

    /// Like [`SortedSetRef::scan`], but independent of the set's history: the cursor is the position
    /// of the first member that was not visited.
    pub fn scan_exact(self, cursor: u64, count: usize, visit: impl FnMut(Scored<'a>)) -> u64 {
        match self.0 {
            EncodingRef::Large(Large::Hot(hot)) => hot.index().scan_exact(cursor, count, visit),
            _ => self.scan(cursor, count, visit),
        }
    }
}

impl Elements for SortedSetRef<'_> {
    #[inline]
    fn len(&self) -> usize {
        match &self.0 {
            EncodingRef::Small(small) => small.len(),
            EncodingRef::Large(large) => large.len(),
        }
    }

    fn encoding(&self) -> &'static str {
        match &self.0 {
            EncodingRef::Small(_) => "listpack",
            EncodingRef::Large(_) => "skiplist",
        }
    }

    fn heap_bytes(&self) -> usize {
        match &self.0 {
            EncodingRef::Small(small) => small.0.len(),
            EncodingRef::Large(large) => large.heap_bytes(),
        }
    }

    fn representation(&self) -> u8 {
        match &self.0 {
            EncodingRef::Small(_) => REPRESENTATION_SMALL,
            EncodingRef::Large(_) => REPRESENTATION_LARGE,
        }
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        let start = from.min(self.len());
        let end = start.saturating_add(count).min(self.len());
        self.visit_ranks(start..end, false, |(member, score)| {
            visit(member);
            visit(&score.to_le_bytes());
            true
        });
    }
}

impl PartialEq for SortedSetRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        let is_same = |one: Scored<'_>, other: Scored<'_>| {
            one.0 == other.0 && one.1.to_bits() == other.1.to_bits()
        };
        if self.representation() != other.representation() || self.len() != other.len() {
            return false;
        }
        let (mut members, mut rank) = (other.iter(), 0);
        self.visit_ranks(0..self.len(), false, |one| {
            rank += 1;
            match other.paged() {
                Some(_) => other.visit_ranks(rank - 1..rank, false, |it| is_same(one, it)),
                None => members.next().is_some_and(|it| is_same(one, it)),
            }
        })
    }
}

impl Eq for SortedSetRef<'_> {}

impl fmt::Debug for SortedSetRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |(member, score): Scored<'_>| (member.escape_ascii().to_string(), score);
        write!(f, "{} ", self.encoding())?;
        f.debug_map().entries(self.iter().map(shown)).finish()
    }
}

/// Iterator over members with consecutive ranks.
pub struct Walk<'a>(Steps<'a>);

enum Steps<'a> {
    Forward(std::iter::Take<small::SmallIter<'a>>),
    /// Members in ascending order, which are taken from the end.
    Backward(Vec<Scored<'a>>),
    Hot(tree::TreeWalk<'a>),
    /// The remaining ranks, and whether they are taken from the end.
    Paged(&'a ScoreTree, Range<usize>, bool),
}

impl<'a> Iterator for Walk<'a> {
    type Item = Scored<'a>;

    fn next(&mut self) -> Option<Scored<'a>> {
        match &mut self.0 {
            Steps::Forward(steps) => steps.next(),
            Steps::Backward(steps) => steps.pop(),
            Steps::Hot(steps) => steps.next(),
            Steps::Paged(tree, ranks, false) => Some(tree.at(ranks.next()?)),
            Steps::Paged(tree, ranks, true) => Some(tree.at(ranks.next_back()?)),
        }
    }
}
