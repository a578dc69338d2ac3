//! Writes proposals as items of a log entry.

use bailiwick_state_machine::state::ProposalWriter;

use super::refusal::Refusals;
use crate::proposal::{Item, Proposal};

/// Whether an item belongs in the log. All others are answered without changing anything.
#[inline(always)]
pub(super) fn is_logged(item: &Item, refusals: &Refusals) -> bool {
    match item {
        Item::Command { command, .. } => command.is_write() && refusals.of(*command).is_none(),
        Item::Transaction(it) => it.has_write() && refusals.of_transaction(it).is_none(),
        Item::Expire(_) => refusals.writes.is_none(),
    }
}

/// Returns the number of commands and transactions that [`encode_items`] writes for a proposal.
pub(crate) fn logged_requests(proposal: &Proposal, refusals: &Refusals) -> usize {
    let is_request = |item: &&Item| !matches!(item, Item::Expire(_)) && is_logged(item, refusals);
    proposal.request.items.iter().filter(is_request).count()
}

/// Writes the parts of the proposals that belong in the log. The same proposals and refusals give
/// the same bytes.
pub(crate) fn encode_items(
    writer: &mut ProposalWriter<'_>,
    proposals: &[Box<Proposal>],
    refusals: &Refusals,
) {
    for asked in proposals.iter().map(|proposal| &proposal.request) {
        writer.give(asked.given.clone());
        for item in asked.items.iter().filter(|it| is_logged(it, refusals)) {
            match item {
                Item::Command {
                    request, database, ..
                } => writer.command(*database, asked.args(*request)),
                Item::Transaction(transaction) => {
                    // Reads are written too: the whole transaction depends on whether all keys are
                    // served here, and every replica has to come to the same decision.
                    writer.transaction(&transaction.watched, transaction.commands().count());
                    for (_, database, args) in transaction.commands() {
                        writer.transaction_command(database, args);
                    }
                }
                Item::Expire(limit) => writer.expire(*limit),
            }
        }
    }
}
