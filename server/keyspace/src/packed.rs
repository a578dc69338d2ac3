//! A sequence of byte strings in one allocation, each preceded by its length.
//!
//! The length is a LEB128 number, so a short string has one byte of overhead. [`Packed`] is the
//! representation of small values with several elements; checkpoints and the leaves of large values
//! use the same encoding for parts of elements. Finding a string means skipping all strings before
//! it, so this is suitable for a few hundred strings at most.

use std::collections::HashSet;
use std::ops::Deref;

use crate::same_bytes::same_bytes;

/// Size of the number of strings, which precedes the first string of a [`Packed`].
const COUNT_BYTES: usize = 2;

/// Maximum number of strings in a [`Packed`].
pub(super) const MAX_STRINGS: usize = u16::MAX as usize;

/// Up to this number, strings are compared with each other to find duplicates; for more a hash
/// table is faster.
const COMPARED_STRINGS: usize = 64;

/// Strings in insertion order. An empty sequence owns no memory.
///
/// Invariant: `bytes` is empty, or consists of the number of strings (u16, little-endian) and the
/// strings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Packed<B = Vec<u8>> {
    pub(super) bytes: B,
}

/// A [`Packed`] without spare capacity, which is one word smaller.
pub(super) type TightPacked = Packed<Box<[u8]>>;

/// Position of a string in a [`Packed`]. Valid until the next change before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PackedPosition(usize);

impl<B: Deref<Target = [u8]>> Packed<B> {
    /// Returns the strings for reading.
    #[inline]
    pub(super) fn view(&self) -> PackedRef<'_> {
        PackedRef { bytes: &self.bytes }
    }

    /// Number of strings.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.view().len()
    }
}

/// The bytes of a [`Packed`], wherever they are.
#[derive(Clone, Copy, Debug)]
pub(super) struct PackedRef<'a> {
    pub(super) bytes: &'a [u8],
}

impl<'a> PackedRef<'a> {
    /// Number of strings.
    #[inline]
    pub(super) fn len(self) -> usize {
        match self.bytes[..] {
            [low, high, ..] => usize::from(u16::from_le_bytes([low, high])),
            _ => 0,
        }
    }

    /// All strings.
    #[inline]
    pub(super) fn iter(self) -> Strings<'a> {
        Strings {
            rest: self.bytes.get(COUNT_BYTES..).unwrap_or_default(),
        }
    }

    /// Searches for `wanted` among the first string and every `step`-th one after it.
    #[inline]
    pub(super) fn find(self, wanted: &[u8], step: usize) -> Option<PackedPosition> {
        let mut rest = self.bytes.get(COUNT_BYTES..)?;
        loop {
            let at = self.bytes.len() - rest.len();
            if same_bytes(take(&mut rest)?, wanted) {
                return Some(PackedPosition(at));
            }
            for _ in 1..step {
                take(&mut rest);
            }
        }
    }

    /// Returns the string at `place`.
    #[inline]
    pub(super) fn at(self, place: PackedPosition) -> &'a [u8] {
        let mut rest = &self.bytes[place.0..];
        take(&mut rest).expect("a place is that of a string")
    }

    /// Returns the position after `place`, which must not be that of the last string.
    #[inline]
    pub(super) fn behind(self, place: PackedPosition) -> PackedPosition {
        PackedPosition(place.0 + size_bytes(self.at(place).len()))
    }
}

impl Default for Packed {
    fn default() -> Self {
        Self { bytes: Vec::new() }
    }
}

impl TightPacked {
    /// Changes the strings with the methods of [`Packed`].
    pub(super) fn edit<R>(&mut self, change: impl FnOnce(&mut Packed) -> R) -> R {
        let mut packed = Packed {
            bytes: std::mem::take(&mut self.bytes).into_vec(),
        };
        let result = change(&mut packed);
        *self = packed.into_tight();
        result
    }
}

impl Packed {
    /// Bytes of memory behind this value's pointer.
    pub(super) fn heap_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Gives up the spare capacity.
    pub(super) fn into_tight(self) -> TightPacked {
        Packed {
            bytes: self.bytes.into(),
        }
    }

    /// Restores elements with this number of parts each, identified by the first part; `None` if
    /// there are more than `most`, a part is longer than `longest` bytes, or an element is
    /// duplicated.
    pub(super) fn restore(
        parts: &mut Parts<'_>,
        step: usize,
        most: usize,
        longest: usize,
    ) -> Option<Self> {
        let mut packed = Self::default();
        for part in parts {
            if part.len() > longest || packed.len() == most * step {
                return None;
            }
            packed.push(part);
        }
        let is_sound = packed.len().is_multiple_of(step) && {
            let heads = packed.view().iter().step_by(step);
            are_distinct(heads, packed.len() / step)
        };
        is_sound.then_some(packed)
    }

    /// Adds a string at the end.
    pub(super) fn push(&mut self, string: &[u8]) {
        if self.bytes.is_empty() {
            reserve(&mut self.bytes, COUNT_BYTES + size_bytes(string.len()));
            self.bytes.extend_from_slice(&[0; COUNT_BYTES]);
        }
        reserve(&mut self.bytes, size_bytes(string.len()));
        put(&mut self.bytes, string);
        self.set_len(self.len() + 1);
    }

    /// Replaces the string at `place`.
    pub(super) fn replace(&mut self, place: PackedPosition, string: &[u8]) {
        let old = size_bytes(self.view().at(place).len());
        let new = size_bytes(string.len());
        if new != old {
            self.resize(place.0 + old, old, new);
        }
        let room = &mut self.bytes[place.0..place.0 + new];
        let at = write_len(room, string.len());
        room[at..].copy_from_slice(string);
    }

