//! The checkpoints of a group on the real disk: read by peers, received from them, loaded.
//!
//! Owns the open files of a [`CheckpointStore`] and the thread that loads. The files' format and
//! names are defined by `replication::checkpoint`. The replica decides when to fetch which
//! checkpoint, and what happens to the loaded state and the log.
//!
//! **Reading.** A file that peers read stays open, so that they can read it to its end even if
//! newer checkpoints have replaced it meanwhile.
//!
//! **Receiving.** Pieces go to a partial file, which survives a restart. Checkpoints at the same
//! index need not have the same bytes on all nodes: a transfer that is continued from another peer
//! may produce a mixture, which the checksums detect.
//!
//! **Loading** verifies the checksums, lets the old keys go, and then builds the state block by block.
//! Only a file that is valid to its end gets its name. A failure of any kind removes what was received, so that the next attempt starts
//! over. A load that is cancelled, because this is dropped, loses nothing. A crash may leave a
//! checkpoint that is ahead of the log: its entries were decided, but the log does not know it yet.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bailiwick_replication::checkpoint::{self, PartialCheckpoint};
use bailiwick_replication::{GroupId, LogIndex};
use bailiwick_runtime::{rare, threads};
use bailiwick_state_machine::state::{CONTENT_VERSION, State};
use bytes::Bytes;
use parking_lot::Mutex;

use super::recovery::{LoadProgress, RecoverError, read_checkpoint};
use super::store::{CheckpointPiece, CheckpointStore};
use crate::group::Shared;
use crate::group::tier::{CheckpointStream, WholeContent};

/// Idle time after which a file is closed, which frees its space if it was deleted.
const IDLE: Duration = Duration::from_secs(3);
/// The same for a stream, which takes long to make again.
const STREAM_IDLE: Duration = Duration::from_secs(30);
/// Maximum number of files held open for peers; the least recently read one is closed first.
const MAX_OPEN: usize = 8;

/// Called when a load has finished.
type Wake = dyn Fn() + Send + Sync;

/// Called before the state of the checkpoint at an index is built.
type MakeRoom = dyn Fn(LogIndex) + Send + Sync;

/// The checkpoints of one group in one directory.
pub struct CheckpointFiles {
    directory: PathBuf,
    group: GroupId,
    newest: Arc<AtomicU64>,
    wake: Arc<Wake>,
    make_room: Arc<MakeRoom>,
    open: Vec<OpenFile>,
    /// The group, for its values on disk.
    shared: Option<Arc<Shared>>,
    /// Those that are made for peers, with their indexes and last use.
    streams: Vec<(LogIndex, CheckpointStream, Instant)>,
    /// The checkpoint being received; never the one being loaded.
    partial: Option<PartialCheckpoint>,
    /// The load, until its outcome has been taken.
    load: Option<Load>,
}

/// A checkpoint that peers read.
struct OpenFile {
    index: LogIndex,
    file: std::fs::File,
    total_bytes: u64,
    used: Instant,
}

/// A load as the replica's thread sees it.
struct Load {
    index: LogIndex,
    bytes: u64,
    stop: Arc<AtomicBool>,
    outcome: Arc<Mutex<Option<LoadOutcome>>>,
    thread: Option<threads::JoinHandle<()>>,
}

type LoadOutcome = Result<State, String>;

impl CheckpointFiles {
    /// Opens the checkpoints of `group` in `directory`, which need not exist yet. `newest` is the
    /// index of the newest usable one, 0 for none; it is shared with any other writer of
    /// checkpoints there, and may only grow. `wake` is called on another thread when a load has
    /// finished; it must not wait for the thread that owns this. `make_room` is called on that
    /// thread before a state is built.
    #[must_use]
    pub fn new(
        directory: PathBuf,
        group: GroupId,
        newest: Arc<AtomicU64>,
        wake: Box<Wake>,
        make_room: Box<MakeRoom>,
    ) -> Self {
        Self {
            directory,
            group,
            newest,
            wake: Arc::from(wake),
            make_room: Arc::from(make_room),
            open: Vec::new(),
            shared: None,
            streams: Vec::new(),
            partial: None,
            load: None,
        }
    }

