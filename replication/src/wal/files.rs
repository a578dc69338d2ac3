//! The engine's view of the file system, with information that the engine does not keep.
//!
//! Owns the log's files: which one is being written, how far it is written and durable, and whether
//! anything has failed for good. The engine panics when a sync fails, moves to a new file when a
//! write finds no room, and cannot sync without writing. This module, which the engine calls for
//! all its I/O, turns the first into a state, the second into a plain refusal, and adds the third:
//!
//! - A failed sync, a write that fails for another reason than room, or a failed truncation puts
//!   the log into the *failed* state. The engine is told that the sync succeeded, so that it does
//!   not panic, and everything after it is refused: no write, no creation, no removal. The
//!   [`Wal`](super::Wal) checks the state before it acknowledges anything.
//! - A write without room leaves the file as it was: the engine goes back and truncates.
//!
//! It also makes small appends and their syncs cheaper: see `ZERO_AHEAD_BYTES`.
//!
//! One panic of the engine remains: a failed sync of the directory when a new file is started. It
//! ends the process, which the failed state requires of the node anyway. A missing descriptor for
//! that sync is detected before ([`LogFiles::create`]).
//!
//! *Invariant: no record is copied and no file is deleted while an earlier append is not synced.*
//! The engine decides by its memory what is still needed. If a power cut took the append that made
//! a record obsolete, neither would be left.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::time::Instant;

use bailiwick_runtime::threads;
use parking_lot::Mutex;
use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};

use super::obsolete::{ObsoleteFiles, remove_file};
use super::scan::{FILE_HEADER_BYTES, are_whole_records};
use super::sync_times::SyncTimes;
use crate::log_file_name::{FileName, FileQueue};
use crate::log_manifest::SharedManifest;
use crate::sys;

/// Size of unsynced data from which on it is synced in the background.
const SYNC_AHEAD_BYTES: u64 = 1 << 20;
/// Small records are written over zeros, which are written in aligned pieces of this size.
///
/// While syncs are frequent, that spares them the wait for the file system's own journal, which
/// reserved space needs when it is first written: nearly half of a sync's time. While they are rare,
/// the page cache gets one large page for a piece, instead of several small ones for each record:
/// nearly half of the system's work for the log.
const ZERO_AHEAD_BYTES: u64 = 256 << 10;
/// Syncs up to this size count as frequent, and from [`SYNC_AHEAD_BYTES`] on as rare. In between,
/// zeros save less than it costs to write everything to the disk twice.
const SMALL_SYNC_BYTES: u64 = 64 << 10;
/// A check of the current file reads its new records only up to this size, while they are cached.
const CHECKED_BYTES_MAX: u64 = SYNC_AHEAD_BYTES;
static ZEROS: [u8; ZERO_AHEAD_BYTES as usize] = [0; ZERO_AHEAD_BYTES as usize];

/// Whether the files of a log can still be trusted, and how fast they sync; shared by all of them.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The first failure after which nothing can be trusted.
    failure: Mutex<Option<String>>,
    /// True if there is a failure; avoids the lock while there is none.
    failed: AtomicBool,
    pub(crate) sync_times: Mutex<SyncTimes>,
    #[cfg(test)]
    pub(crate) faults: Faults,
}

/// Failures that a test switches on.
#[cfg(test)]
#[derive(Debug, Default)]
pub(crate) struct Faults {
    pub(crate) sync: AtomicBool,
    pub(crate) write: AtomicBool,
    pub(crate) room: AtomicBool,
    pub(crate) truncate: AtomicBool,
    /// There is no descriptor left for a new file.
    pub(crate) descriptors: AtomicBool,
    /// No file can be removed.
    pub(crate) removal: AtomicBool,
    /// Called once, when the engine is about to read a file.
    pub(crate) before_read: Mutex<Option<Hook>>,
    /// Called once, in the middle of a sync.
    pub(crate) during_sync: Mutex<Option<Hook>>,
}

#[cfg(test)]
pub(crate) struct Hook(pub(crate) Box<dyn FnOnce() + Send>);

#[cfg(test)]
impl std::fmt::Debug for Hook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hook")
    }
}

