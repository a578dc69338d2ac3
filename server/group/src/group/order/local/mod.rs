//! The order of a node that runs alone: an entry is decided once it is in the node's log.
//!
//! [`LocalOrder`] does no I/O and reads no clock, so that the simulator can run it. `commit` and
//! `appending` drive it with the node's threads and its disk.
//!
//! **Short scripts.** Waking the group's thread costs more than a short script, but nobody knows
//! beforehand whether a script is short. So a connection's thread runs it with a budget of steps.
//! One that exceeds it is undone, and its entry, which is in the log by then, is *suspended*: the
//! group's thread applies the rest, beginning with that script.
//!
//! Invariants: an entry that reaches the log is applied, whether or not its clients still wait, and
//! they are answered after that. While an entry is suspended, nothing is logged, and nobody sees the
//! state (`state_lock`).

pub(crate) mod alone;
mod appending;
pub(crate) mod commit;
mod conversion;

use bailiwick_keyspace::Garbage;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{Level, LogIndex};
use bailiwick_state_machine::commands::{CommandError, Counters};
use bailiwick_state_machine::state::{
    Environment, ExecuteError, Executor, LocalClients, Origin, ReplySink, State,
};
use bytes::Bytes;
use parking_lot::RwLockWriteGuard;

use crate::group::write::build::{
    BuiltEntry, Draft, ENTRY_TARGET_BYTES, EntryBuilder, Genesis, Housekeeping,
};
use crate::group::write::encode::encode_items;
use crate::group::write::refusal::{Refusals, has_removal};
use crate::group::write::replies::{ClientReplies, answer_without_log};
use crate::group::{ROOT_GROUP, Shared};
use crate::proposal::Proposal;
use alone::ONLY_NODE;

/// The log of a node that runs alone.
pub trait LocalLog {
    /// Appends an entry, which is given in pieces. Meanwhile the log may take the proposals, and tell their clients that the
    /// outcome is unknown.
    fn append(
        &mut self,
        index: LogIndex,
        entry: &[Bytes],
        uses_reserve: bool,
        proposals: &mut Vec<Box<Proposal>>,
    ) -> Appended;
}

/// The outcome of an attempt to write an entry.
pub enum Appended {
    Yes,
    /// There may be room soon.
    Later,
    /// It is not in the log; this is the error for its clients.
    Refused(CommandError),
}

/// The outcome of a commit.
pub enum Committed {
    /// The proposals are answered. These values take too long to free on this thread.
    Yes(Vec<Garbage>),
    /// The entry has taken the proposals, and waits for [`LocalOrder::resume`].
    Suspended,
    /// Nothing was done, as room is being made on the disk.
    Later,
}

/// Turns proposals into entries, and has them logged and executed.
pub struct LocalOrder {
    builder: EntryBuilder,
    executor: Executor,
    /// The first item of the log, if that is new.
    genesis: Genesis,
    origin: Origin,
    /// Number of the last proposal of this incarnation; 0 before the first.
    pub(crate) sequence: u64,
    suspended: Option<Box<(PendingEntry, Vec<Box<Proposal>>)>>,
}

/// An entry that is in the log, and is being applied.
struct PendingEntry {
    index: LogIndex,
    built: BuiltEntry,
    counters: Counters,
    refusals: Refusals,
}

impl LocalOrder {
    /// `origin` is that of the first entry; `seed` starts the seeds of the entries.
    #[must_use]
    pub fn new(genesis: Genesis, origin: Origin, seed: u64) -> Self {
        Self {
            builder: EntryBuilder::new(seed),
            executor: Executor::default(),
            genesis,
            origin,
            sequence: 0,
            suspended: None,
        }
    }

    /// The number of this start of the node.
    pub fn incarnation(&self) -> u64 {
        self.origin.incarnation
    }

