//! The answers of the groups, and the client's reply that is made of them.

use std::ops::Range;

use bailiwick_authority::transactions::PartReport;
use bailiwick_frame::{Encoder, Protocol, ReplyRef, reply};
use bailiwick_group::proposal::{Item, ProposalOutcome, TransactionStep};
use bailiwick_state_machine::commands::{CommandError, CommandRef, FanOut, Keys};
use bailiwick_state_machine::state::replace_reply;

use super::plan::TransactionPlan;
use super::request::{RequestStep, TransactionRequest};
use crate::routing::fan_out::{PartReply, UNEXPECTED_REPLY, error_of, merge};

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
            let end = at + reply::extent(&bytes[at..], protocol).ok()??;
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

    /// The string with which its first step has replied.
    pub(super) fn element(&self) -> Option<&[u8]> {
        ReplyRef::bulk(&self.outcome.replies[self.steps.first()?.clone()])
    }

    /// The size of the values that the group has lent.
    pub(super) fn loan_bytes(&self) -> usize {
        match self.report() {
            PartReport::Ready { values, .. } => values.len(),
            _ => 0,
        }
    }

    /// Stays the same while none of the group's keys is written.
    pub(super) fn versions(&self) -> Option<u64> {
        match self.report() {
            PartReport::Ready { versions, .. } => Some(versions),
            _ => None,
        }
    }
}

/// Writes the reply to an item from the answers of the decider and the participants.
pub(super) fn write_reply(
    (item, request): (&Item, &TransactionRequest<'_>),
    plan: &TransactionPlan<'_>,
    mut answers: Vec<PartAnswer>,
    outcome: &mut ProposalOutcome,
) {
    outcome.denied = std::mem::take(&mut answers[0].outcome.denied);
    if request.runs_script() {
        outcome.script_reads = answers[0].outcome.script_reads.take();
    }
    let mut by_step = vec![Vec::<PartReply<&[u8]>>::new(); request.steps.len()];
    for (assignment, answer) in std::iter::once(&plan.decider)
        .chain(&plan.participants)
        .zip(&answers)
    {
        for (planned, range) in assignment.steps.iter().zip(&answer.steps) {
            by_step[planned.step].push(PartReply {
                keys: planned.keys.clone().unwrap_or_default(),
                reply: &answer.outcome.replies[range.clone()],
            });
        }
    }
    for parts in &mut by_step {
        parts.sort_by_key(|part| part.keys.first().copied());
    }
    let (start, quota) = (outcome.replies.len(), outcome.room.quota(false));
    let out = &mut Encoder::limited(&mut outcome.replies, request.protocol, &quota);
    let mut steps = request.steps.iter().zip(&by_step);
    let mut write_next = |out: &mut Encoder<'_>| {
        let failure = steps
            .next()
            .and_then(|(step, parts)| write_step(*step, parts, out));
        outcome.failures.extend(failure);
    };
    match item {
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
        let error = match request.only_reads() {
            true => CommandError::REPLY_TOO_LONG,
            false => CommandError::REPLY_DROPPED,
        };
        replace_reply(out, start, &error);
    }
}

/// Writes the reply to a step, and returns its error if it has one.
fn write_step(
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
