//! A *skeleton*: a paged value that only names its pages. It has the form of a record, with these
//! chunks:
//!
//! ```text
//! chunk = 0 | part of the frame, or: number of a tree, from 1 | run*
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

/// A chunk ends with the run that reaches this size.
const CHUNK_BYTES: usize = 16 << 10;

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
        let (wanted, mut numbers, mut chunk) = (self.trees, 0.., None);
        value.trees(&mut |tree| {
            if numbers.next() == Some(wanted) {
                chunk = Some(self.next_chunk(tree, store, keep));
            }
        });
        let Some(chunk) = chunk else {
            put_end(out);
            return Ok(false);
        };
        put_bytes(out, &chunk?);
        Ok(true)
    }

    fn next_chunk(
        &mut self,
        tree: &dyn PagedTree,
        store: &dyn PageStore,
        keep: &dyn Fn(PageLocator),
    ) -> Result<Vec<u8>, Unreadable> {
        let mut chunk = Vec::new();
        put_varint(&mut chunk, self.trees as u64 + 1);
        while chunk.len() < CHUNK_BYTES {
            match tree.next_run(&mut self.items, store)? {
                Some(Run::Hot(bytes)) => {
                    chunk.push(HOT);
                    put_bytes(&mut chunk, &bytes.shape);
                    put_bytes(&mut chunk, &bytes.content);
                }
                Some(Run::Cold(page)) => {
                    let at = page.locator;
                    keep(at);
                    put_tagged(
                        &mut chunk,
                        COLD,
                        &[at.id.into(), at.bytes.into(), at.fingerprint],
                    );
                    for number in [page.items, page.count, page.content_bytes] {
                        put_varint(&mut chunk, number as u64);
                    }
                    put_bytes(&mut chunk, &page.key);
                }
                None => {
                    (self.trees, self.items) = (self.trees + 1, 0);
                    break;
                }
            }
        }
        Ok(chunk)
    }
}

fn take_run(reader: &mut Reader<'_>) -> Result<Run, DecodeError> {
    let malformed = DecodeError::Malformed(reader.at());
    Ok(match reader.array()? {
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
        _ => return Err(malformed),
    })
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
        let (wanted, mut numbers, mut is_valid) = (reader.length().ok()?, 1.., false);
        self.value.as_mut()?.paged_mut()?.trees_mut(&mut |tree| {
            if numbers.next() == Some(wanted) {
                is_valid = true;
                while is_valid && !reader.is_done() {
                    is_valid = take_run(&mut reader)
                        .is_ok_and(|run| tree.push_run(&run, &self.store).is_some());
                }
            }
        });
        is_valid.then_some(())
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
