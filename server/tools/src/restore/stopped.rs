//! [`StoppedNodes`]: the past that data directories still have, without a backup.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Result, anyhow, bail};
use bailiwick_backup::Error as BackupError;
use bailiwick_backup::clocks::{ClockHistory, ClockSample};
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::moment::{Moment, RecoveryPoint};
use bailiwick_backup::restore::{Archive, CommitTrail, History, Watcher, lacks_root};
use bailiwick_control::open::StoredCopies;
use bailiwick_group::group::{ROOT_GROUP, StoppedNode};
use bailiwick_keyspace::ClockOffset;
use bailiwick_replication::GroupId;
use bailiwick_replication::steady_clock::STEP_MS;
use bailiwick_settings::config::RestoreArgs;
use bailiwick_state_machine::state::State;
use tempfile::TempDir;

use crate::from_data::shift_of;
use crate::reading::{Reading, scratch_directory};

#[derive(Default)]
pub(super) struct StoppedNodes {
    nodes: Vec<StoppedNode>,
    /// The open prefixes of nodes that cannot start any more. They have only their latest state.
    copies: BTreeMap<StreamId, StoredCopies>,
    /// The intact parts of damaged logs.
    scratch: Vec<TempDir>,
    now: Moment,
    ends: BTreeMap<GroupId, LogEnd>,
}

/// The clocks of a group at its last entry. The files have no history of them, so these apply to
/// all moments.
struct LogEnd {
    at: Moment,
    /// Moments minus steady time.
    lag_ms: i64,
    /// Moments minus the wall time that the group showed.
    lead_ms: i64,
    /// Its offset by the reader's clock.
    settled: ClockOffset,
    /// The offset of the state that was restored last.
    restored: Cell<ClockOffset>,
}

impl StoppedNodes {
    pub(super) fn open(args: &RestoreArgs, reading: &mut Reading) -> Result<Self> {
        let mut all = Self::default();
        for path in &args.from_data {
            let scratch = args
                .accepts_gaps
                .then(scratch_directory)
                .and_then(Result::ok);
            let node =
                StoppedNode::open(path, scratch.as_ref().map(TempDir::path)).map_err(|it| {
                    anyhow!("{it}. Of a running node, name a copy of its directory (cp -a)")
                })?;
            if node.has_lost_log() {
                reading.warn(format_args!(
                    "the log in {} is missing or damaged, so only its checkpoints and the log before \
                     the damage are used",
                    path.display()
                ));
                let stored = StoredCopies::all_in(node.data());
                let stored = stored.map_err(|it| anyhow!("{}: {it}", path.display()))?;
                for it in stored.into_iter().filter(|_| args.at.is_none()) {
                    let id = StreamId::open(&it.record.prefix, it.record.instance, it.node.0);
                    all.copies.insert(id, it);
                }
            }
            all.nodes.push(node);
            all.scratch.extend(scratch);
        }
        if all
            .nodes
            .iter()
            .all(|it| it.has_lost_log() && it.groups().next().is_none())
        {
            let text = "there is no checkpoint and no usable log. Nothing was restored";
            bail!(text);
        }
        all.now = reading.now();
        let groups = BTreeSet::from_iter(all.nodes.iter().flat_map(StoppedNode::groups));
        all.ends = groups
            .into_iter()
            .filter_map(|id| Some((id, all.read_end(id, reading)?)))
            .collect();
        Ok(all)
    }

    fn read_end(&self, id: GroupId, reading: &mut Reading) -> Option<LogEnd> {
        let node = self.members(id).max_by_key(|it| it.latest_ms(id))?;
        let at_ms = node.latest_ms(id)?;
        let state = node
            .state_at(id, at_ms, reading.tier())
            .ok()
            .filter(|it| it.time_ms > 0)?;
        let lag_ms = Some(at_ms - state.time_ms)
            .filter(|it| *it > STEP_MS)
            .unwrap_or(0);
        let settled = self.present_offset(&state);
        Some(LogEnd {
            at: Moment(at_ms),
            lag_ms,
            lead_ms: lag_ms - state.keyspace.clock_offset.0,
            settled,
            restored: Cell::new(settled),
        })
    }

