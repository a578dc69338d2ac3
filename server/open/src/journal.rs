//! The records of journals and snapshots.
//!
//! A record is its type, the length of its body (5 bytes), the CRC-32C of the body, the CRC-32C of
//! these ten bytes, and the body. The header has a checksum of its own so that reading can go on
//! behind damage: the other copies have what was lost.

use crc32c::crc32c;

use crate::clock::Memory;
use crate::codec::{Input, put_numbers};
use crate::steady_time::TimeNote;

const HEADER_BYTES: usize = 14;

/// An empty key with an empty delta. Builds of level 6 ignore what follows, so a node can return to
/// such a build, which would take a new type of record for damage.
pub(crate) const NOTE: &[u8] = &[0; 4];

/// What follows [`NOTE`].
pub(crate) struct NodeNote {
    pub has_lost: bool,
    pub visible: Memory,
    /// Builds of level 7 ignore it.
    pub steady: Option<TimeNote>,
}

impl NodeNote {
    /// Returns the body of a record, including [`NOTE`].
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = [NOTE, &[self.has_lost.into()]].concat();
        let correction = self.visible.correction_ms.cast_unsigned();
        put_numbers(&mut body, &[self.visible.time_ms, correction]);
        if let Some(steady) = &self.steady {
            steady.put(&mut body);
        }
        body
    }

    pub(crate) fn decode(mut input: Input<'_>) -> Option<Self> {
        Some(Self {
            has_lost: input.flag()?,
            visible: Memory {
                time_ms: input.number()?,
                correction_ms: input.number()?.cast_signed(),
            },
            steady: TimeNote::take(&mut input),
        })
    }
}

/// The type of a record. Numbers are never used again for another layout.
#[derive(Clone, Copy)]
pub(crate) enum Record {
    /// A key and a delta. One that begins with [`NOTE`] is a note about the node instead.
    Merge = 1,
    /// A key that is dropped, and optionally the state that it has instead.
    Replace = 2,
    /// What the node knows about itself and the others.
    Node = 3,
}

/// What to do with the bytes of [`Engine::take_journal`](crate::Engine::take_journal).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flush {
    /// To be reported when they are on disk.
    pub position: u64,
    /// They must be synced first, even on a node that does not sync the writes of clients.
    pub must_sync: bool,
}

/// Invariant: `persisted <= position`.
#[derive(Default)]
pub(crate) struct Journal {
    pub unwritten: Vec<u8>,
    /// Bytes appended in this run.
    pub position: u64,
    pub persisted: u64,
    pub must_sync: bool,
    /// When the disk counts as stalled, unless it confirms something before.
    pub stalls_at_ms: Option<u64>,
    pub is_stalled: bool,
}

impl Journal {
    pub(crate) fn unpersisted_bytes(&self) -> u64 {
        self.position - self.persisted
    }

    pub(crate) fn set_persisted(&mut self, position: u64) {
        if position > self.persisted {
            (self.persisted, self.stalls_at_ms, self.is_stalled) = (position, None, false);
        }
    }

    pub(crate) fn append(&mut self, record: Record, body: &[u8]) {
        put_record(&mut self.unwritten, record, body);
        self.position += (HEADER_BYTES + body.len()) as u64;
    }

    /// For records that no other node could replace if they were damaged.
    pub(crate) fn append_twice(&mut self, record: Record, body: &[u8]) {
        self.append(record, body);
        self.append(record, body);
    }
}

pub(crate) fn put_record(out: &mut Vec<u8>, record: Record, body: &[u8]) {
    let mut header = [record as u8; HEADER_BYTES];
    header[1..6].copy_from_slice(&(body.len() as u64).to_le_bytes()[..5]);
    header[6..10].copy_from_slice(&crc32c(body).to_le_bytes());
    let check = crc32c(&header[..10]);
    header[10..].copy_from_slice(&check.to_le_bytes());
    out.extend_from_slice(&header);
    out.extend_from_slice(body);
}

/// Calls `each` with every record, and with `None` for every damaged stretch. Returns the length
/// without a torn tail.
pub(crate) fn read_records(bytes: &[u8], mut each: impl FnMut(Option<(Record, &[u8])>)) -> usize {
    let (mut at, mut end) = (0, 0);
    while let Some((header, rest)) = bytes[at..].split_first_chunk() {
        let Some((record, len)) = parse_header(header) else {
            at += 1;
            continue;
        };
        let Some(body) = rest.get(..len) else { break };
        if at > end {
            each(None);
        }
        each((header[6..10] == crc32c(body).to_le_bytes()).then_some((record, body)));
        at += HEADER_BYTES + len;
        end = at;
    }
    // After a power cut a file may end with zeros.
    if at > end && bytes[end..].iter().any(|byte| *byte != 0) {
        each(None);
    }
    end
}

/// Whether a journal or snapshot has a damaged record. A torn tail is none.
#[must_use]
pub fn has_damage(bytes: &[u8]) -> bool {
    let mut is_damaged = false;
    read_records(bytes, |record| is_damaged |= record.is_none());
    is_damaged
}

fn parse_header(header: &[u8; HEADER_BYTES]) -> Option<(Record, usize)> {
    let records = [Record::Merge, Record::Replace, Record::Node];
    let record = records.into_iter().find(|it| *it as u8 == header[0])?;
    let len = header[1..6]
        .iter()
        .rfold(0, |len, byte| len << 8 | usize::from(*byte));
    (header[10..] == crc32c(&header[..10]).to_le_bytes()).then_some((record, len))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECORD_BYTES: usize = HEADER_BYTES + 4;

    fn three() -> Vec<u8> {
        let mut bytes = Vec::new();
        (0..3).for_each(|n| put_record(&mut bytes, Record::Merge, &[n; 4]));
        bytes
    }

    #[test]
    fn a_flipped_bit_costs_one_record_and_is_reported() {
        for at in 0..three().len() {
            let (mut bytes, mut read) = (three(), Vec::new());
            bytes[at] ^= 2;
            read_records(&bytes, |record| read.push(record.map(|it| it.1[0])));
            let mut expected = [Some(0), Some(1), Some(2)];
            expected[at / RECORD_BYTES] = None;
            assert_eq!(read, expected, "byte {at}");
        }
    }

    #[test]
    fn a_torn_tail_is_no_damage() {
        for len in 0..=three().len() {
            let end = read_records(&three()[..len], |record| assert!(record.is_some()));
            assert_eq!(end, len - len % RECORD_BYTES);
        }
    }
}
