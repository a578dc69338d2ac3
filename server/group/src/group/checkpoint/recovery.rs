//! Recovers a running group from a data directory: loads the newest valid checkpoint, then replays
//! the log after it.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bailiwick_directory::cluster_file::DEFAULT_GROUP;
use bailiwick_directory::node_key::KeyError;
use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_replication::{
    CausalClock, CheckpointHeader, CheckpointReader, DataDir, Error, GroupId, LogIndex, Recovery,
    Wal, WalError, WalOptions, checkpoint,
};
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::tier::{NeededValues, Tier};
use bailiwick_state_machine::state::{
    CONTENT_VERSION, ExecuteError, Executor, Origin, PROXIED, RestoreError, Restorer, State,
    moment_of,
};
use bytes::Bytes;
use parking_lot::Mutex;

use super::replay_record::ReplayRecord;
use crate::group::disk::space::RoomWait;
use crate::group::order::local::alone::{Alone, CommitQueue, ONLY_NODE};
use crate::group::order::local::commit::Committer;
use crate::group::write::failures::FailureLog;
use crate::group::{
    Engine, FIRST_CONFIGURATION, Files, Genesis, Group, GroupHooks, LocalOrder, ROOT_GROUP, Shared,
    Standing, Tuning,
};

/// Interval for reporting the progress of a long load.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// Number of bytes of the log that are read at once.
const READ_BYTES: usize = 4 << 20;

/// Progress of a load; read by INFO while the load runs.
#[derive(Debug, Default)]
pub struct LoadProgress {
    /// Size of the checkpoint to load, in bytes.
    pub total_bytes: AtomicU64,
    /// Bytes of the checkpoint that are loaded.
    pub loaded_bytes: AtomicU64,
    /// Keys loaded from the checkpoint.
    pub loaded_keys: AtomicU64,
    /// Log entries applied.
    pub replayed_entries: AtomicU64,
}

/// Reason why a group cannot start. Nothing on disk has been changed, except that a torn tail was
/// cut off.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// An error of the data directory, the log or a checkpoint.
    #[error(transparent)]
    Storage(#[from] Error),
    /// The log cannot be read.
    #[error("the log cannot be read: {0}")]
    Log(#[from] WalError),
    /// A log entry is malformed.
    #[error(transparent)]
    Replay(#[from] ExecuteError),
    /// The content of a checkpoint is invalid, although the file is complete.
    #[error(
        "checkpoint {path}: {source}; restore this file from a copy, or remove it if an older checkpoint is there"
    )]
    Content { path: PathBuf, source: RestoreError },
    /// The values on disk cannot be opened.
    #[error(
        "the values in {path} cannot be opened: {source}; if other members have the group, create the file REFETCH there, and otherwise restore a backup"
    )]
    Values {
        path: PathBuf,
        source: std::io::Error,
    },
    /// A checkpoint was written by an incompatible version.
    #[error(
        "checkpoint {path} holds content of version {found}, this version reads up to {CONTENT_VERSION}; start the version that wrote it"
    )]
    ContentVersion {
        path: PathBuf,
        /// The version it states.
        found: u32,
    },
    /// Entries between the checkpoint and the log are missing.
    #[error(
        "the log in {path} begins at entry {first}, but the newest usable checkpoint ends at entry \
         {checkpoint}; restore the missing checkpoint file from a copy{refused}"
    )]
    Gap {
        /// The log.
        path: PathBuf,
        /// The first entry in the log.
        first: u64,
        /// The last entry in the checkpoint; 0 if there is none.
        checkpoint: u64,
        /// Errors of newer checkpoints.
        refused: String,
    },
    /// The log lacks entries that it is known to have had.
    #[error(
        "the log in {path} is damaged: group {group} lacks entries between {first} and {last}; \
         restore this node's directory from a copy, or restore a backup. Without either, move the log \
         away; bailiwick restore --from-data with --partial then recovers the last checkpoints"
    )]
    Entries {
        /// The log.
        path: PathBuf,
        group: GroupId,
        first: LogIndex,
        last: LogIndex,
    },
    /// The record next to the group's log is malformed, or from another version.
    #[error("the log in {path}: {reason}; start the version that wrote it")]
    Record {
        /// The log.
        path: PathBuf,
        reason: String,
    },
    /// The node cannot listen on its address for other nodes.
    #[error(
        "cannot listen for other nodes on {address}: {source}; a node's peer address has to be \
         one of its machine, with a port that nothing else uses"
    )]
    Listen {
        /// The address in the cluster's file.
        address: String,
        source: std::io::Error,
    },
    /// The node's key cannot be used.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The load was cancelled because its outcome is no longer needed.
    #[error("loading was cancelled")]
    Stopped,
    /// The first entry of a new log could not be written.
    #[error("the new log cannot be written: {0}")]
    Genesis(String),
}

