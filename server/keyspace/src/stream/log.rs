//! The entries of a stream: a deque of nodes.
//!
//! Nodes are shared between clones of a stream and copied when one of the owners changes them. So
//! writing to a stream that a checkpoint holds costs one copy of the deque, with a few bytes for
//! each hundred entries, and one of the node that changes.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::mem::size_of;
use std::sync::Arc;

use super::id::StreamId;
use super::node::{Pairs, StreamEntry, StreamNode};
use crate::defrag::Mover;
use crate::layout::Thresholds;
use crate::patch::DiffCursor;

/// A node with its first ID, so that a search does not access the node's memory.
#[derive(Clone)]
struct NodeLink {
    first: StreamId,
    /// Number of the node's entries if each is known to be pending in a group, otherwise 0.
    held: u32,
    node: Arc<StreamNode>,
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

/// A deque of nodes.
///
/// Invariants: IDs are ascending from node to node; `len` and the sizes are sums over all nodes.
/// A node may have no remaining entries: like Redis, we keep it until the next trim or deletion
/// reaches it.
#[derive(Clone, Default)]
pub(super) struct Log {
    links: VecDeque<NodeLink>,
    len: usize,
    node_bytes: usize,
    entry_bytes: usize,
    /// False if no node is marked as held.
    has_held: bool,
}

impl Log {
    /// Number of entries.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Number of nodes.
    pub(super) fn node_count(&self) -> usize {
        self.links.len()
    }

    /// Returns a node, which must exist.
    pub(super) fn node(&self, at: usize) -> &StreamNode {
        &self.links[at].node
    }

    /// Returns the heap memory used in bytes. Constant time.
    pub(super) fn heap_bytes(&self) -> usize {
        self.links.capacity() * size_of::<NodeLink>() + self.node_bytes
    }

    /// Adds an entry, whose ID must be higher than all others.
    pub(super) fn append(&mut self, id: StreamId, pairs: Pairs<'_>, thresholds: &Thresholds) {
        let bytes = pairs.iter().map(|(name, value)| name.len() + value.len());
        let bytes: usize = bytes.sum();
        self.forget_deleted(id);
        match self
            .links
            .back()
            .map(|link| link.node.has_room(bytes, thresholds))
        {
            Some(true) => {
                let last = self.links.len() - 1;
                self.edit(last, |node| node.append(id, pairs));
            }
            full => {
                if full.is_some() {
                    let last = self.links.len() - 1;
                    self.edit(last, StreamNode::close);
                }
                self.push(StreamNode::new(id, pairs));
                return;
            }
        }
        self.len += 1;
    }

