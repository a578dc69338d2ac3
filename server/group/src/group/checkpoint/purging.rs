//! Removes from a node's log and checkpoints all that its groups no longer have, for `PREFIX PURGE`.
//!
//! The groups share the files of the log, so all of them take part. The log gets a new file first;
//! then each group writes a checkpoint and is trimmed to it, which leaves next to nothing in the old
//! files that has to be copied.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_replication::{LogIndex, checkpoint};
use bailiwick_runtime::Wait;

use super::trimming::TrimUrgency;
use crate::group::{FIRST_CONFIGURATION, Group};

/// Maximum wait for a replica's thread, and the interval between looks at its log.
const PATIENCE: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// Leaves only the present state of a node's groups in their files. Blocks.
///
/// # Errors
/// The reason why old files may remain.
pub fn purge_files(groups: &[Arc<Group>]) -> Result<(), String> {
    let Some(first) = groups.iter().find(|group| group.has_files()) else {
        return Ok(());
    };
    let wal = first.wal();
    let last = wal.end_file().map_err(|error| error.to_string())?;
    for group in groups {
        let purged = group.keep_only_present();
        purged.map_err(|reason| format!("group '{}': {reason}", group.name()))?;
    }
    wal.rewrite_files(last).map_err(|error| error.to_string())
}

impl Group {
    fn keep_only_present(&self) -> Result<(), String> {
        let directory = self.data().group_checkpoint_path(self.id);
        checkpoint::remove_partials(&directory, &[]).map_err(|error| error.to_string())?;
        let applied = self.state().applied;
        if applied == LogIndex::ZERO {
            return Ok(());
        }
        if self.group_replica().is_some_and(|it| !it.forget_replies()) {
            return Err("its thread does not answer".to_owned());
        }
        let checkpoints = &self.checkpoints;
        checkpoints.wait_in_background(checkpoints.request().0)?;
        let writing = checkpoints.writing.lock();
        let newest = LogIndex(checkpoints.newest().load(Ordering::Acquire));
        if newest < applied {
            return Err("this node is catching up with it, or leaving it".to_owned());
        }
        checkpoint::remove_before(&directory, newest).map_err(|error| error.to_string())?;
        checkpoints.trimmed.store(newest.0, Ordering::Release);
        self.compact_log(newest, TrimUrgency::Immediate);
        drop(writing);
        let wait = Wait::at_most(PATIENCE).every(LOOK_AGAIN);
        let first = || self.wal().first_index(self.id, FIRST_CONFIGURATION);
        while first().is_some_and(|first| first <= newest) {
            if !wait.again() {
                return Err("its log was not trimmed in time".to_owned());
            }
        }
        self.purge_values().map_err(|error| error.to_string())
    }
}
