//! [`PageCache`]: the pages that were read last.

use std::sync::Arc;

use bailiwick_keyspace::LoadedPage;
use lru::LruCache;

/// It may always take this much, so that pages which were read ahead last until they are used.
const MIN_BYTES: u64 = 4 << 20;

/// Loaded pages by their identities.
pub(super) struct PageCache {
    pages: LruCache<usize, Arc<LoadedPage>>,
    bytes: u64,
    max_bytes: u64,
}

impl Default for PageCache {
    fn default() -> Self {
        Self {
            pages: LruCache::unbounded(),
            bytes: 0,
            max_bytes: MIN_BYTES,
        }
    }
}

impl PageCache {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn insert(&mut self, identity: usize, page: &Arc<LoadedPage>) {
        let bytes = page.memory_bytes() as u64;
        if self.pages.get(&identity).is_none() && bytes <= self.max_bytes / 2 {
            self.shrink_to(self.max_bytes - bytes);
            self.pages.put(identity, page.clone());
            self.bytes += bytes;
        }
    }

    pub(super) fn remove(&mut self, identity: usize) {
        self.bytes -= self
            .pages
            .pop(&identity)
            .map_or(0, |it| it.memory_bytes() as u64);
    }

    /// Lets it keep its size, and grow to its share of the memory, or a little if there is room.
    pub(super) fn allow(&mut self, share_bytes: u64, has_room: bool) {
        let growth = if has_room { MIN_BYTES } else { 0 };
        self.max_bytes = (self.bytes + growth).max(share_bytes).max(MIN_BYTES);
    }

    /// Drops about `bytes`, but keeps its share if it has one. Returns the size of the dropped pages.
    pub(super) fn release(&mut self, bytes: u64, share_bytes: Option<u64>) -> u64 {
        let (before, kept) = (self.bytes, share_bytes.map_or(0, |it| it.max(MIN_BYTES)));
        self.shrink_to(before.saturating_sub(bytes).max(kept));
        before - self.bytes
    }

    fn shrink_to(&mut self, bytes: u64) {
        while self.bytes > bytes
            && let Some((_, page)) = self.pages.pop_lru()
        {
            self.bytes -= page.memory_bytes() as u64;
        }
    }
}
