//! Wakes up (unblocks) waiters, such as a blocked BLPOP, after a command, transaction or script that
//! has touched their keys.
//!
//! This runs at the end of each of them, as part of the same step in the log. Keys are checked in
//! the order in which they were touched, and the waiters of a key in the order of their arrival.
//! Each waiter runs its request again: either it finds something and is served, or it keeps waiting
//! in its place. Keys touched by these requests are checked in the next round, so an element that
//! one request moves on can serve the next one.
//!
//! A waiter whose keys have moved to another group is dismissed, and its node sends the request
//! there. While a key is frozen its waiters wait.
//!
//! **Limits.** Every replica makes the replies of all waiters, and one entry of a stream can go to
//! any number of them. From level 7 on, a step makes only so many bytes of replies. Waiters
//! beyond that are dismissed, too: their requests come again, under the limits of their own nodes.

use bailiwick_authority::authority::NotServed;
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::AccessClock;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};

use super::applier::next_random;
use super::key_history::HistoryStep;
use super::{Applier, ReplyLimits, State, end_reply};
use crate::commands::{
    Command, CommandError, CommandRef, Counters, Outcome, ReadContext, ScriptInput, check_writable,
    lookup_logged, run_waiting, would_wait,
};
use crate::waiters::{Awaits, Waiter, WaiterId, WakeOrder};

/// Bytes of replies after which a step serves no more waiters.
const STEP_BYTES: usize = if cfg!(test) { 1 << 16 } else { 16 << 20 };

impl State {
    /// Returns what a request with a valid time-out would wait for, if that is all that `_BLOCK`
    /// would do with it. Counts no access.
    #[must_use]
    pub fn would_wait(
        &self,
        (database, now_ms): (usize, i64),
        command: &Command,
        args: Args<'_>,
    ) -> Option<Awaits> {
        let is_refused = check_writable(self.upstream.mode, command).is_err();
        if is_refused || self.not_served(command, args).is_some() {
            return None;
        }
        let (clock, counters) = (AccessClock::default(), Counters::default());
        let context = ReadContext {
            touch: false,
            may_wait: true,
            ..self.read_context(database, now_ms, &clock, &counters)
        };
        would_wait(&context, command, args)
    }
}

impl Applier<'_> {
    /// Writes the feeds, and serves the waiters of all touched keys. Must be called after each item of
    /// a proposal.
    #[inline]
    pub(super) fn serve(&mut self) {
        self.feed();
        if self.authority_changed || self.state.keyspace.awaited.has_touched() {
            self.serve_touched();
        }
        self.counters.effects.end_item();
    }

    fn serve_touched(&mut self) {
        if std::mem::take(&mut self.authority_changed) {
            self.dismiss_unserved();
            self.state.keyspace.awaited.note_all();
        }
        let mut left_bytes = match self.head.level.has(Feature::MEMORY_BUDGETS) {
            true => STEP_BYTES,
            false => usize::MAX,
        };
        let (mut order, now_ms) = (WakeOrder::default(), self.head.time_ms);
        while let Some((id, waiter)) =
            order.next(&mut self.state.keyspace, &self.state.waiters, now_ms)
        {
            self.have_a_look(id, &waiter, &mut left_bytes);
        }
    }

    /// Runs a waiter's request again.
    fn have_a_look(&mut self, id: WaiterId, waiter: &Waiter, left_bytes: &mut usize) {
        let args = waiter.request();
        let Ok(command) = lookup_logged(args) else {
            return;
        };
        if self.state.not_served(&command, args).is_some() || self.state.is_dormant(waiter) {
            return;
        }
        if *left_bytes == 0 {
            let awaited = &mut self.state.keyspace.awaited;
            return self.state.waiters.dismiss(id, awaited);
        }
        // A read can be made again, whereas a write has taken what it replies with.
        let is_repeatable = !command.is_write() && self.head.level.has(Feature::MEMORY_BUDGETS);
        let room = match is_repeatable {
            true => *left_bytes,
            false => ReplyLimits::default().each_bytes,
        };
        let mut reply = Vec::new();
        let out = &mut Encoder::limited(&mut reply, waiter.protocol, &room);
        let outcome = self.run_again(command, (id, waiter), out);
        if matches!(outcome, Err(CommandError::Blocks(_))) {
            return;
        }
        if is_repeatable && out.is_cut() {
            let awaited = &mut self.state.keyspace.awaited;
            return self.state.waiters.dismiss(id, awaited);
        }
        // An error is the waiter's reply.
        let _ = end_reply(&command, outcome, out, 0);
        *left_bytes = left_bytes.saturating_sub(reply.len());
        let awaited = &mut self.state.keyspace.awaited;
        self.state.waiters.finish(id, reply.into(), awaited);
    }

    fn run_again(
        &mut self,
        command: CommandRef,
        (id, waiter): (WaiterId, &Waiter),
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let key_changes = &self.counters.key_changes;
        let author = key_changes.set_author(id.author());
        let random = next_random(self.head, &mut self.progress.ordinal);
        let mut context = self.write_context(waiter.database, &ScriptInput::NONE);
        context.random = random;
        let outcome = run_waiting(&mut context, command, waiter.request(), out);
        key_changes.set_author(author);
        self.note_step(HistoryStep::Waiter(id, command, waiter.request()));
        self.feed();
        outcome
    }

    /// Dismisses waiters with a key that is served elsewhere by now, or has become open.
    fn dismiss_unserved(&mut self) {
        if injected_bug::is_on(InjectedBug::WaitersNotDismissed) {
            return;
        }
        let state = &mut *self.state;
        let has_gone = |id: &WaiterId| {
            let waiter = state.waiters.get(*id);
            let args = waiter.map(Waiter::request);
            let not_served = args.and_then(|args| {
                let command = lookup_logged(args).ok()?;
                state.not_served(&command, args)
            });
            match not_served {
                Some(NotServed::Held { prefix }) => state.authority.open_stage(&prefix).is_open(),
                other => matches!(other, Some(NotServed::Gone { .. })),
            }
        };
        let gone: Vec<WaiterId> = state.waiters.ids().filter(has_gone).collect();
        for id in gone {
            state.waiters.dismiss(id, &mut state.keyspace.awaited);
        }
    }
}

#[cfg(test)]
mod tests;
