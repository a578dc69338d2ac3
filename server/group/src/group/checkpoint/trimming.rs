//! Trims a group's part of the log behind its checkpoints, and removes the files that this frees.
//!
//! The groups of a node share the files of one log, so an idle group would keep old files alive for
//! the few entries it has in them, while others fill new ones. When the log has become large, a
//! group that trims its part makes such groups take a checkpoint, too. When space is short,
//! `disk::space` directs all groups.
//!
//! Invariant: the log reaches back to the newest checkpoint, and unless space is short or it was
//! purged, to the one before.

use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::time::Duration;

use bailiwick_replication::{ConfigurationId, GroupId, LogIndex, checkpoint};
use bailiwick_runtime::{Task, rare};

use crate::group::clock::boot_ns;
use crate::group::order::replica::inbox::Event;
use crate::group::{DEFAULT_CHECKPOINT_LOG_BYTES, DiskSpace, Engine, Group};

/// The log counts as large at this multiple of the size at which its largest group takes a
/// checkpoint.
const LARGE_LOG: u64 = 4;
/// A checkpoint is due when the log has grown by this multiple of the last one. Checkpoints then add
/// at most a quarter to what a write costs, whatever the size of the data.
const LOG_PER_CHECKPOINT: u64 = 4;
/// Maximum wait for a replica's thread to trim the log; a script may keep it busy.
const TRIM_TIMEOUT: Duration = Duration::from_secs(1);
/// A checkpoint is worth writing if it is this much smaller than the one that it replaces.
const SHRUNK_BYTES: u64 = 4 << 20;
/// A checkpoint is tried if one part in this many of its expected size is free. The first estimate
/// is the memory of the keys, which is much more than their file if they are small.
const HOPEFUL_PART: u64 = 3;
/// A log of this size is kept for members that are away, however short the interval between
/// checkpoints is. A single file of the log can be larger than that interval.
const MIN_KEPT_LOG_BYTES: u64 = DEFAULT_CHECKPOINT_LOG_BYTES;
/// A larger log is not kept for them.
const MAX_KEPT_LOG_BYTES: u64 = 1 << 30;

/// Whether a trim may wait for members and a backup that lack its entries.
#[derive(Clone, Copy)]
pub(crate) enum TrimUrgency {
    Routine,
    /// Space is short, the log is very large, or its entries are purged.
    Immediate,
}

impl Group {
    /// The free space of this node.
    #[must_use]
    pub fn disk_space(&self) -> &DiskSpace {
        &self.shared.hooks.disk_space
    }

    /// Free space on the disk with the log, and its size, if the system tells.
    #[must_use]
    pub fn disk_bytes(&self) -> Option<(u64, u64)> {
        let wal = &self.files.as_ref()?.wal;
        wal.free_bytes().zip(wal.disk_bytes())
    }

    /// Tells how far the continuous backup is behind, so that trims wait for it; `None` without one.
    pub fn set_backup_age(&self, age: Option<Duration>) {
        let age_ns = age.map(|it| u64::try_from(it.as_nanos()).unwrap_or(u64::MAX));
        *self.checkpoints.backed_up_ns.lock() = age_ns.map(|it| boot_ns().saturating_sub(it));
    }

    /// The expected size of a checkpoint that is begun now.
    pub(crate) fn next_checkpoint_bytes(&self) -> u64 {
        let sizes = &self.checkpoints.sizes;
        if let Some(state) = self.state_unless_held() {
            sizes.lock().memory_bytes = state.keyspace.memory_bytes() as u64;
        }
        sizes.lock().next_bytes()
    }

    /// Gives up the previous checkpoint and the log that belongs to it; false if that was done
    /// before, or has to wait for a checkpoint in progress.
    pub(crate) fn trim_to_newest_checkpoint(&self) -> bool {
        let checkpoints = &self.checkpoints;
        let newest = checkpoints.newest().load(Ordering::Acquire);
        if newest <= checkpoints.trimmed.load(Ordering::Acquire) || checkpoints.is_closed() {
            return false;
        }
        let directory = self.data().group_checkpoint_path(self.id);
        if let Err(error) = Task::shared("checkpoint-cleanup")
            .attempt(|| checkpoint::remove_before(&directory, LogIndex(newest)))
        {
            tracing::warn!(%error, "an old checkpoint could not be removed");
        }
        let Some(writing) = checkpoints.writing.try_lock() else {
            return false;
        };
        // A node that has joined a cluster meanwhile has another log.
        let newest = newest.min(checkpoints.newest().load(Ordering::Acquire));
        checkpoints.trimmed.store(newest, Ordering::Release);
        self.compact_log(LogIndex(newest), TrimUrgency::Immediate);
        drop(writing);
        if let Engine::Member(group_replica) = self.engine() {
            let (waiting, written) = mpsc::channel();
            group_replica.inbox.push(Event::Synced(waiting));
            // Otherwise the files are removed when that thread gets to it.
            let _ = written.recv_timeout(TRIM_TIMEOUT);
        }
        true
    }

    /// Whether a checkpoint would free a file of the log or be smaller than the last, and may fit.
    pub(crate) fn gains_by_checkpoint(&self) -> bool {
        let next_bytes = self.next_checkpoint_bytes();
        let sizes = *self.checkpoints.sizes.lock();
        let newest = self.checkpoints.newest().load(Ordering::Acquire);
        let state = self.state_unless_held();
        let has_entries = state.is_some_and(|state| state.applied.0 > newest);
        let frees = self.wal().file_number() > sizes.log_file.max(1)
            || next_bytes + SHRUNK_BYTES <= sizes.file_bytes;
        let free = self.wal().free_bytes().unwrap_or(u64::MAX);
        has_entries && frees && next_bytes / HOPEFUL_PART < free
    }

