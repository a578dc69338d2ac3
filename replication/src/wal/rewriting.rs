//! Removes old files of the log on request, so that no compacted entry stays on the disk.
//!
//! The engine's functions for this panic if they cannot write, and do not wait for a write that is
//! under way. So room and a file descriptor are looked for first, and writers are kept out.

use std::fs::File;

use super::Wal;
use crate::WalError;

/// With this argument, the engine only begins a new file.
const ONLY_NEW_FILE: Option<u64> = Some(1);

impl Wal {
    /// Begins a new file, and returns the number of the last one before it.
    pub fn end_file(&self) -> Result<u64, WalError> {
        let _purging = self.purging.lock();
        let _writing = self.writing.write();
        self.check_new_files()?;
        let last = self.file_number();
        let manager = self.engine.purge_manager();
        manager.must_rewrite_append_queue(None, ONLY_NEW_FILE);
        self.check_failure().map(|()| last)
    }

    /// Copies what is still needed out of the files up to `last`, which [`Wal::end_file`] has
    /// returned, and out of those that hold earlier copies. Then removes all of these. Writers wait
    /// meanwhile, so the logs should have been compacted.
    pub fn rewrite_files(&self, last: u64) -> Result<(), WalError> {
        let _purging = self.purging.lock();
        for region in self.engine.raft_groups() {
            let floor = self.floor(region);
            // A start can bring compacted entries back, and they must not be copied.
            if self.begins_at_or_below(region, floor) {
                let mut scratch = self.take_scratch();
                scratch.put_mark(region, self.mark());
                scratch.put_compact(region, floor);
                self.write(scratch, false)?;
            }
        }
        let writing = self.writing.write();
        self.check_new_files()?;
        // A sync that failed inside the engine would make it panic.
        self.sync()?;
        self.with_block_cache(|| {
            let manager = self.engine.purge_manager();
            manager.must_rewrite_append_queue(Some(last), None);
            manager.must_rewrite_rewrite_queue();
        });
        drop(writing);
        self.check_failure()?;
        self.remove_unneeded()
            .map_err(|reason| WalError::Refused { reason })
    }

    fn check_new_files(&self) -> Result<(), WalError> {
        self.has_margin()?;
        let opened = File::open(&self.dir).and_then(|first| Ok((first, File::open(&self.dir)?)));
        opened.map(drop).map_err(|error| WalError::Refused {
            reason: format!("{error}, in {}", self.dir.display()),
        })
    }
}