impl Health {
    /// The failure that ended this log, if there was one.
    pub(crate) fn failure(&self) -> Option<String> {
        if !self.failed.load(Ordering::Acquire) {
            return None;
        }
        self.failure.lock().clone()
    }

    /// Ends this log; the first reason is kept.
    pub(crate) fn fail(&self, reason: String) {
        self.failure.lock().get_or_insert(reason);
        self.failed.store(true, Ordering::Release);
    }

    pub(super) fn check(&self) -> io::Result<()> {
        match self.failure() {
            Some(reason) => Err(io::Error::other(reason)),
            None => Ok(()),
        }
    }
}

/// One open file of the log.
///
/// Invariant: `durable <= written`, both offsets in this file.
#[derive(Debug)]
pub(crate) struct LogFile {
    file: File,
    path: PathBuf,
    name: Option<FileName>,
    written: AtomicU64,
    /// Shared with the manifest.
    durable: Arc<AtomicU64>,
    /// End of the zeros that were last written in advance.
    zeroed: AtomicU64,
    /// End of the space that the engine has reserved.
    reserved: AtomicU64,
    /// Size of the last sync, from which the next ones are predicted.
    last_sync_bytes: AtomicU64,
    /// Held during a sync. The kernel reports a lost write once, so of two syncs at the same time
    /// one could succeed before the other has recorded the failure. Also held during a truncation,
    /// so that a sync does not vouch for bytes that were cut meanwhile.
    syncing: Mutex<()>,
    /// Number of truncations, so that a check does not take one for damage.
    cuts: AtomicU64,
    /// What [`LogFile::has_kept_content`] has last seen.
    sample: Mutex<Option<ContentSample>>,
    health: Arc<Health>,
}

/// The last bytes that a file had at some time. They include the checksum of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ContentSample {
    end: u64,
    bytes: [u8; 8],
    cuts: u64,
}

impl LogFile {
    fn new(file: File, path: &Path, health: &Arc<Health>) -> io::Result<LogFile> {
        let len = file.metadata()?.len();
        Ok(LogFile {
            file,
            path: path.to_owned(),
            name: FileName::parse(path),
            // At a start, the scan has synced the file's content before the engine opens it.
            written: AtomicU64::new(len),
            durable: Arc::new(AtomicU64::new(len)),
            zeroed: AtomicU64::new(0),
            reserved: AtomicU64::new(len),
            last_sync_bytes: AtomicU64::new(SMALL_SYNC_BYTES + 1),
            syncing: Mutex::new(()),
            cuts: AtomicU64::new(0),
            sample: Mutex::new(None),
            health: health.clone(),
        })
    }

    /// The file's sequence number.
    pub(crate) fn seq(&self) -> u64 {
        self.name.map_or(0, |name| name.seq)
    }

    /// Offset before which every byte is durable.
    pub(crate) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    /// Offset of the next record.
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// The path of this file, if it now names another one or other content.
    pub(super) fn replaced_path(&self) -> Option<PathBuf> {
        let (open, named) = (self.file.metadata().ok()?, self.path.metadata().ok()?);
        (open.ino() != named.ino() || !self.has_kept_content()).then(|| self.path.clone())
    }

    /// Whether the end that the previous call saw is still there. The length does not show that
    /// another program has cut or overwritten the file, because the next append restores it.
    fn has_kept_content(&self) -> bool {
        let mut sample = self.sample.lock();
        if let Some(earlier) = *sample
            && self
                .sample_before(earlier.end)
                .is_some_and(|now| now.cuts == earlier.cuts && now != earlier)
        {
            return false;
        }
        let Some(latest) = self.sample_before(self.written()) else {
            return true;
        };
        let earlier = sample.filter(|it| it.cuts == latest.cuts);
        if self.has_hole(earlier.map_or(0, |it| it.end), latest) {
            return false;
        }
        *sample = Some(latest);
        true
    }

