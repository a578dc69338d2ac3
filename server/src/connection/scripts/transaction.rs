//! `SCRIPT` and `FUNCTION` within `MULTI`.
//!
//! They are steps in the group that runs the transaction's scripts, so these see them in order. The
//! other groups get the changes after the commit, and before the client gets its reply.

use bailiwick_cluster::routing::function_hold::FunctionHold;
use bailiwick_frame::{Args, Encoder, ErrorCode, RequestBuf};
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Transaction};
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{CommandError, Outcome, ScriptCall, lookup};

use super::functions::confirm_transactions;
use super::libraries::{distribute_libraries, hold_functions};
use super::supply_proposal;
use crate::connection::caller::Caller;
use crate::connection::routing::fan_out::FanOutRequest;

fn changes_libraries(transaction: &Transaction) -> bool {
    transaction.commands().any(|it| it.0.changes_libraries())
}

/// Readies the groups for the transactions of a proposal, which have scripts. Holds the functions of
/// the other groups if an EXEC is going to change libraries.
pub(crate) async fn prepare_transactions(
    caller: &Caller,
    request: &ProposalRequest,
    is_across: bool,
) -> Result<Option<FunctionHold>, CommandError> {
    let (worker, mut hold) = (&caller.worker, None);
    if matches!(&request.items[..], [Item::Transaction(it)] if changes_libraries(it))
        && worker.node.core.routes().is_some()
        && FunctionHold::is_used(&worker.node.core)
    {
        hold = hold_functions(worker).await;
    }
    if !is_across {
        confirm_transactions(caller, request).await?;
        supply_proposal(worker, request).await;
    }
    Ok(hold)
}

/// Gives all groups what an answered EXEC has changed. Its reply begins at `start`.
pub(crate) async fn share_changes(
    caller: &Caller,
    proposal: &mut Proposal,
    start: usize,
    hold: Option<FunctionHold>,
) {
    let (worker, outcome) = (&caller.worker, &mut proposal.outcome);
    if let [Item::Transaction(transaction)] = &proposal.request.items[..]
        && transaction.commands().any(|it| it.0.changes_scripts())
        && matches!(outcome.replies.get(start..), Some([b'*', b'1'..=b'9', ..]))
        && worker.node.core.has(Feature::SCRIPT_CHANGES_ACROSS_GROUPS)
        && let Err(error) = share_steps(caller, transaction, hold).await
    {
        outcome.replies.truncate(start);
        Encoder::new(&mut outcome.replies, caller.session.protocol).error(&format!(
            "UNCERTAIN The transaction was executed, but some groups may still have the \
             previous scripts or functions ({error})"
        ));
    }
}

async fn share_steps(
    caller: &Caller,
    transaction: &Transaction,
    hold: Option<FunctionHold>,
) -> Outcome {
    // The libraries come first, since calls wait for them.
    let distributed = match changes_libraries(transaction) {
        true => distribute_libraries(&caller.worker, hold).await,
        false => Ok(()),
    };
    let mut has_flushed = false;
    for (command, _, args) in transaction.commands() {
        if command.changes_scripts() && !command.changes_libraries() {
            has_flushed |= command.only_removes();
            repeat_everywhere(caller, args).await?;
        } else if has_flushed
            && command.is_write()
            && command.script_call() == Some(ScriptCall::Text)
        {
            // The repeated flush has also removed this script.
            let load = RequestBuf::of([&b"SCRIPT"[..], b"LOAD", args.arg(1)]);
            repeat_everywhere(caller, load.get(0)).await?;
        }
    }
    distributed
}

async fn repeat_everywhere(caller: &Caller, args: Args<'_>) -> Outcome {
    let (command, mut reply) = (lookup(args)?, Vec::new());
    let mut out = Encoder::new(&mut reply, caller.session.protocol);
    let request = FanOutRequest::new(caller, command);
    match request.share(command, args, &mut out).await {
        // The step has failed in the same way, which its reply says.
        Err(error) if error.code() == ErrorCode::Generic => Ok(()),
        outcome => outcome,
    }
}
