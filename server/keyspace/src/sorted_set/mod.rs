//! Sorted sets: members ordered by score.
//!
//! There are two representations, with Redis's names. A set starts *small* (`listpack`), packed
//! into one allocation. When it gets more members, or a longer one, than the keyspace's thresholds
//! allow ([`Layout`]), it becomes *large* (`skiplist`): a hash table and a counting tree. It is not
//! converted back when it shrinks; commands that store a whole new set choose by its content. A large
//! set takes another form before it goes to disk in pages, which no command can tell.
//!
//! Members with equal scores are ordered by their bytes. A score is never NaN, which commands
//! ensure. Large sets can hold -0 and small ones cannot, but Redis displays both as 0.

mod conversion;
mod diff;
mod element;
mod hot;
mod large;
mod loader;
mod member_index;
mod paged;
mod pages;
mod small;
#[cfg(test)]
mod tests;
mod tree;
mod view;

use std::cmp::Ordering;
use std::fmt;
use std::ops::Range;

pub use self::conversion::SortedSetConversion;
use self::hot::HotSet;
use self::large::Large;
pub use self::loader::SortedSetLoader;
pub use self::pages::SortedSetPages;
use self::small::Small;
pub use self::view::{SortedSetRef, Walk};
use super::defrag::Mover;
use super::elements::{Elements, Restore};
use super::layout::{Layout, Threshold};
use super::packed::Parts;
use super::paging::Loader;

const REPRESENTATION_SMALL: u8 = 0;
const REPRESENTATION_LARGE: u8 = 1;

/// A member and its score.
pub type Scored<'a> = (&'a [u8], f64);

/// A set of byte strings ordered by score.
#[derive(Clone)]
pub struct SortedSet(SortedSetEncoding);

#[derive(Clone)]
enum SortedSetEncoding {
    Small(Small),
    // Boxed, because the size of every object in the keyspace is that of the largest variant.
    Large(Box<Large>),
}

impl Default for SortedSet {
    fn default() -> Self {
        Self(SortedSetEncoding::Small(Small::default()))
    }
}

impl SortedSet {
    fn of_large(large: Large) -> Self {
        Self(SortedSetEncoding::Large(Box::new(large)))
    }

    #[inline]
    fn large(&self) -> Option<&Large> {
        match &self.0 {
            SortedSetEncoding::Small(_) => None,
            SortedSetEncoding::Large(large) => Some(large),
        }
    }

    #[inline]
    fn hot(&self) -> Option<&HotSet> {
        match self.large()? {
            Large::Hot(hot) => Some(hot),
            Large::Paged(_) => None,
        }
    }

    /// Whether the set is large and in the hot form.
    pub(crate) fn is_hot(&self) -> bool {
        self.hot().is_some()
    }

    /// Where a large set in the hot form would look for a member.
    pub(crate) fn locate(&self, member: &[u8]) -> Option<(&crate::Segment, crate::KeyHash)> {
        Some(self.hot()?.index().locate(member))
    }

    /// Creates an empty set for `members` expected members, the longest of which has `longest`
    /// bytes.
    #[must_use]
    pub fn expecting(members: usize, longest: usize, layout: &Layout) -> Self {
        if members > max_members(layout) || longest > layout.most(Threshold::ZsetValue) {
            Self::of_large(Large::new(layout.seed))
        } else {
            Self::default()
        }
    }

    /// Makes the set large in advance if this number of new members requires it.
    pub fn expect(&mut self, members: usize, layout: &Layout) {
        if members > max_members(layout) {
            self.enlarge(layout.seed);
        }
    }

    /// Sets the score of a member, and returns the old one. `layout` is the keyspace's.
    ///
    /// # Panics
    /// If the score is not a number.
    pub fn set(&mut self, member: &[u8], score: f64, layout: &Layout) -> Option<f64> {
        let present = self.view().score(member);
        self.replace(member, present, score, layout);
        present
    }

    /// Like [`SortedSet::set`], for callers that have just looked up the member's current score.
    pub fn replace(&mut self, member: &[u8], present: Option<f64>, score: f64, layout: &Layout) {
        assert!(!score.is_nan(), "a score that is not a number");
        debug_assert_eq!(present, self.view().score(member));
        match present {
            Some(present) => self.rescore(member, present, score),
            None => self.insert(member, score, layout),
        }
    }

