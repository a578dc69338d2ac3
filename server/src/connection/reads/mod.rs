//! Reads that run at once, on the connection's own thread.
//!
//! [`Reads`] is the state that a run of them shares: the read lock of one group's state, taken for
//! the first and released after the last; one time at which keys expire; and one set of counters.
//! The clock is read when the command changes rather than for each request, except for commands
//! that can be slow.
//!
//! Three kinds are left to the group: reads for which another replica may have newer data, those of
//! keys that the group does not serve, and those of keys that have expired since the last entry.

mod alternating;
mod barrier;
mod mget;
pub(super) mod near;
mod replicas;
mod scattered;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_frame::{Args, Encoder, Requests};
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::group::{Group, Observer, StateGuard};
use bailiwick_group::proposal::{ProposalRequest, Target};
use bailiwick_keyspace::{AccessClock, LOOK_AHEAD};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{
    Command, CommandError, CommandRef, Counters, Flag, Handler, Noop, Outcome, QUICK_STEPS,
    ReadContext, ReadHandler, ScriptInput, StepBudget, answer_read, is_worth_trying, trial_of,
};
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::upstream::FollowMode;

use super::FLUSH_BYTES;
use crate::clients::Client;
use crate::session::Session;
use crate::worker::Worker;
use near::groups_ahead;

/// A run of reads of one group, under one lock, one clock reading, and one set of counters.
pub(crate) struct Reads<'a> {
    worker: &'a Worker,
    group_replicas: &'a BTreeMap<GroupId, Arc<Group>>,
    touch: bool,
    /// True if the client accepts this node's state even if it is out of date.
    may_be_stale: bool,
    /// Groups for which it does not.
    ahead: BTreeSet<Target>,
    /// True if even a fast command can be slow enough to be recorded, so each is timed separately.
    watches_fast: bool,
    /// Time of the last command that was timed by itself.
    pub(crate) last_nanos: u64,
    /// Number of requests whose keys have been prefetched into the cache.
    prefetched: usize,
    view: Option<View<'a>>,
}

struct View<'a> {
    group: &'a Group,
    state: StateGuard<'a>,
    clock: AccessClock,
    now_ms: i64,
    /// False if writes may be refused, which includes those that would change nothing.
    takes_writes: bool,
    /// True if keys have to be checked with [`State::fresh_expiry`].
    checks_expiry: bool,
    counters: Counters,
    timer: Timer,
}

/// Times consecutive calls of one command together.
struct Timer {
    /// The command being timed, its number of calls so far, and when the first began.
    timed: Option<(CommandRef, u64, u64)>,
    /// Last clock reading.
    now_ns: u64,
}

impl<'a> Reads<'a> {
    /// Starts without a lock. Without a session, it reads the latest state.
    pub(crate) fn new(
        worker: &'a Worker,
        group_replicas: &'a BTreeMap<GroupId, Arc<Group>>,
        session: Option<&Session>,
    ) -> Self {
        let ahead = session.and_then(|it| groups_ahead(&worker.node.core, it));
        Self {
            worker,
            group_replicas,
            touch: session.is_none_or(|it| !it.no_touch),
            may_be_stale: ahead.is_some(),
            ahead: ahead.unwrap_or_default(),
            watches_fast: session.is_some() && worker.node.profiler.times_all(),
            last_nanos: 0,
            prefetched: 0,
            view: None,
        }
    }

    /// Whether each command has to be timed by itself.
    pub(crate) fn watches_fast(&self) -> bool {
        self.watches_fast
    }

    /// Looks again whether it has, and what the client accepts, after a command that may have changed
    /// these.
    pub(crate) fn renew(&mut self, session: &Session) {
        let ahead = groups_ahead(&self.worker.node.core, session);
        (self.may_be_stale, self.ahead) = (ahead.is_some(), ahead.unwrap_or_default());
        self.watches_fast = self.worker.node.profiler.times_all();
    }

