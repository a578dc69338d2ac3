//! One record while it is being filled.
//!
//! Owns the engine's batch, whose memory is reused from append to append, and the possible parts of
//! a record: a sync mark, a removal, a compaction, entries, values under keys. The engine applies
//! them in the order in which they were put. The caller decides what goes into a record, and writes
//! it. Nothing here fails: limits are asserted before.

use bytes::Bytes;
use raft_engine::{Command, LogBatch};

use super::group_log::FLOOR_KEY;
use super::record::{DurableExtent, Extension, Record};
use super::scan::MARK_KEY;
use crate::LogIndex;

/// Reused memory of one append.
pub(super) struct Scratch {
    pub(super) batch: LogBatch,
    records: Vec<Record>,
    /// True if the record changes the floor of a region.
    pub(super) moves_floor: bool,
}

impl Scratch {
    pub(super) fn new() -> Scratch {
        Scratch {
            batch: LogBatch::with_capacity(4),
            records: Vec::new(),
            moves_floor: false,
        }
    }

    /// Puts entries from index `first` on, with the sync mark in the first of them. Their payloads
    /// are within [`MAX_APPEND_BYTES`](crate::MAX_APPEND_BYTES).
    pub(super) fn put_entries(
        &mut self,
        region: u64,
        mark: DurableExtent,
        first: LogIndex,
        entries: &[Bytes],
    ) {
        let mut mark = Some(mark);
        self.records
            .extend((first.0..).zip(entries).map(|(index, entry)| Record {
                index: LogIndex(index),
                mark: mark.take(),
                payload: entry.clone(),
                more: Vec::new(),
            }));
        self.add_records(region);
    }

    /// Like [`Scratch::put_entries`], for one entry in at least one piece.
    pub(super) fn put_pieces(
        &mut self,
        region: u64,
        mark: DurableExtent,
        index: LogIndex,
        pieces: &[Bytes],
    ) {
        self.records.push(Record {
            index,
            mark: Some(mark),
            payload: pieces[0].clone(),
            more: pieces[1..].to_vec(),
        });
        self.add_records(region);
    }

    fn add_records(&mut self, region: u64) {
        let Scratch { batch, records, .. } = self;
        batch
            .add_entries::<Extension>(region, records)
            .expect("an append within its bound fits into a batch");
        records.clear();
    }

    /// Puts the sync mark of a record without entries: before anything else, since the scan looks
    /// for it there.
    pub(super) fn put_mark(&mut self, region: u64, mark: DurableExtent) {
        self.put(region, MARK_KEY.to_vec(), mark.encode().to_vec());
    }

    /// Marks the entries up to and including `up_to` as no longer needed.
    pub(super) fn put_compact(&mut self, region: u64, up_to: LogIndex) {
        let index = up_to.next().0;
        self.batch.add_command(region, Command::Compact { index });
    }

    /// Voids everything that was put for the region before.
    pub(super) fn put_clean(&mut self, region: u64) {
        self.moves_floor = true;
        self.batch.add_command(region, Command::Clean);
    }

    /// Stores a value under a caller's key.
    pub(super) fn put_value(&mut self, region: u64, key: &[u8], value: &[u8]) {
        self.put(region, meta_key(key), value.to_vec());
    }

    /// Notes that the entries up to this one are gone, even if the engine has them again.
    pub(super) fn put_floor(&mut self, region: u64, floor: LogIndex) {
        self.moves_floor = true;
        self.put_value(region, FLOOR_KEY, &floor.0.to_le_bytes());
    }

    fn put(&mut self, region: u64, key: Vec<u8>, value: Vec<u8>) {
        self.batch
            .put(region, key, value)
            .expect("our keys are not the engine's own");
    }
}

/// The engine's key for a caller's key, distinct from the engine's own and the mark's.
pub(super) fn meta_key(key: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 + key.len());
    out.push(b'k');
    out.extend_from_slice(key);
    out
}