    fn present_offset(&self, state: &State) -> ClockOffset {
        ClockOffset(shift_of(state, self.now.0).0)
    }

    /// The lead of moments over the latest clock, if possible one that has not passed `limit`.
    fn lead_ms(&self, limit: Moment) -> i64 {
        let last_ms = self.ends.values().map(|it| it.at.0).max().unwrap_or(0);
        let leads = self.ends.values().map(|it| it.lead_ms);
        leads
            .min_by_key(|it| (last_ms - it - STEP_MS > limit.0, *it))
            .unwrap_or(0)
    }

    /// Returns the moment of a wall time, unless groups have shown that time at different ones.
    pub(super) fn translate(&self, wall: Moment, reading: &mut Reading) -> Result<Moment> {
        // A time in the reader's future is from a clock that is ahead.
        let is_future = wall.0 - STEP_MS > self.now.0;
        let lead_ms = self.lead_ms(if is_future { Moment::END } else { self.now });
        let point = |lead_ms: i64| RecoveryPoint {
            wall,
            exact: Some(Moment(wall.0 + lead_ms)),
        };
        let ends = self.ends.iter();
        for (id, end) in ends.filter(|it| (it.1.lead_ms - lead_ms).abs() > 2 * STEP_MS) {
            let (own_ms, own) = (wall.0 + end.lead_ms, point(end.lead_ms));
            let choice = format!("by the clocks of group {id}, that time is --at \"{own}\"");
            let has_begun = |node: &StoppedNode| {
                node.state_at(*id, own_ms, reading.tier())
                    .is_ok_and(|it| it.time_ms > 0)
            };
            if own_ms < end.at.0 && self.members(*id).any(has_begun) {
                bail!(
                    "the groups disagree about the time: {choice}, and by others --at \"{}\". \
                     Nothing was restored",
                    point(lead_ms)
                );
            }
            reading.progress.say(&format!("note: {choice}"));
        }
        Ok(Moment(wall.0 + lead_ms))
    }

    /// The moment of the last entry of any group.
    pub(super) fn latest(&self) -> Moment {
        let all = self
            .nodes
            .iter()
            .flat_map(|node| node.groups().filter_map(|it| node.latest_ms(it)));
        Moment(all.max().unwrap_or(0))
    }

    pub(super) fn explain(&self, error: BackupError) -> anyhow::Error {
        let way_out = match lacks_root(&error) {
            true => "",
            false => "; --prefix or --partial do without",
        };
        let BackupError::Uncovered(gap) = error else {
            return error.into();
        };
        let groups = self.nodes.iter().flat_map(StoppedNode::groups);
        let first = groups
            .filter_map(|it| self.earliest(it))
            .max()
            .unwrap_or_default();
        let first = self.wall_clocks().point(first);
        anyhow!(
            "{}. Nothing was restored. The files reach back to \"{first}\". Each group needs the directory of \
             a member, and open prefixes a backup{way_out}",
            gap.replace("backup", "data")
        )
    }

    fn members(&self, group: GroupId) -> impl Iterator<Item = &StoppedNode> {
        self.nodes
            .iter()
            .filter(move |node| node.groups().any(|it| it == group))
    }

    fn earliest(&self, group: GroupId) -> Option<Moment> {
        self.members(group)
            .filter_map(|it| it.earliest_ms(group))
            .min()
            .map(Moment)
    }
}

impl History for StoppedNodes {
    /// A log does not say until when its group was idle, so it is taken to be complete.
    fn spans_of(&self, stream: StreamId) -> Vec<RangeInclusive<Moment>> {
        match stream {
            StreamId::Group(id) => {
                Vec::from_iter(self.earliest(GroupId(id)).map(|it| it..=Moment::END))
            }
            StreamId::Open { .. } => {
                Vec::from_iter(self.copies.get(&stream).map(|_| Moment(0)..=Moment::END))
            }
        }
    }

