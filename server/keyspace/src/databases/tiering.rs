//! The walk over all segments by which values move to disk and back.

use std::sync::Arc;

use super::Keyspace;
use crate::{ColdKeys, ColdValue, Entry, Object, Segment, Table};

/// A place in the walk. It may be out of date: then a segment is skipped or seen twice.
#[derive(Clone, Copy, Debug, Default)]
pub struct SegmentCursor {
    partition: usize,
    database: usize,
    segment: usize,
}

impl SegmentCursor {
    /// Whether both are in one table.
    #[must_use]
    pub fn is_same_table(self, other: Self) -> bool {
        (self.partition, self.database) == (other.partition, other.database)
    }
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
        if self.table_at(at).is_none() {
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

    /// Returns a key of the table at a place, unless it is cold.
    #[must_use]
    pub fn resident_at(&self, at: SegmentCursor, key: &[u8]) -> Option<&Entry> {
        self.table_at(at)?.resident(key)
    }

    /// Changes where the elements of a key's value are, which is no write.
    pub fn move_pages(
        &mut self,
        at: SegmentCursor,
        key: &[u8],
        change: &mut dyn FnMut(&mut Object),
    ) {
        if self.table_at(at).is_some() {
            self.change_key(at.partition, at.database, key, |table| {
                table.move_pages(key, change)
            });
        }
    }

    /// Releases the pages that lookups in a key's value have read.
    pub fn end_loans(&mut self, database: usize, key: &[u8]) {
        let Some(partition) = self.slot(key) else {
            return;
        };
        let at = SegmentCursor {
            partition,
            database,
            segment: 0,
        };
        if self
            .resident_at(at, key)
            .is_some_and(|it| it.page_usage().lent_bytes > 0)
        {
            self.move_pages(at, key, &mut |object| {
                if let Some(value) = object.paged_mut() {
                    value.end_loans();
                }
            });
        }
    }

    /// Returns the last result of [`Keyspace::set_page_bytes`], if the walk has passed a whole table.
    #[must_use]
    pub fn page_bytes_at_table_end(&self, at: SegmentCursor) -> Option<u64> {
        let table = self.table_at(at)?;
        table
            .nth_segment(at.segment)
            .is_none()
            .then_some(table.page_bytes)
    }

    /// Notes the size of the pages that the walk has found in a table.
    pub fn set_page_bytes(&mut self, at: SegmentCursor, bytes: u64) {
        if self.table_at(at).is_some() {
            self.partitions[at.partition].tables[at.database].page_bytes = bytes;
        }
    }

    fn table_at(&self, at: SegmentCursor) -> Option<&Table> {
        self.partitions.get(at.partition)?.tables.get(at.database)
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
