//! Adds the calls that have met damage to their entry.

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_varint};

use super::heads::entry_head;
use super::{FAILED, MOMENT, PROPOSAL_HEAD_BYTES, split_proposals};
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
        let (mut added, mut count) = (Vec::new(), head.items);
        for failure in failures.iter().filter(|it| it.proposal == position) {
            added.push(FAILED);
            put_varint(&mut added, failure.place.write);
            put_varint(&mut added, failure.place.call);
            put_bytes(&mut added, failure.error.0.as_bytes());
            count += 1;
        }
        let items = &bytes[PROPOSAL_HEAD_BYTES..];
        let (moment, rest) = items.split_at(moment_len(items)?);
        out.extend_from_slice(&bytes[..PROPOSAL_HEAD_BYTES - COUNTS_BYTES]);
        out.extend(count.to_le_bytes());
        out.extend((head.items_bytes + added.len() as u32).to_le_bytes());
        for part in [moment, &added, rest] {
            out.extend_from_slice(part);
        }
    }
    Ok(out)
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