    /// Makes it send the values that this group has on disk, and spill what it receives.
    #[must_use]
    pub fn with_tier_of(mut self, shared: Arc<Shared>) -> Self {
        self.shared = Some(shared);
        self
    }

    /// Reads from the stream that is nearest to an offset, or from a new one.
    fn read_stream(
        &mut self,
        shared: &Shared,
        (index, offset): (LogIndex, u64),
        max_bytes: usize,
    ) -> io::Result<Option<CheckpointPiece>> {
        let usable = self
            .streams
            .iter()
            .enumerate()
            .filter(|(_, it)| it.0 == index && it.1.start <= offset);
        let mut stream = match usable.max_by_key(|(_, it)| it.1.start) {
            Some((at, _)) => self.streams.remove(at).1,
            None => match WholeContent::open(shared, &self.directory, index)? {
                Some(content) => CheckpointStream::start(content, self.wake.clone())?,
                None => return Ok(None),
            },
        };
        let piece = stream.read(offset, max_bytes);
        if piece
            .as_ref()
            .err()
            .is_none_or(|it| it.kind() == io::ErrorKind::WouldBlock)
        {
            self.streams
                .drain(..(self.streams.len() + 1).saturating_sub(MAX_OPEN));
            self.streams.push((index, stream, Instant::now()));
        }
        piece.map(Some)
    }

    /// The position in `open` of the checkpoint at `index`, which is opened if necessary.
    fn open_at(&mut self, index: LogIndex) -> io::Result<Option<usize>> {
        let found = self.open.iter().position(|open| open.index == index);
        if found.is_some() {
            return Ok(found);
        }
        let Some(file) = checkpoint::open_raw(&self.directory, index)? else {
            return Ok(None);
        };
        if self.open.len() >= MAX_OPEN {
            let oldest = self.open.iter().map(|open| open.used).min();
            self.open.retain(|open| Some(open.used) != oldest);
        }
        self.open.push(OpenFile {
            index,
            total_bytes: file.metadata()?.len(),
            file,
            used: Instant::now(),
        });
        Ok(Some(self.open.len() - 1))
    }

    fn close_idle_at(&mut self, now: Instant) {
        self.open
            .retain(|open| now.saturating_duration_since(open.used) < IDLE);
    }

    fn is_loading(&self, index: LogIndex) -> bool {
        self.load.as_ref().is_some_and(|load| load.index == index)
    }
}

impl CheckpointStore for CheckpointFiles {
    fn newest(&self) -> Option<LogIndex> {
        let newest = self.newest.load(Ordering::Acquire);
        (newest > 0).then_some(LogIndex(newest))
    }

    fn read(
        &mut self,
        index: LogIndex,
        offset: u64,
        max_bytes: usize,
    ) -> io::Result<Option<CheckpointPiece>> {
        // A file that is open already is from before the first value went to disk.
        if let Some(shared) = self.shared.clone().filter(|it| it.has_cold_values())
            && self.open.iter().all(|it| it.index != index)
        {
            return self.read_stream(&shared, (index, offset), max_bytes);
        }
        let now = Instant::now();
        let Some(at) = self.open_at(index)? else {
            return Ok(None);
        };
        let open = &mut self.open[at];
        open.used = now;
        let left = open.total_bytes.saturating_sub(offset);
        let len = usize::try_from(left).map_or(max_bytes, |left| left.min(max_bytes));
        let mut bytes = vec![0; len];
        open.file.read_exact_at(&mut bytes, offset)?;
        Ok(Some(CheckpointPiece {
            total_bytes: open.total_bytes,
            bytes: Bytes::from(bytes),
        }))
    }

    fn close_idle(&mut self) {
        self.streams.retain(|it| it.2.elapsed() < STREAM_IDLE);
        if !self.open.is_empty() {
            self.close_idle_at(Instant::now());
        }
    }

