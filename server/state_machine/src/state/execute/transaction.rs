//! Runs a transaction of a proposal.
//!
//! Its named keys are checked before it begins. A script or SORT may meet others that are not served.
//! From level 7 on, the whole transaction is then undone, and counts as not served.

use std::iter::once;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Encoder, Protocol};
use bailiwick_ids::Feature;
use smallvec::SmallVec;

use super::error::EntryFault;
use super::item::{Execution, SKIPPED, look_up, unknown};
use super::proxied::ReplyBudget;
use super::sink::ReplySink;
use crate::commands::{CommandError, CountersMark, Outcome, ScriptInput, finds_keys, limits};
use crate::state::entry::LoggedTransaction;
use crate::state::key_history::HistoryStep;
use crate::state::{Applier, LoggedStep, TransactionRefusal, Watched, as_step};

/// A transaction of up to this many commands is run without an allocation.
const USUAL_STEPS: usize = 8;

impl Execution<'_> {
    /// Returns false if the transaction was not served.
    pub(super) fn transaction<S: ReplySink>(
        &mut self,
        transaction: &LoggedTransaction<'_>,
        protocol: Option<Protocol>,
        sink: &mut S,
    ) -> Result<bool, EntryFault> {
        if self.is_skipped {
            sink.refuse_transaction(TransactionRefusal::Failed(SKIPPED));
            return Ok(true);
        }
        if self.applier.progress.pipeline.is_halted() {
            sink.refuse_transaction(TransactionRefusal::NotServed(NotServed::Postponed));
            return Ok(false);
        }
        for watched in &transaction.watched {
            self.applier.check_database(watched.database)?;
        }
        let (keys, len) = self.reader.peek_transactions();
        if len > 1 {
            (self.applier.state.keyspace).prefetch(keys[..len].iter().copied());
        }
        let mut commands = SmallVec::<_, USUAL_STEPS>::new();
        for step in &transaction.steps {
            if let LoggedStep::Command(call) = *step {
                self.applier.check_database(call.database)?;
                let args = self.reader.args(call);
                commands.push((look_up(args).ok_or_else(|| unknown(args))?, args));
            }
        }
        let applier = &mut self.applier;
        let level = applier.head.level;
        let is_covered = |(command, args): &(_, _)| ReplyBudget::covers(level, *command, *args);
        if self.reply_budget.is_some_and(ReplyBudget::is_spent) && commands.iter().any(is_covered) {
            sink.refuse_transaction(TransactionRefusal::NotServed(NotServed::Postponed));
            return Ok(false);
        }
        sink.note_write(commands.iter().any(|(it, _)| it.is_write()));
        applier.is_proxied = protocol.is_some();
        let shortage = commands.iter().find_map(|(it, _)| applier.shortage_for(it));
        applier.is_proxied = false;
        let all = commands.iter().map(|(command, args)| (&**command, *args));
        let room = all.clone().try_for_each(|(it, args)| {
            limits::check_room(&applier.state.keyspace, &applier.state.authority, it, args)
        });
        let refusal = (applier.read_watched(&transaction.watched))
            .map_err(|error| TransactionRefusal::Failed(error.aborting_exec()))
            .and_then(|()| applier.view().check_transaction(&transaction.watched, all));
        let is_too_long = self.too_long.contains(&self.place.request);
        let no_memory = (shortage.map(|it| it.error().clone()).or(room.err()))
            .or_else(|| is_too_long.then_some(CommandError::REPLY_TOO_LONG));
        let no_memory = no_memory.map(|it| TransactionRefusal::Failed(it.aborting_exec()));
        if let Some(refusal) = refusal.err().or(no_memory) {
            let is_served = !matches!(refusal, TransactionRefusal::NotServed(_));
            sink.refuse_transaction(refusal);
            if protocol.is_some() {
                // Released builds do so, which shows in the first entry of a level.
                applier.serve();
            }
            return Ok(is_served);
        }
        let (authority, is_atomic) = (
            &applier.state.authority,
            applier.progress.pipeline.is_atomic(),
        );
        let may_be_undone = !authority.serves_all()
            && applier.head.level.has(Feature::TRANSACTIONS_ACROSS_GROUPS)
            && (is_atomic || authority.transactions.has_locks())
            && commands.iter().any(|(it, args)| finds_keys(it, *args));
        let restores_scripts = may_be_undone
            && applier
                .head
                .level
                .has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS)
            && commands.iter().any(|(it, _)| it.changes_scripts());
        let scripts = restores_scripts.then(|| applier.state.scripts.clone());
        let before = may_be_undone.then(|| {
            applier.state.keyspace.begin_undo();
            (applier.progress.budget, CountersMark::new(applier.counters))
        });
        let script = &ScriptInput {
            is_step: may_be_undone,
            ..self.script
        };
        sink.begin_transaction(transaction.steps.len());
        let (mut commands, mut obstacle) = (commands.iter().copied(), None);
        let stopwatch = self.stopwatch.as_ref().filter(|_| !S::IS_LOCAL);
        for step in &transaction.steps {
            let call = match *step {
                LoggedStep::Command(call) => call,
                LoggedStep::Answered(reply) => {
                    sink.answered_step(reply);
                    continue;
                }
            };
            let (command, args) = commands.next().expect("each was looked up");
            let is_decisive = may_be_undone && finds_keys(&command, args);
            if !S::WANTS_READS && !command.is_write() && !is_decisive {
                continue;
            }
            let logged = script.logged_form(&command);
            let (runs, script) = logged
                .as_ref()
                .map_or((command, script), |it| (it.0, &it.1));
            let run = |out: &mut Encoder<'_>| {
                let began_ns = stopwatch.and_then(|it| it.start(&command, args));
                let ran = applier.answer(&runs, call.database, once(args), script, out);
                if let Some(budget) = &mut self.reply_budget
                    && is_covered(&(command, args))
                {
                    budget.spend(&ran, out);
                }
                if let Some((stopwatch, began_ns)) = stopwatch.zip(began_ns) {
                    let reply_bytes = out.position().saturating_sub(ran.last_start);
                    stopwatch.stop(began_ns, (command, args), self.place, reply_bytes);
                }
                if is_decisive
                    && let Err(CommandError::NotServed(not_served)) = &ran.outcome
                    && not_served.undoes_transaction(is_atomic)
                {
                    obstacle = Some((**not_served).clone());
                }
                ran.outcome
            };
            sink.step(|out| as_step(out, run));
            if obstacle.is_some() {
                break;
            }
        }
        if let Some((budget, mark)) = before {
            if let Some(not_served) = obstacle {
                applier.state.keyspace.roll_back();
                if let Some(scripts) = scripts {
                    applier.state.scripts = scripts;
                }
                applier.progress.budget = budget;
                mark.roll_back();
                sink.take_back_transaction();
                sink.refuse_transaction(TransactionRefusal::NotServed(not_served));
                return Ok(false);
            }
            applier.state.keyspace.keep_changes();
            mark.keep();
        }
        sink.end_transaction();
        applier.note_step(HistoryStep::Transaction);
        applier.serve();
        Ok(true)
    }
}

impl Applier<'_> {
    /// Reads the cold hashes whose expired fields are part of their watched state. All replicas must
    /// count the same.
    #[inline]
    fn read_watched(&self, watched: &[Watched]) -> Outcome {
        let (keyspace, now_ms) = (&self.state.keyspace, self.head.time_ms);
        for Watched { database, key, .. } in watched {
            if keyspace.may_have_expired_fields(*database, key, now_ms)
                && let Some(entry) = keyspace.entry(*database, key)
                && entry.is_partly_expired(now_ms)
            {
                self.counters.damage.check(|| entry.load())?;
                // If it cannot be read and the transaction cannot fail, this stops the node.
                let _value = entry.value();
            }
        }
        Ok(())
    }
}