    /// Keeps IDs ascending from node to node if entries with `id` or higher ones were deleted and
    /// XSETID then set the last ID back before them.
    fn forget_deleted(&mut self, id: StreamId) {
        while let Some(link) = self.links.back()
            && link.node.last >= id
        {
            let last = self.links.len() - 1;
            match self.links[last].node.entries().last() {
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
        self.insert(self.links.len(), node);
    }

    fn insert(&mut self, at: usize, node: StreamNode) {
        self.len += node.live as usize;
        self.node_bytes += bytes_of(&node);
        self.entry_bytes += node.entry_bytes();
        let link = NodeLink {
            first: node.first,
            held: 0,
            node: Arc::new(node),
        };
        self.links.insert(at, link);
    }

    /// Adds a node, or replaces the one with the same first ID, and returns it. Does nothing if it
    /// would overlap another one.
    pub(super) fn put_node(&mut self, node: StreamNode) -> Option<&StreamNode> {
        let at = self.links.partition_point(|link| link.first < node.first);
        let replaces = self.links.get(at).is_some_and(|it| it.first == node.first);
        let next = self.links.get(at + usize::from(replaces));
        if at > 0 && self.node(at - 1).last >= node.first
            || next.is_some_and(|next| next.first <= node.last)
        {
            return None;
        }
        if replaces {
            self.len = self.len - self.node(at).live as usize + node.live as usize;
            self.edit(at, |held| *held = node);
        } else {
            self.insert(at, node);
        }
        Some(self.node(at))
    }

    /// Removes the node with this first ID; false if there is none.
    pub(super) fn remove_node(&mut self, first: StreamId) -> bool {
        let at = self.find(first).filter(|&at| self.links[at].first == first);
        at.map(|at| self.drop_node(at)).is_some()
    }

    /// Returns a cursor at the node with this number.
    pub(super) fn cursor<'a>(&'a self, at: &'a mut usize) -> NodeCursor<'a> {
        NodeCursor(self, at)
    }

    /// Removes an entry; false if it does not exist.
    pub(super) fn remove(&mut self, id: StreamId) -> bool {
        let Some(at) = self.find(id) else {
            return false;
        };
        if !self.links[at].node.has(id) {
            return false;
        }
        if self.links[at].node.live == 1 {
            self.drop_node(at);
        } else {
            self.edit(at, |node| node.remove(id));
            self.len -= 1;
        }
        true
    }

    /// Removes entries from the front. Returns their number.
    pub(super) fn trim(&mut self, trim: Trim) -> u64 {
        let mut removed = 0;
        while let Some(link) = self.links.front() {
            let (len, live) = (self.len as u64, u64::from(link.node.live));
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
                self.drop_node(0);
                removed += live;
                continue;
            }
            if !trim.whole_nodes {
                removed += self.trim_front(trim.kept);
            }
            break;
        }
        removed
    }

    /// Returns the encoded size of all entries.
    pub(super) fn entry_bytes(&self) -> usize {
        self.entry_bytes
    }

    /// Returns the number of the latest entries that fit into this encoded size.
    pub(super) fn latest_within(&self, bytes: usize) -> usize {
        let (mut excess, mut kept) = (self.entry_bytes.saturating_sub(bytes), self.len);
        for NodeLink { node, .. } in &self.links {
            if excess < node.entry_bytes() {
                return kept - node.entries_covering(excess);
            }
            excess -= node.entry_bytes();
            kept -= node.live as usize;
        }
        kept
    }

    /// Releases the memory of entries that were trimmed from the first node.
    pub(super) fn shrink_front(&mut self) {
        if !self.links.is_empty() {
            self.edit(0, StreamNode::close);
        }
    }

    /// Removes entries from the first node, which is not removed as a whole.
    fn trim_front(&mut self, kept: Kept) -> u64 {
        let mut left = self.len as u64;
        let gone = |id: StreamId| match kept {
            Kept::Latest(kept) => {
                let is_gone = left > kept;
                left -= u64::from(is_gone);
                is_gone
            }
            Kept::From(first) => id < first,
        };
        let removed = self.edit(0, |node| node.remove_front(gone));
        self.len -= removed;
        removed as u64
    }

    /// Marks a node as held: each of its entries is pending in a group. The mark only saves work.
    pub(super) fn hold(&mut self, at: usize) {
        let link = &mut self.links[at];
        link.held = link.node.live;
        self.has_held = true;
    }

    /// Whether a node may be marked as held.
    pub(super) fn has_held(&self) -> bool {
        self.has_held
    }

    /// Removes the mark of the node that an ID belongs to.
    pub(super) fn unhold(&mut self, id: StreamId) {
        if let Some(at) = self.find(id) {
            self.links[at].held = 0;
        }
    }

    /// Removes all marks.
    pub(super) fn unhold_all(&mut self) {
        if std::mem::take(&mut self.has_held) {
            self.links.iter_mut().for_each(|link| link.held = 0);
        }
    }

    /// Returns the number of held nodes from `at` on that `may_pass` accepts, without reading
    /// them. It gets the number of a node's entries, and an ID that is higher than theirs.
    pub(super) fn held_from(&self, at: usize, may_pass: impl Fn(usize, StreamId) -> bool) -> usize {
        let links = self.links.range(at..);
        let pairs = links.clone().zip(links.skip(1));
        pairs
            .take_while(|(link, next)| link.held > 0 && may_pass(link.held as usize, next.first))
            .count()
    }

    /// Whether the entry exists.
    pub(super) fn has(&self, id: StreamId) -> bool {
        self.find(id).is_some_and(|at| self.node(at).has(id))
    }

    /// Returns the ID of the first entry.
    pub(super) fn first_id(&self) -> Option<StreamId> {
        let mut nodes = self.links.iter().map(|link| &link.node);
        let node = nodes.find(|node| node.live > 0)?;
        node.entries().next().map(|entry| entry.id)
    }

    /// Returns the ID of the last entry.
    pub(super) fn last_id(&self) -> Option<StreamId> {
        let mut nodes = self.links.iter().rev().map(|link| &link.node);
        let node = nodes.find(|node| node.live > 0)?;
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
        let from = self.find(start).unwrap_or(0);
        let nodes = self.links.range(from.min(self.links.len())..);
        nodes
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
        let to = self.find(end).map_or(0, |at| at + 1);
        let nodes = self.links.range(..to).rev();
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
        self.links.iter().map(|link| link.first)
    }

    /// Panics if an invariant of the type does not hold.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        let nodes = || self.links.iter().map(|link| &*link.node);
        assert_eq!(
            self.len,
            nodes().map(|node| node.live as usize).sum::<usize>()
        );
        assert_eq!(self.node_bytes, nodes().map(bytes_of).sum::<usize>());
        assert_eq!(
            self.entry_bytes,
            nodes().map(StreamNode::entry_bytes).sum::<usize>()
        );
        let mut before = StreamId::MIN;
        for link in &self.links {
            assert!(before < link.first && link.first == link.node.first);
            before = link.node.last;
            let count = link.node.entries().count();
            assert_eq!(count, link.node.live as usize);
        }
    }

