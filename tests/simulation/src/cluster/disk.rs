//! The disk of a group replica: the log with its record, checkpoints, and one that is being
//! received.
//!
//! Owns everything that survives a crash. A [`LogWrite`] happens completely or not at all; every
//! received byte of a checkpoint is kept. A power cut may lose writes that were not synced. A disk
//! may be full, and then refuses everything that needs more space.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bailiwick_group::group::{CheckpointPiece, CheckpointStore, Fsync, Shared};
use bailiwick_replication::LogIndex;
use bailiwick_replication::consensus::{LogSource, LogWrite};
use bailiwick_state_machine::state::{Durability, FrozenState, Origins, Restorer, State};
use bytes::Bytes;

use super::injected_bug::InjectedBug;
use super::plan::Plan;

/// Number of checkpoints kept: the newest, and the previous one in case the newest is damaged.
const KEPT_CHECKPOINTS: usize = 2;
/// Number of writes that a lying disk has reported but not done yet.
const LIES: usize = 3;
/// Maximum number of writes that are not synced.
const UNSYNCED: usize = 100;

/// The record and the entries of a log.
type LogFiles = (Option<Vec<u8>>, BTreeMap<u64, Bytes>);

/// The content of the disk.
#[derive(Default)]
pub(super) struct Files {
    /// The record beside the log.
    pub(super) meta: Option<Vec<u8>>,
    pub(super) entries: BTreeMap<u64, Bytes>,
    /// Checkpoints by index.
    pub(super) checkpoints: BTreeMap<u64, Bytes>,
    partial: Option<(u64, Vec<u8>)>,
    pub(super) is_full: bool,
    /// Number of checkpoints that came from other nodes.
    pub(super) received: u64,
    /// The states to which a lying disk may go back in a crash.
    synced: VecDeque<LogFiles>,
    /// The log before each write that is not synced.
    unsynced: Vec<LogFiles>,
}

impl Files {
    fn log(&self) -> LogFiles {
        (self.meta.clone(), self.entries.clone())
    }
}

/// A reference to a disk.
#[derive(Clone, Default)]
pub(super) struct Disk(Arc<Mutex<Files>>);

impl Disk {
    pub(super) fn files(&self) -> MutexGuard<'_, Files> {
        // After a failure the whole simulation is discarded.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes all of it, and syncs it if the plan's policy says so.
    pub(super) fn take(&self, write: &LogWrite, plan: &Plan) {
        let is_synced = plan.fsync == Fsync::Always
            || write.is_binding
            || write
                .entries
                .iter()
                .any(|entry| Durability::of(entry) != Durability::Configured);
        let mut files = self.files();
        if is_synced || (plan.fsync == Fsync::Interval && files.unsynced.len() > UNSYNCED) {
            files.unsynced.clear();
        } else {
            let before = files.log();
            files.unsynced.push(before);
        }
        if plan.injected == Some(InjectedBug::LyingDisk) {
            let before = files.log();
            files.synced.push_back(before);
            if files.synced.len() > LIES {
                files.synced.pop_front();
            }
        }
        drop(files);
        self.write(write);
    }

    /// Syncs all writes so far.
    pub(super) fn sync(&self) {
        self.files().unsynced.clear();
    }

    /// Handles a crash of the process, in which a lying disk loses writes.
    pub(super) fn crash(&self) {
        let mut files = self.files();
        if let Some(before) = files.synced.pop_front() {
            (files.meta, files.entries) = before;
        }
        files.synced.clear();
    }

    /// Handles a power cut of the machine, which may lose unsynced writes.
    pub(super) fn lose_power(&self, rng: &mut fastrand::Rng) {
        self.crash();
        let mut files = self.files();
        let kept = rng.usize(..=files.unsynced.len());
        let before = files.unsynced.drain(..).nth(kept);
        if let Some(before) = before {
            (files.meta, files.entries) = before;
        }
    }

    /// Discards everything except for this record.
    pub(super) fn replace_log(&self, record: Option<Vec<u8>>) {
        let mut files = self.files();
        files.unsynced.clear();
        files.meta = record;
        files.entries.clear();
        files.checkpoints.clear();
    }

    /// Writes all of it.
    pub(super) fn write(&self, write: &LogWrite) {
        let mut files = self.files();
        if let Some(upto) = write.compact {
            files.entries = files.entries.split_off(&(upto.0 + 1));
        }
        if !write.entries.is_empty() {
            files.entries.split_off(&write.first.0);
        }
        for (index, entry) in (write.first.0..).zip(&write.entries) {
            files.entries.insert(index, entry.clone());
        }
        files.meta = Some(write.meta.clone());
    }

    /// Stores a checkpoint. Returns the index of the previous one, up to which the log is covered
    /// twice.
    pub(super) fn keep_checkpoint(&self, index: LogIndex, bytes: Bytes) -> LogIndex {
        let mut files = self.files();
        let previous = files.checkpoints.keys().next_back().copied().unwrap_or(0);
        files.checkpoints.insert(index.0, bytes);
        while files.checkpoints.len() > KEPT_CHECKPOINTS {
            files.checkpoints.pop_first();
        }
        LogIndex(previous.min(index.0))
    }

    /// The state that a node starts with.
    pub(super) fn newest_state(&self) -> State {
        let files = self.files();
        match files.checkpoints.last_key_value() {
            None => State::empty(),
            Some((_, bytes)) => restore(bytes).expect("a checkpoint is read as it was written"),
        }
    }
}

