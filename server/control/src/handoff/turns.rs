//! Which jobs may run at the same time.
//!
//! A job that needs a lost group waits for a long time, and then fails and comes again. If such jobs
//! could take all places, no prefix would move between healthy groups.
//!
//! **Invariant: jobs between two groups never keep all jobs between two others from running, and
//! jobs that need a lost or distant group, or that have failed, take no turns from other jobs.**

use std::collections::BTreeMap;
use std::time::Duration;

use bailiwick_authority::authority::{Authority, Phase, ReshapeStep};
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_replication::GroupId;

use super::LeaderTask;

/// Number of jobs of one kind and pool beyond which only a lane without any gets another.
const SHARED_MAX: usize = 4;
/// Maximum number of jobs of one kind and pool, and so of their threads. Beyond it, jobs take turns
/// in the order in which they were last tried.
const JOBS_MAX: usize = 64;
/// Round trip above which a group is distant.
const FAR: Duration = Duration::from_millis(20);

/// The jobs with which a job competes for turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TurnPool {
    Near,
    Far,
    /// Includes jobs for groups that hang although their links are up.
    Retried,
    Lost,
}

/// The pools of groups, each determined once in a search for work.
pub(super) struct TurnPools<'a> {
    node: &'a NodeCore,
    known: BTreeMap<GroupId, TurnPool>,
}

impl<'a> TurnPools<'a> {
    pub(super) fn new(node: &'a NodeCore) -> Self {
        Self {
            node,
            known: BTreeMap::new(),
        }
    }

    pub(super) fn of_job(&mut self, lane: Lane, has_failed: bool) -> TurnPool {
        let pool = self.of_group(lane.from).max(self.of_group(lane.to));
        match has_failed {
            true => pool.max(TurnPool::Retried),
            false => pool,
        }
    }

    fn of_group(&mut self, group: GroupId) -> TurnPool {
        let find = || match self.node.round_trip(group) {
            None if self.node.seems_lost(group) => TurnPool::Lost,
            Some(round_trip) if round_trip > FAR => TurnPool::Far,
            _ => TurnPool::Near,
        };
        *self.known.entry(group).or_insert_with(find)
    }
}

/// The groups that a job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lane {
    from: GroupId,
    pub(super) to: GroupId,
}

impl Lane {
    /// The lane of a job that concerns one group.
    pub(super) fn within(group: GroupId) -> Self {
        Self {
            from: group,
            to: group,
        }
    }

    /// The lane of a task of the group with this authority.
    pub(super) fn of(
        authority: &Authority,
        task: LeaderTask,
        prefix: &[u8],
        pools: &mut TurnPools<'_>,
    ) -> Self {
        let own = authority.group();
        // A reshape waits for the slowest of the groups that hold ranges.
        if task == LeaderTask::Reshape
            && let Some(ReshapeStep::Tell { holders, .. }) = authority.reshape_step(prefix)
            && let Some(to) = holders.into_keys().max_by_key(|it| pools.of_group(*it))
        {
            return Self { from: own, to };
        }
        let groups = authority.domain(prefix).and_then(|domain| match task {
            LeaderTask::Source => match domain.owned?.phase {
                Phase::Leaving { to } | Phase::Frozen { to, .. } => Some((own, to)),
                Phase::Serving => None,
            },
            LeaderTask::Parent => Some((domain.delegated?.group, domain.delegated?.moving?.to)),
            _ => None,
        });
        groups.map_or(Self::within(own), |(from, to)| Self { from, to })
    }
}

/// Whether a job may begin beside the `running` ones of its kind and pool.
pub(super) fn has_room(mut running: impl Iterator<Item = Lane> + Clone, lane: Lane) -> bool {
    let count = running.clone().count();
    count < SHARED_MAX || count < JOBS_MAX && running.all(|other| other != lane)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_for_one_group_leave_room_for_one_job_for_each_other_group() {
        let to = |group| Lane {
            from: GroupId(0),
            to: GroupId(group),
        };
        let mut running = vec![to(1); SHARED_MAX - 1];
        assert!(has_room(running.iter().copied(), to(1)));
        running.push(to(1));
        assert!(!has_room(running.iter().copied(), to(1)));
        assert!(has_room(running.iter().copied(), to(2)));
        running.push(to(2));
        assert!(!has_room(running.iter().copied(), to(2)));
        assert!(!has_room((0..JOBS_MAX as u32).map(to), to(999)));
    }
}
