//! Consecutive calls of one writing command, as pipelines have them.
//!
//! Most of what [`Applier::answer`] checks and sets up is the same for all of them, and costs as
//! much as a small command. Calls that also have the same key, such as pushes to a queue, form a
//! *streak*, which some commands [run together](crate::commands::StreakHandler).
//!
//! Invariant: each call has the effects and the reply that [`Applier::answer`] would give it.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{LOOK_AHEAD, same_bytes};

use super::{Applier, end_reply, random_of, replace_reply};
use crate::commands::{
    Command, CommandError, Flag, Handler, Outcome, check_writable, not_served_of,
};

impl Applier<'_> {
    /// Runs calls of a command in one database, if that needs nothing but its handler. Stops before
    /// a call whose keys are not served, and behind one that fails or that may serve a waiter.
    /// Returns the number of calls that have run, and the outcome of the last; [`Applier::serve`]
    /// must follow if there was one.
    #[inline(always)]
    pub fn repeat<'r>(
        &mut self,
        (command, database): (&Command, usize),
        calls: impl Iterator<Item = Args<'r>>,
        encoder: &mut Encoder<'_>,
    ) -> (usize, Outcome) {
        let Handler::Write(handler) = command.handler else {
            return (0, Ok(()));
        };
        if !self.needs_only_handler(command) {
            return (0, Ok(()));
        }
        let (seed, first) = (self.head.seed, self.ordinal);
        let is_open = self.state.authority.is_open();
        let (mut count, mut outcome) = (0, Ok(()));
        let context = &mut self.write_context(database);
        for args in calls {
            if !is_open && not_served_of(context.authority, command, args).is_some() {
                break;
            }
            count += 1;
            context.random = random_of(seed, first + count);
            let start = encoder.position();
            if let Err(error) = end_reply(command, handler(context, args, encoder), encoder, start)
            {
                outcome = Err(error);
                break;
            }
            if context.keyspace.awaited.has_touched() {
                break;
            }
        }
        self.ordinal += count;
        (count as usize, outcome)
    }

    /// Runs the first calls of a command in one database as a streak, as far as they are one.
    /// Returns their number, which may be 0. None of them fails or concerns a waiter.
    #[inline(never)]
    pub fn streak<'r>(
        &mut self,
        (command, database): (&Command, usize),
        mut calls: impl Iterator<Item = Args<'r>>,
        encoder: &mut Encoder<'_>,
    ) -> usize {
        let (Some(handler), Some(first)) = (command.streak, calls.next()) else {
            return 0;
        };
        let key = first.arg(1);
        if !self.needs_only_handler(command)
            || self.state.not_served(command, first).is_some()
            || self.state.keyspace.awaited.contains(database, key)
            // A count of accesses has to see each of them.
            || self.clock.counts_frequency()
        {
            return 0;
        }
        let (mut streak, mut len) = ([first; LOOK_AHEAD], 1);
        let alike = calls.take_while(|it| it.len() == first.len() && same_bytes(it.arg(1), key));
        for (place, args) in streak[1..].iter_mut().zip(alike) {
            (*place, len) = (args, len + 1);
        }
        let start = encoder.position();
        let count = handler(&mut self.write_context(database), &streak[..len], encoder);
        self.ordinal += count as u64;
        if encoder.is_cut() {
            encoder.rewind(start);
            for _ in 0..count {
                replace_reply(encoder, encoder.position(), &CommandError::REPLY_DROPPED);
            }
        }
        count
    }

    /// Whether nothing is to be checked or recorded around calls of this command. Only internal
    /// commands change that, or their context.
    #[inline]
    fn needs_only_handler(&self, command: &Command) -> bool {
        self.logged
            && !command.concerns_all_keys()
            && !self.counters.key_changes.is_on()
            && !self.counters.effects.is_on()
            && !self.refuses_growth
            && !command.has(Flag::Internal)
            && !command.runs_script()
            && check_writable(self.state.upstream.mode, command).is_ok()
    }
}
