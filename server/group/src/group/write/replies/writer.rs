//! Writes the reply to the next item of a proposal, within its client's memory, and keeps the
//! statistics about it.

use std::time::Instant;

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::Encoder;
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{CommandError, CommandRef, Outcome, ScriptInput};
use bailiwick_state_machine::state::{Ran, ReadView, TransactionRefusal, as_step, replace_reply};

use super::DIFFERENT;
use crate::proposal::{
    Item, ProposalOutcome, ProposalRequest, Timing, Transaction, TransactionStep, Unserved,
};

pub(super) struct ReplyWriter<'a> {
    pub(super) asked: &'a ProposalRequest,
    pub(super) outcome: &'a mut ProposalOutcome,
    pub(super) timer: &'a mut CommandTimer,
}

impl<'a> ReplyWriter<'a> {
    #[inline(always)]
    pub(super) fn item(&self) -> &'a Item {
        &self.asked.items[self.outcome.answered]
    }

    /// Answers calls of one command. False if there is one that has to be run again: it is a read that has found no
    /// room, or a script that takes too long for this thread.
    #[inline(always)]
    pub(super) fn commands(
        &mut self,
        command: CommandRef,
        request: usize,
        run: impl FnOnce(&mut Encoder<'_>) -> Ran,
    ) -> bool {
        self.timer
            .start(command, Some(request), self.asked.times_each, self.outcome);
        let ProposalOutcome {
            replies,
            room,
            answered,
            ..
        } = &mut *self.outcome;
        let quota = room.quota(*answered >= self.asked.repeatable_from);
        let out = &mut Encoder::limited(replies, self.asked.protocol, &quota);
        let Ran {
            calls,
            last_start: start,
            outcome,
        } = run(out);
        *answered += calls - 1;
        if let Some((timing, _)) = &mut self.timer.running {
            timing.calls += calls as u64 - 1;
        }
        match outcome {
            Ok(()) => {}
            Err(CommandError::StepBudget) => {
                out.rewind(start);
                self.timer.undo();
                return false;
            }
            Err(error) if quota.may_wait() && error == CommandError::REPLY_TOO_LONG => {
                room.missing.set(out.last_cut_bytes());
                out.rewind(start);
                return false;
            }
            Err(CommandError::NotServed(not_served)) => {
                if *not_served == NotServed::Postponed {
                    self.timer.undo();
                }
                self.note_not_served(start, *not_served);
            }
            Err(error) => self.outcome.failures.push((command, error)),
        }
        self.end_item();
        true
    }

    pub(super) fn refuse_transaction(&mut self, refusal: TransactionRefusal) {
        let start = self.outcome.replies.len();
        self.item().confirm(&mut self.outcome.replies);
        refusal.write(&mut Encoder::new(
            &mut self.outcome.replies,
            self.asked.protocol,
        ));
        if let TransactionRefusal::NotServed(not_served) = refusal {
            self.note_not_served(start, not_served);
        }
        self.outcome.is_discarded = true;
        self.end_item();
    }

    /// Answers a transaction that only reads.
    pub(super) fn read_transaction(
        &mut self,
        transaction: &Transaction,
        view: &ReadView<'_>,
        script: &ScriptInput<'_>,
    ) {
        let commands: Vec<_> = transaction.commands().collect();
        let all = commands
            .iter()
            .map(|(command, _, args)| (&**command, *args));
        if let Err(refusal) = view.check_transaction(&transaction.watched, all) {
            return self.refuse_transaction(refusal);
        }
        let is_atomic = self.asked.keeps_order && self.asked.is_atomic;
        let script = &ScriptInput {
            is_step: view.state.level.has(Feature::TRANSACTIONS_ACROSS_GROUPS),
            ..*script
        };
        let (begun, mut obstacle) = (self.position(), None);
        let mut step = self.begin_transaction();
        for (command, database, args) in commands {
            let run = |out: &mut Encoder<'_>| {
                let outcome = view.answer(&command, database, args, script, out);
                if let Err(CommandError::NotServed(not_served)) = &outcome
                    && script.is_step
                    && not_served.undoes_transaction(is_atomic)
                {
                    obstacle = Some((**not_served).clone());
                }
                outcome
            };
            step = self.step(step, |out| as_step(out, run));
            if let Some(not_served) = obstacle.take() {
                self.rewind(begun);
                return self.refuse_transaction(TransactionRefusal::NotServed(not_served));
            }
        }
        self.end_item();
    }

    /// The size of the replies, and the number of failures.
    pub(super) fn position(&self) -> (usize, usize) {
        (self.outcome.replies.len(), self.outcome.failures.len())
    }

    /// Takes back what was written since that [position](ReplyWriter::position).
    pub(super) fn rewind(&mut self, (replies, failures): (usize, usize)) {
        self.outcome.replies.truncate(replies);
        self.outcome.failures.truncate(failures);
    }

    /// Begins the reply of a transaction, and returns the step of its first command.
    pub(super) fn begin_transaction(&mut self) -> usize {
        let len = self.steps().len();
        self.item().confirm(&mut self.outcome.replies);
        Encoder::new(&mut self.outcome.replies, self.asked.protocol).array(len);
        self.add_answered(0)
    }

    /// Answers the command at this step of a transaction, and returns the step of the next one.
    pub(super) fn step(
        &mut self,
        step: usize,
        run: impl FnOnce(&mut Encoder<'_>) -> Outcome,
    ) -> usize {
        let TransactionStep::Command { command, .. } = self.steps()[step] else {
            unreachable!("{DIFFERENT}");
        };
        self.timer
            .start(command, None, self.asked.times_each, self.outcome);
        if let Err(error) = self.limited(run) {
            self.outcome.failures.push((command, error));
        }
        self.add_answered(step + 1)
    }

    #[inline(always)]
    pub(super) fn end_item(&mut self) {
        self.outcome.answered += 1;
        self.outcome.room.begin_reply(self.outcome.replies.len());
        if self.asked.wants_ends {
            self.outcome.ends.push(self.outcome.replies.len());
        }
    }

    fn steps(&self) -> &'a [TransactionStep] {
        match self.item() {
            Item::Transaction(transaction) => &transaction.steps,
            _ => unreachable!("{DIFFERENT}"),
        }
    }

    /// Adds the replies that the connection has made itself, from this step on to the next command.
    fn add_answered(&mut self, mut step: usize) -> usize {
        while let Some(TransactionStep::Answered(reply)) = self.steps().get(step) {
            self.limited(|out| {
                let start = out.position();
                out.raw(reply);
                if out.is_cut() {
                    replace_reply(out, start, &CommandError::REPLY_DROPPED);
                }
            });
            step += 1;
        }
        step
    }

    /// Calls `write` with an encoder for replies that cannot be made again.
    fn limited<R>(&mut self, write: impl FnOnce(&mut Encoder<'_>) -> R) -> R {
        let quota = self.outcome.room.quota(false);
        write(&mut Encoder::limited(
            &mut self.outcome.replies,
            self.asked.protocol,
            &quota,
        ))
    }

    /// Records that the reply from `start` on stands for an item that another group has to run.
    fn note_not_served(&mut self, start: usize, not_served: NotServed) {
        self.outcome.unserved.push(Unserved {
            item: self.outcome.answered,
            reply: start..self.outcome.replies.len(),
            not_served,
        });
    }
}

