//! A long string that is edited in place, and whose clones share what has not been written to.
//!
//! The buffer in which it was stored stays as its *base*, so the first edit does not copy it. While
//! that is shared, and behind its end, writes go to *chunks*. What neither of them holds is zero.

use std::borrow::Cow;
use std::ops::Range;

use bailiwick_tree::{CountedTree, Item, Shared};
use bytes::{Bytes, BytesMut};

use crate::defrag::Mover;

/// Edited strings up to this length are one buffer. That includes numbers and dense HyperLogLogs.
pub(crate) const FLAT_MAX_BYTES: usize = 16 << 10;

/// The allocation of a chunk, which begins with its reference count.
const CHUNK_BLOCK_BYTES: usize = 4096;
pub(crate) const CHUNK_BYTES: usize = CHUNK_BLOCK_BYTES - size_of::<usize>();

/// Chunks may hide one part in so many of the base. Those bytes count twice against limits.
const COVERED_SHARE: usize = 40;

static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

/// An edited string of more than 16 KiB. It never shrinks.
#[derive(Clone)]
pub struct ChunkedString {
    len: usize,
    /// No longer than the string.
    base: Option<Shared<StringBase>>,
    base_capacity: usize,
    /// Up to the last chunk that exists.
    chunks: CountedTree<StringChunk>,
    /// The number of chunks that hide a part of the base.
    covered: usize,
}

enum StringBase {
    /// Requests, replies and other entries may share it.
    Frozen(Bytes),
    Owned(BytesMut),
}

impl StringBase {
    /// Returns the buffer, unless it is shared.
    #[inline]
    fn writable(base: &mut Shared<Self>) -> Option<&mut BytesMut> {
        let base = Shared::get_mut(base)?;
        if let Self::Frozen(bytes) = base
            && bytes.is_unique()
        {
            *base = Self::Owned(std::mem::take(bytes).into());
        }
        match base {
            Self::Frozen(_) => None,
            Self::Owned(bytes) => Some(bytes),
        }
    }
}

#[derive(Clone)]
struct StringChunk(Option<Shared<[u8; CHUNK_BYTES]>>);

impl Item for StringChunk {
    type Key = ();

    const IS_ARRAY: bool = true;

    fn key(&self) -> &() {
        &()
    }

    /// The string counts its chunks, whether or not they exist yet.
    fn heap_bytes(&self) -> usize {
        0
    }

    fn identity(&self) -> usize {
        self.0.as_ref().map_or(0, |it| Shared::as_ptr(it).addr())
    }

    fn prefetch(&self) {
        std::hint::black_box(self.0.as_ref().map(Shared::count));
    }
}

impl ChunkedString {
    /// `capacity` is the size of the buffer that holds `base`.
    pub(crate) fn new(base: Bytes, capacity: usize) -> Self {
        Self {
            len: base.len(),
            base: (capacity > 0).then(|| Shared::new(StringBase::Frozen(base))),
            base_capacity: capacity,
            chunks: CountedTree::default(),
            covered: 0,
        }
    }

    pub(crate) fn from_vec(base: Vec<u8>) -> Self {
        let capacity = base.capacity();
        Self::new(base.into(), capacity)
    }

    /// Returns the bytes, in the buffer of the base if that has them all and is not shared.
    pub(crate) fn into_vec(mut self) -> Vec<u8> {
        match self.base.as_mut().and_then(StringBase::writable) {
            Some(base) if self.chunks.is_empty() && base.len() == self.len => {
                std::mem::take(base).into()
            }
            _ => RawString::Chunked(&self).to_vec(),
        }
    }

    pub(crate) fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    /// Unwritten zeros count, because writing them claims no memory.
    pub(crate) fn heap_bytes(&self) -> usize {
        let chunks = self.covered + (self.len - self.base().len()).div_ceil(CHUNK_BYTES);
        size_of::<Self>()
            + self.base_capacity
            + chunks * CHUNK_BLOCK_BYTES
            + self.chunks.heap_bytes()
    }

    #[inline]
    fn base(&self) -> &[u8] {
        match self.base.as_deref() {
            None => &[],
            Some(StringBase::Frozen(bytes)) => bytes,
            Some(StringBase::Owned(bytes)) => bytes,
        }
    }

    #[inline]
    fn chunk(&self, index: usize) -> Option<&[u8; CHUNK_BYTES]> {
        self.chunks.item(index)?.0.as_deref()
    }

