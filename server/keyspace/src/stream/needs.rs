//! The pages that operations on a stream will read. Finding them reads only pages that are held.

use std::ops::Range;

use bailiwick_tree::{PageNeeds, Pageable, PagedTree};

use super::log::NodeLink;
use super::{EntryRange, References, Stream, StreamId, Trim};

impl Stream {
    /// Returns the tree of its entries.
    #[must_use]
    pub fn entry_tree(&self) -> &dyn PagedTree {
        &self.body.log.links
    }

    /// Adds the page that an ID belongs to. Returns whether it can be looked up without the disk.
    pub fn need_entry(&self, id: StreamId, needs: &mut PageNeeds) -> bool {
        self.body.log.span_of(id).is_none_or(|it| it.need(needs))
    }

    /// Adds the pages that are read for the IDs of the first and the last entry.
    pub fn need_end_ids(&self, needs: &mut PageNeeds) {
        let links = &self.body.log.links;
        for rank in [0, self.len().saturating_sub(1)] {
            links.need_unless_bulky(links.spanned_by(rank..rank + 1), needs);
        }
    }

    /// Adds the pages of the first and the last entry.
    pub fn need_ends(&self, needs: &mut PageNeeds) {
        for rank in [0, self.len().saturating_sub(1)] {
            self.body.log.links.need_ranks(rank..rank + 1, needs);
        }
    }

    /// Adds the pages for [`Stream::delete`], as the last of so many deletions.
    pub fn need_deletion(&self, id: StreamId, deletions: usize, needs: &mut PageNeeds) {
        let Some(span) = self.body.log.span_of(id) else {
            return;
        };
        // When a node at an end goes, its neighbour comes into memory.
        let may_be_first = span.ranks().end <= deletions;
        let may_be_last = self.len() - span.ranks().start <= deletions;
        let Range { start, end } = span.indexes();
        let nodes = start.saturating_sub(usize::from(may_be_last))..end + usize::from(may_be_first);
        span.need(needs);
        self.body.log.links.need_unless_bulky(nodes, needs);
    }

    /// Adds the pages for visiting `count` entries of a range, and expects `ahead_bytes` more.
    pub fn need_range(
        &self,
        range: EntryRange,
        count: usize,
        ahead_bytes: usize,
        needs: &mut PageNeeds,
    ) {
        let (links, nodes) = (&self.body.log.links, self.body.log.nodes_with(range));
        if nodes.is_empty() || count == 0 {
            return;
        }
        let (needed, rest) = if range.is_reversed {
            let end = self.need_rank(range.end, true, needs);
            let last = end.checked_sub(count).and_then(|it| links.span_of_rank(it));
            let stop = last.map_or(0, |it| it.indexes().start).max(nodes.start);
            (stop..nodes.end, nodes.start..stop)
        } else {
            let start = self.need_rank(range.start, false, needs);
            let last = links.span_of_rank(start.saturating_add(count - 1));
            let stop = last.map_or(nodes.end, |it| it.indexes().end.min(nodes.end));
            (nodes.start..stop, stop..nodes.end)
        };
        links.need_items(needed, needs);
        self.expect_nodes(rest, range.is_reversed, ahead_bytes, needs);
    }

    /// Adds the pages for [`Stream::trim_with`], and expects `ahead_bytes` more. Returns about how
    /// many entries it removes.
    pub fn need_trim(
        &self,
        trim: Trim,
        references: References,
        ahead_bytes: usize,
        needs: &mut PageNeeds,
    ) -> usize {
        let found = match references {
            References::Keep => self.need_trim_boundary(trim, needs),
            _ => self.need_trim_walk(trim, references, needs),
        };
        let (removed, stop) = found.unwrap_or_default();
        if removed > 0 {
            self.expect_nodes(stop..self.node_count(), false, ahead_bytes, needs);
        }
        removed
    }