    /// Whether records between `start` and a sample are missing, as after the file was overwritten
    /// with a copy that was made since the previous check.
    fn has_hole(&self, start: u64, latest: ContentSample) -> bool {
        let start = start.max(FILE_HEADER_BYTES as u64);
        let len = latest.end.saturating_sub(start);
        if len > CHECKED_BYTES_MAX {
            return latest.bytes == [0; 8];
        }
        let mut bytes = vec![0; len as usize];
        self.file.read_exact_at(&mut bytes, start).is_ok()
            && !are_whole_records(&bytes)
            && self.cuts.load(Ordering::Acquire) == latest.cuts
    }

    fn sample_before(&self, end: u64) -> Option<ContentSample> {
        let (mut bytes, cuts) = ([0; 8], self.cuts.load(Ordering::Acquire));
        let offset = end.checked_sub(bytes.len() as u64)?;
        self.file.read_exact_at(&mut bytes, offset).ok()?;
        Some(ContentSample { end, bytes, cuts })
    }

    /// Adds the file to the manifest in memory; false if it was there. Its name must be durable
    /// before the manifest is written.
    fn enlist(&self, manifest: &SharedManifest) -> bool {
        let insert = |name| manifest.lock().files.insert(name, self.durable.clone());
        self.name.is_some_and(|name| insert(name).is_none())
    }

    /// Makes all written bytes durable, unless another thread's sync does.
    fn sync_rest(&self) -> io::Result<()> {
        self.sync_up_to(self.written());
        self.health.check()
    }

    /// Whether it is time for a sync that no caller has requested.
    pub(crate) fn is_behind(&self) -> bool {
        self.written().saturating_sub(self.durable()) >= SYNC_AHEAD_BYTES
    }

    fn has_small_syncs(&self) -> bool {
        self.last_sync_bytes.load(Ordering::Relaxed) <= SMALL_SYNC_BYTES
    }

    fn has_large_syncs(&self) -> bool {
        self.last_sync_bytes.load(Ordering::Relaxed) >= SYNC_AHEAD_BYTES
    }

    /// Makes all written bytes durable. After a failure it does nothing and promises nothing.
    pub(crate) fn sync_data(&self) {
        self.sync_up_to(u64::MAX);
    }

    /// Like [`LogFile::sync_data`], but skips the sync if another one has reached the offset `end`.
    pub(crate) fn sync_up_to(&self, end: u64) {
        if self.durable() >= end {
            return;
        }
        let _alone = self.syncing.lock();
        if self.durable() >= end || self.health.failure().is_some() {
            return;
        }
        let written = self.written();
        match self.try_sync() {
            Ok(()) => {
                let before = self.durable.fetch_max(written, Ordering::AcqRel);
                let bytes = written.saturating_sub(before);
                self.last_sync_bytes.store(bytes, Ordering::Relaxed);
            }
            Err(error) => self.fail("sync", &error),
        }
    }

    /// Syncs until the file is no longer behind, so that the disk does not idle until the next append.
    /// Frees the cached pages that were durable before each sync. They are rarely read, and the system
    /// would otherwise keep finding and clearing new pages for a log that grows fast.
    fn sync_and_uncache(&self) {
        while self.is_behind() && self.health.check().is_ok() {
            let durable = self.durable();
            self.sync_data();
            if durable > 0 {
                // A failure only costs that saving.
                let _ = sys::forget_cached(&self.file, Some(durable));
            }
        }
    }

    fn try_sync(&self) -> io::Result<()> {
        #[cfg(test)]
        if self.health.faults.sync.load(Ordering::Relaxed) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        #[cfg(test)]
        if let Some(Hook(call)) = { self.health.faults.during_sync.lock().take() } {
            call();
        }
        let began = Instant::now();
        self.file.sync_data()?;
        self.health.sync_times.lock().record(began.elapsed());
        Ok(())
    }

