//! [`Tier`]: the values that one replica of a group has on disk. Nothing of it is replicated.
//! `docs/internals/tiering.md` has the design and the invariants.
//!
//! ```text
//! value = record without key, stamp and expiry | XXH3 of it, seeded by key and id u64
//! ```
//!
//! Under id 0 is a number above all ids in use. All I/O is behind [`ValueFiles`].

pub(super) mod blocks;
mod disk_read;
mod holders;
mod memory_files;
mod needs;
mod page_cache;
mod page_moves;
mod pages;
mod repair;
mod residue;
mod spill;
mod step;
#[cfg(test)]
mod tests;
mod watched;

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed,
};

use bailiwick_keyspace::{
    ColdStore, ColdValue, Entry, Layout, Locator, NewValue, PageBytes, PageLocator, PageName,
    Stamp, Unreadable,
};
use parking_lot::{Mutex, MutexGuard, RwLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::digest::fingerprint;
use bailiwick_authority::record::{put_record, take_record};
pub use blocks::{PagedReader, put_cold_key};
pub use disk_read::{DiskRead, PageRead};
use holders::Holders;
pub use holders::{CheckpointPin, TierUsage};
pub use memory_files::MemoryFiles;
pub use needs::NeededValues;
use page_cache::PageCache;
pub use repair::{Damage, ValueName};
pub use spill::{SpillGoal, SpillWalk};
pub use step::SpillStep;

/// The id under which the end of the ids is stored.
const END_ID: u32 = 0;

/// No type has larger pages. A value of less than two such pages goes to disk as a whole.
const PAGE_BYTES_MAX: usize = 64 << 10;

/// Values under numbers. They need to be durable only after [`ValueFiles::sync`].
#[allow(
    clippy::missing_errors_doc,
    reason = "all errors are those of the disk"
)]
pub trait ValueFiles: std::any::Any + Send + Sync {
    /// Stores a value, in place of any with this id.
    fn put(&self, id: u32, value: &[u8]) -> io::Result<()>;
    /// Reads one; `InvalidData` if it is damaged.
    fn get(&self, id: u32) -> io::Result<Option<Vec<u8>>>;
    /// Removes one, if it is there.
    fn remove(&self, id: u32) -> io::Result<()>;
    /// Makes all changes so far durable.
    fn sync(&self) -> io::Result<()>;

    /// Asks the other members for [their copy](super::State::copy_of) of a value. Blocks.
    fn fetch_copy(&self, stub: &Entry) -> Option<Vec<u8>>;

    /// The same for [the content of a page](super::State::copy_of_page).
    fn fetch_page(&self, name: &PageName) -> Option<Vec<u8>>;

    /// Is told of each read that finds damage.
    fn note_damage(&self, damage: &Damage);

    /// Is told whether a damaged page was rewritten. Unlike that of its read, this error names the key.
    fn note_page_repair(&self, id: u32, failure: Option<&Unreadable>);

    /// See [`ColdStore::give_up`].
    fn give_up(&self, error: &Unreadable) -> !;
}

/// The cold values of a replica.
pub struct Tier {
    files: Arc<dyn ValueFiles>,
    holders: Mutex<Holders>,
    /// Whoever writes whole values holds it.
    walk: Mutex<SpillWalk>,
    /// Whoever writes pages shares it.
    page_writes: RwLock<()>,
    page_cache: Mutex<PageCache>,
    /// Copies of damaged pages that the disk has not taken, the oldest first.
    unwritten_copies: Mutex<Vec<(PageLocator, PageBytes)>>,
    /// Held while damage is verified and reported, and while it is repaired. Otherwise a thread
    /// could report what it read before another thread's repair.
    repairing: Mutex<()>,
    page_bytes_max: AtomicUsize,
    /// The memory of the pages that were thawed since the walk's last step.
    thawed_bytes: AtomicI64,
    /// Held while `saved_end` is raised.
    saving_end: Mutex<()>,
    /// The end of the ids as the files have it.
    saved_end: AtomicU32,
    /// The hash seed of the group, which decoding needs.
    seed: AtomicU64,
    /// The memory of stubs and loaded pages. The tiers of a node share it.
    stub_bytes: Arc<AtomicI64>,
    /// Set when a stub is made or reads its value, and when a page is used.
    has_new_work: AtomicBool,
    /// Set once the group is known to have level 8.
    keeps_access_clocks: AtomicBool,
    /// True if keys without a rule may go to disk, too.
    takes_all_keys: bool,
    /// The memory of a state that is being loaded, above which it spills.
    loading_bytes: AtomicU64,
    whole_value_bytes: AtomicU64,
}

