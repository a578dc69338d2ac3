//! What a backup reads of a group: new entries from a tap, and earlier ones from the log.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bailiwick_replication::log_tap::{EntryRun, LogTap};
use bailiwick_replication::{CheckpointReader, LogIndex, checkpoint};
use bailiwick_state_machine::state::{moment_of, time_of_content};

use super::order::replica::inbox::Event;
use super::{FIRST_CONFIGURATION, Group, Shared};

/// Maximum wait for the log to have what is applied.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

impl Shared {
    /// Returns the moment of an entry whose effects nobody has seen yet. Whatever it causes is not earlier.
    #[inline]
    pub(super) fn note_moment(&self, entry: &[u8]) -> i64 {
        let moment_ms = moment_of(entry);
        if moment_ms > self.moment_ms.load(Ordering::Relaxed) {
            self.moment_ms.store(moment_ms, Ordering::Relaxed);
        }
        if let Some(clock) = self.hooks.causal_clock {
            clock.raise(moment_ms);
        }
        moment_ms
    }
}

impl Group {
    /// Opens a tap that gets the entries which are applied from now on.
    #[must_use]
    pub fn tap(&self) -> Arc<LogTap> {
        let state = self.state();
        self.shared.taps.open(state.applied.0 + 1)
    }

    /// The group's time, without waiting for its state.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        self.shared.clock.now_ms(super::clock::boot_ns())
    }

    /// The same by this node's own clocks, for a group that has no leader.
    #[must_use]
    pub fn estimated_now_ms(&self) -> i64 {
        let offset = self.shared.clock.guide().offset();
        offset.steady(super::clock::clock_ms())
    }

    /// Reads about `max_bytes` of applied entries, one at least; `None` if the log lacks the first.
    /// Blocks.
    #[must_use]
    pub fn read_applied(&self, first: u64, max_bytes: usize) -> Option<EntryRun> {
        let (wal, applied) = (&self.files.as_ref()?.wal, self.last_applied());
        // A follower applies before it writes. Until then, its log may have entries that were replaced.
        if let Some(replica) = self.group_replica() {
            let (waiting, written) = mpsc::channel();
            replica.inbox.push(Event::Synced(waiting));
            written.recv_timeout(WRITE_TIMEOUT).ok()?;
        }
        let mut run = EntryRun::new(first, Vec::new());
        while run.bytes().len() < max_bytes {
            let (next, left) = (run.indexes().end, max_bytes - run.bytes().len());
            let wanted = LogIndex(next)..=LogIndex(applied);
            let push = &mut |entry: &[u8]| run.push(moment_of(entry), &[entry]);
            wal.read_beside_trimming((self.id, FIRST_CONFIGURATION), wanted, left, push);
            if run.indexes().end == next {
                break;
            }
        }
        Some(run).filter(|it| !it.indexes().is_empty())
    }

    /// The log time of an entry that a checkpoint ends with, and which the log may no longer have.
    #[must_use]
    pub fn time_of_checkpoint(&self, index: u64) -> Option<i64> {
        let directory = self.files.as_ref()?.data.group_checkpoint_path(self.id);
        let listed = checkpoint::list(&directory).ok()?;
        let found = listed.iter().find(|it| it.index.0 == index)?;
        // The header has the moment, which may be later.
        let ((_, mut reader), mut block) = (CheckpointReader::open(&found.path).ok()?, Vec::new());
        reader.next_block(&mut block).ok()?;
        time_of_content(&block)
    }

    /// Free space on the disk of the log, beside its reserve.
    #[must_use]
    pub fn spare_disk_bytes(&self) -> Option<u64> {
        let wal = &self.files.as_ref()?.wal;
        Some(wal.free_bytes()?.saturating_sub(wal.reserve_bytes()))
    }
}
