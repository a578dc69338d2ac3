//! Runs the items of one proposal.

use std::iter::once;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::{Feature, LogIndex};
use bailiwick_keyspace::{LOOK_AHEAD, Unreadable};

use super::error::EntryFault;
use super::pipeline::PipelineProgress;
use super::proxied::ReplyBudget;
use super::sink::{Ran, ReplySink};
use super::stopwatch::{RequestPlace, Stopwatch};
use crate::commands::{
    self, Command, CommandError, CommandRef, Counters, Flag, LOOK_STEPS, Outcome, ScriptInput,
    StepBudget, finds_keys_to_read,
};
use crate::state::entry::LoggedCall;
use crate::state::examine::usable_databases;
use crate::state::key_history::HistoryStep;
use crate::state::{Applier, ItemReader, LoggedItem, MAX_DATABASES, PipelineHead, refuse};

pub(super) const SKIPPED: CommandError = CommandError::text(
    "ERR the operator has skipped the log entry of this command, so it had no effect",
);

/// An entry while it is executed.
pub(super) struct Execution<'a> {
    pub(super) applier: Applier<'a>,
    pub(super) reader: ItemReader<'a>,
    pub(super) script: ScriptInput<'a>,
    /// Steps that scripts may take until the entry is suspended.
    pub(super) steps_left: Option<u64>,
    pub(super) takes_digests: bool,
    pub(super) is_skipped: bool,
    /// The last entry whose digest was found to be the leader's.
    pub(super) confirmed: Option<LogIndex>,
    pub(super) stopwatch: Option<Stopwatch<'a>>,
    /// The place of the next request.
    pub(super) place: RequestPlace,
    /// A head that was read ahead, and that no command has followed yet.
    pub(super) next_pipeline: Option<PipelineHead>,
    /// That of the current proposal, if it is proxied.
    pub(super) reply_budget: Option<ReplyBudget>,
    /// The requests of the current proposal that the leader has refused for their replies.
    pub(super) too_long: Vec<usize>,
}

/// Consecutive items that call one command in the same way.
struct RepeatedCalls {
    command: CommandRef,
    first: LoggedCall,
    count: usize,
    protocol: Option<Protocol>,
    /// The head that precedes them.
    pipeline: Option<PipelineHead>,
}

impl<'a> Execution<'a> {
    /// Runs the items of the current proposal from `first` on. Returns the item before which the
    /// entry has to be suspended, if any.
    pub(super) fn run_items<S: ReplySink>(
        &mut self,
        first: usize,
        sink: &mut S,
    ) -> Result<Option<usize>, EntryFault> {
        self.script.may_be_killed = S::IS_LOCAL;
        // Not the limit of this node, which may differ from that of others.
        self.script.memory_bytes = self.applier.progress.budget.script_bytes;
        for _ in 0..first {
            self.reader.next_item()?;
        }
        let (mut at, mut batch) = (first, Vec::new());
        loop {
            let other = self.read_commands(&mut batch)?;
            if batch.is_empty() && other.is_none() {
                (self.applier.progress.pipeline, self.next_pipeline) = Default::default();
                self.too_long.clear();
                sink.end_proposal(&self.applier.view());
                return Ok(None);
            }
            for calls in &batch {
                if let Some(head) = calls.pipeline {
                    self.begin_pipeline(head, sink);
                    at += 1;
                }
                if !self.commands(calls, sink) {
                    return Ok(Some(at));
                }
                at += calls.count;
                self.place.request += calls.count;
            }
            if let Some(item) = other {
                if let Some(head) = self.next_pipeline.take() {
                    self.begin_pipeline(head, sink);
                    at += 1;
                }
                self.other_item(&item, sink)?;
                self.reader.recycle(item);
                at += 1;
            }
        }
    }

    fn begin_pipeline(&mut self, head: PipelineHead, sink: &mut impl ReplySink) {
        let (level, authority) = (self.applier.head.level, &self.applier.state.authority);
        self.applier.progress.pipeline = PipelineProgress::begin(head, level, authority);
        if level.has(Feature::SCRIPT_READS) {
            sink.track(head.tracked);
        }
    }

