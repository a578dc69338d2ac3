//! The node's write-ahead log: the entries of all its groups, in one sequence of files.
//!
//! Owns the engine (raft-engine) and everything that adapts its behaviour. A region of the engine
//! is a (group, configuration); one append is one record and one write, and one sync serves
//! everything that all groups have written before it. Logs of replicated groups are written through
//! [`group_log`].
//!
//! Failures:
//! - No room, or less than the reserve ([`space`]): [`WalError::Full`]. Nothing of that append is
//!   in the log, reads go on, and the next append may succeed.
//! - No new file can be created for another reason, such as too many open ones:
//!   [`WalError::Refused`], with the same effects. The separate name keeps operators from looking
//!   for room on a disk that has some.
//! - A failed sync, write or truncation: [`WalError::Fatal`], for this call and all later ones
//!   ([`files`]). The content of the disk is then unknown, so the node stops and starts again from
//!   it.
//! - A torn tail or damage found at a start: [`scan`]. A member may then [`rebuild`] its log.
//! - Files that are removed while the log is open: [`presence`].
//! - An index that leaves a gap, or that was compacted: a bug of the caller, caught by an
//!   assertion.
//!
//! Out of scope: recycling of old files (their stale records could not be distinguished from a torn
//! tail), compression, and the decision when to compact.

mod batch;
mod files;
mod group_log;
mod obsolete;
mod presence;
mod rebuild;
mod record;
mod region;
mod rewriting;
mod scan;
mod space;
mod sync_times;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;

use bailiwick_runtime::threads;
use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raft_engine::{Config, Engine, ReadableSize, RecoveryMode};

use crate::data_dir::{DataDir, Lock};
use crate::log_manifest::SharedManifest;
use crate::{ConfigurationId, Error, GroupId, LogIndex, WalError, sys};
use batch::Scratch;
use files::{Current, Health, LogFile, LogFiles};
pub use group_log::WalSource;
use obsolete::ObsoleteFiles;
pub use rebuild::LogRebuild;
use record::{DurableExtent, Extension, Record};
use region::{region_id, region_parts};
pub use scan::{CutTail, Recovery};
use space::Space;
pub use sync_times::SyncTimes;

/// Default size of the free space that appends leave alone.
pub const DEFAULT_RESERVE_BYTES: u64 = 64 << 20;
/// Maximum size of one append, all entries together.
pub const MAX_APPEND_BYTES: usize = 1 << 30;
/// Maximum number of entries in one read step.
const MAX_READ_ENTRIES: u64 = 65_536;
/// Space is freed in whole files, so a file takes at most one part in this many of its disk.
const FILES_PER_DISK: u64 = 64;
/// The size of a file is not reduced below this for a small disk.
const MIN_FILE_BYTES: u64 = 4 << 20;
/// Number of scratch buffers kept for later appends.
const MAX_POOL: usize = 16;

/// Callback of [`Wal::read`] for each entry; its error ends the read.
pub type Visit<'a, E> = dyn FnMut(LogIndex, &[u8]) -> Result<(), E> + 'a;

/// Puts entries, or the pieces of one, into a record.
type PutEntries = fn(&mut Scratch, u64, DurableExtent, LogIndex, &[Bytes]);

/// Options of a log. None of them affects the disk format.
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// Appends are refused while less than this is free on the file system; 0 switches it off.
    pub reserve_bytes: u64,
    /// A file that has reached this size is followed by a new one; earlier on a small disk.
    pub file_bytes: u64,
    /// Above this size [`Wal::purge`] removes old files; at least `file_bytes`.
    pub purge_bytes: u64,
}

impl Default for WalOptions {
    fn default() -> WalOptions {
        WalOptions {
            reserve_bytes: DEFAULT_RESERVE_BYTES,
            file_bytes: 32 << 20,
            purge_bytes: 32 << 20,
        }
    }
}

