//! The pages of a long list, and which of them an operation reads.
//!
//! ```text
//! content = (elements varint | bytes varint | entry *) *     for each pack
//! ```

use std::ops::Range;

use bailiwick_tree::{CountedTree, PageBytes, PageNeeds, Pageable, PagedTree, Span};

use super::chunked::PackLink;
use super::pack::Pack;
use super::{Element, End, List, ListEncoding};
use crate::codec::{Reader, put_bytes, put_varint};
use crate::{Layout, Paged, Parts};

/// An insertion may merge packs up to this far from its own.
const MERGED_PACKS: usize = 2;

impl Pageable for PackLink {
    const PAGE_BYTES: usize = 64 << 10;

    fn encode(&self, page: &mut PageBytes) {
        put_varint(&mut page.content, self.pack.len() as u64);
        put_bytes(&mut page.content, self.pack.entries());
    }

    fn decode(page: &PageBytes) -> Option<Vec<Self>> {
        let (mut content, mut links) = (Reader::new(&page.content), Vec::new());
        while !content.is_done() {
            let (len, entries) = (content.length().ok()?, content.string().ok()?);
            (1..entries.len()).contains(&len).then_some(())?;
            links.push(Self::new(Pack::with_entries(entries, len)));
        }
        Some(links)
    }

    fn encode_key((): &()) -> Vec<u8> {
        Vec::new()
    }

    fn decode_key(bytes: &[u8]) -> Option<()> {
        bytes.is_empty().then_some(())
    }
}

impl Paged for List {
    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        if let ListEncoding::Chunked(chunked) = &self.form {
            visit(&chunked.links);
        }
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        if let ListEncoding::Chunked(chunked) = &mut self.form {
            visit(&mut chunked.links);
        }
    }

    /// A list has nothing but its tree.
    fn visit_frame(&self, _: &mut dyn FnMut(&[u8])) {}

    fn from_frame(_: &mut Parts<'_>, _: &Layout) -> Option<Self> {
        let form = ListEncoding::Chunked(Box::default());
        Some(Self { form })
    }

    fn need_pieces(&self, pieces: Range<usize>, needs: &mut PageNeeds) {
        if let Some(links) = self.paged_links() {
            links.need_items(pieces, needs);
        }
    }
}

impl List {
    /// Adds the pages of those of these elements that exist. Returns whether all are held.
    pub fn need_range(&self, indexes: Range<usize>, needs: &mut PageNeeds) -> bool {
        (self.paged_links()).is_none_or(|links| links.need_ranks(indexes, needs))
    }

    /// Adds the pages that are read when these elements are replaced, trimmed, or become an end.
    pub fn need_unless_bulky(&self, indexes: Range<usize>, needs: &mut PageNeeds) {
        if let Some(links) = self.paged_links() {
            links.need_unless_bulky(links.spanned_by(indexes), needs);
        }
    }

    /// Returns the elements that are in memory or on disk together with the one at `index`.
    #[must_use]
    pub fn stored_with(&self, index: usize) -> Range<usize> {
        let span = self.paged_links().and_then(|it| it.span_of_rank(index));
        span.map_or(0..self.len(), |it| it.ranks())
    }

    /// Adds the pages that an insertion or a removal at `index` may read.
    pub fn need_around(&self, index: usize, needs: &mut PageNeeds) {
        if self.need_range(index..index + 1, needs) {
            let link = self.locate(index).1.link;
            self.need_pieces(
                link.saturating_sub(MERGED_PACKS)..link + MERGED_PACKS + 1,
                needs,
            );
        }
    }

    /// Adds the pages that a walk reads until it has found `bytes` this many times. Returns the
    /// index at which it stops, if that is known from the pages that are held.
    pub fn need_search(
        &self,
        indexes: Range<usize>,
        from: End,
        (bytes, mut matches): (&[u8], u64),
        needs: &mut PageNeeds,
    ) -> Option<usize> {
        let (element, mut stop) = (Element::of(bytes), None);
        for (span, part) in self.spans(indexes, from) {
            if span.need(needs) {
                self.walk_pages(part, from, &mut |index, held| {
                    matches = matches.saturating_sub(u64::from(held == element));
                    stop = (matches == 0).then_some(index);
                    stop.is_none()
                });
            } else if needs.has_ended() || !needs.is_full() {
                // The match may be in this page. Only needs that verify the rest go on.
                break;
            }
            if stop.is_some() {
                break;
            }
        }
        stop
    }

    /// Expects about `bytes` behind the page of `index`, for a reader that comes from one end.
    pub fn expect_behind(&self, index: usize, from: End, mut bytes: usize, needs: &mut PageNeeds) {
        let Some(links) = self.paged_links() else {
            return;
        };
        let rest = match from {
            End::Front => index..self.len(),
            End::Back => 0..index + 1,
        };
        for (span, _) in self.spans(rest, from).skip(1) {
            links.expect_items(span.indexes(), needs);
            bytes = bytes.saturating_sub(match span.page {
                Some(page) => page.locator().bytes as usize,
                None => links.content_bytes() / links.len() * span.indexes().len(),
            });
            if bytes == 0 {
                break;
            }
        }
    }

    #[inline]
    pub(super) fn paged_links(&self) -> Option<&CountedTree<PackLink>> {
        match &self.form {
            ListEncoding::Chunked(chunked) if chunked.links.is_paged() => Some(&chunked.links),
            _ => None,
        }
    }

    #[cold]
    pub(super) fn walk_pages(
        &self,
        indexes: Range<usize>,
        from: End,
        visit: &mut dyn FnMut(usize, Element<'_>) -> bool,
    ) {
        for (span, part) in self.spans(indexes, from) {
            // The loan of the page ends with the clone.
            let list = self.clone();
            let is_readable = list.paged_links().is_some_and(|it| it.can_read(span.page));
            if !is_readable || !list.walk_lending(part, from, &mut *visit) {
                break;
            }
        }
    }

    /// Returns the spans of a paged list that have these elements, each with its share of them.
    fn spans(
        &self,
        mut indexes: Range<usize>,
        from: End,
    ) -> impl Iterator<Item = (Span<'_, PackLink>, Range<usize>)> {
        std::iter::from_fn(move || {
            let Range { start, end } = indexes;
            let span = self.paged_links()?.span_of_rank(match from {
                End::Front => indexes.next()?,
                End::Back => indexes.next_back()?,
            })?;
            let part = span.ranks().start.max(start)..span.ranks().end.min(end);
            indexes = match from {
                End::Front => part.end..end,
                End::Back => start..part.start,
            };
            Some((span, part))
        })
    }
}
