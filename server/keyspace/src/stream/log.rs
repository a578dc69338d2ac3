//! The entries of a stream: a tree of nodes.
//!
//! Nodes are shared between clones of a stream and copied when one of the owners changes them. So
//! writing to a stream that a checkpoint holds copies only that node and the path to it.

use std::cmp::Ordering;
use std::mem::size_of;

use bailiwick_tree::{CountedTree, Item, ItemRef, Shared};

use super::id::StreamId;
use super::node::{Pairs, StreamEntry, StreamNode};
use crate::defrag::Mover;
use crate::layout::Thresholds;
use crate::patch::{self, DiffCursor, DiffProgress, PatchWriter};

/// The mark of a node that is not held.
const UNMARKED: u32 = u32::MAX;

/// A node with its first ID and its length, so that a search does not access the node's memory.
#[derive(Clone)]
struct NodeLink {
    first: StreamId,
    live: u32,
    /// The mark of the log if each of the node's entries is known to be pending in a group.
    mark: u32,
    node: Shared<StreamNode>,
}

impl NodeLink {
    fn new(node: StreamNode) -> Self {
        Self {
            first: node.first,
            live: node.live,
            mark: UNMARKED,
            node: Shared::new(node),
        }
    }
}

impl Item for NodeLink {
    type Key = StreamId;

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
    links: CountedTree<NodeLink>,
    /// Raising it voids all marks. No node is held once it has reached [`UNMARKED`].
    mark: u32,
    /// False if no node is marked as held.
    has_held: bool,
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
        self.links.heap_bytes()
    }

    /// Adds an entry, whose ID must be higher than all others.
    pub(super) fn append(&mut self, id: StreamId, pairs: Pairs<'_>, thresholds: &Thresholds) {
        let bytes = pairs.iter().map(|(name, value)| name.len() + value.len());
        let bytes: usize = bytes.sum();
        self.forget_deleted(id);
        if let Some(link) = self.links.last() {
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
        while let Some(link) = self.links.last()
            && link.node.last >= id
        {
            let last = self.links.len() - 1;
            match link.node.entries().last() {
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

    /// Continues a [`patch::merge`] of the nodes that two versions do not share.
    pub(super) fn compare(
        &self,
        old: &Self,
        at: &mut DiffProgress,
        out: &mut PatchWriter,
        mut compare: impl FnMut(Option<&StreamNode>, Option<&StreamNode>, &mut PatchWriter),
    ) -> bool {
        let gaps = || self.links.gaps(&old.links);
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
        while let Some(link) = self.links.first() {
            let (len, live) = (self.len() as u64, u64::from(link.live));
            if matches!(trim.kept, Kept::Latest(kept) if len <= kept)
                || (trim.limit > 0 && removed + live > trim.limit)
            {
                break;
            }
            let all = match trim.kept {
                Kept::Latest(kept) => len - live >= kept,
                Kept::From(id) => link.node.last < id,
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
            if !trim.whole_nodes {
                removed += self.trim_front(trim.kept);
            }
            break;
        }
        removed
    }

    /// Returns the number of nodes before the one in which a trim of at most `allowed` entries ends.
    fn surplus_nodes(&self, kept: Kept, allowed: u64) -> usize {
        let node_of = |rank: u64| {
            let found = self.links.seek(usize::try_from(rank).unwrap_or(usize::MAX));
            found.map_or(self.links.len(), |(link, _)| link.spot().index)
        };
        match kept {
            Kept::Latest(kept) => node_of(allowed.min(self.len() as u64 - kept - 1)),
            Kept::From(id) => self.find(id).map_or(0, |(at, _)| at.min(node_of(allowed))),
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
        if !self.links.is_empty() {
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
        let mark = self.mark;
        self.links.edit(at, |link| link.mark = mark);
        self.has_held = true;
    }

    /// Whether a node may be marked as held.
    pub(super) fn has_held(&self) -> bool {
        self.has_held
    }

    /// Removes the mark of the node that an ID belongs to.
    pub(super) fn unhold(&mut self, id: StreamId) {
        if let Some((at, link)) = self.find(id)
            && self.is_held(link)
        {
            self.links.edit(at, |link| link.mark = UNMARKED);
        }
    }

    /// Removes all marks.
    pub(super) fn unhold_all(&mut self) {
        if std::mem::take(&mut self.has_held) {
            self.mark = self.mark.saturating_add(1);
        }
    }

    /// Returns the number of held nodes from `at` on that `may_pass` accepts, without reading
    /// them. It gets the number of a node's entries, and an ID that is higher than theirs.
    pub(super) fn held_from(&self, at: usize, may_pass: impl Fn(usize, StreamId) -> bool) -> usize {
        let mut links = self.links_from(at);
        let Some(mut link) = links.next() else {
            return 0;
        };
        let passed = links.take_while(|&next| {
            let before = std::mem::replace(&mut link, next);
            self.is_held(before) && may_pass(before.live as usize, next.first)
        });
        passed.count()
    }

    fn is_held(&self, link: &NodeLink) -> bool {
        link.mark == self.mark && link.mark != UNMARKED && link.live > 0
    }

    /// Whether the entry exists.
    pub(super) fn has(&self, id: StreamId) -> bool {
        self.find(id).is_some_and(|(_, link)| link.node.has(id))
    }

    /// Returns the ID of the first entry.
    pub(super) fn first_id(&self) -> Option<StreamId> {
        let node = &self.links.seek(0)?.0.lend().node;
        node.entries().next().map(|entry| entry.id)
    }

    /// Returns the ID of the last entry.
    pub(super) fn last_id(&self) -> Option<StreamId> {
        let node = &self.links.seek(self.len().checked_sub(1)?)?.0.lend().node;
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

    /// Returns the entries from `end` back to `start`, both included.
    pub(super) fn range_back(
        &self,
        start: StreamId,
        end: StreamId,
    ) -> impl Iterator<Item = StreamEntry<'_>> {
        let to = self.find(end).map_or(0, |(at, _)| at + 1);
        let nodes = self.links.range(0..to).rev().map(ItemRef::lend);
        nodes
            .flat_map(|link| {
                // Entries can only be read forwards, but a node has few.
                let entries: Vec<_> = link.node.entries().collect();
                entries.into_iter().rev()
            })
            .skip_while(move |entry| entry.id > end)
            .take_while(move |entry| entry.id >= start)
    }

    /// Returns the first IDs of all nodes.
    pub(super) fn node_ids(&self) -> impl Iterator<Item = StreamId> {
        self.links_from(0).map(|link| link.first)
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
    fn find(&self, id: StreamId) -> Option<(usize, &NodeLink)> {
        let link = self.links.search(|first| *first <= id)?;
        (link.first <= id).then(|| (link.spot().index, link.lend()))
    }

    fn links_from(&self, at: usize) -> impl Iterator<Item = &NodeLink> {
        self.links.range(at..self.links.len()).map(ItemRef::lend)
    }

    fn drop_node(&mut self, at: usize) {
        self.links.remove(at);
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
            (link.live, link.mark) = (node.live, UNMARKED);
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
