//! [`WatchedValues`]: the largest values with pages, which the walk looks at in every step.
//!
//! Otherwise one growing queue among millions of keys would give up a megabyte in each round, and
//! all other values would go to disk in its place.

use bailiwick_keyspace::{Entry, Keyspace, SegmentCursor};

const MAX_VALUES: usize = 16;
/// A smaller value can wait for its turn.
const MIN_BYTES: u64 = 2 << 20;

#[derive(Default)]
pub(super) struct WatchedValues(Vec<WatchedValue>);

struct WatchedValue {
    at: SegmentCursor,
    key: Box<[u8]>,
    memory_bytes: usize,
}

impl WatchedValues {
    /// Adds a value if it is among the largest.
    pub(super) fn offer(&mut self, at: SegmentCursor, entry: &Entry) {
        let is_same = |it: &WatchedValue| it.at.is_same_table(at) && *it.key == *entry.key();
        if entry.booked_bytes() >= MIN_BYTES && !self.0.iter().any(is_same) {
            let (key, memory_bytes) = (entry.key().into(), memory_with_loans(entry));
            self.0.push(WatchedValue {
                at,
                key,
                memory_bytes,
            });
            self.0.sort_by_key(|it| std::cmp::Reverse(it.memory_bytes));
            self.0.truncate(MAX_VALUES);
        }
    }

    /// Returns the values, and forgets those that are gone or have shrunk.
    pub(super) fn entries<'a>(
        &mut self,
        keyspace: &'a Keyspace,
    ) -> Vec<(SegmentCursor, &'a Entry)> {
        let mut entries = Vec::new();
        self.0.retain_mut(|value| {
            let entry = keyspace.resident_at(value.at, &value.key);
            let Some(entry) = entry.filter(|it| it.booked_bytes() >= MIN_BYTES) else {
                return false;
            };
            value.memory_bytes = memory_with_loans(entry);
            entries.push((value.at, entry));
            true
        });
        entries
    }
}

fn memory_with_loans(entry: &Entry) -> usize {
    entry.memory_bytes() + entry.page_usage().lent_bytes
}
