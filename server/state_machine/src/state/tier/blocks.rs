//! Cold keys and paged values in a node's own checkpoints.
//!
//! ```text
//! cold block  = (database | depth of the segment u8 | access u32 | its cold records)*
//! paged value = hash seed u64 | skeleton
//! ```
//!
//! A cold block follows an empty block, which stands between two records of the content. A paged value
//! follows two of them, and has blocks of its own. So whoever passes a checkpoint on can put the values
//! in their place without reading the rest.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_authority::record::{RecordLoader, SpillLimit, Stop, put_record, take};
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

/// Restores a paged value from its blocks. The caller holds the pin of their checkpoint.
#[derive(Default)]
pub struct PagedReader {
    /// The bytes of an incomplete head or chunk.
    pending: Vec<u8>,
    loader: Option<RecordLoader>,
}

impl PagedReader {
    /// Takes the next block, and returns the key with its database after the last one. The pages are
    /// in the store of `limit`.
    ///
    /// # Errors
    /// More blocks are needed, or they are not of this store.
    pub fn block(&mut self, block: &[u8], limit: &SpillLimit) -> Result<(usize, Entry), Stop> {
        self.pending.extend_from_slice(block);
        let mut rest = &self.pending[..];
        let mut loader = match self.loader.take() {
            Some(loader) => loader,
            None => {
                let seed = u64::from_le_bytes(take(&mut rest)?);
                RecordLoader::begin(&mut rest, seed, Some(limit.store.clone()))?
            }
        };
        if let Err(stop) = loader.take_chunks(&mut rest, Some(limit)) {
            let done = self.pending.len() - rest.len();
            self.pending.drain(..done);
            self.loader = Some(loader);
            return Err(stop);
        }
        loader
            .finish()
            .filter(|_| rest.is_empty())
            .ok_or(Stop::Malformed)
    }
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