    /// Whether an entry waits for [`LocalOrder::resume`].
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.suspended.is_some()
    }

    /// The number of the first proposals that fit into one entry.
    #[must_use]
    pub fn fitting(proposals: &[Box<Proposal>]) -> usize {
        let mut bytes = 0;
        let fitting = proposals.iter().take_while(|proposal| {
            let fits = bytes < ENTRY_TARGET_BYTES;
            bytes += proposal.request.bytes();
            fits
        });
        fitting.count()
    }

    /// Logs and executes one entry for all of the proposals, at `now_ms` of the group's time.
    /// `suspends_after` is that of [`Environment`].
    ///
    /// # Errors
    /// The entry does not fit the state: the node must stop.
    pub fn commit(
        &mut self,
        shared: &Shared,
        now_ms: i64,
        proposals: &mut Vec<Box<Proposal>>,
        suspends_after: Option<u64>,
        log: &mut impl LocalLog,
    ) -> Result<Committed, ExecuteError> {
        assert!(!self.is_suspended(), "the last entry is not finished");
        shared.relieve_memory();
        let applied = shared.state.read().applied;
        shared.allow_failures_after(applied);
        let index = applied.next();
        let cluster_level = &shared.hooks.cluster_level;
        if index == LogIndex(1) {
            cluster_level.raise(Level::CURRENT);
        }
        let mut refusals = Refusals {
            above: Some(cluster_level.get()).filter(|it| it.is_outdated()),
            ..Refusals::default()
        };
        // If the entry is refused, a second one is tried with only its removals.
        while let Some(built) = self.build(shared, (index, now_ms), proposals, &mut refusals) {
            let uses_reserve = refusals.spares_removals;
            let mut appended = log.append(index, &built.pieces(), uses_reserve, proposals);
            if injected_bug::is_on(InjectedBug::RefusedEntryApplied) && !uses_reserve {
                appended = Appended::Yes;
            }
            match appended {
                Appended::Yes => {
                    let counters = shared.counters();
                    counters.damage.set_catching(shared.may_log_failures(index));
                    let entry = PendingEntry {
                        index,
                        built,
                        counters,
                        refusals,
                    };
                    let state = shared.state.write();
                    return self.execute(shared, state, entry, proposals, suspends_after);
                }
                Appended::Later => return Ok(Committed::Later),
                Appended::Refused(error) => refusals.writes = Some(error),
            }
            refusals.spares_removals = !uses_reserve && proposals.iter().any(|it| has_removal(it));
            if !refusals.spares_removals {
                break;
            }
        }
        answer_without_log(shared, ROOT_GROUP, now_ms, proposals, &refusals);
        Ok(Committed::Yes(Vec::new()))
    }

    /// Executes the rest of a suspended entry, and appends its proposals to `answered`.
    ///
    /// # Errors
    /// As for [`LocalOrder::commit`].
    pub fn resume(
        &mut self,
        shared: &Shared,
        answered: &mut Vec<Box<Proposal>>,
    ) -> Result<Committed, ExecuteError> {
        let (entry, mut proposals) = *self.suspended.take().expect("an entry is suspended");
        let committed = self.execute(
            shared,
            shared.state.take_over(),
            entry,
            &mut proposals,
            None,
        );
        answered.append(&mut proposals);
        committed
    }

    fn build(
        &mut self,
        shared: &Shared,
        (index, now_ms): (LogIndex, i64),
        proposals: &[Box<Proposal>],
        refusals: &mut Refusals,
    ) -> Option<BuiltEntry> {
        let asked = proposals.iter().map(|it| &it.request);
        let spliced_bytes: usize = asked.clone().map(|it| it.requests.shared_bytes()).sum();
        let request_bytes = spliced_bytes + asked.map(|it| it.buffer.len()).sum::<usize>();
        let (origin, floor) = (self.origin, self.sequence);
        let draft = Draft {
            entries_in_flight: 0,
            level: refusals.above.unwrap_or(Level::CURRENT),
            now_ms,
            own: (origin, floor + 1, floor),
            housekeeping: Housekeeping {
                genesis: (index == LogIndex(1)).then_some(self.genesis),
                clock_offset: shared.unlogged_offset(&shared.state.read()),
                ..Housekeeping::default()
            },
            request_bytes: refusals.writes.is_none().then_some(request_bytes),
            spliced_bytes,
        };
        let mut is_added = false;
        let entry = self.builder.build(shared, &draft, |entry, is_short| {
            if std::mem::replace(&mut is_added, true) {
                return false;
            }
            refusals.growth = is_short;
            if is_short {
                refusals.shortage = shared.shortage();
            }
            let mut writer = entry.proposal(origin, floor + 2, floor + 1);
            encode_items(&mut writer, proposals, refusals);
            match writer.items() {
                0 => writer.discard(),
                _ => writer.finish(),
            }
            true
        })?;
        self.sequence += 2;
        Some(entry)
    }

    fn execute(
        &mut self,
        shared: &Shared,
        mut state: RwLockWriteGuard<'_, State>,
        entry: PendingEntry,
        proposals: &mut Vec<Box<Proposal>>,
        suspends_after: Option<u64>,
    ) -> Result<Committed, ExecuteError> {
        let environment = Environment {
            suspends_after,
            takes_digests: false,
            ..shared.environment(&entry.counters)
        };
        // After a suspension, some have their replies.
        let done = match state.is_suspended() {
            true => proposals.iter().take_while(|it| it.is_answered()).count(),
            false => 0,
        };
        let mut clients = WaitingClients {
            sequence: self.sequence,
            proposals: &mut proposals[done..],
            entry: &entry,
            environment,
            are_served: false,
        };
        (self.executor).execute(
            &mut state,
            entry.index,
            entry.built.as_entry(),
            environment,
            &mut clients,
        )?;
        let are_served = clients.are_served;
        if state.is_suspended() {
            // Those that are answered wait too, since observers hear of an entry before any client.
            self.suspended = Some(Box::new((entry, std::mem::take(proposals))));
            shared.state.hand_over(state);
            return Ok(Committed::Suspended);
        }
        let replaced = shared.log_failures(entry.index, &entry.counters, || entry.built.joined());
        let moment_ms = shared.note_moment(&entry.built.bytes);
        if shared.taps.is_used() {
            let pieces = replaced.map_or_else(|| entry.built.pieces(), |it| vec![it].into());
            shared.taps.push(entry.index.0, moment_ms, &pieces);
        }
        self.origin.node = ONLY_NODE;
        let applied = shared.note_applied(ROOT_GROUP, &mut state, &entry.counters);
        let now_ms = state.time_ms;
        drop(state);
        if !are_served {
            // The entry has only housekeeping.
            answer_without_log(shared, ROOT_GROUP, now_ms, proposals, &entry.refusals);
        }
        Ok(Committed::Yes(applied.garbage))
    }
}

/// The clients of an entry.
struct WaitingClients<'a> {
    sequence: u64,
    proposals: &'a mut [Box<Proposal>],
    entry: &'a PendingEntry,
    environment: Environment<'a>,
    are_served: bool,
}

impl LocalClients for WaitingClients<'_> {
    fn sink_for(&mut self, _: Origin, sequence: u64) -> Option<impl ReplySink> {
        if sequence != self.sequence {
            return None;
        }
        self.are_served = true;
        let (entry, script) = (self.entry, self.environment.script);
        ClientReplies::new(self.proposals, &entry.refusals, &entry.counters, script)
    }
}
