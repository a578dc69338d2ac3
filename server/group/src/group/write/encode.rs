//! Writes proposals as items of a log entry.

use bailiwick_state_machine::author::UserNames;
use bailiwick_state_machine::state::{PipelineHead, ProposalWriter};

use super::refusal::Refusals;
use crate::proposal::{Item, Proposal, ProposalRequest};

/// Whether the item at this index belongs in the log. All others are answered without changing
/// anything.
#[inline(always)]
pub(super) fn is_logged(asked: &ProposalRequest, at: usize, refusals: &Refusals) -> bool {
    match asked.items.get(at) {
        Some(Item::Command {
            command, request, ..
        }) if command.is_write() => refusals.of(*command, || asked.args(*request)).is_none(),
        Some(Item::Transaction(it)) if it.has_write() => refusals.of_transaction(it).is_none(),
        Some(Item::Expire(_)) => refusals.writes.is_none(),
        _ => at < asked.logs_reads_before && refusals.writes.is_none(),
    }
}

/// Returns the number of commands and transactions that [`encode_items`] writes for a proposal.
pub(crate) fn logged_requests(proposal: &Proposal, refusals: &Refusals) -> usize {
    let asked = &proposal.request;
    let is_request = |at: &usize| {
        !matches!(asked.items[*at], Item::Expire(_)) && is_logged(asked, *at, refusals)
    };
    (0..asked.items.len()).filter(is_request).count()
}

/// Writes the parts of the proposals that belong in the log. The same proposals and refusals give
/// the same bytes, except for pops that were withdrawn in between.
pub(crate) fn encode_items(
    writer: &mut ProposalWriter<'_>,
    proposals: &[Box<Proposal>],
    refusals: &Refusals,
) {
    let mut users = &UserNames::default();
    for asked in proposals.iter().map(|proposal| &proposal.request) {
        if asked.users != *users && (0..asked.items.len()).any(|at| is_logged(asked, at, refusals))
        {
            users = &asked.users;
            writer.users(users);
        }
        writer.give(asked.given.clone());
        let pipeline = asked.pipeline_head().map(|it| (writer.pipeline(it), it));
        let before = writer.items();
        for (at, item) in asked.items.iter().enumerate() {
            if !is_logged(asked, at, refusals) {
                continue;
            }
            match item {
                Item::Command {
                    request, database, ..
                } => writer.command(*database, asked.logged_args(*request)),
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
        let requests = writer.items() - before;
        if let Some((at, head)) = pipeline.filter(|it| it.1.requests != requests) {
            let head = PipelineHead {
                requests,
                hides_reads: hides_reads(asked, refusals),
                ..head
            };
            writer.revise_pipeline(at, head);
        }
    }
}

/// Whether a logged item follows a read that is not logged.
fn hides_reads(asked: &ProposalRequest, refusals: &Refusals) -> bool {
    let (mut items, logged) = (0..asked.items.len(), |at| is_logged(asked, at, refusals));
    items.any(|at| !logged(at) && !asked.items[at].is_write()) && items.any(logged)
}
