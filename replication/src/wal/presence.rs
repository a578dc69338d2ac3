//! Notices files that are removed, cut or replaced while the log is open.
//!
//! Writes to a removed file succeed, but no start would find them. So the log refuses writes until
//! its files are back. It does not fail: the node's memory may have the only copy of the data.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::Wal;
use crate::data_dir::IDENTITY;
use crate::{WalError, spare};

impl Wal {
    /// Returns a file that the next start needs and would not find as it was written. If there is
    /// one, writes are refused until a later call finds none.
    pub fn check_files(&self) -> Option<PathBuf> {
        let current = self.current.lock().clone();
        let replaced = current.and_then(|file| file.replaced_path());
        // The lock keeps the listed files from being deleted meanwhile.
        let mut manifest = self.manifest.lock();
        let identity =
            Some(self.dir.with_file_name(IDENTITY)).filter(|it| spare::read(it).is_none());
        let listed = manifest.files.keys();
        let missing = listed
            .map(|name| (name.path_in(&self.dir), manifest.synced_bytes(*name)))
            .chain(identity.map(|path| (path, 1)))
            .find_map(|(path, bytes)| has_less(&path, bytes).then_some(path))
            .or(replaced);
        let lacked_files = self.lacks_files.swap(missing.is_some(), Ordering::Relaxed);
        if missing.is_none() {
            // The next call tries again.
            let _ = manifest.restore();
        } else if !lacked_files {
            // With the current lengths, a start refuses an older copy that is put in place of the
            // file. The write fails if the whole directory is gone.
            let _ = manifest.write();
        }
        missing
    }

    /// Refuses a change while files are missing.
    #[inline]
    pub(super) fn require_files(&self) -> Result<(), WalError> {
        if !self.lacks_files.load(Ordering::Relaxed) {
            return Ok(());
        }
        let reason = "files of the data directory were removed or replaced".to_owned();
        Err(WalError::Refused { reason })
    }
}

fn has_less(path: &Path, bytes: u64) -> bool {
    match path.metadata() {
        Ok(file) => file.len() < bytes,
        Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    }
}
