//! [`Chunk`]: whole tokens or a [`fragment`], with a summary that follows from that text alone.
//!
//! The summary is about the *crossing* containers: the arrays and objects that do not both begin and
//! end in the chunk. All others are small enough to be scanned.

use std::ops::Range;

use bailiwick_tree::{Item, Shared};
use xxhash_rust::xxh3::xxh3_64;

use crate::{fragment, token};

/// A chunk that becomes shorter is joined to a neighbour.
pub(crate) const CHUNK_MIN_BYTES: usize = 1024;
/// A little below a size of the allocator's blocks, so that edits rarely need the next one.
const CHUNK_BYTES: usize = 2000;
/// Only a chunk that is one token or a fragment is longer.
pub(crate) const CHUNK_MAX_BYTES: usize = 4096;

const NAMES_PER_WORD: usize = 4;
/// Keeps the filter within a tenth of the text. It counts the names' bytes and not the chunk's, so
/// that a new value leaves the summary right.
const NAME_BYTES_PER_WORD: usize = 80;
/// The least that a member takes beside its name.
const MEMBER_MIN_BYTES: usize = r#""":0,"#.len();

/// The memory that is counted for a chunk, an opening and a word of names. Logged commands see the
/// sum, so it must not follow the layout of the types.
const LINK_BYTES: usize = 84;
const OPENING_BYTES: usize = 4;
const WORD_BYTES: usize = 8;

/// A part of a Bloom filter of names. As bytes, it is also read in place in the summary of a page.
pub(crate) type Word = [u8; WORD_BYTES];

/// A chunk, and what is needed to pass it without following the pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) chunk: Shared<Chunk>,
    text_bytes: u32,
    /// The memory that is counted apart from the text.
    summary_bytes: u16,
    /// Number of crossing containers that end here.
    closes: u16,
    /// Number of crossing containers that begin here.
    opens: u16,
    /// The commas of the innermost container that surrounds the whole chunk.
    commas: u16,
    /// The bytes of its string that a fragment stands for; 0 for any other chunk.
    decoded_bytes: u16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) text: Box<[u8]>,
    /// The outermost comes first.
    pub(crate) openings: Box<[Opening]>,
    /// A Bloom filter of the names in crossing objects; all bits of a name are in one word.
    names: Box<[Word]>,
}

/// What is known of a chunk without its text, also on disk. The fields are those of a [`Link`].
#[derive(Clone, Copy)]
pub(crate) struct Outline<'a> {
    pub(crate) text_bytes: usize,
    pub(crate) closes: usize,
    pub(crate) opens: usize,
    pub(crate) commas: usize,
    pub(crate) decoded_bytes: usize,
    pub(crate) names: &'a [Word],
    /// On disk: a filter of all names in its page.
    pub(crate) page_names: Option<&'a [Word]>,
}

/// A crossing container that begins in a chunk, and its commas there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Opening {
    pub(crate) offset: u16,
    pub(crate) commas: u16,
}

/// The place of a name in the filters.
#[derive(Clone, Copy)]
pub(crate) struct NameHash {
    fraction: u64,
    bits: u64,
}

impl NameHash {
    pub(crate) fn of(name: &[u8]) -> Self {
        Self::from_hash(xxh3_64(name))
    }

    pub(crate) fn from_hash(hash: u64) -> Self {
        Self {
            fraction: hash >> 32,
            bits: (0..5).fold(0, |bits, nth| bits | 1 << (hash >> (6 * nth) & 63)),
        }
    }

    pub(crate) fn add_to(self, filter: &mut [Word]) {
        let word = &mut filter[self.word(filter.len())];
        *word = (u64::from_le_bytes(*word) | self.bits).to_le_bytes();
    }

    #[inline]
    pub(crate) fn may_be_in(self, filter: &[Word]) -> bool {
        let word = filter.get(self.word(filter.len()));
        word.is_some_and(|word| u64::from_le_bytes(*word) & self.bits == self.bits)
    }

    #[inline]
    fn word(self, words: usize) -> usize {
        ((self.fraction * words as u64) >> 32) as usize
    }
}

