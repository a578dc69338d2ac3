//! [`ReplicaStarts`]: starts replicas, and retries those that have failed. The time is an argument.
//!
//! A retry has a thread of its own, so that a broken group does not keep delaying the records and
//! gossip of the others. Invariant: a group has at most one attempt at a time.

use std::collections::BTreeMap;

use bailiwick_replication::GroupId;
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Task, threads};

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
    /// Time of the next retry, or the beginning of the one under way.
    retry_at_ns: u64,
    retry: Option<JoinHandle<Result<(), String>>>,
}

impl ReplicaStarts {
    pub(super) fn has_due_retry(&self, now_ns: u64) -> bool {
        self.0.values().any(|it| it.is_due(now_ns))
    }

    /// Runs `start`: immediately the first time, and after a failure only if a retry is due.
    pub(super) fn attempt(
        &mut self,
        group: GroupId,
        now_ns: u64,
        start: impl FnOnce() -> Result<(), String> + Send + 'static,
    ) {
        match self.0.get_mut(&group) {
            Some(failed) if failed.is_due(now_ns) => {
                failed.retry_at_ns = now_ns;
                match threads::spawn_with_result(TASK, start) {
                    Ok(retry) => failed.retry = Some(retry),
                    Err(error) => failed.postpone(&error.to_string(), now_ns),
                }
            }
            Some(_) => {}
            None => {
                let task = Task::new(TASK);
                if let Err(error) = task.record(start()) {
                    tracing::error!(error, "this node cannot participate in the group");
                    let retry_at_ns = now_ns + RETRY_NS;
                    self.0.insert(
                        group,
                        FailedStart {
                            task,
                            retry_at_ns,
                            retry: None,
                        },
                    );
                }
            }
        }
    }

    /// Takes the outcomes of the retries that have ended; true if one has succeeded.
    pub(super) fn finish_retries(&mut self, now_ns: u64) -> bool {
        let before = self.0.len();
        self.0.retain(|_, failed| {
            // A thread that panicked has aborted the process.
            let ended = failed.retry.take_if(|it| it.is_finished());
            let outcome = ended.and_then(|it| it.join().ok());
            match &outcome {
                Some(Ok(())) => failed.task.succeed(),
                Some(Err(error)) => failed.postpone(error, now_ns),
                None => {}
            }
            outcome != Some(Ok(()))
        });
        self.0.len() < before
    }

    /// Forgets the replicas that are no longer wanted. One that is being added to its group is
    /// attempted only when the leader calls for it, which can take a moment.
    pub(super) fn forget_abandoned(&mut self, now_ns: u64) {
        self.0
            .retain(|_, it| it.retry.is_some() || now_ns < it.retry_at_ns + RETRY_NS);
    }

    /// Waits for the retries under way, so that no replica starts after the node has stopped.
    pub(super) fn close(self) {
        for retry in self.0.into_values().filter_map(|it| it.retry) {
            let _ = retry.join();
        }
    }
}

impl FailedStart {
    fn is_due(&self, now_ns: u64) -> bool {
        self.retry.is_none() && self.retry_at_ns <= now_ns
    }

    fn postpone(&mut self, error: &str, now_ns: u64) {
        self.task.fail(&error);
        let took_ns = now_ns.saturating_sub(self.retry_at_ns);
        self.retry_at_ns = now_ns + RETRY_NS + PAUSE_FACTOR * took_ns;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_retry_that_hangs_holds_up_no_other_group_and_is_not_repeated() {
        let (mut starts, [failing, other]) = (ReplicaStarts::default(), [1, 2].map(GroupId));
        starts.attempt(failing, 0, || Err("full".to_owned()));
        assert!(!starts.has_due_retry(RETRY_NS - 1) && starts.has_due_retry(RETRY_NS));
        let (release, released) = mpsc::channel();
        starts.attempt(failing, RETRY_NS, move || released.recv().unwrap());

        let later = 9 * RETRY_NS;
        starts.forget_abandoned(later);
        assert!(!starts.finish_retries(later) && !starts.has_due_retry(later));
        starts.attempt(failing, later, || unreachable!("an attempt is under way"));
        starts.attempt(other, later, || Err("gone".to_owned()));
        assert!(starts.has_due_retry(later + RETRY_NS));

        release.send(Ok(())).unwrap();
        while !starts.finish_retries(later) {
            std::thread::yield_now();
        }
        starts.forget_abandoned(later + 2 * RETRY_NS);
        assert!(!starts.has_due_retry(u64::MAX));
    }
}
