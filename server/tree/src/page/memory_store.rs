//! [`MemoryStore`]: a disk for the tests of values.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;

use super::{LoadedPage, Page, PageBytes, PageLocator, PageStore, Unreadable};

/// Pages in memory, without a cache.
#[derive(Default)]
pub struct MemoryStore {
    /// Each page with the number of its holders, by id.
    pub pages: Mutex<BTreeMap<u32, (PageBytes, usize)>>,
    /// The number of pages read.
    pub reads: AtomicUsize,
    /// The number of pages written.
    pub writes: AtomicUsize,
    /// The memory of loaded pages.
    pub loaded_bytes: AtomicIsize,
    /// Its highest value.
    pub peak_loaded_bytes: AtomicIsize,
    /// Makes trees write pages back whenever they thaw one.
    pub lacks_memory: AtomicBool,
    page_bytes_max: usize,
}

impl MemoryStore {
    /// Creates a store for pages up to this size.
    #[must_use]
    pub fn new(page_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            page_bytes_max,
            ..Self::default()
        })
    }

    /// Returns it as trees take it.
    #[must_use]
    pub fn handle(self: &Arc<Self>) -> Arc<dyn PageStore> {
        self.clone()
    }
}

impl PageStore for MemoryStore {
    fn write_page(&self, bytes: PageBytes) -> io::Result<PageLocator> {
        let locator = PageLocator {
            id: self.writes.fetch_add(1, Relaxed) as u32,
            bytes: (bytes.shape.len() + bytes.content.len()) as u32,
            fingerprint: bytes.fingerprint(),
        };
        self.pages.lock().insert(locator.id, (bytes, 1));
        Ok(locator)
    }

    fn read_page(&self, page: PageLocator) -> Result<PageBytes, Unreadable> {
        self.reads.fetch_add(1, Relaxed);
        let bytes = self.pages.lock().get(&page.id).map(|it| it.0.clone());
        bytes
            .filter(|it| it.fingerprint() == page.fingerprint)
            .ok_or_else(|| Unreadable("the page is damaged".into()))
    }

    fn retain_page(&self, page: PageLocator) -> bool {
        let mut pages = self.pages.lock();
        pages.get_mut(&page.id).map(|it| it.1 += 1).is_some()
    }

    fn release_page(&self, page: PageLocator, _: usize) {
        let mut pages = self.pages.lock();
        match pages.get_mut(&page.id) {
            Some((_, holders @ 2..)) => *holders -= 1,
            _ => drop(pages.remove(&page.id)),
        }
    }

    fn cache_page(&self, _: &Page, _: &Arc<LoadedPage>) {}

    fn count_loaded(&self, bytes: isize) {
        let loaded = self.loaded_bytes.fetch_add(bytes, Relaxed) + bytes;
        self.peak_loaded_bytes.fetch_max(loaded, Relaxed);
    }

    fn count_thawed(&self, _: isize) -> bool {
        !self.lacks_memory.load(Relaxed)
    }

    fn page_bytes_max(&self) -> usize {
        self.page_bytes_max
    }

    fn give_up(&self, error: &Unreadable) -> ! {
        panic!("{error}")
    }
}
