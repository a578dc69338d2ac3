//! [`RecordLoader`]: reads one record chunk by chunk, and spills its value meanwhile.

use std::io;
use std::sync::Arc;

use bailiwick_keyspace::{
    Aggregate, Elements, Entry, HashLoader, JsonLoader, Layout, ListLoader, Loader, NewValue,
    Object, PageStore, Paged, Parts, SetLoader, SketchLoader, SortedSetLoader, StreamLoader,
};

use super::skeleton::SkeletonLoader;
use super::{
    KIND_HASH, KIND_JSON, KIND_LIST, KIND_SET, KIND_SKETCH, KIND_SORTED_SET, KIND_STREAM,
    RecordHead, Stop, take, take_bytes,
};

/// A value grows by at least this much between two spills, so that its pages are full.
const GROWTH_BYTES: usize = 256 << 10;

/// Where a value that is being loaded goes, whenever it takes more memory than allowed.
pub struct SpillLimit {
    pub store: Arc<dyn PageStore>,
    pub max_bytes: usize,
}

/// A [`Loader`] of any type, or that of a skeleton.
pub(super) trait ChunkLoader: Send + Sync {
    fn add_chunk(&mut self, chunk: &[u8]) -> Option<()>;
    fn memory_bytes(&self) -> usize;
    fn spill_to(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()>;
    fn into_value(self: Box<Self>) -> Option<Object>;
}

impl<L: Loader<Value: Aggregate>> ChunkLoader for L {
    fn add_chunk(&mut self, chunk: &[u8]) -> Option<()> {
        let mut parts = Parts::new(chunk);
        self.add(&mut parts).filter(|()| parts.is_done())
    }

    fn memory_bytes(&self) -> usize {
        self.heap_bytes()
    }

    fn spill_to(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        self.spill(store)
    }

    fn into_value(self: Box<Self>) -> Option<Object> {
        let value = L::finish(*self).filter(|it| !Elements::is_empty(it));
        value.map(Aggregate::into_object)
    }
}

/// A record or a skeleton of which the head has been read.
pub struct RecordLoader {
    head: RecordHead,
    key: Vec<u8>,
    value: Box<dyn ChunkLoader>,
    /// The memory of the value after the last spill.
    kept_bytes: usize,
}

impl RecordLoader {
    /// Takes a head. With `pages`, it is that of a skeleton whose pages are there.
    ///
    /// # Errors
    /// It is incomplete, or not that of a large value. Nothing is taken.
    pub fn begin(
        rest: &mut &[u8],
        seed: u64,
        pages: Option<Arc<dyn PageStore>>,
    ) -> Result<Self, Stop> {
        let mut after = *rest;
        let head = RecordHead::take(&mut after)?;
        let begin = match head.kind {
            KIND_LIST => begin_value::<ListLoader>,
            KIND_SET => begin_value::<SetLoader>,
            KIND_HASH => begin_value::<HashLoader>,
            KIND_SORTED_SET => begin_value::<SortedSetLoader>,
            KIND_STREAM => begin_value::<StreamLoader>,
            KIND_SKETCH => begin_value::<SketchLoader>,
            KIND_JSON => begin_value::<JsonLoader>,
            _ => return Err(Stop::Malformed),
        };
        let key = take_bytes(&mut after)?;
        let [representation] = take(&mut after)?;
        let value = begin(representation, seed, pages).ok_or(Stop::Malformed)?;
        *rest = after;
        Ok(Self {
            head,
            key: key.to_vec(),
            value,
            kept_bytes: 0,
        })
    }

    /// Returns the key of the record.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Takes all complete chunks, up to the end of the record.
    ///
    /// # Errors
    /// The record goes on, or a chunk is invalid.
    pub fn take_chunks(
        &mut self,
        rest: &mut &[u8],
        limit: Option<&SpillLimit>,
    ) -> Result<(), Stop> {
        loop {
            let mut after = *rest;
            let chunk = take_bytes(&mut after)?;
            *rest = after;
            if chunk.is_empty() {
                return Ok(());
            }
            self.value.add_chunk(chunk).ok_or(Stop::Malformed)?;
            if let Some(limit) = limit
                && self.value.memory_bytes() > limit.max_bytes.max(self.kept_bytes + GROWTH_BYTES)
            {
                // The store reports its failures, and the items stay in memory.
                let _ = self.value.spill_to(&limit.store);
                self.kept_bytes = self.value.memory_bytes();
            }
        }
    }

    /// Returns the database and the entry, after the end of the record; `None` if it is invalid.
    #[must_use]
    pub fn finish(self) -> Option<(usize, Entry)> {
        let (head, value) = (self.head, NewValue::Object(self.value.into_value()?));
        Some((
            head.database,
            Entry::new(&self.key, value, head.expires_at_ms, head.stamp),
        ))
    }
}

fn begin_value<L: Loader<Value: Aggregate + Paged>>(
    representation: u8,
    seed: u64,
    pages: Option<Arc<dyn PageStore>>,
) -> Option<Box<dyn ChunkLoader>> {
    match pages {
        Some(store) => Some(Box::new(SkeletonLoader::new::<L::Value>(store, seed))),
        None => Some(Box::new(L::new(
            representation,
            &Layout::of_anything(seed),
        )?)),
    }
}
