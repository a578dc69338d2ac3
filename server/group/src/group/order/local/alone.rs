//! A group of one: the data of its commit thread.
//!
//! With `fsync always` commits run on the group's own thread, so that connections are served while
//! the disk works and proposals that arrive meanwhile share the next sync (group commit). Otherwise
//! an append is a copy into the page cache, and the connection thread commits by itself: handing
//! over would cost more than the work. Long scripts run on the group's thread.
//! Proposals that arrive meanwhile are left to that thread, too, so that a connection's thread never
//! waits for such a script.

use std::sync::atomic::{AtomicU8, Ordering};

use parking_lot::{Condvar, Mutex};

use super::commit::Committer;
use crate::group::Shared;
use crate::group::clock::{FAR_MS, both_clocks};
use crate::proposal::Proposal;

/// The number of a node that runs alone. It keeps it as the first member of a cluster, so that its
/// blocked clients go on waiting.
pub(crate) const ONLY_NODE: u32 = 1;

/// The log's order, and the proposals that wait for it.
pub(crate) struct Alone {
    pub(crate) committer: Mutex<Committer>,
    pub(crate) queue: CommitQueue,
    /// The proposals of the entry that is being written, where another thread can reach them.
    pub(crate) lent: Mutex<Vec<Box<Proposal>>>,
}

impl Alone {
    /// Runs a write during which the proposals may be [taken](Alone::take_lent).
    pub(crate) fn lending<T>(
        &self,
        proposals: &mut Vec<Box<Proposal>>,
        write: impl FnOnce() -> T,
    ) -> T {
        std::mem::swap(&mut *self.lent.lock(), proposals);
        let outcome = write();
        std::mem::swap(&mut *self.lent.lock(), proposals);
        outcome
    }

    /// Takes the proposals of the entry that is being written.
    pub(crate) fn take_lent(&self) -> Vec<Box<Proposal>> {
        std::mem::take(&mut self.lent.lock())
    }
}

impl Shared {
    /// The group's time now, which follows the node's clock.
    pub(crate) fn own_time_ms(&self) -> i64 {
        let (now, clock_ms) = both_clocks();
        self.steer_clock(now, clock_ms)
    }

    /// The same for these readings of the monotonic clock and the wall clock.
    pub fn steer_clock(&self, now: u64, clock_ms: i64) -> i64 {
        let leap_ms = self.clock.steer(clock_ms * 1000, now);
        if leap_ms >= FAR_MS {
            tracing::warn!(
                leap_ms,
                "the clock was set forward; keys expire as if that time had passed"
            );
        }
        self.watch_clock(clock_ms, now);
        self.clock.now_ms(now)
    }

    /// Starts the group's clock, no earlier than the time in the log.
    pub(crate) fn begin_own_time(&self) {
        let (now, clock_ms) = both_clocks();
        self.clock.steer(clock_ms * 1000, now);
        self.clock.raise(self.state.read().time_ms, now);
    }
}

/// Proposals on their way to the commit thread.
#[derive(Default)]
pub(crate) struct CommitQueue {
    inner: Mutex<CommitQueueState>,
    filled: Condvar,
    /// Number of further commits whose scripts come here without an attempt.
    diverted: AtomicU8,
}

#[derive(Default)]
struct CommitQueueState {
    waiting: Vec<Box<Proposal>>,
    /// The thread is needed even if no proposals wait.
    is_called: bool,
    closed: bool,
}

impl CommitQueue {
    pub(crate) fn submit(&self, proposals: &mut Vec<Box<Proposal>>) {
        let mut inner = self.inner.lock();
        let was_empty = inner.waiting.is_empty();
        inner.waiting.append(proposals);
        drop(inner);
        if was_empty {
            self.filled.notify_one();
        }
    }

    /// Puts proposals that could not be committed yet at the front of the queue.
    pub(crate) fn put_back(&self, proposals: &mut Vec<Box<Proposal>>) {
        self.inner.lock().waiting.splice(..0, proposals.drain(..));
        self.filled.notify_one();
    }

    /// Makes the thread commit, with or without proposals; false if the queue is closed.
    pub(crate) fn call(&self) -> bool {
        let mut inner = self.inner.lock();
        inner.is_called = true;
        self.filled.notify_one();
        !inner.closed
    }

    /// Makes [`CommitQueue::takes_scripts`] true for this many commits.
    pub(crate) fn divert_scripts(&self, commits: u8) {
        self.diverted.store(commits, Ordering::Relaxed);
    }

    /// Counts a commit with scripts, and returns whether they are to come here.
    pub(crate) fn takes_scripts(&self) -> bool {
        // Threads that race may count less, which does no harm.
        let left = self.diverted.load(Ordering::Relaxed);
        if left > 0 {
            self.divert_scripts(left - 1);
        }
        left > 0
    }

    /// Takes the proposals that can be turned away.
    pub(crate) fn take_turned_away(&self) -> Vec<Box<Proposal>> {
        let mut inner = self.inner.lock();
        let waiting = &mut inner.waiting;
        waiting
            .extract_if(.., |proposal| proposal.request.may_be_turned_away())
            .collect()
    }

    pub(crate) fn close(&self) {
        self.inner.lock().closed = true;
        self.filled.notify_all();
    }

    /// Waits for proposals or a call, and takes all proposals; false once the queue is closed.
    pub(crate) fn take(&self, proposals: &mut Vec<Box<Proposal>>) -> bool {
        let mut inner = self.inner.lock();
        while !std::mem::take(&mut inner.is_called) && inner.waiting.is_empty() {
            if inner.closed {
                return false;
            }
            self.filled.wait(&mut inner);
        }
        std::mem::swap(&mut inner.waiting, proposals);
        true
    }
}
