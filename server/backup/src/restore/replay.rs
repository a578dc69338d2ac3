//! Brings one stream of a backup to a moment: the last snapshot before it, and then the log.

use std::ops::RangeInclusive;
use std::time::Duration;

use bailiwick_keyspace::AccessPolicy;
use bailiwick_open::Archive;
use bailiwick_replication::{GroupId, LogIndex};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::{EntryName, Executor, Restorer, State};

use super::lanes::replay_each;
use super::{CommitTrail, History, Watcher};
use crate::catalog::{Catalog, union};
use crate::clocks::ClockHistory;
use crate::error::Error;
use crate::generation::Generation;
use crate::layout::{SnapshotName, StreamId};
use crate::moment::Moment;

/// Version 0.2.0 does not follow a moment that is further ahead.
const OLD_MAX_LEAD: Duration = Duration::from_secs(60);

/// What the snapshots and entries of a stream result in.
pub(crate) trait Replay: Sized {
    fn load(
        generation: &Generation,
        name: SnapshotName,
        watcher: &mut dyn Watcher,
    ) -> Result<Self, Error>;

    /// Applies the next entry, and returns the number of keys.
    fn apply(&mut self, index: u64, at: Moment, entry: &[u8]) -> Result<usize, String>;

    /// A digest of the keys, if snapshot and log lead to the same at one index.
    fn digest(&self) -> Option<u64>;
}

pub(crate) struct GroupReplay {
    pub(crate) state: State,
    trail: CommitTrail,
    pub(crate) executor: Executor,
    pub(crate) counters: Counters,
}

impl Replay for GroupReplay {
    fn load(
        generation: &Generation,
        name: SnapshotName,
        watcher: &mut dyn Watcher,
    ) -> Result<Self, Error> {
        let (mut restorer, mut done, tier) = (None, 0, watcher.tier());
        generation.read_snapshot(name, &mut |manifest, part| {
            if done == 0 {
                restorer = Restorer::of_version(manifest.content_version)
                    .map(|it| it.with_tier(tier.clone()));
            }
            let restorer = restorer
                .as_mut()
                .ok_or("needs the newer version that wrote it")?;
            restorer
                .block(part)
                .map_err(|error| format!("has {error}"))?;
            done += 1;
            watcher.read(
                part.len(),
                restorer.keys(),
                Some(f64::from(done) / manifest.parts as f64),
            );
            Ok(())
        })?;
        let state = restorer
            .map_or(Ok(State::with_tier(tier)), Restorer::finish)
            .ok();
        let malformed = || {
            generation
                .repository
                .damage(&generation.name(name), "is malformed")
        };
        let skipped = generation.head.skipped.iter();
        let skipped = skipped.map(|&(index, seed)| EntryName {
            index: LogIndex(index),
            seed,
        });
        let state = state
            .filter(|it| it.applied.0 == name.index)
            .ok_or_else(malformed)?;
        Ok(Self {
            trail: CommitTrail::begin(&state, name.moment),
            state,
            executor: Executor::skipping(&Vec::from_iter(skipped)),
            counters: Counters::default(),
        })
    }

    fn apply(&mut self, index: u64, at: Moment, entry: &[u8]) -> Result<usize, String> {
        let (state, policy) = (&mut self.state, AccessPolicy::default());
        let replayed = self
            .executor
            .replay(state, LogIndex(index), entry, policy, &self.counters);
        replayed.map_err(|error| format!("cannot be replayed: {error}"))?;
        drop((
            state.keyspace.take_garbage(),
            state.waiters.take_woken(),
            self.counters.published.take(),
            self.counters.key_changes.take(),
        ));
        self.trail.note(state, at, entry);
        Ok(state.keyspace.len())
    }

    fn digest(&self) -> Option<u64> {
        Some(self.state.digest_of_keys())
    }
}

impl Replay for Archive {
    fn load(
        generation: &Generation,
        name: SnapshotName,
        watcher: &mut dyn Watcher,
    ) -> Result<Self, Error> {
        let mut archive = Self::default();
        generation.read_snapshot(name, &mut |_, part| {
            watcher.read(part.len(), archive.apply(0, name.moment, part)?, None);
            Ok(())
        })?;
        Ok(archive)
    }

    fn apply(&mut self, _: u64, _: Moment, entry: &[u8]) -> Result<usize, String> {
        self.replay(entry)
            .ok_or_else(|| "has a damaged copy of a key".to_owned())
    }

    /// Keys change while a snapshot is taken.
    fn digest(&self) -> Option<u64> {
        None
    }
}

impl History for Catalog {
    fn spans_of(&self, stream: StreamId) -> Vec<RangeInclusive<Moment>> {
        union(self.generations(stream).iter().filter_map(Generation::span))
    }

    fn wall_clocks(&self) -> ClockHistory {
        self.clocks()
    }

    fn clocks_of(&self, stream: StreamId) -> Option<(ClockHistory, Moment)> {
        self.stream_clocks(stream)
    }

