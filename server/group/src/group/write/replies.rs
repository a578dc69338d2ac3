//! The replies to this node's own clients.
//!
//! [`ClientReplies`] gets those of logged items from the executor. What is in no log, it answers in
//! between, in pipeline order: reads, and writes that were refused. For these it has only a
//! [`ReadView`], so it cannot make this replica differ from the others.

mod writer;

use bailiwick_frame::{Encoder, Protocol};
use bailiwick_keyspace::{AccessClock, LOOK_AHEAD};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::key_change::ChangeKind;
use bailiwick_state_machine::commands::{
    CommandError, Counters, GivenAnswers, ItemOutputs, Outcome, ScriptInput, add_script_reads,
};
use bailiwick_state_machine::state::{Ran, ReadView, ReplySink, TransactionRefusal, refuse};

use super::encode::is_logged;
use super::refusal::Refusals;
use crate::group::Shared;
use crate::proposal::{Item, ItemCall, Proposal};
use writer::{CommandTimer, ReplyWriter};

/// Answers proposals of which nothing is logged, on the current state, which the caller knows to be
/// new enough at `now_ms` of the group's time.
pub(crate) fn answer_without_log(
    shared: &Shared,
    group: GroupId,
    now_ms: i64,
    proposals: &mut [Box<Proposal>],
    refusals: &Refusals,
) {
    let state = shared.state();
    if shared.lacks_keys() {
        let error = CommandError::Loading;
        return proposals.iter_mut().for_each(|it| it.fail(&error));
    }
    let (now_ms, counters) = (now_ms.max(state.time_ms), &shared.counters());
    let view = ReadView {
        state: &state,
        now_ms,
        clock: &AccessClock::new(shared.tuning().access, now_ms, fastrand::u64(..)),
        counters,
        entry_level: None,
    };
    if let Some(mut replies) =
        ClientReplies::new(proposals, refusals, counters, shared.script_input())
    {
        replies.end_proposal(&view);
    }
    shared.totals.add(counters);
    shared.publish_events(group, counters);
}

/// The sink for the proposals that [`encode_items`](super::encode::encode_items) has written with
/// the same refusals.
pub(crate) struct ClientReplies<'a> {
    /// Its next item is the first that is not answered.
    current: &'a mut Proposal,
    behind: std::slice::IterMut<'a, Box<Proposal>>,
    refusals: &'a Refusals,
    counters: &'a Counters,
    script: ScriptInput<'a>,
    /// The next step of the current transaction.
    step: usize,
    /// Where its reply and its failures begin.
    begun: (usize, usize),
    /// The keys of the reads before this item have been prefetched.
    prefetched: usize,
    timer: CommandTimer,
    /// If calls are itemized: the running item, and the number of calls for monitors before it.
    itemized: Option<(usize, usize)>,
}

impl<'a> ClientReplies<'a> {
    /// Begins with the first item that is not answered; `None` if there are no proposals.
    pub(crate) fn new(
        proposals: &'a mut [Box<Proposal>],
        refusals: &'a Refusals,
        counters: &'a Counters,
        script: ScriptInput<'a>,
    ) -> Option<Self> {
        let mut behind = proposals.iter_mut();
        let mut replies = Self {
            current: behind.next()?,
            behind,
            refusals,
            counters,
            script,
            step: 0,
            begun: (0, 0),
            prefetched: 0,
            timer: CommandTimer::default(),
            itemized: None,
        };
        replies.enter();
        Some(replies)
    }

    /// Tells the counters whose items follow.
    fn enter(&mut self) {
        let Proposal {
            request, outcome, ..
        } = &mut *self.current;
        if !request.is_read_only() {
            outcome.room.owe(outcome.replies.len());
        }
        let key_changes = &self.counters.key_changes;
        key_changes.set_author_number(request.author);
        if request.runs_script {
            self.counters.calls.begin(request.reader);
        }
        if outcome.answered == 0 {
            outcome.denied.clear();
            outcome.begin_script_reads(request);
            if let client @ 1.. = request.listener {
                if self.counters.items.is_on() {
                    self.counters.begin_item(ItemOutputs::BEHIND);
                }
                key_changes.note(0, b"", ChangeKind::Turn { client });
            }
        }
        (outcome.ran_here, self.prefetched) = (true, 0);
    }

    /// Tells the counters that the next item begins, if they divide their output.
    #[inline(always)]
    fn note_serial(&self) {
        if self.counters.items.is_on() {
            let serial = self
                .current
                .request
                .serials
                .get(self.current.outcome.answered);
            self.counters
                .begin_item(serial.copied().unwrap_or(ItemOutputs::BEHIND));
        }
    }

    /// Moves the calls of the last item into the outcome, and begins the next item.
    #[cold]
    fn itemize_calls(&mut self) {
        let (calls, outcome) = (&self.counters.calls, &mut self.current.outcome);
        if let Some((item, shown_before)) = self.itemized {
            // The part of a transaction across groups is an only item, and its steps count instead.
            let denied = calls.end().into_iter();
            outcome
                .denied
                .extend(denied.map(|(step, it)| (item + step, it)));
            calls.begin(self.current.request.reader);
            let shown = calls.take_shown(shown_before).into_iter();
            outcome.calls.extend(shown.map(|call| ItemCall {
                item: item + call.step,
                database: call.database,
                words: call.words,
            }));
        }
        self.itemized = Some((outcome.answered, calls.shown_count()));
    }

