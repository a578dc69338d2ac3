//! The interface between trees and the disk.

use std::io;
use std::sync::Arc;

use super::{LoadedPage, Page};
use crate::tree::DamagedPage;

/// A value or a page cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(pub Arc<str>);

impl Unreadable {
    /// Messages show this much of a key.
    pub const SHOWN_KEY_BYTES: usize = 100;

    /// Adds the key to the error of a page.
    #[must_use]
    pub fn with_key(&self, key: &[u8]) -> Self {
        let key = key[..key.len().min(Self::SHOWN_KEY_BYTES)].escape_ascii();
        Self(format!("{self}, in the value of key '{key}'").into())
    }
}

/// Where a page is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageLocator {
    /// Its number in the store.
    pub id: u32,
    /// Its size on disk when it was first written.
    pub bytes: u32,
    /// The result of [`PageBytes::fingerprint`].
    pub fingerprint: u64,
}

/// Encoded items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageBytes {
    /// What may differ between replicas, such as the division of the elements into items.
    pub shape: Vec<u8>,
    /// What depends only on the elements.
    pub content: Vec<u8>,
}

impl PageBytes {
    /// Returns a hash of the content, by which another replica's copy can be verified.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.content)
    }
}

/// Stores pages, and caches those that were read.
///
/// *Invariant: a page is kept as long as it was retained more often than released.*
pub trait PageStore: Send + Sync {
    /// Stores a page, and retains it once. Blocks.
    ///
    /// # Errors
    /// The disk is full or fails.
    fn write_page(&self, bytes: PageBytes) -> io::Result<PageLocator>;

    /// Reads a page, and verifies its fingerprint. Blocks.
    ///
    /// # Errors
    /// It is damaged, or the disk fails.
    fn read_page(&self, page: PageLocator) -> Result<PageBytes, Unreadable>;

    /// Rewrites a page from another replica's copy. Returns whether it has. Blocks.
    fn repair_page(&self, _page: &DamagedPage) -> bool {
        false
    }

    /// Counts one more holder. Returns false if the store cannot have this page.
    fn retain_page(&self, page: PageLocator) -> bool;

    /// Counts one less, and removes the page with this [identity](Page::identity) from the cache.
    fn release_page(&self, page: PageLocator, identity: usize);

    /// Offers a page to the cache, because it is in use.
    fn cache_page(&self, page: &Page, loaded: &Arc<LoadedPage>);

    /// Notes a change in the memory of loaded pages, which no tree counts.
    fn count_loaded(&self, bytes: isize);

    /// Notes a change in the memory that trees have taken for edited pages. Returns false if they
    /// must write some back before they take more.
    fn count_thawed(&self, bytes: isize) -> bool;

    /// An upper limit for [`Pageable::PAGE_BYTES`](crate::Pageable::PAGE_BYTES).
    fn page_bytes_max(&self) -> usize;

    /// Returns the size of the largest value that may be read into memory as a whole.
    fn whole_value_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Ends the process, since a page is needed where no error can be returned.
    fn give_up(&self, error: &Unreadable) -> !;
}