impl WalOptions {
    /// Reduces the sizes of files to what suits a disk of this size.
    fn fit(&mut self, disk_bytes: u64) {
        let largest = (disk_bytes / FILES_PER_DISK).max(MIN_FILE_BYTES);
        if self.file_bytes > largest {
            self.purge_bytes = self.purge_bytes / self.file_bytes * largest;
            self.file_bytes = largest;
        }
    }
}

/// The write-ahead log of a node. All methods may be called from several threads, but appends to
/// one (group, configuration) from one thread at a time.
pub struct Wal {
    engine: Engine<LogFiles>,
    health: Arc<Health>,
    current: Current,
    unneeded: Arc<ObsoleteFiles>,
    manifest: SharedManifest,
    /// The result of the last [`Wal::check_files`].
    lacks_files: AtomicBool,
    /// Held while old entries are moved and their files removed.
    purging: Mutex<()>,
    /// Shared by writers; taken by whoever removes files without the engine's own care for them.
    writing: RwLock<()>,
    /// Thread that syncs data before any caller requests it.
    syncer: SyncSender<Arc<LogFile>>,
    space: Space,
    file_bytes: u64,
    /// Copies of the floors of regions: each append needs one, and the engine is slow to ask.
    floors: Mutex<BTreeMap<u64, LogIndex>>,
    pool: Mutex<Vec<Scratch>>,
    dir: PathBuf,
    tag: u64,
    /// Number of this log, unique among the logs that this process has opened.
    id: u64,
    _lock: Lock,
}

impl Wal {
    /// Opens the log of a data directory after checking every record, or creates an empty one if it
    /// has never had any. The directory stays locked as long as the log lives.
    ///
    /// A node then calls [`DataDir::next_incarnation`], which records what the log has by now.
    pub fn open(dir: &DataDir, options: WalOptions) -> Result<(Wal, Recovery), Error> {
        let recovery = scan::recover(dir)?;
        let wal = Wal::open_engine(dir, options)?;
        let with_record = |(group, _)| Some((group, wal.group_meta(group)?));
        wal.manifest.lock().groups = wal.regions().into_iter().filter_map(with_record).collect();
        Ok((wal, recovery))
    }

    fn open_engine(dir: &DataDir, mut options: WalOptions) -> Result<Wal, Error> {
        let path = dir.log_path();
        let tag = dir.identity().log_tag;
        let Some(name) = path.to_str() else {
            let text = format!("the path {} is not valid UTF-8", path.display());
            return Err(Error::Option(text));
        };
        if options.file_bytes == 0 || options.purge_bytes < options.file_bytes {
            let text = "the log's purge_bytes must be at least its file_bytes, and both above 0";
            return Err(Error::Option(text.to_owned()));
        }
        // Some file systems report no size.
        if let Ok(disk_bytes) = sys::total_bytes(&path) {
            options.fit(disk_bytes);
        }
        // The engine lists each file again when it opens it.
        dir.manifest.lock().files.clear();
        let files = LogFiles {
            manifest: dir.manifest.clone(),
            ..LogFiles::default()
        };
        let config = engine_config(name, &options);
        let engine_error = |reason: String| Error::Engine {
            path: path.clone(),
            reason,
        };
        let engine = Engine::open_with_file_system(config, Arc::new(files.clone()))
            .map_err(|error| engine_error(error.to_string()))?;
        files
            .settle(&path)
            .map_err(|error| engine_error(error.to_string()))?;
        let syncer =
            files::start_syncer().map_err(Error::io("cannot start a thread for", &path))?;
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        Ok(Wal {
            engine,
            health: files.health,
            current: files.current,
            unneeded: files.unneeded,
            manifest: files.manifest,
            lacks_files: AtomicBool::new(false),
            purging: Mutex::new(()),
            writing: RwLock::new(()),
            syncer,
            space: Space::new(&path, options.reserve_bytes),
            file_bytes: options.file_bytes,
            floors: Mutex::default(),
            pool: Mutex::new(Vec::new()),
            dir: path,
            tag,
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            _lock: dir.lock(),
        })
    }