    /// Decodes the next few commands, and fetches their keys into the cache together. Returns the
    /// item behind them if that is anything else.
    fn read_commands(
        &mut self,
        batch: &mut Vec<RepeatedCalls>,
    ) -> Result<Option<LoggedItem<'a>>, EntryFault> {
        self.reader.forget_args();
        batch.clear();
        let (mut total, mut other, mut has_scripts) = (0, None, false);
        while total < LOOK_AHEAD && other.is_none() {
            let (first, protocol) = match self.reader.next_item()? {
                Some(LoggedItem::Command(call, protocol)) if !self.is_skipped => (call, protocol),
                Some(LoggedItem::Pipeline(head)) if self.next_pipeline.is_none() => {
                    self.next_pipeline = Some(head);
                    continue;
                }
                None => break,
                item => {
                    other = item;
                    continue;
                }
            };
            self.applier.check_database(first.database)?;
            let args = self.reader.args(first);
            let command = look_up(args).ok_or_else(|| unknown(args))?;
            // Scripts and internal commands change their context, a subcommand has two names, and
            // effects and histories are recorded item by item.
            let is_single = command.runs_script()
                || command.has(Flag::Internal)
                || !command.parent.is_empty()
                || self.applier.counters.effects.is_on()
                || self.applier.history.is_some();
            let count = match is_single {
                true => 1,
                false => 1 + self.reader.read_repeats(first, LOOK_AHEAD - total - 1),
            };
            batch.push(RepeatedCalls {
                command,
                first,
                count,
                protocol,
                pipeline: self.next_pipeline.take(),
            });
            total += count;
            has_scripts |= command.runs_script();
        }
        if total > 1 {
            let (mut keys, mut len) = ([(0, &[][..]); LOOK_AHEAD], 0);
            for calls in &*batch {
                let index = calls.command.likely_key_index();
                for args in self.reader.repeated_args(calls.first, 0..calls.count) {
                    keys[len] = (calls.first.database, args.get(index).unwrap_or_default());
                    len += 1;
                }
            }
            self.applier
                .state
                .keyspace
                .prefetch(keys[..len].iter().copied());
            if has_scripts {
                self.prefetch_second_keys(batch);
            }
            let requests = batch
                .iter()
                .flat_map(|it| self.reader.repeated_args(it.first, 0..it.count));
            let RepeatedCalls { command, first, .. } = &batch[0];
            command.prefetch_elements(&self.applier.state.keyspace, first.database, requests);
        }
        Ok(other)
    }

    /// A script fetches its further keys when it begins, but has to wait for that.
    #[inline(never)]
    fn prefetch_second_keys(&self, batch: &[RepeatedCalls]) {
        let scripts = batch.iter().filter(|it| it.command.runs_script());
        let keys = scripts.filter_map(|script| {
            let args = self.reader.args(script.first);
            let index = script.command.keys.indexes(args).nth(1)?;
            Some((script.first.database, args.get(index)?))
        });
        self.applier.state.keyspace.prefetch(keys);
    }

    /// Runs single commands; false if the entry has to be suspended before them.
    #[inline(always)]
    fn commands<S: ReplySink>(&mut self, calls: &RepeatedCalls, sink: &mut S) -> bool {
        let (applier, script) = (&mut self.applier, &self.script);
        let (command, database) = (&*calls.command, calls.first.database);
        let (mut done, mut goes_on) = (0, true);
        let stopwatch = self.stopwatch.as_ref().filter(|_| !S::IS_LOCAL);
        while done < calls.count {
            sink.begin_request(&applier.view(), calls.protocol);
            sink.note_write(command.is_write());
            let mut budget = self.reply_budget.as_mut().filter(|_| {
                let mut args = self.reader.repeated_args(calls.first, done..done + 1);
                args.any(|args| ReplyBudget::covers(applier.head.level, calls.command, args))
            });
            if applier.progress.pipeline.is_halted()
                || budget.as_ref().is_some_and(|it| it.is_spent())
            {
                sink.commands(postpone);
                applier.progress.pipeline.advance(1, true);
                done += 1;
                continue;
            }
            // Repeats have as many arguments as the first call, and no large ones.
            let timed = stopwatch.and_then(|stopwatch| {
                let args = self
                    .reader
                    .repeated_args(calls.first, done..done + 1)
                    .next()?;
                Some((stopwatch, stopwatch.start(command, args)?, args))
            });
            let wanted = if timed.is_some() {
                1
            } else {
                calls.count - done
            };
            let (end, mut reply_bytes) = (done + sink.commands_at_once(wanted), 0);
            let mut all = self.reader.repeated_args(calls.first, done..end);
            let (before, mut is_served) = (done, true);
            applier.is_proxied = calls.protocol.is_some();
            // As outside a batch, reads count only where they are answered.
            let lookups = (!S::WANTS_READS
                && command.has(Flag::Internal)
                && commands::carries_batch(command, self.reader.args(calls.first)))
            .then(|| (applier.counters.hits.get(), applier.counters.misses.get()));
            sink.commands(|out| {
                let ran = if let Some(shortage) = applier.shortage_for(command) {
                    Ran::once(out, |out| refuse(shortage.error().clone(), out))
                } else if self.too_long.contains(&(self.place.request + done)) {
                    Ran::once(out, |out| refuse(CommandError::REPLY_TOO_LONG, out))
                } else if let Some(steps_left) = &mut self.steps_left
                    && command.runs_script()
                {
                    let call = (command, database, self.reader.args(calls.first));
                    let ran = Ran::once(out, |out| {
                        run_short_script(applier, call, script, steps_left, out)
                    });
                    goes_on = ran.outcome != Err(CommandError::StepBudget);
                    ran
                } else if !S::WANTS_READS && !command.is_write() {
                    // It is logged only because later requests depend on whether it is served.
                    let args = all.next().expect("there is a call");
                    let not_served = applier.state.not_served(command, args);
                    let refusal = not_served.map(|it| CommandError::NotServed(Box::new(it)));
                    Ran::once(out, |_| refusal.map_or(Ok(()), Err))
                } else {
                    applier.answer(command, database, all, script, out)
                };
                is_served = !matches!(ran.outcome, Err(CommandError::NotServed(_)));
                if let Some(budget) = &mut budget {
                    budget.spend(&ran, out);
                }
                done += ran.calls;
                reply_bytes = out.position().saturating_sub(ran.last_start);
                ran
            });
            applier.is_proxied = false;
            if let Some((hits, misses)) = lookups {
                applier.counters.hits.set(hits);
                applier.counters.misses.set(misses);
            }
            let halts = !is_served
                && (self.reader.repeated_args(calls.first, done - 1..done))
                    .all(|args| !finds_keys_to_read(command, args));
            let answered = if goes_on { done - before } else { 0 };
            applier.progress.pipeline.advance(answered, halts);
            if applier.history.is_some() {
                let args = self.reader.args(calls.first);
                applier.note_step(HistoryStep::Command(calls.command, args));
            }
            applier.serve();
            if let Some((stopwatch, began_ns, args)) = timed {
                let place = RequestPlace {
                    request: self.place.request + done - 1,
                    ..self.place
                };
                stopwatch.stop(began_ns, (calls.command, args), place, reply_bytes);
            }
        }
        goes_on
    }

    #[inline(never)]
    fn other_item(
        &mut self,
        item: &LoggedItem<'_>,
        sink: &mut impl ReplySink,
    ) -> Result<(), EntryFault> {
        let applier = &mut self.applier;
        match *item {
            // Only those of a skipped entry come here.
            LoggedItem::Command(_, protocol) => {
                sink.begin_request(&applier.view(), protocol);
                sink.commands(|out| Ran::once(out, |out| refuse(SKIPPED, out)));
            }
            LoggedItem::Transaction(ref transaction, protocol) => {
                sink.begin_request(&applier.view(), protocol);
                let is_served = self.transaction(transaction, protocol, sink)?;
                self.applier.progress.pipeline.advance(1, !is_served);
                self.place.request += 1;
            }
            LoggedItem::Expire(_) | LoggedItem::Evict(..) if self.is_skipped => {}
            LoggedItem::Expire(limit) => {
                sink.begin_request(&applier.view(), None);
                applier.expire(limit);
                applier.note_step(HistoryStep::Upkeep);
                applier.serve();
                sink.expired();
            }
            LoggedItem::Evict(database, key) => {
                self.applier.check_database(database)?;
                self.applier.evict(database, key);
                self.applier.note_step(HistoryStep::Upkeep);
                self.applier.serve();
            }
            LoggedItem::Moment => {}
            LoggedItem::Failed(place, error) => {
                let error = Unreadable(String::from_utf8_lossy(error).into());
                applier.counters.damage.expect(place, error);
            }
            LoggedItem::Offset(offset) => applier.state.keyspace.clock_offset = offset,
            LoggedItem::Reporter(node) => applier.counters.reporter.set(Some(node)),
            LoggedItem::Full(prefix, mark) => applier.state.keyspace.ledger.mark(prefix, mark),
            LoggedItem::RefuseGrowth(shortage) => applier.progress.shortage = Some(shortage),
            LoggedItem::Budget(budget) => {
                (applier.progress.budget, self.script.memory_bytes) = (budget, budget.script_bytes);
            }
            LoggedItem::TooLong(request) => self.too_long.push(request),
            LoggedItem::Author(number) => applier.counters.key_changes.set_author_number(number),
            LoggedItem::Users(names) => {
                if let Some(history) = &mut applier.history {
                    history.set_users(names);
                }
            }
            LoggedItem::Pipeline(head) => self.begin_pipeline(head, sink),
            LoggedItem::Genesis {
                databases,
                hash_seed,
                group,
            } => {
                if applier.state.keyspace.databases() > 0 || databases > MAX_DATABASES {
                    let what = "it starts the log again, or with too many databases";
                    return Err(EntryFault::Unfit(what));
                }
                applier.genesis(databases, hash_seed, group);
            }
            LoggedItem::Seal(ref next) => applier.seal(next.0, &next.1),
            LoggedItem::Digest(index, theirs) => match applier.state.digests.at(index) {
                Some(ours) if !crate::state::digest::agree(ours, theirs) => {
                    return Err(EntryFault::Diverged {
                        index,
                        ours,
                        theirs,
                    });
                }
                Some(_) => self.confirmed = Some(index),
                None => {}
            },
        }
        Ok(())
    }
}

