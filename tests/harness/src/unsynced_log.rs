//! Removes the unsynced end of a node's log, as a power cut may. A preloaded library tracks it.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::disk::Disk;
use crate::preload;

/// The unsynced records of a node that is started [through](UnsyncedLog::through) it.
pub struct UnsyncedLog {
    library: TempDir,
    notes: TempDir,
}

impl UnsyncedLog {
    /// Builds the library below `parent`, where programs must be allowed to run.
    ///
    /// # Errors
    /// There is no C compiler.
    pub fn new(parent: &str) -> Result<Self> {
        Ok(Self {
            library: preload::build(parent, include_str!("unsynced_log.c"))?,
            notes: TempDir::new_in(parent)?,
        })
    }

    /// The words to put before a program's own.
    #[must_use]
    pub fn through(&self) -> Vec<String> {
        let notes = format!("UNSYNCED_LOG={}", self.notes.path().display());
        preload::through(&self.library, [notes])
    }

    /// Counts everything as synced, before the files of a killed node are replaced.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn forget(&self) -> Result<()> {
        fs::read_dir(&self.notes)?.try_for_each(|note| Ok(fs::remove_file(note?.path())?))
    }

    /// Removes the last `percent` of the unsynced bytes of a node that has been killed.
    ///
    /// # Errors
    /// A file cannot be read or shortened.
    pub fn lose(&self, percent: usize) -> Result<()> {
        self.lose_on(None, percent)
    }

    /// Like [`lose`](Self::lose), for a node that may have a mounted disk.
    ///
    /// # Errors
    /// A file cannot be read or shortened.
    pub fn lose_on(&self, disk: Option<&Disk>, percent: usize) -> Result<()> {
        for note in fs::read_dir(&self.notes)? {
            let note = note?.path();
            let target = fs::read_link(&note)?.display().to_string();
            let (synced, path) = target.split_once(' ').context("a malformed note")?;
            let path = &disk.map_or(path.into(), |it| it.seen_from_here(Path::new(path)));
            let synced: usize = synced.parse()?;
            let unsynced = used_len(&fs::read(path)?).saturating_sub(synced);
            let kept = synced + unsynced * (100 - percent) / 100;
            File::options()
                .write(true)
                .open(path)?
                .set_len(kept as u64)?;
            fs::remove_file(note)?;
        }
        Ok(())
    }
}

/// The length of a log file's data, without the zeros that are reserved behind it.
#[must_use]
pub fn used_len(mut content: &[u8]) -> usize {
    while let Some(rest) = content.strip_suffix(&[0; 4096]) {
        content = rest;
    }
    content
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1)
}