impl Link {
    /// Copies and summarises a text for which [`is_valid`] holds.
    pub(crate) fn new(text: &[u8]) -> Self {
        let (tokens, decoded_bytes) = match fragment::is_fragment(text) {
            true => (&[][..], fragment::decoded_len(text) as u16),
            false => (text, 0),
        };
        let (mut closes, mut commas) = (0, 0);
        let mut names = Vec::with_capacity(64);
        // With the number of names before each.
        let mut open: Vec<(Opening, usize)> = Vec::new();
        for (offset, token) in token::all(tokens) {
            match token[0] {
                b'[' | b'{' => {
                    let offset = offset as u16;
                    open.push((Opening { offset, commas: 0 }, names.len()));
                }
                b']' | b'}' => match open.pop() {
                    Some((_, before)) => names.truncate(before),
                    None => (closes, commas) = (closes + 1, 0),
                },
                b',' => *open.last_mut().map_or(&mut commas, |it| &mut it.0.commas) += 1,
                _ => names.extend(token::as_name(token)),
            }
        }
        let name_bytes: usize = names.iter().map(|it| it.len() + MEMBER_MIN_BYTES).sum();
        let most_words = name_bytes.div_ceil(NAME_BYTES_PER_WORD);
        let words = names.len().div_ceil(NAMES_PER_WORD).min(most_words);
        let mut filter = vec![Word::default(); words];
        for hash in names.into_iter().map(NameHash::of) {
            hash.add_to(&mut filter);
        }
        Self {
            chunk: Shared::new(Chunk {
                text: text.into(),
                openings: open.iter().map(|it| it.0).collect(),
                names: filter.into(),
            }),
            text_bytes: text.len() as u32,
            summary_bytes: (LINK_BYTES + OPENING_BYTES * open.len() + WORD_BYTES * words) as u16,
            closes,
            opens: open.len() as u16,
            commas,
            decoded_bytes,
        }
    }

    #[inline]
    pub(crate) fn outline(&self) -> Outline<'_> {
        Outline {
            text_bytes: self.text_bytes as usize,
            closes: self.closes.into(),
            opens: self.opens.into(),
            commas: self.commas.into(),
            decoded_bytes: self.decoded_bytes.into(),
            names: &self.chunk.names,
            page_names: None,
        }
    }

    /// See [`Chunk::splice`].
    pub(crate) fn splice(&mut self, range: Range<usize>, text: &[u8]) {
        Shared::make_mut(&mut self.chunk).splice(range, text);
        self.text_bytes = self.chunk.text.len() as u32;
    }
}

/// Its elements are the bytes of the text.
impl Item for Link {
    type Key = ();

    #[inline]
    fn key(&self) -> &() {
        &()
    }

    #[inline]
    fn count(&self) -> usize {
        self.text_bytes as usize
    }

    #[inline]
    fn content_bytes(&self) -> usize {
        self.text_bytes as usize + usize::from(self.summary_bytes)
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        self.content_bytes()
    }

    fn identity(&self) -> usize {
        Shared::as_ptr(&self.chunk).addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.chunk));
    }
}

impl Chunk {
    /// Changes a value that lies in this chunk, which changes no count and no name of the summary.
    fn splice(&mut self, range: Range<usize>, text: &[u8]) {
        if range.len() == text.len() {
            return self.text[range].copy_from_slice(text);
        }
        self.text = [&self.text[..range.start], text, &self.text[range.end..]]
            .concat()
            .into();
        for opening in &mut self.openings {
            let offset = usize::from(opening.offset);
            if offset >= range.end {
                opening.offset = (offset - range.len() + text.len()) as u16;
            }
        }
    }
}

/// Whether a chunk can have a text of this length.
pub(crate) fn is_valid(text: &[u8]) -> bool {
    !text.is_empty()
        && (text.len() <= CHUNK_MAX_BYTES
            || fragment::is_fragment(text)
            || token::first_len(text) == text.len())
}

/// Divides whole tokens into chunks. The last token may be a first fragment, which stays as it is.
pub(crate) fn cut(mut text: &[u8], divides_strings: bool) -> Vec<Link> {
    let mut links = Vec::with_capacity(text.len() / CHUNK_BYTES + 1);
    while !text.is_empty() {
        let is_beyond = |(start, token): &(usize, &[u8])| match *start {
            0 => false,
            1..CHUNK_MIN_BYTES => start + token.len() > CHUNK_MAX_BYTES,
            _ => start + token.len() > CHUNK_BYTES,
        };
        let has_enough_for_two = text.len() > CHUNK_BYTES + CHUNK_MIN_BYTES;
        let next = has_enough_for_two.then(|| token::all(text).find(is_beyond));
        let (first, rest) = text.split_at(next.flatten().map_or(text.len(), |it| it.0));
        match divides_strings && first.ends_with(b"\"") {
            true => links.extend(fragment::divide(first).map(Link::new)),
            false => links.push(Link::new(first)),
        }
        text = rest;
    }
    links
}
