//! The hash of a key, which determines its place in tables and scans.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The 64-bit hash of a key under its table's seed. Its highest bits select the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(pub u64);

impl KeyHash {
    /// Computes the hash of `key` under `seed` (XXH3, 64 bits).
    #[must_use]
    #[inline]
    pub fn of(key: &[u8], seed: u64) -> Self {
        // The same function twice: without the code for long keys, it needs no stack frame.
        match key.len() {
            ..=32 => Self(xxh3_64_with_seed(key, seed)),
            _ => Self::of_long(key, seed),
        }
    }

    #[inline(never)]
    fn of_long(key: &[u8], seed: u64) -> Self {
        Self(xxh3_64_with_seed(key, seed))
    }
}
