//! The file `MANIFEST`: which journals and snapshots there must be, and how long at least.
//!
//! Checksums show damage within a file, but not that its end or the whole file is gone.
//!
//! ```text
//! MANIFEST = format u8 | (is snapshot | number | bytes)* | xxh3 u64
//! ```
//!
//! *Invariant: it claims only what was synced, and nothing about files before the newest snapshot.*
//! So an outdated manifest is still true, and a node can do without writing it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use bailiwick_keyspace::codec::{Reader, put_varint};

use super::record_file::{content_of, replace};

const FILE_NAME: &str = "MANIFEST";
const FORMAT: u8 = 1;

/// The name of a snapshot or a journal. They sort in the order in which they are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CopyFile {
    pub(super) number: u64,
    pub(super) is_journal: bool,
}

impl CopyFile {
    pub(super) fn journal(number: u64) -> Self {
        Self {
            number,
            is_journal: true,
        }
    }

    pub(super) fn snapshot(number: u64) -> Self {
        Self {
            number,
            is_journal: false,
        }
    }

    /// Returns those in a directory, in order.
    pub(super) fn all_in(directory: &Path) -> io::Result<Vec<Self>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(directory)? {
            files.extend(entry?.file_name().to_str().and_then(Self::parse));
        }
        files.sort_unstable();
        Ok(files)
    }

    pub(super) fn path(self, directory: &Path) -> PathBuf {
        directory.join(self.to_string())
    }

    fn parse(name: &str) -> Option<Self> {
        match name.split_once('-')? {
            ("journal", number) => number.parse().ok().map(Self::journal),
            ("snapshot", number) => number.parse().ok().map(Self::snapshot),
            _ => None,
        }
    }
}

impl fmt::Display for CopyFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_journal {
            "journal"
        } else {
            "snapshot"
        };
        write!(out, "{kind}-{:010}", self.number)
    }
}

/// The least length of each file.
#[derive(Default)]
pub(super) struct Manifest(pub(super) BTreeMap<CopyFile, u64>);

impl Manifest {
    /// Returns `None` if the file is damaged. Builds of level 6 have none, which claims nothing.
    pub(super) fn read(directory: &Path) -> io::Result<Option<Self>> {
        match fs::read(directory.join(FILE_NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some(Self::default())),
            bytes => Ok(Self::decode(&bytes?)),
        }
    }

    /// Raises the length of a file. It must be synced.
    pub(super) fn add(&mut self, file: CopyFile, bytes: u64) {
        let known = self.0.entry(file).or_default();
        *known = bytes.max(*known);
    }

    /// A failure is only logged, so that a node can start and take a snapshot on a full disk.
    pub(super) fn write(&self, directory: &Path) {
        let mut content = Vec::new();
        for (file, bytes) in &self.0 {
            for number in [(!file.is_journal).into(), file.number, *bytes] {
                put_varint(&mut content, number);
            }
        }
        let path = directory.join(FILE_NAME);
        if let Err(error) = replace(&path, FORMAT, &content) {
            tracing::warn!(file = %path.display(), %error, "cannot note the lengths of the files of an open prefix");
        }
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut reader, mut manifest) = (Reader::new(content_of(bytes, FORMAT)?), Self::default());
        while !reader.is_done() {
            let mut next = || reader.varint().ok();
            let file = CopyFile {
                is_journal: next()? == 0,
                number: next()?,
            };
            manifest.add(file, next()?);
        }
        Some(manifest)
    }
}
