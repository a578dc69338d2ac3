//! [`Stretch`]: the part of an array or an object that is in one chunk.

use bailiwick_tree::ItemRef;
use memchr::memmem;

use super::Node;
use crate::chunk::{Link, NameHash, Outline};
use crate::document::{DocumentRef, is_one_token};
use crate::rope::Rope;
use crate::work::Work;
use crate::{page, token};

/// A search for bytes is this many times as fast as a scan of tokens.
const SEARCH_SPEED: usize = 16;

#[derive(Clone, Copy)]
pub(super) struct Stretch<'a> {
    document: DocumentRef<'a>,
    work: &'a Work,
    start: usize,
    /// From there to the end of the chunk.
    text: &'a [u8],
    /// Number of containers within the container that are open at the start.
    depth: usize,
    /// The container's own commas; `None` in its last stretch.
    commas: Option<usize>,
    /// Those in its earlier stretches.
    pub(super) commas_before: usize,
    /// `None` if the container has no other stretch, so that the summary does not know it.
    link: Option<&'a Link>,
}

/// The chunks behind the one in which a container begins. The fields describe the next one.
#[derive(Clone, Copy)]
struct LaterChunks {
    number: usize,
    start: usize,
    depth: usize,
    commas_before: usize,
}

impl<'a> Node<'a> {
    /// The stretches of a container, without the chunks that lie wholly in one of its children.
    #[inline]
    pub(super) fn stretches(self) -> Stretches<'a> {
        let mut first = Stretch {
            document: self.document,
            work: self.work,
            start: self.offset() + 1,
            text: &self.rest[1..],
            depth: 0,
            commas: None,
            commas_before: 0,
            link: None,
        };
        let mut later = None;
        if let DocumentRef::Large(rope) = self.document {
            let (link, span) = rope.link_at(self.offset());
            let number = link.spot().index + 1;
            let (link, offset) = (link.lend(), self.offset() - span.start);
            let mut openings = link.chunk.openings.iter();
            if let Some(own) = openings.find(|it| usize::from(it.offset) == offset) {
                (first.commas, first.link) = (Some(own.commas.into()), Some(link));
                later = Some(LaterChunks {
                    number,
                    start: span.end,
                    depth: openings.len(),
                    commas_before: own.commas.into(),
                });
            }
        }
        // The bracket may be the last byte of its chunk.
        let first = (!first.text.is_empty()).then_some(first);
        Stretches { first, later }
    }

    /// The offset of a name in an object.
    #[inline]
    pub(super) fn find_name(self, name: &[u8]) -> Option<usize> {
        let (hash, work) = (NameHash::of(name), self.work);
        let (mut stretches, mut cursor) = (self.stretches(), self.cursor());
        loop {
            let stretch = stretches.after(cursor.origin(), move |_, chunk| {
                !hash.may_be_in(chunk.names) || is_absent_from_page(name, chunk, work)
            })?;
            if stretch
                .link
                .is_none_or(|it| hash.may_be_in(it.outline().names))
                && let Some(start) = stretch.find_name(name)
            {
                return Some(start);
            }
        }
    }
}

/// See [`Node::stretches`].
pub(super) struct Stretches<'a> {
    first: Option<Stretch<'a>>,
    later: Option<LaterChunks>,
}

impl<'a> Stretches<'a> {
    /// Returns the next stretch that is not passed, and reads it through `container`. `passes` is
    /// asked about all but the last one, and gets the commas up to their ends, and their chunks.
    #[inline]
    pub(super) fn after<'n>(
        &mut self,
        container: Node<'n>,
        passes: impl Fn(usize, Outline<'_>) -> bool,
    ) -> Option<Stretch<'n>>
    where
        'a: 'n,
    {
        if let Some(first) = self.first.take()
            && !first
                .commas
                .zip(first.link)
                .is_some_and(|(commas, link)| passes(commas, link.outline()))
        {
            return Some(first);
        }
        let Node { document, work, .. } = container;
        let (from, DocumentRef::Large(rope)) = (self.later.take()?, document) else {
            return None;
        };
        let (at, link) = match rope.tree().is_paged() {
            true => from.pass_in_pages(rope, work, passes),
            false => from.pass_in_memory(rope, passes),
        };
        work.count(2 * (at.number - from.number + 1));
        let link = link?;
        let chunk = link.outline();
        let commas = (chunk.closes == at.depth).then_some(chunk.commas);
        self.later = commas.map(|commas| LaterChunks {
            number: at.number + 1,
            start: at.start + chunk.text_bytes,
            depth: chunk.opens,
            commas_before: at.commas_before + commas,
        });
        Some(Stretch {
            document,
            work,
            start: at.start,
            text: &link.chunk.text,
            depth: at.depth,
            commas,
            commas_before: at.commas_before,
            link: Some(link),
        })
    }
}

