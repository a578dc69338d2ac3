//! Lists: sequences of byte strings that are cheap to change at both ends.
//!
//! A small list is one `pack::Pack`, a single block of memory, which Redis calls `listpack`; a long
//! one is a tree of packs, which Redis calls `quicklist`. The conversion between them follows
//! Redis 7.2, and is part of the interface: callers must call [`List::expect`] with the length of
//! new elements before adding them, and [`List::settle`] after every removal.
//!
//! Operations at both ends take constant time. The pack of a position in the middle is found in
//! logarithmic time, by the counts. The module knows no commands and does not check indexes:
//! using one that does not exist is a bug in the caller and panics.

mod chunked;
mod diff;
pub(crate) mod element;
mod iter;
mod loader;
mod pack;
mod pages;
#[cfg(test)]
mod tests;

use std::ops::Range;

use super::defrag::Mover;
use super::elements::{Elements, Restore};
use super::layout::{Layout, Threshold, Thresholds};
use super::packed::Parts;
use chunked::{Chunked, ElementPosition, equal_entries};
use pack::Pack;

pub use element::Element;
pub use iter::{Iter, IterBack};
pub use loader::ListLoader;

/// Maximum size of a pack with several elements where only their number is limited, and by default,
/// measured in Redis's format.
const PACK_MAX_BYTES: usize = 8192;

/// Sizes for negative values of `list-max-listpack-size`, from -1 on.
const PACK_SIZES: [usize; 5] = [4096, PACK_MAX_BYTES, 16_384, 32_768, 65_536];

/// Maximum size of a pack: `list-max-listpack-size`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackLimit {
    /// Limit in bytes, measured in Redis's format.
    bytes: usize,
    /// Limit in elements, if their number is limited.
    len: Option<usize>,
}

impl PackLimit {
    /// Returns the limit set by a keyspace's thresholds.
    #[must_use]
    #[inline]
    pub fn of(thresholds: &Thresholds) -> Self {
        let size = thresholds.get(Threshold::ListSize);
        match usize::try_from(size) {
            Ok(len) => Self {
                bytes: PACK_MAX_BYTES,
                len: Some(len.max(1)),
            },
            Err(_) => Self {
                bytes: PACK_SIZES[(size.unsigned_abs() as usize).min(PACK_SIZES.len()) - 1],
                len: None,
            },
        }
    }

    /// Whether a pack may have this number of bytes, measured in Redis's format, and elements.
    #[must_use]
    pub fn allows(self, bytes: usize, len: usize) -> bool {
        bytes <= self.bytes && self.len.is_none_or(|most| len <= most)
    }

    /// Whether a list that has shrunk becomes a single pack again. This happens at half the limit,
    /// so that a list that grows and shrinks around the limit is not converted each time.
    fn allows_shrunk(self, bytes: usize, len: usize) -> bool {
        match self.len {
            Some(most) => len <= most / 2,
            None => bytes <= self.bytes / 2,
        }
    }
}

/// Numbers that identify the two representations in a checkpoint.
const PACKED: u8 = 0;
const CHUNKED: u8 = 1;

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The end with index 0, which Redis calls left.
    Front,
    /// The end with the last index, which Redis calls right.
    Back,
}

/// Side of an element on which another one is inserted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// At its index.
    Before,
    /// At the next index.
    After,
}

/// A list of byte strings. Strings that are the decimal form of a number are stored as numbers.
#[derive(Clone)]
pub struct List {
    form: ListEncoding,
}

#[derive(Clone)]
enum ListEncoding {
    Packed(Pack),
    Chunked(Box<Chunked>),
}

impl List {
    /// Creates an empty list.
    #[must_use]
    pub fn new() -> Self {
        Self {
            form: ListEncoding::Packed(Pack::default()),
        }
    }