    fn received(&mut self, index: LogIndex) -> io::Result<u64> {
        if let Some(load) = self.load.as_ref().filter(|load| load.index == index) {
            return Ok(load.bytes);
        }
        if self.partial.as_ref().map(PartialCheckpoint::index) != Some(index) {
            self.partial = None;
            let mut keep = vec![index];
            // The file of a running load belongs to its thread.
            keep.extend(self.load.as_ref().map(|load| load.index));
            checkpoint::remove_partials(&self.directory, &keep)?;
            self.partial = PartialCheckpoint::resume(&self.directory, index)?;
        }
        Ok(self.partial.as_ref().map_or(0, PartialCheckpoint::len))
    }

    fn append(&mut self, index: LogIndex, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.is_loading(index) {
            let text = format!("the checkpoint at entry {index} is being loaded");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        let partial = match self.partial.take() {
            Some(partial) if partial.index() == index => partial,
            _ => PartialCheckpoint::create(&self.directory, index)?,
        };
        self.partial.insert(partial).append(offset, bytes)
    }

    /// Starts a load. A running load of the same checkpoint continues; one of another is cancelled.
    fn load(&mut self, index: LogIndex) {
        if self.is_loading(index) {
            return;
        }
        let found = self.received(index);
        let before = self.load.take().and_then(Load::give_up);
        let (stop, outcome) = (Arc::new(AtomicBool::new(false)), Arc::default());
        let job = LoadJob {
            directory: self.directory.clone(),
            group: self.group,
            index,
            newest: self.newest.clone(),
            wake: self.wake.clone(),
            make_room: self.make_room.clone(),
            shared: self.shared.clone(),
            stop: Arc::clone(&stop),
            outcome: Arc::clone(&outcome),
        };
        let partial = found.as_ref().ok().and_then(|_| self.partial.take());
        let thread = threads::spawn("load", move || job.run(partial, before));
        if let Err(error) = &thread {
            *outcome.lock() = Some(Err(format!("the load cannot be started: {error}")));
            (self.wake)();
        }
        self.load = Some(Load {
            index,
            bytes: found.unwrap_or(0),
            stop,
            outcome,
            thread: thread.ok(),
        });
    }

    fn loaded(&mut self) -> Option<Result<State, String>> {
        let outcome = self.load.as_ref()?.outcome.lock().take();
        if outcome.is_some() {
            // All that is left for its thread is the call that wakes us.
            self.load = None;
        }
        outcome
    }

    fn remove_all(&mut self) -> io::Result<()> {
        self.open.clear();
        self.partial = None;
        self.newest.store(0, Ordering::Release);
        self.streams.clear();
        match &self.shared {
            Some(shared) => shared.giving_up_values(|| remove_directory(&self.directory)),
            None => remove_directory(&self.directory),
        }
    }
}

/// Removes the directory of a group's checkpoints, if there is one.
pub(crate) fn remove_directory(directory: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // Files that came back after a power cut would be taken for those of the next replica.
        outcome => {
            outcome.and_then(|()| std::fs::File::open(directory.with_file_name("."))?.sync_all())
        }
    }
}

impl Drop for CheckpointFiles {
    /// Ends a load, so that the directory is free for its next user. May wait for a sync of the
    /// checkpoint.
    fn drop(&mut self) {
        if let Some(thread) = self.load.take().and_then(Load::give_up) {
            // A panic has aborted the process or was printed, and there is nobody left to tell.
            let _ = thread.join();
        }
    }
}

impl Load {
    fn give_up(self) -> Option<threads::JoinHandle<()>> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread
    }
}

/// A load as its own thread sees it.
struct LoadJob {
    directory: PathBuf,
    group: GroupId,
    index: LogIndex,
    newest: Arc<AtomicU64>,
    wake: Arc<Wake>,
    make_room: Arc<MakeRoom>,
    shared: Option<Arc<Shared>>,
    stop: Arc<AtomicBool>,
    outcome: Arc<Mutex<Option<LoadOutcome>>>,
}

