//! [`Rope`]: a long text as a row of chunks, which its clones share.

use std::ops::Range;

use bailiwick_tree::{CountedTree, Gap, Item, ItemRef, Items, Pageable, PagedTree, Shared};

use crate::chunk::{self, CHUNK_MAX_BYTES, CHUNK_MIN_BYTES, Link, Outline};
use crate::work::Work;
use crate::{fragment, page};

/// The memory that is counted for a rope itself. Logged commands see it, so it is no `size_of`.
const ROPE_BYTES: usize = 56;

/// The text of a large document. Where it is cut depends on its history, and is part of the
/// replicated state.
#[derive(Clone, Debug, Default)]
pub struct Rope {
    links: CountedTree<Link>,
}

impl Rope {
    pub(crate) fn new(text: &[u8], divides_strings: bool) -> Self {
        Self {
            links: chunk::cut(text, divides_strings).into_iter().collect(),
        }
    }

    /// Number of chunks.
    #[must_use]
    pub fn chunk_count(&self) -> usize {
        self.links.len()
    }

    /// The text of a chunk. Clones have it at the same address until one of them changes it.
    #[must_use]
    pub fn chunk(&self, number: usize) -> Option<&[u8]> {
        self.links.get(number).map(|link| &*link.lend().chunk.text)
    }

    /// Calls `visit` with the texts of those chunks that exist. Holds one page at a time.
    pub fn visit_chunks(&self, numbers: Range<usize>, visit: &mut dyn FnMut(&[u8])) {
        self.links.visit(numbers, false, &mut |_, link| {
            visit(&link.chunk.text);
            true
        });
    }

    /// The tree, whose items are the chunks and whose elements are their bytes.
    #[must_use]
    #[inline]
    pub fn tree(&self) -> &CountedTree<impl Pageable + use<>> {
        &self.links
    }

    /// The same, for moving chunks to disk and back.
    pub fn tree_mut(&mut self) -> &mut dyn PagedTree {
        &mut self.links
    }

    /// The numbers of the chunks that it does not share with another version.
    #[must_use]
    pub fn gaps(&self, old: &Self) -> Vec<Gap> {
        self.links.gaps(&old.links)
    }

    /// The allocation of a chunk's text, to be moved; `None` if it is shared.
    pub fn chunk_block(&mut self, number: usize) -> Option<&mut Box<[u8]>> {
        if number >= self.links.len() {
            return None;
        }
        Shared::get_mut(&mut self.links.unshared_mut(number)?.chunk).map(|chunk| &mut chunk.text)
    }

    /// Replaces chunks by at most one of another rope; false if that does not fit. The rope is a
    /// document again when it has the same chunks as the other.
    pub fn replace_chunks(&mut self, numbers: Range<usize>, text: Option<&[u8]>) -> bool {
        let fits = |it: &[u8]| chunk::is_valid(it) && u32::try_from(self.len() + it.len()).is_ok();
        let exists = numbers.start <= numbers.end && numbers.end <= self.links.len();
        let is_possible = exists && text.is_none_or(fits);
        if is_possible {
            self.replace_links(numbers, Vec::from_iter(text.map(Link::new)));
        }
        is_possible
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.links.count()
    }

