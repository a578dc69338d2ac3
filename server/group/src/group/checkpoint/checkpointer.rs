//! Checkpoints: the whole state in a file, so that the log before it can be removed.
//!
//! A checkpoint is taken on a checkpoint thread of the node, from segments shared with the live
//! tables: commands go on, and a writer copies a segment when it first modifies it. Before the file
//! gets its name, everything it includes is synced in the log, so a checkpoint never holds entries
//! that a crash could still undo.
//!
//! Started by `SAVE`, `BGSAVE`, `SHUTDOWN`, by the log's growth, and when space is short
//! (`disk::space`). A failure is logged, shown by `INFO`, and changes nothing: the log still holds
//! everything.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{io, mem};

use bailiwick_keyspace::Garbage;
use bailiwick_replication::{CheckpointHeader, CheckpointWriter, LogIndex, checkpoint};
use bailiwick_runtime::{Task, rare, task};
use bailiwick_state_machine::state::{ContentWriter, FrozenState};
use parking_lot::{Condvar, Mutex};

use super::trimming::CheckpointSizes;
use crate::group::clock::{boot_ns, clock_ms};
use crate::group::disk::space::has_shrunk;
use crate::group::shared::Shared;
use crate::group::{Group, Rests, SpaceClaim, stop_process};

/// Delay after a failed checkpoint before another one is started automatically.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Growth of the log after which the free space is looked at.
const LOOK_BYTES: u64 = 4 << 20;
/// A group spends at most one part in this many of its time on checkpoints for the sake of others.
const SPARED: i64 = 10;

/// Segments written in one step: a few tenths of a millisecond's work.
const STEP_SEGMENTS: usize = 8;

/// State of the checkpoint thread, and the status for INFO.
#[derive(Default)]
pub struct Checkpoints {
    inner: Mutex<CheckpointsState>,
    /// Held while a checkpoint is written and the log is trimmed behind it.
    pub(crate) writing: Mutex<()>,
    changed: Condvar,
    /// Gets the group a checkpoint thread; set when the group starts.
    get_thread: OnceLock<Box<dyn Fn() + Send + Sync>>,
    in_progress: AtomicBool,
    last_time_ms: AtomicI64,
    last_failed: AtomicBool,
    last_duration_ms: AtomicU64,
    last_bytes: AtomicU64,
    last_index: Arc<AtomicU64>,
    /// The last checkpoint to which the log was trimmed because space was short.
    pub(crate) trimmed: AtomicU64,
    /// The time up to which the continuous backup has the log; `None` without one.
    pub(crate) backed_up_ns: Mutex<Option<u64>>,
    pub(crate) sizes: Mutex<CheckpointSizes>,
    started_ns: AtomicU64,
    completed: AtomicU64,
    /// Number of callers waiting for a checkpoint.
    waiting: AtomicUsize,
}

#[derive(Default)]
struct CheckpointsState {
    /// Counts requests; one that arrives during a checkpoint needs another one.
    requested: u64,
    /// The last request that was not automatic.
    ordered: u64,
    finished: u64,
    closed: bool,
    /// True while the group has a checkpoint thread, which it keeps until nothing is left to do.
    has_thread: bool,
    last_error: Option<String>,
    garbage: Vec<Garbage>,
    /// True if files of the log can be removed.
    purge: bool,
    /// True if that was left to the end of making room.
    is_purge_deferred: bool,
    retry_at: Option<Instant>,
    /// The expected size of the last attempt.
    attempted_bytes: u64,
}

/// Status for INFO, LASTSAVE and tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointStatus {
    /// True while a checkpoint is being written.
    pub in_progress: bool,
    /// Completion time of the last successful one, in milliseconds since 1970.
    pub last_time_ms: i64,
    /// True if the last attempt failed.
    pub last_failed: bool,
    /// Duration of the last successful one.
    pub last_duration_ms: u64,
    pub last_bytes: u64,
    /// Start time of the last attempt, by [`boot_ns`]; 0 before the first.
    pub started_ns: u64,
    /// Number of successful ones since the start.
    pub completed: u64,
}

