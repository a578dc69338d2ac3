//! Prefetching of entries into the cache before they are looked up.
//!
//! In a large keyspace a lookup waits for memory. A caller with many pending requests prefetches
//! the entries of the next [`LOOK_AHEAD`] ones, so that their memory accesses overlap. This only
//! affects the speed of lookups.

use super::cache::LOOK_AHEAD;
use super::key_hash::KeyHash;
use super::{Entry, Keyspace, Object, Segment, Table};

/// Maximum length of a key to prefetch. Longer arguments are hardly ever keys, and hashing them
/// twice costs more than it saves.
const KEY_MAX_BYTES: usize = 256;
/// A keyspace of this size stays in the cache anyway.
const CACHED_BYTES: usize = 256 << 10;
/// In a smaller value, prefetching an element costs more than waiting for it.
const CACHED_VALUE_BYTES: usize = 512 << 10;
/// The same for writes to a set, which move more records than a prefetch loads.
const CACHED_WRITTEN_SET_BYTES: usize = 4 << 20;

impl Keyspace {
    /// Prefetches the entries of up to [`LOOK_AHEAD`] keys, each given with its database.
    #[inline]
    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = (usize, &'k [u8])>) {
        if self.memory_bytes() <= CACHED_BYTES {
            return;
        }
        // A plain loop, because the compiler does not reliably inline a chain of adapters.
        let (mut located, mut count) = ([None; LOOK_AHEAD], 0);
        for (database, key) in keys {
            if key.len() <= KEY_MAX_BYTES
                && let Some(table) = self.table_of(database, key)
            {
                located[count] = Some(table.locate(key));
                count += 1;
                if count == LOOK_AHEAD {
                    break;
                }
            }
        }
        prefetch_located(&located);
    }

    /// Prefetches up to [`LOOK_AHEAD`] fields or members of one value, if that is large and hot.
    pub fn prefetch_elements(
        &self,
        database: usize,
        key: &[u8],
        is_write: bool,
        names: &mut dyn Iterator<Item = &[u8]>,
    ) {
        let Some(table) = self.table_of(database, key) else {
            return;
        };
        let (segment, hash) = table.locate(key);
        // Another key's value would do no harm, so the name is not compared.
        let entry = segment.find(hash, |it| it.memory_bytes() > CACHED_VALUE_BYTES);
        let entry = entry.filter(|it| it.cold_value().is_none());
        let names = names.filter(|it| it.len() <= KEY_MAX_BYTES);
        let is_cached = |it: &Entry| it.memory_bytes() <= CACHED_WRITTEN_SET_BYTES;
        match entry.and_then(Entry::separate_object) {
            Some(Object::Hash(hash)) => hash.prefetch(names),
            Some(Object::Set(_)) if is_write && entry.is_some_and(is_cached) => {}
            Some(Object::Set(set)) => set.prefetch(names),
            Some(Object::SortedSet(set)) => prefetch(names.filter_map(|it| set.locate(it))),
            _ => {}
        }
    }
}

impl Table {
    /// Prefetches the entries of up to [`LOOK_AHEAD`] keys.
    pub fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        prefetch(keys.map(|key| self.locate(key)));
    }
}

/// The way to an entry has two cache misses, the second of which depends on the first: bucket and
/// entry. Each step is taken for all keys in a loop of its own, so that their misses overlap.
#[inline]
fn prefetch<'t>(places: impl Iterator<Item = (&'t Segment, KeyHash)>) {
    let mut located = [None; LOOK_AHEAD];
    for (slot, place) in located.iter_mut().zip(places) {
        *slot = Some(place);
    }
    prefetch_located(&located);
}

fn prefetch_located(located: &[Option<(&Segment, KeyHash)>]) {
    let places = || located.iter().map_while(|place| *place);
    places().for_each(|(segment, hash)| segment.prefetch_bucket(hash));
    let likely_entries = places().filter_map(|(segment, hash)| segment.find(hash, |_| true));
    likely_entries.for_each(Entry::prefetch);
}
