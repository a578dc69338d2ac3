//! Finds the items of a proposal that repeat the command before them, for the short cuts of
//! [`Applier::repeat`].

use std::ops::Range;

use bailiwick_frame::Args;
use bailiwick_state_machine::commands::CommandRef;
use bailiwick_state_machine::state::Applier;

use super::{Answers, Item, ProposalRequests, Refusals};

impl<'a> ProposalRequests<'a> {
    /// The arguments of the first of `items` that call this command in this database.
    #[inline(always)]
    fn calls(
        &self,
        items: Range<usize>,
        (repeated, first_database): (CommandRef, usize),
    ) -> impl Iterator<Item = Args<'a>> {
        let items = self.items[items.start..].iter().take(items.len());
        items.map_while(move |item| match item {
            Item::Command {
                request,
                database,
                command,
            } if command.id() == repeated.id() && *database == first_database => {
                Some(self.args(*request))
            }
            _ => None,
        })
    }
}

impl Answers<'_> {
    /// Runs those of `items` that repeat the writing command before them, by a short cut. Returns
    /// their number, which may be less than there are.
    #[inline]
    pub(super) fn repeat(
        &mut self,
        applier: &mut Applier<'_>,
        asked: &ProposalRequests<'_>,
        items: Range<usize>,
        refusals: &Refusals,
    ) -> usize {
        let Some((command, database)) = self.repeatable(&asked.items[items.start], refusals) else {
            return 0;
        };
        let calls = asked.calls(items, (command, database));
        let (count, outcome) = self.limited(|out| applier.repeat((&command, database), calls, out));
        if count > 0 {
            self.count_repeated(count);
            self.failures.extend(outcome.err().map(|it| (command, it)));
            applier.serve();
        }
        count
    }

    /// The command that ran last and the database of `next`, if a short cut may be taken for them.
    #[inline(always)]
    fn repeatable(&self, next: &Item, refusals: &Refusals) -> Option<(CommandRef, usize)> {
        let (Some((timing, _)), Item::Command { database, .. }) = (&self.running, next) else {
            return None;
        };
        let may = self.ends.is_none() && refusals.of(timing.command).is_none();
        may.then_some((timing.command, *database))
    }

    #[inline(always)]
    fn count_repeated(&mut self, count: usize) {
        *self.answered += count;
        if let Some((timing, _)) = &mut self.running {
            timing.calls += count as u64;
        }
    }
}
