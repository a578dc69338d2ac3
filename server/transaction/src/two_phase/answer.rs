//! The answers of the groups, and the client's reply that is made of them.

use std::ops::Range;

use bailiwick_authority::transactions::PartReport;
use bailiwick_cluster::routing::fan_out::error_of;
use bailiwick_frame::{Protocol, ReplyRef, reply};
use bailiwick_group::proposal::{ItemCall, ProposalOutcome};
use bailiwick_state_machine::commands::CommandError;

use super::plan::{PlannedStep, TransactionPlan};
use crate::reply::{write_item, write_step};
use crate::request::TransactionRequest;
use crate::split::PartReply;

/// Maximum size of the replies that a batch accepts from a group before the decision.
const MAX_BATCH_REPLY_BYTES: usize = 16 << 20;

/// A group's answer to its part: the replies of its steps, and a report that can be decoded.
pub(super) struct PartAnswer {
    /// Keeps the memory of the replies counted.
    outcome: ProposalOutcome,
    steps: Vec<Range<usize>>,
    report_at: usize,
}

impl PartAnswer {
    pub(super) fn parse(outcome: ProposalOutcome, protocol: Protocol) -> Option<Self> {
        let bytes = &outcome.replies;
        let mut at = bytes.iter().position(|byte| *byte == b'\n')? + 1;
        let mut steps = Vec::new();
        while at < bytes.len() {
            let end = at + reply::extent_at_any_depth(&bytes[at..], protocol)?;
            steps.push(std::mem::replace(&mut at, end)..end);
        }
        let report_at = steps.pop()?.start;
        PartReport::decode(ReplyRef::bulk(&bytes[report_at..])?)?;
        Some(Self {
            outcome,
            steps,
            report_at,
        })
    }

    pub(super) fn report(&self) -> PartReport<'_> {
        let bytes = ReplyRef::bulk(&self.outcome.replies[self.report_at..]);
        bytes
            .and_then(PartReport::decode)
            .expect("it was decoded before")
    }

    /// Whether the replies of the steps are too long together, or one has exceeded their quota.
    pub(super) fn is_too_long_for_batch(&self) -> bool {
        let replacements = [CommandError::REPLY_TOO_LONG, CommandError::REPLY_DROPPED];
        let replies = &self.outcome.replies;
        let mut errors = (self.steps.iter()).filter_map(|it| error_of(&replies[it.clone()]));
        self.report_at > MAX_BATCH_REPLY_BYTES || errors.any(|error| replacements.contains(&error))
    }

    /// The string with which its first step has replied.
    pub(super) fn element(&self) -> Option<&[u8]> {
        ReplyRef::bulk(&self.outcome.replies[self.steps.first()?.clone()])
    }

    /// The size of the report, with the values and replies that the group has lent.
    pub(super) fn loan_bytes(&self) -> usize {
        self.outcome.replies.len() - self.report_at
    }

    /// Whether clients have to wait until the participant has applied its verdict.
    pub(super) fn is_release_awaited(&self) -> bool {
        matches!(
            self.report(),
            PartReport::Ready {
                is_release_awaited: true,
                ..
            }
        )
    }

    /// Stays the same while none of the group's keys is written.
    pub(super) fn versions(&self) -> Option<u64> {
        match self.report() {
            PartReport::Ready { versions, .. } => Some(versions),
            _ => None,
        }
    }
}

/// The steps of one group whose replies are yet to be used.
struct AnswerCursor<'a> {
    steps: &'a [PlannedStep<'a>],
    ranges: std::slice::Iter<'a, Range<usize>>,
    replies: &'a [u8],
}

/// Appends the reply to each item to the outcome of its proposal, from the answers of the decider and
/// the participants.
pub(super) fn write_replies(
    request: &TransactionRequest<'_>,
    plan: &TransactionPlan<'_>,
    mut answers: Vec<PartAnswer>,
    outcomes: &mut [&mut ProposalOutcome],
) {
    // Scripts run in the decider, which has told their calls apart by its steps.
    let decided = &mut answers[0].outcome;
    let span_of = |step: usize| &request.items[plan.decider.steps[step].item];
    for (step, call) in decided.denied.drain(..) {
        let span = span_of(step);
        outcomes[span.proposal].denied.push((span.position, call));
    }
    for call in decided.calls.drain(..) {
        let span = span_of(call.item);
        let item = span.position;
        outcomes[span.proposal]
            .calls
            .push(ItemCall { item, ..call });
    }
    // A client that caches has its batches to itself.
    if let [only] = outcomes
        && request.runs_script()
    {
        only.script_reads = decided.script_reads.take();
    }
    let cursors = plan
        .assignments()
        .zip(&answers)
        .map(|(assignment, answer)| AnswerCursor {
            steps: &assignment.steps,
            ranges: answer.steps.iter(),
            replies: &answer.outcome.replies,
        });
    let (mut cursors, mut parts) = (Vec::from_iter(cursors), Vec::<PartReply<&[u8]>>::new());
    for span in &request.items {
        let (item, steps) = ((span.item, request.protocol), request.steps_in(span));
        let (mut indexes, outcome) = (span.steps.clone(), &mut *outcomes[span.proposal]);
        write_item(item, steps.iter().copied(), outcome, |step, out| {
            let index = indexes.next()?;
            parts.clear();
            for cursor in &mut cursors {
                while let [planned, rest @ ..] = cursor.steps
                    && planned.step == index
                {
                    cursor.steps = rest;
                    if let Some(range) = cursor.ranges.next() {
                        let keys = planned.split_keys(&plan.table).iter();
                        parts.push(PartReply {
                            keys: keys.map(|it| it.argument).collect(),
                            reply: &cursor.replies[range.clone()],
                        });
                    }
                }
            }
            parts.sort_by_key(|part| part.keys.first().copied());
            write_step(step, &parts, out)
        });
    }
}