/// Times runs of the same command together: a clock reading costs as much as a small command.
#[derive(Default)]
pub(super) struct CommandTimer {
    running: Option<(Timing, Instant)>,
    /// The last reading of the clock, unless something untimed has run since.
    pub(super) clock: Option<Instant>,
}

impl CommandTimer {
    #[inline(always)]
    fn start(
        &mut self,
        command: CommandRef,
        request: Option<usize>,
        is_apart: bool,
        outcome: &mut ProposalOutcome,
    ) {
        if let Some((timing, _)) = &mut self.running
            && timing.command.id() == command.id()
            && timing.request.is_some() == request.is_some()
            && !is_apart
        {
            timing.calls += 1;
            return;
        }
        self.stop(outcome);
        let timing = Timing {
            command,
            calls: 1,
            nanos: 0,
            request,
        };
        let since = self.clock.take().unwrap_or_else(Instant::now);
        self.running = Some((timing, since));
    }

    /// Takes back the last call.
    fn undo(&mut self) {
        self.running.take_if(|(timing, _)| {
            timing.calls -= 1;
            timing.calls == 0
        });
    }

    pub(super) fn stop(&mut self, outcome: &mut ProposalOutcome) {
        if let Some((mut timing, since)) = self.running.take() {
            let now = *self.clock.insert(Instant::now());
            timing.nanos = (now - since).as_nanos() as u64;
            outcome.timings.push(timing);
        }
    }
}