    fn wall_clocks(&self) -> ClockHistory {
        let sample = ClockSample {
            lead_ms: self.lead_ms(self.now),
            offset_ms: 0,
        };
        ClockHistory::of(Moment(0), sample)
    }

    fn clocks_of(&self, stream: StreamId) -> Option<(ClockHistory, Moment)> {
        let StreamId::Group(id) = stream else {
            return None;
        };
        let end = self.ends.get(&GroupId(id))?;
        let sample = ClockSample {
            lead_ms: end.lag_ms - end.settled.0,
            offset_ms: end.restored.get().0,
        };
        Some((ClockHistory::of(end.at, sample), end.at))
    }

    fn orphaned_groups(&self) -> Vec<GroupId> {
        // A node that has never been a member has an empty replica of the root group.
        let mut groups = BTreeSet::new();
        for node in &self.nodes {
            groups.extend(node.groups().filter(|id| node.latest_ms(*id) > Some(0)));
        }
        match groups.contains(&ROOT_GROUP) {
            true => Vec::new(),
            false => Vec::from_iter(groups),
        }
    }

    fn truncated_groups(&self) -> Vec<GroupId> {
        let nodes = self.nodes.iter().filter(|it| it.has_lost_log());
        Vec::from_iter(BTreeSet::from_iter(nodes.flat_map(StoppedNode::groups)))
    }

    fn group(
        &self,
        id: GroupId,
        at: Moment,
        watcher: &mut dyn Watcher,
    ) -> Result<(State, Option<CommitTrail>), BackupError> {
        let reaching = self
            .members(id)
            .filter(|it| it.earliest_ms(id).is_some_and(|it| it <= at.0));
        let node = reaching.max_by_key(|it| it.latest_ms(id));
        // One that was stopped long ago reaches furthest back, and lacks what came later.
        let needed = self
            .members(id)
            .filter_map(|it| it.latest_ms(id))
            .max()
            .min(Some(at.0));
        let node = node.filter(|it| it.latest_ms(id) >= needed);
        let node = node.ok_or_else(|| {
            BackupError::Uncovered(format!(
                "no directory has group {id} at {}",
                self.wall_clocks().wall(at)
            ))
        })?;
        let mut replay = |from_oldest| {
            let mut trail: Option<CommitTrail> = None;
            let mut observe = |state: &State, at_ms: i64, entry: &[u8]| match &mut trail {
                Some(trail) => trail.note(state, Moment(at_ms), entry),
                None => trail = Some(CommitTrail::begin(state, Moment(at_ms))),
            };
            let state = node.replay(id, at.0, from_oldest, watcher.tier(), &mut observe);
            let state = state.map_err(|it| BackupError::Refused(it.to_string()))?;
            Ok::<_, BackupError>((state, trail))
        };
        // Directories may be of different times, and a later checkpoint hides what an earlier one lacks.
        let long = match self.nodes.len() > 1 && self.ends.len() > 1 {
            true => replay(true).ok().map(|it| (it.0.applied, it.1)),
            false => None,
        };
        let (mut state, trail) = replay(false)?;
        let trail = long
            .filter(|it| it.0 == state.applied)
            .map_or(trail, |it| it.1);
        let end = self.ends.get(&id);
        let settled = end.map_or_else(|| self.present_offset(&state), |it| it.settled);
        // The logged offset may be that of a clock error. It is, if it puts the moment into the future.
        let logged = state.keyspace.clock_offset;
        if settled > logged || logged.visible(state.time_ms) > self.now.0 {
            state.keyspace.clock_offset = settled;
        }
        if let Some(end) = end {
            end.restored.set(state.keyspace.clock_offset);
        }
        Ok((state, trail))
    }

    fn copies(&self, id: StreamId, _: Moment, _: &mut dyn Watcher) -> Result<Archive, BackupError> {
        let stored = self.copies.get(&id).ok_or_else(|| {
            BackupError::Uncovered("the journals of open prefixes have no moments".to_owned())
        })?;
        stored
            .read()
            .map_err(|it| BackupError::Refused(format!("an open prefix cannot be read: {it}")))
    }
}
