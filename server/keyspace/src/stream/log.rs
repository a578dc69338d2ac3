//! The entries of a stream: a tree of nodes.
//!
//! Nodes are shared between clones of a stream and copied when one of the owners changes them. So
//! writing to a stream that a checkpoint holds copies only that node and the path to it.

use std::cmp::Ordering;
use std::mem::size_of;
use std::ops::Range;

use bailiwick_tree::{CountedTree, Gap, Item, ItemRef, Shared, Span};

use super::bulky::only_id;
use super::held::HeldRanges;
use super::id::StreamId;
use super::node::{Pairs, StreamEntry, StreamNode};
use crate::defrag::Mover;
use crate::layout::Thresholds;
use crate::patch::{self, DiffCursor, DiffProgress, PatchWriter};

/// A node with its first ID and its length, so that a search does not access the node's memory.
#[derive(Clone)]
pub(super) struct NodeLink {
    first: StreamId,
    live: u32,
    pub(super) node: Shared<StreamNode>,
}

impl NodeLink {
    pub(super) fn new(node: StreamNode) -> Self {
        Self {
            first: node.first,
            live: node.live,
            node: Shared::new(node),
        }
    }
}

impl Item for NodeLink {
    type Key = StreamId;
    const BULKY_BYTES: Option<usize> = Some(crate::paging::BULKY_BYTES);

    fn key(&self) -> &StreamId {
        &self.first
    }

    fn count(&self) -> usize {
        self.live as usize
    }

    fn content_bytes(&self) -> usize {
        self.node.entry_bytes()
    }

    fn heap_bytes(&self) -> usize {
        size_of::<usize>() + size_of::<StreamNode>() + self.node.heap_bytes()
    }

    fn identity(&self) -> usize {
        Shared::as_ptr(&self.node).addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.node));
    }
}

/// The entries from `start` to `end`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryRange {
    /// The lowest ID.
    pub start: StreamId,
    /// The highest ID.
    pub end: StreamId,
    /// True if the latest entry comes first.
    pub is_reversed: bool,
}

impl EntryRange {
    /// All entries in order.
    pub const ALL: Self = Self::starting_at(StreamId::MIN);
    /// All entries, the latest first.
    pub const ALL_REVERSED: Self = Self {
        is_reversed: true,
        ..Self::ALL
    };

    /// Returns the entries from `start` on.
    #[must_use]
    pub const fn starting_at(start: StreamId) -> Self {
        Self {
            start,
            end: StreamId::MAX,
            is_reversed: false,
        }
    }
}

/// Selects the entries removed by XADD and XTRIM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// The entries to keep.
    pub kept: Kept,
    /// True if trimming stops before a node that would be removed only in part.
    pub whole_nodes: bool,
    /// Maximum number of entries to remove, beyond which no further node is started; 0 for no
    /// limit.
    pub limit: u64,
}

impl Trim {
    /// Returns how many of `len` entries may still go after `removed` others, whatever their IDs.
    pub(super) fn room(self, len: usize, removed: u64) -> usize {
        let surplus = match self.kept {
            Kept::Latest(kept) => (len as u64).saturating_sub(kept),
            Kept::From(_) => len as u64,
        };
        match self.limit {
            0 => surplus as usize,
            limit => surplus.min(limit - removed) as usize,
        }
    }

    /// Returns the ID from which on entries stay, or the highest if they are chosen by number.
    pub(super) fn first_kept(self) -> StreamId {
        match self.kept {
            Kept::Latest(_) => StreamId::MAX,
            Kept::From(id) => id,
        }
    }
}

/// The entries that a trim keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    /// This number of the latest entries.
    Latest(u64),
    /// Entries with this ID or a higher one.
    From(StreamId),
}

/// A tree of nodes.
///
/// Invariant: IDs are ascending from node to node.
/// A node may have no remaining entries: like Redis, we keep it until the next trim or deletion
/// reaches it.
#[derive(Clone, Default)]
pub(super) struct Log {
    pub(super) links: CountedTree<NodeLink>,
    pub(super) held: HeldRanges,
}

impl Log {
    /// Number of entries.
    pub(super) fn len(&self) -> usize {
        self.links.count()
    }

    /// Number of nodes.
    pub(super) fn node_count(&self) -> usize {
        self.links.len()
    }