    /// Removes `count` strings, starting with the one at `place`. The capacity stays.
    pub(super) fn remove(&mut self, place: PackedPosition, count: usize) {
        let mut rest = &self.bytes[place.0..];
        for _ in 0..count {
            take(&mut rest).expect("there are as many strings");
        }
        let end = self.bytes.len() - rest.len();
        self.resize(end, end - place.0, 0);
        self.set_len(self.len() - count);
    }

    /// Moves the bytes after `end`, so that there are `new` bytes before them instead of `old`.
    fn resize(&mut self, end: usize, old: usize, new: usize) {
        let len = self.bytes.len();
        if new > old {
            reserve(&mut self.bytes, new - old);
            self.bytes.resize(len + new - old, 0);
        }
        self.bytes.copy_within(end..len, end - old + new);
        self.bytes.truncate(len - old + new);
    }

    fn set_len(&mut self, len: usize) {
        let len = u16::try_from(len).expect("whoever packs strings packs few");
        self.bytes[..COUNT_BYTES].copy_from_slice(&len.to_le_bytes());
    }
}

/// Whether `count` strings are all different.
pub(super) fn are_distinct<'a>(
    mut strings: impl Iterator<Item = &'a [u8]> + Clone,
    count: usize,
) -> bool {
    if count <= COMPARED_STRINGS {
        let all = strings.clone();
        let mut numbered = strings.enumerate();
        return numbered.all(|(at, string)| all.clone().take(at).all(|before| before != string));
    }
    let mut known = HashSet::with_capacity(count);
    strings.all(|string| known.insert(string))
}

/// The strings of a [`Packed`] in order.
#[derive(Clone)]
pub(super) struct Strings<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Strings<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        take(&mut self.rest)
    }
}

/// A sequence of parts, each preceded by its length.
pub struct Parts<'a> {
    rest: &'a [u8],
    /// Chunks with further parts, each preceded by its length.
    chunks: &'a [u8],
}

impl<'a> Parts<'a> {
    /// Creates an iterator over the parts in `bytes`.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            chunks: &[],
        }
    }

    /// Creates an iterator over the parts in a sequence of chunks, each preceded by its length.
    #[must_use]
    pub fn chunked(chunks: &'a [u8]) -> Self {
        Self { rest: &[], chunks }
    }

    /// Whether all bytes have been read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.rest.is_empty() && self.chunks.is_empty()
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = &'a [u8];

    /// Returns the next part; `None` at the end or if the next bytes are invalid.
    fn next(&mut self) -> Option<&'a [u8]> {
        while self.rest.is_empty() {
            self.rest = take(&mut self.chunks)?;
        }
        take(&mut self.rest)
    }
}

/// Appends `part`.
pub(super) fn put(out: &mut Vec<u8>, part: &[u8]) {
    let mut len = part.len();
    while len >= 0x80 {
        out.push(len as u8 | 0x80);
        len >>= 7;
    }
    out.push(len as u8);
    out.extend_from_slice(part);
}

/// Removes and returns the first string of `rest`; `None`, leaving `rest` unchanged, if it is
/// incomplete.
#[inline]
pub(super) fn take<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut after = *rest;
    let len = take_len(&mut after)?;
    let (part, after) = after.split_at_checked(len)?;
    *rest = after;
    Some(part)
}

/// Removes and returns the length at the start of `rest`.
#[inline]
pub(super) fn take_len(rest: &mut &[u8]) -> Option<usize> {
    let (&first, after) = rest.split_first()?;
    let (len, after) = match first {
        0x80.. => take_long(first, after)?,
        _ => (usize::from(first), after),
    };
    *rest = after;
    Some(len)
}

/// Decodes the rest of a length with more than one byte.
#[cold]
fn take_long(first: u8, mut after: &[u8]) -> Option<(usize, &[u8])> {
    let mut len = usize::from(first & 0x7f);
    for shift in (7..63).step_by(7) {
        let (&byte, behind) = after.split_first()?;
        after = behind;
        len |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some((len, after));
        }
    }
    None
}

/// Writes a length to the start of `room` and returns its size in bytes.
pub(super) fn write_len(room: &mut [u8], mut len: usize) -> usize {
    let mut at = 0;
    while len >= 0x80 {
        room[at] = len as u8 | 0x80;
        len >>= 7;
        at += 1;
    }
    room[at] = len as u8;
    at + 1
}

/// Returns the number of bytes that [`put`] writes for a string of `len` bytes.
#[must_use]
pub(super) fn size_bytes(len: usize) -> usize {
    len + len_bytes(len)
}

/// Returns the number of bytes that [`write_len`] writes.
pub(super) fn len_bytes(len: usize) -> usize {
    (usize::BITS - (len | 1).leading_zeros()).div_ceil(7) as usize
}

/// Reserves room for `more` bytes without the slack of a vector that doubles its size: there are
/// many small values, and at most an eighth of the memory of each may be unused.
pub(super) fn reserve(bytes: &mut Vec<u8>, more: usize) {
    let needed = bytes.len() + more;
    if needed > bytes.capacity() {
        bytes.reserve_exact(rounded(needed) - bytes.len());
    }
}

/// Releases memory that [`reserve`] would not have allocated.
pub(super) fn shrink(bytes: &mut Vec<u8>) {
    let wanted = rounded(bytes.len());
    // Not immediately, so that alternating insertions and removals at a size boundary do not copy
    // each time.
    if bytes.capacity() > wanted + wanted / 4 {
        bytes.shrink_to(wanted);
    }
}

/// Rounds up in steps of an eighth to a sixteenth, like allocators do.
fn rounded(len: usize) -> usize {
    len.next_multiple_of((len.next_power_of_two() / 16).max(16))
}

#[cfg(test)]
mod tests;
