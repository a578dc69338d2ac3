//! [`MemoryDir`]: a directory that lasts as long as its process, on a file system in memory.
//!
//! **Invariant: no process uses the directory of another one.** Each is made empty under a random
//! name, so a node that starts in it has a new identity, and no group takes it for the member whose
//! promises it has forgotten.
//!
//! A process that is killed leaves its directory behind. The next one of the same user removes it,
//! and knows by the directory's lock that it is abandoned.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::sys;

const PREFIX: &str = "bailiwick-memory-";

/// The directories of this process.
static OWN: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Removes the directories of this process, which is about to exit without dropping them.
pub fn remove_memory_dirs() {
    for path in OWN.lock().drain(..) {
        let _ = fs::remove_dir_all(path);
    }
}

/// A locked directory that is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct MemoryDir {
    path: PathBuf,
    _lock: File,
}

impl MemoryDir {
    /// Creates one in `parent`, whose file system must have `needed_bytes` free.
    pub(crate) fn create(parent: &Path, needed_bytes: u64) -> io::Result<Self> {
        let (parent, number) = (std::path::absolute(parent)?, fastrand::u64(..));
        let name = format!("{PREFIX}{}-{number:016x}", std::process::id());
        // Under its final name it would look abandoned until it is locked.
        let (new, path) = (parent.join(format!(".{name}")), parent.join(name));
        DirBuilder::new().mode(0o700).create(&new)?;
        let lock = File::open(&new)?;
        let user = lock.metadata()?.uid();
        lock.lock()?;
        fs::rename(&new, &path)?;
        OWN.lock().push(path.clone());
        let directory = Self { path, _lock: lock };
        remove_abandoned(&parent, user)?;
        match sys::free_bytes(&parent) {
            Ok(free) if free < needed_bytes => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!("{free} bytes are free there, and at least {needed_bytes} are needed"),
            )),
            _ => Ok(directory),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Gives the memory back. What remains is removed by the next start.
    pub(crate) fn remove(&self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

impl Drop for MemoryDir {
    fn drop(&mut self) {
        self.remove();
        OWN.lock().retain(|it| *it != self.path);
    }
}

fn remove_abandoned(parent: &Path, user: u32) -> io::Result<()> {
    for entry in fs::read_dir(parent)?.flatten() {
        // The metadata of an entry is that of a link, not of its target.
        let is_own = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry
                .metadata()
                .is_ok_and(|it| it.is_dir() && it.uid() == user);
        if is_own
            && let Ok(lock) = File::open(entry.path())
            && sys::try_lock(&lock)?
        {
            // Another process that starts may have been faster.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_directories_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let [abandoned, other, link] = [&format!("{PREFIX}1"), "other", &format!("{PREFIX}2")]
            .map(|name| parent.path().join(name));
        let running = MemoryDir::create(parent.path(), 0).unwrap();
        for directory in [&abandoned, &other] {
            fs::create_dir_all(directory.join("log")).unwrap();
        }
        std::os::unix::fs::symlink(&other, &link).unwrap();
        drop(MemoryDir::create(parent.path(), 0).unwrap());
        assert!(running.path().exists() && link.join("log").exists() && !abandoned.exists());
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 3);
    }

    #[test]
    fn a_file_system_without_room_is_refused_and_left_as_it_was() {
        let parent = tempfile::tempdir().unwrap();
        let error = MemoryDir::create(parent.path(), u64::MAX).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
    }
}
