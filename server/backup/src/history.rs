//! Replays the logs of a backup, to list the changes of one key.
//!
//! All groups are replayed, one after the other, since the key may have been in any of them.

use std::collections::VecDeque;

use bailiwick_authority::authority::NotServed;
use bailiwick_state_machine::state::{KeyHistory, PastChange, State};

use crate::catalog::Catalog;
use crate::error::Error;
use crate::generation::Generation;
use crate::layout::{StreamId, database_id};
use crate::moment::Moment;
use crate::restore::Watcher;
use crate::restore::replay::{GroupReplay, Replay as _, load_snapshot};

/// Which changes are wanted.
pub struct HistoryQuery<'a> {
    pub key: &'a [u8],
    pub since: Moment,
    /// Only the last so many.
    pub count: usize,
    pub keeps_values: bool,
}

/// The changes of a key.
#[derive(Default)]
pub struct KeyPast {
    /// Oldest first.
    pub changes: Vec<(Moment, PastChange)>,
    /// The number of earlier ones.
    pub left_out: usize,
    /// What has kept parts of the logs from being replayed.
    pub damage: Vec<Error>,
    /// True if the key is in an open prefix, whose writes are in no group's log.
    pub is_open: bool,
    /// The [id](database_id) of the database.
    pub database: Option<u64>,
}

/// Lists the changes of a key. Scripts run again, so the thread needs their stack.
///
/// # Errors
/// A target fails.
pub fn history(
    catalog: &Catalog,
    query: &HistoryQuery<'_>,
    watcher: &mut dyn Watcher,
) -> Result<KeyPast, Error> {
    let (mut past, streams) = (KeyPast::default(), catalog.spans().into_keys());
    for id in streams.filter(|it| matches!(it, StreamId::Group(_))) {
        let mut search = GroupSearch {
            query,
            has_forks: !catalog.forks.is_empty(),
            replay: None,
            last_index: 0,
            changes: VecDeque::new(),
            left_out: 0,
        };
        let generations = catalog.generations(id).iter();
        for generation in generations.filter(|it| it.head.sealed >= query.since) {
            match search.read(generation, watcher) {
                Err(error) if error.is_damage() => past.damage.push(error),
                outcome => outcome?,
            }
        }
        if let Some(GroupReplay { state, .. }) = &search.replay {
            past.is_open |= is_open(state, query.key);
            if id == StreamId::ROOT {
                past.database = Some(database_id(state.keyspace.seed()));
            }
        }
        past.changes.extend(search.changes);
        past.left_out += search.left_out;
    }
    past.changes.sort_by_key(|it| it.0);
    let surplus = past.changes.len().saturating_sub(query.count);
    past.left_out += past.changes.drain(..surplus).len();
    Ok(past)
}

/// The search in one group.
struct GroupSearch<'a> {
    query: &'a HistoryQuery<'a>,
    has_forks: bool,
    /// Where the last generation has ended.
    replay: Option<GroupReplay>,
    /// The last entry that was looked at; generations overlap.
    last_index: u64,
    changes: VecDeque<(Moment, PastChange)>,
    left_out: usize,
}

impl GroupSearch<'_> {
    fn read(&mut self, generation: &Generation, watcher: &mut dyn Watcher) -> Result<(), Error> {
        let (query, head) = (self.query, &generation.head);
        let snapshots = || generation.snapshots.iter();
        let before = snapshots().rfind(|it| generation.first_moment(**it) < query.since);
        let Some(&base) = before.or_else(|| snapshots().next()) else {
            return Ok(());
        };
        // Loading a reference would replay the earlier generations once more.
        let goes_on = |it: &GroupReplay| {
            let is_same_log = base.is_reference && !self.has_forks && head.skipped.is_empty();
            is_same_log && base.index <= it.state.applied.0
        };
        let mut replay = match self.replay.take().filter(goes_on) {
            Some(replay) => replay,
            None => {
                let mut replay: GroupReplay = load_snapshot(generation, base, watcher)?;
                let history = KeyHistory::new(&replay.state, query.key, query.keeps_values);
                replay.executor.history = Some(Box::new(history));
                replay.counters.key_changes.switch_on();
                replay
            }
        };
        let indexes = replay.state.applied.0 + 1..=u64::MAX;
        generation.read_log(indexes, head.sealed, &mut |index, moment, entry| {
            watcher.read(entry.len(), replay.apply(index, moment, entry)?, None);
            let changes = replay.executor.history.as_mut().map(|it| it.take());
            if index > self.last_index && moment >= query.since {
                self.last_index = index;
                self.changes
                    .extend(changes.into_iter().flatten().map(|it| (moment, it)));
                let surplus = self.changes.len().saturating_sub(query.count);
                self.left_out += self.changes.drain(..surplus).len();
            }
            Ok(())
        })?;
        self.replay = Some(replay);
        Ok(())
    }
}

fn is_open(state: &State, key: &[u8]) -> bool {
    let authority = &state.authority;
    matches!(authority.not_served(key), Some(NotServed::Held { prefix }) if authority.open_stage(&prefix).is_open())
}