impl Applier<'_> {
    #[inline]
    pub(super) fn check_database(&mut self, database: usize) -> Result<(), EntryFault> {
        match database < self.state.keyspace.databases() {
            true => Ok(()),
            false => self.add_database(database),
        }
    }

    /// A group that was unreachable while the number of databases was raised may get a request for a
    /// new one before it learns the number.
    #[cold]
    fn add_database(&mut self, database: usize) -> Result<(), EntryFault> {
        if database >= usable_databases(self.state.keyspace.databases(), self.head.level) {
            return Err(EntryFault::Unfit("it names a database that does not exist"));
        }
        self.state.keyspace.raise_databases(database + 1);
        Ok(())
    }
}

#[cold]
fn postpone(out: &mut Encoder<'_>) -> Ran {
    let error = CommandError::NotServed(Box::new(NotServed::Postponed));
    Ran::once(out, |out| refuse(error, out))
}

/// Looks up the command of a call. The entry may come from a peer, so it need not exist.
#[inline(always)]
pub(super) fn look_up(args: Args<'_>) -> Option<CommandRef> {
    (!args.is_empty()).then(|| commands::lookup_logged(args).ok())?
}

pub(super) fn unknown(args: Args<'_>) -> EntryFault {
    match args.get(0) {
        Some(name) => EntryFault::UnknownCommand(String::from_utf8_lossy(name).into_owned()),
        None => EntryFault::Unfit("it holds a command without a name"),
    }
}