impl RecoverError {
    /// Whether files of one group are damaged or missing, so that fetching the group would help.
    pub(crate) fn is_damage_of_group(&self) -> bool {
        match self {
            Self::Gap { .. } | Self::Entries { .. } => true,
            Self::Content { source, .. } => matches!(source, RestoreError::NoValues),
            Self::Values { source, .. } => source.kind() == std::io::ErrorKind::InvalidData,
            _ => false,
        }
    }
}

impl Group {
    /// Loads the root group from a data directory, or creates it there.
    pub fn recover(
        data: Arc<DataDir>,
        databases: usize,
        reserve_bytes: u64,
        tuning: Tuning,
        hooks: GroupHooks,
        progress: &LoadProgress,
    ) -> Result<Arc<Self>, RecoverError> {
        let options = WalOptions {
            reserve_bytes,
            ..WalOptions::default()
        };
        let (wal, recovery) = Wal::open(&data, options)?;
        report_cuts(&recovery);
        let tier = open_tier(&data, ROOT_GROUP, &hooks, &tuning)?;
        let (state, checkpoint_time_ms, refused) =
            load_checkpoint(&data, ROOT_GROUP, tier, progress)?;
        let checkpoint_index = state.applied;
        let wal = Arc::new(wal);
        let failure_log = FailureLog::open(ROOT_GROUP, &data, &wal);
        let state = replay(
            &data,
            &wal,
            state,
            &refused,
            &tuning,
            progress,
            Some(&failure_log),
        )?;
        // After a restore, the new log has to say that it depends on a checkpoint.
        if wal.first_index(ROOT_GROUP, FIRST_CONFIGURATION).is_none()
            && wal.compacted_index(ROOT_GROUP, FIRST_CONFIGURATION) < checkpoint_index
        {
            wal.compact(ROOT_GROUP, FIRST_CONFIGURATION, checkpoint_index)?;
            wal.sync()?;
        }
        repair_identity(&data)?;
        let first = (first_origin(&data, &state)?, data.identity().hash_seed);
        let files = Some((Files { data, wal }, failure_log));
        let group = Self::alone(state, files, first, databases, tuning, hooks)?;
        (group.checkpoints).set_last(checkpoint_index, checkpoint_time_ms);
        Ok(group)
    }

    /// Creates an empty root group whose entries are applied without being logged.
    pub fn in_memory(
        databases: usize,
        tuning: Tuning,
        hooks: GroupHooks,
    ) -> Result<Arc<Self>, RecoverError> {
        let origin = Origin {
            node: ONLY_NODE,
            incarnation: 1,
        };
        let first = (origin, entropy());
        Self::alone(State::empty(), None, first, databases, tuning, hooks)
    }

    fn alone(
        state: State,
        files: Option<(Files, FailureLog)>,
        (origin, hash_seed): (Origin, u64),
        databases: usize,
        tuning: Tuning,
        hooks: GroupHooks,
    ) -> Result<Arc<Self>, RecoverError> {
        let is_new = state.applied == LogIndex(0);
        let genesis = Genesis {
            databases,
            hash_seed,
            group: ROOT_GROUP,
        };
        let alone = Alone {
            committer: Mutex::new(Committer {
                order: LocalOrder::new(genesis, origin, entropy()),
                room_wait: RoomWait::None,
                trace: None,
            }),
            queue: CommitQueue::default(),
            lent: Mutex::default(),
        };
        let (files, failure_log) = files.unzip();
        let shared =
            Shared::new(state, tuning, Standing::alone(), hooks).logging_failures(failure_log);
        shared.set_name(DEFAULT_GROUP);
        let group = Arc::new(Self {
            id: ROOT_GROUP,
            files,
            shared: Arc::new(shared),
            alone: Some(alone),
            replica: OnceLock::new(),
            checkpoints: Arc::default(),
        });
        (group.shared.clock).resume(group.shared.hooks.clock_file.guide(ROOT_GROUP));
        group.shared.begin_own_time(ClockReadings::now());
        if is_new {
            group.begin_log()?;
        }
        Ok(group)
    }

    fn begin_log(&self) -> Result<(), RecoverError> {
        if let Engine::Alone(alone) = self.engine() {
            self.commit(alone, &mut Vec::new(), true);
        }
        if self.state().keyspace.databases() == 0 {
            let text = "its first entry cannot be written, for the reason above; where that is a full \
                        disk, make room, or lower --disk-reserve";
            return Err(RecoverError::Genesis(text.to_owned()));
        }
        Ok(())
    }
}

