//! Reads the data directory of a stopped node, without starting it.
//!
//! Loads every group's newest usable checkpoint, and all log entries after it. In a cluster the
//! last of these may never have been decided; no node can tell by itself, and they may well have
//! been acknowledged, so they are included. Entries after the end of a configuration are void.
//! Nothing on disk is changed, except that a torn tail of the log is cut off, as by a start.

use std::path::Path;
use std::sync::Arc;

use bailiwick_keyspace::AccessPolicy;
use bailiwick_replication::consensus::{LogSource, Meta};
use bailiwick_replication::{DataDir, GroupId, LogIndex, Wal, WalOptions, WalSource};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::{Executor, State};

use super::recovery::{load_checkpoint, replay, report_cuts};
use crate::group::{LoadProgress, ROOT_GROUP, RecoverError, stop_process};

/// Number of bytes of the log that are read at once.
const READ_BYTES: usize = 4 << 20;

/// Reads the states of all groups that a stopped node has data of.
///
/// # Errors
/// The directory is in use, or its data cannot be used.
pub fn read_states(path: &Path) -> Result<Vec<(GroupId, State)>, RecoverError> {
    let data = DataDir::open_existing(path)?;
    let (wal, recovery) = Wal::open(&data, WalOptions::default())?;
    report_cuts(&recovery);
    let progress = LoadProgress::default();
    if data.identity().membership().is_none() {
        let (state, _, refused) = load_checkpoint(&data, ROOT_GROUP, &progress)?;
        let state = replay(
            &data,
            &wal,
            state,
            &refused,
            &crate::group::Tuning::default(),
            &progress,
        )?;
        return Ok(vec![(ROOT_GROUP, state)]);
    }
    let wal = Arc::new(wal);
    let mut groups: Vec<GroupId> = wal.regions().iter().map(|(group, _)| *group).collect();
    groups.sort_unstable();
    groups.dedup();
    let mut states = Vec::new();
    for group in groups {
        let Some(record) = wal.group_meta(group) else {
            continue;
        };
        let meta = Meta::decode(&record).map_err(|error| RecoverError::Record {
            path: data.log_path(),
            reason: error.to_string(),
        })?;
        if meta.retired().is_some() {
            continue;
        }
        let (mut state, _, refused) = load_checkpoint(&data, group, &progress)?;
        if state.applied < meta.trimmed() {
            return Err(RecoverError::Gap {
                path: data.log_path(),
                first: meta.trimmed().0 + 1,
                checkpoint: state.applied.0,
                refused: refused.iter().map(|error| format!("; {error}")).collect(),
            });
        }
        let stop = |reason: &str| stop_process(reason);
        let source = WalSource::new(wal.clone(), group, stop);
        apply_rest(&mut state, &source, &meta)?;
        states.push((group, state));
    }
    Ok(states)
}

/// Applies the log entries after the checkpoint.
fn apply_rest(state: &mut State, source: &WalSource, meta: &Meta) -> Result<(), RecoverError> {
    let (mut executor, counters) = (Executor::default(), Counters::default());
    while state.applied < meta.end() {
        let entries = source.read(state.applied.next(), meta.end(), READ_BYTES);
        for entry in &entries {
            let index = LogIndex(state.applied.0 + 1);
            let policy = AccessPolicy::default();
            executor.replay(state, index, entry, policy, &counters)?;
            drop(state.keyspace.take_garbage());
            drop(state.waiters.take_woken());
            let sealed = state.configuration.as_ref();
            let is_end = sealed.is_some_and(|next| next.id > meta.configuration().id);
            if is_end && index >= meta.decided() {
                return Ok(());
            }
        }
    }
    Ok(())
}