impl Checkpoints {
    /// The current status.
    #[must_use]
    pub fn status(&self) -> CheckpointStatus {
        CheckpointStatus {
            in_progress: self.in_progress.load(Ordering::Acquire),
            last_time_ms: self.last_time_ms.load(Ordering::Acquire),
            last_failed: self.last_failed.load(Ordering::Acquire),
            last_duration_ms: self.last_duration_ms.load(Ordering::Acquire),
            last_bytes: self.last_bytes.load(Ordering::Acquire),
            started_ns: self.started_ns.load(Ordering::Acquire),
            completed: self.completed.load(Ordering::Acquire),
        }
    }

    /// The index of the newest checkpoint, 0 before the first; also set when a checkpoint is
    /// received.
    pub(crate) fn newest(&self) -> Arc<AtomicU64> {
        self.last_index.clone()
    }

    /// Sets the last checkpoint to the one that recovery found.
    pub(crate) fn set_last(&self, index: LogIndex, time_ms: i64) {
        self.last_index.store(index.0, Ordering::Release);
        self.last_time_ms.store(time_ms, Ordering::Release);
        self.trimmed.store(0, Ordering::Release);
    }

    /// Notes that the group's checkpoints were removed.
    pub(crate) fn forget(&self) {
        self.trimmed.store(0, Ordering::Release);
        *self.sizes.lock() = CheckpointSizes::default();
    }

    /// Requests a checkpoint of the current state; returns the ticket to wait for, and false if one
    /// is already being written.
    pub fn request(&self) -> (u64, bool) {
        let mut inner = self.inner.lock();
        inner.requested += 1;
        inner.ordered = inner.requested;
        let idle = !self.in_progress.swap(true, Ordering::AcqRel);
        self.call_thread(&mut inner);
        (inner.requested, idle)
    }

    /// Like [`request`](Self::request), unless an earlier request of that kind is not done yet. An
    /// automatic checkpoint is no obstacle: on a small disk there nearly always is one.
    pub fn request_if_idle(&self) -> Option<u64> {
        let mut inner = self.inner.lock();
        if inner.ordered > inner.finished {
            return None;
        }
        inner.requested += 1;
        inner.ordered = inner.requested;
        self.in_progress.store(true, Ordering::Release);
        self.call_thread(&mut inner);
        Some(inner.requested)
    }

    /// Returns the ticket of the checkpoint in progress, or of a new one; `None` soon after a
    /// failure, and once the group is closed.
    pub(crate) fn request_automatic(&self) -> Option<u64> {
        let mut inner = self.inner.lock();
        if inner.closed || inner.retry_at.is_some_and(|at| Instant::now() < at) {
            return None;
        }
        if !self.in_progress.swap(true, Ordering::AcqRel) {
            inner.requested += 1;
            self.call_thread(&mut inner);
        }
        Some(inner.requested)
    }

    /// Ends the delay after a failure if a checkpoint of this size has a better chance: it is much
    /// smaller than the one that failed.
    pub(crate) fn retry_if_shrunk(&self, expected_bytes: u64) {
        let mut inner = self.inner.lock();
        if has_shrunk(inner.attempted_bytes, expected_bytes) {
            inner.retry_at = None;
        }
    }

    /// Requests a checkpoint so that others can remove files of the log, unless there was one
    /// recently. Two checkpoints free all that the group has in old files, as the log is trimmed
    /// one checkpoint behind.
    pub(crate) fn request_for_others(&self) {
        let last = self.status();
        let rest_ms = (RETRY_AFTER.as_millis() as i64).max(SPARED * last.last_duration_ms as i64);
        let age_ms = boot_ns().saturating_sub(last.started_ns) / 1_000_000;
        if last.started_ns == 0 || age_ms as i64 >= rest_ms {
            self.request_automatic();
        }
    }

    /// Blocks until the checkpoint that [`request`](Self::request) asked for is done. It is written
    /// without rests meanwhile.
    pub fn wait(&self, ticket: u64) -> Result<(), String> {
        self.waiting.fetch_add(1, Ordering::AcqRel);
        let done = self.wait_in_background(ticket);
        self.waiting.fetch_sub(1, Ordering::AcqRel);
        done
    }

