//! Hands proposals with central steps to a joint commit, and answers them from its replies.

use std::collections::BTreeSet;

use bailiwick_frame::{ReplyRef, RequestBuf};
use bailiwick_group::proposal::{ItemCall, Proposal, ProposalRequest};
use bailiwick_state_machine::commands::{CommandError, JointResult, JointStep, JointSteps};

use crate::access::GroupAccess;
use crate::hints::ScriptHints;
use crate::reply::{write_item, write_step};
use crate::request::steps_of;
use crate::split::PartReply;

/// Copies the steps of proposals that [fit](crate::fit()) as a whole, and have one protocol. The
/// proposals stay with their thread, which may give up on the round.
pub(crate) fn copy(
    groups: &impl GroupAccess,
    proposals: &[&ProposalRequest],
    needs_items: bool,
) -> JointSteps {
    let (mut requests, mut steps) = (RequestBuf::default(), Vec::new());
    for proposal in proposals {
        for (position, item) in proposal.items.iter().enumerate() {
            let mut of_item = steps_of(proposal, item).peekable();
            while let Some(step) = of_item.next() {
                requests.push(step.args.iter());
                steps.push(JointStep {
                    command: step.command,
                    database: step.database,
                    has_successor: position + 1 < proposal.items.len(),
                    ends_item: of_item.peek().is_none().then(|| groups.next_id()),
                    answers: proposal.given.as_ref().map(|it| it.0.clone()),
                });
            }
        }
    }
    JointSteps {
        protocol: proposals[0].protocol,
        requests,
        steps,
        needs_items,
        itemizes_calls: proposals.iter().any(|it| it.itemizes_calls),
        lists_reads: proposals[0].reader > 0,
    }
}

/// Whether a script of a proposal is likely to need other groups than those of its declared keys.
pub(crate) fn may_scatter(hints: &ScriptHints, proposal: &ProposalRequest) -> bool {
    let mut steps = proposal.items.iter().flat_map(|it| steps_of(proposal, it));
    steps.any(|it| hints.scatters(&it.command, it.args))
}

/// Gives the proposals the replies of their steps, if all shards have applied the calls of these.
/// `parts` are the answers of the shards.
pub(crate) fn answer<'p>(
    proposals: impl Iterator<Item = &'p mut Proposal>,
    result: &JointResult,
    parts: &[Box<Proposal>],
) {
    let is_applied = are_applied(result, parts);
    let groups = BTreeSet::from_iter(parts.iter().map(|it| it.request.group()));
    let mut replies = result.replies().enumerate();
    let (mut denied, mut shown) = (
        result.denied.iter().peekable(),
        result.shown.iter().peekable(),
    );
    for whole in proposals {
        whole.outcome.involved = groups.iter().copied().collect();
        if !is_applied {
            whole.fail(&CommandError::UNCERTAIN);
            continue;
        }
        let (request, outcome) = (&whole.request, &mut whole.outcome);
        outcome.answered = request.items.len();
        for (item, asked) in request.items.iter().enumerate() {
            let (mut last, steps) = (0, steps_of(request, asked));
            write_item((asked, request.protocol), steps, outcome, |step, out| {
                let (index, reply) = replies.next().expect("each step has a reply");
                last = index;
                let keys = Vec::new();
                write_step(step, &[PartReply { keys, reply }], out)
            });
            while let Some((_, call)) = denied.next_if(|it| it.0 <= last) {
                outcome.denied.push((item, call.clone()));
            }
            while let Some(call) = shown.next_if(|it| it.step <= last) {
                let (database, words) = (call.database, call.words.clone());
                outcome.calls.push(ItemCall {
                    item,
                    database,
                    words,
                });
            }
        }
        // A client that caches has its rounds to itself.
        if whole.request.reader > 0 {
            outcome.script_reads.clone_from(&result.script_reads);
        }
    }
}

/// Whether the calls have given each shard the replies that they gave in the run.
fn are_applied(result: &JointResult, parts: &[Box<Proposal>]) -> bool {
    let mut is_applied = true;
    for (part, calls) in parts.iter().zip(&result.shares) {
        let digest = ReplyRef::integer(&part.outcome.replies);
        if digest.is_some_and(|it| it != calls.digest) {
            let group = part.request.group().0;
            tracing::error!(
                group,
                "a shard has answered the commands of a script differently; this is a bug"
            );
        }
        is_applied &= digest == Some(calls.digest);
    }
    is_applied
}
