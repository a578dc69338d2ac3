//! The walk over all tables for [defragmentation](crate::defrag).

use std::collections::BTreeMap;

use super::Keyspace;
use crate::defrag::{DefragCursor, DefragStep, Mover, Placement};

impl Keyspace {
    /// Shows the next blocks of memory to `placement`, and moves those that it finds misplaced.
    /// Nothing changes that a command could see.
    pub fn defragment(
        &mut self,
        cursor: &mut DefragCursor,
        placement: &mut dyn Placement,
    ) -> DefragStep {
        let mut mover = Mover::new(placement);
        while let Some(partition) = self.partitions.get(cursor.partition) {
            let (mut slot, mut database) = (cursor.partition, cursor.database);
            if database < partition.tables.len() {
                let mut resized = BTreeMap::new();
                let step = self.change_table(slot, database, |table| {
                    table.defragment(cursor, &mut mover, |entry, before| {
                        resized.entry(entry.key().to_vec()).or_insert(before);
                    })
                });
                for (key, before) in resized {
                    self.book(slot, database, &key, before);
                }
                match step {
                    DefragStep::Done => database += 1,
                    step => return step,
                }
            } else {
                (slot, database) = (slot + 1, 0);
            }
            *cursor = DefragCursor {
                partition: slot,
                database,
                ..DefragCursor::default()
            };
        }
        DefragStep::Done
    }
}