    /// Returns a node, which must exist.
    pub(super) fn node(&self, at: usize) -> &StreamNode {
        &self.links.get(at).expect("callers name a node").lend().node
    }

    /// Returns the heap memory used in bytes. Constant time.
    pub(super) fn heap_bytes(&self) -> usize {
        self.links.heap_bytes() + self.held.heap_bytes()
    }

    /// Adds an entry, whose ID must be higher than all others.
    pub(super) fn append(&mut self, id: StreamId, pairs: Pairs<'_>, thresholds: &Thresholds) {
        let bytes = pairs.iter().map(|(name, value)| name.len() + value.len());
        let bytes: usize = bytes.sum();
        self.forget_deleted(id);
        if !self.held.is_empty() {
            // After XSETID, the ID may be lower than earlier ones.
            self.held.remove(id..StreamId::MAX);
        }
        let in_memory = self.links.last_in_memory();
        if let Some(link) = in_memory.or_else(|| self.cold_last_unless_full(thresholds)) {
            let last = self.links.len() - 1;
            if link.node.has_room(bytes, thresholds) {
                return self.edit(last, |node| node.append(id, pairs));
            }
            self.close(last);
        }
        let mut node = StreamNode::new(id, pairs);
        // It may be huge, and closing it later would copy it if it is shared by then.
        if !node.has_room(0, thresholds) {
            node.close();
        }
        self.push(node);
    }

    /// Keeps IDs ascending from node to node if entries with `id` or higher ones were deleted and
    /// XSETID then set the last ID back before them.
    fn forget_deleted(&mut self, id: StreamId) {
        while self.last_node_end().is_some_and(|end| end >= id) {
            let last = self.links.len() - 1;
            match self.node(last).entries().last() {
                None => self.drop_node(last),
                Some(entry) => {
                    let top = entry.id;
                    self.edit(last, |node| node.last = top);
                }
            }
        }
    }

    /// Appends a node.
    pub(super) fn push(&mut self, node: StreamNode) {
        self.links.push(NodeLink::new(node));
    }

    /// Adds a node, or replaces the one with the same first ID, and returns it. Does nothing if it
    /// would overlap another one.
    pub(super) fn put_node(&mut self, node: StreamNode) -> Option<&StreamNode> {
        let found = self.find(node.first);
        let replaces = found.is_some_and(|(_, link)| link.first == node.first);
        let behind = found.map_or(0, |(at, _)| at + 1);
        let (at, next) = (behind - usize::from(replaces), self.links.get(behind));
        if at > 0 && self.node(at - 1).last >= node.first
            || next.is_some_and(|next| next.first <= node.last)
        {
            return None;
        }
        self.unhold_all();
        if replaces {
            self.links.edit(at, |link| *link = NodeLink::new(node));
        } else {
            self.links.insert(at, NodeLink::new(node));
        }
        Some(self.node(at))
    }

    /// Removes the node with this first ID; false if there is none.
    pub(super) fn remove_node(&mut self, first: StreamId) -> bool {
        let found = self.find(first).filter(|(_, link)| link.first == first);
        let Some((at, _)) = found else { return false };
        self.drop_node(at);
        true
    }

    /// Returns the nodes of the old or the new version that the two do not share. Of the other one, the
    /// gaps have only what may match them, so that a long run of it is not read in vain.
    pub(super) fn gaps(&self, old: &Self, is_for_old: bool) -> Vec<Gap> {
        let mut gaps = self.links.gaps(&old.links);
        gaps.retain_mut(|gap| {
            let (log, nodes, other, others) = match is_for_old {
                true => (old, &gap.old, self, &mut gap.new),
                false => (self, &gap.new, old, &mut gap.old),
            };
            // Gaps do not divide pages, so this reads none.
            let near = |at: usize| {
                other.nodes_near(
                    log.node_id(at.min(log.node_count() - 1))
                        .expect("it exists"),
                )
            };
            if !nodes.is_empty() {
                *others =
                    others.start.max(near(nodes.start).start)..others.end.min(near(nodes.end).end);
            }
            !nodes.is_empty()
        });
        gaps
    }

