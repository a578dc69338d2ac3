//! Runs the items of one proposal.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_keyspace::LOOK_AHEAD;
use bailiwick_replication::LogIndex;

use super::error::EntryFault;
use super::sink::ReplySink;
use crate::commands::{
    self, Command, CommandError, CommandRef, Counters, LOOK_STEPS, Outcome, ScriptInput, StepBudget,
};
use crate::state::entry::{LoggedCall, LoggedTransaction};
use crate::state::{
    Applier, ItemReader, LoggedItem, LoggedStep, MAX_DATABASES, TransactionRefusal, as_step, refuse,
};

const SKIPPED: CommandError = CommandError::text(
    "ERR the operator has skipped the log entry of this command, so it had no effect",
);

/// An entry while it is executed.
pub(super) struct Execution<'a> {
    pub(super) applier: Applier<'a>,
    pub(super) reader: ItemReader<'a>,
    pub(super) script: ScriptInput<'a>,
    /// Steps that scripts may take until the entry is suspended.
    pub(super) steps_left: Option<u64>,
    pub(super) is_skipped: bool,
    /// The last entry whose digest was found to be the leader's.
    pub(super) confirmed: Option<LogIndex>,
}

impl Execution<'_> {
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
        let (mut at, mut batch) = (first, Vec::with_capacity(LOOK_AHEAD));
        loop {
            // Several items are decoded at once, so that their keys are fetched together.
            self.reader.forget_args();
            while batch.len() < LOOK_AHEAD
                && let Some(item) = self.reader.next_item()?
            {
                let command = match item {
                    LoggedItem::Command(call, _) => look_up(self.reader.args(call)),
                    _ => None,
                };
                batch.push((item, command));
            }
            if batch.is_empty() {
                sink.end_proposal(&self.applier.view());
                return Ok(None);
            }
            if batch.len() > 1 {
                let keys = batch.iter().filter_map(|entry| match *entry {
                    (LoggedItem::Command(call, _), Some(command)) => {
                        let key = self.reader.args(call).get(command.likely_key_index())?;
                        Some((call.database, key))
                    }
                    _ => None,
                });
                self.applier.state.keyspace.prefetch(keys);
            }
            for entry in &batch {
                match *entry {
                    (LoggedItem::Command(call, protocol), Some(command)) if !self.is_skipped => {
                        self.check_database(call.database)?;
                        if !self.command(command, call, protocol, sink) {
                            return Ok(Some(at));
                        }
                    }
                    _ => self.other_item(&entry.0, sink)?,
                }
                at += 1;
            }
            batch.clear();
        }
    }

    /// Runs a single command; false if the entry has to be suspended before it.
    #[inline(always)]
    fn command(
        &mut self,
        command: CommandRef,
        call: LoggedCall,
        protocol: Option<Protocol>,
        sink: &mut impl ReplySink,
    ) -> bool {
        let (applier, script, args) = (&mut self.applier, &self.script, self.reader.args(call));
        sink.begin_request(&applier.view(), protocol);
        applier.is_proxied = protocol.is_some();
        let mut goes_on = true;
        if applier.lacks_memory_for(&command) {
            sink.command(|out| refuse(CommandError::OUT_OF_MEMORY, out));
        } else if let Some(steps_left) = &mut self.steps_left
            && command.runs_script()
        {
            sink.command(|out| {
                let call = (&*command, call.database, args);
                let outcome = run_short_script(applier, call, script, steps_left, out);
                goes_on = outcome != Err(CommandError::StepBudget);
                outcome
            });
        } else {
            sink.command(|out| applier.answer(&command, call.database, args, script, out));
        }
        applier.is_proxied = false;
        applier.serve();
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
            LoggedItem::Command(_, protocol) if self.is_skipped => {
                sink.begin_request(&applier.view(), protocol);
                sink.command(|out| refuse(SKIPPED, out));
            }
            LoggedItem::Command(call, _) => return Err(unknown(self.reader.args(call))),
            LoggedItem::Transaction(ref transaction, protocol) => {
                sink.begin_request(&applier.view(), protocol);
                self.transaction(transaction, protocol, sink)?;
            }
            LoggedItem::Expire(_) | LoggedItem::Evict(..) if self.is_skipped => {}
            LoggedItem::Expire(limit) => {
                sink.begin_request(&applier.view(), None);
                applier.expire(limit);
                applier.serve();
                sink.expired();
            }
            LoggedItem::Evict(database, key) => {
                self.check_database(database)?;
                self.applier.evict(database, key);
                self.applier.serve();
            }
            LoggedItem::RefuseGrowth => applier.progress.refuses_growth = true,
            LoggedItem::Budget(budget) => {
                (applier.progress.budget, self.script.memory_bytes) = (budget, budget.script_bytes);
            }
            LoggedItem::Author(number) => applier.counters.key_changes.set_author_number(number),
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
                Some(ours) if ours != theirs => {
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

    fn transaction<S: ReplySink>(
        &mut self,
        transaction: &LoggedTransaction<'_>,
        protocol: Option<Protocol>,
        sink: &mut S,
    ) -> Result<(), EntryFault> {
        if self.is_skipped {
            sink.refuse_transaction(TransactionRefusal::Failed(SKIPPED));
            return Ok(());
        }
        for watched in &transaction.watched {
            self.check_database(watched.database)?;
        }
        let mut commands = Vec::with_capacity(transaction.steps.len());
        for step in &transaction.steps {
            if let LoggedStep::Command(call) = *step {
                self.check_database(call.database)?;
                let args = self.reader.args(call);
                commands.push((look_up(args).ok_or_else(|| unknown(args))?, args));
            }
        }
        let (applier, script) = (&mut self.applier, &self.script);
        applier.is_proxied = protocol.is_some();
        let lacks_memory = commands.iter().any(|(it, _)| applier.lacks_memory_for(it));
        applier.is_proxied = false;
        let all = commands.iter().map(|(command, args)| (&**command, *args));
        let refusal = applier.view().check_transaction(&transaction.watched, all);
        let no_memory = || TransactionRefusal::Failed(CommandError::OUT_OF_MEMORY.aborting_exec());
        if let Some(refusal) = refusal.err().or_else(|| lacks_memory.then(no_memory)) {
            sink.refuse_transaction(refusal);
            if protocol.is_some() {
                // Released builds do so, which shows in the first entry of a level.
                applier.serve();
            }
            return Ok(());
        }
        sink.begin_transaction(transaction.steps.len());
        let mut commands = commands.into_iter();
        for step in &transaction.steps {
            match *step {
                LoggedStep::Answered(reply) => sink.answered_step(reply),
                LoggedStep::Command(call) => {
                    let (command, args) = commands.next().expect("each was looked up");
                    if S::WANTS_READS || command.is_write() {
                        let run = |out: &mut Encoder<'_>| {
                            applier.answer(&command, call.database, args, script, out)
                        };
                        sink.step(|out| as_step(out, run));
                    }
                }
            }
        }
        sink.end_transaction();
        applier.serve();
        Ok(())
    }

    #[inline]
    fn check_database(&self, database: usize) -> Result<(), EntryFault> {
        match database < self.applier.state.keyspace.databases() {
            true => Ok(()),
            false => Err(EntryFault::Unfit("it names a database that does not exist")),
        }
    }
}

/// Looks up the command of a call. The entry may come from a peer, so it need not exist.
#[inline(always)]
fn look_up(args: Args<'_>) -> Option<CommandRef> {
    (!args.is_empty()).then(|| commands::lookup_logged(args).ok())?
}

fn unknown(args: Args<'_>) -> EntryFault {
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
        ..
    } = applier.counters;
    let counts = [hits, misses, expired, expired_fields, changes].map(|it| (it, it.get()));
    let (progress, mark) = (applier.progress, effects.mark());
    let budget = StepBudget::new(LOOK_STEPS);
    let outcome = applier.answer(command, database, args, &script.within(&budget), out);
    *steps_left = steps_left.saturating_sub(budget.spent_steps());
    if outcome == Err(CommandError::StepBudget) {
        // The script has undone the rest itself.
        applier.progress = progress;
        effects.roll_back(mark);
        counts.iter().for_each(|(count, before)| count.set(*before));
    }
    outcome
}