/// The origin of the first entry after a start, which ends the waiters of the start before. Logs
/// of level 5 have them under the random number of the data directory.
fn first_origin(data: &DataDir, state: &State) -> Result<Origin, Error> {
    // The other bit marks proposals from outside the group.
    let random = data.identity().node_id.0 as u32 & !PROXIED;
    let has_waiters = state.waiters.ids().any(|id| id.node == random);
    Ok(Origin {
        node: if has_waiters { random } else { ONLY_NODE },
        incarnation: data.next_incarnation(state.origins.incarnation_of(ONLY_NODE) + 1)?,
    })
}

/// Restores the file IDENTITY, or its spare copy.
pub(crate) fn repair_identity(data: &DataDir) -> Result<(), Error> {
    if data.repair_identity()? {
        tracing::warn!("the file IDENTITY was missing or damaged; using its spare copy");
    }
    Ok(())
}

/// Reports what was cut off the log.
pub(crate) fn report_cuts(recovery: &Recovery) {
    for cut in &recovery.cut {
        rare::mark("torn-log-tail-cut");
        tracing::warn!(
            file = %cut.file.display(),
            offset = cut.offset,
            bytes = cut.bytes,
            "the log ended in a record that was not completely written, as a crash leaves it; it \
             was cut off, nothing in it had been acknowledged as durable"
        );
    }
}

/// The values that a group has on disk; `None` if the directory is in memory itself.
pub(crate) fn open_tier(
    data: &DataDir,
    group: GroupId,
    hooks: &GroupHooks,
    tuning: &Tuning,
) -> Result<Option<Arc<Tier>>, RecoverError> {
    if data.is_in_memory() {
        return Ok(None);
    }
    let tier = hooks
        .tier
        .open(group, data.group_checkpoint_path(group), tuning.is_tiered)?;
    tier.limit_loading(hooks.loading_bytes(tuning));
    tier.limit_whole_values(tuning.whole_value_bytes);
    Ok(Some(tier))
}

/// The state in the newest valid checkpoint, the time when it was taken, and the errors of newer
/// ones.
pub(crate) fn load_checkpoint(
    data: &DataDir,
    group: GroupId,
    tier: Option<Arc<Tier>>,
    progress: &LoadProgress,
) -> Result<(State, i64, Vec<String>), RecoverError> {
    let directory = data.group_checkpoint_path(group);
    if !directory.is_dir() {
        return Ok((State::with_tier(tier), 0, Vec::new()));
    }
    checkpoint::remove_leftovers(&directory)?;
    // Loading checks each block too, so the files are verified only to tell what is wrong.
    if let Some(last) = checkpoint::list(&directory)?.first()
        && let Ok((header, state)) =
            read_checkpoint(&last.path, tier.clone(), progress, &AtomicBool::new(false))
        && header.index == last.index
    {
        return Ok((state, header.created_at_ms as i64, Vec::new()));
    }
    let newest = checkpoint::newest(&directory)?;
    let refused: Vec<String> = newest
        .refused
        .iter()
        .map(|refused| refused.error.to_string())
        .collect();
    for error in &refused {
        // The error names the file.
        rare::mark("damaged-checkpoint-skipped");
        tracing::error!(error, "a checkpoint cannot be used; trying an older one");
    }
    let Some((header, path)) = newest.valid else {
        return Ok((State::with_tier(tier), 0, refused));
    };
    let created_at_ms = header.created_at_ms as i64;
    let state = read_checkpoint(&path, tier, progress, &AtomicBool::new(false))?.1;
    Ok((state, created_at_ms, refused))
}

/// Reads a whole checkpoint: its metadata and its state. Returns [`RecoverError::Stopped`] soon
/// after `stop` has been set.
pub(crate) fn read_checkpoint(
    path: &Path,
    tier: Option<Arc<Tier>>,
    progress: &LoadProgress,
    stop: &AtomicBool,
) -> Result<(CheckpointHeader, State), RecoverError> {
    let (header, mut reader) = CheckpointReader::open(path)?;
    // Moments must not go back, and may have been far ahead of the time of any group here.
    CausalClock::of_process().hear(header.log_time_ms.cast_signed());
    let mut restorer = Restorer::of_version(header.content_version)
        .ok_or_else(|| {
            let (path, found) = (path.to_owned(), header.content_version);
            RecoverError::ContentVersion { path, found }
        })?
        .with_tier(tier);
    progress
        .total_bytes
        .store(reader.total(), Ordering::Relaxed);
    let content = |source| RecoverError::Content {
        path: path.to_owned(),
        source,
    };
    let mut block = Vec::new();
    let mut report = ProgressTimer::new();
    while reader.next_block(&mut block)? {
        restorer.block(&block).map_err(content)?;
        progress
            .loaded_bytes
            .store(reader.position(), Ordering::Relaxed);
        progress
            .loaded_keys
            .store(restorer.keys() as u64, Ordering::Relaxed);
        if report.is_due() {
            let percent = reader.position() * 100 / reader.total().max(1);
            tracing::info!(
                file = %path.display(),
                percent,
                keys = restorer.keys(),
                "loading the checkpoint"
            );
        }
        if stop.load(Ordering::Relaxed) {
            return Err(RecoverError::Stopped);
        }
    }
    // The end of the file is not a block.
    progress
        .loaded_bytes
        .store(reader.position(), Ordering::Relaxed);
    let state = restorer.finish().map_err(content)?;
    Ok((header, state))
}