    /// Continues a [`patch::merge`] of the nodes in [`Log::gaps`].
    pub(super) fn compare(
        &self,
        old: &Self,
        is_for_old: bool,
        at: &mut DiffProgress,
        out: &mut PatchWriter,
        mut compare: impl FnMut(Option<&StreamNode>, Option<&StreamNode>, &mut PatchWriter),
    ) -> bool {
        let gaps = || self.gaps(old, is_for_old);
        patch::each_gap(at, gaps, |gap, old_at, new_at| {
            let cursors = (
                NodeCursor(old, &mut old_at.leaf, gap.old.end),
                NodeCursor(self, &mut new_at.leaf, gap.new.end),
            );
            patch::merge(cursors, out, &mut compare)
        })
    }

    /// Removes an entry; false if it does not exist.
    pub(super) fn remove(&mut self, id: StreamId) -> bool {
        self.limit_loans();
        let Some((at, link)) = self.find(id).filter(|(_, link)| link.node.has(id)) else {
            return false;
        };
        if link.live == 1 {
            self.drop_node(at);
        } else {
            self.edit(at, |node| node.remove(id));
        }
        true
    }

    /// Removes entries from the front. Returns their number.
    pub(super) fn trim(&mut self, trim: Trim) -> u64 {
        let mut removed = 0;
        while let Some((last, live)) = self.first_node_extent() {
            let (len, live) = (self.len() as u64, u64::from(live));
            if matches!(trim.kept, Kept::Latest(kept) if len <= kept)
                || (trim.limit > 0 && removed + live > trim.limit)
            {
                break;
            }
            let all = match trim.kept {
                Kept::Latest(kept) => len - live >= kept,
                Kept::From(id) => last < id,
            };
            if all {
                let allowed = if trim.limit > 0 {
                    trim.limit - removed
                } else {
                    len
                };
                match self.surplus_nodes(trim.kept, allowed) {
                    0 | 1 => self.drop_node(0),
                    nodes => self.links.remove_range(0..nodes),
                }
                removed += len - self.len() as u64;
                continue;
            }
            if !trim.whole_nodes && self.bulky_id(0).is_none() {
                removed += self.trim_front(trim.kept);
            }
            break;
        }
        removed
    }

    /// Returns the number of nodes before the one in which a trim of at most `allowed` entries ends.
    fn surplus_nodes(&self, kept: Kept, allowed: u64) -> usize {
        let node_of = |rank: u64| {
            let found = self
                .links
                .place_of(usize::try_from(rank).unwrap_or(usize::MAX));
            found.map_or(self.links.len(), |(at, ..)| at)
        };
        match kept {
            Kept::Latest(kept) => node_of(allowed.min(self.len() as u64 - kept - 1)),
            Kept::From(id) => {
                // Only the nearer bound is looked up, since the other may be in another page.
                let ranks = self.span_of(id).map_or(0..0, |it| it.ranks());
                let by_id = || match self.nodes_near(id) {
                    nodes if nodes.len() == 1 => nodes.start,
                    _ => self.find(id).map_or(0, |(at, _)| at),
                };
                match () {
                    () if allowed >= ranks.end as u64 => by_id(),
                    () if allowed < ranks.start as u64 => node_of(allowed),
                    () => by_id().min(node_of(allowed)),
                }
            }
        }
    }

    /// Returns the encoded size of all entries.
    pub(super) fn entry_bytes(&self) -> usize {
        self.links.content_bytes()
    }

    /// Returns the number of the latest entries that fit into this encoded size.
    pub(super) fn latest_within(&self, bytes: usize) -> usize {
        let excess = self.entry_bytes().saturating_sub(bytes);
        self.links.seek_content(excess).map_or(0, |(link, rest)| {
            let before = self.links.count_before(link.spot().index);
            self.len() - before - link.node.entries_covering(rest)
        })
    }

    /// Releases the memory of entries that were trimmed from the first node.
    pub(super) fn shrink_front(&mut self) {
        if self.links.first_in_memory().is_some() {
            self.close(0);
        }
    }

    /// Removes entries from the first node, which is not removed as a whole.
    fn trim_front(&mut self, kept: Kept) -> u64 {
        if let Kept::From(id) = kept
            && self.node(0).entries().next().is_none_or(|it| it.id >= id)
        {
            return 0;
        }
        let mut left = self.len() as u64;
        let gone = |id: StreamId| match kept {
            Kept::Latest(kept) => {
                let is_gone = left > kept;
                left -= u64::from(is_gone);
                is_gone
            }
            Kept::From(first) => id < first,
        };
        self.edit(0, |node| node.remove_front(gone)) as u64
    }