    /// Like [`wait`](Self::wait), for a thread that no client waits for: the rests are kept.
    pub fn wait_in_background(&self, ticket: u64) -> Result<(), String> {
        let mut inner = self.inner.lock();
        while inner.finished < ticket {
            self.changed.wait(&mut inner);
        }
        inner.last_error.clone().map_or(Ok(()), Err)
    }

    /// Removes files of the log on the checkpoint thread, after the log was trimmed.
    pub(crate) fn request_purge(&self) {
        let mut inner = self.inner.lock();
        inner.purge = true;
        self.call_thread(&mut inner);
    }

    /// Repeats a request that came while room was made.
    pub(crate) fn resume_purge(&self) {
        if mem::take(&mut self.inner.lock().is_purge_deferred) {
            self.request_purge();
        }
    }

    /// Drops data removed from the keyspace on the checkpoint thread.
    pub(crate) fn release(&self, garbage: Vec<Garbage>) {
        let mut inner = self.inner.lock();
        inner.garbage.extend(garbage);
        self.call_thread(&mut inner);
    }

    /// Counts what was appended to the log, and starts a checkpoint if the log has grown enough.
    pub(crate) fn note_log_growth(&self, shared: &Shared, entries: u64, bytes: u64) {
        let totals = &shared.totals;
        totals.entries.fetch_add(entries, Ordering::Relaxed);
        let log_bytes = totals.log_bytes.fetch_add(bytes, Ordering::Release) + bytes;
        let since = totals.log_bytes_at_checkpoint.load(Ordering::Relaxed);
        let least = shared.tuning().checkpoint_log_bytes;
        if log_bytes % LOOK_BYTES < bytes {
            shared.hooks.disk_space.call();
        }
        if (1..=log_bytes - since).contains(&least)
            && !self.in_progress.load(Ordering::Relaxed)
            && log_bytes - since >= self.due_log_bytes(shared)
        {
            self.request_automatic();
        }
    }

    /// The growth of the log at which the next checkpoint is due; 0 for never.
    pub(crate) fn due_log_bytes(&self, shared: &Shared) -> u64 {
        let tuning = shared.tuning();
        let extra_bytes = tuning.checkpoint_log_extra_bytes / shared.memory.sharers();
        (self.sizes.lock()).due_log_bytes(tuning.checkpoint_log_bytes, extra_bytes)
    }

    /// Whether anything waits for the checkpoint in progress, including the closing of the group.
    fn is_awaited(&self) -> bool {
        self.waiting.load(Ordering::Acquire) > 0 || self.is_closed()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.inner.lock().closed
    }

    fn call_thread(&self, inner: &mut CheckpointsState) {
        if let Some(get_thread) = self.get_thread.get()
            && !mem::replace(&mut inner.has_thread, true)
        {
            get_thread();
        }
    }

    pub(crate) fn close(&self) {
        self.inner.lock().closed = true;
        self.changed.notify_all();
    }

    /// Waits at most `timeout`; true once closed.
    pub(crate) fn wait_closed(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let mut inner = self.inner.lock();
        while !inner.closed {
            if self.changed.wait_until(&mut inner, deadline).timed_out() {
                break;
            }
        }
        inner.closed
    }
}

impl Group {
    /// Has the group's checkpoints taken from now on.
    pub(crate) fn start_checkpoints(self: &Arc<Self>) {
        let checkpoints = &self.checkpoints;
        checkpoints.sizes.lock().file_bytes = self.newest_checkpoint_bytes();
        let (group, pool) = (
            Arc::downgrade(self),
            self.shared.hooks.threads.checkpoints.clone(),
        );
        checkpoints.get_thread.get_or_init(|| {
            Box::new(move || {
                if let Some(group) = group.upgrade() {
                    pool.run(move || group.run_checkpoints());
                }
            })
        });
        checkpoints.call_thread(&mut checkpoints.inner.lock());
    }

