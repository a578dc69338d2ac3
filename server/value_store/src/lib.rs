//! Values of the disk tier, under dense ids.
//!
//! The engine is `lsm-tree`, the core of fjall, with the values apart from the index. It has no
//! journal and no threads: a value is written once, and all work is done by the caller. Each range
//! of ids has a tree of its own, so that a step of reclaiming takes no longer in a large store.

mod files;
mod shard;
mod view;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::{Mutex, RwLock};

use shard::Shard;

const MIB: u64 = 1 << 20;
/// Part of the format on disk.
const IDS_PER_SHARD: u32 = 1 << 20;
/// Each full buffer becomes a file, and opening takes time for each file.
const BUFFER_BYTES: u64 = 8 * MIB;
/// Percentage of dead bytes in a shard from which `maintain` reclaims.
const WASTE_TO_RECLAIM: u64 = 15;
/// Percentage from which `put` does so too, because `maintain` does not keep up.
const WASTE_TO_SLOW_WRITES: u64 = 25;

/// Sets the number of files that all stores together keep open, unless one was opened already.
pub fn limit_open_files(count: usize) {
    shard::OPEN_FILES_MAX.store(count, Relaxed);
}

/// Immutable values in a directory. Dropping it is like a crash: it does not sync.
pub struct ValueStore {
    directory: PathBuf,
    /// The directory, locked against a second store.
    handle: File,
    shards: RwLock<BTreeMap<u32, Arc<Shard>>>,
    /// Held for every change. Reads do not take it.
    writer: Mutex<Writer>,
    disk_bytes: AtomicU64,
}

#[derive(Default)]
struct Writer {
    buffered: u64,
    buffered_at_maintenance: u64,
    /// Bytes that may be put before the free space is looked up again.
    allowance: u64,
}

impl ValueStore {
    /// Opens the store, or creates it.
    ///
    /// # Errors
    /// `InvalidData` for damaged or missing files, `WouldBlock` if the store is open already.
    pub fn open(directory: &Path) -> io::Result<Self> {
        named(directory, || {
            files::create_directory(&std::path::absolute(directory)?)?;
            let handle = File::open(directory)?;
            handle.try_lock()?;
            let mut shards = BTreeMap::new();
            for (number, path) in files::numbered(directory)? {
                shards.insert(number, Arc::new(Shard::open(&path)?));
            }
            Ok(Self {
                directory: fs::canonicalize(directory)?,
                handle,
                disk_bytes: AtomicU64::new(shards.values().map(|shard| shard.disk_bytes()).sum()),
                shards: RwLock::new(shards),
                writer: Mutex::default(),
            })
        })
    }

    /// Stores a value, in place of any that has this id.
    ///
    /// # Errors
    /// `StorageFull` if too little room would be left for reclaiming, `InvalidInput` for a value
    /// that is empty or over 1 GiB. After an error, the id may or may not have the new value.
    pub fn put(&self, id: u32, value: &[u8]) -> io::Result<()> {
        named(&self.directory, || {
            let length = value.len() as u64;
            if !(1..=1024 * MIB).contains(&length) {
                let message = "a value must have between 1 byte and 1 GiB";
                return Err(io::Error::new(ErrorKind::InvalidInput, message));
            }
            let writer = &mut *self.writer.lock();
            // While flushes fail, the buffer must not grow.
            self.flush_down_to(writer, BUFFER_BYTES)?;
            if writer.allowance < length {
                let reserve = (self.disk_bytes() / 4).clamp(MIB, 64 * MIB);
                self.require_room(writer.buffered + length + reserve)?;
                writer.allowance = length + MIB / 8;
            }
            writer.allowance -= length;
            let shard = self.shard_or_new(id)?;
            writer.buffered += shard.put(id, value);
            if writer.buffered > BUFFER_BYTES {
                self.flush_down_to(writer, BUFFER_BYTES)?;
                if shard.is_due(WASTE_TO_SLOW_WRITES) {
                    // The value is stored all the same, and `maintain` reports the failure.
                    let _ = self.reclaim(writer, &shard);
                }
            }
            Ok(())
        })
    }

    /// Reads a value.
    ///
    /// # Errors
    /// `InvalidData` if it is damaged, until it is replaced or removed.
    pub fn get(&self, id: u32) -> io::Result<Option<Vec<u8>>> {
        named(&self.directory, || {
            self.shard(id).map_or(Ok(None), |shard| shard.get(id))
        })
    }

    /// Removes a value, if there is one. This can reach the disk before the next `sync`.
    ///
    /// # Errors
    /// If the buffer cannot be written, except for a full disk: removals then wait in memory.
    pub fn remove(&self, id: u32) -> io::Result<()> {
        named(&self.directory, || {
            let writer = &mut *self.writer.lock();
            writer.buffered += self.shard(id).map_or(0, |shard| shard.remove(id));
            match self.flush_down_to(writer, BUFFER_BYTES) {
                Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
                result => result,
            }
        })
    }

