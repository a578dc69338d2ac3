//! A walk over all keys in small steps, for background work that has no index.

use super::Keyspace;
use crate::{Entry, Visibility};

/// Where a sweep continues. Keys may be missed or repeated if partitions change between two steps.
#[derive(Clone, Copy, Debug, Default)]
pub struct SweepCursor {
    partition: usize,
    database: usize,
    position: u64,
}

impl Keyspace {
    /// Visits about `count` served keys with their databases, and returns `None` after the last one.
    /// Unlike that of [`Keyspace::scan`], the cost does not depend on the number of partitions.
    pub fn sweep(
        &self,
        mut at: SweepCursor,
        count: usize,
        mut visit: impl FnMut(usize, &Entry),
    ) -> Option<SweepCursor> {
        let mut steps = 0;
        while steps < count {
            let partition = self.partitions.get(at.partition)?;
            let is_served =
                partition.visibility == Visibility::Served && at.database < self.databases();
            match partition.tables.get(at.database).filter(|_| is_served) {
                Some(table) => {
                    at.position = table.scan(at.position, count - steps, |entry| {
                        steps += 1;
                        visit(at.database, &entry);
                    });
                    at.database += usize::from(at.position == 0);
                }
                None => {
                    at = SweepCursor {
                        partition: at.partition + 1,
                        ..SweepCursor::default()
                    };
                }
            }
            steps += 1;
        }
        Some(at)
    }
}
