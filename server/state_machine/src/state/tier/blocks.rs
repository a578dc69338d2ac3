//! Cold keys in a node's own checkpoints.
//!
//! ```text
//! cold block = (database | depth of the segment u8 | access u32 | its cold records)*
//! ```
//!
//! Each follows an empty block, which stands between two records of the content. So whoever passes a
//! checkpoint on can put the values in its place without reading the rest.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_authority::record::put_record;
use bailiwick_keyspace::codec::{Reader, put_bytes, put_varint};
use bailiwick_keyspace::{ColdKeys, Entry, Keyspace, Segment, Unreadable};

use super::{CheckpointPin, Tier};

/// Adds the cold keys of a segment to a block, and their values to a pin.
pub(in crate::state) fn put_segment(
    database: usize,
    segment: &Segment,
    pin: &CheckpointPin,
    out: &mut Vec<u8>,
) {
    let Some(keys) = segment.cold_keys().filter(|it| !it.is_empty()) else {
        return;
    };
    let (access, records) = keys.encoded();
    pin.add(keys.locators());
    put_varint(out, database as u64);
    out.push(segment.depth());
    out.extend_from_slice(&access.to_le_bytes());
    put_bytes(out, records);
}

/// Appends one of [`Tier::keys_of_block`] with its value, as content of a checkpoint.
///
/// # Errors
/// The value cannot be read.
pub fn put_cold_key(database: usize, stub: &Entry, out: &mut Vec<u8>) -> Result<(), Unreadable> {
    stub.load()
        .map(|()| put_record(stub, database, stub.stamp(), out))
}

impl Tier {
    /// The keys of a cold block with their databases; `None` if it is not of this tier. The caller
    /// holds the pin of its checkpoint.
    #[must_use]
    pub fn keys_of_block(self: &Arc<Self>, block: &[u8]) -> Option<Vec<(usize, Entry)>> {
        let mut all = Vec::new();
        self.read_block(block, |database, _, keys| {
            all.extend(keys.stubs().map(|it| (database, it)));
            Some(())
        })?;
        Some(all)
    }

    pub(in crate::state) fn restore_block(
        self: &Arc<Self>,
        block: &[u8],
        staged: Option<&[u8]>,
        keyspace: &mut Keyspace,
    ) -> Option<()> {
        self.seed.store(keyspace.seed(), Relaxed);
        self.read_block(block, |database, depth, keys| {
            if !self.keeps_access_clocks.load(Relaxed) && keys.has_access_clocks() {
                self.keeps_access_clocks.store(true, Relaxed);
            }
            keyspace.restore_cold(staged, database, depth, keys)
        })
    }

    fn read_block(
        self: &Arc<Self>,
        block: &[u8],
        mut take: impl FnMut(usize, u8, ColdKeys) -> Option<()>,
    ) -> Option<()> {
        let (mut reader, end) = (Reader::new(block), self.saved_end.load(Relaxed));
        while !reader.is_done() {
            let (database, [depth]) = (reader.varint().ok()?, reader.array().ok()?);
            let encoded = (
                u32::from_le_bytes(reader.array().ok()?),
                reader.string().ok()?,
            );
            take(
                database as usize,
                depth,
                ColdKeys::decode(self.clone(), encoded, end)?,
            )?;
        }
        Some(())
    }
}
