//! The file `EVENTS`: a line of JSON for each event of the record, and for some that it has dropped.
//!
//! *Invariant: the file with [`FileState::unwritten`] has all events of the record, or it is stale.*
//! A stale file is replaced as a whole, so no failure of a write needs a repair of its own.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use bailiwick_replication::durable;

use super::Event;

const NAME: &str = "EVENTS";
const TEMPORARY_NAME: &str = "EVENTS.tmp";
/// Size at which the file is replaced by one without the events that the record has dropped.
const BYTES_MAX: usize = 2 * (super::CHANGES.bytes_max + super::REFUSALS.bytes_max);

/// How the file differs from the record.
pub(super) struct FileState {
    path: PathBuf,
    /// The size that it will have with `unwritten`.
    bytes: usize,
    unwritten: String,
    is_stale: bool,
}

/// A write that is due.
pub(super) struct FileWrite {
    path: PathBuf,
    lines: String,
    replaces: bool,
}

impl FileState {
    /// Reads the file of a data directory. Lines that are torn or damaged are left out.
    pub(super) fn read(directory: &Path) -> (Self, Vec<Event>) {
        let path = directory.join(NAME);
        let content = fs::read(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "the events of earlier runs cannot be read");
            }
            Vec::new()
        });
        let lines = content.split_inclusive(|it| *it == b'\n');
        let whole = lines.clone().filter(|it| it.ends_with(b"\n"));
        let events = Vec::from_iter(whole.filter_map(|it| serde_json::from_slice(it).ok()));
        let state = Self {
            path,
            bytes: content.len(),
            unwritten: String::new(),
            is_stale: events.len() < lines.count(),
        };
        (state, events)
    }

    pub(super) fn append(&mut self, line: &str) {
        self.bytes += line.len();
        if self.bytes > BYTES_MAX {
            self.invalidate();
        }
        if !self.is_stale {
            self.unwritten += line;
        }
    }

    /// Has the next write replace the file.
    pub(super) fn invalidate(&mut self) {
        (self.is_stale, self.unwritten) = (true, String::new());
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_stale || !self.unwritten.is_empty()
    }

    /// Returns the write that brings the file up to date. `all_lines` are those of the record.
    pub(super) fn take_write(&mut self, all_lines: impl FnOnce() -> String) -> FileWrite {
        let replaces = std::mem::take(&mut self.is_stale);
        if replaces {
            self.unwritten = all_lines();
            self.bytes = self.unwritten.len();
        }
        FileWrite {
            path: self.path.clone(),
            lines: std::mem::take(&mut self.unwritten),
            replaces,
        }
    }
}

impl FileWrite {
    pub(super) fn run(&self) -> Result<(), String> {
        let lines = self.lines.as_bytes();
        let written = match self.replaces {
            true => {
                let temporary = self.path.with_file_name(TEMPORARY_NAME);
                durable::replace(&self.path, &temporary, durable::PRIVATE, |it| {
                    it.write_all(lines)
                })
            }
            false => (File::options()
                .create(true)
                .append(true)
                .mode(durable::PRIVATE))
            .open(&self.path)
            .and_then(|mut file| file.write_all(lines).and_then(|()| file.sync_data())),
        };
        written.map_err(|error| format!("cannot write {}: {error}", self.path.display()))
    }
}
