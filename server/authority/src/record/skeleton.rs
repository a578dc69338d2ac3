//! A *skeleton*: a paged value that only names its pages. It has the form of a record, with these
//! chunks:
//!
//! ```text
//! chunk = 0 | part of the frame, or: number of a tree, from 1 | (run, or NEXT_TREE u8)*
//! run   = HOT u8 | shape | content
//!     or: COLD u8 | id | bytes | fingerprint | items | elements | content bytes | first key
//! ```
//!
//! The frame comes first. Numbers are LEB128, and strings follow their lengths.

use std::io;
use std::sync::Arc;

use bailiwick_keyspace::codec::{DecodeError, Reader, put_bytes, put_tagged, put_varint};
use bailiwick_keyspace::{
    Aggregate, Layout, Object, PageBytes, PageLocator, PageRecord, PageStore, Paged, PagedTree,
    Parts, Run, Unreadable,
};

use super::loader::ChunkLoader;
use super::put_end;

const FRAME: u8 = 0;
const HOT: u8 = 0;
const COLD: u8 = 1;
const NEXT_TREE: u8 = 2;

/// A chunk ends with the run that reaches this size.
const CHUNK_BYTES: usize = 16 << 10;
/// Or this much for each tree, since writing or loading a chunk passes all trees.
const CHUNK_BYTES_PER_TREE: usize = 64;

/// Appends a part of a skeleton's frame as a chunk.
pub fn put_frame_part(part: &[u8], out: &mut Vec<u8>) {
    put_varint(out, 1 + part.len() as u64);
    out.push(FRAME);
    out.extend_from_slice(part);
}

/// A position in a skeleton whose head and frame are written.
#[derive(Default)]
pub struct RunCursor {
    /// The number of trees written.
    trees: usize,
    /// The number of items written of the next one.
    items: usize,
    /// The number of all trees, once a chunk is written.
    tree_count: usize,
}

impl RunCursor {
    /// Appends the next chunk, and passes the pages that it names to `keep`. Returns false if the
    /// skeleton is then complete.
    ///
    /// # Errors
    /// A page of another store cannot be read.
    pub fn put_next(
        &mut self,
        value: &dyn Paged,
        store: &dyn PageStore,
        keep: &dyn Fn(PageLocator),
        out: &mut Vec<u8>,
    ) -> Result<bool, Unreadable> {
        let (first, mut number, mut chunk, mut outcome) = (self.trees, 0, Vec::new(), Ok(()));
        put_varint(&mut chunk, first as u64 + 1);
        value.trees(&mut |tree| {
            if number == self.trees {
                outcome = self.put_runs(tree, store, keep, &mut chunk);
            }
            number += 1;
        });
        outcome?;
        self.tree_count = number;
        if first == number {
            put_end(out);
            return Ok(false);
        }
        put_bytes(out, &chunk);
        Ok(true)
    }

    fn put_runs(
        &mut self,
        tree: &dyn PagedTree,
        store: &dyn PageStore,
        keep: &dyn Fn(PageLocator),
        chunk: &mut Vec<u8>,
    ) -> Result<(), Unreadable> {
        while chunk.len() < CHUNK_BYTES.max(self.tree_count * CHUNK_BYTES_PER_TREE) {
            match tree.next_run(&mut self.items, store)? {
                Some(Run::Hot(bytes)) => {
                    chunk.push(HOT);
                    put_bytes(chunk, &bytes.shape);
                    put_bytes(chunk, &bytes.content);
                }
                Some(Run::Cold(page)) => {
                    let at = page.locator;
                    keep(at);
                    put_tagged(
                        chunk,
                        COLD,
                        &[at.id.into(), at.bytes.into(), at.fingerprint],
                    );
                    for number in [page.items, page.count, page.content_bytes] {
                        put_varint(chunk, number as u64);
                    }
                    put_bytes(chunk, &page.key);
                }
                None => {
                    chunk.push(NEXT_TREE);
                    (self.trees, self.items) = (self.trees + 1, 0);
                    break;
                }
            }
        }
        Ok(())
    }
}

/// `None` at the end of a tree.
fn take_run(reader: &mut Reader<'_>) -> Result<Option<Run>, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    Ok(Some(match reader.array()? {
        [HOT] => Run::Hot(PageBytes {
            shape: reader.string()?.to_vec(),
            content: reader.string()?.to_vec(),
        }),
        [COLD] => Run::Cold(PageRecord {
            locator: PageLocator {
                id: u32::try_from(reader.varint()?).map_err(|_| malformed)?,
                bytes: u32::try_from(reader.varint()?).map_err(|_| malformed)?,
                fingerprint: reader.varint()?,
            },
            items: reader.length()?,
            count: reader.length()?,
            content_bytes: reader.length()?,
            key: reader.string()?.to_vec(),
        }),
        [NEXT_TREE] => return Ok(None),
        _ => return Err(malformed),
    }))
}

/// Restores a value from the chunks of its skeleton. Reads no page.
pub(super) struct SkeletonLoader {
    store: Arc<dyn PageStore>,
    seed: u64,
    from_frame: fn(&mut Parts<'_>, &Layout) -> Option<Object>,
    frame: Vec<u8>,
    /// `None` until the frame is complete.
    value: Option<Object>,
}

impl SkeletonLoader {
    pub(super) fn new<T: Aggregate + Paged>(store: Arc<dyn PageStore>, seed: u64) -> Self {
        Self {
            store,
            seed,
            from_frame: |parts, layout| T::from_frame(parts, layout).map(T::into_object),
            frame: Vec::new(),
            value: None,
        }
    }
}

impl ChunkLoader for SkeletonLoader {
    fn add_chunk(&mut self, chunk: &[u8]) -> Option<()> {
        if self.value.is_none() {
            if let [FRAME, part @ ..] = chunk {
                put_bytes(&mut self.frame, part);
                return Some(());
            }
            let frame = std::mem::take(&mut self.frame);
            self.value =
                (self.from_frame)(&mut Parts::new(&frame), &Layout::of_anything(self.seed));
        }
        let mut reader = Reader::new(chunk);
        let (mut wanted, mut number, mut is_valid) = (reader.length().ok()?, 0, true);
        self.value.as_mut()?.paged_mut()?.trees_mut(&mut |tree| {
            number += 1;
            while is_valid && number == wanted && !reader.is_done() {
                match take_run(&mut reader) {
                    Ok(Some(run)) => is_valid = tree.push_run(&run, &self.store).is_some(),
                    Ok(None) => wanted += 1,
                    Err(_) => is_valid = false,
                }
            }
        });
        (is_valid && reader.is_done()).then_some(())
    }

    fn memory_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, Object::memory_bytes)
    }

    fn spill_to(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        let value = self.value.as_mut().and_then(Object::paged_mut);
        value.map_or(Ok(()), |it| it.spill_all(store))
    }

    fn into_value(self: Box<Self>) -> Option<Object> {
        self.value
    }
}
