//! Deletes the files that the engine no longer needs.
//!
//! The engine forgets files before it has them removed. If one stayed and later ones were removed,
//! the next start would find a gap, which it has to consider damage.
//!
//! *Invariant: the files of a queue are removed in order, each durably before the next, and only
//! after the manifest says how far the records reach that replace them.*

use std::io;
use std::path::{Path, PathBuf};

use bailiwick_runtime::rare;
use parking_lot::Mutex;

use super::files::Health;
use crate::log_file_name::FileName;
use crate::log_manifest::SharedManifest;
use crate::sys;

/// Files that the engine no longer needs, but that still exist.
#[derive(Debug, Default)]
pub(crate) struct ObsoleteFiles {
    files: Mutex<Vec<(FileName, PathBuf)>>,
}

impl ObsoleteFiles {
    /// Adds a file. Everything that replaces it must be synced.
    pub(super) fn push(&self, name: FileName, path: &Path) {
        self.files.lock().push((name, path.to_owned()));
    }

    /// Removes as many files as possible. The error is the reason why the first of a queue stays,
    /// and with it all behind it; they are tried again the next time.
    pub(super) fn remove(&self, health: &Health, manifest: &SharedManifest) -> Result<(), String> {
        let mut stuck = Vec::new();
        let mut outcome = Ok(());
        self.files.lock().retain(|(name, path)| {
            if stuck.contains(&name.queue) {
                return true;
            }
            match delist(*name, manifest).and_then(|()| remove_file(path, health)) {
                Ok(()) => false,
                Err(error) => {
                    stuck.push(name.queue);
                    outcome = Err(format!("cannot remove {}: {error}", path.display()));
                    true
                }
            }
        });
        outcome
    }
}

fn delist(name: FileName, manifest: &SharedManifest) -> io::Result<()> {
    let mut manifest = manifest.lock();
    manifest.files.remove(&name);
    manifest.write_or_void()
}

/// Removes a file durably, if it exists.
pub(super) fn remove_file(path: &Path, health: &Health) -> io::Result<()> {
    health.check()?;
    #[cfg(test)]
    if health
        .faults
        .removal
        .load(std::sync::atomic::Ordering::Relaxed)
    {
        return Err(io::Error::from_raw_os_error(libc::EPERM));
    }
    rare::delay("log-file-delisted");
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => sys::sync_dir(&path.with_file_name(".")),
    }
}
