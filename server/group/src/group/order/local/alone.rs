//! A group of one: the data of its commit thread.
//!
//! With `fsync always` commits run on the group's own thread, so that connections are served while
//! the disk works and proposals that arrive meanwhile share the next sync (group commit). Otherwise
//! an append is a copy into the page cache, and the connection thread commits by itself: handing
//! over would cost more than the work. Long scripts run on the group's thread.
//! Proposals that arrive meanwhile are left to that thread, too, so that a connection's thread never
//! waits for such a script.

use std::sync::atomic::{AtomicU8, Ordering};

use bailiwick_keyspace::ClockOffset;
use bailiwick_replication::Feature;
use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_state_machine::state::State;
use parking_lot::{Condvar, Mutex};

use super::commit::Committer;
use crate::group::Shared;
use crate::group::clock::{FAR_MS, GuideCheck, KnownTime};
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
    /// Advances the time of a node that runs alone, and returns it.
    pub fn steer_clock(&self, readings: ClockReadings) -> i64 {
        let (now, mut guide_ms) = (readings.boot_ns, readings.wall_ms);
        if self.hooks.cluster_level.get().has(Feature::STEADY_TIME) {
            let known = KnownTime {
                time_ms: self.clock.now_ms(now),
                ..KnownTime::default()
            };
            // No report can be late here, so any difference is the guide's.
            let guide = self.align_guide(readings, known, GuideCheck::Ahead);
            guide_ms = guide.offset().steady(readings.wall_ms);
        }
        let leap_ms = self.clock.steer(guide_ms * 1000, now);
        if leap_ms >= FAR_MS {
            self.warn_of_leap(leap_ms);
        }
        self.watch_clock(guide_ms, now);
        self.clock.now_ms(now)
    }

    /// Starts that time, no earlier than the time in the log.
    pub fn begin_own_time(&self, readings: ClockReadings) {
        let logged = KnownTime::of(&self.state.read());
        let is_steady =
            logged.time_ms == 0 || self.hooks.cluster_level.get().has(Feature::STEADY_TIME);
        let offset = match is_steady {
            true => self.observe_clocks(readings, logged).offset(),
            false => ClockOffset::ZERO,
        };
        let time_ms = offset.steady(readings.wall_ms).max(logged.time_ms);
        self.clock.raise(time_ms, readings.boot_ns);
        if is_steady {
            self.align_guide(readings, KnownTime { time_ms, ..logged }, GuideCheck::Ahead);
        }
    }

    /// The offset of a node that runs alone, if its state has another.
    pub(crate) fn unlogged_offset(&self, state: &State) -> Option<ClockOffset> {
        let guide = self.clock.guide();
        let is_steady =
            guide.is_aligned() && self.hooks.cluster_level.get().has(Feature::STEADY_TIME);
        Some(guide.offset()).filter(|it| is_steady && *it != state.keyspace.clock_offset)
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
