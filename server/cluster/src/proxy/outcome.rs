//! Hands requests the replies that came from other nodes.

use std::collections::BTreeMap;

use bailiwick_frame::{Encoder, Protocol, reply};
use bailiwick_group::proposal::{Item, Proposal, Unserved};
use bailiwick_keyspace::codec::DecodeError;
use bailiwick_state_machine::commands::{CommandError, add_script_reads};
use bailiwick_state_machine::state::{ProxiedReply, decode_replies};

/// Gives the unanswered requests of a request batch their replies: all of them or, where a part is
/// enough, the first ones, at least one.
///
/// The bytes come from another node. Each reply is checked, because a client that got half a reply,
/// or two for one request, would match every later reply with the wrong request.
///
/// # Errors
/// The outcomes do not match these requests; no reply was given then.
pub(crate) fn distribute(
    body: &[u8],
    proposals: &mut [Box<Proposal>],
    part_is_enough: bool,
) -> Result<(), DecodeError> {
    let mut outcomes = decode_replies(body)?;
    // By the number of their outcome, counted from 1.
    let (mut keys_read, mut number) = (BTreeMap::new(), 0_usize);
    outcomes.retain_mut(|outcome| {
        if let ProxiedReply::KeysRead(keys) = outcome {
            keys_read.insert(number, std::mem::take(keys));
            return false;
        }
        number += 1;
        true
    });
    let has_reply = |item: &&Item| matches!(item, Item::Command { .. } | Item::Transaction(_));
    let requests = proposals.iter().flat_map(|proposal| {
        let pending = proposal.request.items[proposal.outcome.answered..].iter();
        pending.filter(has_reply)
    });
    let count = requests.clone().count();
    let makes_sense = match part_is_enough {
        true => (1..=count).contains(&outcomes.len()),
        false => outcomes.len() == count,
    };
    let is_reply = |(outcome, item): (&ProxiedReply<'_>, &Item)| match outcome {
        ProxiedReply::Done(reply) | ProxiedReply::Failed(reply) => {
            // In a transaction, SUBSCRIBE confirms each channel, and this node writes the
            // confirmations.
            matches!(item, Item::Transaction(_)) || is_one(reply)
        }
        ProxiedReply::Discarded(reply) => matches!(item, Item::Transaction(_)) && is_one(reply),
        ProxiedReply::NotServed(_) | ProxiedReply::KeysRead(_) => true,
    };
    if !makes_sense || !outcomes.iter().zip(requests).all(is_reply) {
        return Err(DecodeError::Malformed(body.len()));
    }
    let mut outcomes = outcomes.into_iter().zip(1..);
    for proposal in proposals {
        proposal.outcome.begin_script_reads(&proposal.request);
        let pending = proposal.request.items[proposal.outcome.answered..]
            .iter()
            .filter(has_reply);
        let mut own = outcomes.by_ref().take(pending.count());
        while !proposal.is_answered() {
            let at = proposal.outcome.answered;
            if has_reply(&&proposal.request.items[at]) {
                let Some((outcome, number)) = own.next() else {
                    if proposal.has_enough_before(at) {
                        proposal.hand_back(at);
                    }
                    return Ok(());
                };
                if proposal.request.reader > 0 && proposal.request.runs_script {
                    add_script_reads(
                        &mut proposal.outcome.script_reads,
                        keys_read.remove(&number),
                    );
                }
                if !give(outcome, proposal, at) {
                    break;
                }
            }
            proposal.outcome.answered += 1;
        }
        // These belong to requests that were handed back.
        own.for_each(drop);
    }
    Ok(())
}

/// Whether this is exactly one reply, in either protocol version: a reply that was kept for a
/// waiting client is in that client's version, whichever the node fetches it in.
fn is_one(bytes: &[u8]) -> bool {
    let mut versions = [Protocol::Resp2, Protocol::Resp3].into_iter();
    versions.any(|version| reply::is_one(bytes, version))
}

/// Gives an item its reply; false if it was handed back instead.
fn give(outcome: ProxiedReply<'_>, proposal: &mut Proposal, at: usize) -> bool {
    let item = &proposal.request.items[at];
    let reply = match outcome {
        ProxiedReply::NotServed(not_served) => {
            let start = proposal.outcome.replies.len();
            item.confirm(&mut proposal.outcome.replies);
            let text = not_served.to_string();
            Encoder::new(&mut proposal.outcome.replies, proposal.request.protocol).error(&text);
            proposal.outcome.is_discarded |= matches!(item, Item::Transaction(_));
            let reply = start..proposal.outcome.replies.len();
            proposal.outcome.unserved.push(Unserved {
                item: at,
                reply,
                not_served,
            });
            return true;
        }
        ProxiedReply::Discarded(reply) => {
            proposal.outcome.is_discarded = true;
            reply
        }
        ProxiedReply::Failed(reply) => {
            if let Item::Command { command, .. } = item {
                let text = String::from_utf8_lossy(reply.trim_ascii_end());
                let error = CommandError::composed(text.trim_start_matches('-').to_owned());
                // It had to share the room with the replies before it, and may fit by itself.
                if error == CommandError::REPLY_TOO_LONG
                    && at >= proposal.request.repeatable_from.max(1)
                {
                    proposal.hand_back(at);
                    return false;
                }
                proposal.outcome.failures.push((*command, error));
            }
            reply
        }
        ProxiedReply::Done(reply) => reply,
        ProxiedReply::KeysRead(_) => unreachable!("these were taken out"),
    };
    proposal.add_reply(at, reply)
}

#[cfg(test)]
mod tests;
