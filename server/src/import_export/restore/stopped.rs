//! [`StoppedNodes`]: the past that data directories still have, without a backup.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bailiwick_backup::Error as BackupError;
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::moment::Moment;
use bailiwick_backup::restore::{Archive, History, Watcher};
use bailiwick_cluster::group::{ROOT_GROUP, StoppedNode};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::State;

use crate::config::RestoreArgs;
use crate::import_export::Error;
use crate::import_export::reading::Reading;

pub(super) struct StoppedNodes(Vec<StoppedNode>);

impl StoppedNodes {
    pub(super) fn open(args: &RestoreArgs, reading: &mut Reading) -> Result<Self, Error> {
        let mut nodes = Vec::new();
        for path in &args.from_data {
            let node = StoppedNode::open(path, args.accepts_gaps).map_err(|it| {
                Error::Refused(format!(
                    "{it}. Of a running node, name a copy of its directory (cp -a)"
                ))
            })?;
            if node.has_lost_log() {
                reading.warn(format_args!(
                    "the log in {} is missing or damaged, so only its checkpoints are used. Later \
                     writes are missing, and transactions and moves between groups may be incomplete",
                    path.display()
                ));
            }
            nodes.push(node);
        }
        Ok(Self(nodes))
    }

    /// The moment of the last entry of any group.
    pub(super) fn latest(&self) -> Moment {
        let all = self
            .0
            .iter()
            .flat_map(|node| node.groups().filter_map(|it| node.latest_ms(it)));
        Moment(all.max().unwrap_or(0))
    }

    pub(super) fn explain(&self, error: BackupError) -> Error {
        let BackupError::Uncovered(gap) = error else {
            return error.into();
        };
        let groups = self.0.iter().flat_map(StoppedNode::groups);
        let first = groups
            .filter_map(|it| self.earliest(it))
            .max()
            .unwrap_or_default();
        Error::Refused(format!(
            "{}. Nothing was restored. The files reach back to \"{first}\". Each group needs the directory of \
             a member, and open prefixes a backup; --prefix or --partial do without",
            gap.replace("backup", "data")
        ))
    }

    fn members(&self, group: GroupId) -> impl Iterator<Item = &StoppedNode> {
        self.0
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
            StreamId::Open { .. } => Vec::new(),
        }
    }

    fn orphaned_groups(&self) -> Vec<GroupId> {
        // A node that has never been a member has an empty replica of the root group.
        let mut groups = BTreeSet::new();
        for node in &self.0 {
            groups.extend(node.groups().filter(|id| node.latest_ms(*id) > Some(0)));
        }
        match groups.contains(&ROOT_GROUP) {
            true => Vec::new(),
            false => Vec::from_iter(groups),
        }
    }

    fn group(&self, id: GroupId, at: Moment, _: &mut dyn Watcher) -> Result<State, BackupError> {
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
            BackupError::Uncovered(format!("no directory has group {id} at {at}"))
        })?;
        node.state_at(id, at.0)
            .map_err(|it| BackupError::Refused(it.to_string()))
    }

    fn copies(&self, _: StreamId, _: Moment, _: &mut dyn Watcher) -> Result<Archive, BackupError> {
        Err(BackupError::Uncovered(
            "the journals of open prefixes have no moments".to_owned(),
        ))
    }
}
