//! [`ColdKeys`]: what a segment has on disk.

use std::sync::{Arc, OnceLock};

use super::SEGMENT_MAX_ENTRIES;
use super::cold_records::{ColdRecord, ColdRecords};
use crate::cold::{ColdStore, ColdValue, Locator};
use crate::{Entry, KeyHash, NewValue, Object, Stamp};

/// The cold keys of a segment.
///
/// Invariants: it retains the value of each record and each warm key once. Each stub that it has lent
/// equals one of its records.
pub struct ColdKeys {
    store: Arc<dyn ColdStore>,
    records: ColdRecords,
    /// The access clock to which the offsets of the records are added.
    access: u32,
    /// The stubs that lookups have made. Readers append to it, so it is a list.
    lent: LentList,
    /// Entries of the segment that came back from disk and have not changed, so that they can leave
    /// again without a write.
    warm: Vec<WarmKey>,
}

type LentList = OnceLock<Box<LentStub>>;

#[derive(Clone)]
struct LentStub {
    hash: KeyHash,
    stub: Entry,
    next: LentList,
}

#[derive(Clone)]
struct WarmKey {
    hash: KeyHash,
    entry: Entry,
    locator: Locator,
}

impl ColdKeys {
    pub(super) fn new(store: Arc<dyn ColdStore>) -> Self {
        ColdValue::note_use();
        Self {
            store,
            records: ColdRecords::default(),
            access: 0,
            lent: LentList::new(),
            warm: Vec::new(),
        }
    }

    /// Takes what [`ColdKeys::encoded`] has returned; `None` if it is malformed, or has an id from
    /// `end_id` on.
    #[must_use]
    pub fn decode(
        store: Arc<dyn ColdStore>,
        (access, bytes): (u32, &[u8]),
        end_id: u32,
    ) -> Option<Self> {
        let mut locators = Vec::with_capacity(SEGMENT_MAX_ENTRIES);
        let records = ColdRecords::decode(bytes, &mut locators)?;
        if locators.len() > SEGMENT_MAX_ENTRIES || locators.iter().any(|it| it.id >= end_id) {
            return None;
        }
        let mut this = Self::new(store);
        (this.records, this.access) = (records, access);
        // Nothing is parsed in between, so the cache misses of their counts overlap.
        this.store.retain(&mut locators.into_iter());
        Some(this)
    }

    /// The access clock and the records, for a checkpoint.
    #[must_use]
    pub fn encoded(&self) -> (u32, &[u8]) {
        (self.access, self.records.bytes())
    }

    /// The number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// What all keys begin with.
    #[must_use]
    pub fn shared_prefix(&self) -> &[u8] {
        self.records.shared()
    }

    /// Whether any key has an access clock of its own.
    #[must_use]
    pub fn has_access_clocks(&self) -> bool {
        self.records.iter().any(|it| it.access_offset != 0)
    }

    /// Where their values are.
    pub fn locators(&self) -> impl Iterator<Item = Locator> {
        self.records.iter().map(|it| it.locator)
    }

    /// The same for the keys with a prefix.
    pub fn locators_under(&self, prefix: &[u8]) -> impl Iterator<Item = Locator> {
        self.records
            .iter()
            .filter(|it| it.whole_key().starts_with(prefix))
            .map(|it| it.locator)
    }

    /// A new stub for each key. What is read through it goes with it.
    pub fn stubs(&self) -> impl Iterator<Item = Entry> {
        self.stubs_where(|_| true)
    }

    /// The same for the keys that pass a test.
    pub fn stubs_where(&self, mut test: impl FnMut(&[u8]) -> bool) -> impl Iterator<Item = Entry> {
        let records = self.records.iter().filter(move |it| test(&it.whole_key()));
        records.map(|it| self.stub(it))
    }

    /// The stubs that lookups have made.
    pub fn lent(&self) -> impl Iterator<Item = &Entry> {
        std::iter::successors(self.lent.get(), |it| it.next.get()).map(|it| &it.stub)
    }