    /// Creates a list from the output of [`List::packs`] and [`List::is_chunked`]; `None` if it is
    /// invalid.
    #[must_use]
    pub fn from_packs<'a>(
        is_chunked: bool,
        packs: impl IntoIterator<Item = &'a [u8]>,
        limit: PackLimit,
    ) -> Option<Self> {
        let mut packs = packs.into_iter();
        if !is_chunked {
            let form = ListEncoding::Packed(Pack::from_entries(packs.next()?)?);
            return packs.next().is_none().then_some(Self { form });
        }
        let mut loader = ListLoader::with_limit(limit);
        packs.try_for_each(|entries| loader.add_pack(entries))?;
        Some(loader.into_list())
    }

    /// Whether the list is a tree of packs rather than a single one.
    #[must_use]
    pub fn is_chunked(&self) -> bool {
        matches!(self.form, ListEncoding::Chunked(_))
    }

    /// Returns the name of the encoding for `OBJECT ENCODING`.
    #[must_use]
    pub fn encoding(&self) -> &'static str {
        match self.form {
            ListEncoding::Packed(_) => "listpack",
            ListEncoding::Chunked(_) => "quicklist",
        }
    }

    /// Returns the bytes of each pack, in order. Equal bytes mean equal elements.
    pub fn packs(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.pack_count()).filter_map(|at| self.pack(at).map(Pack::entries))
    }

    /// Number of packs.
    #[must_use]
    pub fn pack_count(&self) -> usize {
        match &self.form {
            ListEncoding::Packed(_) => 1,
            ListEncoding::Chunked(chunked) => chunked.packs(),
        }
    }

    /// Returns the bytes of one pack, which must exist.
    #[must_use]
    pub fn pack_bytes(&self, at: usize) -> &[u8] {
        self.pack(at).expect("callers count the packs").entries()
    }

    /// Number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        match &self.form {
            ListEncoding::Packed(pack) => pack.len(),
            ListEncoding::Chunked(chunked) => chunked.len(),
        }
    }

    /// Whether there are no elements.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the heap memory used beyond the size of a `List` in bytes. Constant time.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        match &self.form {
            ListEncoding::Packed(pack) => pack.heap_bytes(),
            ListEncoding::Chunked(chunked) => chunked.heap_bytes(),
        }
    }

    /// Returns the element at `index`, if it exists.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<Element<'_>> {
        (index < self.len()).then(|| {
            let (pack, place) = self.locate(index);
            pack.get(place.offset)
        })
    }

    /// Returns the elements from `start` on, towards the back.
    #[must_use]
    pub fn iter(&self, start: usize) -> Iter<'_> {
        Iter::new(self, start)
    }

    /// Returns the elements before `end`, towards the front.
    #[must_use]
    pub fn iter_back(&self, end: usize) -> IterBack<'_> {
        IterBack::new(self, end)
    }

    /// Calls `visit` with each of these indexes and its element, starting at one end, until it
    /// returns false. Unlike the iterators, this holds one page at a time.
    #[inline]
    pub fn walk(
        &self,
        indexes: Range<usize>,
        from: End,
        visit: impl FnMut(usize, Element<'_>) -> bool,
    ) {
        if self.paged_links().is_some() {
            // The move lets the other branch keep the closure in registers.
            self.walk_pages(indexes, from, &mut { visit });
        } else {
            self.walk_lending(indexes, from, visit);
        }
    }

    /// Returns whether `visit` has always returned true.
    #[inline]
    fn walk_lending(
        &self,
        indexes: Range<usize>,
        from: End,
        mut visit: impl FnMut(usize, Element<'_>) -> bool,
    ) -> bool {
        let Range { start, end } = indexes;
        match from {
            End::Front => indexes.zip(self.iter(start)).all(|(at, it)| visit(at, it)),
            End::Back => (indexes.rev().zip(self.iter_back(end))).all(|(at, it)| visit(at, it)),
        }
    }

    /// Must be called before adding or setting `count` strings with `bytes` in total: the list
    /// becomes chunked if they might not fit into one pack.
    pub fn expect(&mut self, count: usize, bytes: usize, limit: PackLimit) {
        if self.would_outgrow(count, bytes, limit)
            && let ListEncoding::Packed(pack) = &mut self.form
        {
            let mut chunked = Box::<Chunked>::default();
            chunked.push_pack(std::mem::take(pack), limit);
            self.form = ListEncoding::Chunked(chunked);
        }
    }

    /// Whether [`List::expect`] would change the representation of the list.
    #[must_use]
    pub fn would_outgrow(&self, count: usize, bytes: usize, limit: PackLimit) -> bool {
        match &self.form {
            ListEncoding::Packed(pack) => {
                !limit.allows(pack.listpack_bytes() + bytes, pack.len() + count)
            }
            ListEncoding::Chunked(_) => false,
        }
    }

    /// Must be called after removing or replacing elements: the list becomes a single pack again if
    /// it is small.
    pub fn settle(&mut self, limit: PackLimit) {
        if let ListEncoding::Chunked(chunked) = &mut self.form
            && let Some(pack) = chunked.take_only_pack(limit)
        {
            self.form = ListEncoding::Packed(pack);
        }
    }

    /// Adds an element at one end.
    pub fn push(&mut self, end: End, bytes: &[u8], limit: PackLimit) {
        match &mut self.form {
            ListEncoding::Packed(pack) => pack.push(end, Element::of(bytes)),
            ListEncoding::Chunked(chunked) => chunked.push(end, bytes, limit),
        }
    }

    /// Inserts an element next to the one at `index`.
    pub fn insert(&mut self, index: usize, side: Side, bytes: &[u8], limit: PackLimit) {
        match &mut self.form {
            ListEncoding::Packed(pack) => {
                let at = index + usize::from(side == Side::After);
                pack.insert(at, Element::of(bytes));
            }
            ListEncoding::Chunked(chunked) => {
                let (_, place) = chunked.locate(index);
                chunked.insert(place, side, bytes, limit);
            }
        }
    }

    /// Replaces the element at `index`.
    pub fn set(&mut self, index: usize, bytes: &[u8], limit: PackLimit) {
        match &mut self.form {
            ListEncoding::Packed(pack) => pack.replace(index, Element::of(bytes)),
            ListEncoding::Chunked(chunked) => chunked.set(index, bytes, limit),
        }
    }

    /// Removes `count` elements from `start` on.
    pub fn remove(&mut self, start: usize, count: usize) {
        match &mut self.form {
            // Shrinking would allocate a block for a list that is about to be dropped.
            ListEncoding::Packed(pack) if count == pack.len() => *pack = Pack::default(),
            ListEncoding::Packed(pack) => pack.remove(start, count),
            ListEncoding::Chunked(chunked) => chunked.remove(start, count),
        }
    }

    /// Removes up to `limit` elements equal to `bytes`, starting at one end. Returns their number.
    pub fn remove_equal(&mut self, bytes: &[u8], from: End, limit: usize) -> usize {
        let element = Element::of(bytes);
        match &mut self.form {
            ListEncoding::Packed(pack) => {
                let found = equal_entries(pack, element, from, limit);
                pack.remove_ranges(&found);
                found.len()
            }
            ListEncoding::Chunked(chunked) => chunked.remove_equal(element, from, limit),
        }
    }

    /// Panics if an invariant of the types does not hold.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        match &self.form {
            ListEncoding::Packed(pack) => pack.check_invariants(),
            ListEncoding::Chunked(chunked) => chunked.check_invariants(),
        }
    }

    fn pack(&self, at: usize) -> Option<&Pack> {
        match &self.form {
            ListEncoding::Packed(pack) => (at == 0).then_some(pack),
            ListEncoding::Chunked(chunked) => chunked.pack(at),
        }
    }

    /// Returns the pack with the element at `index`, and the element's position.
    #[inline]
    fn locate(&self, index: usize) -> (&Pack, ElementPosition) {
        match &self.form {
            ListEncoding::Packed(pack) => {
                let (link, offset) = (0, index);
                (pack, ElementPosition { link, offset })
            }
            ListEncoding::Chunked(chunked) => chunked.locate(index),
        }
    }

    /// Moves the piece with this number; returns whether there are more.
    pub(crate) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        match &mut self.form {
            ListEncoding::Packed(pack) => {
                pack.defragment(mover);
                false
            }
            ListEncoding::Chunked(chunked) => chunked.defragment(piece, mover),
        }
    }
}

