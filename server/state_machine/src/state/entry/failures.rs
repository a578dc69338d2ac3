//! Marks what fails in a proposal that is encoded already: calls that have met damage, and requests
//! whose replies would be too long.

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::heads::entry_head;
use super::{
    FAILED, MOMENT, PROPOSAL_HEAD_BYTES, ProposalHead, TOO_LONG, decode_proposal_head,
    split_proposals,
};
use crate::commands::FailedCall;

/// The head of a proposal ends with the number and the size of its items.
const COUNTS_BYTES: usize = 2 * size_of::<u32>();

/// Returns an entry in whose replay these calls fail.
///
/// # Errors
/// The entry is malformed.
pub fn with_failures(entry: &[u8], failures: &[FailedCall]) -> Result<Vec<u8>, DecodeError> {
    let mut reader = Reader::new(entry);
    entry_head(&mut reader)?;
    let (entry_head, proposals) = entry.split_at(reader.at());
    let mut out = entry_head.to_vec();
    for (position, proposal) in split_proposals(proposals).enumerate() {
        let (head, bytes) = proposal?;
        let (mut added, mut count) = (Vec::new(), 0);
        for failure in failures.iter().filter(|it| it.proposal == position) {
            added.push(FAILED);
            put_varint(&mut added, failure.place.write);
            put_varint(&mut added, failure.place.call);
            put_bytes(&mut added, failure.error.0.as_bytes());
            count += 1;
        }
        prepend_items((&head, bytes), (count, &added), &mut out)?;
    }
    Ok(out)
}

/// Returns a proxied proposal in which the requests with these numbers are refused.
pub(in crate::state) fn with_refusals(
    proposal: &[u8],
    requests: &[usize],
) -> Result<Vec<u8>, DecodeError> {
    let (head, mut added, mut out) = (decode_proposal_head(proposal)?, Vec::new(), Vec::new());
    for request in requests {
        added.push(TOO_LONG);
        put_varint(&mut added, *request as u64);
    }
    prepend_items((&head, proposal), (requests.len() as u32, &added), &mut out)?;
    Ok(out)
}

/// Appends a proposal with so many further items before its own.
fn prepend_items(
    (head, proposal): (&ProposalHead, &[u8]),
    (count, added): (u32, &[u8]),
    out: &mut Vec<u8>,
) -> Result<(), DecodeError> {
    let items = &proposal[PROPOSAL_HEAD_BYTES..];
    let (moment, rest) = items.split_at(moment_len(items)?);
    out.extend_from_slice(&proposal[..PROPOSAL_HEAD_BYTES - COUNTS_BYTES]);
    out.extend((head.items + count).to_le_bytes());
    out.extend((head.items_bytes + added.len() as u32).to_le_bytes());
    for part in [moment, added, rest] {
        out.extend_from_slice(part);
    }
    Ok(())
}

/// The size of a MOMENT at the start of these items. It is only found there, so it stays first.
fn moment_len(items: &[u8]) -> Result<usize, DecodeError> {
    let [MOMENT, lead @ ..] = items else {
        return Ok(0);
    };
    let mut reader = Reader::new(lead);
    reader.varint()?;
    Ok(1 + reader.at())
}