impl Tier {
    /// Takes over the values of an earlier run. They stay until [`Tier::sweep`] is called.
    ///
    /// # Errors
    /// The files cannot be read.
    pub fn open(
        files: Arc<dyn ValueFiles>,
        takes_all_keys: bool,
        stub_bytes: Arc<AtomicI64>,
    ) -> io::Result<Arc<Self>> {
        let end = match files.get(END_ID)? {
            Some(stored) => {
                let end = unsealed(&stored, b"", END_ID).and_then(|it| it.try_into().ok());
                u32::from_le_bytes(end.ok_or(ErrorKind::InvalidData)?)
            }
            None => 0,
        };
        Ok(Arc::new(Self {
            files,
            holders: Mutex::new(Holders::with_leftovers(end)),
            walk: Mutex::default(),
            page_writes: RwLock::default(),
            page_cache: Mutex::default(),
            unwritten_copies: Mutex::default(),
            repairing: Mutex::default(),
            page_bytes_max: PAGE_BYTES_MAX.into(),
            thawed_bytes: AtomicI64::new(0),
            saving_end: Mutex::default(),
            saved_end: end.into(),
            seed: AtomicU64::new(0),
            stub_bytes,
            has_new_work: AtomicBool::new(false),
            keeps_access_clocks: AtomicBool::new(false),
            takes_all_keys,
            loading_bytes: u64::MAX.into(),
            whole_value_bytes: u64::MAX.into(),
        }))
    }

    /// Its files.
    #[must_use]
    pub fn files(&self) -> &dyn ValueFiles {
        &*self.files
    }

    /// Whether it has ever had a value.
    #[must_use]
    #[inline]
    pub fn is_used(&self) -> bool {
        self.saved_end.load(Relaxed) > 0
    }

    /// Whether keys without a rule may go to disk, too.
    #[must_use]
    pub fn takes_all_keys(&self) -> bool {
        self.takes_all_keys
    }

    /// What it has.
    #[must_use]
    pub fn usage(&self) -> TierUsage {
        self.holders.lock().usage
    }

    /// Sets the memory above which a state spills while it is loaded, or replays a log.
    pub fn limit_loading(&self, bytes: u64) {
        self.loading_bytes.store(bytes, Relaxed);
    }

    /// Returns what [`Tier::limit_loading`] has set.
    #[must_use]
    pub fn loading_limit(&self) -> u64 {
        self.loading_bytes.load(Relaxed)
    }

    /// Sets the size up to which a paged value [fits in memory](Entry::fits_in_memory).
    pub fn limit_whole_values(&self, bytes: u64) {
        self.whole_value_bytes.store(bytes, Relaxed);
    }

    /// No other thread writes values or pages while the result is held.
    #[must_use]
    pub fn stop_writes(&self) -> impl Sized {
        (self.walk(), self.page_writes.write())
    }

