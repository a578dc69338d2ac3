//! Incremental writing of a frozen state.

use std::io;
use std::sync::Arc;

use bailiwick_authority::record::{ChunkCursor, RunCursor, put_frame_part, put_head};
use bailiwick_keyspace::codec::put_bytes;
use bailiwick_keyspace::{Entry, Object, PageStore, Paged, SharedSegment};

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
    /// The store whose pages the pin can keep.
    pages: Option<Arc<dyn PageStore>>,
    seed: u64,
}

/// A place within a value whose head is written.
enum ValuePosition {
    Record(ChunkCursor),
    Skeleton(RunCursor, Arc<dyn PageStore>, Arc<CheckpointPin>),
}

/// A place within a segment, whose entries keep their order as long as it is not written to.
struct SegmentPosition {
    database: usize,
    segment: SharedSegment,
    /// Number of entries written.
    entry: usize,
    /// Where the last step ended, if it was within the next entry.
    value: Option<ValuePosition>,
    /// The cold keys that are yet to be written with their values.
    stubs: Vec<Entry>,
}

impl ContentWriter {
    /// Creates a writer for the bytes in `out`, followed by these parts.
    pub(super) fn new(
        parts: Parts,
        out: Vec<u8>,
        pages: Option<Arc<dyn PageStore>>,
        seed: u64,
    ) -> Self {
        Self {
            parts,
            position: None,
            out,
            chunk: Vec::new(),
            oversized: None,
            pin: None,
            cold_block: Vec::new(),
            pages,
            seed,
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
                        value: None,
                        stubs,
                    }));
                }
                Part::Section(item, name) => {
                    self.flush_cold(sink)?;
                    self.out.push(item);
                    put_bytes(&mut self.out, &name);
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
            if entry.value().elements().is_none() {
                put_head(entry, position.database, entry.stamp(), &mut self.out);
            } else {
                let mut value = match position.value.take() {
                    Some(value) => value,
                    None => self.begin_value(position.database, entry, sink)?,
                };
                let mut has_more = true;
                while has_more {
                    if *chunks == STEP_CHUNKS {
                        position.value = Some(value);
                        return Ok(Some(position));
                    }
                    has_more = self.write_chunk(entry, &mut value, sink)?;
                    *chunks += 1;
                }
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

    /// Writes what precedes the chunks of a value, or its runs.
    fn begin_value(
        &mut self,
        database: usize,
        entry: &Entry,
        sink: &mut impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<ValuePosition> {
        let position = match (&self.pages, &self.pin) {
            (Some(store), Some(pin)) if entry.is_paged() => {
                ValuePosition::Skeleton(RunCursor::default(), store.clone(), pin.clone())
            }
            _ => {
                put_head(entry, database, entry.stamp(), &mut self.out);
                return Ok(ValuePosition::Record(ChunkCursor::default()));
            }
        };
        self.flush(sink)?;
        sink(&[])?;
        sink(&[])?;
        self.out.extend_from_slice(&self.seed.to_le_bytes());
        put_head(entry, database, entry.stamp(), &mut self.out);
        let mut written = Ok(());
        paged_value(entry).visit_frame(&mut |part| {
            if written.is_ok() {
                put_frame_part(part, &mut self.out);
                written = self.flush_if_full(sink);
            }
        });
        written.map(|()| position)
    }

    /// Returns whether the value has more chunks.
    fn write_chunk(
        &mut self,
        entry: &Entry,
        position: &mut ValuePosition,
        sink: &mut impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<bool> {
        let has_more = match position {
            ValuePosition::Record(chunks) => chunks.put_next(entry, &mut self.chunk, &mut self.out),
            ValuePosition::Skeleton(runs, store, pin) => runs.put_next(
                paged_value(entry),
                &**store,
                &|page| pin.add_page(page),
                &mut self.out,
            ),
        };
        let has_more = has_more.map_err(io::Error::other)?;
        match position {
            ValuePosition::Skeleton(..) if !has_more => self.flush(sink)?,
            _ => self.flush_if_full(sink)?,
        }
        Ok(has_more)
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

fn paged_value(entry: &Entry) -> &dyn Paged {
    let value = entry.resident_object().and_then(Object::paged);
    value.expect("only values with pages have skeletons")
}
