//! Pages: bottom nodes that are on disk.
//!
//! *Invariant: a page never changes.* An edit first *thaws* it into an ordinary node. A lookup
//! takes a [loan](Loans) instead, and leaves the nodes as they are. So a snapshot that shares a
//! page keeps nothing in memory that others have read.

mod catch;
mod loans;
mod memory_store;
mod needs;
mod store;

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

pub use self::catch::catch_damage;
pub(crate) use self::loans::Loans;
pub use self::memory_store::MemoryStore;
pub use self::needs::PageNeeds;
pub use self::store::{PageBytes, PageLocator, PageStore, Unreadable};
use crate::item::Item;

use crate::tree::{CountedTree, Items, PageRecord};

static PAGES_ARE_USED: AtomicBool = AtomicBool::new(false);
static ANY_HAS_FAILED: AtomicBool = AtomicBool::new(false);

/// Makes the [summary](Page::summary) of a page from its items.
pub type Summarize<T> = fn(Items<'_, T>) -> Vec<u8>;

/// An item that can be stored in a page.
pub trait Pageable: Item {
    /// The most [`Pageable::stored_bytes`] in a page of several items.
    const PAGE_BYTES: usize;

    /// Whether replicas may divide the same elements into different items. If not, pages have no
    /// shape.
    const HAS_LOCAL_SHAPE: bool = false;

    /// A [`PageRecord`] has a summary that is not empty in place of the key. So it must extend the
    /// encoded key, and [`Pageable::decode_key`] must accept it.
    const SUMMARIZE: Option<Summarize<Self>> = None;

    /// Returns [`Item::heap_bytes`] without what that reserves for later edits.
    fn loaded_bytes(&self) -> usize {
        self.heap_bytes()
    }

    /// Returns the approximate size of its encoding.
    fn stored_bytes(&self) -> usize {
        self.content_bytes()
    }

    /// Whether it must stay in memory. It then reports no memory, and a full page of
    /// [`Pageable::stored_bytes`], which keeps it out of its neighbours' pages. It is never bulky.
    fn is_pinned(&self) -> bool {
        false
    }

    /// Appends the item to a page.
    fn encode(&self, page: &mut PageBytes);

    /// Returns the items of a page, with the keys, counts and content sizes that they had; `None`
    /// if the bytes are invalid.
    fn decode(page: &PageBytes) -> Option<Vec<Self>>;

    /// Applies a page's summary to its first item, for [`CountedTree::amend`]. Key and sizes must stay.
    fn amend(&mut self, _summary: &[u8]) {}

    /// Encodes a key for the directory in a checkpoint.
    fn encode_key(key: &Self::Key) -> Vec<u8>;

    /// Reverses [`Pageable::encode_key`].
    fn decode_key(bytes: &[u8]) -> Option<Self::Key>;

    /// Returns the memory behind a key, which the directory keeps for each page.
    fn key_heap_bytes(_key: &Self::Key) -> usize {
        0
    }

    /// Returns the content of another replica's page, from the elements of this tree. Reads only
    /// pages that `needs` holds. Required if [`Pageable::HAS_LOCAL_SHAPE`].
    fn copy_content(
        _tree: &CountedTree<Self>,
        _record: &PageRecord,
        _needs: &mut PageNeeds,
    ) -> Option<Vec<u8>> {
        None
    }

    /// Returns a shape that divides the content of a page into this number of items.
    fn shape_for(_content: &[u8], _items: usize) -> Option<Vec<u8>> {
        Some(Vec::new())
    }
}

/// A handle that keeps a page on disk.
#[derive(Clone)]
pub struct Page(triomphe::Arc<StoredPage>);

struct StoredPage {
    store: Arc<dyn PageStore>,
    locator: PageLocator,
    items: u32,
    key_heap_bytes: u32,
    summary: Box<[u8]>,
    has_failed: AtomicBool,
    decode: fn(&Page, &PageBytes) -> Option<LoadedPage>,
    /// Locked during a read, so that concurrent requests share it.
    loaded: Mutex<Weak<LoadedPage>>,
}

/// The items of a page. While they are held, reading the page neither waits nor fails.
pub struct LoadedPage {
    slots: Box<dyn Any + Send + Sync>,
    memory_bytes: usize,
    store: Arc<dyn PageStore>,
}

impl Page {
    /// Takes over a page that the store has retained. `key` is that of its first item.
    pub(crate) fn new<T: Pageable>(
        store: &Arc<dyn PageStore>,
        locator: PageLocator,
        items: usize,
        key: &T::Key,
        summary: Option<Vec<u8>>,
    ) -> Self {
        if !Self::are_used() {
            PAGES_ARE_USED.store(true, Relaxed);
        }
        Self(triomphe::Arc::new(StoredPage {
            store: store.clone(),
            locator,
            items: items as u32,
            key_heap_bytes: T::key_heap_bytes(key) as u32,
            summary: summary.unwrap_or_default().into(),
            has_failed: AtomicBool::new(false),
            decode: LoadedPage::decode::<T>,
            loaded: Mutex::default(),
        }))
    }

    /// Whether this process has ever had a page. Until then, commands need not look for any.
    #[must_use]
    #[inline]
    pub fn are_used() -> bool {
        PAGES_ARE_USED.load(Relaxed)
    }

    /// Returns where it is stored.
    #[must_use]
    pub fn locator(&self) -> PageLocator {
        self.0.locator
    }

    /// Returns what [`Pageable::SUMMARIZE`] keeps in memory of its items.
    #[must_use]
    pub fn summary(&self) -> &[u8] {
        &self.0.summary
    }

    /// Whether it belongs to this store.
    #[must_use]
    pub fn is_in(&self, store: &dyn PageStore) -> bool {
        std::ptr::addr_eq(&raw const *self.0.store, store)
    }

    /// Returns a number that only its clones have, as long as any of them exists.
    #[must_use]
    pub fn identity(&self) -> usize {
        self.0.identity()
    }

    /// Returns its items if they are in memory. Never waits.
    #[must_use]
    pub fn loaded(&self) -> Option<Arc<LoadedPage>> {
        self.0.loaded.try_lock()?.upgrade()
    }

    /// Returns its items, and offers them to the cache. Blocks unless they are in memory.
    ///
    /// # Errors
    /// It is damaged, or the disk fails.
    pub fn load(&self) -> Result<Arc<LoadedPage>, Unreadable> {
        let loaded = self.load_uncached()?;
        self.0.store.cache_page(self, &loaded);
        Ok(loaded)
    }

    fn load_uncached(&self) -> Result<Arc<LoadedPage>, Unreadable> {
        let mut known = self.0.loaded.lock();
        if let Some(loaded) = known.upgrade() {
            return Ok(loaded);
        }
        let decoded = (self.0.decode)(self, &self.read()?);
        let loaded =
            Arc::new(decoded.ok_or_else(|| Unreadable("a page on disk is malformed".into()))?);
        *known = Arc::downgrade(&loaded);
        Ok(loaded)
    }

    pub(crate) fn read(&self) -> Result<PageBytes, Unreadable> {
        let read = self.0.store.read_page(self.locator());
        self.0.has_failed.store(read.is_err(), Relaxed);
        read.inspect_err(|_| ANY_HAS_FAILED.store(true, Relaxed))
    }

    /// Whether this process has ever failed to read a page.
    #[must_use]
    pub fn any_has_failed() -> bool {
        ANY_HAS_FAILED.load(Relaxed)
    }

    /// Whether its last read has failed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.0.has_failed.load(Relaxed)
    }

    pub(crate) fn items(&self) -> usize {
        self.0.items as usize
    }

    /// Returns the memory of the handle, the summary and the page's first key.
    pub(crate) fn heap_bytes(&self) -> usize {
        size_of::<usize>()
            + size_of::<StoredPage>()
            + self.0.key_heap_bytes as usize
            + self.0.summary.len()
    }
}

impl StoredPage {
    fn identity(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

impl Drop for StoredPage {
    fn drop(&mut self) {
        self.store.release_page(self.locator, self.identity());
    }
}

impl LoadedPage {
    fn decode<T: Pageable>(page: &Page, bytes: &PageBytes) -> Option<Self> {
        let mut items = T::decode(bytes).filter(|items| items.len() == page.items())?;
        items.first_mut()?.amend(page.summary());
        let item_bytes: usize = items.iter().map(T::loaded_bytes).sum();
        let slots: Vec<Option<T>> = items.into_iter().map(Some).collect();
        let memory_bytes = size_of::<Self>() + size_of_val(&*slots) + item_bytes;
        page.0.store.count_loaded(memory_bytes as isize);
        Some(Self {
            slots: Box::new(slots),
            memory_bytes,
            store: page.0.store.clone(),
        })
    }

    /// Returns the memory of its items.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(crate) fn slots<T: Item>(&self) -> &[Option<T>] {
        let slots: &Vec<_> = self.slots.downcast_ref().expect("a page has one type");
        slots
    }
}

impl Drop for LoadedPage {
    fn drop(&mut self) {
        self.store.count_loaded(-(self.memory_bytes as isize));
    }
}