    /// The work of a checkpoint thread for this group.
    fn run_checkpoints(&self) {
        let checkpoints = &self.checkpoints;
        loop {
            let mut inner = checkpoints.inner.lock();
            if inner.requested == inner.finished && inner.garbage.is_empty() && !inner.purge {
                inner.has_thread = false;
                return;
            }
            let garbage = mem::take(&mut inner.garbage);
            let mut purge = mem::take(&mut inner.purge);
            if purge && self.disk_space().is_making_room() {
                (inner.is_purge_deferred, purge) = (true, false);
            }
            let requested = inner.requested;
            let wanted = requested != inner.finished;
            drop(inner);
            drop(garbage);
            if purge {
                self.purge_log();
            }
            if wanted {
                let result = self.take_checkpoint();
                self.finish_checkpoint(requested, result);
                self.ask_for_turn();
            }
        }
    }

    /// Repeats a failed checkpoint once it fits. Otherwise the status would report the failure until
    /// the log has grown enough for the next one.
    pub(crate) fn retry_failed_checkpoint(&self) {
        let checkpoints = &self.checkpoints;
        if checkpoints.last_failed.load(Ordering::Acquire) && self.standing().takes_part() {
            let bytes = checkpoints.inner.lock().attempted_bytes;
            let needed = self.wal().reserve_bytes().saturating_add(2 * bytes);
            if self.wal().free_bytes().is_none_or(|free| free >= needed) {
                checkpoints.request_automatic();
            }
        }
    }

    fn newest_checkpoint_bytes(&self) -> u64 {
        if !self.has_files() {
            return 0;
        }
        let index = LogIndex(self.checkpoints.last_index.load(Ordering::Acquire));
        let file = checkpoint::open_raw(&self.data().group_checkpoint_path(self.id), index);
        let metadata = file.ok().flatten().and_then(|file| file.metadata().ok());
        metadata.map_or(0, |metadata| metadata.len())
    }

    fn finish_checkpoint(&self, ticket: u64, result: io::Result<()>) {
        let checkpoints = &self.checkpoints;
        checkpoints
            .last_failed
            .store(result.is_err(), Ordering::Release);
        if let Err(error) = &result {
            rare::mark("checkpoint-failed");
            tracing::error!(
                group = self.name(),
                %error,
                "the checkpoint failed; the log keeps everything"
            );
        }
        let mut inner = checkpoints.inner.lock();
        inner.retry_at = result.is_err().then(|| Instant::now() + RETRY_AFTER);
        inner.last_error = result.err().map(|error| error.to_string());
        inner.finished = ticket;
        checkpoints
            .in_progress
            .store(inner.requested != ticket, Ordering::Release);
        checkpoints.changed.notify_all();
    }