impl LoadJob {
    /// Runs when the load before this one has ended, so that two states are never built at once.
    fn run(&self, partial: Option<PartialCheckpoint>, before: Option<threads::JoinHandle<()>>) {
        if let Some(before) = before {
            let _ = before.join();
        }
        let outcome = match partial {
            Some(partial) => self.load(partial),
            None => Err(LoadFailure::Refused(
                "nothing of it has been received".to_owned(),
            )),
        };
        let outcome = match outcome {
            Ok(state) => Ok(state),
            Err(LoadFailure::Stopped) => return,
            Err(LoadFailure::Refused(reason)) => Err(format!(
                "the received checkpoint at entry {} cannot be used: {reason}",
                self.index
            )),
        };
        *self.outcome.lock() = Some(outcome);
        (self.wake)();
    }

    fn load(&self, partial: PartialCheckpoint) -> Result<State, LoadFailure> {
        let started = Instant::now();
        let bytes = partial.len();
        let state = match self.read(partial.path()) {
            Ok(state) => state,
            Err(LoadFailure::Stopped) => return Err(LoadFailure::Stopped),
            Err(refused) => {
                if let Err(error) = partial.discard() {
                    tracing::warn!(%error, "an unusable checkpoint could not be removed");
                }
                return Err(refused);
            }
        };
        rare::delay("checkpoint-loaded");
        self.keep(partial)?;
        tracing::info!(
            directory = %self.directory.display(),
            index = self.index.0,
            keys = state.keyspace.len(),
            bytes,
            duration_ms = started.elapsed().as_millis() as u64,
            "checkpoint of another node loaded"
        );
        Ok(state)
    }

    /// Reads the state in the file, if it is the requested checkpoint.
    fn read(&self, path: &Path) -> Result<State, LoadFailure> {
        let (index, group) = (self.index, self.group);
        let header = checkpoint::verify(path).map_err(RecoverError::from)?;
        if (header.group, header.index) == (group, index)
            && header.content_version <= CONTENT_VERSION
        {
            (self.make_room)(index);
        }
        let tier = self.shared.as_ref().and_then(|shared| {
            let tier = shared.tier.as_ref()?.values.clone();
            tier.limit_loading(shared.hooks.loading_bytes(&shared.tuning()));
            Some(tier)
        });
        let (_, state) = read_checkpoint(path, tier, &LoadProgress::default(), &self.stop)?;
        if (header.group, header.index, state.applied) != (group, index, index) {
            return Err(LoadFailure::Refused(format!(
                "it is of group {} at entry {} with a state at entry {}, not of group {group}",
                header.group, header.index, state.applied
            )));
        }
        Ok(state)
    }

    /// Gives a valid file its name, durably, and removes older ones.
    fn keep(&self, partial: PartialCheckpoint) -> Result<(), LoadFailure> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(LoadFailure::Stopped);
        }
        let temporary = partial.path().to_owned();
        if let Err(error) = partial.finish() {
            // After a failed sync the content of the disk is unknown, whatever can be read.
            let _ = std::fs::remove_file(temporary);
            return Err(LoadFailure::Refused(format!("it cannot be kept: {error}")));
        }
        self.newest.fetch_max(self.index.0, Ordering::AcqRel);
        if let Err(error) = checkpoint::remove_old(&self.directory, self.index) {
            tracing::warn!(%error, "an old checkpoint could not be removed");
        }
        Ok(())
    }
}

/// Reason why a load has no state.
enum LoadFailure {
    /// It was cancelled; the received data is still there.
    Stopped,
    /// The received data is unusable and was removed.
    Refused(String),
}

impl From<RecoverError> for LoadFailure {
    fn from(error: RecoverError) -> Self {
        match error {
            RecoverError::Stopped => Self::Stopped,
            error => Self::Refused(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
