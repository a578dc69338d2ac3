//! Giving a hot set the paged form, while commands go on changing it.

use std::io;
use std::sync::Arc;

use bailiwick_tree::{PageStore, PagedTree};

use super::SortedSet;
use super::hot::HotSet;
use super::large::Large;
use super::paged::{PagedSet, put_scored};
use crate::patch::{DiffProgress, PatchWriter};

/// A tree that is being built goes to disk whenever it has this much in memory.
const BATCH_BYTES: usize = 512 << 10;

/// The most work of finding one change, as a [`PatchWriter`] counts it.
const WORK_PER_CHANGE: usize = 16 << 10;

/// A version of a hot sorted set, and the same members in the form that can have pages.
pub struct SortedSetConversion {
    source: HotSet,
    paged: PagedSet,
}

impl SortedSet {
    /// Whether it is large, but can have pages only after a [`SortedSetConversion`].
    #[must_use]
    pub fn needs_conversion(&self) -> bool {
        self.hot().is_some()
    }
}

impl SortedSetConversion {
    /// Writes the present version of a set to pages. Blocks.
    ///
    /// # Errors
    /// The store fails, or the set needs no conversion.
    pub fn start(set: &SortedSet, store: &Arc<dyn PageStore>) -> io::Result<Self> {
        let source = set.hot().ok_or(io::ErrorKind::InvalidInput)?.clone();
        let paged = convert(&source, store)?;
        Ok(Self { source, paged })
    }

    /// Advances to a later version. Blocks for up to three pages for each changed member. Returns
    /// false, and stays as it is, if there are too many of these or `live` needs no conversion.
    pub fn catch_up(&mut self, live: &SortedSet, max_changes: usize) -> bool {
        let Some(live) = live.hot() else {
            return false;
        };
        let work = max_changes
            .saturating_add(1)
            .saturating_mul(WORK_PER_CHANGE);
        let (mut budget, mut progress) = (PatchWriter::new(work), DiffProgress::default());
        let mut changes = Vec::new();
        let has_all = live.diff(
            &self.source,
            &mut progress,
            &mut budget,
            |member, score, budget| {
                changes.push((member, score));
                if changes.len() > max_changes {
                    budget.charge(usize::MAX);
                }
            },
        );
        if has_all {
            for (member, score) in changes {
                self.paged.change(member, self.source.score(member), score);
            }
            self.source = live.clone();
        }
        has_all
    }

    /// Returns the version that it has reached, in the paged form. Constant time.
    #[must_use]
    pub fn converted(&self) -> SortedSet {
        SortedSet::of_large(Large::Paged(Box::new(self.paged.clone())))
    }
}

/// Fills each tree in its own order, so that every page is written once.
pub(super) fn convert(hot: &HotSet, store: &Arc<dyn PageStore>) -> io::Result<PagedSet> {
    let (mut paged, mut batch) = (PagedSet::new(hot.index().seed()), Vec::new());
    for (rank, member) in hot.walk(0, hot.len(), false).enumerate() {
        put_scored(&mut batch, member);
        if batch.len() >= BATCH_BYTES || rank + 1 == hot.len() {
            paged.scores.append(&batch);
            paged.scores.leaves.spill(usize::MAX, store)?;
            batch.clear();
        }
    }
    while paged.members.len() < hot.len() {
        let full_bytes = paged.members.heap_bytes() + BATCH_BYTES;
        hot.index().visit(paged.members.len(), &mut |member| {
            paged.index(member);
            paged.members.heap_bytes() < full_bytes
        });
        paged.members.tree_mut().spill(usize::MAX, store)?;
    }
    Ok(paged)
}
