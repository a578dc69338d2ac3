//! Incremental writing of a frozen state.

use std::io;
use std::sync::Arc;

use bailiwick_authority::record::{PARTITION, put_chunk, put_end, put_head};
use bailiwick_keyspace::codec::put_bytes;
use bailiwick_keyspace::{Entry, SharedSegment};

use super::Part;
use crate::state::tier::{CheckpointPin, blocks};

/// Size at which a block is handed to the sink.
pub(super) const BLOCK_BYTES: usize = 256 * 1024;

/// Number of chunks after which a step ends, even within a value.
const STEP_CHUNKS: usize = 16;

/// The parts to write, in order.
pub(super) type Parts = Box<dyn Iterator<Item = Part> + Send>;

/// Writes a frozen state step by step, freeing what has been written.
pub struct ContentWriter {
    parts: Parts,
    /// Where the last step ended, unless it was between two segments.
    position: Option<SegmentPosition>,
    out: Vec<u8>,
    chunk: Vec<u8>,
    /// The part that is too large to be written, if any.
    oversized: Option<&'static str>,
    /// If there is one, cold values stay where they are, and it keeps them.
    pin: Option<Arc<CheckpointPin>>,
    cold_block: Vec<u8>,
}

/// A place within a segment, whose entries keep their order as long as it is not written to.
struct SegmentPosition {
    database: usize,
    segment: SharedSegment,
    /// Number of entries written.
    entry: usize,
    /// Number of pieces written of the next entry's value; if set, the head of its record is
    /// written too.
    pieces: Option<usize>,
    /// The cold keys that are yet to be written with their values.
    stubs: Vec<Entry>,
}

impl ContentWriter {
    /// Creates a writer for the bytes in `out`, followed by these parts.
    pub(super) fn new(parts: Parts, out: Vec<u8>) -> Self {
        Self {
            parts,
            position: None,
            out,
            chunk: Vec::new(),
            oversized: None,
            pin: None,
            cold_block: Vec::new(),
        }
    }

    /// Makes it name the values that are on disk instead of copying them. The content is then of use
    /// only beside their files, and only if its blocks stay as they are cut.
    #[must_use]
    pub fn leaving_cold_values(self, pin: Option<Arc<CheckpointPin>>) -> Self {
        Self { pin, ..self }
    }

    /// Makes writing fail because this part of the state is too large for the format.
    pub(super) fn refuse(&mut self, part: &'static str) {
        self.oversized = Some(part);
    }

    /// Writes the next `count` segments, in blocks, to `sink`; fewer if a value has very many
    /// elements. Returns false when everything is written.
    pub fn step(
        &mut self,
        count: usize,
        mut sink: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<bool> {
        if let Some(part) = self.oversized {
            let reason = format!("{part} take more than 4 GiB, for which a checkpoint has no room");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
        }
        let mut chunks = 0;
        for _ in 0..count {
            let position = match self.position.take() {
                None => self.next_segment(&mut sink)?,
                position => position,
            };
            let Some(position) = position else {
                self.flush_cold(&mut sink)?;
                self.flush(&mut sink)?;
                return Ok(false);
            };
            self.position = self.write_segment(position, &mut chunks, &mut sink)?;
            if self.position.is_some() {
                break;
            }
        }
        Ok(true)
    }

    /// Returns the start of the next segment, after writing what comes before it.
    fn next_segment(
        &mut self,
        sink: &mut impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Option<SegmentPosition>> {
        while let Some(part) = self.parts.next() {
            match part {
                Part::Segment(database, segment) => {
                    let mut stubs = Vec::new();
                    match &self.pin {
                        Some(pin) => {
                            blocks::put_segment(database, &segment, pin, &mut self.cold_block)
                        }
                        None => {
                            stubs.extend(segment.cold_keys().into_iter().flat_map(|it| it.stubs()))
                        }
                    }
                    if self.cold_block.len() >= BLOCK_BYTES {
                        self.flush_cold(sink)?;
                    }
                    segment.prefetch_all();
                    return Ok(Some(SegmentPosition {
                        database,
                        segment,
                        entry: 0,
                        pieces: None,
                        stubs,
                    }));
                }
                Part::Partition(prefix) => {
                    self.flush_cold(sink)?;
                    self.out.push(PARTITION);
                    put_bytes(&mut self.out, &prefix);
                }
            }
        }
        Ok(None)
    }

    /// Writes a segment from `position` on. Returns where it stopped if that is not the end.
    fn write_segment(
        &mut self,
        mut position: SegmentPosition,
        chunks: &mut usize,
        sink: &mut impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Option<SegmentPosition>> {
        let segment = position.segment.clone();
        for entry in segment.resident().skip(position.entry) {
            if position.pieces.is_none() {
                put_head(entry, position.database, entry.stamp(), &mut self.out);
            }
            if let Some(elements) = entry.value().elements() {
                let mut from = position.pieces.take().unwrap_or(0);
                while from < elements.pieces() {
                    if *chunks == STEP_CHUNKS {
                        position.pieces = Some(from);
                        return Ok(Some(position));
                    }
                    put_chunk(elements, from, &mut self.chunk, &mut self.out);
                    self.flush_if_full(sink)?;
                    from += elements.pieces_at_once();
                    *chunks += 1;
                }
                put_end(&mut self.out);
            }
            self.flush_if_full(sink)?;
            position.entry += 1;
        }
        while let Some(stub) = position.stubs.pop() {
            blocks::put_cold_key(position.database, &stub, &mut self.out)
                .map_err(io::Error::other)?;
            if self.out.len() >= BLOCK_BYTES {
                return self.flush(sink).map(|()| Some(position));
            }
        }
        Ok(None)
    }

    fn flush_if_full(&mut self, sink: &mut impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        if self.out.len() < BLOCK_BYTES {
            return Ok(());
        }
        self.flush(sink)
    }

    /// Must be called between two records.
    fn flush_cold(&mut self, sink: &mut impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        if !self.cold_block.is_empty() {
            self.flush(sink)?;
            sink(&[])?;
            sink(&self.cold_block)?;
            self.cold_block.clear();
        }
        Ok(())
    }

    fn flush(&mut self, sink: &mut impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        for block in self.out.chunks(4 * BLOCK_BYTES) {
            sink(block)?;
        }
        self.out.clear();
        self.out.shrink_to(2 * BLOCK_BYTES);
        self.chunk.clear();
        self.chunk.shrink_to(BLOCK_BYTES);
        Ok(())
    }
}