    /// Marks a node as held: each of its entries is pending in a group. The mark only saves work.
    pub(super) fn hold(&mut self, at: usize) {
        let (ids, live) = (self.ids_of(at..at + 1), self.node(at).live);
        self.held.add(ids, live);
    }

    /// Removes the mark of the node or page that an ID belongs to.
    pub(super) fn unhold(&mut self, id: StreamId) {
        if self.held.contains(id) {
            let ids = self.ids_of(self.nodes_near(id));
            self.held.remove(ids);
        }
    }

    /// Removes all marks.
    pub(super) fn unhold_all(&mut self) {
        self.held = HeldRanges::default();
    }

    /// Returns the node behind those from `at` on that are held, have at most `max_live` entries, and
    /// end before `bound`. They are not read. The last node is never passed.
    pub(super) fn pass_held(&self, at: usize, max_live: usize, bound: StreamId) -> usize {
        let behind = self.node_id(at).and_then(|first| {
            Some(self.held.pass(first, max_live).min(bound)).filter(|id| *id > first)
        });
        behind.and_then(|id| self.find(id)).map_or(at, |it| it.0)
    }

    /// Releases the pages that lookups have read, if they are many.
    pub(super) fn limit_loans(&mut self) {
        self.links.limit_loans();
    }

    /// Whether the entry exists. Takes no loan.
    pub(super) fn has(&self, id: StreamId) -> bool {
        if self.links.is_paged() {
            return self.visit_entry(id, &mut |_| {});
        }
        self.find(id).is_some_and(|(_, link)| link.node.has(id))
    }

    /// Returns the number of entries up to an ID.
    pub(super) fn len_up_to(&self, id: StreamId, is_included: bool) -> usize {
        if self.links.is_paged()
            && let Some(len) = self.len_up_to_bulky(id, is_included)
        {
            return len;
        }
        self.find(id).map_or(0, |(at, link)| {
            let entries = link.node.entries();
            let earlier = entries.take_while(|it| it.id < id || is_included && it.id == id);
            self.links.count_before(at) + earlier.count()
        })
    }

    /// Returns the ID of the first entry.
    pub(super) fn first_id(&self) -> Option<StreamId> {
        if let Some(id) = self.links.bulky_page_of_rank(0).and_then(only_id) {
            return Some(id);
        }
        let node = &self.links.seek(0)?.0.lend().node;
        node.entries().next().map(|entry| entry.id)
    }

    /// Returns the ID of the last entry.
    pub(super) fn last_id(&self) -> Option<StreamId> {
        let rank = self.len().checked_sub(1)?;
        if let Some(id) = self.links.bulky_page_of_rank(rank).and_then(only_id) {
            return Some(id);
        }
        let node = &self.links.seek(rank)?.0.lend().node;
        if node.deleted == 0 || node.has(node.last) {
            return Some(node.last);
        }
        node.entries().last().map(|entry| entry.id)
    }

