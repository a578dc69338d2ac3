//! [`StoppedNodes`]: the past that data directories still have, without a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Result, anyhow, bail};
use bailiwick_backup::Error as BackupError;
use bailiwick_backup::clocks::{ClockHistory, ClockSample};
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::moment::Moment;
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
    clocks: ClockHistory,
    now: Moment,
    /// The group of the last entry with its final offset, which saves loading it once more.
    last_offset: Option<(GroupId, ClockOffset)>,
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
        all.clocks = all.read_last_clocks().unwrap_or_default();
        Ok(all)
    }

    /// The files have no history of the clocks, so those of the last entry apply to all moments.
    fn read_last_clocks(&mut self) -> Option<ClockHistory> {
        let groups = self.nodes.iter().flat_map(|node| {
            node.groups()
                .filter_map(move |id| Some((node.latest_ms(id)?, node, id)))
        });
        let (at_ms, node, id) = groups.max_by_key(|it| it.0)?;
        let state = node.state_at(id, at_ms).ok().filter(|it| it.time_ms > 0)?;
        self.last_offset = Some((id, self.present_offset(&state)));
        let offset_ms = state.keyspace.clock_offset.0;
        let lead_ms = Some(at_ms - state.time_ms)
            .filter(|it| *it > STEP_MS)
            .unwrap_or(0)
            - offset_ms;
        Some(ClockHistory::of(
            Moment(at_ms),
            ClockSample { lead_ms, offset_ms },
        ))
    }

    fn present_offset(&self, state: &State) -> ClockOffset {
        ClockOffset(shift_of(state, self.now.0).0)
    }

    /// The offset by the end of a group's log, if that is after the moment and can be read.
    fn final_offset(&self, id: GroupId, at: Moment) -> Option<ClockOffset> {
        if let Some((_, offset)) = self.last_offset.filter(|it| it.0 == id) {
            return Some(offset);
        }
        let node = self.members(id).max_by_key(|it| it.latest_ms(id))?;
        let end_ms = node.latest_ms(id).filter(|it| *it > at.0)?;
        Some(self.present_offset(&node.state_at(id, end_ms).ok()?))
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
        let (BackupError::Uncovered(gap) | BackupError::Torn { what: gap, .. }) = error else {
            return error.into();
        };
        let groups = self.nodes.iter().flat_map(StoppedNode::groups);
        let first = groups
            .filter_map(|it| self.earliest(it))
            .max()
            .unwrap_or_default();
        let first = self.clocks.point(first);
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
        self.clocks.clone()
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
        _: &mut dyn Watcher,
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
                self.clocks.wall(at)
            ))
        })?;
        // In this order, only one state is in memory.
        let settled = self.final_offset(id, at);
        let mut state = node
            .state_at(id, at.0)
            .map_err(|it| BackupError::Refused(it.to_string()))?;
        let settled = settled.unwrap_or_else(|| self.present_offset(&state));
        // The logged offset may be that of a clock error. It is, if it puts the moment into the future.
        let logged = state.keyspace.clock_offset;
        if settled > logged || logged.visible(state.time_ms) > self.now.0 {
            state.keyspace.clock_offset = settled;
        }
        Ok((state, None))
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
