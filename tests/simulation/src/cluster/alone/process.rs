//! The process of a node alone: its commits, its checkpoints, its end and its recovery.
//!
//! A commit takes its proposals and its time when the write begins, and has its effect when the
//! write ends. Meanwhile clients read the state before it.

use std::sync::Arc;

use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_group::group::{
    Committed, Fsync, Genesis, GroupHooks, LocalOrder, Shared, Standing, Tuning, is_suspendable,
};
use bailiwick_group::proposal::Proposal;
use bailiwick_keyspace::AccessPolicy;
use bailiwick_replication::LogIndex;
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::{ExecuteError, Executor, Origin, State};

use super::log::{Room, SimLog};
use super::{Alone, AloneEvent, NODE};
use crate::cluster::checks::digest;
use crate::cluster::{MS, Simulation, disk};

/// Time after which the clients of a stalled write give up.
const PATIENCE_NS: u64 = 300 * MS;
const GENESIS: Genesis = Genesis {
    databases: 2,
    hash_seed: 7,
    group: ROOT_GROUP,
};

pub(super) struct Process {
    shared: Arc<Shared>,
    order: LocalOrder,
    queue: Vec<Box<Proposal>>,
    write: Option<Write>,
    /// True if a turn is planned.
    is_busy: bool,
    /// True if it is killed in its next write.
    is_doomed: bool,
}

/// A commit that waits for the disk.
struct Write {
    proposals: Vec<Box<Proposal>>,
    since: u64,
    time_ms: i64,
}

impl Process {
    /// `None` while the state is locked for a suspended entry.
    pub(super) fn readable(&self) -> Option<&Arc<Shared>> {
        (!self.order.is_suspended()).then_some(&self.shared)
    }
}

impl Simulation<Alone> {
    pub(super) fn enqueue(&mut self, mut proposal: Box<Proposal>) {
        if let Some(process) = &mut self.case.running {
            proposal.request.note_scripts();
            process.queue.push(proposal);
            self.plan_turn(MS / 5);
        }
    }

    /// Lets the thread continue within this time, unless that is planned already.
    fn plan_turn(&mut self, within_ns: u64) {
        if let Some(process) = self.case.running.as_mut().filter(|it| !it.is_busy) {
            process.is_busy = true;
            let (at, starts) = (self.now + self.rng.u64(1..=within_ns), self.case.starts);
            self.agenda.own_at(at, AloneEvent::Turn { starts });
        }
    }

    /// Does the next step of a commit.
    pub(super) fn commit(&mut self) {
        let Some(mut process) = self.case.running.take() else {
            return;
        };
        process.is_busy = false;
        let mut answered = Vec::new();
        let mut outcome = None;
        if process.order.is_suspended() {
            outcome = Some(process.order.resume(&process.shared, &mut answered));
        } else if process.write.is_none() {
            let fitting = LocalOrder::fitting(&process.queue);
            let (proposals, since) = (process.queue.drain(..fitting).collect(), self.now);
            let time_ms = self.time_ms(&process.shared);
            process.write = Some(Write {
                proposals,
                since,
                time_ms,
            });
        } else if let Some(write) = process
            .write
            .take_if(|_| self.now >= self.case.stalled_until)
        {
            outcome = Some(self.end_write(&mut process, write, &mut answered));
            if process.is_doomed && matches!(outcome, Some(Ok(Committed::Later))) {
                return self.kill();
            }
        }
        match outcome {
            Some(Ok(Committed::Yes(_) | Committed::Later)) => self.note_state(&process.shared),
            Some(Ok(Committed::Suspended)) => self.counts.suspensions += 1,
            Some(Err(error)) => self.fail(format!("the node stops: {error}")),
            None => {}
        }
        let has_work =
            process.write.is_some() || process.order.is_suspended() || !process.queue.is_empty();
        self.case.running = Some(process);
        self.take_answers(answered);
        if has_work {
            self.plan_turn(self.plan.write_ns);
        }
    }

    fn time_ms(&self, shared: &Shared) -> i64 {
        shared.steer_clock(self.case.clocks.readings(self.now))
    }