    /// The walk that chooses values.
    pub fn walk(&self) -> MutexGuard<'_, SpillWalk> {
        self.walk.lock()
    }

    /// Returns a pin that is empty, or with `keeps_all` has all present values.
    #[must_use]
    pub fn pin(&self, keeps_all: bool) -> Arc<CheckpointPin> {
        self.holders.lock().pin(keeps_all)
    }

    /// Removes the values that nothing needs. Returns the number of those that only pins keep. One
    /// thread at a time may call it.
    ///
    /// # Errors
    /// The files fail.
    pub fn sweep(&self, goes_on: impl Fn() -> bool) -> io::Result<u64> {
        let (mut from, mut pinned) = (END_ID + 1, 0);
        while from < self.holders.lock().end() && goes_on() {
            let unneeded = self.holders.lock().unneeded(&mut from, &mut pinned);
            for id in unneeded {
                self.files.remove(id)?;
                self.holders.lock().free(id);
            }
        }
        Ok(pinned)
    }

    /// Whether anything in memory needs a value.
    #[must_use]
    pub fn holds(&self, id: u32) -> bool {
        self.holders.lock().is_held(id)
    }

    /// The ids that the files may have.
    pub fn stored_ids(&self) -> impl Iterator<Item = u32> {
        let end = self.holders.lock().end();
        (END_ID..end).filter(|id| !self.holders.lock().is_free(*id))
    }

    /// Notes that the files were removed, with all checkpoints and keys.
    pub fn note_removed(&self) {
        self.saved_end.store(0, Relaxed);
    }

    /// Writes the value of an entry. The caller holds the walk.
    fn write(self: &Arc<Self>, entry: &Entry, out: &mut Vec<u8>) -> io::Result<Arc<ColdValue>> {
        encode(entry, out);
        let bytes = u32::try_from(out.len() + size_of::<u64>()).map_err(io::Error::other)?;
        let id = self.holders.lock().take_id(bytes, false)?;
        let locator = Locator::new(entry, id, bytes, fingerprint(entry));
        // From here on the value holds the id, and a failed write leaves it to the sweep.
        let value = ColdValue::new(self.clone(), locator);
        self.holders.lock().release(locator.into());
        self.put(id, sealed(out, entry.key(), id))?;
        Ok(value)
    }

    fn put(&self, id: u32, stored: &[u8]) -> io::Result<()> {
        if id >= self.saved_end.load(Relaxed) {
            let _saving = self.saving_end.lock();
            let end = self.holders.lock().end();
            self.files
                .put(END_ID, sealed(&mut end.to_le_bytes().to_vec(), b"", END_ID))?;
            self.saved_end.store(end, Relaxed);
        }
        self.files.put(id, stored)
    }

    fn read(&self, key: &[u8], value: Locator) -> io::Result<Entry> {
        let stored = self
            .files
            .get(value.id)?
            .ok_or_else(|| damage("it is missing"))?;
        self.decode(&stored, key, value)
    }

    fn decode(&self, stored: &[u8], key: &[u8], value: Locator) -> io::Result<Entry> {
        let record = unsealed(stored, key, value.id)
            .filter(|_| stored.len() == value.bytes as usize)
            .or_else(|| unsealed(stored, key, repair::seed_of_copy(value)));
        let mut record = record.ok_or_else(|| damage("its checksum is wrong"))?;
        let record = take_record(&mut record, &Layout::of_anything(self.seed.load(Relaxed)));
        let record = record.map_err(|_| damage("it is malformed"))?;
        let entry = Some(Entry::new(b"", record.value, None, record.stamp));
        entry
            .filter(|it| fingerprint(it) == value.fingerprint)
            .ok_or_else(|| damage("it is of another time than the checkpoint"))
    }
}

impl ColdStore for Tier {
    fn retain(&self, values: &mut dyn Iterator<Item = Locator>) {
        let mut holders = self.holders.lock();
        values.for_each(|it| holders.retain(it.into()));
    }

    fn release(&self, values: &mut dyn Iterator<Item = Locator>) {
        let mut holders = self.holders.lock();
        values.for_each(|it| holders.release(it.into()));
    }

    fn load(&self, stub: &Entry, value: Locator) -> Result<Entry, Unreadable> {
        self.read(stub.key(), value)
            .or_else(|cause| self.repair(stub, value, cause))
    }

    fn keeps_access_clocks(&self) -> bool {
        self.keeps_access_clocks.load(Relaxed)
    }

    fn count_memory(&self, bytes: isize) {
        self.stub_bytes.fetch_add(bytes as i64, Relaxed);
        if bytes > 0 {
            self.has_new_work.store(true, Relaxed);
        }
    }

    fn give_up(&self, error: &Unreadable) -> ! {
        self.files.give_up(error)
    }
}

/// Replaces `out` by the value of an entry.
fn encode(entry: &Entry, out: &mut Vec<u8>) {
    let stamp = Stamp::default();
    out.clear();
    put_record(
        &Entry::new(b"", NewValue::Same(entry), None, stamp),
        0,
        stamp,
        out,
    );
}

fn damage(what: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}

fn checksum(content: &[u8], key: &[u8], seed: impl Into<u64>) -> [u8; 8] {
    xxh3_64_with_seed(content, xxh3_64_with_seed(key, seed.into())).to_le_bytes()
}

fn sealed<'a>(content: &'a mut Vec<u8>, key: &[u8], seed: impl Into<u64>) -> &'a [u8] {
    content.extend(checksum(content, key, seed));
    content
}

fn unsealed<'a>(stored: &'a [u8], key: &[u8], seed: impl Into<u64>) -> Option<&'a [u8]> {
    let (content, sum) = stored.split_last_chunk()?;
    (checksum(content, key, seed) == *sum).then_some(content)
}
