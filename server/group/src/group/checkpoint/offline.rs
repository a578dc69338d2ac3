//! Reads the data directory of a stopped node, without starting it.
//!
//! A state is a usable checkpoint and the log entries after it. In a cluster the last of these may
//! never have been decided; no node can tell by itself, and they may well have been acknowledged, so
//! they are included. Entries after the end of a configuration are void. Nothing on disk is changed,
//! except that a torn tail of the log is cut off, as by a start.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bailiwick_keyspace::AccessPolicy;
use bailiwick_replication::consensus::Meta;
use bailiwick_replication::{
    CheckpointReader, DataDir, Error, GroupId, LogIndex, Recovery, Wal, WalOptions, checkpoint,
};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::tier::Tier;
use bailiwick_state_machine::state::{Executor, State, moment_of};

use super::recovery::{read_checkpoint, report_cuts};
use super::scratch_files::ScratchFiles;
use crate::group::{FIRST_CONFIGURATION, LoadProgress, NodeTier, ROOT_GROUP, RecoverError};

/// Number of bytes of the log that are read at once.
const READ_BYTES: usize = 4 << 20;

/// The files of a node that does not run.
pub struct StoppedNode {
    data: DataDir,
    /// `None` if no part of it is intact.
    wal: Option<Wal>,
    has_lost_log: bool,
    /// The groups with their records of consensus, which a node that runs alone does not have.
    groups: BTreeMap<GroupId, Option<Meta>>,
}

/// A state that the log continues: a checkpoint, or the empty one.
struct StartingPoint {
    moment_ms: i64,
    path: Option<PathBuf>,
}

impl StoppedNode {
    /// Opens a data directory. With an empty directory as `scratch`, its log may be missing or
    /// damaged; the intact part is then copied there.
    ///
    /// # Errors
    /// It is in use, or its log cannot be used.
    pub fn open(path: &Path, scratch: Option<&Path>) -> Result<Self, RecoverError> {
        let data = DataDir::open_existing(path)?;
        let intact_part = match (Wal::open(&data, WalOptions::default()), scratch) {
            (Err(Error::Damaged { path, offset, .. }), Some(scratch)) => {
                data.copy_log_before(&path, offset, scratch)?
            }
            (Err(Error::LogLost { .. }), Some(_)) => None,
            (opened, _) => return Self::with_log(data, opened?),
        };
        let mut node = match intact_part.and_then(|it| Wal::open(&it, WalOptions::default()).ok()) {
            Some(opened) => Self::with_log(data, opened)?,
            None => Self {
                data,
                wal: None,
                has_lost_log: true,
                groups: BTreeMap::new(),
            },
        };
        node.has_lost_log = true;
        for group in node.data.checkpointed_groups()? {
            node.groups.entry(group).or_default();
        }
        Ok(node)
    }

    fn with_log(data: DataDir, (wal, recovery): (Wal, Recovery)) -> Result<Self, RecoverError> {
        report_cuts(&recovery);
        let mut groups = BTreeMap::from([(ROOT_GROUP, None)]);
        if data.identity().membership().is_some() {
            groups.clear();
            for (group, record) in
                (wal.regions().iter()).filter_map(|it| Some((it.0, wal.group_meta(it.0)?)))
            {
                let meta = Meta::decode(&record).map_err(|error| RecoverError::Record {
                    path: data.log_path(),
                    reason: error.to_string(),
                })?;
                if meta.retired().is_none() {
                    groups.insert(group, Some(meta));
                }
            }
        }
        Ok(Self {
            data,
            wal: Some(wal),
            has_lost_log: false,
            groups,
        })
    }

    /// Whether its log is missing or damaged, so that it may lack recent writes.
    #[must_use]
    pub fn has_lost_log(&self) -> bool {
        self.has_lost_log
    }

    /// Its data directory.
    #[must_use]
    pub fn data(&self) -> &DataDir {
        &self.data
    }

