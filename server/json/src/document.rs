//! [`Document`]: compact text in one piece, or in chunks.

use std::ops::Range;

use crate::chunk::CHUNK_MAX_BYTES;
use crate::fragment::FRAGMENT_MIN_BYTES;
use crate::parse::Text;
use crate::rope::Rope;
use crate::token;
use crate::work::Work;

/// Below this length, summaries would add more than a fifth to the memory.
const SMALL_MAX_BYTES: usize = 6 * 1024;
const _: () = assert!(CHUNK_MAX_BYTES <= SMALL_MAX_BYTES && SMALL_MAX_BYTES < FRAGMENT_MIN_BYTES);

/// A clone of this many bytes counts like a scan of one, though it takes no time: the counted work
/// decides what a logged command does.
const CLONED_PER_WORK: usize = 128;

/// A JSON value. The default has no text, and is no value yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Document {
    /// Up to [`Document::SMALL_MAX_BYTES`].
    Small(Vec<u8>),
    Large(Box<Rope>),
}

/// A [`Document`] for reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DocumentRef<'a> {
    Small(&'a [u8]),
    Large(&'a Rope),
}

impl Document {
    /// Maximum length of a text in one piece.
    pub const SMALL_MAX_BYTES: usize = SMALL_MAX_BYTES;

    /// Makes a document to be stored. See [`Work::divides_strings`]; `from` leaves them whole.
    #[must_use]
    pub fn new(text: Text, divides_strings: bool) -> Self {
        Self::from_compact(text.bytes, divides_strings)
    }

    pub(crate) fn from_compact(text: Vec<u8>, divides_strings: bool) -> Self {
        match text.len() {
            ..=SMALL_MAX_BYTES => Self::Small(text),
            _ => Self::Large(Box::new(Rope::new(&text, divides_strings))),
        }
    }

    /// Returns the document for reading.
    #[must_use]
    #[inline]
    pub fn view(&self) -> DocumentRef<'_> {
        match self {
            Self::Small(text) => DocumentRef::Small(text),
            Self::Large(rope) => DocumentRef::Large(rope),
        }
    }

    /// Releases the pages that have been read, if they are many.
    #[inline]
    pub(crate) fn limit_loans(&mut self) {
        if let Self::Large(rope) = self
            && rope.has_lent_much()
        {
            rope.tree_mut().end_loans();
        }
    }

    /// Replaces whole tokens within the value that is at `scope`, or the last quote of a divided string.
    pub(crate) fn splice(
        &mut self,
        scope: Range<usize>,
        range: Range<usize>,
        text: &[u8],
        work: &Work,
    ) {
        match self {
            Self::Small(own) => drop(own.splice(range, text.iter().copied())),
            Self::Large(rope) => rope.splice(scope, range, text, work),
        }
        let len = self.view().text_len();
        if (len <= SMALL_MAX_BYTES) != matches!(self, Self::Small(_)) {
            work.count(2 * len);
            *self = Self::from_compact(self.view().copy(0..len), work.divides_strings);
        }
    }
}

impl Default for Document {
    fn default() -> Self {
        Self::Small(Vec::new())
    }
}

impl From<Text> for Document {
    fn from(text: Text) -> Self {
        Self::new(text, false)
    }
}

impl<'a> DocumentRef<'a> {
    /// The length of the compact text.
    #[must_use]
    #[inline]
    pub fn text_len(self) -> usize {
        match self {
            Self::Small(text) => text.len(),
            Self::Large(rope) => rope.len(),
        }
    }

    /// The memory of text and summaries. It is the same on all replicas, whatever is on disk.
    #[must_use]
    pub fn memory_bytes(self) -> usize {
        match self {
            Self::Small(text) => text.len(),
            Self::Large(rope) => rope.counted_bytes(),
        }
    }

    /// Whether a string has several chunks, which builds below level 8 misread. Reads no page.
    #[must_use]
    pub fn has_divided_strings(self) -> bool {
        matches!(self, Self::Large(rope)
            if rope.pass_outlines(0, |it| it.decoded_bytes == 0) < rope.chunk_count())
    }

    /// The compact text, chunk by chunk.
    pub fn text(self) -> impl Iterator<Item = &'a [u8]> {
        self.slices(0..self.text_len())
    }

    /// The compact text.
    #[must_use]
    pub fn to_vec(self) -> Vec<u8> {
        self.copy(0..self.text_len())
    }

    /// An equal document, which shares the chunks.
    #[must_use]
    pub fn to_document(self, work: &Work) -> Document {
        work.count(self.text_len() / CLONED_PER_WORK);
        match self {
            Self::Small(text) => Document::Small(text.to_vec()),
            Self::Large(rope) => Document::Large(Box::new(rope.clone())),
        }
    }

    pub(crate) fn slices(self, mut range: Range<usize>) -> impl Iterator<Item = &'a [u8]> {
        std::iter::from_fn(move || {
            if range.is_empty() {
                return None;
            }
            let rest = self.rest(range.start);
            let slice = &rest[..rest.len().min(range.len())];
            range.start += slice.len();
            (!slice.is_empty()).then_some(slice)
        })
    }

    pub(crate) fn copy(self, range: Range<usize>) -> Vec<u8> {
        let mut out = Vec::with_capacity(range.len());
        self.slices(range).for_each(|it| out.extend_from_slice(it));
        out
    }

    /// The text from an offset to the end of its chunk.
    #[inline]
    pub(crate) fn rest(self, at: usize) -> &'a [u8] {
        let rest = match self {
            Self::Small(text) => text.get(at..),
            Self::Large(rope) => rope
                .seek(at)
                .map(|(link, within)| &link.lend().chunk.text[within..]),
        };
        rest.unwrap_or_default()
    }

    /// Like [`DocumentRef::rest`], but empty if `work` may not read it.
    #[inline]
    pub(crate) fn rest_for(self, at: usize, work: &Work) -> &'a [u8] {
        match self {
            Self::Large(rope) if !work.may_read(rope.tree(), at..at + 1) => &[],
            _ => self.rest(at),
        }
    }

    /// The byte at an offset; 0 behind the end.
    #[inline]
    pub(crate) fn byte(self, at: usize) -> u8 {
        self.rest(at).first().copied().unwrap_or(0)
    }
}

/// The first token of a chunk's rest. A very long one is not read, since it has a chunk to itself.
#[inline]
pub(crate) fn first_token<'a>(rest: &'a [u8], work: &Work) -> &'a [u8] {
    if is_one_token(rest.len()) {
        return rest;
    }
    let len = token::first_len(rest);
    work.count(len);
    &rest[..len]
}

#[inline]
pub(crate) fn is_one_token(rest_bytes: usize) -> bool {
    rest_bytes > SMALL_MAX_BYTES
}
