//! Makes a client's replies of those that the groups have given.

use bailiwick_cluster::routing::fan_out::{UNEXPECTED_REPLY, error_of};
use bailiwick_frame::{Encoder, Protocol, ReplyRef};
use bailiwick_group::proposal::{Item, ProposalOutcome, TransactionStep};
use bailiwick_state_machine::commands::{CommandError, CommandRef, FanOut, Keys};
use bailiwick_state_machine::state::replace_reply;

use crate::request::RequestStep;
use crate::split::{PartReply, merge};

/// Appends the reply to an item, within the quota of its own client. `answer_step` gets each of its
/// `steps`, in order.
#[inline]
pub(crate) fn write_item<'a>(
    (item, protocol): (&Item, Protocol),
    mut steps: impl Iterator<Item = RequestStep<'a>>,
    outcome: &mut ProposalOutcome,
    mut answer_step: impl FnMut(RequestStep<'a>, &mut Encoder<'_>) -> Option<(CommandRef, CommandError)>,
) {
    item.confirm(&mut outcome.replies);
    if item.is_write() {
        outcome.room.owe(outcome.replies.len());
    }
    let (start, quota) = (outcome.replies.len(), outcome.room.quota(false));
    let out = &mut Encoder::limited(&mut outcome.replies, protocol, &quota);
    let mut only_reads = true;
    let mut write_next = |out: &mut Encoder<'_>| {
        if let Some(step) = steps.next() {
            only_reads &= step.only_reads();
            if let Some(failure) = answer_step(step, out) {
                outcome.failures.push(failure);
            }
        }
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
        let error = match only_reads {
            true => CommandError::REPLY_TOO_LONG,
            false => CommandError::REPLY_DROPPED,
        };
        replace_reply(out, start, &error);
    }
}

/// Writes the reply to a step, and returns its error if it has one.
pub(crate) fn write_step(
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