    /// Removes a member and returns its score.
    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let score = self.view().score(member)?;
        let rank = self.view().rank((member, score));
        self.remove_ranks(rank..rank + 1);
        Some(score)
    }

    /// Removes the members with these ranks, counted from 0 for the lowest score.
    ///
    /// # Panics
    /// If a rank does not exist.
    pub fn remove_ranks(&mut self, ranks: Range<usize>) {
        match &mut self.0 {
            SortedSetEncoding::Small(small) => small.remove(ranks),
            SortedSetEncoding::Large(large) => large.remove(ranks),
        }
    }

    /// Returns the bytes of a small set.
    #[inline]
    pub(crate) fn packed_mut(&mut self) -> Option<&mut Vec<u8>> {
        match &mut self.0 {
            SortedSetEncoding::Small(small) => Some(&mut small.0),
            SortedSetEncoding::Large(_) => None,
        }
    }

    /// Creates a set of bytes from [`SortedSet::packed_mut`].
    #[inline]
    pub(crate) fn from_packed(bytes: Vec<u8>) -> Self {
        Self(SortedSetEncoding::Small(Small(bytes)))
    }

    fn insert(&mut self, member: &[u8], score: f64, layout: &Layout) {
        if let SortedSetEncoding::Small(small) = &self.0
            && (small.view().len() >= max_members(layout)
                || member.len() > layout.most(Threshold::ZsetValue))
        {
            self.enlarge(layout.seed);
        }
        match &mut self.0 {
            SortedSetEncoding::Small(small) => small.insert(member, score),
            SortedSetEncoding::Large(large) => large.insert(member, score),
        }
    }

    fn rescore(&mut self, member: &[u8], old: f64, new: f64) {
        // Scores are not compared by their bits: Redis keeps a 0 when it is set to -0.
        if old == new {
            return;
        }
        match &mut self.0 {
            SortedSetEncoding::Large(large) => large.rescore(member, old, new),
            SortedSetEncoding::Small(small) => {
                let before = |&element: &Scored<'_>| order(element, (member, old)).is_lt();
                let rank = small.view().iter().take_while(before).count();
                small.remove(rank..rank + 1);
                small.insert(member, new);
            }
        }
    }

    fn enlarge(&mut self, seed: u64) {
        if let SortedSetEncoding::Small(small) = &self.0 {
            let mut large = Large::new(seed);
            for (member, score) in small.view().iter() {
                large.insert(member, score);
            }
            self.0 = SortedSetEncoding::Large(Box::new(large));
        }
    }

    /// Moves the piece with this number; returns whether there are more.
    pub(crate) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        match &mut self.0 {
            SortedSetEncoding::Small(small) => {
                mover.vec(&mut small.0);
                false
            }
            SortedSetEncoding::Large(large) => match &mut **large {
                Large::Hot(hot) => hot.defragment(piece, mover),
                Large::Paged(paged) => paged.defragment(piece, mover),
            },
        }
    }
}

impl Elements for SortedSet {
    #[inline]
    fn len(&self) -> usize {
        self.view().len()
    }

    fn encoding(&self) -> &'static str {
        self.view().encoding()
    }

    fn heap_bytes(&self) -> usize {
        match &self.0 {
            SortedSetEncoding::Small(small) => small.0.capacity(),
            _ => self.view().heap_bytes(),
        }
    }

    fn representation(&self) -> u8 {
        self.view().representation()
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        self.view().visit(from, count, visit);
    }
}

impl Restore for SortedSet {
    fn restore(representation: u8, parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        if representation == REPRESENTATION_SMALL {
            let longest = layout.most(Threshold::ZsetValue);
            let small = Small::restore(|| take_member(parts), max_members(layout), longest)?;
            return Some(Self(SortedSetEncoding::Small(small)));
        }
        let mut loader = SortedSetLoader::new(representation, layout)?;
        loader.add(parts)?;
        loader.finish()
    }
}

/// Takes the parts of a member. A missing or invalid score becomes NaN, which must be rejected.
fn take_member<'a>(parts: &mut Parts<'a>) -> Option<Scored<'a>> {
    let member = parts.next()?;
    let score = parts.next().and_then(|score| score.try_into().ok());
    Some((member, score.map_or(f64::NAN, f64::from_le_bytes)))
}

/// Returns the maximum number of members in a small set.
fn max_members(layout: &Layout) -> usize {
    let most = layout.most(Threshold::ZsetEntries);
    most.min(small::MAX_MEMBERS)
}

impl PartialEq for SortedSet {
    fn eq(&self, other: &Self) -> bool {
        self.view() == other.view()
    }
}

impl Eq for SortedSet {}

impl fmt::Debug for SortedSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.view().fmt(f)
    }
}

/// Compares by score, then by member, as sorted sets do.
fn order(one: Scored<'_>, other: Scored<'_>) -> Ordering {
    let by_score = one.1.partial_cmp(&other.1).expect("scores are numbers");
    by_score.then_with(|| one.0.cmp(other.0))
}

/// Returns the first number that does not pass; `None` if a test has no result. Lexical ranges over
/// different scores depend on which numbers it tries.
fn bisect(
    mut numbers: Range<usize>,
    mut passes: impl FnMut(usize) -> Option<bool>,
) -> Option<usize> {
    while !numbers.is_empty() {
        let middle = numbers.start.midpoint(numbers.end);
        match passes(middle)? {
            true => numbers.start = middle + 1,
            false => numbers.end = middle,
        }
    }
    Some(numbers.start)
}