impl LaterChunks {
    /// Goes to the first chunk that is not passed, and returns it too.
    #[inline]
    fn pass_in_memory(
        mut self,
        rope: &Rope,
        passes: impl Fn(usize, Outline<'_>) -> bool,
    ) -> (Self, Option<&Link>) {
        let mut links = rope.links_from(self.number);
        let passed = links.pass_while(|link| self.pass(link.outline(), &passes));
        self.number += passed;
        (self, links.next().map(ItemRef::lend))
    }

    #[cold]
    #[inline(never)]
    fn pass_in_pages<'r>(
        mut self,
        rope: &'r Rope,
        work: &Work,
        passes: impl Fn(usize, Outline<'_>) -> bool,
    ) -> (Self, Option<&'r Link>) {
        self.number = rope.pass_outlines(self.number, |chunk| self.pass(chunk, &passes));
        match work.may_read(rope.tree(), self.start..self.start + 1) {
            true => (self, rope.links_from(self.number).next().map(ItemRef::lend)),
            false => (self, None),
        }
    }

    /// Passes the next chunk if it can, but leaves counting it to the caller.
    #[inline]
    fn pass(&mut self, chunk: Outline<'_>, passes: &impl Fn(usize, Outline<'_>) -> bool) -> bool {
        if chunk.closes >= self.depth {
            let commas = self.commas_before + chunk.commas;
            if chunk.closes > self.depth || !passes(commas, chunk) {
                return false;
            }
            self.commas_before = commas;
        }
        self.start += chunk.text_bytes;
        self.depth = self.depth - chunk.closes + chunk.opens;
        true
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

    fn find_name(self, name: &[u8]) -> Option<usize> {
        if self
            .link
            .is_some_and(|it| !has_name(&it.chunk.text, name, self.work))
        {
            return None;
        }
        // Neighbouring names tend to differ at their ends.
        let is_it = |own: &[u8]| own.last() == name.last() && own == name;
        self.find(|token| token::as_name(token).is_some_and(is_it))
    }

    /// Looks at the container's own tokens, up to its closing bracket.
    #[inline]
    fn find(self, mut is_wanted: impl FnMut(&[u8]) -> bool) -> Option<usize> {
        let text = self.text;
        if is_one_token(text.len()) {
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

/// Whether [`has_name`] is known to fail for a chunk on disk. If so, this counts the same work.
#[inline]
fn is_absent_from_page(name: &[u8], chunk: Outline<'_>, work: &Work) -> bool {
    let page_names = chunk.page_names.filter(|_| !work.matches_bare_names);
    // Hashing a name that is longer than the chunk would be uncounted work.
    let is_absent =
        page_names.is_some_and(|it| chunk.text_bytes <= name.len() || !page::may_have(it, name));
    if is_absent {
        work.count(search_work(chunk.text_bytes, name));
    }
    is_absent
}

/// Whether the text has the bytes of a name's token. This makes the errors of filters cheap.
fn has_name(text: &[u8], name: &[u8], work: &Work) -> bool {
    work.count(search_work(text.len(), name));
    // Quotes are frequent, so the search without them is faster.
    text.len() > name.len()
        && memmem::find(text, name).is_some_and(|at| {
            work.matches_bare_names
                || (text[..at].ends_with(b"\"") && text[at + name.len()..].starts_with(b"\":"))
                || memmem::find(text, &token::name(name)).is_some()
        })
}

fn search_work(text_bytes: usize, name: &[u8]) -> usize {
    text_bytes / SEARCH_SPEED
        + if text_bytes > name.len() {
            name.len()
        } else {
            0
        }
}
