//! Incremental writing of a frozen state.

use std::io;

use bailiwick_keyspace::SharedSegment;
use bailiwick_keyspace::codec::put_bytes;

use super::Part;
use crate::record::{PARTITION, put_chunk, put_end, put_head};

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
        }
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
            let position = self.position.take().or_else(|| self.next_segment());
            let Some(position) = position else {
                for block in std::mem::take(&mut self.out).chunks(4 * BLOCK_BYTES) {
                    sink(block)?;
                }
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
    fn next_segment(&mut self) -> Option<SegmentPosition> {
        loop {
            match self.parts.next()? {
                Part::Segment(database, segment) => {
                    segment.prefetch_all();
                    return Some(SegmentPosition {
                        database,
                        segment,
                        entry: 0,
                        pieces: None,
                    });
                }
                Part::Partition(prefix) => {
                    self.out.push(PARTITION);
                    put_bytes(&mut self.out, &prefix);
                }
            }
        }
    }

    /// Writes a segment from `position` on. Returns where it stopped if that is not the end.
    fn write_segment(
        &mut self,
        mut position: SegmentPosition,
        chunks: &mut usize,
        sink: &mut impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Option<SegmentPosition>> {
        let segment = position.segment.clone();
        for entry in segment.iter().skip(position.entry) {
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
        Ok(None)
    }

    fn flush_if_full(&mut self, sink: &mut impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        if self.out.len() < BLOCK_BYTES {
            return Ok(());
        }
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