impl LogSource for Disk {
    fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Vec<Bytes> {
        let files = self.files();
        let range = files.entries.range(from.0..=to.0);
        assert_eq!(
            range.clone().count() as u64,
            to.0 + 1 - from.0,
            "entries {from} to {to} are read, but some of them are not on disk"
        );
        let mut bytes = 0;
        let fitting = range.map(|(_, entry)| entry).take_while(|entry| {
            let is_first = bytes == 0;
            bytes += entry.len();
            is_first || bytes <= max_bytes
        });
        fitting.cloned().collect()
    }
}

/// Encodes a state as a checkpoint: the version, and the content.
pub(super) fn freeze(state: &State) -> Bytes {
    let frozen = FrozenState::of(state);
    let mut bytes = vec![frozen.content_version() as u8];
    let mut writer = frozen.into_writer();
    loop {
        let goes_on = writer.step(64, |block| {
            bytes.extend_from_slice(block);
            Ok(())
        });
        if !goes_on.expect("memory takes every block") {
            return bytes.into();
        }
    }
}

fn restore(bytes: &[u8]) -> Result<State, String> {
    let (version, content) = bytes.split_first().ok_or("it is empty")?;
    let mut restorer = Restorer::of_version((*version).into()).ok_or("its version is unknown")?;
    let state = restorer.block(content).and_then(|()| restorer.finish());
    let state = state.map_err(|error| error.to_string())?;
    state.authority.transactions.check_invariants();
    Ok(state)
}

/// A member's access to the checkpoints on a disk.
pub(super) struct SimCheckpointStore {
    disk: Disk,
    shared: Arc<Shared>,
    /// The outcome of the load under way, with the bytes of its checkpoint.
    loading: Option<Result<(State, Bytes), String>>,
    /// Number of polls that are answered with "not yet" before a load is done.
    polls_left: u32,
    injected: Option<InjectedBug>,
}

impl SimCheckpointStore {
    pub(super) fn new(disk: Disk, shared: Arc<Shared>, injected: Option<InjectedBug>) -> Self {
        Self {
            disk,
            shared,
            loading: None,
            polls_left: 0,
            injected,
        }
    }

    /// The state in what was received of the checkpoint at `index`.
    fn restore_partial(&self, index: LogIndex) -> Result<(State, Bytes), String> {
        let partial = self.disk.files().partial.clone();
        let Some((_, bytes)) = partial.filter(|(of, _)| *of == index.0) else {
            return Err("nothing was received".to_owned());
        };
        // Pieces of two nodes' checkpoints need not fit together.
        match restore(&bytes)? {
            state if state.applied == index => Ok((state, bytes.into())),
            _ => Err("it is of another entry".to_owned()),
        }
    }
}

impl CheckpointStore for SimCheckpointStore {
    fn newest(&self) -> Option<LogIndex> {
        let files = self.disk.files();
        files.checkpoints.keys().next_back().copied().map(LogIndex)
    }

    fn read(
        &mut self,
        index: LogIndex,
        offset: u64,
        max_bytes: usize,
    ) -> io::Result<Option<CheckpointPiece>> {
        let files = self.disk.files();
        let Some(bytes) = files.checkpoints.get(&index.0) else {
            return Ok(None);
        };
        let start = bytes.len().min(offset as usize);
        let end = bytes.len().min(start + max_bytes);
        Ok(Some(CheckpointPiece {
            total_bytes: bytes.len() as u64,
            bytes: bytes.slice(start..end),
        }))
    }

    fn received(&mut self, index: LogIndex) -> io::Result<u64> {
        let mut files = self.disk.files();
        files.partial.take_if(|(of, _)| *of != index.0);
        Ok(files.partial.as_ref().map_or(0, |(_, b)| b.len() as u64))
    }

    fn append(&mut self, index: LogIndex, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut files = self.disk.files();
        if files.is_full {
            return Err(io::Error::from(io::ErrorKind::StorageFull));
        }
        files.partial.take_if(|(of, _)| *of != index.0);
        let (_, held) = files.partial.get_or_insert((index.0, Vec::new()));
        if held.len() as u64 != offset {
            return Err(io::Error::from(io::ErrorKind::InvalidInput));
        }
        held.extend_from_slice(bytes);
        Ok(())
    }

    fn load(&mut self, index: LogIndex) {
        let outcome = self.restore_partial(index);
        if outcome.is_ok() {
            self.shared.drop_keys(index);
        }
        self.loading = Some(outcome);
        self.polls_left = 2;
    }

    fn loaded(&mut self) -> Option<Result<State, String>> {
        if self.polls_left > 0 {
            self.polls_left -= 1;
            return None;
        }
        let outcome = self.loading.take()?;
        self.disk.files().partial = None;
        Some(outcome.map(|(mut state, bytes)| {
            if self.injected == Some(InjectedBug::CheckpointWithoutOrigins) {
                state.origins = Origins::default();
            }
            self.disk.keep_checkpoint(state.applied, bytes);
            self.disk.files().received += 1;
            state
        }))
    }

    fn remove_all(&mut self) -> io::Result<()> {
        let mut files = self.disk.files();
        files.checkpoints.clear();
        files.partial = None;
        Ok(())
    }
}