    /// The copy on disk of an entry of the segment, if it has one.
    #[must_use]
    pub fn copy_of(&self, entry: &Entry) -> Option<Locator> {
        Some(
            self.warm
                .iter()
                .find(|it| it.entry.is_clone_of(entry))?
                .locator,
        )
    }

    pub(super) fn is_unused(&self) -> bool {
        self.is_empty() && self.warm.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.records.bytes().len() + size_of_val(&*self.warm)
    }

    /// Returns the stub of a key. It stays until [`ColdKeys::take_lent`], and with it what is read.
    #[cold]
    pub(crate) fn get(&self, hash: KeyHash, key: &[u8]) -> Option<&Entry> {
        let mut list = &self.lent;
        loop {
            let lent = match list.get() {
                Some(lent) => lent,
                None => {
                    let (stub, next) = (self.new_stub(key)?, LentList::new());
                    // Another reader may come first, with any key.
                    list.get_or_init(|| Box::new(LentStub { hash, stub, next }))
                }
            };
            if lent.hash == hash && lent.stub.key() == key {
                return Some(&lent.stub);
            }
            list = &lent.next;
        }
    }

    pub(crate) fn new_stub(&self, key: &[u8]) -> Option<Entry> {
        Some(self.stub(self.records.find(key)?.1))
    }

    /// Like [`ColdKeys::get`] for the key with this number.
    pub(crate) fn nth(&self, number: usize, seed: u64) -> Option<&Entry> {
        let key = self.records.iter().nth(number)?.whole_key();
        self.get(KeyHash::of(&key, seed), &key)
    }

    /// The same for the key with this hash.
    pub(crate) fn with_hash(&self, hash: KeyHash, seed: u64) -> Option<&Entry> {
        let mut keys = self.records.iter().map(|it| it.whole_key());
        self.get(hash, &keys.find(|it| KeyHash::of(it, seed) == hash)?)
    }

    /// Passes on the expiries with the hashes of their keys, and returns the size of all values.
    pub(crate) fn survey(&self, seed: u64, mut note: impl FnMut(i64, KeyHash)) -> u64 {
        self.records.iter().fold(0, |bytes, it| {
            if let Some(at_ms) = it.expires_at_ms {
                note(at_ms, KeyHash::of(&it.whole_key(), seed));
            }
            bytes + u64::from(it.locator.bytes)
        })
    }

    /// The earliest expiry of a field in each hash that has any, with the hash of its key.
    pub(crate) fn field_expiries(&self, seed: u64) -> impl Iterator<Item = (i64, KeyHash)> {
        self.records.iter().filter_map(move |it| {
            let at_ms = it.locator.fields?.next_expiry_ms()?;
            Some((at_ms, KeyHash::of(&it.whole_key(), seed)))
        })
    }

    /// The key with this expiry and hash.
    pub(crate) fn key_expiring(&self, at_ms: i64, hash: KeyHash, seed: u64) -> Option<Vec<u8>> {
        let due = self
            .records
            .iter()
            .filter(|it| it.expires_at_ms == Some(at_ms));
        Some(
            due.map(|it| it.whole_key())
                .find(|it| KeyHash::of(it, seed) == hash)?
                .to_vec(),
        )
    }

    /// Adds the key of an entry whose value is at `locator`.
    pub(super) fn insert(&mut self, entry: &Entry, locator: Locator) {
        self.store.retain(&mut [locator].into_iter());
        if self.is_empty() || !self.store.keeps_access_clocks() {
            self.access = entry.access();
        }
        self.insert_record(entry, locator);
    }

    /// Drops the stub that a lookup has made. Its record takes over the accesses that it has counted.
    pub(super) fn drop_lent(&mut self, hash: KeyHash, key: &[u8]) {
        if let Some(stub) = self.take_lent(hash, key)
            && self.store.keeps_access_clocks()
            && let Some((place, record)) = self.records.find(key)
            && self.access_of(record) != stub.access()
        {
            let locator = record.locator;
            self.records.remove(place);
            self.insert_record(&stub, locator);
        }
    }