    /// Makes all changes so far durable.
    ///
    /// # Errors
    /// `StorageFull`, or another failure to write. The changes are kept for the next attempt.
    pub fn sync(&self) -> io::Result<()> {
        named(&self.directory, || {
            self.flush_down_to(&mut self.writer.lock(), 0)
        })
    }

    /// Takes a step of reclaiming, if one is due. Writes wait for it.
    ///
    /// # Errors
    /// `StorageFull`, or `InvalidData` for a damaged index. Later calls try again.
    pub fn maintain(&self) -> io::Result<()> {
        named(&self.directory, || {
            let writer = &mut *self.writer.lock();
            let shards = self.all_shards();
            shards.iter().for_each(|shard| shard.tick());
            let due = shards.iter().filter(|shard| shard.is_due(WASTE_TO_RECLAIM));
            if let Some(shard) = due.max_by_key(|shard| shard.waste()) {
                self.reclaim(writer, shard)?;
            } else if writer.buffered == writer.buffered_at_maintenance {
                // An idle store gives its memory back.
                self.flush_down_to(writer, 0)?;
            }
            writer.buffered_at_maintenance = writer.buffered;
            Ok(())
        })
    }

    /// About the size of the files. What is still in the buffer does not count.
    pub fn disk_bytes(&self) -> u64 {
        self.disk_bytes.load(Relaxed)
    }

    /// A file that was removed from under the store, if there is one.
    pub fn missing_file(&self) -> Option<PathBuf> {
        self.all_shards()
            .iter()
            .find_map(|shard| shard.missing_file())
    }

    fn shard(&self, id: u32) -> Option<Arc<Shard>> {
        self.shards.read().get(&(id / IDS_PER_SHARD)).cloned()
    }

    fn all_shards(&self) -> Vec<Arc<Shard>> {
        self.shards.read().values().cloned().collect()
    }

    fn shard_or_new(&self, id: u32) -> io::Result<Arc<Shard>> {
        if let Some(shard) = self.shard(id) {
            return Ok(shard);
        }
        let number = id / IDS_PER_SHARD;
        let shard = Arc::new(Shard::open(&self.directory.join(number.to_string()))?);
        self.handle.sync_all()?;
        self.shards.write().insert(number, shard.clone());
        Ok(shard)
    }

    /// Returns the room beyond `bytes`. Asking first keeps us from filling the disk for others.
    fn require_room(&self, bytes: u64) -> io::Result<u64> {
        let disk = rustix::fs::fstatvfs(&self.handle)?;
        if disk.f_blocks == 0 {
            // This file system does not tell.
            return Ok(u64::MAX);
        }
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        free.checked_sub(bytes).ok_or_else(|| {
            let message = format!("the disk is full: {bytes} bytes are needed, {free} are free");
            io::Error::new(ErrorKind::StorageFull, message)
        })
    }

    fn flush_down_to(&self, writer: &mut Writer, limit: u64) -> io::Result<()> {
        while writer.buffered > limit
            && let Some(shard) = self
                .all_shards()
                .iter()
                .max_by_key(|shard| shard.buffered())
        {
            self.flush(writer, shard)?;
        }
        Ok(())
    }

    fn flush(&self, writer: &mut Writer, shard: &Shard) -> io::Result<()> {
        self.require_room(shard.room_to_flush())?;
        let buffered = shard.buffered();
        self.resizing(shard, || shard.flush())?;
        writer.buffered -= buffered;
        Ok(())
    }

    fn reclaim(&self, writer: &mut Writer, shard: &Shard) -> io::Result<()> {
        self.flush(writer, shard)?;
        let room = self.require_room(0)?;
        self.resizing(shard, || shard.reclaim(room))
    }

    fn resizing(&self, shard: &Shard, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let others = self.disk_bytes() - shard.disk_bytes();
        let result = work();
        self.disk_bytes.store(others + shard.disk_bytes(), Relaxed);
        result
    }
}

fn named<T>(directory: &Path, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    work().map_err(|error| {
        let message = format!("value store {}: {error}", directory.display());
        io::Error::new(kind_of(&error), message)
    })
}

fn kind_of(error: &io::Error) -> ErrorKind {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::UnexpectedEof => ErrorKind::InvalidData,
        ErrorKind::QuotaExceeded => ErrorKind::StorageFull,
        kind => kind,
    }
}

fn from_engine(error: lsm_tree::Error) -> io::Error {
    match error {
        lsm_tree::Error::Io(error) => io::Error::new(kind_of(&error), error),
        other => damaged(format_args!("a file ({other:?})")),
    }
}

fn damaged(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        format!("{what} is damaged or missing"),
    )
}
