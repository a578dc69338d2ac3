//! Hash tables for the keys of transactions.
//!
//! A script can use hundreds of thousands of keys, and each of its commands looks them up in several
//! tables. The standard library's hash function would take a tenth of that time.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hasher, RandomState};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A map whose keys are byte strings.
pub type MapByKey<K, V> = HashMap<K, V, SeededXxh3>;
/// A set of byte strings.
pub type SetOfKeys<K> = HashSet<K, SeededXxh3>;

/// Hashes byte strings. Clients choose the keys, so each table has a random seed.
#[derive(Clone, Copy, Debug)]
pub struct SeededXxh3(u64);

impl Default for SeededXxh3 {
    fn default() -> Self {
        Self(RandomState::new().hash_one(0_u8))
    }
}

impl BuildHasher for SeededXxh3 {
    type Hasher = Self;

    fn build_hasher(&self) -> Self {
        *self
    }
}

impl Hasher for SeededXxh3 {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    /// Skips the length in front of a slice, since XXH3 covers it.
    fn write_usize(&mut self, _: usize) {}

    fn finish(&self) -> u64 {
        self.0
    }
}
