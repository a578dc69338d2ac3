//! Consecutive calls of one writing command, as pipelines have them.
//!
//! Most of what [`Applier::answer`] checks and sets up is the same for all of them, and costs as
//! much as a small command.
//!
//! Invariant: each call has the effects and the reply that [`Applier::answer`] would give it.

use bailiwick_frame::{Args, Encoder};

use super::{Applier, end_reply, random_of};
use crate::commands::{Command, Flag, Handler, Outcome, check_writable, not_served_of};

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
