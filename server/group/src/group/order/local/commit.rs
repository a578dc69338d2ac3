//! Decides which thread of a node that runs alone commits, and returns the answered proposals.

use std::time::Duration;

use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_runtime::wait;
use bailiwick_state_machine::commands::Keys;
use bailiwick_state_machine::state::ExecuteError;
use parking_lot::MutexGuard;

use super::alone::Alone;
use super::appending::WalWriter;
use super::{Committed, LocalOrder};
use crate::group::clock::boot_ns;
use crate::group::disk::space::RoomWait;
use crate::group::disk::stall;
use crate::group::write::traces::EntryTimes;
use crate::group::{Group, stop_process};
use crate::proposal::{Item, Proposal, deliver};

/// Time that a connection's thread waits for another one before it checks whether a script runs.
const TIMEOUT: Duration = Duration::from_millis(1);
/// Steps of all scripts of an entry on a connection's thread: some milliseconds.
const ENTRY_STEPS: u64 = 2_000_000;
/// Number of commits with scripts that go straight to the group's thread after a suspension, so that
/// little work is done twice where scripts are long.
const NOT_TRIED: u8 = 31;

/// The order of the log, and what its threads share about it.
pub(crate) struct Committer {
    pub(crate) order: LocalOrder,
    pub(crate) room_wait: RoomWait,
    /// If the last entry is traced: when it was begun, and when it was written.
    pub(crate) trace: Option<(u64, EntryTimes)>,
}

/// The thread that commits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitThread {
    /// It neither syncs nor runs long scripts.
    Connection,
    Group {
        sync: bool,
    },
}

/// Whether an entry can be suspended wherever this proposal runs Lua. That is not possible within a
/// transaction, while a library is added, or in a script that is not logged.
#[must_use]
pub fn is_suspendable(proposal: &Proposal) -> bool {
    proposal.request.items.iter().all(|item| match item {
        Item::Command { command, .. } => {
            !command.runs_script() || command.keys != Keys::None && command.is_write()
        }
        Item::Transaction(transaction) => !transaction.runs_script(),
        Item::Expire(_) => true,
    })
}

impl Group {
    /// Commits proposals, with a sync if `sync` is set, and puts them into their mailboxes. Those
    /// that do not fit into one entry are queued again. If an entry is suspended, finishes that
    /// instead, and queues all of them again.
    pub(crate) fn commit(&self, alone: &Alone, proposals: &mut Vec<Box<Proposal>>, sync: bool) {
        if self.is_disk_stalled() {
            // A connection's thread holds the lock. In the queue they can be turned away.
            alone.queue.put_back(proposals);
            return wait::throttle(stall::LOOK);
        }
        let mut committer = alone.committer.lock();
        let thread = CommitThread::Group { sync };
        if committer.order.is_suspended() {
            // In the queue they can be turned away if the group becomes busy.
            alone.queue.put_back(proposals);
            let committed = committer.order.resume(&self.shared, proposals);
            return self.conclude(alone, committer, committed, proposals, thread);
        }
        self.commit_with(alone, committer, proposals, thread);
    }

    /// Commits all proposals without a sync on a connection's thread. They are left to the group's
    /// thread if it may be running a script, if the log is about to begin a new file, if the
    /// disk is stalled, or if values have to go to disk first.
    pub(crate) fn commit_here(&self, alone: &Alone, proposals: &mut Vec<Box<Proposal>>) {
        let may_take_long = || {
            self.shared.script_monitor.is_occupied()
                || self.has_files() && self.wal().is_file_full()
                || self.is_disk_stalled()
                || self.shared.needs_relief()
        };
        while !may_take_long() {
            // A thread that runs scripts announces it before it takes the lock, so the holder of
            // the lock can see it.
            if let Some(committer) = alone.committer.try_lock_for(TIMEOUT)
                && !may_take_long()
            {
                // Small writes must not keep overtaking one that waits for room.
                if committer.order.is_suspended() || committer.room_wait.is_under_way() {
                    break;
                }
                return self.commit_with(alone, committer, proposals, CommitThread::Connection);
            }
        }
        alone.queue.submit(proposals);
    }

    fn commit_with(
        &self,
        alone: &Alone,
        mut committer: MutexGuard<'_, Committer>,
        proposals: &mut Vec<Box<Proposal>>,
        thread: CommitThread,
    ) {
        if let Some(replica) = self.replica.get() {
            // The node has entered a cluster while these waited.
            return replica.inbox.submit(proposals);
        }
        let fitting = LocalOrder::fitting(proposals);
        if fitting < proposals.len() {
            alone.queue.put_back(&mut proposals.split_off(fitting));
        }
        let Committer {
            order,
            room_wait,
            trace,
        } = &mut *committer;
        let is_traced =
            self.shared.tracer().is_some() && proposals.iter().any(|it| it.request.trace.is_some());
        *trace = is_traced.then(|| (boot_ns(), EntryTimes::default()));
        let mut log = WalWriter {
            group: self,
            alone,
            thread,
            room_wait,
            times: trace.as_mut().map(|(_, times)| times),
        };
        let steps = (thread == CommitThread::Connection).then_some(ENTRY_STEPS);
        let now_ms = self.shared.steer_clock(ClockReadings::now());
        let committed = order.commit(&self.shared, now_ms, proposals, steps, &mut log);
        self.conclude(alone, committer, committed, proposals, thread);
    }

    fn conclude(
        &self,
        alone: &Alone,
        mut committer: MutexGuard<'_, Committer>,
        committed: Result<Committed, ExecuteError>,
        proposals: &mut Vec<Box<Proposal>>,
        thread: CommitThread,
    ) {
        match committed.unwrap_or_else(|error| stop_process(&error.to_string())) {
            Committed::Yes(garbage) => {
                if let Some((start_ns, mut times)) = committer.trace.take()
                    && let Some((written, _)) = &times.written
                {
                    times.applied = Some(written.end..boot_ns());
                    times.record_all(&self.shared, proposals, start_ns);
                }
                drop(committer);
                if !garbage.is_empty() {
                    self.checkpoints.release(garbage);
                }
                deliver(proposals);
            }
            Committed::Suspended => {
                alone.queue.divert_scripts(NOT_TRIED);
                if !alone.queue.call() {
                    // The node is stopping, and the group's thread may have ended.
                    let committed = committer.order.resume(&self.shared, proposals);
                    self.conclude(alone, committer, committed, proposals, thread);
                }
            }
            Committed::Later => {
                alone.queue.put_back(proposals);
                drop(committer);
                if thread != CommitThread::Connection {
                    RoomWait::pause();
                }
            }
        }
    }

    /// Takes the committer's lock at a moment when all entries are applied.
    pub(crate) fn lock_between_entries<'a>(&self, alone: &'a Alone) -> MutexGuard<'a, Committer> {
        loop {
            let committer = alone.committer.lock();
            if !committer.order.is_suspended() {
                return committer;
            }
            drop(committer);
            self.shared.state.await_resumed();
        }
    }
}
