//! [`ReplicaStarts`]: when the start of a replica that has failed is retried. The time is an argument.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;

use bailiwick_replication::GroupId;
use bailiwick_runtime::Task;

const TASK: &str = "group-start";
/// Minimum time between two attempts, in nanoseconds.
const RETRY_NS: u64 = 2_000_000_000;
/// An attempt can load a large checkpoint before it fails, so this multiple of its time is added.
const PAUSE_FACTOR: u64 = 4;

/// The groups in which this node could not start its replica.
#[derive(Default)]
pub(super) struct ReplicaStarts(BTreeMap<GroupId, FailedStart>);

struct FailedStart {
    task: Task,
    retry_at_ns: u64,
}

impl ReplicaStarts {
    pub(super) fn has_due_retry(&self, now_ns: u64) -> bool {
        self.0.values().any(|it| it.retry_at_ns <= now_ns)
    }

    pub(super) fn may_attempt(&self, group: GroupId, now_ns: u64) -> bool {
        self.0.get(&group).is_none_or(|it| it.retry_at_ns <= now_ns)
    }

    pub(super) fn succeed(&mut self, group: GroupId) {
        self.take_task(group).succeed();
    }

    /// Returns whether this is the first failure in a row.
    pub(super) fn fail(
        &mut self,
        group: GroupId,
        error: &dyn Display,
        attempt_ns: Range<u64>,
    ) -> bool {
        let task = self.take_task(group);
        let is_first = task.fail(error);
        let retry_at_ns =
            attempt_ns.end + RETRY_NS + PAUSE_FACTOR * (attempt_ns.end - attempt_ns.start);
        self.0.insert(group, FailedStart { task, retry_at_ns });
        is_first
    }

    /// Forgets the replicas that are no longer wanted. One that is being added to its group is
    /// attempted only when the leader calls for it, which can take a moment.
    pub(super) fn forget_abandoned(&mut self, now_ns: u64) {
        self.0.retain(|_, it| now_ns < it.retry_at_ns + RETRY_NS);
    }

    fn take_task(&mut self, group: GroupId) -> Task {
        self.0
            .remove(&group)
            .map_or_else(|| Task::new(TASK), |it| it.task)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_group_has_its_own_pause_and_series_of_failures() {
        let (mut starts, [failing, other]) = (ReplicaStarts::default(), [1, 2].map(GroupId));
        assert!(starts.fail(failing, &"full", 0..10));
        let due = RETRY_NS + 50;
        assert!(!starts.may_attempt(failing, due - 1) && !starts.has_due_retry(due - 1));
        assert!(starts.may_attempt(other, 20));
        starts.succeed(other);
        starts.forget_abandoned(due);
        assert!(starts.may_attempt(failing, due) && starts.has_due_retry(due));
        assert!(!starts.fail(failing, &"full", due..due));
        starts.forget_abandoned(due + 2 * RETRY_NS);
        assert!(!starts.has_due_retry(u64::MAX));
    }
}
