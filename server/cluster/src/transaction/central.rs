//! Hands proposals with central steps to a joint commit, and answers them from its replies.

use bailiwick_frame::RequestBuf;
use bailiwick_group::proposal::{Proposal, ProposalRequest};
use bailiwick_state_machine::commands::{JointStep, JointSteps};

use super::reply::{write_item, write_step};
use super::request::{TransactionRequest, steps_of};
use super::{GroupAccess, ScriptHints};
use crate::routing::fan_out::PartReply;

/// Copies the steps of proposals that [fit](super::fit()) as a whole, and have one protocol. The
/// proposals stay with their thread, which may give up on the round.
#[must_use]
pub fn joint_steps(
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
    }
}

/// Whether a script of a proposal is likely to need other groups than those of its declared keys.
#[must_use]
pub fn may_scatter(hints: &ScriptHints, proposal: &ProposalRequest) -> bool {
    let mut steps = proposal.items.iter().flat_map(|it| steps_of(proposal, it));
    steps.any(|it| hints.scatters(&it.command, it.args))
}

/// Appends the confirmations and replies for all items of a proposal. Takes the replies to its steps
/// from the front of `replies`.
pub fn answer_jointly<'r>(whole: &mut Proposal, replies: &mut impl Iterator<Item = &'r [u8]>) {
    let items = whole.request.items.len();
    let request = TransactionRequest::of_batch(&[&whole.request], &[items]);
    for span in &request.items {
        write_item(&request, span, &mut whole.outcome, |step, out| {
            let part = PartReply {
                keys: Vec::new(),
                reply: replies.next().expect("each step has a reply"),
            };
            write_step(request.steps[step], &[part], out)
        });
    }
    whole.outcome.answered = items;
}