    /// Appends entries from index `first` on, in one write. Existing entries at or behind `first`
    /// are replaced. With `sync`, they and everything that any group appended before are durable on
    /// return.
    ///
    /// `Full` leaves the log as it was. Asserts that `first` leaves no gap and is not compacted,
    /// and that the entries are within [`MAX_APPEND_BYTES`].
    pub fn append(
        &self,
        group: GroupId,
        configuration: ConfigurationId,
        first: LogIndex,
        entries: &[Bytes],
        sync: bool,
    ) -> Result<(), WalError> {
        let (log, put) = ((group, configuration), Scratch::put_entries);
        self.append_with(log, first, (entries, put), sync, false)
    }

    /// Like [`Wal::append`], for one entry that consists of these pieces. With `uses_reserve`, it
    /// may take all free space.
    pub fn append_pieces(
        &self,
        log: (GroupId, ConfigurationId),
        index: LogIndex,
        pieces: &[Bytes],
        sync: bool,
        uses_reserve: bool,
    ) -> Result<(), WalError> {
        self.append_with(
            log,
            index,
            (pieces, Scratch::put_pieces),
            sync,
            uses_reserve,
        )
    }

    fn append_with(
        &self,
        (group, configuration): (GroupId, ConfigurationId),
        first: LogIndex,
        (entries, put): (&[Bytes], PutEntries),
        sync: bool,
        uses_reserve: bool,
    ) -> Result<(), WalError> {
        let region = region_id(group, configuration);
        self.check_failure()?;
        if entries.is_empty() {
            return if sync { self.sync() } else { Ok(()) };
        }
        let floor = self.floor(region);
        self.assert_no_gap(region, floor, first);
        self.admit(group, entries, uses_reserve)?;
        let mut scratch = self.take_scratch();
        if self.begins_at_or_below(region, floor) {
            scratch.put_compact(region, floor);
        }
        put(&mut scratch, region, self.mark(), first, entries);
        self.write(scratch, sync)
    }

    /// Makes durable everything that was appended before this call.
    pub fn sync(&self) -> Result<(), WalError> {
        self.sync_current(LogFile::sync_data)
    }

    /// Like [`Wal::sync`], but threads that wait for the disk together share one sync.
    ///
    /// # Errors
    /// The log has failed.
    pub fn sync_shared(&self) -> Result<(), WalError> {
        self.sync_current(|file| file.sync_up_to(file.written()))
    }

    fn sync_current(&self, sync: fn(&LogFile)) -> Result<(), WalError> {
        self.check_failure()?;
        // A file is synced before the next one is begun, so only the current one can be behind.
        // Appends need the lock too, so it is released before the disk is waited for.
        let current = self.current.lock().clone();
        if let Some(file) = current {
            sync(&file);
        }
        self.check_failure()
    }

    /// Whether the next append begins a new file. That takes several syncs, even if none is
    /// requested.
    pub fn is_file_full(&self) -> bool {
        let current = self.current.lock();
        current
            .as_ref()
            .is_some_and(|file| file.written() >= self.file_bytes)
    }

    /// The last index of a log; `None` if it has no entries, including when all were compacted.
    pub fn last_index(&self, group: GroupId, configuration: ConfigurationId) -> Option<LogIndex> {
        let region = region_id(group, configuration);
        let (_, last) = self.present(region, self.floor(region))?;
        Some(last)
    }

    /// The first index of a log that is still there; `None` if it has no entries.
    pub fn first_index(&self, group: GroupId, configuration: ConfigurationId) -> Option<LogIndex> {
        let region = region_id(group, configuration);
        let (first, _) = self.present(region, self.floor(region))?;
        Some(first)
    }

    /// The highest index of a log that was ever compacted.
    pub fn compacted_index(&self, group: GroupId, configuration: ConfigurationId) -> LogIndex {
        self.floor(region_id(group, configuration))
    }

