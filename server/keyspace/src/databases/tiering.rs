//! The walk over all segments by which values move to disk and back.

use std::sync::Arc;

use super::Keyspace;
use crate::{ColdKeys, ColdValue, Entry, Segment, Table};

/// A place in the walk. It may be out of date: then a segment is skipped or seen twice.
#[derive(Clone, Copy, Debug, Default)]
pub struct SegmentCursor {
    partition: usize,
    database: usize,
    segment: usize,
}

/// Where the value of an entry goes.
pub enum TierMove {
    /// It stays only in this copy on disk.
    Spill(Arc<ColdValue>),
    /// The entry is a stub that a lookup has made, and is dropped.
    Forget,
    /// The entry is a stub, and what it has read becomes resident, beside the copy on disk.
    Warm,
    /// The key leaves the disk. If it is cold, the entry is a stub that has read it.
    Recall,
}

impl Keyspace {
    /// Returns the next segment; `None` after the last, and then the walk begins again.
    pub fn next_segment(&self, cursor: &mut SegmentCursor) -> Option<&Segment> {
        while let Some(partition) = self.partitions.get(cursor.partition) {
            match partition
                .tables
                .get(cursor.database)
                .map(|it| it.nth_segment(cursor.segment))
            {
                Some(Some(segment)) => {
                    cursor.segment += 1;
                    return Some(segment);
                }
                Some(None) => (cursor.database, cursor.segment) = (cursor.database + 1, 0),
                None => {
                    *cursor = SegmentCursor {
                        partition: cursor.partition + 1,
                        ..SegmentCursor::default()
                    }
                }
            }
        }
        *cursor = SegmentCursor::default();
        None
    }

    /// Moves the value of an entry that the walk has found at a place, unless the key has changed since.
    pub fn move_value(&mut self, at: SegmentCursor, entry: &Entry, to: &TierMove) {
        if self
            .partitions
            .get(at.partition)
            .is_none_or(|it| it.tables.len() <= at.database)
        {
            return;
        }
        let key = entry.key();
        let change = |table: &mut Table| match to {
            TierMove::Spill(value) => table.make_cold(entry, value),
            TierMove::Forget => table.drop_lent(key),
            TierMove::Warm => table.make_resident(entry, true),
            TierMove::Recall if entry.cold_value().is_some() => table.make_resident(entry, false),
            TierMove::Recall => {
                if table.get(key).is_some_and(|it| it.is_clone_of(entry)) {
                    table.unpack(table.hash(key), key);
                }
            }
        };
        self.change_key(at.partition, at.database, key, change);
    }

    /// Restores the cold keys of a segment from a checkpoint, into a staged partition if one is named.
    /// `None` if there is no table for them.
    #[must_use]
    pub fn restore_cold(
        &mut self,
        staged: Option<&[u8]>,
        database: usize,
        depth: u8,
        keys: ColdKeys,
    ) -> Option<()> {
        let first = keys
            .stubs()
            .next()
            .filter(|_| database < self.databases_with_shadows())?;
        let slot = match staged {
            Some(prefix) => *self.staged.get(prefix)? as usize,
            None => self.slot(first.key())?,
        };
        self.add_tables(slot, database);
        self.change_table(slot, database, |it| {
            it.restore_cold(first.key(), depth, keys)
        });
        self.rebook(slot);
        Some(())
    }
}
