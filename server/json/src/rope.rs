//! [`Rope`]: a long text as a row of chunks, which its clones share.

use std::ops::Range;
use std::sync::Arc;

use crate::chunk::{self, CHUNK_MAX_BYTES, CHUNK_MIN_BYTES, Link};
use crate::work::Work;

/// The text of a large document. Where it is cut depends on its history, and is part of the
/// replicated state.
///
/// Invariant: `ends[n]` is the length of the chunks up to and including number `n`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rope {
    links: Vec<Link>,
    ends: Vec<u32>,
    summary_bytes: usize,
}

impl Rope {
    pub(crate) fn new(text: &[u8]) -> Self {
        let mut rope = Self::default();
        rope.replace_links(0..0, chunk::cut(text));
        rope
    }

    /// Number of chunks.
    #[must_use]
    pub fn chunk_count(&self) -> usize {
        self.links.len()
    }

    /// The text of a chunk. Clones have it at the same address until one of them changes it.
    #[must_use]
    pub fn chunk(&self, number: usize) -> Option<&[u8]> {
        self.links.get(number).map(|link| &*link.chunk.text)
    }

    /// The allocation of a chunk's text, to be moved; `None` if it is shared.
    pub fn chunk_block(&mut self, number: usize) -> Option<&mut Box<[u8]>> {
        Arc::get_mut(&mut self.links.get_mut(number)?.chunk).map(|chunk| &mut chunk.text)
    }

    /// Replaces chunks by at most one of another rope; false if that does not fit. The rope is a
    /// document again when it has the same chunks as the other.
    pub fn replace_chunks(&mut self, numbers: Range<usize>, text: Option<&[u8]>) -> bool {
        let fits = |it: &[u8]| chunk::is_valid(it) && u32::try_from(self.len() + it.len()).is_ok();
        let is_possible = self.links.get(numbers.clone()).is_some() && text.is_none_or(fits);
        if is_possible {
            self.replace_links(numbers, Vec::from_iter(text.map(Link::new)));
        }
        is_possible
    }

    pub(crate) fn len(&self) -> usize {
        self.start_of(self.links.len())
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        size_of::<Self>() + self.len() + self.summary_bytes + size_of_val(&*self.ends)
    }

    pub(crate) fn links(&self) -> &[Link] {
        &self.links
    }

    /// The number of the chunk that has this offset.
    #[inline]
    pub(crate) fn number_at(&self, offset: usize) -> usize {
        self.ends.partition_point(|end| *end as usize <= offset)
    }

    #[inline]
    pub(crate) fn start_of(&self, number: usize) -> usize {
        number.checked_sub(1).map_or(0, |it| self.ends[it] as usize)
    }

    /// Replaces whole tokens within the value that is at `scope`.
    pub(crate) fn splice(
        &mut self,
        scope: Range<usize>,
        range: Range<usize>,
        text: &[u8],
        work: &Work,
    ) {
        let number = self.number_at(range.start);
        let chunk = self.start_of(number)..self.start_of(number + 1);
        let is_local = chunk.start <= scope.start && scope.end <= chunk.end;
        let sizes = CHUNK_MIN_BYTES.min(chunk.len())..=CHUNK_MAX_BYTES;
        if range.len() != text.len() {
            work.count((self.links.len() - number) / 8);
        }
        if is_local && sizes.contains(&(chunk.len() - range.len() + text.len())) {
            let local = range.start - chunk.start..range.end - chunk.start;
            Arc::make_mut(&mut self.links[number].chunk).splice(local, text);
            self.shift_ends(number, range.len(), text.len());
        } else {
            self.cut_anew(number, range, text, work);
        }
    }

    fn cut_anew(&mut self, first: usize, range: Range<usize>, text: &[u8], work: &Work) {
        let last = self.number_at(range.end.saturating_sub(1)).max(first);
        let head = &self.links[first].chunk.text[..range.start - self.start_of(first)];
        let tail = &self.links[last].chunk.text[range.end - self.start_of(last)..];
        let is_short = head.len() + text.len() + tail.len() < CHUNK_MIN_BYTES;
        let joined = |it| {
            self.chunk(it)
                .filter(|it| is_short && it.len() <= CHUNK_MAX_BYTES)
        };
        let before = first.checked_sub(1).and_then(joined);
        let after = joined(last + 1).filter(|_| before.is_none());
        let numbers =
            first - usize::from(before.is_some())..last + 1 + usize::from(after.is_some());
        let text = [
            before.unwrap_or_default(),
            head,
            text,
            tail,
            after.unwrap_or_default(),
        ]
        .concat();
        work.count(2 * text.len());
        self.replace_links(numbers, chunk::cut(&text));
    }

    fn replace_links(&mut self, numbers: Range<usize>, links: Vec<Link>) {
        let (mut end, old_end) = (self.start_of(numbers.start), self.start_of(numbers.end));
        let ends = links.iter().map(|link| {
            end += link.chunk.text.len();
            end as u32
        });
        self.ends.splice(numbers.clone(), ends);
        self.shift_ends(numbers.start + links.len(), old_end, end);
        self.summary_bytes += links.iter().map(Link::summary_bytes).sum::<usize>();
        for removed in self.links.splice(numbers, links) {
            self.summary_bytes -= removed.summary_bytes();
        }
        if self.links.capacity() > 4 * self.links.len() {
            self.links.shrink_to_fit();
            self.ends.shrink_to_fit();
        }
    }

    fn shift_ends(&mut self, first: usize, from: usize, to: usize) {
        let by = (to as u32).wrapping_sub(from as u32);
        if by != 0 {
            self.ends[first..]
                .iter_mut()
                .for_each(|end| *end = end.wrapping_add(by));
        }
    }
}