    fn access_of(&self, record: ColdRecord<'_>) -> u32 {
        self.access.wrapping_add_signed(record.access_offset)
    }

    fn insert_record(&mut self, entry: &Entry, locator: Locator) {
        self.records.insert(ColdRecord {
            key: [&[], entry.key()],
            version: entry.version(),
            expires_at_ms: entry.expires_at_ms(),
            access_offset: entry.access().wrapping_sub(self.access).cast_signed(),
            locator,
        });
    }

    /// Removes a key, and returns its stub.
    pub(super) fn remove(&mut self, hash: KeyHash, key: &[u8]) -> Option<Entry> {
        let lent = self.take_lent(hash, key);
        let (place, record) = self.records.find(key)?;
        let stub = lent.unwrap_or_else(|| self.stub(record));
        self.store.release(&mut [record.locator].into_iter());
        self.records.remove(place);
        Some(stub)
    }

    fn take_lent(&mut self, hash: KeyHash, key: &[u8]) -> Option<Entry> {
        let mut list = &mut self.lent;
        while list
            .get()
            .is_some_and(|it| it.hash != hash || it.stub.key() != key)
        {
            list = &mut list.get_mut()?.next;
        }
        let taken = list.take()?;
        *list = taken.next;
        Some(taken.stub)
    }

    pub(super) fn note_warm(&mut self, hash: KeyHash, entry: Entry, locator: Locator) {
        self.store.retain(&mut [locator].into_iter());
        self.warm.reserve_exact(1);
        self.warm.push(WarmKey {
            hash,
            entry,
            locator,
        });
    }

    /// Gives up the copy on disk of an entry that is about to change.
    pub(super) fn forget_warm(&mut self, hash: KeyHash) {
        while let Some(at) = self.warm.iter().position(|it| it.hash == hash) {
            self.store
                .release(&mut [self.warm.swap_remove(at).locator].into_iter());
            self.warm.shrink_to_fit();
        }
    }

    /// Moves the keys whose hashes pass a test into a new block.
    pub(super) fn split_off(&mut self, seed: u64, moves: impl Fn(KeyHash) -> bool) -> Self {
        let mut other = Self::new(self.store.clone());
        let (moved, kept): (Vec<_>, Vec<_>) = self
            .records
            .iter()
            .partition(|it| moves(KeyHash::of(&it.whole_key(), seed)));
        [other.records, self.records] =
            [moved, kept].map(|it| ColdRecords::of(self.records.shared(), it.into_iter()));
        (other.warm, self.warm) = self.warm.drain(..).partition(|it| moves(it.hash));
        other.access = self.access;
        let mut next = self.lent.take();
        while let Some(mut lent) = next {
            let list = if moves(lent.hash) {
                &mut other.lent
            } else {
                &mut self.lent
            };
            next = std::mem::replace(&mut lent.next, std::mem::take(list)).into_inner();
            *list = lent.into();
        }
        other
    }

    fn held(&self) -> impl Iterator<Item = Locator> {
        self.locators().chain(self.warm.iter().map(|it| it.locator))
    }

    fn stub(&self, record: ColdRecord<'_>) -> Entry {
        let value = Object::Cold(ColdValue::new(self.store.clone(), record.locator));
        let stamp = Stamp {
            version: record.version,
            access: self.access_of(record),
        };
        Entry::new(
            &record.whole_key(),
            NewValue::Object(value),
            record.expires_at_ms,
            stamp,
        )
    }
}

impl Clone for ColdKeys {
    fn clone(&self) -> Self {
        self.store.retain(&mut self.held());
        Self {
            store: self.store.clone(),
            records: self.records.clone(),
            access: self.access,
            lent: self.lent.clone(),
            warm: self.warm.clone(),
        }
    }
}

impl Drop for ColdKeys {
    fn drop(&mut self) {
        self.store.release(&mut self.held());
    }
}
