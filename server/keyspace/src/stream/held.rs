//! [`HeldRanges`]: the parts of a stream in which every entry is known to be pending in a group.
//!
//! They are kept apart from the nodes, so that they can be used and changed while those are on disk.

use std::ops::Range;

use super::id::StreamId;
use super::id_map::IdMap;
use super::part::{StreamPart, part_of_fields};

/// Disjoint ranges of IDs, by their exclusive ends.
#[derive(Clone, Default)]
pub(super) struct HeldRanges(IdMap<HeldRange>);

#[derive(Clone, Copy)]
struct HeldRange {
    start: StreamId,
    /// No node within it has more entries.
    max_live: u32,
}

part_of_fields!(HeldRange: start, max_live);

impl HeldRanges {
    pub(super) fn is_empty(&self) -> bool {
        self.0.len() == 0
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    pub(super) fn contains(&self, id: StreamId) -> bool {
        self.next_from(id).is_some_and(|(_, it)| it.start <= id)
    }

    /// Adds the IDs of a node with `live` entries. A range takes up no longer nodes than its first,
    /// so a trim that cannot pass it ends at once.
    pub(super) fn add(&mut self, ids: Range<StreamId>, live: u32) {
        self.remove(ids.clone());
        let mut range = HeldRange {
            start: ids.start,
            max_live: live,
        };
        if let Some(before) = self.0.get(ids.start).filter(|it| it.max_live >= live) {
            self.0.remove(ids.start);
            range = before;
        }
        let end = match self.next_from(ids.end) {
            Some((end, next)) if next.start == ids.end && next.max_live <= range.max_live => end,
            _ => ids.end,
        };
        self.0.insert(end, range);
    }

    pub(super) fn remove(&mut self, ids: Range<StreamId>) {
        while let Some((end, mut range)) = self.next_from(ids.start)
            && range.start < ids.end
        {
            if range.start < ids.start {
                self.0.insert(ids.start, range);
            }
            if ids.end < end {
                range.start = ids.end;
                self.0.insert(end, range);
            } else {
                self.0.remove(end);
            }
        }
    }

    /// Returns the ID behind the held nodes from `id` on that have at most `max_live` entries.
    pub(super) fn pass(&self, mut id: StreamId, max_live: usize) -> StreamId {
        while let Some((end, range)) = self.next_from(id)
            && range.start <= id
            && range.max_live as usize <= max_live
        {
            id = end;
        }
        id
    }

    /// Returns the first range with this ID or a higher one.
    fn next_from(&self, id: StreamId) -> Option<(StreamId, HeldRange)> {
        self.0.range(id.next()?).next()
    }
}