/// Applies the log entries after the state. With a `failure_log`, the writes of an entry that a crash
/// has left unfinished may fail at damage.
pub(in crate::group) fn replay(
    data: &DataDir,
    wal: &Wal,
    mut state: State,
    refused: &[String],
    tuning: &Tuning,
    progress: &LoadProgress,
    failure_log: Option<&FailureLog>,
) -> Result<State, RecoverError> {
    let first = wal.first_index(ROOT_GROUP, FIRST_CONFIGURATION);
    let last = wal.last_index(ROOT_GROUP, FIRST_CONFIGURATION);
    let (Some(first), Some(last)) = (first, last) else {
        let compacted = wal.compacted_index(ROOT_GROUP, FIRST_CONFIGURATION);
        return if compacted > state.applied {
            Err(gap(data, compacted.0 + 1, &state, refused))
        } else if refused.is_empty() {
            Ok(state)
        } else {
            Err(gap(data, state.applied.0 + 2, &state, refused))
        };
    };
    if first.0 > state.applied.0 + 1 {
        return Err(gap(data, first.0, &state, refused));
    }
    if last < state.applied {
        // The log is synced before a checkpoint that includes it, so this log has lost its end.
        return Err(RecoverError::Entries {
            path: data.log_path(),
            group: ROOT_GROUP,
            first: last.next(),
            last: state.applied,
        });
    }
    let mut executor = Executor::skipping(&tuning.skipped_entries);
    let mut record = ReplayRecord::open(data.path(), (ROOT_GROUP, DEFAULT_GROUP), last);
    // Events of an earlier incarnation do not count for this one's statistics.
    let counters = Counters::default();
    let mut report = ProgressTimer::new();
    let readers = Arc::<crate::group::NodeTier>::default();
    // An entry is logged only after the one before has been executed.
    let failure_log = failure_log.filter(|it| it.finished.precedes(last));
    let (mut next, mut unfinished) = (state.applied.next(), Bytes::new());
    while next <= last {
        let applied = wal.read(
            ROOT_GROUP,
            FIRST_CONFIGURATION,
            next,
            READ_BYTES,
            &mut |index, entry| {
                let mut needed = NeededValues::default();
                if state.tier.as_ref().is_some_and(|it| it.is_used()) {
                    needed.add_entry(&state.keyspace, entry);
                    readers.load_ahead(&needed);
                    readers.fetch_now(needed.unread());
                }
                CausalClock::of_process().raise(moment_of(entry));
                record.begin(index, entry, executor.skipped());
                if index == last && failure_log.is_some() {
                    counters.damage.set_catching(true);
                    unfinished = Bytes::copy_from_slice(entry);
                }
                executor.replay(&mut state, index, entry, tuning.access, &counters)?;
                drop(state.keyspace.take_garbage());
                // The clients that waited for it have gone with the last incarnation.
                drop(state.waiters.take_woken());
                Ok::<(), RecoverError>(())
            },
        );
        record.pause();
        next = applied?;
        progress
            .replayed_entries
            .store(next.0 - first.0, Ordering::Relaxed);
        if report.is_due() {
            let percent = (next.0 - first.0) * 100 / (last.0 - first.0 + 1);
            tracing::info!(
                percent,
                entry = next.0 - 1,
                last = last.0,
                "replaying the log"
            );
        }
    }
    if let Some(log) = failure_log {
        log.finish(last, &counters.damage.take_new(), || unfinished);
    }
    Ok(state)
}

fn gap(data: &DataDir, first: u64, state: &State, refused: &[String]) -> RecoverError {
    RecoverError::Gap {
        path: data.log_path(),
        first,
        checkpoint: state.applied.0,
        refused: refused.iter().map(|error| format!("; {error}")).collect(),
    }
}

/// Decides when the next progress report is due.
struct ProgressTimer {
    last: Instant,
}

impl ProgressTimer {
    fn new() -> Self {
        Self {
            last: Instant::now(),
        }
    }

    fn is_due(&mut self) -> bool {
        let due = self.last.elapsed() >= REPORT_EVERY;
        if due {
            self.last = Instant::now();
        }
        due
    }
}

/// An unpredictable number from the system.
pub(crate) fn entropy() -> u64 {
    let mut bytes = [0; 8];
    let read = fs::File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes));
    read.expect("every system that this runs on has /dev/urandom");
    u64::from_le_bytes(bytes)
}