    fn take_checkpoint(&self) -> io::Result<()> {
        if !self.has_files() {
            return Ok(());
        }
        let expected_bytes = self.next_checkpoint_bytes();
        self.checkpoints.inner.lock().attempted_bytes = expected_bytes;
        let mut claim = self.disk_space().claim(self.wal(), expected_bytes);
        let _writing = self.checkpoints.writing.lock();
        let log_file = self.wal().file_number();
        let started = Instant::now();
        self.checkpoints
            .started_ns
            .store(boot_ns(), Ordering::Release);
        let (frozen, moment_ms, changes, log_bytes, memory_bytes) = {
            // Changes are counted under the state's lock; the log may be a little ahead.
            let state = self.shared.state.read();
            if self.shared.lacks_keys() {
                // A newer one from another member is being loaded, and is kept.
                return Ok(());
            }
            let changes = self.shared.totals.changes.load(Ordering::Relaxed);
            let log_bytes = self.shared.totals.log_bytes.load(Ordering::Relaxed);
            let memory_bytes = state.keyspace.memory_bytes() as u64;
            let moment_ms = self.shared.moment_ms.load(Ordering::Relaxed);
            let frozen = FrozenState::of(&state);
            (frozen, moment_ms, changes, log_bytes, memory_bytes)
        };
        rare::delay("checkpoint-frozen");
        // The status has an entry of its own for failures, but not for a write that hangs.
        let _attempt = Task::shared("checkpoint").begin();
        let (index, keys) = (frozen.applied, frozen.len());
        let created_at_ms = clock_ms();
        let header = CheckpointHeader {
            index,
            log_time_ms: frozen.time_ms.max(moment_ms) as u64,
            group: self.id,
            configuration: frozen.configuration,
            content_version: frozen.content_version(),
            created_at_ms: created_at_ms as u64,
        };
        let directory = self.data().group_checkpoint_path(self.id);
        let writer = CheckpointWriter::create(&directory, header)?;
        let pinned = self
            .shared
            .tier
            .as_ref()
            .and_then(|it| Some((it, it.pin_checkpoint(index)?)));
        let content = frozen
            .into_writer()
            .leaving_cold_values(pinned.as_ref().map(|it| it.1.clone()));
        let writer = self.write_content(content, writer, &mut claim)?;
        if let Some((tier, _)) = pinned {
            tier.values.files().sync()?;
        }
        let bytes = writer.bytes_written();
        // A group of one has no other copy of what it applied. In a larger group the others may
        // hold entries that were decided without this node, and then these are on the disks of a
        // majority; but the log must not fall far behind the checkpoint, since members are compared
        // by their logs.
        if let Err(error) = self.wal().sync() {
            stop_process(&error.to_string());
        }
        rare::delay("checkpoint-written");
        writer.finish()?;
        rare::delay("checkpoint-named");
        pinned
            .iter()
            .for_each(|(tier, pin)| tier.note_checkpoint(index, pin));
        let status = &self.checkpoints;
        *status.sizes.lock() = CheckpointSizes {
            file_bytes: bytes,
            sample: Some((bytes, memory_bytes)),
            memory_bytes,
            log_file,
        };
        // Trim one checkpoint behind, so that the previous one can still be used if this one gets
        // damaged.
        let previous = status.last_index.fetch_max(index.0, Ordering::AcqRel);
        let covered = previous.min(index.0);
        if covered == 0 || covered > status.trimmed.load(Ordering::Acquire) {
            self.compact_log(LogIndex(covered), self.urgency_after_checkpoint());
        }
        let duration_ms = started.elapsed().as_millis() as u64;
        status.last_time_ms.store(created_at_ms, Ordering::Release);
        status
            .last_duration_ms
            .store(duration_ms, Ordering::Release);
        status.last_bytes.store(bytes, Ordering::Release);
        status.completed.fetch_add(1, Ordering::Release);
        let totals = &self.shared.totals;
        totals
            .changes_at_checkpoint
            .store(changes, Ordering::Relaxed);
        totals
            .log_bytes_at_checkpoint
            .store(log_bytes, Ordering::Relaxed);
        tracing::info!(
            group = self.name(),
            index = index.0,
            keys,
            bytes,
            duration_ms,
            "checkpoint written"
        );
        Ok(())
    }

    /// Writes the content in short steps with a rest after each. The rests are skipped if a caller
    /// waits for the checkpoint or for room, or if the log has grown by another checkpoint's worth meanwhile.
    fn write_content(
        &self,
        mut content: ContentWriter,
        mut writer: CheckpointWriter,
        claim: &mut SpaceClaim<'_>,
    ) -> io::Result<CheckpointWriter> {
        let log_bytes = || self.shared.totals.log_bytes.load(Ordering::Relaxed);
        let begun_at = log_bytes();
        let mut rests = Rests::begin(self.totals().accesses());
        let mut write = |block: &[u8]| claim.spend(block.len()).and_then(|()| writer.block(block));
        while content.step(STEP_SEGMENTS, &mut write)? {
            task::note_progress();
            // Garbage must not pile up while a long checkpoint is written.
            drop(mem::take(&mut self.checkpoints.inner.lock().garbage));
            let enough = self.checkpoints.due_log_bytes(&self.shared);
            let is_late = enough > 0 && log_bytes() - begun_at >= enough;
            if !is_late && !self.checkpoints.is_awaited() && !self.disk_space().is_awaited() {
                rests.rest(self.totals().accesses());
            }
        }
        Ok(writer)
    }
}
