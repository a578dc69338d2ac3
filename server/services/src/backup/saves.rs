//! When the RDB file is written, and what LASTSAVE and INFO say about it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};

use bailiwick_authority::authority::Share;
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::routing::listing::{ListingVerdict, judge};
use bailiwick_frame::error_reason;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::Rests;
use bailiwick_runtime::{Task, ThreadPool, task};
use bailiwick_settings::clock;
use bailiwick_settings::config::{Settings, Storage};
use bailiwick_state_machine::commands::CommandError;
use parking_lot::Mutex;

use super::{Snapshot, UnreleasedWrites, at_one_instant, catch_up, file, own_groups};

/// Pause before a save point is tried again after a failure.
const RETRY_MS: i64 = 5000;

/// The status of the RDB file.
#[derive(Default)]
pub struct Saves {
    /// Number of files that are being written, or wait for their turn.
    running: AtomicU32,
    /// Time when the last file was complete, in milliseconds since 1970; 0 before the first.
    last_ms: AtomicI64,
    /// The same on the monotonic clock.
    saved_ms: AtomicI64,
    /// Monotonic time of the last attempt if it failed, otherwise 0.
    failed_ms: AtomicI64,
    /// Number of changes that the last file includes.
    saved_changes: AtomicU64,
    /// Number of saves that have succeeded.
    completed: AtomicU64,
    /// True after SHUTDOWN SAVE.
    is_ordered: AtomicBool,
    /// True if the file of the shutdown could not be written.
    is_last_lost: AtomicBool,
    /// Held from the snapshot to the rename, so that no older file replaces a newer one.
    turn: Mutex<()>,
}

impl Saves {
    /// Whether a file is being written.
    #[must_use]
    pub fn are_running(&self) -> bool {
        self.running.load(Ordering::Acquire) > 0
    }

    /// Returns when the last file was complete, if there was one since the start.
    #[must_use]
    pub fn last_ms(&self) -> Option<i64> {
        let last_ms = self.last_ms.load(Ordering::Acquire);
        (last_ms > 0).then_some(last_ms)
    }

    /// Returns the number of saves that have succeeded.
    #[must_use]
    pub fn completed(&self) -> u64 {
        self.completed.load(Ordering::Acquire)
    }

    /// Whether the last attempt failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.failed_ms.load(Ordering::Acquire) > 0
    }

    /// Returns the number of changes since the last file, or since the start.
    #[must_use]
    pub fn unsaved_changes(&self, core: &NodeCore) -> u64 {
        changes(core).saturating_sub(self.saved_changes.load(Ordering::Relaxed))
    }

    /// Writes the file in the background if a point of the setting `save` has been reached.
    /// `started_ms` is on the monotonic clock.
    pub fn start_if_due(
        self: &Arc<Self>,
        core: &Arc<NodeCore>,
        settings: Arc<Settings>,
        started_ms: i64,
    ) {
        let now_ms = clock::monotonic_ms();
        let age_ms = now_ms - self.saved_ms.load(Ordering::Acquire).max(started_ms);
        let is_reached = |(seconds, changes): (u32, u32)| {
            age_ms >= i64::from(seconds) * 1000 && self.unsaved_changes(core) >= changes.into()
        };
        if !settings.rdb {
            return Task::shared("save").withdraw();
        }
        if self.are_running()
            || core.attention.has(Condition::Loading)
            || now_ms - self.failed_ms.load(Ordering::Acquire) < RETRY_MS
            || !save_points(settings.save.as_str()).any(is_reached)
        {
            return;
        }
        let saving = Saving::begin(core, self, clock::now_ms() - age_ms);
        // A failure is logged, and shown by INFO.
        ThreadPool::named("save").run(move || drop(saving.write(&settings)));
    }

    /// Asks for a file at the shutdown, even without save points.
    pub fn order_last(&self) {
        self.is_ordered.store(true, Ordering::Release);
    }

    /// Whether the file of the shutdown could not be written.
    #[must_use]
    pub fn is_last_lost(&self) -> bool {
        self.is_last_lost.load(Ordering::Acquire)
    }

    /// Writes the file at the shutdown, if one is wanted. No other node is asked.
    pub fn write_last(&self, core: &NodeCore, settings: &Settings) {
        let is_wanted = self.is_ordered.load(Ordering::Acquire) || !settings.save.is_empty();
        // A node that has not loaded would replace a good file by an incomplete one.
        if is_wanted && !core.attention.has(Condition::Loading) {
            // A failure has been logged.
            let has_failed = self.write(core, settings, false).is_err();
            self.is_last_lost.store(has_failed, Ordering::Release);
        }
    }

    fn write(&self, core: &NodeCore, settings: &Settings, asks: bool) -> Result<(), CommandError> {
        let _turn = self.turn.lock();
        let changes = changes(core);
        if settings.rdb {
            let task = Task::shared("save");
            write_file(core, settings, asks).inspect_err(|error| {
                task.fail(&error_reason(&error.to_string()));
                match settings.storage {
                    Storage::Disk | Storage::Tiered => tracing::error!(%error, "the RDB file was not written; the data is safe without it"),
                    Storage::Memory => tracing::error!(%error, "the RDB file was not written; a \
                        restart loses all changes since the last RDB file"),
                }
            })?;
            task.succeed();
        }
        self.saved_changes.store(changes, Ordering::Relaxed);
        Ok(())
    }
}