    /// The memory without what is on disk.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        match self.links.is_paged() {
            true => ROPE_BYTES + self.links.heap_bytes(),
            false => self.counted_bytes(),
        }
    }

    pub(crate) fn counted_bytes(&self) -> usize {
        ROPE_BYTES + self.links.content_bytes()
    }

    #[inline]
    pub(crate) fn has_lent_much(&self) -> bool {
        self.links.has_lent_enough()
    }

    /// Returns the number of the first chunk from `number` on that does not pass. Reads no page.
    pub(crate) fn pass_outlines(
        &self,
        mut number: usize,
        mut passes: impl FnMut(Outline<'_>) -> bool,
    ) -> usize {
        for span in self.links.spans(number..self.links.len()) {
            let Range { start, end } = span.indexes();
            number += match span.page {
                Some(page) => {
                    let outlines = page::outlines(page.summary()).skip(number - start);
                    outlines.take_while(|it| passes(*it)).count()
                }
                None => self
                    .links
                    .range(number..end)
                    .pass_while(|it| passes(it.outline())),
            };
            if number < end {
                break;
            }
        }
        number
    }

    #[inline]
    pub(crate) fn links_from(&self, number: usize) -> Items<'_, Link> {
        self.links.range(number..self.links.len())
    }

    /// The chunk that has this offset, and the offset in it.
    #[inline]
    pub(crate) fn seek(&self, offset: usize) -> Option<(ItemRef<'_, Link>, usize)> {
        self.links.seek(offset)
    }

    /// The chunk that has an offset within the text, and where the chunk is.
    #[inline]
    pub(crate) fn link_at(&self, offset: usize) -> (ItemRef<'_, Link>, Range<usize>) {
        let (link, within) = self.seek(offset).expect("the offset is within the text");
        let (start, len) = (offset - within, link.count());
        (link, start..start + len)
    }

    /// Replaces whole tokens within the value that is at `scope`, or the last quote of a divided string.
    pub(crate) fn splice(
        &mut self,
        scope: Range<usize>,
        range: Range<usize>,
        text: &[u8],
        work: &Work,
    ) {
        let (link, chunk) = self.link_at(range.start);
        let spot = link.spot();
        let is_local = chunk.start <= scope.start && scope.end <= chunk.end;
        let sizes = CHUNK_MIN_BYTES.min(chunk.len())..=CHUNK_MAX_BYTES;
        if range.len() != text.len() {
            // Nothing is shifted, but the counted work decides what a logged command does.
            work.count((self.links.len() - spot.index) / 8);
        }
        if is_local && sizes.contains(&(chunk.len() - range.len() + text.len())) {
            let local = range.start - chunk.start..range.end - chunk.start;
            self.links.edit_at(spot, |link| link.splice(local, text));
        } else {
            self.cut_anew(range, text, work);
        }
    }

    fn cut_anew(&mut self, range: Range<usize>, text: &[u8], work: &Work) {
        let (front, front_span) = self.link_at(range.start);
        let (back, back_span) = self.link_at(range.end.saturating_sub(1).max(range.start));
        let (first, last) = (front.spot().index, back.spot().index);
        let extends_fragment = front.outline().decoded_bytes > 0 && range.start > front_span.start;
        let head = &front.lend().chunk.text[..range.start - front_span.start];
        let tail = &back.lend().chunk.text[range.end - back_span.start..];
        let is_short = head.len() + text.len() + tail.len() < CHUNK_MIN_BYTES;
        // A long string is not read from disk for its length.
        let fits = |number: usize| {
            let mut bytes = 0;
            self.pass_outlines(number, |chunk| {
                bytes = chunk.text_bytes;
                false
            });
            bytes <= CHUNK_MAX_BYTES
        };
        let joined = |it: usize| (is_short && fits(it)).then(|| self.chunk(it))?;
        let before = first.checked_sub(1).and_then(joined);
        let after = before.is_none().then_some(last + 1).and_then(joined);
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
        let links = match extends_fragment {
            true => fragment::divide(&text).map(Link::new).collect(),
            false => chunk::cut(&text, work.divides_strings),
        };
        self.replace_links(numbers, links);
    }

    fn replace_links(&mut self, mut numbers: Range<usize>, links: Vec<Link>) {
        if self.links.is_paged() && numbers.len() > 2 {
            // Overwriting them would read their pages.
            self.links.remove_range(numbers.start + 1..numbers.end - 1);
            numbers.end = numbers.start + 2;
        }
        let end = numbers.start + links.len();
        for (number, link) in (numbers.start..).zip(links) {
            match number < numbers.end {
                true => self.links.edit(number, |it| *it = link),
                false => self.links.insert(number, link),
            }
        }
        if end < numbers.end {
            self.links.remove_range(end..numbers.end);
        }
    }
}

impl PartialEq for Rope {
    fn eq(&self, other: &Self) -> bool {
        let others = other.links_from(0).map(ItemRef::lend);
        self.links_from(0).map(ItemRef::lend).eq(others)
    }
}

impl Eq for Rope {}
