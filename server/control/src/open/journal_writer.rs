//! The thread that writes the journal of an open prefix, and its snapshots in between.
//!
//! Changes that are made during a sync share the next one (group commit). If the disk is full they
//! are kept and tried again, and nobody is told that they are durable. Any other failure of the
//! journal stops the process, as with the log of the groups.
//!
//! The buffers on the way from the engine to the file need no limit of their own: the engine bounds
//! all that it has not been told to be on disk, and answers its clients while this thread hangs.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use bailiwick_authority::authority::OpenStage;
use bailiwick_cluster::open_replicas::OpenReplica;
use bailiwick_group::group::{BackgroundWrites, Fsync, SYNC_INTERVAL, stop_process};
use bailiwick_replication::DataDir;
use bailiwick_runtime::{Task, rare, wait};

use super::journal::Journal;

/// Interval for looking at the disk while there is nothing to write, or no room for it.
const IDLE: Duration = Duration::from_millis(100);
/// Interval for checking that no file was removed.
const FILE_CHECK: Duration = Duration::from_secs(1);
/// Pause after a snapshot has failed.
const SNAPSHOT_REST: Duration = Duration::from_secs(30);
/// Journals below this size are not worth a snapshot, however full the disk is.
const MIN_JOURNAL_BYTES: u64 = 4 << 20;
/// Capacity that the buffer keeps between writes.
const KEPT_BYTES: usize = 1 << 20;

pub(super) struct JournalWriter<'a> {
    replica: &'a OpenReplica,
    journal: Journal,
    /// Changes that were taken from the engine and are not in the file yet.
    unwritten: Vec<u8>,
    must_sync: bool,
    synced_at: Instant,
    /// Where the running snapshot continues.
    cursor: Option<usize>,
    /// The number of requests for a snapshot when the running one began.
    requests: u64,
    rests_until: Instant,
    files_checked_at: Instant,
    /// Free space above the reserve, and when to look at it again.
    spare: (u64, Instant),
}

impl<'a> JournalWriter<'a> {
    /// Runs until the replica is closed.
    pub(super) fn run(replica: &'a OpenReplica, journal: Journal, background: &BackgroundWrites) {
        let now = Instant::now();
        let mut writer = Self {
            replica,
            journal,
            unwritten: Vec::new(),
            must_sync: false,
            synced_at: now,
            cursor: None,
            requests: 0,
            rests_until: now,
            files_checked_at: now,
            spare: (0, now),
        };
        let snapshots = Task::new("open-snapshot");
        while writer.wait() {
            let _watched = background.watch();
            let was_writing = writer.cursor.is_some();
            if writer.commit(false).is_err() {
                wait::throttle(IDLE);
            } else if let Err(error) = writer.advance_snapshot() {
                tracing::error!(%error, "the snapshot of an open prefix failed; its journal has everything");
                snapshots.fail(&error);
                writer.journal.abandon_snapshot();
                let mut state = replica.state.lock();
                state.snapshots_wanted = state.snapshots_done;
                (writer.cursor, writer.rests_until) = (None, Instant::now() + SNAPSHOT_REST);
            } else if was_writing && writer.cursor.is_none() {
                snapshots.succeed();
            }
        }
        // What does not fit was not acknowledged.
        if writer.commit(true).is_ok() {
            writer.journal.write_manifest();
        }
    }

    /// Waits for work; false if the replica is closed.
    fn wait(&self) -> bool {
        let mut state = self.replica.state.lock();
        if !state.has_unwritten() && self.cursor.is_none() && !state.is_closed {
            self.replica.changed.wait_for(&mut state, IDLE);
        }
        !state.is_closed
    }

    /// Writes all changes so far, and releases their replies. Fails if the disk is full.
    fn commit(&mut self, syncs: bool) -> io::Result<()> {
        let mut state = self.replica.state.lock();
        let (position, must_sync) = state.take_unwritten(&mut self.unwritten);
        // The steps of a move are synced whatever `fsync` says.
        self.must_sync |= syncs || must_sync || state.record.stage != OpenStage::Open;
        self.must_sync |= match state.tuning.fsync {
            Fsync::Always => true,
            Fsync::Interval => self.synced_at.elapsed() >= SYNC_INTERVAL,
            Fsync::Never => false,
        };
        drop(state);
        rare::delay("open-deltas-taken");
        let written = self.write();
        rare::delay("open-deltas-written");
        let has_room = written.is_ok() && self.replica.host.has_room();
        let mut state = self.replica.state.lock();
        state.set_has_room(has_room, written.is_ok());
        if written.is_ok() {
            state.engine.persisted(position);
        }
        self.replica.finish_turn(state);
        written
    }

    fn write(&mut self) -> io::Result<()> {
        let stop = |error| stop_process(&format!("the journal of an open prefix: {error}"));
        match self.journal.append(&self.unwritten) {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded
                ) =>
            {
                return Err(error);
            }
            appended => appended.unwrap_or_else(stop),
        }
        self.unwritten.clear();
        self.unwritten.shrink_to(KEPT_BYTES);
        if std::mem::take(&mut self.must_sync) {
            self.journal.sync().unwrap_or_else(stop);
            self.synced_at = Instant::now();
        }
        Ok(())
    }

    /// Whether a file is gone from a data directory that is still there.
    fn has_lost_file(&mut self, now: Instant) -> bool {
        if now < (self.files_checked_at + FILE_CHECK).max(self.rests_until) {
            return false;
        }
        self.files_checked_at = now;
        let is_lost =
            self.journal.has_lost_file() && DataDir::exists(self.replica.host.data().path());
        if is_lost {
            tracing::warn!("a file of an open prefix is missing; writing a snapshot");
        }
        is_lost
    }

    fn advance_snapshot(&mut self) -> io::Result<()> {
        let Some(cursor) = self.cursor else {
            let state = self.replica.state.lock();
            let (limit_bytes, data_bytes) = (
                state.tuning.checkpoint_log_bytes,
                state.engine.memory_bytes(),
            );
            self.requests = state.snapshots_wanted;
            let is_wanted = self.requests > state.snapshots_done;
            drop(state);
            let now = Instant::now();
            if now >= self.spare.1 {
                self.spare = (self.replica.host.spare_disk_bytes(), now + IDLE);
            }
            // Journals take at most half of the space, as the snapshot needs the other half.
            let limit_bytes = limit_bytes.min(self.spare.0.max(MIN_JOURNAL_BYTES));
            // After removals, a short journal can make most of the files needless.
            let is_due = self.journal.is_long(limit_bytes)
                || self.has_lost_file(now)
                || self.journal.bytes_on_disk()
                    > 2 * data_bytes + limit_bytes.max(MIN_JOURNAL_BYTES);
            if is_wanted || is_due && now >= self.rests_until {
                self.commit(true)?;
                self.journal.begin_snapshot()?;
                self.cursor = Some(0);
            }
            return Ok(());
        };
        let mut piece = Vec::new();
        self.cursor = self
            .replica
            .state
            .lock()
            .engine
            .snapshot(cursor, &mut piece);
        self.journal.extend_snapshot(&piece)?;
        if self.cursor.is_none() {
            self.commit(true)?;
            self.journal.finish_snapshot()?;
            self.replica.state.lock().snapshots_done = self.requests;
        }
        Ok(())
    }
}
