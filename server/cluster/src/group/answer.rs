//! Runs the items of a proposal at their place in the log, and writes their replies.
//!
//! Used where the requests themselves are at hand: by the commit thread of a group of one, and by a
//! member of a larger group when it applies an entry with a proposal of its own clients.

mod repeats;

use std::time::Instant;

use bailiwick_frame::{Args, Encoder, Protocol, Requests};
use bailiwick_keyspace::{AccessClock, LOOK_AHEAD};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::authority::NotServed;
use bailiwick_state_machine::commands::key_change::{ChangeKind, KeyChanges};
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, Counters, Handler, Outcome, events, give_answers, note_denied,
    outside_log, take_denied,
};
use bailiwick_state_machine::state::{Applier, State, end_reply, replace_reply};

use super::commit::deliver;
use super::proposal::HAND_BACK_BYTES;
use super::refusal::{OUT_OF_MEMORY, Refusals};
use super::{Item, Proposal, Shared, Timing, Transaction, TransactionStep, Unserved};
use crate::client_memory::Reservation;

/// Runs the proposals in order.
pub(super) fn answer_all(
    applier: &mut Applier<'_>,
    proposals: &mut [Box<Proposal>],
    refusals: &Refusals,
) {
    answer_within(applier, (proposals, 0), refusals, None);
}

/// Runs the proposals in order, from item `first` of the first one. If scripts have a budget of
/// `steps`, stops before one that takes too long, and returns false.
pub(super) fn answer_within(
    applier: &mut Applier<'_>,
    (proposals, mut first): (&mut [Box<Proposal>], usize),
    refusals: &Refusals,
    steps: Option<u64>,
) -> bool {
    let mut carried = Carried { steps, clock: None };
    // The keys of several small proposals are prefetched together.
    for proposals in proposals.chunks_mut(LOOK_AHEAD) {
        let first_keys = proposals.iter().filter_map(|proposal| {
            proposal
                .items
                .first()?
                .likely_key(&proposal.requests, &proposal.buffer)
        });
        applier.keyspace().prefetch(first_keys);
        for proposal in proposals {
            // The replies of its reads are in no log.
            if !outside_log(|| answer(applier, (proposal, first), refusals, &mut carried)) {
                return false;
            }
            first = 0;
        }
    }
    true
}

/// What one proposal of an entry leaves to the next.
struct Carried {
    /// The remaining budget of scripts.
    steps: Option<u64>,
    /// The last reading of the clock: the end of one proposal is the start of the next.
    clock: Option<Instant>,
}

/// Answers every item of a proposal that has no reply yet with an error; none of them is run.
pub fn fail(proposal: &mut Proposal, error: &CommandError) {
    proposal.is_uncertain |= *error == CommandError::UNCERTAIN;
    for item in &proposal.items[proposal.answered..] {
        match item {
            Item::Command { command, .. } => {
                Encoder::new(&mut proposal.replies, proposal.protocol).error(&error.to_string());
                proposal.failures.push((*command, error.clone()));
            }
            Item::Transaction(_) => {
                Encoder::new(&mut proposal.replies, proposal.protocol).error(&error.to_string());
                proposal.is_discarded = true;
            }
            Item::Expire(_) | Item::Genesis { .. } => {}
        }
        if proposal.wants_ends {
            proposal.ends.push(proposal.replies.len());
        }
    }
    proposal.answered = proposal.items.len();
}

/// Answers proposals with an error and returns them: the group is busy, or not ready yet, and they
/// are not logged.
pub fn turn_away(mut proposals: Vec<Box<Proposal>>, error: &CommandError) {
    for proposal in &mut proposals {
        // EXEC is always a proposal of its own.
        match proposal.items[..] {
            [Item::Transaction(_)] => fail(proposal, &error.aborting_exec()),
            _ => fail(proposal, error),
        }
    }
    deliver(&mut proposals);
}

/// Runs proposals that are [plain reads](Proposal::is_plain_read) on the current state, which the
/// caller knows to be new enough, at time `now` of the monotonic clock.
pub(super) fn read_all(shared: &Shared, group: GroupId, now: u64, proposals: &mut [Box<Proposal>]) {
    let state = shared.state();
    if shared.lacks_keys() {
        let error = CommandError::Loading;
        return proposals.iter_mut().for_each(|it| fail(it, &error));
    }
    let now_ms = shared.time_ms(&state, now);
    let counters = shared.counters();
    let clock = AccessClock::new(shared.tuning().access, now_ms, fastrand::u64(..));
    for proposal in proposals {
        outside_log(|| read(&state, proposal, (&clock, now_ms), &counters));
    }
    shared.totals.add(&counters);
    shared.tell(group, &counters);
}