    fn try_write(&self, buf: &[u8], offset: u64) -> io::Result<usize> {
        #[cfg(test)]
        if self.health.faults.write.load(Ordering::Relaxed) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        #[cfg(test)]
        if self.health.faults.room.load(Ordering::Relaxed) {
            // Half a record stays behind, as on a disk that runs full.
            self.file.write_all_at(&buf[..buf.len() / 2], offset)?;
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        self.file.write_at(buf, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let _no_sync = self.syncing.lock();
        self.health.check()?;
        #[cfg(test)]
        if self.health.faults.truncate.load(Ordering::Relaxed) {
            let error = io::Error::from_raw_os_error(libc::EIO);
            self.fail("truncate", &error);
            return Err(error);
        }
        self.file.set_len(len).inspect_err(|error| {
            self.fail("truncate", error);
        })?;
        self.cuts.fetch_add(1, Ordering::AcqRel);
        self.written.fetch_min(len, Ordering::AcqRel);
        self.durable.fetch_min(len, Ordering::AcqRel);
        self.zeroed.fetch_min(len, Ordering::Relaxed);
        self.reserved.fetch_min(len, Ordering::Relaxed);
        Ok(())
    }

    /// Writes zeros up to the end of the piece in which a record of `len` bytes at `offset` will
    /// end, within the reserved space, if that pays. Only the engine's writer calls it, one record
    /// at a time. A failure only costs that saving.
    fn zero_ahead(&self, offset: u64, len: u64) {
        let (end, zeroed) = (offset + len, self.zeroed.load(Ordering::Relaxed));
        let is_small = len <= ZERO_AHEAD_BYTES / 2;
        if end <= zeroed || !is_small || !(self.has_small_syncs() || self.has_large_syncs()) {
            return;
        }
        let piece_end = end.next_multiple_of(ZERO_AHEAD_BYTES);
        let from = (piece_end - ZERO_AHEAD_BYTES)
            .max(zeroed)
            .max(self.written());
        let to = piece_end.min(self.reserved.load(Ordering::Relaxed));
        if from < to
            && self
                .file
                .write_all_at(&ZEROS[..(to - from) as usize], from)
                .is_ok()
        {
            self.zeroed.store(to, Ordering::Relaxed);
        }
    }

    fn fail(&self, doing: &str, error: &io::Error) {
        self.health
            .fail(format!("cannot {doing} {}: {error}", self.path.display()));
    }

    fn is(&self, queue: FileQueue) -> bool {
        self.name.is_some_and(|name| name.queue == queue)
    }
}

impl Handle for LogFile {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.set_len(offset as u64)
    }

    fn file_size(&self) -> io::Result<usize> {
        Ok(self.file.metadata()?.len() as usize)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data();
        Ok(())
    }
}

/// A position in a log file, for reading or for appending.
pub(crate) struct Cursor {
    file: Arc<LogFile>,
    offset: u64,
    /// `None` for a reader.
    log: Option<LogFiles>,
}

impl Read for Cursor {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let len = self.file.file.read_at(buf, self.offset)?;
        self.offset += len as u64;
        Ok(len)
    }
}

impl Write for Cursor {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.file.health.check()?;
        if let Some(log) = &self.log {
            log.before_write(&self.file, self.offset)?;
        }
        self.file.zero_ahead(self.offset, buf.len() as u64);
        let len = self.file.try_write(buf, self.offset).inspect_err(|error| {
            if !sys::is_full(error) && error.kind() != io::ErrorKind::Interrupted {
                self.file.fail("write", error);
            }
        })?;
        self.offset += len as u64;
        // A part of a record may be cut off again, so no sync may count it as durable.
        if len == buf.len() {
            self.file.written.fetch_max(self.offset, Ordering::AcqRel);
        }
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for Cursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let (base, by) = match to {
            SeekFrom::Start(offset) => (offset, 0),
            SeekFrom::Current(by) => (self.offset, by),
            SeekFrom::End(by) => (self.file.file.metadata()?.len(), by),
        };
        self.offset = base
            .checked_add_signed(by)
            .ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}

impl WriteExt for Cursor {
    fn truncate(&mut self, offset: usize) -> io::Result<()> {
        self.file.set_len(offset as u64)?;
        self.offset = offset as u64;
        Ok(())
    }

    fn allocate(&mut self, offset: usize, size: usize) -> io::Result<()> {
        // Allocating can wait for the disk during a large sync, which gains nothing from it.
        if !self.file.has_large_syncs() {
            sys::allocate(&self.file.file, offset as u64, size as u64)?;
        }
        let end = (offset + size) as u64;
        self.file.reserved.fetch_max(end, Ordering::Relaxed);
        Ok(())
    }
}

