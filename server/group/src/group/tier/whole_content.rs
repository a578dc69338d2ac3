//! [`WholeContent`]: the content of a checkpoint with the values that it only names, for another node
//! or a backup.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bailiwick_authority::record::{ChunkCursor, SpillLimit, Stop, put_head};
use bailiwick_keyspace::Entry;
use bailiwick_replication::{CheckpointHeader, CheckpointReader, LogIndex, checkpoint};
use bailiwick_state_machine::state::tier::{CheckpointPin, PagedReader, Tier, put_cold_key};

use super::NodeTier;
use crate::group::{Group, Shared};

/// Values are read so many at once, which leaves threads to clients, and up to this size.
const READS: usize = 16;
const READ_BYTES: usize = 256 << 10;
/// A paged value is rebuilt beside the live one, so it spills above this much memory.
const SKELETON_BYTES: usize = 16 << 20;

/// Reads a checkpoint. It yields the same pieces each time.
pub struct WholeContent {
    pub header: CheckpointHeader,
    reader: CheckpointReader,
    tiers: (Option<Arc<Tier>>, Arc<NodeTier>),
    /// The keys of the last cold block that are yet to come, with their databases.
    stubs: Vec<(usize, Entry)>,
    /// The paged value whose record has begun.
    paged: Option<(Entry, ChunkCursor)>,
    _pins: Vec<Arc<CheckpointPin>>,
}

impl Group {
    /// Opens its newest checkpoint, if it has one.
    ///
    /// # Errors
    /// That cannot be read.
    pub fn newest_content(&self) -> io::Result<Option<WholeContent>> {
        let directory = self.data().group_checkpoint_path(self.id);
        let listed = checkpoint::list(&directory).map_err(io::Error::other)?;
        listed.first().map_or(Ok(None), |it| {
            WholeContent::open(&self.shared, &directory, it.index)
        })
    }
}

impl WholeContent {
    /// `None` if there is no checkpoint at this index.
    pub(in crate::group) fn open(
        shared: &Shared,
        directory: &Path,
        index: LogIndex,
    ) -> io::Result<Option<Self>> {
        let pins = || {
            shared
                .tier
                .as_ref()
                .map(|it| it.pins_of(index))
                .unwrap_or_default()
        };
        let (before, listed) = (
            pins(),
            checkpoint::list(directory).map_err(io::Error::other)?,
        );
        let Some(file) = listed.iter().find(|it| it.index == index) else {
            return Ok(None);
        };
        let (header, reader) = CheckpointReader::open(&file.path).map_err(io::Error::other)?;
        let tiers = (
            shared.tier.as_ref().map(|it| it.values.clone()),
            shared.hooks.tier.clone(),
        );
        Ok(Some(Self {
            header,
            reader,
            tiers,
            stubs: Vec::new(),
            paged: None,
            _pins: [before, pins()].concat(),
        }))
    }

    /// The size of all pieces, about.
    pub(super) fn expected_bytes(&self) -> u64 {
        self.reader.total() + self.tiers.0.as_ref().map_or(0, |it| it.usage().bytes)
    }

    /// Replaces `out` by the next piece, which is not empty; false after the last. Blocks.
    ///
    /// # Errors
    /// The checkpoint or a value cannot be read.
    pub fn next_piece(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        if let Some((entry, chunks)) = &mut self.paged {
            let (mut scratch, mut has_more) = (Vec::new(), true);
            out.clear();
            while has_more && out.len() < READ_BYTES {
                has_more = chunks
                    .put_next(entry, &mut scratch, out)
                    .map_err(io::Error::other)?;
            }
            if !has_more {
                self.paged = None;
            }
            return Ok(true);
        }
        if self.stubs.is_empty() {
            let has_block = self.reader.next_block(out).map_err(io::Error::other)?;
            if !has_block || !out.is_empty() {
                return Ok(has_block);
            }
            self.reader.next_block(out).map_err(io::Error::other)?;
            if out.is_empty() {
                let (database, entry) = self.read_paged()?;
                put_head(&entry, database, entry.stamp(), out);
                self.paged = Some((entry, ChunkCursor::default()));
                return Ok(true);
            }
            let stubs = self.tiers.0.as_ref().and_then(|it| it.keys_of_block(out));
            self.stubs = stubs.ok_or_else(values_gone)?;
            // Ids were given out in the order of writing, so the disk is read mostly forwards.
            self.stubs
                .sort_by_key(|it| std::cmp::Reverse(it.1.cold_value().map(|it| it.locator().id)));
        }
        out.clear();
        while out.len() < READ_BYTES && !self.stubs.is_empty() {
            let (mut some, mut bytes) = (Vec::new(), 0);
            while let Some(key) = self
                .stubs
                .pop_if(|_| some.len() < READS && bytes < READ_BYTES)
            {
                bytes += key
                    .1
                    .cold_value()
                    .map_or(0, |it| it.locator().bytes as usize);
                some.push(key);
            }
            self.tiers.1.fetch_now(some.iter().map(|it| &it.1));
            some.iter()
                .try_for_each(|it| put_cold_key(it.0, &it.1, out))
                .map_err(io::Error::other)?;
        }
        Ok(true)
    }

    fn read_paged(&mut self) -> io::Result<(usize, Entry)> {
        let limit = SpillLimit {
            store: self.tiers.0.as_ref().ok_or_else(values_gone)?.page_store(),
            max_bytes: SKELETON_BYTES,
        };
        let (mut value, mut block) = (PagedReader::default(), Vec::new());
        while self
            .reader
            .next_block(&mut block)
            .map_err(io::Error::other)?
        {
            match value.block(&block, &limit) {
                Ok(key) => return Ok(key),
                Err(Stop::Incomplete) => {}
                Err(Stop::Malformed) => break,
            }
        }
        Err(values_gone())
    }
}

fn values_gone() -> io::Error {
    io::Error::other("the values of the checkpoint are gone")
}
