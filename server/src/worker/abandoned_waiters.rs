//! Abandoned waiters: those of clients that have disconnected, or that could not be told the
//! outcome of their request.
//!
//! Each is removed through its group's log, repeatedly until it is certainly gone;
//! [`AbandonedWaiter`] says when that is. Each group has a queue of its own, so a lost group delays no
//! other.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bailiwick_cluster::routing::abandoned_waiter::AbandonedWaiter;
use bailiwick_replication::GroupId;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Number of waiters that are given up at once in one group.
const TOGETHER: usize = 64;
/// Maximum number remembered for one group. Beyond it the oldest are left to the group, which removes
/// them when this run of the node ends.
const MAX_ABANDONED_WAITERS: usize = 1 << 16;

/// A waiter to be given up when its time has come.
struct Due {
    abandoned_waiter: AbandonedWaiter,
    not_before: Instant,
}

/// Abandoned waiters of a thread's clients.
///
/// Invariant: each group has at most `MAX_ABANDONED_WAITERS`, and one batch in progress.
#[derive(Default)]
pub struct AbandonedWaiters {
    waiting: RefCell<BTreeMap<GroupId, VecDeque<Due>>>,
    in_progress: RefCell<BTreeSet<GroupId>>,
    changed: Notify,
}

impl AbandonedWaiters {
    /// Adds a waiter that is to be given up, but not before this time.
    pub fn add(&self, abandoned_waiter: AbandonedWaiter, not_before: Instant) {
        let mut waiting = self.waiting.borrow_mut();
        let queue = waiting.entry(abandoned_waiter.group()).or_default();
        if queue.len() >= MAX_ABANDONED_WAITERS {
            queue.pop_front();
        }
        queue.push_back(Due {
            abandoned_waiter,
            not_before,
        });
        self.changed.notify_one();
    }

    /// Waits until some waiters of one group are due, and takes them. That group's next batch waits
    /// for [`AbandonedWaiters::end_batch`].
    pub async fn take_due(&self) -> (GroupId, Vec<AbandonedWaiter>) {
        loop {
            match self.earliest() {
                Some((at, group)) if at <= Instant::now() => return (group, self.take(group)),
                Some((at, _)) => drop(timeout_at(at, self.changed.notified()).await),
                None => self.changed.notified().await,
            }
        }
    }

    /// Allows the next batch of a group.
    pub fn end_batch(&self, group: GroupId) {
        self.in_progress.borrow_mut().remove(&group);
        self.changed.notify_one();
    }

    /// The time and group of the next batch.
    fn earliest(&self) -> Option<(Instant, GroupId)> {
        let (waiting, in_progress) = (self.waiting.borrow(), self.in_progress.borrow());
        let idle = waiting
            .iter()
            .filter(|(group, _)| !in_progress.contains(group));
        idle.flat_map(|(group, queue)| queue.iter().map(|it| (it.not_before, *group)))
            .min()
    }

    fn take(&self, group: GroupId) -> Vec<AbandonedWaiter> {
        self.in_progress.borrow_mut().insert(group);
        let (now, mut due) = (Instant::now(), Vec::new());
        let mut waiting = self.waiting.borrow_mut();
        for next in waiting.remove(&group).unwrap_or_default() {
            if next.not_before <= now && due.len() < TOGETHER {
                due.push(next.abandoned_waiter);
            } else {
                waiting.entry(group).or_default().push_back(next);
            }
        }
        due
    }
}
