//! The latest removals from a large collection.
//!
//! Contexts show at once which versions another copy lacks, but not which removals. Without this
//! log, each comparison of two copies would have to list all that was ever removed.

use std::collections::{BTreeMap, VecDeque};

use crate::config::NodeId;
use crate::context::{Context, Span};

/// A log has at most an entry for so many versions, plus `MIN_ENTRIES`. A peer that is further
/// behind needs a pass over all versions, which then costs a constant for each removal.
const VERSIONS_PER_ENTRY: usize = 8;
const MIN_ENTRIES: usize = 16;

/// A place in a [`RemovalLog`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemovalPosition {
    pub log: u64,
    pub position: u64,
}

/// Invariant: `spans` has every dot that the copy has learned to be removed since `start`. The log
/// is only in memory, and ends if the copy discards anything.
pub(crate) struct RemovalLog {
    /// Never used for another log of the node.
    id: u64,
    start: u64,
    spans: VecDeque<Span>,
    /// For each peer, the place in its log up to which this copy has all of its removals.
    merged: BTreeMap<NodeId, RemovalPosition>,
}

impl RemovalLog {
    pub(super) fn new(id: u64) -> Self {
        Self {
            id,
            start: 0,
            spans: VecDeque::new(),
            merged: BTreeMap::new(),
        }
    }

    pub(crate) fn end(&self) -> RemovalPosition {
        RemovalPosition {
            log: self.id,
            position: self.start + self.spans.len() as u64,
        }
    }

    pub(crate) fn merged(&self, peer: NodeId) -> Option<RemovalPosition> {
        self.merged.get(&peer).copied()
    }

    pub(crate) fn set_merged(&mut self, peer: NodeId, mark: RemovalPosition) {
        let known = self.merged.entry(peer).or_insert(mark);
        if known.log != mark.log || known.position < mark.position {
            *known = mark;
        }
    }

    /// `versions` is the size of the collection.
    pub(super) fn push(&mut self, span: Span, versions: usize) {
        self.spans.push_back(span);
        while self.spans.len() > MIN_ENTRIES + versions / VERSIONS_PER_ENTRY {
            self.spans.pop_front();
            self.start += 1;
        }
    }

    /// The dots behind a mark; `None` if the log does not reach back to it.
    pub(super) fn since(&self, mark: RemovalPosition) -> Option<Context> {
        let is_here =
            mark.log == self.id && (self.start..=self.end().position).contains(&mark.position);
        let skipped = is_here.then(|| (mark.position - self.start) as usize)?;
        Some(Context::of(self.spans.range(skipped..).copied().collect()))
    }
}