    /// Returns at least one byte from `at` on. Zeros may follow the end of the string.
    fn slice_from(&self, at: usize) -> &[u8] {
        let (index, offset) = (at / CHUNK_BYTES, at % CHUNK_BYTES);
        if let Some(chunk) = self.chunk(index) {
            return &chunk[offset..];
        }
        match self.base().get(at..) {
            None | Some([]) => &ZEROS[offset..],
            Some(rest) if index >= self.chunks.len() => rest,
            Some(rest) => &rest[..rest.len().min(CHUNK_BYTES - offset)],
        }
    }

    #[inline]
    pub(crate) fn grow(&mut self, len: usize) {
        self.len = self.len.max(len);
    }

    pub(crate) fn write(&mut self, mut at: usize, mut bytes: &[u8]) {
        self.grow(at + bytes.len());
        while !bytes.is_empty() {
            let (index, offset) = (at / CHUNK_BYTES, at % CHUNK_BYTES);
            let (part, rest) = bytes.split_at(bytes.len().min(CHUNK_BYTES - offset));
            if self.chunk(index).is_some() {
                self.chunks.edit(index, |chunk| {
                    let chunk = chunk.0.as_mut().expect("it was just found");
                    Shared::make_mut(chunk)[offset..][..part.len()].copy_from_slice(part);
                });
            } else if !self.write_base(at, part) && !self.slice_from(at).starts_with(part) {
                self.add_chunk(at, part);
                if self.covered > 1 + self.base().len() / CHUNK_BYTES / COVERED_SHARE {
                    self.release_base();
                }
            }
            (at, bytes) = (at + part.len(), rest);
        }
    }

    /// Returns false if the base is shared, or cannot cheaply be made long enough.
    fn write_base(&mut self, at: usize, part: &[u8]) -> bool {
        let Some(base) = self.base.as_mut().and_then(StringBase::writable) else {
            return false;
        };
        let end = at + part.len();
        if end > base.len() {
            // Growing under a chunk would make `covered` wrong.
            if end > base.capacity().min(base.len() + CHUNK_BYTES) || !self.chunks.is_empty() {
                return false;
            }
            base.resize(end, 0);
        }
        base[at..end].copy_from_slice(part);
        true
    }

    /// Creates the chunk around `at` from the base, with `part` at that position.
    #[inline(never)]
    fn add_chunk(&mut self, at: usize, part: &[u8]) {
        let (index, offset) = (at / CHUNK_BYTES, at % CHUNK_BYTES);
        let mut bytes = [0; CHUNK_BYTES];
        let rest = self.base().get(at - offset..).unwrap_or_default();
        let hidden = rest.len().min(CHUNK_BYTES);
        bytes[..hidden].copy_from_slice(&rest[..hidden]);
        bytes[offset..][..part.len()].copy_from_slice(part);
        self.covered += usize::from(hidden > 0);
        let chunk = StringChunk(Some(Shared::new(bytes)));
        if index < self.chunks.len() {
            self.chunks.edit(index, |place| *place = chunk);
        } else {
            self.chunks.resize(index, StringChunk(None));
            self.chunks.push(chunk);
        }
    }

    /// Copies the rest of the base into chunks, so that the string is not held twice.
    #[cold]
    fn release_base(&mut self) {
        for index in 0..self.base().len().div_ceil(CHUNK_BYTES) {
            if self.chunk(index).is_none() {
                self.add_chunk(index * CHUNK_BYTES, &[]);
            }
        }
        (self.base, self.base_capacity, self.covered) = (None, 0, 0);
    }

    /// Moves the piece with this number, of which the base is the last; returns whether there are
    /// more.
    pub(crate) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        if piece < self.chunks.len() {
            if let Some(StringChunk(Some(chunk))) = self.chunks.unshared_mut(piece) {
                let from = Shared::as_ptr(chunk).addr();
                if mover.is_misplaced(from, CHUNK_BLOCK_BYTES) && Shared::is_unique(chunk) {
                    *chunk = Shared::new(**chunk);
                    mover.moved(from, Shared::as_ptr(chunk).addr(), CHUNK_BLOCK_BYTES);
                }
            }
            return true;
        }
        if let Some(base) = self.base.as_mut().and_then(StringBase::writable) {
            let (from, bytes) = (base.as_ptr().addr(), base.capacity());
            if mover.is_misplaced(from, bytes) {
                let old = std::mem::replace(base, BytesMut::with_capacity(bytes));
                base.extend_from_slice(&old);
                drop(old);
                mover.moved(from, base.as_ptr().addr(), bytes);
            }
        }
        false
    }
}