    /// Writes a checkpoint and trims the log to it; false if there is no new one.
    pub(crate) fn checkpoint_for_room(&self) -> bool {
        self.checkpoints
            .retry_if_shrunk(self.next_checkpoint_bytes());
        if let Some(ticket) = self.checkpoints.request_automatic() {
            // A failure has been logged.
            let _ = self.checkpoints.wait_in_background(ticket);
        }
        self.trim_to_newest_checkpoint()
    }

    pub(crate) fn urgency_after_checkpoint(&self) -> TrimUrgency {
        // The log has file descriptors for two of the longest intervals, and grows by one more.
        let tuning = self.shared.tuning();
        let interval_bytes =
            (tuning.checkpoint_log_bytes).saturating_add(tuning.checkpoint_log_extra_bytes);
        let kept_bytes = interval_bytes.clamp(MIN_KEPT_LOG_BYTES, MAX_KEPT_LOG_BYTES);
        match self.wal().size_bytes() > kept_bytes {
            true => TrimUrgency::Immediate,
            false => TrimUrgency::Routine,
        }
    }

    /// Trims the log up to `index`. If that fails the log only grows, and the next checkpoint tries
    /// again.
    pub(crate) fn compact_log(&self, index: LogIndex, urgency: TrimUrgency) {
        match self.engine() {
            Engine::Alone(_) => {
                if let Err(error) =
                    self.wal()
                        .compact(self.id, crate::group::FIRST_CONFIGURATION, index)
                {
                    tracing::warn!(
                        group = self.name(),
                        %error,
                        "the log could not be trimmed up to the checkpoint"
                    );
                }
                self.remove_unneeded();
            }
            Engine::Member(group_replica) => {
                group_replica.inbox.push(Event::Covered(index, urgency))
            }
        }
    }

    /// Removes files of the log that hold nothing needed.
    pub(crate) fn purge_log(&self) {
        rare::delay("log-purge");
        match Task::shared("log-purge").attempt(|| self.wal().purge()) {
            Ok(holders) => self.call_on(&holders),
            Err(error) => tracing::warn!(%error, "files of the log could not be removed"),
        }
        self.remove_unneeded();
    }

    /// Removes unneeded files. Those that remain take space until the next checkpoint tries again.
    fn remove_unneeded(&self) {
        if let Err(reason) = Task::shared("log-cleanup").attempt(|| self.wal().remove_unneeded()) {
            tracing::warn!(reason, "obsolete log files could not be removed");
        }
    }

    /// Makes other groups release old files, if the log has become large.
    fn call_on(&self, holders: &[(GroupId, ConfigurationId)]) {
        let Engine::Member(group_replica) = self.engine() else {
            return;
        };
        let groups = self.disk_space().groups();
        let due = (groups.iter()).map(|it| it.checkpoints.due_log_bytes(&it.shared));
        let enough = due.max().unwrap_or(0).saturating_mul(LARGE_LOG);
        let mut others = holders.iter().map(|(group, _)| *group).collect::<Vec<_>>();
        others.retain(|group| *group != self.id);
        if others.is_empty() || enough == 0 || self.wal().size_bytes() < enough {
            return;
        }
        for group in others {
            group_replica.host.router.note_kept_files(group);
        }
    }
}

/// What the last checkpoint tells about the next.
#[derive(Clone, Copy, Default)]
pub(crate) struct CheckpointSizes {
    /// Size of the newest checkpoint on disk.
    pub(crate) file_bytes: u64,
    /// Size of the last checkpoint that this process wrote, and the memory of its keys.
    pub(crate) sample: Option<(u64, u64)>,
    /// Memory of the keys at the last look.
    pub(crate) memory_bytes: u64,
    /// The file of the log that was being written when the last checkpoint began.
    pub(crate) log_file: u64,
}

impl CheckpointSizes {
    /// The growth of the log at which the next one is due.
    pub(crate) fn due_log_bytes(&self, least_bytes: u64, extra_bytes: u64) -> u64 {
        let by_size = self.file_bytes.saturating_mul(LOG_PER_CHECKPOINT);
        by_size.clamp(least_bytes, least_bytes.saturating_add(extra_bytes))
    }

    /// Memory that was added is assumed to take as much in the file, whatever the rest took.
    fn next_bytes(&self) -> u64 {
        match self.sample {
            Some((file, memory)) if self.memory_bytes < memory => {
                (u128::from(file) * u128::from(self.memory_bytes) / u128::from(memory)) as u64
            }
            Some((file, memory)) => file + (self.memory_bytes - memory),
            None => self.memory_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_is_due_by_the_size_of_the_last_within_the_bounds() {
        let due = |file_bytes, extra_bytes| {
            let sizes = CheckpointSizes {
                file_bytes,
                ..CheckpointSizes::default()
            };
            sizes.due_log_bytes(256, extra_bytes)
        };
        assert_eq!(
            [0, 64, 100, 5000].map(|it| due(it, 9000)),
            [256, 256, 400, 9256]
        );
        assert_eq!(due(5000, 0), 256);
    }

    #[test]
    fn the_next_checkpoint_is_estimated_from_the_last() {
        let next = |sample, memory_bytes| {
            let sizes = CheckpointSizes {
                sample,
                memory_bytes,
                ..CheckpointSizes::default()
            };
            sizes.next_bytes()
        };
        assert_eq!(next(None, 900), 900);
        assert_eq!(next(Some((300, 900)), 450), 150);
        assert_eq!(next(Some((300, 900)), 1000), 400);
    }
}