/// A file that is to be written. LASTSAVE does not move until this is dropped: scripts copy the
/// file when it does.
pub struct Saving {
    core: Arc<NodeCore>,
    saves: Arc<Saves>,
    is_complete: bool,
}

impl Saving {
    /// Begins a save; `last_save_ms` is the current reply of LASTSAVE.
    #[must_use]
    pub fn begin(core: &Arc<NodeCore>, saves: &Arc<Saves>, last_save_ms: i64) -> Self {
        // This succeeds only before the first file.
        let last_ms = &saves.last_ms;
        let _ = last_ms.compare_exchange(0, last_save_ms, Ordering::AcqRel, Ordering::Relaxed);
        saves.running.fetch_add(1, Ordering::AcqRel);
        Self {
            core: core.clone(),
            saves: saves.clone(),
            is_complete: false,
        }
    }

    /// Writes the file that `dir` and `dbfilename` name, unless `rdb` is off. Blocks.
    ///
    /// # Errors
    /// A group has no leader, or the disk refuses; the previous file is kept.
    pub fn write(mut self, settings: &Settings) -> Result<(), CommandError> {
        let done = self.saves.write(&self.core, settings, true);
        self.is_complete = done.is_ok();
        done
    }
}

impl Drop for Saving {
    fn drop(&mut self) {
        let (saves, now_ms) = (&self.saves, clock::monotonic_ms());
        if self.is_complete {
            saves.saved_ms.store(now_ms, Ordering::Release);
            saves.last_ms.store(clock::now_ms(), Ordering::Release);
            saves.completed.fetch_add(1, Ordering::Release);
        }
        let failed_ms = if self.is_complete { 0 } else { now_ms };
        saves.failed_ms.store(failed_ms, Ordering::Release);
        saves.running.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Checks that a snapshot would not leave out an open prefix, unless the settings accept that.
///
/// # Errors
/// It would.
pub fn check_open_keys(core: &NodeCore, settings: &Settings) -> Result<(), CommandError> {
    if settings.repl_local_keys || core.routes().is_none_or(|it| it.view().open().is_empty()) {
        return Ok(());
    }
    Err(CommandError::text(
        "ERR The keys of an open prefix would be missing. bailiwick export FILE --from HOST:PORT \
         takes all keys; repl-local-keys yes accepts a part of them",
    ))
}

/// With `asks`, the file includes the writes that other nodes have acknowledged.
fn write_file(core: &NodeCore, settings: &Settings, asks: bool) -> Result<(), CommandError> {
    let groups = own_groups(core);
    if asks {
        catch_up(core, &groups)?;
    }
    let path = settings.data.join(&settings.dbfilename);
    let old_bytes = path.metadata().map_or(0, |old| old.len());
    // Before the snapshot, which takes more memory the longer it is held.
    let space = groups.first().map(|group| group.disk_space());
    // The file takes no room in `memory-dir`.
    let space = space.filter(|_| !settings.has_memory_shards());
    let mut claim = space.and_then(|space| space.claim_for_snapshot(old_bytes));
    let unreleased = UnreleasedWrites::Included;
    let (snapshot, verdict) = at_one_instant(&groups, unreleased, |states| {
        let shares: Vec<_> = states
            .iter()
            .map(|it| Share::of(&it.authority, b""))
            .collect();
        let verdict = judge(groups.iter().map(|group| group.id()).zip(&shares));
        (
            Snapshot::of(states, unreleased, settings.rdb_field_version),
            verdict,
        )
    })?;
    if settings.has_memory_shards() {
        // The old file is the only copy. While the snapshot waited, a master may have begun to
        // replace the keys, or some may have moved to a new shard.
        if core.attention.has(Condition::Loading) {
            return Err(CommandError::Loading);
        }
        if own_groups(core).len() > groups.len() {
            drop(snapshot);
            return write_file(core, settings, asks);
        }
    }
    let has_groups = settings.repl_local_keys
        || settings.has_memory_shards()
        || matches!(verdict, ListingVerdict::Complete);
    if !has_groups || check_open_keys(core, settings).is_err() {
        tracing::warn!(
            "the RDB file is not a full backup: it lacks open prefixes or other groups; bailiwick \
             export --from exports all keys"
        );
    }
    let accesses = || groups.iter().map(|it| it.totals().accesses()).sum();
    let mut rests = Rests::begin(accesses());
    let _attempt = Task::shared("save").begin();
    let admit = |bytes| {
        task::note_progress();
        rests.rest(accesses());
        claim.as_mut().map_or(Ok(()), |claim| claim.spend(bytes))
    };
    file::replace(&path, snapshot, admit).map_err(|error| {
        CommandError::composed(format!("ERR {} cannot be written: {error}", path.display()))
    })
}

fn changes(core: &NodeCore) -> u64 {
    let groups = core.group_replicas.all();
    let totals = groups.values().map(|group| &group.totals().changes);
    totals.map(|total| total.load(Ordering::Relaxed)).sum()
}

/// Returns the pairs of seconds and changes in the setting `save`.
fn save_points(text: &str) -> impl Iterator<Item = (u32, u32)> {
    let mut numbers = text.split(' ').filter_map(|word| word.parse().ok());
    std::iter::from_fn(move || numbers.next().zip(numbers.next()))
}