impl std::fmt::Debug for ChunkedString {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ChunkedString({} bytes)", self.len)
    }
}

impl PartialEq for ChunkedString {
    fn eq(&self, other: &Self) -> bool {
        RawString::Chunked(self) == RawString::Chunked(other)
    }
}

impl Eq for ChunkedString {}

/// The bytes of a string for reading. Ranges are cut off at its end.
#[derive(Clone, Copy, Debug)]
pub enum RawString<'a> {
    Flat(&'a [u8]),
    Chunked(&'a ChunkedString),
}

impl<'a> RawString<'a> {
    /// Returns the length in bytes.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        match self {
            Self::Flat(bytes) => bytes.len(),
            Self::Chunked(string) => string.len,
        }
    }

    /// Whether the string is empty.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns one byte; zero behind the end.
    #[must_use]
    #[inline]
    pub fn byte(self, at: usize) -> u8 {
        match self {
            Self::Flat(bytes) => bytes.get(at).copied().unwrap_or(0),
            Self::Chunked(string) => string.slice_from(at)[0],
        }
    }

    /// Returns the contiguous start of a range, which is empty only if the range is.
    #[inline]
    pub(crate) fn first_slice(self, range: Range<usize>) -> &'a [u8] {
        let rest = match self {
            Self::Flat(bytes) => bytes.get(range.start..).unwrap_or_default(),
            Self::Chunked(string) => string.slice_from(range.start),
        };
        let len = range.end.min(self.len()).saturating_sub(range.start);
        &rest[..rest.len().min(len)]
    }

    /// Returns a range in slices, none of which is empty. Their lengths may differ between replicas.
    #[inline]
    pub fn slices(self, mut range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        std::iter::from_fn(move || {
            let slice = self.first_slice(range.clone());
            range.start += slice.len();
            (!slice.is_empty()).then_some(slice)
        })
    }

    /// Returns a range, which is copied unless it is contiguous.
    #[must_use]
    #[inline]
    pub fn window(self, range: Range<usize>) -> Cow<'a, [u8]> {
        let range = range.start..range.end.min(self.len());
        match self.first_slice(range.clone()) {
            whole if whole.len() == range.len() => Cow::Borrowed(whole),
            _ => Cow::Owned(self.copy_of(range)),
        }
    }

    /// Returns a copy of the bytes.
    #[must_use]
    pub fn to_vec(self) -> Vec<u8> {
        self.copy_of(0..self.len())
    }

    fn copy_of(self, range: Range<usize>) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(range.len());
        self.slices(range)
            .for_each(|it| bytes.extend_from_slice(it));
        bytes
    }

    /// Appends the bytes to `out`.
    pub fn append_to(self, out: &mut Vec<u8>) {
        out.reserve(self.len());
        self.slices(0..self.len())
            .for_each(|it| out.extend_from_slice(it));
    }

    /// Returns ascending ranges, outside of which `old` has the same bytes. Compares only pointers.
    pub(crate) fn changed_ranges(self, old: Self) -> Vec<Range<usize>> {
        let none = CountedTree::default();
        let [(base, chunks), (old_base, old_chunks)] = [self, old].map(|it| match it {
            Self::Flat(bytes) => (bytes, &none),
            Self::Chunked(string) => (string.base(), &string.chunks),
        });
        let (mut ranges, mut common) = (Vec::new(), 0);
        if std::ptr::eq(base, old_base) || (base.is_empty() && old_base.is_empty()) {
            common = self.len().min(old.len());
            for gap in chunks.gaps(old_chunks) {
                let span = gap.new.start..gap.new.end.max(gap.old.end);
                // Where one tree has ended, the other may lack the chunks too.
                let exists = |index: &usize| {
                    let both = [chunks, old_chunks];
                    both.iter()
                        .any(|it| it.get(*index).is_some_and(|it| it.0.is_some()))
                };
                let starts = span.filter(exists).map(|index| index * CHUNK_BYTES);
                ranges.extend(starts.map(|start| start..common.min(start + CHUNK_BYTES)));
            }
        }
        ranges.push(common..self.len());
        ranges.retain(|range| !range.is_empty());
        ranges
    }
}

impl PartialEq for RawString<'_> {
    fn eq(&self, other: &Self) -> bool {
        let mut at = 0;
        self.len() == other.len()
            && self.slices(0..self.len()).all(|slice| {
                at += slice.len();
                *other.window(at - slice.len()..at) == *slice
            })
    }
}

impl Eq for RawString<'_> {}
