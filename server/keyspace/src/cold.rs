//! Values that are on disk. `docs/internals/tiering.md` has the design.
//!
//! A segment keeps its cold keys packed. Whoever asks for one gets a *stub*: an entry whose value is a
//! [`ColdValue`], and is read when it is first looked at. So code that knows nothing of the disk is
//! right, and only waits. All I/O is behind [`ColdStore`].

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use bailiwick_sketch::{Bloom, CountMin, Cuckoo, Kind, TDigest, TopK};

use crate::cold_fields::ColdFields;
use crate::json::JSON_TYPE;
use crate::{Entry, Unreadable};

/// The names of the types, by their numbers in a [`Locator`].
pub(crate) const TYPE_NAMES: [&str; 13] = [
    "string",
    "list",
    "set",
    "hash",
    "zset",
    "stream",
    Bloom::NAME,
    Cuckoo::NAME,
    CountMin::NAME,
    TopK::NAME,
    TDigest::NAME,
    JSON_TYPE,
    Bloom::VALKEY_NAME,
];

/// The number of hashes among them.
pub(crate) const HASH_TYPE: u8 = 3;

/// The memory of a stub without its key and value.
const STUB_BYTES: usize = 256;

static ARE_USED: AtomicBool = AtomicBool::new(false);

/// Where a value is, and what is known of it without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Locator {
    pub id: u32,
    /// Its size on disk.
    pub bytes: u32,
    /// Stands for the value in digests.
    pub fingerprint: u8,
    pub(crate) type_number: u8,
    /// Only of a hash with expiring fields.
    pub(crate) fields: Option<ColdFields>,
}

impl Locator {
    /// Describes the value of this entry.
    #[must_use]
    pub fn new(entry: &Entry, id: u32, bytes: u32, fingerprint: u8) -> Self {
        let type_number = TYPE_NAMES.iter().position(|it| *it == entry.type_name());
        let type_number = type_number.expect("all types are listed") as u8;
        Self {
            id,
            bytes,
            fingerprint,
            type_number,
            fields: entry.as_hash().and_then(ColdFields::of),
        }
    }
}

/// The place of a group's cold values.
///
/// *Invariant: a value is kept as long as it was retained more often than released.*
pub trait ColdStore: Send + Sync {
    /// Counts one more holder of each value.
    fn retain(&self, values: &mut dyn Iterator<Item = Locator>);

    /// Counts one less.
    fn release(&self, values: &mut dyn Iterator<Item = Locator>);

    /// Reads the value of a stub into an entry, whose key, expiry and stamp mean nothing. Blocks.
    ///
    /// # Errors
    /// It is damaged, or the disk fails.
    fn load(&self, stub: &Entry, value: Locator) -> Result<Entry, Unreadable>;

    /// Whether each cold key keeps its own access clock. Checkpoints below level 8 have only one for
    /// each segment.
    fn keeps_access_clocks(&self) -> bool;

    /// Notes a change in the memory of stubs, which no table counts.
    fn count_memory(&self, bytes: isize);

    /// Ends the process, since a value is needed where no error can be returned.
    fn give_up(&self, error: &Unreadable) -> !;
}

/// The value of a stub.
pub struct ColdValue {
    pub(crate) store: Arc<dyn ColdStore>,
    locator: Locator,
    loaded: OnceLock<Result<Entry, Unreadable>>,
    fetches: AtomicU8,
}

impl ColdValue {
    /// Retains the value until it is dropped.
    #[must_use]
    pub fn new(store: Arc<dyn ColdStore>, locator: Locator) -> Arc<Self> {
        store.retain(&mut [locator].into_iter());
        store.count_memory(STUB_BYTES as isize);
        Arc::new(Self {
            store,
            locator,
            loaded: OnceLock::new(),
            fetches: AtomicU8::new(0),
        })
    }

    /// Whether this process has ever had a cold key. Until then, commands need not look for any.
    #[must_use]
    #[inline]
    pub fn are_used() -> bool {
        ARE_USED.load(Ordering::Relaxed)
    }

    pub(crate) fn note_use() {
        ARE_USED.store(true, Ordering::Relaxed);
    }

    /// Where it is.
    #[must_use]
    pub fn locator(&self) -> Locator {
        self.locator
    }

    /// What reading it has resulted in; `None` before.
    #[must_use]
    pub fn outcome(&self) -> Option<&Result<Entry, Unreadable>> {
        self.loaded.get()
    }

    /// Whether it has been read.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        matches!(self.outcome(), Some(Ok(_)))
    }

    /// Counts a request that needs it.
    pub fn count_fetch(&self) {
        if !self.is_reused() {
            self.fetches.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether several requests have needed it.
    #[must_use]
    pub fn is_reused(&self) -> bool {
        self.fetches.load(Ordering::Relaxed) > 1
    }

    /// The memory of its stub, with the value if that was read.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        STUB_BYTES
            + self
                .outcome()
                .into_iter()
                .flatten()
                .map(Entry::memory_bytes)
                .sum::<usize>()
    }

    pub(crate) fn load(&self, stub: &Entry) -> Result<&Entry, &Unreadable> {
        let count = |it: &Entry| self.store.count_memory(it.memory_bytes() as isize);
        self.loaded
            .get_or_init(|| self.store.load(stub, self.locator).inspect(count))
            .as_ref()
    }
}

impl Drop for ColdValue {
    fn drop(&mut self) {
        self.store.count_memory(-(self.memory_bytes() as isize));
        self.store.release(&mut [self.locator].into_iter());
    }
}

impl fmt::Debug for ColdValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.locator.fmt(f)
    }
}

impl PartialEq for ColdValue {
    fn eq(&self, other: &Self) -> bool {
        self.locator == other.locator
    }
}

impl Eq for ColdValue {}