    /// Returns the function that runs a request at once, without the log: for a read, or for a
    /// write that would change nothing. `None` if the group has to be asked.
    #[inline]
    pub(crate) fn handler(
        &mut self,
        id: GroupId,
        (database, command, args): (usize, CommandRef, Args<'_>),
    ) -> Option<ReadHandler> {
        match command.handler {
            Handler::Read(handler) => self
                .may_run(id, database, &command, args)
                .then_some(handler),
            Handler::Write(_) if command.runs_script() => {
                let is_tried = !self.may_be_stale
                    && is_worth_trying(args)
                    && trial_of(&command, false).is_some()
                    && self.may_run(id, database, &command, args);
                let view = self.view.as_ref().filter(|_| is_tried)?;
                trial_of(&command, view.group.tuning().max_memory_bytes > 0)
            }
            Handler::Write(_) if !self.may_be_stale => {
                let noop = command.noop(args)?;
                let runs = self.may_run(id, database, &command, args);
                let view = self.view.as_ref().filter(|it| runs && it.takes_writes)?;
                let context = ReadContext {
                    touch: self.touch,
                    ..(view.state).read_context(database, view.now_ms, &view.clock, &view.counters)
                };
                noop_handler(&context, noop, args)
            }
            _ => None,
        }
    }

    /// Whether a read may run at once; locks the group's state if necessary. If not, the group has
    /// to be asked, because this state may be out of date or the group does not serve the keys.
    #[inline]
    fn may_run(
        &mut self,
        id: GroupId,
        database: usize,
        command: &CommandRef,
        args: Args<'_>,
    ) -> bool {
        if self.group_replicas.is_empty() {
            // Nothing is loaded yet; [`Reads::run`] returns that error.
            return true;
        }
        if self.view.as_ref().is_some_and(|view| view.group.id() != id) {
            self.finish();
        }
        if self.view.is_none() {
            let Some(group) = self.group_replicas.get(&id) else {
                return false;
            };
            let state = group.readable(self.may_be_stale && !self.ahead.contains(&id.into()));
            if let Some(state) = state {
                self.lock(group, state);
            }
        }
        let view = self.view.as_ref();
        view.is_some_and(|view| view.may_answer(command, database, args))
    }

    #[inline]
    fn lock(&mut self, group: &'a Group, state: StateGuard<'a>) {
        let view = self.view.insert(View::new(group, state, self.may_be_stale));
        if self.worker.node.notifications.wants_misses() {
            view.counters.key_changes.switch_on();
        }
    }

    /// Prefetches the keys of the request at `at` and of those behind it into the cache.
    #[inline]
    pub(crate) fn prefetch(
        &mut self,
        kind: (usize, CommandRef),
        request: &ProposalRequest,
        at: usize,
    ) {
        if at >= self.prefetched
            && at + 1 < request.requests.len()
            && let Some(view) = &self.view
        {
            self.prefetched = prefetch(&view.state, kind, (&request.requests, &request.buffer), at);
        }
    }

    /// Runs a request with the function from [`Reads::handler`], and writes its reply.
    ///
    /// `None` for a script that would take too long or has to be logged, and for a request that
    /// found nothing and would wait: these have not run.
    ///
    /// # Errors
    /// The error to send to the client in place of what was written.
    #[inline]
    pub(crate) fn run(
        &mut self,
        (command, handler): (CommandRef, ReadHandler),
        database: usize,
        args: Args<'_>,
        session: Option<&Session>,
        encoder: &mut Encoder<'_>,
    ) -> Option<Outcome> {
        let touch = self.touch;
        let Some(view) = self.view.as_mut() else {
            return Some(Err(CommandError::Loading));
        };
        view.timer.time(command, self.worker);
        let context = ReadContext {
            touch,
            may_wait: true,
            ..(view.state).read_context(database, view.now_ms, &view.clock, &view.counters)
        };
        let outcome = match command.runs_script() {
            false => answer_read(&context, &command, handler, args, encoder),
            true => {
                let calls = &view.counters.calls;
                calls.prepare(self.worker.node.core.group_replicas.wants_calls());
                calls.begin(session.map_or(0, Session::caching_client));
                let budget = StepBudget::new(QUICK_STEPS);
                let script = &ScriptInput::NONE.within(&budget);
                let outcome = handler(&ReadContext { script, ..context }, args, encoder);
                calls.end();
                outcome
            }
        };
        if belongs_elsewhere(&outcome) {
            // It is counted where it will run. Neither kind is fast, so nothing else was timed.
            view.timer.timed = None;
            return None;
        }
        if self.watches_fast || !command.has(Flag::Fast) {
            self.finish_timed(session.map(|it| (args, &*it.client)));
        }
        Some(outcome)
    }

    /// Runs fast reads, and fast writes that change nothing, from the request at `next` on, under
    /// the lock that is held already, as long as `admit` returns their commands. Errors are passed
    /// to `fail`, which writes them; `count` gets each request with the size of its reply.
    /// Returns the index of the first request that has not run, and the last command that has.
    #[inline(always)]
    pub(crate) fn run_fast(
        &mut self,
        (database, request, mut next): (usize, &ProposalRequest, usize),
        encoder: &mut Encoder<'_>,
        admit: impl Fn(GroupId, Args<'_>) -> Option<CommandRef>,
        fail: impl Fn(CommandRef, &CommandError, &mut Vec<u8>),
        mut count: impl FnMut(CommandRef, Args<'_>, usize),
    ) -> (usize, Option<CommandRef>) {
        let (requests, buffer, mut last) = (&request.requests, &*request.buffer, None);
        let Some(view) = self.view.as_mut().filter(|_| !self.watches_fast) else {
            return (next, last);
        };
        let (state, group) = (&*view.state, view.group.id());
        let context = ReadContext {
            touch: self.touch,
            ..state.read_context(database, view.now_ms, &view.clock, &view.counters)
        };
        while next < requests.len() && encoder.position() < FLUSH_BYTES {
            let args = requests.args(next, buffer);
            let Some(command) = admit(group, args).filter(|it| it.has(Flag::Fast)) else {
                break;
            };
            if !view.may_answer(&command, database, args) {
                break;
            }
            if next >= self.prefetched {
                self.prefetched = prefetch(state, (database, command), (requests, buffer), next);
            }
            let handler = match command.handler {
                Handler::Read(handler) => handler,
                _ if self.may_be_stale || !view.takes_writes => break,
                _ => match try_noop(&context, &command, args) {
                    Some(handler) => handler,
                    None => break,
                },
            };
            view.timer.time(command, self.worker);
            let before = encoder.position();
            let outcome = answer_read(&context, &command, handler, args, encoder);
            if encoder.is_cut() {
                // The general way waits for room.
                encoder.rewind(before);
                break;
            }
            if let Err(error) = &outcome {
                encoder.buffer().truncate(before);
                fail(command, error, encoder.buffer());
            }
            count(command, args, encoder.position() - before);
            (next, last) = (next + 1, Some(command));
        }
        (next, last)
    }

    /// Releases the lock and records the counters.
    #[inline]
    pub(crate) fn finish(&mut self) {
        if self.view.is_some() {
            self.finish_timed(None);
            self.let_go();
        }
    }

    fn let_go(&mut self) {
        if let Some(view) = self.view.take() {
            // This must happen before the state is released, since keys may change after that.
            if let Some(called) = view.counters.calls.take() {
                let notifications = &self.worker.node.notifications;
                notifications.called(view.group.id(), &called);
            }
            drop(view.state);
            view.group.totals().add(&view.counters);
            if view.counters.key_changes.is_on() {
                self.worker
                    .node
                    .notifications
                    .missed(&view.counters.key_changes.take());
            }
        }
    }

    /// Records the time of the timed command. `request` has its arguments and its client.
    fn finish_timed(&mut self, request: Option<(Args<'_>, &Client)>) {
        let Some(view) = &mut self.view else {
            return;
        };
        let Some((command, calls, nanos)) = view.timer.stop(self.worker) else {
            return;
        };
        if let Some((args, client)) = request {
            self.last_nanos = nanos / calls;
            self.worker
                .node
                .note_duration(command, args, nanos / calls, Some(client));
        }
    }
}

/// Prefetches what the next requests need, if they are like the one at `at`. Returns where they end.
#[inline(never)]
fn prefetch(
    state: &State,
    (database, command): (usize, CommandRef),
    (requests, buffer): (&Requests, &[u8]),
    at: usize,
) -> usize {
    let end = (at + LOOK_AHEAD).min(requests.len());
    let args = (at..end).map(|ahead| requests.args(ahead, buffer));
    let position = command.likely_key_index();
    let keys = args
        .clone()
        .filter_map(|args| Some((database, args.get(position)?)));
    state.keyspace.prefetch(keys);
    if end > at + 1 {
        command.prefetch_elements(&state.keyspace, database, args);
    }
    end
}

/// [`noop_handler`] for any write. Out of line, so that the loop over reads stays small.
#[inline(never)]
fn try_noop(context: &ReadContext<'_>, command: &Command, args: Args<'_>) -> Option<ReadHandler> {
    noop_handler(context, command.noop(args)?, args)
}

/// Returns the function that replies to a write, if that would change nothing. It counts as an
/// access to the key then.
#[inline]
fn noop_handler(context: &ReadContext<'_>, noop: Noop, args: Args<'_>) -> Option<ReadHandler> {
    let entry = context.keyspace.entry(context.database, args.arg(1));
    // An expired key is removed through the log.
    if entry.is_some_and(|entry| entry.is_expired(context.now_ms)) || !(noop.when)(entry, args) {
        return None;
    }
    if let Some(entry) = entry.filter(|_| context.touch) {
        context.count_access(entry);
    }
    Some(noop.reply.handler())
}

/// Whether nothing was done and the group has to be asked: the client may wait, or a script has
/// come to a key of another group, has to be logged, or takes too long.
fn belongs_elsewhere(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Err(CommandError::Blocks(_)
            | CommandError::NotServed(_)
            | CommandError::Logged
            | CommandError::StepBudget)
    )
}

impl<'a> View<'a> {
    fn new(group: &'a Group, state: StateGuard<'a>, may_be_stale: bool) -> Self {
        let now_ns = boot_ns();
        let now_ms = group.time_ms_at(&state, now_ns);
        let tuning = group.tuning();
        let is_full = group.memory_bytes() > group.allowance(&tuning).ceiling_bytes;
        Self {
            clock: AccessClock::new(tuning.access, now_ms, fastrand::u64(..)),
            takes_writes: !is_full && state.upstream.mode != FollowMode::ReadOnly,
            checks_expiry: !may_be_stale && state.fresh_expiry(now_ms).may_exist(),
            group,
            state,
            now_ms,
            counters: Counters::default(),
            timer: Timer::since(now_ns),
        }
    }

    #[inline(always)]
    fn may_answer(&self, command: &Command, database: usize, args: Args<'_>) -> bool {
        self.state.not_served(command, args).is_none()
            && !(self.checks_expiry
                && self
                    .state
                    .fresh_expiry(self.now_ms)
                    .affects(command, database, args))
    }
}

impl Timer {
    fn since(now_ns: u64) -> Self {
        let timed = None;
        Self { timed, now_ns }
    }

    #[inline]
    fn time(&mut self, command: CommandRef, worker: &Worker) {
        match &mut self.timed {
            Some((timed, calls, _)) if timed.id() == command.id() => *calls += 1,
            _ => {
                self.stop(worker);
                self.timed = Some((command, 1, self.now_ns));
            }
        }
    }

    fn stop(&mut self, worker: &Worker) -> Option<(CommandRef, u64, u64)> {
        let (command, calls, since_ns) = self.timed.take()?;
        self.now_ns = boot_ns();
        let nanos = self.now_ns - since_ns;
        // The client's own command is counted in place of its parts.
        if !command.has(Flag::Internal) {
            worker.stats.ran(command.id(), calls, nanos);
        }
        Some((command, calls, nanos))
    }
}
