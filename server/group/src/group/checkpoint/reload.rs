//! Reloads the group's data from disk while the node runs, as a restart would, and compares it with
//! the present state. For tests, through `DEBUG RELOAD` and `DEBUG LOADAOF`.
//!
//! Meanwhile writes wait; reads go on until the loaded state replaces the old one. If the two
//! differ in anything but access times, the old one stays and the difference is reported: then
//! either the disk lost something, or apply is not the pure function that it has to be.

use bailiwick_authority::record::streamed_hash;
use bailiwick_keyspace::Keyspace;
use bailiwick_state_machine::state::State;

use super::recovery::{LoadProgress, RecoverError, load_checkpoint, replay};
use crate::group::{Engine, Group, stop_process};

/// Reason why the data was not reloaded; the state is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// Other nodes would not wait.
    #[error("a member of a group of several nodes is not reloaded while it runs; restart it")]
    Replicated,
    /// There is nothing to load.
    #[error("with storage memory there is no log to load")]
    NoFiles,
    /// The checkpoint to load could not be written.
    #[error("the checkpoint failed: {0}")]
    Checkpoint(String),
    /// The data on disk cannot be read.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// The data on disk results in a different state.
    #[error("the data on disk differs from the data in memory: {0}")]
    Different(String),
}

impl Group {
    /// Replaces the state with the data on disk, after writing a checkpoint if `save` is set. Takes
    /// as long as a restart, so it must not run on a thread that serves connections.
    pub fn reload(&self, save: bool) -> Result<(), ReloadError> {
        if !self.has_files() {
            return Err(ReloadError::NoFiles);
        }
        if save {
            let (ticket, _) = self.checkpoints.request();
            self.checkpoints
                .wait(ticket)
                .map_err(ReloadError::Checkpoint)?;
        }
        let Engine::Alone(alone) = self.engine() else {
            return Err(ReloadError::Replicated);
        };
        let committer = self.lock_between_entries(alone);
        if self.group_replica().is_some() {
            return Err(ReloadError::Replicated);
        }
        if let Err(error) = self.wal().sync() {
            stop_process(&error.to_string());
        }
        let progress = LoadProgress::default();
        let tier = self.shared.tier.as_ref().map(|it| it.values.clone());
        let _kept = tier.as_ref().map(|it| it.pin(true));
        let (loaded, _, refused) = load_checkpoint(self.data(), self.id, tier, &progress)?;
        let tuning = self.tuning();
        let mut loaded = replay(
            self.data(),
            self.wal(),
            loaded,
            &refused,
            &tuning,
            &progress,
            None,
        )?;
        if let Some(difference) = difference(&self.shared.state.read(), &loaded) {
            return Err(ReloadError::Different(difference));
        }
        let mut state = self.shared.state.write();
        loaded.outlet = std::mem::take(&mut state.outlet);
        let old = std::mem::replace(&mut *state, loaded);
        self.shared.memory.note(state.memory_bytes());
        drop(state);
        drop(committer);
        drop(old);
        Ok(())
    }
}

/// The first difference between the two states.
fn difference(live: &State, loaded: &State) -> Option<String> {
    if (live.applied, live.time_ms) != (loaded.applied, loaded.time_ms) {
        return Some(format!(
            "memory stands at entry {} of {} ms, the disk at entry {} of {} ms",
            live.applied.0, live.time_ms, loaded.applied.0, loaded.time_ms
        ));
    }
    if live.authority.digest() != loaded.authority.digest() {
        return Some("the prefixes that the group serves".to_owned());
    }
    if live.origins != loaded.origins || live.configuration != loaded.configuration {
        return Some("the applied proposals or the members of the group".to_owned());
    }
    let (live, loaded): (&Keyspace, &Keyspace) = (&live.keyspace, &loaded.keyspace);
    if live.databases() != loaded.databases() || live.watch_counters() != loaded.watch_counters() {
        return Some("the number of databases or the write counters".to_owned());
    }
    let mut databases = 0..live.databases();
    databases.find_map(|database| {
        let difference = database_difference(live, loaded, database);
        difference.map(|what| format!("database {database}, {what}"))
    })
}

fn database_difference(live: &Keyspace, loaded: &Keyspace, database: usize) -> Option<String> {
    let (live_len, loaded_len) = (live.len_of(database), loaded.len_of(database));
    if live_len != loaded_len {
        return Some(format!("{live_len} keys in memory, {loaded_len} on disk"));
    }
    let differs = live.iter(database).find(|entry| {
        loaded.entry(database, entry.key()).is_none_or(|other| {
            let has_same_value = match entry.is_paged() || other.is_paged() {
                true => streamed_hash(entry, database) == streamed_hash(other, database),
                false => other.value() == entry.value(),
            };
            !has_same_value
                || other.expires_at_ms() != entry.expires_at_ms()
                || other.version() != entry.version()
        })
    });
    differs.map(|entry| format!("key \"{}\"", entry.key().escape_ascii()))
}
