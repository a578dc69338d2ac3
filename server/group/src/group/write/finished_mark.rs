//! [`FinishedMark`]: tells a start which entries of a group of one nobody has seen executed.
//!
//! The log cannot tell whether its last entries were acknowledged, and a second sync for each entry
//! would double the latency of writes. So the file `FINISHED` names the last executed entry without
//! a sync. It survives the end of the process, but not that of the kernel.
//!
//! *Invariant: a mark that may be outdated is ignored.* The file names its boot and its own inode,
//! since a copy of a running node's directory may have an older mark than log.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bailiwick_replication::LogIndex;
use bailiwick_replication::steady_clock::boot_id;
use parking_lot::Mutex;

use crate::group::stop_process;

const FINISHED: &str = "FINISHED";
/// Stands for no mark: any entry may have been executed.
const UNKNOWN: u64 = u64::MAX;

/// The last entry whose effects may have been seen.
pub(in crate::group) struct FinishedMark {
    path: PathBuf,
    index: AtomicU64,
    /// `None` until this process has written the mark.
    file: Mutex<Option<File>>,
}

impl FinishedMark {
    /// Takes over what the previous start has left in the directory of a group's checkpoints.
    pub(super) fn open(directory: &Path) -> Self {
        let path = directory.join(FINISHED);
        Self {
            index: AtomicU64::new(read_index(&path).unwrap_or(UNKNOWN)),
            path,
            file: Mutex::default(),
        }
    }

    /// Whether it is certain that an entry has never been executed to its end.
    #[inline]
    pub(in crate::group) fn precedes(&self, index: LogIndex) -> bool {
        self.index.load(Relaxed) < index.0
    }

    pub(super) fn set(&self, index: LogIndex) {
        if self.index.swap(index.0, Relaxed) != index.0 && self.write(index).is_err() {
            self.remove_file();
        }
    }

    #[inline]
    pub(super) fn remove(&self) {
        if self.index.swap(UNKNOWN, Relaxed) != UNKNOWN {
            self.remove_file();
        }
    }

    fn write(&self, index: LogIndex) -> io::Result<()> {
        let (mut file, mut bytes) = (self.file.lock(), index.0.to_le_bytes().to_vec());
        let file = match &mut *file {
            Some(file) => file,
            none => {
                let created = none.insert(File::create(&self.path)?);
                bytes.extend(identity_of(&self.path).unwrap_or_default());
                created
            }
        };
        file.write_all_at(&bytes, 0)
    }

    fn remove_file(&self) {
        *self.file.lock() = None;
        if let Err(error) = fs::remove_file(&self.path)
            && self.path.exists()
        {
            stop_process(&format!("cannot remove {}: {error}", self.path.display()));
        }
    }
}

fn read_index(path: &Path) -> Option<u64> {
    let bytes = fs::read(path).ok()?;
    let (index, identity) = bytes.split_first_chunk()?;
    (identity == identity_of(path)?).then_some(u64::from_le_bytes(*index))
}

fn identity_of(path: &Path) -> Option<Vec<u8>> {
    let file = fs::metadata(path).ok()?;
    Some(format!("{} {} {}", boot_id()?, file.dev(), file.ino()).into_bytes())
}
