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
//!
//! The file `SYNCED` has the same format, and lists only the newest journal. It is overwritten after
//! each sync of that journal, and is never synced itself: whichever version survives is true.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use bailiwick_keyspace::codec::{Reader, put_varint};
use bailiwick_runtime::Task;

use super::record_file::{content_of, replace, sealed};

const FILE_NAME: &str = "MANIFEST";
const SYNCED: &str = "SYNCED";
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

    /// Adds what `SYNCED` says, unless it is missing or torn.
    pub(super) fn with_synced(mut self, directory: &Path) -> Self {
        let synced = fs::read(directory.join(SYNCED)).unwrap_or_default();
        for (file, bytes) in Self::decode(&synced).unwrap_or_default().0 {
            self.add(file, bytes);
        }
        self
    }

    /// The length up to which a file is known to have been synced.
    pub(super) fn length_of(&self, file: CopyFile) -> u64 {
        self.0.get(&file).copied().unwrap_or(0)
    }

    /// Raises the length of a file. It must be synced.
    pub(super) fn add(&mut self, file: CopyFile, bytes: u64) {
        let known = self.0.entry(file).or_default();
        *known = bytes.max(*known);
    }

    /// A failure is only logged, so that a node can start and take a snapshot on a full disk.
    pub(super) fn write(&self, directory: &Path) {
        let path = directory.join(FILE_NAME);
        if let Err(error) =
            Task::shared("open-manifest").attempt(|| replace(&path, FORMAT, &self.encode()))
        {
            tracing::warn!(file = %path.display(), %error, "cannot record the lengths of the files of an open prefix");
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut content = Vec::new();
        for (file, bytes) in &self.0 {
            for number in [(!file.is_journal).into(), file.number, *bytes] {
                put_varint(&mut content, number);
            }
        }
        content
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

/// The file `SYNCED` for one journal, whose content therefore never gets shorter.
#[derive(Default)]
pub(super) struct SyncedLength(Option<fs::File>);

impl SyncedLength {
    /// Notes the length of a journal that was just synced.
    pub(super) fn note(&mut self, directory: &Path, journal: CopyFile, bytes: u64) {
        // After a failure the file only claims less, and the next sync tries again.
        if self.0.is_none() {
            self.0 = fs::File::create(directory.join(SYNCED)).ok();
        }
        if let Some(file) = &self.0 {
            let content = Manifest([(journal, bytes)].into()).encode();
            let _ = file.write_all_at(&sealed(FORMAT, &content), 0);
        }
    }
}