    /// Returns the entries from `start` to `end`, both included.
    pub(super) fn range(
        &self,
        start: StreamId,
        end: StreamId,
    ) -> impl Iterator<Item = StreamEntry<'_>> {
        self.links_from(self.find(start).map_or(0, |(at, _)| at))
            .flat_map(|link| link.node.entries())
            .skip_while(move |entry| entry.id < start)
            .take_while(move |entry| entry.id <= end)
    }

    /// Calls `visit` with entries until it returns false. Holds one page at a time.
    pub(super) fn visit_entries(
        &self,
        range: EntryRange,
        mut visit: impl FnMut(StreamEntry<'_>) -> bool,
    ) {
        let EntryRange {
            start,
            end,
            is_reversed,
        } = range;
        self.links
            .visit(self.nodes_with(range), is_reversed, &mut |_, link| {
                if link.node.last < start || link.first > end {
                    return true;
                }
                let entries = link.node.entries().skip_while(|it| it.id < start);
                let mut entries = entries.take_while(|it| it.id <= end);
                match is_reversed {
                    // Entries can only be read forwards, but a node has few.
                    true => Vec::from_iter(entries).into_iter().rev().all(&mut visit),
                    false => entries.all(&mut visit),
                }
            });
    }

    /// Calls `visit` with an entry; false if it does not exist.
    pub(super) fn visit_entry(&self, id: StreamId, visit: &mut dyn FnMut(StreamEntry<'_>)) -> bool {
        !self
            .links
            .visit(self.nodes_near(id), false, &mut |_, link| {
                if (link.first..=link.node.last).contains(&id)
                    && let Some(entry) = link.node.entries().find(|it| it.id == id)
                {
                    visit(entry);
                    return false;
                }
                true
            })
    }

    /// Returns nodes that have all entries of a range. Reads no page.
    pub(super) fn nodes_with(&self, range: EntryRange) -> Range<usize> {
        let start = self.nodes_near(range.start).start;
        let is_passed = self.bulky_id(start).is_some_and(|id| id < range.start);
        start + usize::from(is_passed)..self.nodes_near(range.end).end
    }

    /// Returns the span that an ID belongs to, or else the first.
    pub(super) fn span_of(&self, id: StreamId) -> Option<Span<'_, NodeLink>> {
        self.links.span_of_key(|first| *first <= id)
    }

    /// Returns the first ID of a node. Reads no page for the first node in it.
    pub(super) fn node_id(&self, at: usize) -> Option<StreamId> {
        match self.links.span_at(at)? {
            span if span.indexes().start == at => Some(*span.key),
            _ => self.links.get(at).map(|link| link.first),
        }
    }

    /// Returns the node that an ID belongs to, or else the first. In a page, it may be any.
    fn nodes_near(&self, id: StreamId) -> Range<usize> {
        if self.links.is_paged()
            && let Some(span) = self.span_of(id).filter(|it| it.page.is_some())
        {
            return span.indexes();
        }
        let at = self.find(id).map_or(0, |(at, _)| at);
        at..self.links.len().min(at + 1)
    }

    /// Returns the IDs for which [`Log::nodes_near`] finds these nodes.
    fn ids_of(&self, nodes: Range<usize>) -> Range<StreamId> {
        let start = self.node_id(nodes.start).filter(|_| nodes.start > 0);
        start.unwrap_or(StreamId::MIN)..self.node_id(nodes.end).unwrap_or(StreamId::MAX)
    }

    /// Panics if an invariant of the type does not hold.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        self.links.check_invariants();
        let mut before = StreamId::MIN;
        for link in self.links_from(0) {
            assert_eq!(link.live, link.node.live);
            assert!(before < link.first && link.first == link.node.first);
            before = link.node.last;
            let count = link.node.entries().count();
            assert_eq!(count, link.node.live as usize);
        }
    }

    /// Returns the node that an ID belongs to: the last one whose first ID is not higher.
    pub(super) fn find(&self, id: StreamId) -> Option<(usize, &NodeLink)> {
        let link = self.links.search(|first| *first <= id)?;
        (link.first <= id).then(|| (link.spot().index, link.lend()))
    }

    fn links_from(&self, at: usize) -> impl Iterator<Item = &NodeLink> {
        self.links.range(at..self.links.len()).map(ItemRef::lend)
    }

    fn drop_node(&mut self, at: usize) {
        self.links.discard(at);
    }

    fn close(&mut self, at: usize) {
        if !self.node(at).is_closed() {
            self.edit(at, StreamNode::close);
        }
    }

    /// Changes a node, copying it if it is shared.
    fn edit<R>(&mut self, at: usize, change: impl FnOnce(&mut StreamNode) -> R) -> R {
        self.links.edit(at, |link| {
            let node = Shared::make_mut(&mut link.node);
            let result = change(node);
            link.live = node.live;
            result
        })
    }

    /// Moves the node with this number; returns whether there are more.
    pub(super) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        if piece < self.links.len()
            && let Some(link) = self.links.unshared_mut(piece)
            && let Some(node) = Shared::get_mut(&mut link.node)
        {
            node.defragment(mover);
        }
        piece + 1 < self.links.len()
    }
}

/// A position among the nodes and its end, for comparing two versions of a log.
struct NodeCursor<'a>(&'a Log, &'a mut usize, usize);

impl<'a> DiffCursor for NodeCursor<'a> {
    type Item = &'a StreamNode;

    fn item(&mut self) -> Option<Self::Item> {
        let (log, at) = (self.0, *self.1);
        (at < self.2).then(|| log.node(at))
    }

    fn advance(&mut self) {
        *self.1 += 1;
    }

    fn order(one: Self::Item, other: Self::Item) -> Ordering {
        one.first.cmp(&other.first)
    }
}