/// Starts a thread that syncs the files sent to it. It accepts a file only while it is idle, and
/// ends with the sender.
pub(crate) fn start_syncer() -> io::Result<SyncSender<Arc<LogFile>>> {
    let (sender, files) = mpsc::sync_channel::<Arc<LogFile>>(0);
    threads::spawn("log-sync", move || {
        files.iter().for_each(|file| file.sync_and_uncache())
    })?;
    Ok(sender)
}

/// The file that is being appended to, once there is one.
pub(crate) type Current = Arc<Mutex<Option<Arc<LogFile>>>>;

/// The file system that the engine uses.
#[derive(Clone, Default)]
pub(crate) struct LogFiles {
    pub(crate) health: Arc<Health>,
    pub(crate) current: Current,
    pub(crate) unneeded: Arc<ObsoleteFiles>,
    pub(crate) manifest: SharedManifest,
}

impl LogFiles {
    /// Makes the files durable that the engine creates for a new log; it syncs only later ones.
    pub(super) fn settle(&self, dir: &Path) -> io::Result<()> {
        self.sync_appends()?;
        sys::sync_dir(dir)?;
        let current = self.current.lock().clone();
        if let Some(file) = current {
            file.enlist(&self.manifest);
        }
        Ok(())
    }

    fn sync_appends(&self) -> io::Result<()> {
        let current = self.current.lock().clone();
        current.map_or(Ok(()), |file| file.sync_rest())
    }

    #[inline]
    fn before_write(&self, file: &Arc<LogFile>, offset: u64) -> io::Result<()> {
        if file.is(FileQueue::Append) {
            // The engine stays with its file if the next one has no room for a header.
            *self.current.lock() = Some(file.clone());
        }
        if file.is(FileQueue::Rewrite) {
            self.sync_appends()?;
            // The rewrite file has no sync marks, so at most its last record may be in flight: a bad
            // record before a good one can then only be damage.
            file.sync_rest()?;
        }
        if offset == FILE_HEADER_BYTES as u64 && file.enlist(&self.manifest) {
            // After a failure, the manifest on disk is still true; it only lists less.
            let _ = self.manifest.lock().write_or_void();
        }
        Ok(())
    }
}

impl FileSystem for LogFiles {
    type Handle = LogFile;
    type Reader = Cursor;
    type Writer = Cursor;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<LogFile> {
        self.health.check()?;
        #[cfg(test)]
        if self.health.faults.descriptors.load(Ordering::Relaxed) {
            return Err(io::Error::from_raw_os_error(libc::EMFILE));
        }
        // After creating the file the engine opens the directory, and panics if it cannot. So this
        // descriptor is taken first, and released at the end.
        let _directory = path.as_ref().parent().map(File::open).transpose()?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)?;
        LogFile::new(file, path.as_ref(), &self.health)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<LogFile> {
        let write = permission == Permission::ReadWrite;
        let file = OpenOptions::new().read(true).write(write).open(&path)?;
        let file = LogFile::new(file, path.as_ref(), &self.health)?;
        file.enlist(&self.manifest);
        Ok(file)
    }

    /// A file that cannot be removed yet does not fail the engine's operation; the caller that
    /// purges the log is told.
    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        self.health.check()?;
        let path = path.as_ref();
        let Some(name) = FileName::parse(path) else {
            return remove_file(path, &self.health);
        };
        self.sync_appends()?;
        self.unneeded.push(name, path);
        let _ = self.unneeded.remove(&self.health, &self.manifest);
        Ok(())
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        self.health.check()?;
        std::fs::rename(from, to)
    }

    fn new_reader(&self, file: Arc<LogFile>) -> io::Result<Cursor> {
        #[cfg(test)]
        if let Some(Hook(call)) = { self.health.faults.before_read.lock().take() } {
            call();
        }
        Ok(Cursor {
            file,
            offset: 0,
            log: None,
        })
    }

    fn new_writer(&self, file: Arc<LogFile>) -> io::Result<Cursor> {
        if file.is(FileQueue::Append) {
            *self.current.lock() = Some(file.clone());
        }
        Ok(Cursor {
            file,
            offset: 0,
            log: Some(self.clone()),
        })
    }
}