    /// Every (group, configuration) that has anything in the log, in order.
    pub fn regions(&self) -> Vec<(GroupId, ConfigurationId)> {
        let mut regions = self.engine.raft_groups();
        regions.sort_unstable();
        regions.into_iter().map(region_parts).collect()
    }

    /// Reads entries from `from` on, about `max_bytes` of them but at least one, and passes each to
    /// `f`. Returns the index to continue with. A read from behind the last entry calls nothing.
    ///
    /// `Missing` if the log does not reach back to `from`. Damage is `Fatal`, and the error names
    /// its place.
    pub fn read<E: From<WalError>>(
        &self,
        group: GroupId,
        configuration: ConfigurationId,
        from: LogIndex,
        max_bytes: usize,
        f: &mut Visit<'_, E>,
    ) -> Result<LogIndex, E> {
        self.check_failure()?;
        let region = region_id(group, configuration);
        let present = self.present(region, self.floor(region));
        let Some((first, last)) = present.filter(|(_, last)| from <= *last) else {
            return Ok(from);
        };
        if from < first {
            let missing = WalError::Missing {
                index: from,
                first,
                last,
            };
            return Err(missing.into());
        }
        let end = last.next().0.min(from.0 + MAX_READ_ENTRIES);
        let records = self.fetch(region, from.0, end, Some(max_bytes))?;
        let mut next = from;
        for record in &records {
            f(record.index, &record.payload)?;
            next = record.index.next();
        }
        Ok(next)
    }

    /// Like [`Wal::read`], for a thread under which the log may be trimmed. So a failure only means
    /// that `visit` gets no entries.
    pub fn read_beside_trimming(
        &self,
        (group, configuration): (GroupId, ConfigurationId),
        wanted: std::ops::RangeInclusive<LogIndex>,
        max_bytes: usize,
        visit: &mut dyn FnMut(&[u8]),
    ) {
        let (region, (from, to)) = (region_id(group, configuration), wanted.into_inner());
        let _nobody_purges = self.purging.lock();
        if let Some((first, last)) = self.present(region, self.floor(region))
            && (first..=last.min(to)).contains(&from)
        {
            let end = last.min(to).next().0.min(from.0 + MAX_READ_ENTRIES);
            let records = self.fetch_once(region, from.0, end, Some(max_bytes));
            records.iter().flatten().for_each(|it| visit(&it.payload));
        }
    }

    /// Drops the entries up to and including `up_to`, which are no longer needed. Then calls
    /// [`Wal::purge`] and returns its result.
    ///
    /// Works below the reserve. After a crash some compacted entries may be there again, but none
    /// of a compaction that reached the disk.
    pub fn compact(
        &self,
        group: GroupId,
        configuration: ConfigurationId,
        up_to: LogIndex,
    ) -> Result<Vec<(GroupId, ConfigurationId)>, WalError> {
        self.check_failure()?;
        let region = region_id(group, configuration);
        if self
            .first_index(group, configuration)
            .map_or(self.floor(region) < up_to, |first| first <= up_to)
        {
            let mut scratch = self.take_scratch();
            scratch.put_mark(region, self.mark());
            scratch.put_compact(region, up_to);
            scratch.put_floor(region, up_to);
            self.write(scratch, false)?;
        }
        self.purge()
    }

    /// Removes files that hold only compacted entries, once the log is above its purge size; a few
    /// old entries of other groups may be rewritten for this. Returns the logs that keep old files
    /// alive and should be compacted as well: the engine moves their entries out of the way by
    /// itself only after many such calls.
    pub fn purge(&self) -> Result<Vec<(GroupId, ConfigurationId)>, WalError> {
        self.check_failure()?;
        self.require_files()?;
        let _purging = self.purging.lock();
        let regions = self
            .with_block_cache(|| self.engine.purge_expired_files())
            .map_err(|error| self.refusal(&error))?;
        self.check_failure()?;
        Ok(regions.into_iter().map(region_parts).collect())
    }

