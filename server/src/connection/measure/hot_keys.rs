//! Counts a connection's commands for HOTKEYS. Their time is what this node has spent on running
//! them, without any wait.

use bailiwick_frame::{Args, reply};
use bailiwick_group::proposal::{Item, Proposal, Target, TransactionStep};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandRef;
use bailiwick_state_machine::state::as_sent;

use super::meter::item_replies;
use crate::connection::caller::Caller;
use crate::hotkeys::{RequestRole, Usage};

/// Counts a command, if keys are counted. `read_in` is its group, if it ran here without the log.
#[inline]
pub(crate) fn count_keys(
    caller: &Caller,
    (command, args): (CommandRef, Args<'_>),
    nanos: u64,
    reply_bytes: usize,
    read_in: Option<GroupId>,
) {
    let hotkeys = &caller.node.hotkeys;
    if hotkeys.is_on()
        && let Some((command, args)) = as_sent(command, args)
        && caller.node.rule_against(args.iter().skip(1)).is_none()
    {
        let usage = Usage::of(args, nanos, reply_bytes);
        hotkeys.count((command, args), usage, read_in, RequestRole::Gateway);
    }
}

/// Counts the commands of an answered proposal that has timed each, and whose replies begin at
/// `start`.
#[cold]
pub(crate) fn count_item_keys(caller: &Caller, proposal: &mut Proposal, start: usize) {
    let (asked, outcome) = (&proposal.request, &proposal.outcome);
    let mut timings = outcome.timings.iter().peekable();
    let mut count = |(command, args): (CommandRef, Args<'_>), request, reply_bytes| {
        let timing = timings.next_if(|it| it.request == request && it.command.id() == command.id());
        let read_in = asked
            .target
            .group()
            .filter(|_| timing.is_some() && !command.is_write());
        let nanos = timing.map_or(outcome.step_nanos, |it| it.nanos);
        count_keys(caller, (command, args), nanos, reply_bytes, read_in);
    };
    for (item, replies) in item_replies(proposal, start) {
        match item {
            Item::Command { .. } => {
                for call in asked.commands_of(item) {
                    count(call, item.first_request(), replies.len());
                }
            }
            // Other replies say that the transaction has not run.
            Item::Transaction(transaction) if matches!(replies, [b'*', b'0'..=b'9', ..]) => {
                let mut rest = replies
                    .splitn(2, |byte| *byte == b'\n')
                    .nth(1)
                    .unwrap_or_default();
                for step in &transaction.steps {
                    let bytes = reply::extent_at_any_depth(rest, asked.protocol).unwrap_or(0);
                    rest = &rest[bytes..];
                    if let TransactionStep::Command {
                        request, command, ..
                    } = step
                    {
                        count((*command, transaction.arguments.get(*request)), None, bytes);
                    }
                }
            }
            Item::Transaction(_) | Item::Expire(_) => {}
        }
    }
    if let Target::Open(_) = proposal.request.target {
        // The statistics count its commands by their wait.
        proposal.outcome.timings.clear();
    }
}