    /// For [`Stream::trim_to_bytes`] without a minimum length.
    pub fn need_trim_to_bytes(&self, bytes: u64, needs: &mut PageNeeds) {
        let (links, excess) = (
            &self.body.log.links,
            self.entry_bytes().saturating_sub(bytes),
        );
        if let Some(nodes) = links
            .span_of_content(excess as usize)
            .map(|it| it.indexes())
        {
            // The trim may end at either edge of the span.
            links.need_items(nodes.start.saturating_sub(1)..nodes.end + 1, needs);
        }
    }

    /// Returns the number of removed entries, and a node near the end of the trim.
    fn need_trim_boundary(&self, trim: Trim, needs: &mut PageNeeds) -> Option<(usize, usize)> {
        let (log, mut removed) = (&self.body.log, trim.room(self.len(), 0));
        if log.span_of(trim.first_kept())?.ranks().start <= removed {
            removed = removed.min(self.need_rank(trim.first_kept(), false, needs));
        }
        let nodes = log.links.spanned_by(removed.saturating_sub(1)..removed + 1);
        log.links.need_unless_bulky(nodes.clone(), needs);
        Some((removed, nodes.end))
    }

    /// Like [`Self::need_trim_boundary`], for a trim that looks at single entries.
    fn need_trim_walk(
        &self,
        trim: Trim,
        references: References,
        needs: &mut PageNeeds,
    ) -> Option<(usize, usize)> {
        let (log, room) = (&self.body.log, trim.room(self.len(), 0));
        self.need_groups(needs).then_some(())?;
        let spares = references == References::Acknowledged;
        let bound = self.trim_bound(trim, references);
        // The trim always looks at the first node.
        log.links.need_items(0..1, needs);
        let (mut removed, mut at) = self.unreferenced_front(trim, bound)?;
        while let Some(mut id) = log.node_id(at).filter(|it| self.need_entry(*it, needs)) {
            if spares {
                id = log.held.pass(id, room - removed).min(bound).max(id);
            }
            if !self.need_entry(id, needs) {
                break;
            }
            let (found, NodeLink { node, .. }) = log.find(id)?;
            if node.first > bound || !node.entries().all(|it| self.need_references(it.id, needs)) {
                break;
            }
            let is_last = node.live as usize > room - removed;
            let gone = node
                .entries()
                .filter(|it| !spares || self.is_acknowledged(it.id));
            (removed, at) = (removed + gone.take(room - removed).count(), found + 1);
            if is_last {
                break;
            }
        }
        Some((removed, at))
    }

    /// Returns the number of entries up to an ID, which is exact if its page is held.
    fn need_rank(&self, id: StreamId, is_included: bool, needs: &mut PageNeeds) -> usize {
        if let Some(len) = self.body.log.len_up_to_bulky(id, is_included) {
            return len;
        }
        match self.body.log.span_of(id).filter(|it| !it.need(needs)) {
            Some(span) if is_included => span.ranks().end,
            Some(span) => span.ranks().start,
            None => self.body.log.len_up_to(id, is_included),
        }
    }

    /// Nodes in memory count like pages, so that the search ends soon.
    fn expect_nodes(
        &self,
        mut nodes: Range<usize>,
        is_reversed: bool,
        mut bytes: usize,
        needs: &mut PageNeeds,
    ) {
        while bytes > 0 && !nodes.is_empty() {
            let at = if is_reversed {
                nodes.end - 1
            } else {
                nodes.start
            };
            let span = self.body.log.links.span_at(at).expect("the node exists");
            match is_reversed {
                true => nodes.end = span.indexes().start,
                false => nodes.start = span.indexes().end,
            }
            let size = span.page.map(|it| it.locator().bytes as usize);
            bytes = bytes.saturating_sub(size.unwrap_or(NodeLink::PAGE_BYTES));
            self.body.log.links.expect_items(span.indexes(), needs);
        }
    }
}
