//! [`ChunkCursor`]: writes the chunks of a record one by one, also of a value larger than memory.

use bailiwick_keyspace::codec::put_bytes;
use bailiwick_keyspace::{Entry, Object, ObjectRef, PageNeeds, Unreadable, ValueRef};

use super::put_end;

/// A chunk ends early with the piece that reaches this size. As many bytes of pages are held.
const CHUNK_BYTES: usize = 1 << 20;

/// A position in the value of a record whose head is written.
///
/// *Invariant: the chunks depend only on the pieces,* and not on which of them are in pages.
#[derive(Default)]
pub struct ChunkCursor {
    /// The number of pieces written.
    written: usize,
    /// The number of pieces in the last chunk.
    last_count: Option<usize>,
    /// The pages of the pieces before `held_end`.
    held: Option<Box<PageNeeds>>,
    held_end: usize,
}

impl ChunkCursor {
    /// Appends the next chunk. Returns false if the record is then complete. Overwrites `scratch`.
    ///
    /// # Errors
    /// A page cannot be read.
    pub fn put_next(
        &mut self,
        entry: &Entry,
        scratch: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> Result<bool, Unreadable> {
        let value = entry.value();
        let Some(elements) = value.elements() else {
            return Ok(false);
        };
        let piece_parts = match value {
            ValueRef::Object(ObjectRef::Hash(_) | ObjectRef::SortedSet(_)) => 2,
            _ => 1,
        };
        let (first, pieces) = (self.written, elements.pieces());
        let end = pieces.min(first + elements.pieces_at_once());
        scratch.clear();
        while self.written < end && scratch.len() < CHUNK_BYTES {
            // A visit cannot be stopped, and would encode large pieces only to have them dropped.
            let mut count = (end - self.written).min(self.last_count.map_or(end, |it| 2 * it));
            if entry.is_paged() {
                count = self.hold(entry, count)?;
            }
            let mut parts = 0_usize;
            elements.visit_pieces(self.written, count, &mut |part| {
                if scratch.len() < CHUNK_BYTES || !parts.is_multiple_of(piece_parts) {
                    put_bytes(scratch, part);
                    parts += 1;
                }
            });
            self.written += parts / piece_parts;
        }
        self.last_count = Some(self.written - first);
        put_bytes(out, scratch);
        if self.written == pieces {
            put_end(out);
        }
        Ok(self.written < pieces)
    }

    /// Holds the pages of up to `count` further pieces, and returns the number of those pieces.
    #[cold]
    fn hold(&mut self, entry: &Entry, mut count: usize) -> Result<usize, Unreadable> {
        let from = self.written;
        if from == self.held_end {
            while count > 1
                && let Some(value) = entry.resident_object().and_then(Object::paged)
            {
                let mut needs = PageNeeds::looking(CHUNK_BYTES);
                value.need_pieces(from..from + count, &mut needs);
                if !needs.is_full() {
                    break;
                }
                count /= 2;
            }
            // The earlier pages are released last, so that the one at the boundary is read once.
            drop(
                self.held
                    .replace(Box::new(entry.hold_pieces(from..from + count)?)),
            );
            self.held_end = from + count;
        }
        Ok(count.min(self.held_end - from))
    }
}
