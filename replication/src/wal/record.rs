//! The parts of the engine's records that this crate defines: an entry, and the sync mark.
//!
//! Owns the layout of an entry on disk, and its conversion for the engine, which expects protobuf
//! messages; an entry is only bytes, so nothing is encoded field by field or copied twice. The
//! records around the entries are the engine's, and [`super::scan`] checks them.
//!
//! Layout of an entry: index (u64), flags (u8), the sync mark if flag 1 is set, then the payload;
//! all numbers little-endian. The engine's checksum covers all of it.
//!
//! A *sync mark* states up to which offset the file was durable when the record was written. The
//! first entry of every append carries one, and so does every record without entries, under a key
//! of its own. After a crash it distinguishes a torn tail from damage, because records that were
//! not yet synced may reach the disk in any order.

use std::any::Any;
use std::sync::OnceLock;

use bytes::Bytes;
use protobuf::reflect::MessageDescriptor;
use protobuf::{
    Clear, CodedInputStream, CodedOutputStream, Message, ProtobufError, ProtobufResult,
    UnknownFields,
};

use crate::LogIndex;

/// Size of the head before an entry's payload, without the mark.
const HEAD_BYTES: usize = 9;
/// Set if a sync mark follows the flags.
const FLAG_MARK: u8 = 1;

/// The durable part of one file of the log when a record was formed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DurableExtent {
    /// A number that only this node knows, so that no client can forge a mark inside a value.
    pub(crate) tag: u64,
    /// The file's sequence number.
    pub(crate) seq: u32,
    /// Offset before which every byte of the file was durable.
    pub(crate) durable: u64,
}

impl DurableExtent {
    /// Encoded size.
    pub(crate) const BYTES: usize = 20;

    /// The encoded mark.
    pub(crate) fn encode(self) -> [u8; DurableExtent::BYTES] {
        let mut out = [0; DurableExtent::BYTES];
        out[..8].copy_from_slice(&self.tag.to_le_bytes());
        out[8..12].copy_from_slice(&self.seq.to_le_bytes());
        out[12..].copy_from_slice(&self.durable.to_le_bytes());
        out
    }

    /// The mark at the start of `bytes`.
    pub(crate) fn decode(bytes: &[u8]) -> Option<DurableExtent> {
        let bytes = bytes.get(..DurableExtent::BYTES)?;
        Some(DurableExtent {
            tag: u64::from_le_bytes(bytes[..8].try_into().ok()?),
            seq: u32::from_le_bytes(bytes[8..12].try_into().ok()?),
            durable: u64::from_le_bytes(bytes[12..].try_into().ok()?),
        })
    }

    /// The mark in the first entry of a block of encoded entries.
    pub(crate) fn of_entries(block: &[u8]) -> Option<DurableExtent> {
        (*block.get(HEAD_BYTES - 1)? & FLAG_MARK != 0)
            .then(|| DurableExtent::decode(&block[HEAD_BYTES..]))
            .flatten()
    }
}

/// One entry as the engine sees it: a protobuf message that is only bytes.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Record {
    pub(crate) index: LogIndex,
    pub(crate) mark: Option<DurableExtent>,
    /// The bytes that were appended.
    pub(crate) payload: Bytes,
    /// Further pieces of the payload; a record that was read has none.
    pub(crate) more: Vec<Bytes>,
}

impl Record {
    /// Reads a record, if the bytes can be an entry at all.
    fn decode(bytes: &[u8]) -> Option<Record> {
        let (index, rest) = bytes.split_first_chunk()?;
        let (mark, payload) = match rest.split_first()? {
            (0, rest) => (None, rest),
            (&FLAG_MARK, rest) => (
                Some(DurableExtent::decode(rest)?),
                &rest[DurableExtent::BYTES..],
            ),
            _ => return None,
        };
        Some(Record {
            index: LogIndex(u64::from_le_bytes(*index)),
            mark,
            payload: Bytes::copy_from_slice(payload),
            more: Vec::new(),
        })
    }
}