    fn has_doubtful_moments(&self) -> bool {
        let heads = Vec::from_iter(
            self.live_groups()
                .into_iter()
                .filter_map(|id| self.head(id)),
        );
        let first_end = heads.iter().map(|it| it.sealed).min().unwrap_or_default();
        heads
            .iter()
            .any(|it| it.mark.is_none() && it.sealed.since(first_end) > OLD_MAX_LEAD / 2)
    }

    fn long_trail(
        &self,
        id: GroupId,
        at: Moment,
        watcher: &mut dyn Watcher,
    ) -> Result<Option<CommitTrail>, Error> {
        let mut generations = self.generations(StreamId::Group(id.0)).iter();
        let Some(generation) = generations.rfind(|it| it.span().is_some_and(|it| it.contains(&at)))
        else {
            return Ok(None);
        };
        let name = generation.snapshots[0];
        let loaded = load_snapshot::<GroupReplay>(generation, name, watcher);
        match loaded.and_then(|it| replay_log(it, generation, name, at, watcher)) {
            Err(error) if error.is_damage() => Ok(None),
            replayed => Ok(Some(replayed?.trail)),
        }
    }

    fn group(
        &self,
        id: GroupId,
        at: Moment,
        watcher: &mut dyn Watcher,
    ) -> Result<(State, Option<CommitTrail>), Error> {
        replay::<GroupReplay>(self, StreamId::Group(id.0), at, watcher)
            .map(|it| (it.state, Some(it.trail)))
    }

    fn groups_at(
        &self,
        wanted: &[(GroupId, Moment)],
        watcher: &mut dyn Watcher,
    ) -> Result<Vec<(State, Option<CommitTrail>)>, Error> {
        replay_each(wanted, watcher, |it, lane| self.group(it.0, it.1, lane))
    }

    fn copies(
        &self,
        id: StreamId,
        at: Moment,
        watcher: &mut dyn Watcher,
    ) -> Result<Archive, Error> {
        replay(self, id, at, watcher)
    }
}

/// Loads a snapshot. For a reference, that replays the earlier generations up to its entry.
pub(crate) fn load_snapshot<R: Replay>(
    generation: &Generation,
    name: SnapshotName,
    watcher: &mut dyn Watcher,
) -> Result<R, Error> {
    if !name.is_reference {
        return R::load(generation, name, watcher);
    }
    let repository = &generation.repository;
    let mut earlier = Generation::read(repository, generation.referenced_folder(name)?)?;
    // Its log has to reach the entry, and is replayed like the rest of this generation.
    earlier.head.index = name.index;
    earlier.head.skipped.extend(&generation.head.skipped);
    let base = earlier.snapshots.iter().rfind(|it| it.index <= name.index);
    let base = *base.ok_or_else(|| repository.damage(&earlier.name("snapshots"), "is missing"))?;
    let mut result: R = load_snapshot(&earlier, base, watcher)?;
    earlier.read_log(
        base.index + 1..=name.index,
        Moment::END,
        &mut |index, moment, entry| {
            watcher.read(entry.len(), result.apply(index, moment, entry)?, None);
            Ok(())
        },
    )?;
    Ok(result)
}

fn replay_log<R: Replay>(
    mut result: R,
    generation: &Generation,
    base: SnapshotName,
    at: Moment,
    watcher: &mut dyn Watcher,
) -> Result<R, Error> {
    generation.read_log(
        base.index + 1..=u64::MAX,
        at,
        &mut |index, moment, entry| {
            watcher.read(entry.len(), result.apply(index, moment, entry)?, None);
            Ok(())
        },
    )?;
    Ok(result)
}

/// Tries the newest generation and snapshot first, and others if these are damaged.
fn replay<R: Replay>(
    catalog: &Catalog,
    id: StreamId,
    at: Moment,
    watcher: &mut dyn Watcher,
) -> Result<R, Error> {
    let mut damage = Vec::new();
    for generation in catalog
        .generations(id)
        .iter()
        .rev()
        .filter(|it| at <= it.head.sealed)
    {
        for &name in generation
            .snapshots
            .iter()
            .rev()
            .filter(|it| generation.first_moment(**it) <= at)
        {
            let loaded = load_snapshot::<R>(generation, name, watcher);
            let has_loaded = loaded.is_ok();
            let replayed = loaded.and_then(|it| replay_log(it, generation, name, at, watcher));
            match replayed {
                Err(error) if error.is_damage() => damage.push(error),
                outcome => {
                    return outcome.inspect(|_| damage.iter().for_each(|it| watcher.avoided(it)));
                }
            }
            // An older snapshot needs the same log.
            if has_loaded {
                break;
            }
        }
    }
    let at = catalog.clocks().wall(at);
    let uncovered = || Error::Uncovered(format!("{} does not reach {at}", catalog.title(id)));
    Err(damage.into_iter().next().unwrap_or_else(uncovered))
}