    fn leave(&mut self) {
        if self.current.request.itemizes_calls {
            self.itemize_calls();
            self.itemized = None;
        }
        let Proposal {
            request, outcome, ..
        } = &mut *self.current;
        self.timer.stop(outcome);
        if request.runs_script {
            if request.reader > 0 {
                add_script_reads(
                    &mut outcome.script_reads,
                    self.counters.calls.script_reads(),
                );
            }
            outcome.denied.extend(self.counters.calls.end());
        }
        self.counters.key_changes.set_author_number(0);
    }

    /// Answers the items before the next logged one; false if there is none.
    #[inline(never)]
    fn catch_up(&mut self, view: &ReadView<'_>) -> bool {
        loop {
            let at = self.current.outcome.answered;
            match self.current.request.items.get(at) {
                Some(_) if is_logged(&self.current.request, at, self.refusals) => return true,
                Some(_) => {
                    if self.current.has_enough_before(at) || !self.answer_unlogged(view) {
                        self.current.hand_back(at);
                    }
                }
                None => {
                    self.leave();
                    let Some(next) = self.behind.next() else {
                        return false;
                    };
                    self.current = next;
                    self.enter();
                }
            }
        }
    }

    /// Answers the next item, which is in no log. False if it has to be handed back.
    fn answer_unlogged(&mut self, view: &ReadView<'_>) -> bool {
        self.note_serial();
        if self.current.request.itemizes_calls {
            self.itemize_calls();
        }
        let Proposal {
            request: asked,
            outcome,
            ..
        } = &mut *self.current;
        let (asked, at) = (&*asked, outcome.answered);
        if at >= self.prefetched && at + 1 < asked.items.len() {
            self.prefetched = at + LOOK_AHEAD;
            (view.state.keyspace).prefetch(asked.keys_read(at..self.prefetched));
        }
        if !outcome.unserved.is_empty() && asked.items[at].is_write() {
            outcome.refused.push(at);
        }
        let given = asked.given.as_ref();
        let script = &ScriptInput {
            may_be_killed: true,
            answers: given.map(|(answers, may_ask)| GivenAnswers {
                answers,
                may_ask: *may_ask,
            }),
            ..self.script
        };
        let mut writer = ReplyWriter {
            asked,
            outcome,
            timer: &mut self.timer,
        };
        match &asked.items[at] {
            Item::Command {
                request,
                database,
                command,
            } => {
                let refusal = self.refusals.of(*command, || asked.args(*request));
                let run = |out: &mut Encoder<'_>| match refusal {
                    Some(error) => refuse(error.clone(), out),
                    None => view.answer(command, *database, asked.args(*request), script, out),
                };
                return writer.commands(*command, *request, |out| Ran::once(out, run));
            }
            Item::Transaction(transaction) => match self.refusals.of_transaction(transaction) {
                Some(error) => {
                    writer.refuse_transaction(TransactionRefusal::Failed(error.aborting_exec()))
                }
                None => writer.read_transaction(transaction, view, script),
            },
            Item::Expire(_) => writer.end_item(),
        }
        true
    }

    #[inline(always)]
    fn writer(&mut self) -> ReplyWriter<'_> {
        ReplyWriter {
            asked: &self.current.request,
            outcome: &mut self.current.outcome,
            timer: &mut self.timer,
        }
    }
}

impl ReplySink for ClientReplies<'_> {
    const IS_LOCAL: bool = true;

    #[inline(always)]
    fn begin_request(&mut self, view: &ReadView<'_>, _: Option<Protocol>) {
        let at = self.current.outcome.answered;
        if !is_logged(&self.current.request, at, self.refusals) {
            assert!(self.catch_up(view), "{DIFFERENT}");
        }
        self.note_serial();
        if self.current.request.itemizes_calls {
            self.itemize_calls();
        }
    }

    #[inline(always)]
    fn commands_at_once(&self, wanted: usize) -> usize {
        let Proposal {
            request, outcome, ..
        } = &*self.current;
        if wanted == 1 || request.wants_ends || request.times_each || request.itemizes_calls {
            return 1;
        }
        (outcome.answered..outcome.answered + wanted)
            .take_while(|at| is_logged(request, *at, self.refusals))
            .count()
    }

    #[inline(always)]
    fn commands(&mut self, run: impl FnOnce(&mut Encoder<'_>) -> Ran) {
        let mut writer = self.writer();
        let Item::Command {
            request, command, ..
        } = *writer.item()
        else {
            unreachable!("{DIFFERENT}");
        };
        if !writer.commands(command, request, run) {
            self.leave();
        }
    }

    fn expired(&mut self) {
        self.timer.clock = None;
        self.writer().end_item();
    }

    fn refuse_transaction(&mut self, refusal: TransactionRefusal) {
        self.writer().refuse_transaction(refusal);
    }

    fn begin_transaction(&mut self, _: usize) {
        self.begun = self.writer().position();
        self.step = self.writer().begin_transaction();
    }

    fn step(&mut self, run: impl FnOnce(&mut Encoder<'_>) -> Outcome) {
        let step = self.step;
        self.step = self.writer().step(step, run);
    }

    fn take_back_transaction(&mut self) {
        let begun = self.begun;
        self.writer().rewind(begun);
    }

    fn end_transaction(&mut self) {
        self.writer().end_item();
    }

    fn end_proposal(&mut self, view: &ReadView<'_>) {
        assert!(!self.catch_up(view), "{DIFFERENT}");
    }
}

const DIFFERENT: &str = "the log entry differs from the proposals that it was made of";

#[cfg(test)]
mod tests;