fn read(
    state: &State,
    proposal: &mut Proposal,
    (clock, now_ms): (&AccessClock, i64),
    counters: &Counters,
) {
    if proposal.runs_script {
        counters.calls.begin(proposal.reader);
        give_answers(proposal.given.clone());
        note_denied();
    }
    proposal.ran_here = true;
    note_turn(proposal, &counters.key_changes);
    let (asked, mut answers) = apart(proposal);
    for (at, item) in asked.items.iter().enumerate() {
        answers.item = at;
        if answers.has_enough() {
            break;
        }
        if let Item::Command {
            request,
            database,
            command,
        } = item
            && let Handler::Read(handler) = command.handler
        {
            answers.start_timing(*command, Some(*request));
            let args = asked.args(*request);
            let context = state.read_context(*database, now_ms, clock, counters);
            let first_change = counters.key_changes.len();
            let is_answered = answers.reply(*command, |out, start| {
                let outcome = match state.not_served(command, args) {
                    Some(not_served) => Err(CommandError::NotServed(Box::new(not_served))),
                    None => handler(&context, args, out),
                };
                events::name(command, args, &counters.key_changes, first_change);
                end_reply(command, outcome, out, start)
            });
            if !is_answered {
                break;
            }
        }
        answers.end_item();
    }
    answers.stop_timing();
    proposal.hand_back(proposal.answered);
    counters.calls.end();
    give_answers(None);
    proposal.denied = take_denied();
}

/// Runs a proposal's items from `first` on and writes their replies; false if it stops at a script.
fn answer(
    applier: &mut Applier<'_>,
    (proposal, first): (&mut Proposal, usize),
    refusals: &Refusals,
    carried: &mut Carried,
) -> bool {
    let (mut steps, mut is_complete) = (
        carried.steps.as_mut().filter(|_| proposal.runs_script),
        true,
    );
    applier.set_author(proposal.author);
    if proposal.runs_script {
        applier.calls().begin(proposal.reader);
        // The same answers as the log gives to the other members.
        give_answers(proposal.given.clone());
        note_denied();
    }
    proposal.ran_here = true;
    if first == 0 {
        note_turn(proposal, applier.key_changes());
    }
    let (asked, mut answers) = apart(proposal);
    answers.clock = carried.clock;
    // The key of the first item was prefetched with those of other proposals.
    let (mut at, mut prefetched) = (first, first + 1);
    while let Some(item) = asked.items.get(at) {
        if at >= prefetched {
            let items = asked.items[at..].iter().take(LOOK_AHEAD);
            let keys = items.filter_map(|item| item.likely_key(asked.requests, asked.buffer));
            applier.keyspace().prefetch(keys);
            prefetched = at + LOOK_AHEAD;
        }
        if at > first {
            let count = answers.repeat(applier, &asked, at..prefetched, refusals);
            at += count;
            if count > 0 {
                continue;
            }
        }
        answers.item = at;
        if answers.has_enough() {
            break;
        }
        match item {
            Item::Command {
                request,
                database,
                command,
            } => {
                answers.start_timing(*command, Some(*request));
                let is_short = applier.refuses_to_grow(command);
                let refusal = refusals.of(*command);
                if let Some(refusal) = refusal.or(is_short.then_some(&OUT_OF_MEMORY)) {
                    answers.error(refusal);
                    answers.failures.push((*command, refusal.clone()));
                } else if let Some(steps) = &mut steps
                    && command.runs_script()
                {
                    let args = asked.args(*request);
                    if !answers.run_short(applier, (*command, *database, args), steps) {
                        is_complete = false;
                        break;
                    }
                } else {
                    let args = asked.args(*request);
                    if !answers.reply(*command, |out, _| {
                        applier.answer(command, *database, args, out)
                    }) {
                        break;
                    }
                }
            }
            Item::Transaction(transaction) => {
                run_transaction(applier, transaction, refusals, &mut answers);
            }
            Item::Expire(limit) => {
                if refusals.writes.is_none() {
                    applier.expire(*limit);
                }
                answers.clock = None;
            }
            Item::Genesis {
                databases,
                hash_seed,
                group,
            } => {
                if refusals.writes.is_none() {
                    applier.genesis(*databases, *hash_seed, *group);
                }
            }
        }
        applier.serve();
        answers.end_item();
        at += 1;
    }
    answers.stop_timing();
    carried.clock = answers.clock;
    if is_complete && at < proposal.items.len() {
        proposal.hand_back(at);
    }
    if proposal.runs_script {
        applier.calls().end();
        give_answers(None);
        if first == 0 {
            proposal.denied.clear();
        }
        proposal.denied.append(&mut take_denied());
    }
    applier.set_author(0);
    is_complete
}