/// Tells the engine how to find an entry's index.
pub(crate) struct Extension;

impl raft_engine::MessageExt for Extension {
    type Entry = Record;

    fn index(entry: &Record) -> u64 {
        entry.index.0
    }
}

impl Clear for Record {
    fn clear(&mut self) {
        *self = Record::default();
    }
}

impl Message for Record {
    fn descriptor(&self) -> &'static MessageDescriptor {
        Self::descriptor_static()
    }

    fn is_initialized(&self) -> bool {
        true
    }

    fn merge_from(&mut self, input: &mut CodedInputStream<'_>) -> ProtobufResult<()> {
        let mut bytes = Vec::new();
        while !input.eof()? {
            bytes.push(input.read_raw_byte()?);
        }
        *self = Record::parse_from_bytes(&bytes)?;
        Ok(())
    }

    fn write_to_with_cached_sizes(&self, output: &mut CodedOutputStream<'_>) -> ProtobufResult<()> {
        let mut bytes = Vec::new();
        self.write_to_vec(&mut bytes)?;
        output.write_raw_bytes(&bytes)
    }

    fn write_to_vec(&self, out: &mut Vec<u8>) -> ProtobufResult<()> {
        out.reserve(self.compute_size() as usize);
        out.extend_from_slice(&self.index.0.to_le_bytes());
        out.push(if self.mark.is_some() { FLAG_MARK } else { 0 });
        if let Some(mark) = self.mark {
            out.extend_from_slice(&mark.encode());
        }
        out.extend_from_slice(&self.payload);
        self.more.iter().for_each(|it| out.extend_from_slice(it));
        Ok(())
    }

    fn parse_from_bytes(bytes: &[u8]) -> ProtobufResult<Self> {
        let reason = || std::io::Error::other("not an entry of this log");
        Record::decode(bytes).ok_or_else(|| ProtobufError::IoError(reason()))
    }

    fn compute_size(&self) -> u32 {
        let mark_bytes = self.mark.map_or(0, |_| DurableExtent::BYTES);
        let more_bytes: usize = self.more.iter().map(Bytes::len).sum();
        (HEAD_BYTES + mark_bytes + self.payload.len() + more_bytes) as u32
    }

    fn get_cached_size(&self) -> u32 {
        self.compute_size()
    }

    fn get_unknown_fields(&self) -> &UnknownFields {
        static NONE: OnceLock<UnknownFields> = OnceLock::new();
        NONE.get_or_init(UnknownFields::new)
    }

    fn mut_unknown_fields(&mut self) -> &mut UnknownFields {
        unreachable!("an entry is never parsed field by field, so it has no unknown fields")
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn new() -> Record {
        Record::default()
    }

    fn default_instance() -> &'static Record {
        static EMPTY: OnceLock<Record> = OnceLock::new();
        EMPTY.get_or_init(Record::default)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn an_entry_reads_back_as_it_was_written(
            index in 1u64..,
            payload in proptest::collection::vec(any::<u8>(), 0..200),
            mark in proptest::option::of((any::<u64>(), any::<u32>(), any::<u64>())),
        ) {
            let mark = mark.map(|(tag, seq, durable)| DurableExtent { tag, seq, durable });
            let record = Record { index: LogIndex(index), mark, payload: payload.into(), more: Vec::new() };
            let mut encoded = Vec::new();
            record.write_to_vec(&mut encoded).unwrap();
            prop_assert_eq!(DurableExtent::of_entries(&encoded), mark);
            prop_assert_eq!(record.compute_size() as usize, encoded.len());
            prop_assert_eq!(Record::parse_from_bytes(&encoded).unwrap(), record);
        }

        #[test]
        fn arbitrary_bytes_are_an_entry_or_an_error(
            bytes in proptest::collection::vec(any::<u8>(), 0..64),
        ) {
            if let Ok(record) = Record::parse_from_bytes(&bytes) {
                prop_assert!(record.payload.len() < bytes.len());
            }
        }
    }
}
