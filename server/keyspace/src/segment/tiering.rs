//! Moves keys between the buckets of a segment and its [`ColdKeys`].
//!
//! Invariant: no key is in both, and together they have at most [`SEGMENT_MAX_ENTRIES`](super::SEGMENT_MAX_ENTRIES).

use std::borrow::Cow;

use super::{BUCKET_LOAD, ColdKeys, Segment};
use crate::{ColdValue, Entry, KeyHash};

impl Segment {
    /// What it has on disk.
    #[must_use]
    #[inline]
    pub fn cold_keys(&self) -> Option<&ColdKeys> {
        self.cold.as_deref()
    }

    /// Returns all entries, in no particular order: the resident ones, and then a new stub for each
    /// cold key.
    pub fn iter(&self) -> impl Iterator<Item = Cow<'_, Entry>> {
        self.iter_where(|_| true)
    }

    /// The same for the keys that pass a test.
    pub(crate) fn iter_where(
        &self,
        test: impl Fn(&[u8]) -> bool + Copy,
    ) -> impl Iterator<Item = Cow<'_, Entry>> {
        let cold = self.cold.iter().flat_map(move |it| it.stubs_where(test));
        let resident = self.resident().filter(move |it| test(it.key()));
        resident.map(Cow::Borrowed).chain(cold.map(Cow::Owned))
    }

    /// Adds a key that does not exist as a cold one.
    pub(crate) fn insert_cold(&mut self, entry: &Entry, value: &ColdValue) {
        self.cold_for(value).insert(entry, value.locator());
    }

    /// Notes that a resident entry has this copy on disk.
    pub(crate) fn note_warm(&mut self, hash: KeyHash, entry: Entry, value: &ColdValue) {
        self.cold_for(value).note_warm(hash, entry, value.locator());
    }

    /// Takes over cold keys. It must have none, and room for them.
    pub(crate) fn set_cold_keys(&mut self, keys: ColdKeys) {
        self.cold = Some(Box::new(keys));
    }

    /// Prepares a key for a change: a cold one is removed and returned as a stub, and a warm one
    /// loses its copy.
    pub(crate) fn take_cold(&mut self, hash: KeyHash, key: &[u8]) -> Option<Entry> {
        let is_resident = self.find(hash, |it| it.key() == key).is_some();
        let cold = self.cold.as_mut()?;
        cold.forget_warm(hash);
        let stub = if is_resident {
            None
        } else {
            cold.remove(hash, key)
        };
        self.cold.take_if(|it| it.is_unused());
        stub
    }

    /// Drops the stub that a lookup has made.
    pub(crate) fn drop_lent(&mut self, hash: KeyHash, key: &[u8]) {
        self.cold.iter_mut().for_each(|it| it.drop_lent(hash, key));
    }

    /// Leaves few more buckets than the resident entries need.
    pub(crate) fn fit(&mut self, seed: u64) {
        if self.capacity() > BUCKET_LOAD.max(3 * self.resident_len()) {
            self.resize(self.resident_len(), seed);
        }
    }

    fn cold_for(&mut self, value: &ColdValue) -> &mut ColdKeys {
        self.cold
            .get_or_insert_with(|| Box::new(ColdKeys::new(value.store.clone())))
    }
}