    /// Tries again to remove unneeded files that could not be removed. The error is the reason why
    /// one still cannot be. They take up room, but nothing else depends on them.
    pub fn remove_unneeded(&self) -> Result<(), String> {
        self.unneeded.remove(&self.health, &self.manifest)
    }

    /// Size of the log on disk, reserved space included. Checks every file.
    pub fn size_bytes(&self) -> u64 {
        let Ok(entries) = fs::read_dir(&self.dir) else {
            return 0;
        };
        entries
            .filter_map(|entry| entry.ok()?.metadata().ok())
            .map(|metadata| metadata.blocks() * 512)
            .sum()
    }

    /// Number of the file that is being appended to. Only earlier ones can be removed.
    pub fn file_number(&self) -> u64 {
        self.current.lock().as_ref().map_or(0, |file| file.seq())
    }

    /// Free space on the log's disk; `None` if the system does not tell.
    pub fn free_bytes(&self) -> Option<u64> {
        sys::free_bytes(&self.dir).ok()
    }

    /// Size of the log's disk; `None` if the system does not tell.
    pub fn disk_bytes(&self) -> Option<u64> {
        sys::total_bytes(&self.dir).ok()
    }

    /// The free space that appends leave alone.
    pub fn reserve_bytes(&self) -> u64 {
        self.space.reserve_bytes()
    }

    /// Changes [`WalOptions::reserve_bytes`].
    pub fn set_reserve(&self, bytes: u64) {
        self.space.set_reserve(bytes);
    }

    /// Makes appends leave this much free for other files, if that is more than the reserve.
    pub fn set_claimed(&self, bytes: u64) {
        self.space.set_claimed(bytes);
    }

    /// Durations of the syncs since the log was opened.
    pub fn sync_times(&self) -> SyncTimes {
        *self.health.sync_times.lock()
    }

    /// The reason why the log has failed for good, if it has.
    pub fn failure(&self) -> Option<String> {
        self.health.failure()
    }
}

impl Wal {
    fn check_failure(&self) -> Result<(), WalError> {
        match self.health.failure() {
            Some(reason) => Err(WalError::Fatal { reason }),
            None => Ok(()),
        }
    }

    /// Checks whether entries may be appended now. Asserts that they fit into one record.
    fn admit(&self, group: GroupId, entries: &[Bytes], uses_reserve: bool) -> Result<(), WalError> {
        let bytes: usize = entries.iter().map(Bytes::len).sum();
        assert!(
            bytes <= MAX_APPEND_BYTES,
            "an append of {bytes} bytes to group {group}"
        );
        // They are counted in any case, so that the next look at the disk comes in time.
        let admitted = self.space.admit(bytes as u64);
        if uses_reserve { Ok(()) } else { admitted }
    }

    fn mark(&self) -> DurableExtent {
        let file = self.current.lock().clone();
        DurableExtent {
            tag: self.tag,
            seq: file.as_ref().map_or(0, |file| file.seq() as u32),
            durable: file.map_or(0, |file| file.durable()),
        }
    }

    /// Writes a filled batch. After an error, either nothing of the batch is in the log, or the log
    /// has failed.
    fn write(&self, mut scratch: Scratch, sync: bool) -> Result<(), WalError> {
        self.require_files()?;
        let writing = self.writing.read();
        let result = self.engine.write(&mut scratch.batch, sync);
        if std::mem::take(&mut scratch.moves_floor) {
            self.floors.lock().clear();
        }
        drop(writing);
        self.check_failure()?;
        match result {
            Ok(_) => {
                self.put_back(scratch);
                self.sync_ahead();
                Ok(())
            }
            Err(error) => Err(self.refusal(&error)),
        }
    }

