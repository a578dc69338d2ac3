//! Notices files that are removed under a running node.
//!
//! A checkpoint is written again. Without a file of the log or of the disk tier the node is not
//! ready, but keeps running: its memory and its open files may have the only copy of the data.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_replication::{LogIndex, checkpoint, spare};

use crate::group::{DiskSpace, Group};

/// Minimum time between two checks.
const INTERVAL: Duration = Duration::from_millis(500);
/// With many files, the checks take at most one part in this many of the time.
const TIME_SHARE: u32 = 200;
/// The pause never exceeds this, even after a check that was held up.
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// Files that only some nodes of a cluster have, which need them or their spare copies to start.
const MEMBERSHIP_FILES: [&str; 3] = ["NODEKEY", "ROSTER", "JOINED"];

/// The state of the checks.
pub(super) struct FileWatch {
    due: Instant,
    /// Those of [`MEMBERSHIP_FILES`] that have been there.
    seen: BTreeSet<&'static str>,
}

impl FileWatch {
    pub(super) fn new() -> Self {
        Self {
            due: Instant::now() + INTERVAL,
            seen: BTreeSet::new(),
        }
    }

    /// Checks the files of all groups, if it is time.
    pub(super) fn look(&mut self, space: &DiskSpace, first: &Group) {
        let began = Instant::now();
        if began < self.due {
            return;
        }
        let groups = space.groups();
        let of_values = || groups.iter().find_map(|group| group.missing_value_file());
        let missing = first.wal().check_files().or_else(of_values);
        let missing = missing.or_else(|| self.missing_membership_file(first.data().path()));
        let lacked_files = space.lacks_files.swap(missing.is_some(), Ordering::Relaxed);
        match missing {
            Some(_) if lacked_files => {}
            Some(file) => tracing::error!(
                file = %file.display(),
                "a file of the data directory was removed or replaced while the node runs. Unless \
                 other members have its data, move the original file back (not a copy) or run bailiwick \
                 export before you stop this node"
            ),
            None if lacked_files => tracing::info!("the files of the data directory are back"),
            None => groups.iter().for_each(|group| {
                group.renew_missing_checkpoint();
                group.retry_failed_checkpoint();
            }),
        }
        if lacked_files != space.lacks_files() {
            groups.iter().for_each(|group| group.ask_for_turn());
        }
        self.due = Instant::now() + (began.elapsed() * TIME_SHARE).clamp(INTERVAL, MAX_INTERVAL);
    }

    fn missing_membership_file(&mut self, data: &Path) -> Option<PathBuf> {
        for name in MEMBERSHIP_FILES {
            let path = data.join(name);
            match path.try_exists() {
                Ok(true) => {
                    self.seen.insert(name);
                }
                Ok(false) if self.seen.contains(name) && spare::read(&path).is_none() => {
                    return Some(path);
                }
                _ => {}
            }
        }
        None
    }
}

impl DiskSpace {
    /// Whether files that the next start needs were removed.
    #[must_use]
    pub fn lacks_files(&self) -> bool {
        self.lacks_files.load(Ordering::Relaxed)
    }
}

impl Group {
    fn renew_missing_checkpoint(&self) {
        let checkpoints = &self.checkpoints;
        let Some(_no_change) = checkpoints.writing.try_lock() else {
            return;
        };
        let newest = LogIndex(checkpoints.newest().load(Ordering::Acquire));
        let directory = self.data().group_checkpoint_path(self.id);
        if newest > LogIndex::ZERO
            && matches!(checkpoint::open_raw(&directory, newest), Ok(None))
            && checkpoints.request_automatic().is_some()
        {
            tracing::warn!(
                group = self.name(),
                "the newest checkpoint was removed; writing another one"
            );
        }
    }
}
