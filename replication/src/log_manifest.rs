//! The file `LOGFILES`: which files the log must have, their minimum lengths, and its groups.
//!
//! Checksums cannot show that a file, or its end, is gone. The manifest can, and it is kept outside
//! `log/`, which may be a volume of its own.
//!
//! *Invariant: the manifest lists only bytes that were synced, and a file leaves it before it is
//! deleted.* So a log that has less is damaged.
//!
//! A manifest that is missing or invalid says nothing. Neither does one of another incarnation:
//! builds below level 8 delete files without updating it, but count each of their starts. That
//! allows it to be overwritten in place, which needs neither free space nor a new descriptor.
//!
//! ```text
//! file    = CRC-32 of content | length | content | zeros
//! content = format | incarnation | is rebuilding | count | (is rewrite | number | bytes)*
//!           | count | (group | length | consensus record)*
//! ```
//!
//! All numbers are little-endian u64.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::log_file_name::{FileName, FileQueue};
use crate::{Error, GroupId, durable, sys};

pub(crate) const LOG_MANIFEST: &str = "LOGFILES";
const FORMAT: u64 = 1;
/// The file grows in steps of this size.
const STEP_BYTES: usize = 4096;

/// The manifest, shared by a data directory and its log.
pub(crate) type SharedManifest = Arc<Mutex<LogManifest>>;

/// What the log is known to have.
#[derive(Debug, Default)]
pub(crate) struct LogManifest {
    path: PathBuf,
    /// Stays open after the first write.
    file: Option<File>,
    pub(crate) incarnation: u64,
    /// True while a damaged log is being replaced, so that the files there mean nothing.
    pub(crate) is_rebuilding: bool,
    /// The synced length of each file, which an open file keeps up to date.
    pub(crate) files: BTreeMap<FileName, Arc<AtomicU64>>,
    /// For each replicated group, a consensus record with its current members.
    pub(crate) groups: BTreeMap<GroupId, Vec<u8>>,
}

impl LogManifest {
    /// Reads the manifest of a data directory whose last start had this incarnation.
    pub(crate) fn read(dir: &Path, incarnation: u64) -> Result<LogManifest, Error> {
        let path = dir.join(LOG_MANIFEST);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            bytes => bytes.map_err(Error::io("cannot read", &path))?,
        };
        let stored = Self::decode(&bytes)
            .filter(|stored| stored.incarnation == incarnation || stored.is_rebuilding);
        Ok(LogManifest {
            path,
            incarnation,
            ..stored.unwrap_or_default()
        })
    }

    /// The length below which a file has lost synced bytes.
    pub(crate) fn synced_bytes(&self, name: FileName) -> u64 {
        let synced = self.files.get(&name);
        synced.map_or(0, |bytes| bytes.load(Ordering::Acquire))
    }

    /// Writes the manifest to a new file, so that a crash leaves either the old content or the new.
    pub(crate) fn replace(&mut self) -> io::Result<()> {
        self.file = None;
        let write = |file: &mut File| file.write_all_at(&self.encode(), 0);
        durable::replace(
            &self.path,
            &self.path.with_extension("tmp"),
            durable::SHARED,
            write,
        )
    }

    /// Overwrites the manifest in place.
    pub(crate) fn write(&mut self) -> io::Result<()> {
        let bytes = self.encode();
        let file = self.file()?;
        file.write_all_at(&bytes, 0)?;
        file.sync_data()
    }

    /// Ensures that the previous content is no longer on disk. If the new one cannot be written,
    /// none is left: a full disk must not prevent the deletion of log files.
    pub(crate) fn write_or_void(&mut self) -> io::Result<()> {
        if self.is_rebuilding {
            return self.replace();
        }
        if self.write().is_ok() || !self.path.try_exists()? {
            return Ok(());
        }
        let file = self.file()?;
        file.set_len(0)?;
        file.sync_all()
    }

    /// Writes the manifest again if its file was removed or voided.
    pub(crate) fn restore(&mut self) -> io::Result<()> {
        if fs::metadata(&self.path).is_ok_and(|file| file.len() > 0) {
            return Ok(());
        }
        self.file = None;
        self.write()
    }

    fn file(&mut self) -> io::Result<&File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                let mut options = File::options();
                options.write(true).create(true).truncate(false);
                let file = options.open(&self.path)?;
                sys::sync_dir(&self.path.with_file_name("."))?;
                file
            }
        };
        Ok(self.file.insert(file))
    }

    fn encode(&self) -> Vec<u8> {
        let mut content = Vec::new();
        put(
            &mut content,
            &[FORMAT, self.incarnation, self.is_rebuilding.into()],
        );
        put(&mut content, &[self.files.len() as u64]);
        for name in self.files.keys() {
            let is_rewrite = name.queue == FileQueue::Rewrite;
            put(
                &mut content,
                &[is_rewrite.into(), name.seq, self.synced_bytes(*name)],
            );
        }
        put(&mut content, &[self.groups.len() as u64]);
        for (group, record) in &self.groups {
            put(&mut content, &[group.0.into(), record.len() as u64]);
            content.extend(record);
        }
        let mut bytes = Vec::new();
        put(
            &mut bytes,
            &[crc32fast::hash(&content).into(), content.len() as u64],
        );
        bytes.extend(content);
        bytes.resize(bytes.len().next_multiple_of(STEP_BYTES), 0);
        bytes
    }

    fn decode(mut bytes: &[u8]) -> Option<LogManifest> {
        let checksum = take_number(&mut bytes)?;
        let content = &mut take_bytes(&mut bytes)?;
        if checksum != u64::from(crc32fast::hash(content)) || take_number(content)? != FORMAT {
            return None;
        }
        let mut manifest = LogManifest {
            incarnation: take_number(content)?,
            is_rebuilding: take_number(content)? != 0,
            ..LogManifest::default()
        };
        for _ in 0..take_number(content)? {
            let queue = match take_number(content)? {
                0 => FileQueue::Append,
                _ => FileQueue::Rewrite,
            };
            let seq = take_number(content)?;
            let synced = Arc::new(AtomicU64::new(take_number(content)?));
            manifest.files.insert(FileName { queue, seq }, synced);
        }
        for _ in 0..take_number(content)? {
            let group = GroupId(take_number(content)?.try_into().ok()?);
            manifest.groups.insert(group, take_bytes(content)?.to_vec());
        }
        Some(manifest)
    }
}

fn put(out: &mut Vec<u8>, numbers: &[u64]) {
    out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u64::from_le_bytes(*number))
}

fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_number(bytes)?.try_into().ok()?;
    let (taken, rest) = bytes.split_at_checked(len)?;
    *bytes = rest;
    Some(taken)
}
