//! Scripts that a connection's thread commits by itself, in a group of one.
//!
//! Waking the group's thread costs more than a short script, but nobody knows beforehand whether a
//! script is short. So it runs with a budget of steps. One that exceeds it is undone, and its entry,
//! which is in the log by then, is *suspended*: the group's thread applies the rest, beginning with
//! that script.
//!
//! Invariant: while [`Committer::suspended`] is set, nothing is logged, nobody sees the state
//! (`state_lock`), and the group's thread has been called.

use bailiwick_state_machine::commands::Keys;
use bailiwick_state_machine::state::Suspension;
use parking_lot::MutexGuard;

use super::alone::Alone;
use super::answer::answer_within;
use super::commit::{Committer, OpenEntry, deliver};
use super::{Group, Item, Proposal};

/// Steps of all scripts of an entry on a connection's thread: some milliseconds.
pub(super) const ENTRY_STEPS: u64 = 2_000_000;
/// Number of commits with scripts that go straight to the group's thread after a suspension, so that
/// little work is done twice where scripts are long.
const NOT_TRIED: u8 = 31;

/// An entry that is applied in part.
pub(super) struct SuspendedEntry {
    pub(super) entry: OpenEntry,
    pub(super) position: Suspension,
    /// All of its proposals. Those that are answered wait too, since observers hear of an entry
    /// before any client does.
    pub(super) proposals: Vec<Box<Proposal>>,
}

/// Whether an entry can be suspended wherever this proposal runs Lua. That is not possible within a
/// transaction, or while a library is added.
pub(super) fn is_suspendable(proposal: &Proposal) -> bool {
    proposal.items.iter().all(|item| match item {
        Item::Command { command, .. } => !command.runs_script() || command.keys != Keys::None,
        Item::Transaction(_) => false,
        Item::Expire(_) | Item::Genesis { .. } => true,
    })
}

impl Group {
    /// Leaves the rest of an entry to the group's thread.
    #[cold]
    pub(super) fn suspend(
        &self,
        alone: &Alone,
        committer: &mut Committer,
        suspended: Box<SuspendedEntry>,
    ) {
        alone.queue.divert_scripts(NOT_TRIED);
        match alone.queue.call() {
            true => committer.suspended = Some(suspended),
            // The node is stopping, and that thread may have ended.
            false => self.resume(*suspended),
        }
    }

    /// Applies the rest of an entry, and returns its proposals. Needs the committer's lock.
    pub(super) fn resume(&self, suspended: SuspendedEntry) {
        let SuspendedEntry {
            entry,
            position,
            mut proposals,
        } = suspended;
        let answered = proposals.iter().take_while(|it| it.is_answered()).count();
        let mut state = self.shared.state.take_over();
        let mut applier = state.resume(position, &entry.clock, &entry.counters);
        let first = proposals[answered].answered;
        answer_within(
            &mut applier,
            (&mut proposals[answered..], first),
            &entry.refusals,
            None,
        );
        applier.finish();
        self.end_entry(state, &entry, &proposals);
        deliver(&mut proposals);
    }

    /// Takes the committer's lock at a moment when all entries are applied.
    pub(super) fn lock_between_entries<'a>(&self, alone: &'a Alone) -> MutexGuard<'a, Committer> {
        loop {
            let committer = alone.committer.lock();
            if committer.suspended.is_none() {
                return committer;
            }
            drop(committer);
            self.shared.state.await_resumed();
        }
    }
}