/// Records where the items of a proposal stand among the changes of keys, if its client cares.
#[inline]
fn note_turn(proposal: &Proposal, key_changes: &KeyChanges) {
    if proposal.listener > 0 {
        let client = proposal.listener;
        key_changes.note(0, b"", ChangeKind::Turn { client });
    }
}

fn run_transaction(
    applier: &mut Applier<'_>,
    transaction: &Transaction,
    refusals: &Refusals,
    answers: &mut Answers<'_>,
) {
    if let Some(refusal) = refusals.of_transaction(transaction) {
        answers.error(&refusal.aborting_exec());
        *answers.is_discarded = true;
        return;
    }
    let commands = transaction.commands().collect::<Vec<_>>();
    let commands = commands
        .iter()
        .map(|(command, _, args)| (&**command, *args));
    if let Some(not_served) = applier.not_served_of_transaction(&transaction.watched, commands) {
        let start = answers.out.len();
        answers.error(&CommandError::composed(not_served.to_string()));
        answers.note_not_served(start, not_served);
        *answers.is_discarded = true;
        return;
    }
    if !applier.is_unchanged(&transaction.watched) {
        answers.encoder().null_array();
        *answers.is_discarded = true;
        return;
    }
    let mut steps = transaction.commands();
    if steps.any(|(command, ..)| applier.refuses_to_grow(&command)) {
        answers.error(&OUT_OF_MEMORY.aborting_exec());
        *answers.is_discarded = true;
        return;
    }
    answers.encoder().array(transaction.steps.len());
    for step in &transaction.steps {
        match step {
            TransactionStep::Command {
                request,
                database,
                command,
            } => {
                answers.start_timing(*command, None);
                let args = transaction.arguments.get(*request);
                answers.run_step(applier, *command, *database, args);
            }
            TransactionStep::Answered(reply) => answers.limited(|out| {
                let start = out.position();
                out.raw(reply);
                if out.is_cut() {
                    replace_reply(out, start, &CommandError::REPLY_DROPPED);
                }
            }),
        }
    }
}

/// The requests of a proposal.
struct ProposalRequests<'a> {
    items: &'a [Item],
    requests: &'a Requests,
    buffer: &'a [u8],
}

impl<'a> ProposalRequests<'a> {
    fn args(&self, request: usize) -> Args<'a> {
        self.requests.args(request, self.buffer)
    }
}

/// The results of a proposal. Runs of the same command are timed together: a clock reading costs as
/// much as a small command.
struct Answers<'a> {
    protocol: Protocol,
    out: &'a mut Vec<u8>,
    room: &'a Reservation,
    /// See [`Proposal::repeatable_from`].
    repeatable_from: usize,
    failures: &'a mut Vec<(CommandRef, CommandError)>,
    unserved: &'a mut Vec<Unserved>,
    /// Index of the item that is being run.
    item: usize,
    /// Number of items that have their replies.
    answered: &'a mut usize,
    is_discarded: &'a mut bool,
    timings: &'a mut Vec<Timing>,
    running: Option<(Timing, Instant)>,
    /// The last reading of the clock, unless something untimed has run since.
    clock: Option<Instant>,
    /// Receives the end of each item's reply, if requested.
    ends: Option<&'a mut Vec<usize>>,
}

/// Splits a proposal into its requests and its results.
fn apart(proposal: &mut Proposal) -> (ProposalRequests<'_>, Answers<'_>) {
    let asked = ProposalRequests {
        items: &proposal.items,
        requests: &proposal.requests,
        buffer: &proposal.buffer,
    };
    let answers = Answers {
        protocol: proposal.protocol,
        out: &mut proposal.replies,
        room: &proposal.room,
        repeatable_from: proposal.repeatable_from,
        failures: &mut proposal.failures,
        unserved: &mut proposal.unserved,
        item: 0,
        answered: &mut proposal.answered,
        is_discarded: &mut proposal.is_discarded,
        timings: &mut proposal.timings,
        running: None,
        clock: None,
        ends: proposal.wants_ends.then_some(&mut proposal.ends),
    };
    (asked, answers)
}

