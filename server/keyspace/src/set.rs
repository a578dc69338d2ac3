//! Sets of byte strings.
//!
//! There are three representations, with Redis's names: integers in ascending order (`intset`), a
//! few short strings packed in insertion order (`listpack`), and a tree in hash order for
//! everything else (`hashtable`). A set is only converted towards the last of these, when it grows
//! beyond the keyspace's thresholds ([`Layout`]).

mod diff;
mod pages;

pub use pages::SetLoader;

use super::defrag::Mover;
use super::elements::{Elements, Restore};
use super::hash_tree::HashTree;
use super::int_set::IntSet;
use super::layout::{Layout, Threshold};
use super::packed::{self, Packed, Parts};
use super::paging::Loader;
use super::parse_canonical_int;

/// Maximum number of members in a set of integers, whatever the threshold is.
const INTS_LIMIT: usize = 1 << 30;

const INTS: u8 = 0;
const PACKED: u8 = 1;
const LARGE: u8 = 2;

/// A set of byte strings.
#[derive(Clone, Debug)]
pub struct Set(Members);

#[derive(Clone, Debug)]
enum Members {
    Ints(IntSet),
    Packed(Packed),
    Large(Box<HashTree>),
}

/// A member of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Member<'a> {
    /// A string that is the decimal form of a number.
    Int(i64),
    /// A string, which may also be the decimal form of a number.
    Bytes(&'a [u8]),
}

impl<'a> Member<'a> {
    /// Calls `f` with the member's bytes; a number is formatted on the stack.
    pub fn with_bytes<R>(self, f: impl FnOnce(&[u8]) -> R) -> R {
        match self {
            Self::Int(number) => f(itoa::Buffer::new().format(number).as_bytes()),
            Self::Bytes(bytes) => f(bytes),
        }
    }

    /// Returns the number that the member represents, if any.
    fn as_int(self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(number),
            Self::Bytes(bytes) => parse_canonical_int(bytes),
        }
    }
}

impl Default for Set {
    fn default() -> Self {
        Self(Members::Ints(IntSet::default()))
    }
}

