//! Withdraws queued proposals whose clients have disconnected.
//!
//! While a group is lost, they would otherwise hold memory that no client accounts for, and run
//! when the group returns.

use std::collections::VecDeque;

use bailiwick_state_machine::commands::CommandError;

use super::Proposal;

/// A queue is searched only if its first proposal has waited this long, so that a group that keeps
/// up spends no CPU time on it.
const STALLED_NS: u64 = 100_000_000;

/// The reply to a request that was withdrawn.
pub const WITHDRAWN: CommandError =
    CommandError::text("ERR The client has disconnected. Nothing was done");

/// Moves abandoned proposals from a queue of unsent ones to `answered`. The queue is ordered by
/// deadline, and a proposal that arrived now would get `newest_deadline`.
#[inline]
pub fn withdraw_abandoned(
    queue: &mut VecDeque<(u64, Box<Proposal>)>,
    newest_deadline: u64,
    answered: &mut Vec<Box<Proposal>>,
) {
    let is_stalled = queue
        .front()
        .is_some_and(|(deadline, _)| newest_deadline.saturating_sub(*deadline) >= STALLED_NS);
    if !is_stalled || !queue.iter().any(|(_, it)| it.outcome.room.is_abandoned()) {
        return;
    }
    for (deadline, mut proposal) in std::mem::take(queue) {
        if proposal.outcome.room.is_abandoned() {
            proposal.fail(&WITHDRAWN);
            answered.push(proposal);
        } else {
            queue.push_back((deadline, proposal));
        }
    }
}
