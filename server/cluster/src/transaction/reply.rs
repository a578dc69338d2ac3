//! The answers of the groups, and the client's reply that is made of them.

use std::ops::Range;

use bailiwick_authority::transactions::PartReport;
use bailiwick_frame::{Encoder, Protocol, ReplyRef, reply};
use bailiwick_group::proposal::{Item, ProposalOutcome, TransactionStep};
use bailiwick_state_machine::commands::{CommandError, CommandRef, FanOut, Keys};
use bailiwick_state_machine::state::replace_reply;

use super::plan::{PlannedStep, TransactionPlan};
use super::request::{ItemSpan, RequestStep, TransactionRequest};
use crate::routing::fan_out::{PartReply, UNEXPECTED_REPLY, error_of, merge};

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

    /// The time that the part has taken; 0 if it ran on another node.
    pub(super) fn nanos(&self) -> u64 {
        self.outcome.timings.iter().map(|it| it.nanos).sum()
    }

    /// The size of the report, with the values and replies that the group has lent.
    pub(super) fn loan_bytes(&self) -> usize {
        self.outcome.replies.len() - self.report_at
    }

    /// Whether a blocked move waits for one of the participant's keys.
    pub(super) fn has_blocked_move(&self) -> bool {
        matches!(
            self.report(),
            PartReport::Ready {
                has_blocked_move: true,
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
    if !request.is_batch {
        outcomes[0].denied = std::mem::take(&mut answers[0].outcome.denied);
        if request.runs_script() {
            outcomes[0].script_reads = answers[0].outcome.script_reads.take();
        }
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
        write_item(request, span, outcomes[span.proposal], |step, out| {
            parts.clear();
            for cursor in &mut cursors {
                while let [planned, rest @ ..] = cursor.steps
                    && planned.step == step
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
            write_step(request.steps[step], &parts, out)
        });
    }
}

/// Appends the reply to an item, within the quota of its own client. `answer_step` gets the index of each
/// of its steps.
pub(super) fn write_item(
    request: &TransactionRequest<'_>,
    span: &ItemSpan<'_>,
    outcome: &mut ProposalOutcome,
    mut answer_step: impl FnMut(usize, &mut Encoder<'_>) -> Option<(CommandRef, CommandError)>,
) {
    if request.is_batch {
        span.item.confirm(&mut outcome.replies);
    }
    if span.item.is_write() {
        outcome.room.owe(outcome.replies.len());
    }
    let (start, quota) = (outcome.replies.len(), outcome.room.quota(false));
    let out = &mut Encoder::limited(&mut outcome.replies, request.protocol, &quota);
    let mut steps = span.steps.clone();
    let mut write_next = |out: &mut Encoder<'_>| {
        let failure = steps.next().and_then(|step| answer_step(step, out));
        outcome.failures.extend(failure);
    };
    match span.item {
        Item::Transaction(transaction) => {
            out.array(transaction.steps.len());
            for step in &transaction.steps {
                match step {
                    TransactionStep::Answered(reply) => out.raw(reply),
                    TransactionStep::Command { .. } => write_next(out),
                }
            }
        }
        _ => write_next(out),
    }
    if out.is_cut() {
        let error = match request.steps_in(span).iter().all(|it| it.only_reads()) {
            true => CommandError::REPLY_TOO_LONG,
            false => CommandError::REPLY_DROPPED,
        };
        replace_reply(out, start, &error);
    }
}

/// Writes the reply to a step, and returns its error if it has one.
pub(super) fn write_step(
    step: RequestStep<'_>,
    parts: &[PartReply<&[u8]>],
    out: &mut Encoder<'_>,
) -> Option<(CommandRef, CommandError)> {
    let how = step.command.fan_out;
    let written = match (parts.iter().find_map(|it| error_of(it.reply)), parts) {
        (Some(error), [_, _, ..]) => Err(error),
        (_, [_, _, ..]) if matches!(how, FanOut::Sum | FanOut::Each | FanOut::Count) => {
            merge(how, step.keys().count(), parts, out)
        }
        (_, [_, _, ..]) if how == FanOut::Keys => concatenate(parts, out),
        (_, [_, _, ..]) if matches!(step.command.keys, Keys::Streams { .. }) => {
            write_streams(parts, out);
            Ok(())
        }
        // The parts of MSET, FLUSHALL and their like all have the same reply. LMOVE has that of its pop.
        (error, [first, ..]) => {
            out.raw(first.reply);
            return error.map(|error| (step.command, error));
        }
        (_, []) => Err(UNEXPECTED_REPLY),
    };
    let error = written.err()?;
    out.error(&error.to_string());
    Some((step.command, error))
}

/// Writes the elements of all these arrays as one.
fn concatenate(parts: &[PartReply<&[u8]>], out: &mut Encoder<'_>) -> Result<(), CommandError> {
    let lists = parts.iter().map(|it| ReplyRef::elements(it.reply));
    let lists: Vec<_> = lists.collect::<Option<_>>().ok_or(UNEXPECTED_REPLY)?;
    out.array(lists.iter().map(Vec::len).sum());
    lists.iter().flatten().for_each(|element| out.raw(element));
    Ok(())
}

/// Joins the replies for single streams, each of which is null or has that one stream.
fn write_streams(parts: &[PartReply<&[u8]>], out: &mut Encoder<'_>) {
    let streams = parts.iter().filter_map(|part| {
        (part.reply.strip_prefix(b"*1\r\n")).or_else(|| part.reply.strip_prefix(b"%1\r\n"))
    });
    match (streams.clone().count(), out.protocol()) {
        (0, _) => out.null_array(),
        (count, Protocol::Resp2) => out.array(count),
        (count, Protocol::Resp3) => out.map(count),
    }
    streams.for_each(|stream| out.raw(stream));
}