    /// Requests a sync of data that was written long ago. Otherwise, if no caller syncs, a whole
    /// file waits for the engine's sync at its end, and the append that reaches the end blocks for
    /// tens of milliseconds, on a thread that serves connections.
    fn sync_ahead(&self) {
        if let Some(file) = self.current.lock().as_ref()
            && file.is_behind()
        {
            // If the syncer is busy, a later append will try again.
            let _ = self.syncer.try_send(file.clone());
        }
    }

    /// Converts an error of the engine after which the log has not failed: the request was not
    /// carried out, because there was no room, or no file could be created.
    fn refusal(&self, error: &raft_engine::Error) -> WalError {
        use raft_engine::Error::{Corruption, Io};
        if let Corruption(_) = error {
            return self.damage(&error.to_string());
        }
        if let Err(fatal) = self.check_failure() {
            return fatal;
        }
        let reason = match error {
            Io(source) => format!("{source}, in {}", self.dir.display()),
            error => error.to_string(),
        };
        match error {
            Io(source) if sys::is_full(source) => WalError::Full { reason },
            _ => WalError::Refused { reason },
        }
    }

    /// Damage found by a read, with file and offset if the scan finds it as well.
    fn damage(&self, reason: &str) -> WalError {
        let place = scan::locate_damage(&self.dir, self.tag);
        let reason = place.map_or(reason.to_owned(), |place| place.to_string());
        self.health.fail(reason.clone());
        WalError::Fatal { reason }
    }

    fn take_scratch(&self) -> Scratch {
        self.pool.lock().pop().unwrap_or_else(Scratch::new)
    }

    fn put_back(&self, scratch: Scratch) {
        let mut pool = self.pool.lock();
        if pool.len() < MAX_POOL {
            pool.push(scratch);
        }
    }

    fn fetch_once(
        &self,
        region: u64,
        begin: u64,
        end: u64,
        max_bytes: Option<usize>,
    ) -> Result<Vec<Record>, raft_engine::Error> {
        let mut records = Vec::new();
        self.with_block_cache(|| {
            self.engine
                .fetch_entries_to::<Extension>(region, begin, end, max_bytes, &mut records)
        })?;
        Ok(records)
    }

    /// Reads entries. The engine looks up their places and then reads there; a purge may have moved
    /// them in between, which looks like damage. So an error of a read counts only if it persists
    /// while no purge runs.
    fn fetch(
        &self,
        region: u64,
        begin: u64,
        end: u64,
        max_bytes: Option<usize>,
    ) -> Result<Vec<Record>, WalError> {
        let fetch = || self.fetch_once(region, begin, end, max_bytes);
        fetch().or_else(|_| {
            let _nobody_purges = self.purging.lock();
            fetch().map_err(|error| self.damage(&error.to_string()))
        })
    }

    /// Runs a function that reads blocks through the engine. The engine caches the last block per
    /// thread, under a key that is the same for every log of the process: a thread that has read
    /// another log, as in a simulation of several nodes, would be given that log's bytes.
    fn with_block_cache<T: Send>(&self, read: impl FnOnce() -> T + Send) -> T {
        thread_local! {
            static READ_BEFORE: Cell<u64> = const { Cell::new(0) };
        }
        let other = READ_BEFORE.get();
        if other == 0 || other == self.id {
            READ_BEFORE.set(self.id);
            return read();
        }
        std::thread::scope(|scope| {
            let reader = threads::spawn_scoped(scope, "log-read", read)
                .expect("a process with several logs has room for a thread");
            reader
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

fn engine_config(dir: &str, options: &WalOptions) -> Config {
    Config {
        dir: dir.to_owned(),
        recovery_mode: RecoveryMode::AbsoluteConsistency,
        recovery_threads: 2,
        batch_compression_threshold: ReadableSize(0),
        target_file_size: ReadableSize(options.file_bytes),
        purge_threshold: ReadableSize(options.purge_bytes),
        enable_log_recycle: false,
        ..Config::default()
    }
}