    fn end_write(
        &mut self,
        process: &mut Process,
        Write {
            mut proposals,
            since,
            time_ms,
        }: Write,
        answered: &mut Vec<Box<Proposal>>,
    ) -> Result<Committed, ExecuteError> {
        let may_suspend = |it: &Proposal| !it.request.runs_script || is_suspendable(it);
        // Otherwise the group's thread commits, which runs scripts to their end.
        let is_on_connection =
            self.plan.fsync != Fsync::Always && proposals.iter().all(|it| may_suspend(it));
        let steps = is_on_connection.then(|| [0, 5000, 1_000_000][self.rng.usize(..3)]);
        let limit = process.shared.tuning().max_memory_bytes;
        let used = process.shared.state().keyspace.memory_bytes() as u64;
        self.counts.over_memory += u64::from(limit > 0 && used > limit);
        let has_stalled = !is_on_connection && self.now > since + PATIENCE_NS;
        let mut log = SimLog {
            disk: &self.case.disk,
            room: match self.rng.u32(..8) {
                _ if self.now >= self.case.full_until => Room::Enough,
                0 => Room::None,
                1 | 2 => Room::BeingMade,
                _ => Room::OnlyReserve,
            },
            in_doubt: has_stalled.then_some(answered),
            is_fatal: process.is_doomed,
            counts: &mut self.counts,
        };
        let committed =
            (process.order).commit(&process.shared, time_ms, &mut proposals, steps, &mut log)?;
        match committed {
            Committed::Later => drop(process.queue.splice(..0, proposals)),
            _ => answered.append(&mut proposals),
        }
        Ok(committed)
    }

    /// Checks that the live state has all of the log and no more, and notes its digest.
    fn note_state(&mut self, shared: &Shared) {
        let (state, end) = (shared.state(), self.case.disk.files().entries.len() as u64);
        if state.applied.0 != end {
            return self.fail(format!(
                "entry {} is applied, the log ends at {end}",
                state.applied
            ));
        }
        self.compare_digest(&state);
    }

    fn compare_digest(&mut self, state: &State) {
        let (index, digest) = (state.applied.0, digest(state));
        if self
            .digests
            .entry((ROOT_GROUP, index))
            .or_insert((digest, NODE))
            .0
            != digest
        {
            self.fail(format!(
                "the state after entry {index} differs from what it was"
            ));
        }
    }

    /// Applies the rest of the log to a state, which has to be as the live one was after each entry.
    pub(super) fn replay(&mut self, mut state: State) -> State {
        let rest = self
            .case
            .disk
            .files()
            .entries
            .clone()
            .split_off(&state.applied.next().0);
        let (mut executor, counters) = (Executor::default(), Counters::default());
        for (index, entry) in rest {
            let policy = AccessPolicy::Recency;
            if let Err(error) =
                executor.replay(&mut state, LogIndex(index), &entry, policy, &counters)
            {
                self.fail(format!("the log cannot be replayed: {error}"));
                break;
            }
            self.compare_digest(&state);
        }
        state
    }

    pub(super) fn write_checkpoint(&mut self) {
        let can_write = self.now >= self.case.full_until.max(self.case.stalled_until);
        let shared = self.case.running.as_ref().and_then(Process::readable);
        if let Some(state) = shared.filter(|_| can_write).map(|shared| shared.state()) {
            self.case
                .disk
                .keep_checkpoint(state.applied, disk::freeze(&state));
        }
    }

    /// Kills the process now, or between the next write and its execution.
    pub(super) fn kill_soon(&mut self) {
        match &mut self.case.running {
            Some(process) if self.rng.bool() => process.is_doomed = true,
            Some(_) => self.kill(),
            None => {}
        }
    }

    pub(super) fn kill(&mut self) {
        self.tell(|| "the node crashes".to_owned());
        self.case.running = None;
        self.disconnect(NODE);
        let at = self.now + self.rng.u64(1..100) * MS;
        self.agenda.own_at(at, AloneEvent::Start);
    }

    /// Starts the process on its newest checkpoint and its log.
    pub(super) fn recover(&mut self) {
        if self.case.running.is_some() {
            return;
        }
        let state = self.case.disk.newest_state();
        let checkpoint = state.applied;
        let state = self.replay(state);
        self.counts.recoveries += u64::from(checkpoint.0 > 0 && state.applied > checkpoint);
        self.case.starts += 1;
        let is_new = state.applied.0 == 0;
        let tuning = Tuning {
            fsync: self.plan.fsync,
            max_memory_bytes: if self.faults {
                self.plan.max_memory_bytes
            } else {
                0
            },
            eviction: self.plan.eviction,
            ..Tuning::default()
        };
        let origin = Origin {
            node: NODE as u32,
            incarnation: self.case.starts,
        };
        let mut process = Process {
            shared: Arc::new(Shared::new(
                state,
                tuning,
                Standing::alone(),
                GroupHooks::default(),
            )),
            order: LocalOrder::new(GENESIS, origin, self.rng.u64(..)),
            queue: Vec::new(),
            write: None,
            is_busy: false,
            is_doomed: false,
        };
        (process.shared).begin_own_time(self.case.clocks.readings(self.now));
        let time_ms = self.time_ms(&process.shared);
        if is_new {
            let first = Write {
                proposals: Vec::new(),
                since: self.now,
                time_ms,
            };
            let begun = self.end_write(&mut process, first, &mut Vec::new());
            assert!(matches!(begun, Ok(Committed::Yes(_))), "the log is begun");
        }
        self.case.running = Some(process);
    }
}