/// Runs a script, and deducts its steps from `steps_left`. Fails with [`CommandError::StepBudget`]
/// if none are left, or if the script runs so long that an observer would be told of it; nothing has
/// happened then.
fn run_short_script(
    applier: &mut Applier<'_>,
    (command, database, args): (&Command, usize, Args<'_>),
    script: &ScriptInput<'_>,
    steps_left: &mut u64,
    out: &mut Encoder<'_>,
) -> Outcome {
    if *steps_left == 0 {
        return Err(CommandError::StepBudget);
    }
    let Counters {
        hits,
        misses,
        expired,
        expired_fields,
        changes,
        effects,
        damage,
        ..
    } = applier.counters;
    let counts = [
        hits,
        misses,
        expired,
        expired_fields,
        changes,
        &damage.writes,
    ]
    .map(|it| (it, it.get()));
    let (progress, mark) = (applier.progress, effects.mark());
    let budget = StepBudget::new(LOOK_STEPS);
    let outcome = applier
        .answer(command, database, once(args), &script.within(&budget), out)
        .outcome;
    *steps_left = steps_left.saturating_sub(budget.spent_steps());
    if outcome == Err(CommandError::StepBudget) {
        // The script has undone the rest itself.
        applier.progress = progress;
        effects.roll_back(mark);
        counts.iter().for_each(|(count, before)| count.set(*before));
    }
    outcome
}
