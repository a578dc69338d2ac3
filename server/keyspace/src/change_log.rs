//! Which keys were set or changed, for clients that wait on this node only.
//!
//! Unlike the rest of [`Awaited`](crate::Awaited), it differs between replicas, so no command may
//! depend on it.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Beyond this many changes, a log only says that any key may have changed.
const MAX_CHANGES: usize = 1 << 14;

/// The hashes of changed keys. It may name keys that have not changed.
#[derive(Debug)]
pub struct ChangeLog {
    seed: u64,
    hashes: Vec<u64>,
    is_complete: bool,
}

impl ChangeLog {
    /// Creates an empty log that hashes keys with this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            hashes: Vec::new(),
            is_complete: true,
        }
    }

    /// The hash by which a log with this seed names a key.
    #[must_use]
    pub fn hash(seed: u64, database: usize, key: &[u8]) -> u64 {
        xxh3_64_with_seed(key, seed).wrapping_add(database as u64)
    }

    /// The changed keys; `None` if any key may have changed.
    #[must_use]
    pub fn hashes(&self) -> Option<&[u64]> {
        self.is_complete.then_some(&self.hashes)
    }

    /// Forgets all changes.
    pub fn clear(&mut self) {
        self.hashes.clear();
        self.is_complete = true;
    }

    #[inline(never)]
    pub(crate) fn note(&mut self, database: usize, key: &[u8]) {
        match self.hashes.len() < MAX_CHANGES {
            true => self.hashes.push(Self::hash(self.seed, database, key)),
            false => self.note_all(),
        }
    }

    pub(crate) fn note_all(&mut self) {
        self.is_complete = false;
    }
}