impl Elements for List {
    fn len(&self) -> usize {
        self.len()
    }

    fn encoding(&self) -> &'static str {
        self.encoding()
    }

    fn heap_bytes(&self) -> usize {
        self.heap_bytes()
    }

    fn least_bytes(&self) -> usize {
        match &self.form {
            ListEncoding::Packed(pack) => pack.entries().len(),
            ListEncoding::Chunked(chunked) => chunked.entry_bytes(),
        }
    }

    fn representation(&self) -> u8 {
        if self.is_chunked() { CHUNKED } else { PACKED }
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        let end = from.saturating_add(count).min(self.len());
        self.walk(from..end, End::Front, |_, element| {
            element.with_bytes(&mut *visit);
            true
        });
    }

    /// The boundaries between packs determine when the list becomes a single pack again.
    fn pieces(&self) -> usize {
        self.pack_count()
    }

    fn pieces_at_once(&self) -> usize {
        1
    }

    fn visit_pieces(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        let pieces = from..from.saturating_add(count).min(self.pack_count());
        let Some(links) = self.paged_links() else {
            return pieces.for_each(|at| visit(self.pack_bytes(at)));
        };
        links.visit(pieces, false, &mut |_, link| {
            visit(link.pack.entries());
            true
        });
    }
}

impl Restore for List {
    fn restore(representation: u8, parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        let limit = PackLimit::of(&layout.thresholds);
        match representation {
            PACKED => Self::from_packs(false, parts, limit),
            CHUNKED => Self::from_packs(true, parts, limit),
            _ => None,
        }
    }
}

impl Default for List {
    fn default() -> Self {
        Self::new()
    }
}

impl PartialEq for List {
    /// Whether both lists have the same elements in the same representation.
    fn eq(&self, other: &Self) -> bool {
        self.is_chunked() == other.is_chunked() && self.packs().eq(other.packs())
    }
}

impl Eq for List {}

impl std::fmt::Debug for List {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter(0)).finish()
    }
}
