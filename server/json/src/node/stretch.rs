//! [`Stretch`]: the part of an array or an object that is in one chunk.

use bailiwick_tree::{Item, Items};
use memchr::memmem;

use super::Node;
use crate::chunk::{Chunk, Link, NameHash};
use crate::document::{DocumentRef, is_one_token};
use crate::token;
use crate::work::Work;

/// A search for bytes is this many times as fast as a scan of tokens.
const SEARCH_SPEED: usize = 16;

#[derive(Clone, Copy)]
pub(super) struct Stretch<'a> {
    document: DocumentRef<'a>,
    work: &'a Work,
    start: usize,
    /// The text of a first stretch, to the end of its chunk. Later ones begin with their chunk.
    rest: Option<&'a [u8]>,
    /// Number of containers within the container that are open at the start.
    depth: usize,
    /// The container's own commas; `None` in its last stretch.
    pub(super) commas: Option<usize>,
    /// `None` if the container has no other stretch, so that the summary does not know it.
    chunk: Option<&'a Chunk>,
}

/// The chunks behind the one in which a container begins.
struct LaterChunks<'a> {
    links: Items<'a, Link>,
    /// The offset of the next one.
    start: usize,
    depth: usize,
}

impl<'a> Node<'a> {
    /// The stretches of a container, without the chunks that lie wholly in one of its children.
    #[inline]
    pub(super) fn stretches(self) -> Stretches<'a> {
        let mut first = Stretch {
            document: self.document,
            work: self.work,
            start: self.offset() + 1,
            rest: self.rest.get(1..),
            depth: 0,
            commas: None,
            chunk: None,
        };
        let mut later = None;
        if let DocumentRef::Large(rope) = self.document {
            let (link, span) = rope.link_at(self.offset());
            let number = link.spot().index;
            let (chunk, offset) = (&*link.lend().chunk, self.offset() - span.start);
            let mut openings = chunk.openings.iter();
            if let Some(own) = openings.find(|it| usize::from(it.offset) == offset) {
                (first.commas, first.chunk) = (Some(own.commas.into()), Some(chunk));
                later = Some(LaterChunks {
                    links: rope.links_from(number + 1),
                    start: span.end,
                    depth: openings.len(),
                });
            }
        }
        // The bracket may be the last byte of its chunk.
        let is_first_due = self.rest.len() > 1;
        Stretches {
            first,
            is_first_due,
            later,
        }
    }
}

/// See [`Node::stretches`].
pub(super) struct Stretches<'a> {
    first: Stretch<'a>,
    is_first_due: bool,
    later: Option<LaterChunks<'a>>,
}

impl<'a> Stretches<'a> {
    /// Returns the next stretch that is not passed. `passes` is asked about all but the last one,
    /// and gets the number of their commas and their chunks.
    #[inline]
    pub(super) fn after(
        &mut self,
        mut passes: impl FnMut(usize, &Chunk) -> bool,
    ) -> Option<Stretch<'a>> {
        let first = self.first;
        if std::mem::take(&mut self.is_first_due)
            && !first
                .commas
                .zip(first.chunk)
                .is_some_and(|(commas, chunk)| passes(commas, chunk))
        {
            return Some(first);
        }
        let stretch = self.later.as_mut()?.after(first, passes)?;
        self.later.take_if(|_| stretch.commas.is_none());
        Some(stretch)
    }
}

impl<'a> LaterChunks<'a> {
    #[inline]
    fn after(
        &mut self,
        first: Stretch<'a>,
        mut passes: impl FnMut(usize, &Chunk) -> bool,
    ) -> Option<Stretch<'a>> {
        let (mut start, mut depth) = (self.start, self.depth);
        let passed = self.links.pass_while(|link| {
            let closes = usize::from(link.closes);
            let is_passed =
                closes < depth || closes == depth && passes(link.commas.into(), &link.chunk);
            if is_passed {
                start += link.count();
                depth = depth - closes + usize::from(link.opens);
            }
            is_passed
        });
        first.work.count(2 * (passed + 1));
        let link = self.links.next()?.lend();
        let closes = usize::from(link.closes);
        (self.start, self.depth) = (start + link.count(), link.opens.into());
        Some(Stretch {
            start,
            rest: None,
            depth,
            commas: (closes == depth).then_some(link.commas.into()),
            chunk: Some(&link.chunk),
            ..first
        })
    }
}

impl Stretch<'_> {
    /// The offset behind the container, of which this is the last stretch.
    pub(super) fn end(self) -> usize {
        let bracket = self.find(|token| matches!(token[0], b']' | b'}'));
        bracket.map_or(self.document.text_len(), |at| at + 1)
    }

    pub(super) fn count_commas(self) -> usize {
        self.commas.unwrap_or_else(|| {
            let mut commas = 0;
            self.find(|token| {
                commas += usize::from(token[0] == b',');
                false
            });
            commas
        })
    }

    pub(super) fn nth_comma(self, nth: usize) -> Option<usize> {
        let mut seen = 0;
        self.find(|token| {
            seen += usize::from(token[0] == b',');
            seen > nth
        })
    }

    #[inline]
    pub(super) fn may_have(&self, name: NameHash) -> bool {
        self.chunk.is_none_or(|chunk| chunk.may_have(name))
    }

    pub(super) fn find_name(self, name: &[u8]) -> Option<usize> {
        if let Some(chunk) = self.chunk {
            // This makes the errors of the filter cheap.
            self.work.count(chunk.text.len() / SEARCH_SPEED);
            let text = Some(&chunk.text).filter(|it| it.len() > name.len())?;
            self.work.count(name.len());
            memmem::find(text, name)?;
        }
        // Neighbouring names tend to differ at their ends.
        let is_it = |own: &[u8]| own.last() == name.last() && own == name;
        self.find(|token| token::as_name(token).is_some_and(is_it))
    }

    /// Looks at the container's own tokens, up to its closing bracket.
    #[inline]
    fn find(self, mut is_wanted: impl FnMut(&[u8]) -> bool) -> Option<usize> {
        let text = self.rest.or_else(|| self.chunk.map(|it| &*it.text))?;
        if is_one_token(text) {
            return is_wanted(text).then_some(self.start);
        }
        let mut depth = self.depth;
        for (offset, token) in token::all(text) {
            let is_closing = matches!(token[0], b']' | b'}');
            if depth == 0 {
                let is_found = is_wanted(token);
                if is_found || is_closing {
                    self.work.count(offset);
                    return is_found.then_some(self.start + offset);
                }
            }
            depth = depth + usize::from(matches!(token[0], b'[' | b'{')) - usize::from(is_closing);
        }
        self.work.count(text.len());
        None
    }
}