    /// The groups that it has data of.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.groups.keys().copied()
    }

    /// The earliest moment to which the files of one of these reach back.
    #[must_use]
    pub fn earliest_ms(&self, group: GroupId) -> Option<i64> {
        Some(
            self.starting_points(group, &mut String::new())
                .last()?
                .moment_ms,
        )
    }

    /// The moment of the last entry of one of them.
    #[must_use]
    pub fn latest_ms(&self, group: GroupId) -> Option<i64> {
        let newest = || {
            Some(
                self.starting_points(group, &mut String::new())
                    .first()?
                    .moment_ms,
            )
        };
        self.bounds(group)
            .and_then(|it| self.moment_at(group, it.1))
            .max(newest())
    }

    /// The state of one of them after the entries up to a moment. What exceeds the loading limit of
    /// `scratch`, an unused tier, goes there.
    ///
    /// # Errors
    /// The files do not reach back so far, or cannot be used.
    pub fn state_at(
        &self,
        group: GroupId,
        moment_ms: i64,
        scratch: Option<Arc<Tier>>,
    ) -> Result<State, RecoverError> {
        self.replay(group, moment_ms, false, scratch, &mut |_, _, _| {})
    }

    /// The same, from the newest or the oldest checkpoint. `observe` gets the first state and each
    /// later one, with its moment and the entry that has led to it.
    ///
    /// # Errors
    /// The files do not reach back so far, or cannot be used.
    pub fn replay(
        &self,
        group: GroupId,
        moment_ms: i64,
        from_oldest: bool,
        scratch: Option<Arc<Tier>>,
        observe: &mut impl FnMut(&State, i64, &[u8]),
    ) -> Result<State, RecoverError> {
        let (mut refused, progress) = (String::new(), LoadProgress::default());
        let path = self.data.group_checkpoint_path(group);
        let own = Arc::<NodeTier>::default().open(group, path.clone(), false)?;
        let tier = ScratchFiles::tier(own, scratch)
            .map_err(|source| RecoverError::Values { path, source })?;
        let mut points = self.starting_points(group, &mut refused);
        if from_oldest {
            points.reverse();
        }
        for point in points.iter().filter(|it| it.moment_ms <= moment_ms) {
            let read = |path| {
                read_checkpoint(path, Some(tier.clone()), &progress, &AtomicBool::new(false))
            };
            match point
                .path
                .as_deref()
                .map_or(Ok(State::with_tier(Some(tier.clone()))), |it| {
                    read(it).map(|it| it.1)
                }) {
                Ok(state) => {
                    observe(&state, point.moment_ms, &[]);
                    return self.apply_rest(group, state, moment_ms, observe);
                }
                Err(error) => refused += &format!("; {error}"),
            }
        }
        Err(RecoverError::Gap {
            path: self.data.log_path(),
            first: self.bounds(group).map_or(0, |it| it.0.0) + 1,
            checkpoint: 0,
            refused,
        })
    }

    /// The entry after which the log begins, and its last one; `None` if it does not tell.
    fn bounds(&self, group: GroupId) -> Option<(LogIndex, LogIndex)> {
        if let Some(meta) = &self.groups[&group] {
            return Some((meta.trimmed(), meta.end()));
        }
        let wal = self.wal.as_ref()?;
        let Some(first) = wal.first_index(group, FIRST_CONFIGURATION) else {
            let compacted = wal.compacted_index(group, FIRST_CONFIGURATION);
            return (compacted > LogIndex::ZERO).then_some((compacted, compacted));
        };
        Some((
            LogIndex(first.0 - 1),
            wal.last_index(group, FIRST_CONFIGURATION)?,
        ))
    }

    fn moment_at(&self, group: GroupId, index: LogIndex) -> Option<i64> {
        let mut found = None;
        let note = &mut |entry: &[u8]| found = Some(moment_of(entry));
        self.wal.as_ref()?.read_beside_trimming(
            (group, FIRST_CONFIGURATION),
            index..=index,
            1,
            note,
        );
        found
    }

    /// The newest first. The errors of others are added to `refused`.
    fn starting_points(&self, group: GroupId, refused: &mut String) -> Vec<StartingPoint> {
        let listed = checkpoint::list(&self.data.group_checkpoint_path(group))
            .inspect_err(|error| *refused += &format!("; {error}"))
            .unwrap_or_default();
        let newest = listed.first().map_or(LogIndex(0), |it| it.index);
        let (trimmed, mut points) = (self.bounds(group).map_or(newest, |it| it.0), Vec::new());
        // A node that has never been a member writes an empty checkpoint, with the time of its clock.
        let first = match self.groups[&group] {
            _ if self.wal.is_none() => LogIndex(1),
            Some(_) => trimmed.max(LogIndex(1)),
            None => trimmed,
        };
        for it in listed.into_iter().filter(|it| it.index >= first) {
            match CheckpointReader::open(&it.path) {
                Ok((header, _)) => points.push(StartingPoint {
                    moment_ms: (self.moment_at(group, it.index).unwrap_or(0))
                        .max(header.log_time_ms as i64),
                    path: Some(it.path),
                }),
                Err(error) => *refused += &format!("; {error}"),
            }
        }
        if trimmed == LogIndex(0) {
            let born_ms = self
                .moment_at(group, LogIndex(1))
                .filter(|_| group == ROOT_GROUP);
            points.push(StartingPoint {
                moment_ms: born_ms.unwrap_or(0),
                path: None,
            });
        }
        points
    }

    fn apply_rest(
        &self,
        group: GroupId,
        mut state: State,
        moment_ms: i64,
        observe: &mut impl FnMut(&State, i64, &[u8]),
    ) -> Result<State, RecoverError> {
        let Some(wal) = &self.wal else {
            return Ok(state);
        };
        let (mut executor, counters) = (Executor::default(), Counters::default());
        let mut last = self.bounds(group).map_or(LogIndex(0), |it| it.1);
        while state.applied < last {
            let from = state.applied.next();
            let next = wal.read(
                group,
                FIRST_CONFIGURATION,
                from,
                READ_BYTES,
                &mut |index, entry| {
                    if index > last || moment_of(entry) > moment_ms {
                        last = state.applied;
                        return Ok(());
                    }
                    executor.replay(
                        &mut state,
                        index,
                        entry,
                        AccessPolicy::default(),
                        &counters,
                    )?;
                    drop((state.keyspace.take_garbage(), state.waiters.take_woken()));
                    observe(&state, moment_of(entry), entry);
                    if let (Some(next), Some(meta)) = (&state.configuration, &self.groups[&group])
                        && next.id > meta.configuration().id
                        && index >= meta.decided()
                    {
                        last = index;
                    }
                    Ok::<(), RecoverError>(())
                },
            )?;
            if next == from {
                let (path, reason) = (self.data.log_path(), format!("entry {from} is missing"));
                return Err(RecoverError::Record { path, reason });
            }
        }
        Ok(state)
    }
}
