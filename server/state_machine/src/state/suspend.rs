//! Suspends an entry at a script that takes too long for this thread, so that another thread can
//! apply the rest.
//!
//! Invariant: state, replies and counters are the same as if the entry had been applied at once. The
//! log does not record a suspension, so a replay knows nothing of it.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::AccessClock;

use super::{Applier, EntryHead, State};
use crate::commands::{
    Command, Counters, LOOK_STEPS, Outcome, denied_len, forget_denied, spent_steps, within,
};

/// Position between two items of a suspended entry.
#[must_use]
pub struct Suspension {
    head: EntryHead,
    logged: bool,
    ordinal: u64,
    refuses_growth: bool,
}

impl Applier<'_> {
    /// Like [`Applier::answer`] for a command that runs a script, and deducts its steps from
    /// `steps_left`. `None` if none are left, or if the script runs so long that an observer would
    /// be told of it; nothing has happened then.
    pub fn short_script(
        &mut self,
        (command, database, args): (&Command, usize, Args<'_>),
        out: &mut Encoder<'_>,
        steps_left: &mut u64,
    ) -> Option<Outcome> {
        if *steps_left == 0 {
            return None;
        }
        let Counters {
            hits,
            misses,
            expired,
            expired_fields,
            changes,
            effects,
            ..
        } = self.counters;
        let counts = [hits, misses, expired, expired_fields, changes].map(|it| (it, it.get()));
        let (ordinal, start, mark, denied) =
            (self.ordinal, out.position(), effects.mark(), denied_len());
        let outcome = within(LOOK_STEPS, || self.answer(command, database, args, out));
        *steps_left = steps_left.saturating_sub(spent_steps());
        if outcome.is_none() {
            // The script has undone the rest itself.
            self.ordinal = ordinal;
            out.rewind(start);
            effects.roll_back(mark);
            forget_denied(denied);
            counts.iter().for_each(|(count, before)| count.set(*before));
        }
        outcome
    }

    /// Stops between two items. Nothing may use the state until [`State::resume`].
    pub fn suspend(self) -> Suspension {
        assert!(!self.authority_changed, "waiters have not been served");
        assert!(!self.is_proxied, "a proxied item is suspended");
        self.state.is_suspended = true;
        Suspension {
            head: self.head,
            logged: self.logged,
            ordinal: self.ordinal,
            refuses_growth: self.refuses_growth,
        }
    }
}

impl State {
    /// Whether the last entry is applied only in part.
    #[must_use]
    #[inline]
    pub fn is_suspended(&self) -> bool {
        self.is_suspended
    }

    /// Continues a suspended entry, with the clock and the counters that it began with.
    pub fn resume<'a>(
        &'a mut self,
        suspension: Suspension,
        clock: &'a AccessClock,
        counters: &'a Counters,
    ) -> Applier<'a> {
        assert!(self.is_suspended, "no entry is suspended");
        self.is_suspended = false;
        Applier {
            ordinal: suspension.ordinal,
            refuses_growth: suspension.refuses_growth,
            ..self.applier(suspension.head, suspension.logged, clock, counters)
        }
    }
}