impl Answers<'_> {
    fn encoder(&mut self) -> Encoder<'_> {
        Encoder::new(self.out, self.protocol)
    }

    fn error(&mut self, error: &CommandError) {
        self.encoder().error(&error.to_string());
    }

    /// Calls `write` with an encoder for replies that cannot be made again.
    #[inline(always)]
    fn limited<R>(&mut self, write: impl FnOnce(&mut Encoder<'_>) -> R) -> R {
        let quota = self.room.quota(false);
        write(&mut Encoder::limited(self.out, self.protocol, &quota))
    }

    /// Whether the current item is to be handed back; see [`Proposal::has_enough_before`].
    #[inline]
    fn has_enough(&self) -> bool {
        self.out.len() >= HAND_BACK_BYTES && self.item >= self.repeatable_from.max(1)
    }

    /// Answers the current item by `run`, which gets the position at which its reply begins. False
    /// if it has found no room, and is to be handed back.
    #[inline(always)]
    fn reply(
        &mut self,
        command: CommandRef,
        run: impl FnOnce(&mut Encoder<'_>, usize) -> Outcome,
    ) -> bool {
        let quota = self.room.quota(self.item >= self.repeatable_from);
        let start = self.out.len();
        let out = &mut Encoder::limited(self.out, self.protocol, &quota);
        let Err(error) = run(out, start) else {
            return true;
        };
        if quota.may_wait() && error == CommandError::REPLY_TOO_LONG {
            self.room.missing.set(out.last_cut_bytes());
            out.rewind(start);
            return false;
        }
        self.note(command, start, Err(error));
        true
    }

    /// Runs a script unless it takes too long; then it is not counted either.
    fn run_short(
        &mut self,
        applier: &mut Applier<'_>,
        (command, database, args): (CommandRef, usize, Args<'_>),
        steps: &mut u64,
    ) -> bool {
        let start = self.out.len();
        let run =
            |out: &mut Encoder<'_>| applier.short_script((&command, database, args), out, steps);
        let Some(outcome) = self.limited(run) else {
            self.running.take_if(|(timing, _)| {
                timing.calls -= 1;
                timing.calls == 0
            });
            return false;
        };
        self.note(command, start, outcome);
        true
    }

    /// Runs a command of a transaction that has begun, so that it cannot be sent to another group
    /// any more.
    fn run_step(
        &mut self,
        applier: &mut Applier<'_>,
        command: CommandRef,
        database: usize,
        args: Args<'_>,
    ) {
        if let Err(error) = self.limited(|out| applier.step(&command, database, args, out)) {
            self.failures.push((command, error));
        }
    }

    /// Records an outcome whose reply begins at `start`.
    fn note(&mut self, command: CommandRef, start: usize, outcome: Result<(), CommandError>) {
        match outcome {
            Ok(()) => {}
            Err(CommandError::NotServed(not_served)) => self.note_not_served(start, *not_served),
            Err(error) => self.failures.push((command, error)),
        }
    }

    /// Records that the reply from `start` on stands for an item that another group has to run.
    fn note_not_served(&mut self, start: usize, not_served: NotServed) {
        self.unserved.push(Unserved {
            item: self.item,
            reply: start..self.out.len(),
            not_served,
        });
    }

    #[inline]
    fn end_item(&mut self) {
        *self.answered += 1;
        if let Some(ends) = &mut self.ends {
            ends.push(self.out.len());
        }
    }

    #[inline]
    fn start_timing(&mut self, command: CommandRef, request: Option<usize>) {
        if let Some((timing, _)) = &mut self.running
            && timing.command.id() == command.id()
        {
            timing.calls += 1;
            return;
        }
        self.stop_timing();
        let timing = Timing {
            command,
            calls: 1,
            nanos: 0,
            request,
        };
        let since = self.clock.take().unwrap_or_else(Instant::now);
        self.running = Some((timing, since));
    }

    fn stop_timing(&mut self) {
        if let Some((mut timing, since)) = self.running.take() {
            let now = *self.clock.insert(Instant::now());
            timing.nanos = (now - since).as_nanos() as u64;
            self.timings.push(timing);
        }
    }
}

#[cfg(test)]
mod tests;