    /// Returns the node that an ID belongs to: the last one whose first ID is not higher.
    fn find(&self, id: StreamId) -> Option<usize> {
        let behind = self.links.partition_point(|link| link.first <= id);
        behind.checked_sub(1)
    }

    fn drop_node(&mut self, at: usize) {
        let link = self.links.remove(at).expect("callers name a node");
        self.len -= link.node.live as usize;
        self.node_bytes -= bytes_of(&link.node);
        self.entry_bytes -= link.node.entry_bytes();
        if self.links.len() * 4 < self.links.capacity() {
            self.links.shrink_to(self.links.len() * 2);
        }
    }

    /// Changes a node, copying it if it is shared.
    fn edit<R>(&mut self, at: usize, change: impl FnOnce(&mut StreamNode) -> R) -> R {
        let NodeLink { node, held, .. } = &mut self.links[at];
        *held = 0;
        let before = bytes_of(node);
        let node = Arc::make_mut(node);
        self.entry_bytes -= node.entry_bytes();
        let result = change(node);
        self.entry_bytes += node.entry_bytes();
        self.node_bytes = self.node_bytes - before + bytes_of(node);
        result
    }

    /// Moves the node with this number; returns whether there are more.
    pub(super) fn defragment(&mut self, piece: usize, mover: &mut Mover<'_>) -> bool {
        let link = self.links.get_mut(piece);
        if let Some(node) = link.and_then(|link| Arc::get_mut(&mut link.node)) {
            node.defragment(mover);
        }
        piece + 1 < self.links.len()
    }
}

/// A position among the nodes, for comparing two versions of a log.
pub(super) struct NodeCursor<'a>(&'a Log, &'a mut usize);

impl<'a> DiffCursor for NodeCursor<'a> {
    type Item = (StreamId, &'a StreamNode);

    fn item(&mut self) -> Option<Self::Item> {
        let link = self.0.links.get(*self.1)?;
        Some((link.first, &link.node))
    }

    fn advance(&mut self) {
        *self.1 += 1;
    }

    fn pass_shared(&mut self, other: &mut Self) -> bool {
        let is_shared = std::ptr::eq(self.0.node(*self.1), other.0.node(*other.1));
        if is_shared {
            self.advance();
            other.advance();
        }
        is_shared
    }

    fn order(one: Self::Item, other: Self::Item) -> Ordering {
        one.0.cmp(&other.0)
    }
}

/// Returns the memory used by a node in bytes, including the two counters that precede it.
fn bytes_of(node: &StreamNode) -> usize {
    2 * size_of::<usize>() + size_of::<StreamNode>() + node.heap_bytes()
}