impl Set {
    /// Prefetches some members of a large set.
    pub(crate) fn prefetch<'n>(&self, members: impl Iterator<Item = &'n [u8]>) {
        if let Members::Large(tree) = &self.0 {
            tree.prefetch(members);
        }
    }

    /// Creates an empty set that stores integers as strings, like a set that once had another
    /// string.
    #[must_use]
    pub fn packed() -> Self {
        Self(Members::Packed(Packed::default()))
    }

    /// Whether `member` is in the set.
    #[must_use]
    pub fn contains(&self, member: Member<'_>) -> bool {
        match &self.0 {
            Members::Ints(ints) => member
                .as_int()
                .is_some_and(|number| ints.find(number).is_ok()),
            Members::Packed(packed) => {
                member.with_bytes(|bytes| packed.view().find(bytes, 1).is_some())
            }
            Members::Large(tree) => member.with_bytes(|bytes| tree.contains(bytes)),
        }
    }

    /// Adds a member; false if it exists already. `layout` is the keyspace's.
    pub fn add(&mut self, member: Member<'_>, layout: &Layout) -> bool {
        if let Members::Ints(ints) = &mut self.0 {
            let max = max_ints(layout);
            match member.as_int() {
                // If sets of integers are disabled, a new set is packed instead.
                Some(_) if max == 0 && ints.len() == 0 => self.0 = Self::packed().0,
                Some(number) => {
                    let is_new = ints.insert(number);
                    if ints.len() > max {
                        self.enlarge(layout.seed);
                    }
                    return is_new;
                }
                None => self.take_strings(layout),
            }
        }
        member.with_bytes(|bytes| self.add_bytes(bytes, layout))
    }

    /// Chooses a representation for a set that will get `more` members, the first of which is
    /// `first`. Like Redis, this ignores the others.
    #[inline]
    pub fn prepare(&mut self, first: &[u8], more: usize, layout: &Layout) {
        let (max_ints, max_packed) = (max_ints(layout), max_packed(layout));
        match &self.0 {
            Members::Ints(ints) if ints.len() == 0 => {
                let is_int = parse_canonical_int(first).is_some();
                if is_int && more <= max_ints {
                    return;
                }
                match more <= max_packed {
                    true => self.0 = Self::packed().0,
                    false => self.enlarge(layout.seed),
                }
            }
            Members::Ints(_) if more > max_ints => self.enlarge(layout.seed),
            Members::Packed(_) if more > max_packed => self.enlarge(layout.seed),
            _ => {}
        }
    }

    /// Removes a member; false if it does not exist.
    pub fn remove(&mut self, member: Member<'_>) -> bool {
        match &mut self.0 {
            Members::Ints(ints) => member.as_int().is_some_and(|number| ints.remove(number)),
            Members::Packed(packed) => {
                match member.with_bytes(|bytes| packed.view().find(bytes, 1)) {
                    Some(place) => {
                        packed.remove(place, 1);
                        packed::shrink(&mut packed.bytes);
                        true
                    }
                    None => false,
                }
            }
            Members::Large(tree) => member.with_bytes(|bytes| tree.remove(bytes)),
        }
    }

    /// Visits up to `count` members from number `from` on, until `visit` returns false; returns whether
    /// it never has. Holds one page at a time.
    pub fn visit_while(
        &self,
        from: usize,
        count: usize,
        mut visit: impl FnMut(Member<'_>) -> bool,
    ) -> bool {
        match self.paged_tree() {
            Some(tree) => {
                tree.visit_while(from, count, &mut |record| visit(Member::Bytes(record.key)))
            }
            None => self.iter_from(from).take(count).all(visit),
        }
    }

    /// Returns the members, starting at number `from`. Their pages stay held.
    pub fn iter_from(&self, from: usize) -> Box<dyn Iterator<Item = Member<'_>> + '_> {
        match &self.0 {
            Members::Ints(ints) => Box::new(ints.iter_from(from).map(Member::Int)),
            Members::Packed(packed) => Box::new(packed.view().iter().skip(from).map(Member::Bytes)),
            Members::Large(tree) => {
                Box::new(tree.iter_from(from).map(|record| Member::Bytes(record.key)))
            }
        }
    }

    /// Returns the member with this number, which must be below [`Elements::len`].
    #[must_use]
    pub fn nth(&self, number: usize) -> Option<Member<'_>> {
        match &self.0 {
            Members::Ints(ints) => (number < ints.len()).then(|| Member::Int(ints.at(number))),
            Members::Packed(packed) => packed.view().iter().nth(number).map(Member::Bytes),
            Members::Large(tree) => tree.nth(number).map(|record| Member::Bytes(record.key)),
        }
    }

    /// Visits about `count` members from `cursor` on and returns the next cursor, or 0 at the end.
    /// A small set is visited all at once.
    pub fn scan<'a>(&'a self, cursor: u64, count: usize, mut visit: impl FnMut(Member<'a>)) -> u64 {
        match &self.0 {
            Members::Large(tree) => {
                tree.scan(cursor, count, |record| visit(Member::Bytes(record.key)))
            }
            _ => {
                self.iter_from(0).for_each(visit);
                0
            }
        }
    }

    /// Rebuilds a large set from its members, packed if they are few and short. A small set does
    /// not change.
    pub fn rebuild(&mut self, layout: &Layout) {
        // A paged set that cannot be packed would come out equal, but all in memory.
        let packed_bytes = max_packed(layout).saturating_mul(layout.most(Threshold::SetValue));
        if self.is_large()
            && self
                .paged_tree()
                .is_none_or(|tree| tree.content_bytes() <= packed_bytes)
        {
            let mut anew = Self::packed();
            for member in self.iter_from(0) {
                anew.add(member, layout);
            }
            *self = anew;
        }
    }

    fn add_bytes(&mut self, bytes: &[u8], layout: &Layout) -> bool {
        if let Members::Packed(packed) = &mut self.0 {
            if packed.view().find(bytes, 1).is_some() {
                return false;
            }
            if packed.len() < max_packed(layout) && bytes.len() <= layout.most(Threshold::SetValue)
            {
                packed.push(bytes);
                return true;
            }
            self.enlarge(layout.seed);
        }
        match &mut self.0 {
            Members::Large(tree) => tree.insert(bytes, b""),
            _ => unreachable!("a set that is neither packed nor large was made one of them"),
        }
    }

    /// Converts a set of integers so that it can store other strings.
    fn take_strings(&mut self, layout: &Layout) {
        let longest = layout.most(Threshold::SetValue);
        let fits = |member: Option<Member<'_>>| {
            member.is_none_or(|member| member.with_bytes(|bytes| bytes.len() <= longest))
        };
        // The lowest and the highest number are the longest ones.
        let (first, last) = (self.nth(0), self.nth(self.len().saturating_sub(1)));
        if self.len() >= max_packed(layout) || !fits(first) || !fits(last) {
            return self.enlarge(layout.seed);
        }
        let mut packed = Packed::default();
        for member in self.iter_from(0) {
            member.with_bytes(|bytes| packed.push(bytes));
        }
        self.0 = Members::Packed(packed);
    }

    fn enlarge(&mut self, seed: u64) {
        if !self.is_large() {
            self.0 = Members::Large(Box::new(self.to_tree(seed)));
        }
    }

    fn to_tree(&self, seed: u64) -> HashTree {
        if let Members::Large(tree) = &self.0 {
            return HashTree::clone(tree);
        }
        let mut tree = HashTree::new(seed, false);
        for member in self.iter_from(0) {
            member.with_bytes(|bytes| tree.insert(bytes, b""));
        }
        tree
    }

    /// Moves the piece with this number; returns whether there are more.
    pub(crate) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        match &mut self.0 {
            Members::Ints(ints) => ints.defragment(mover),
            Members::Packed(packed) => mover.vec(&mut packed.bytes),
            Members::Large(tree) => return tree.defragment(piece, mover),
        }
        false
    }
}

