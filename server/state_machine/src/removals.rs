//! Recent removals of scripts and libraries, which nodes ask about.

use std::collections::VecDeque;

use xxhash_rust::xxh3::xxh3_64;

/// Maximum number of [`RecentDeletions`].
const DELETIONS_MAX: usize = 1024;

/// What a replica has seen removed. It is in no checkpoint, so replicas differ in it: no log entry may
/// depend on it, and comparisons of states ignore it.
#[derive(Clone, Debug, Default, Eq)]
pub(crate) struct Removals {
    pub(crate) script_flushes: u64,
    pub(crate) libraries: RecentDeletions,
}

impl PartialEq for Removals {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The latest deletions of libraries, the newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecentDeletions(VecDeque<LibraryDeletion>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct LibraryDeletion {
    name_hash: u64,
    /// The time of its log entry.
    time_ms: i64,
}

impl RecentDeletions {
    /// Adds a deletion; false if it is known.
    pub fn note(&mut self, library: &[u8], time_ms: i64) -> bool {
        let is_new = self.time_ms(library) < Some(time_ms);
        if is_new {
            let name_hash = xxh3_64(library);
            self.0.truncate(DELETIONS_MAX - 1);
            self.0.push_front(LibraryDeletion { name_hash, time_ms });
        }
        is_new
    }

    pub(crate) fn time_ms(&self, library: &[u8]) -> Option<i64> {
        let name_hash = xxh3_64(library);
        Some(self.0.iter().find(|it| it.name_hash == name_hash)?.time_ms)
    }
}
