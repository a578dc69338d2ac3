//! Sorts a large hash or set by the hash seed of a new database, through a temporary file. In any
//! other order, a node that spills while it loads the value would rewrite a page for each element.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use bailiwick_authority::record::{ChunkCursor, put_end};
use bailiwick_keyspace::codec::put_bytes;
use bailiwick_keyspace::{Entry, KeyHash, Parts};

/// The size of the ranges of hashes, each of which is sorted in memory.
const RANGE_BYTES: usize = 4 << 20;
/// The size of chunks, and of the writes of each range.
const WRITE_BYTES: usize = 16 << 10;

/// The order of a value's elements under another seed.
pub(super) struct NewOrder {
    seed: u64,
    /// The number of parts of an element.
    parts: usize,
    ranges: usize,
}

/// The elements in a range of hashes.
#[derive(Clone, Default)]
struct HashRange {
    /// Offsets and lengths in the file.
    written: Vec<(u64, usize)>,
    buffer: Vec<u8>,
}

impl NewOrder {
    /// `None` if the value is small, or its order does not depend on a seed.
    pub(super) fn of(entry: &Entry, seed: u64) -> Option<Self> {
        let value = entry.value();
        let elements = value.elements()?;
        let parts = elements.hash_ordered()?;
        let ranges = elements.least_bytes().div_ceil(RANGE_BYTES);
        (ranges > 1).then_some(Self {
            seed,
            parts,
            ranges,
        })
    }

    /// Completes a record whose head is written. Calls `flush` between its chunks.
    pub(super) fn put_chunks(
        &self,
        entry: &Entry,
        file: &File,
        out: &mut Vec<u8>,
        flush: &mut dyn FnMut(&mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut chunk = Vec::new();
        for HashRange {
            written,
            mut buffer,
        } in self.divide(entry, file)?
        {
            for (offset, len) in written {
                let start = buffer.len();
                buffer.resize(start + len, 0);
                file.read_exact_at(&mut buffer[start..], offset)?;
            }
            let parts = Vec::from_iter(Parts::new(&buffer));
            let mut elements = Vec::from_iter(parts.chunks(self.parts));
            elements.sort_by_cached_key(|it| KeyHash::of(it[0], self.seed));
            for element in elements {
                if chunk.len() >= WRITE_BYTES {
                    put_bytes(out, &std::mem::take(&mut chunk));
                    flush(out)?;
                }
                element.iter().for_each(|part| put_bytes(&mut chunk, part));
            }
        }
        put_bytes(out, &chunk);
        put_end(out);
        Ok(())
    }

    fn divide(&self, entry: &Entry, file: &File) -> io::Result<Vec<HashRange>> {
        let (mut ranges, mut end) = (vec![HashRange::default(); self.ranges], 0);
        let (mut cursor, mut scratch, mut has_more) = (ChunkCursor::default(), Vec::new(), true);
        while has_more {
            let mut chunk = Vec::new();
            has_more = cursor
                .put_next(entry, &mut scratch, &mut chunk)
                .map_err(io::Error::other)?;
            for element in Vec::from_iter(Parts::chunked(&chunk)).chunks(self.parts) {
                let hash = u128::from(KeyHash::of(element[0], self.seed).0);
                let range = &mut ranges[((hash * self.ranges as u128) >> u64::BITS) as usize];
                element
                    .iter()
                    .for_each(|part| put_bytes(&mut range.buffer, part));
                if range.buffer.len() >= WRITE_BYTES {
                    let bytes = std::mem::take(&mut range.buffer);
                    file.write_all_at(&bytes, end)?;
                    range.written.push((end, bytes.len()));
                    end += bytes.len() as u64;
                }
            }
        }
        Ok(ranges)
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_keyspace::{Hash, Layout, NewValue, Object, Stamp};

    use super::*;

    #[test]
    fn the_elements_come_as_from_a_hash_with_the_new_seed() {
        let [old, new] = [1, 2].map(|seed| {
            let mut hash = Hash::default();
            for number in 0..3000_u32 {
                hash.set(
                    &number.to_le_bytes(),
                    &[number as u8; 3000],
                    &Layout::new(seed),
                );
            }
            Entry::new(
                b"",
                NewValue::Object(Object::Hash(hash)),
                None,
                Stamp::default(),
            )
        });
        let (file, mut sorted, mut expected) =
            (tempfile::tempfile().unwrap(), Vec::new(), Vec::new());
        let order = NewOrder::of(&old, 2).unwrap();
        order
            .put_chunks(&old, &file, &mut sorted, &mut |_| Ok(()))
            .unwrap();
        let mut cursor = ChunkCursor::default();
        while cursor
            .put_next(&new, &mut Vec::new(), &mut expected)
            .unwrap()
        {}
        assert!(Parts::chunked(&sorted).eq(Parts::chunked(&expected)));
    }
}