impl PartialEq for Set {
    fn eq(&self, other: &Self) -> bool {
        if let (Members::Large(one), Members::Large(other)) = (&self.0, &other.0) {
            return one == other;
        }
        self.representation() == other.representation()
            && self.len() == other.len()
            && self.iter_from(0).eq(other.iter_from(0))
    }
}

impl Eq for Set {}

impl Elements for Set {
    fn len(&self) -> usize {
        match &self.0 {
            Members::Ints(ints) => ints.len(),
            Members::Packed(packed) => packed.len(),
            Members::Large(tree) => tree.len(),
        }
    }

    fn encoding(&self) -> &'static str {
        match &self.0 {
            Members::Ints(_) => "intset",
            Members::Packed(_) => "listpack",
            Members::Large(_) => "hashtable",
        }
    }

    fn heap_bytes(&self) -> usize {
        match &self.0 {
            Members::Ints(ints) => ints.heap_bytes(),
            Members::Packed(packed) => packed.heap_bytes(),
            Members::Large(tree) => size_of::<HashTree>() + tree.heap_bytes(),
        }
    }

    fn representation(&self) -> u8 {
        match &self.0 {
            Members::Ints(_) => INTS,
            Members::Packed(_) => PACKED,
            Members::Large(_) => LARGE,
        }
    }

    fn least_bytes(&self) -> usize {
        match &self.0 {
            Members::Ints(_) | Members::Packed(_) => 0,
            Members::Large(tree) => tree.content_bytes(),
        }
    }

    fn hash_ordered(&self) -> Option<usize> {
        matches!(self.0, Members::Large(_)).then_some(1)
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        self.visit_while(from, count, |member| {
            member.with_bytes(&mut *visit);
            true
        });
    }
}

impl Restore for Set {
    fn restore(representation: u8, parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        let members = match representation {
            INTS => {
                let mut ints = IntSet::default();
                for part in parts {
                    if ints.len() == max_ints(layout) || !ints.insert(parse_canonical_int(part)?) {
                        return None;
                    }
                }
                Members::Ints(ints)
            }
            PACKED => {
                let longest = layout.most(Threshold::SetValue);
                Members::Packed(Packed::restore(parts, 1, max_packed(layout), longest)?)
            }
            _ => {
                let mut loader = SetLoader::new(representation, layout)?;
                loader.add(parts)?;
                return loader.finish();
            }
        };
        Some(Self(members))
    }
}

/// Returns the maximum number of members in a set of integers.
fn max_ints(layout: &Layout) -> usize {
    layout.most(Threshold::IntsetEntries).min(INTS_LIMIT)
}

/// Returns the maximum number of members in a packed set.
fn max_packed(layout: &Layout) -> usize {
    layout.most(Threshold::SetEntries).min(packed::MAX_STRINGS)
}

#[cfg(test)]
mod tests;
