//! A tier as the store of pages. They share their ids, holders and files with whole values.
//!
//! ```text
//! page = content | shape | length of the shape u32 | XXH3 of both, seeded by fingerprint and id u64
//! ```
//!
//! The fingerprint is the checksum of the content, and is kept in the value's directory.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bailiwick_keyspace::{
    ColdStore, DamagedPage, LoadedPage, Page, PageBytes, PageLocator, PageStore, Unreadable,
};

use super::holders::Held;
use super::{Damage, END_ID, Tier, damage, sealed, unsealed};

const TRAILER_BYTES: usize = size_of::<u32>() + size_of::<u64>();

/// Commands write pages back themselves once they have thawed this much since the walk's last step.
const THAWED_MAX_BYTES: i64 = 32 << 20;

impl Tier {
    /// Returns it as values take it.
    #[must_use]
    pub fn page_store(self: &Arc<Self>) -> Arc<dyn PageStore> {
        self.clone()
    }

    /// Lowers the size of pages, and with it that of the smallest paged value. For tests.
    pub fn limit_pages(&self, bytes: usize) {
        self.page_bytes_max.store(bytes, Relaxed);
    }

    /// Returns the memory of its cached pages.
    #[must_use]
    pub fn page_cache_bytes(&self) -> u64 {
        self.page_cache.lock().bytes()
    }

    /// Stores a page under an id that the caller retains.
    pub(super) fn rewrite_page(&self, page: PageLocator, bytes: PageBytes) -> io::Result<()> {
        let Some(_allowed) = self.page_writes.try_read() else {
            return Err(io::Error::new(
                ErrorKind::WouldBlock,
                "the files are being replaced",
            ));
        };
        let PageBytes {
            mut shape,
            mut content,
        } = bytes;
        shape.extend((shape.len() as u32).to_le_bytes());
        content.extend(sealed(&mut shape, &page.fingerprint.to_le_bytes(), page.id));
        self.put(page.id, &content)
    }

    fn stored_page(&self, page: PageLocator) -> io::Result<PageBytes> {
        let stored = self.files.get(page.id)?;
        let stored = stored.ok_or_else(|| damage("it is missing"))?;
        split_page(stored, page).ok_or_else(|| damage("its checksum is wrong"))
    }
}

impl PageStore for Tier {
    fn write_page(&self, bytes: PageBytes) -> io::Result<PageLocator> {
        let size = bytes.shape.len() + bytes.content.len() + TRAILER_BYTES;
        let size = u32::try_from(size).map_err(io::Error::other)?;
        let fingerprint = bytes.fingerprint();
        let id = self.holders.lock().take_id(size, true)?;
        let page = PageLocator {
            id,
            bytes: size,
            fingerprint,
        };
        self.has_new_work.store(true, Relaxed);
        self.rewrite_page(page, bytes)
            .inspect_err(|_| self.holders.lock().release(page.into()))?;
        Ok(page)
    }

    fn read_page(&self, page: PageLocator) -> Result<PageBytes, Unreadable> {
        if let Ok(bytes) = self.stored_page(page) {
            return Ok(bytes);
        }
        let _repairing = self.repairing.lock();
        let read = self
            .stored_page(page)
            .or_else(|cause| self.unwritten_copy(page).ok_or(cause));
        read.map_err(|cause| {
            if cause.kind() != ErrorKind::InvalidData {
                return Unreadable(
                    format!("a page cannot be read from disk ({})", cause.kind()).into(),
                );
            }
            let damage = Damage {
                id: page.id,
                error: Unreadable("a page is damaged on disk".into()),
                cause,
                is_repaired: false,
            };
            self.files.note_damage(&damage);
            damage.error
        })
    }

    fn repair_page(&self, page: &DamagedPage) -> bool {
        self.replace_page_by_copy(page)
    }

    fn retain_page(&self, page: PageLocator) -> bool {
        let mut holders = self.holders.lock();
        let exists = (END_ID + 1..self.saved_end.load(Relaxed)).contains(&page.id)
            && !holders.is_free(page.id);
        if exists {
            holders.retain(Held::from(page));
        }
        exists
    }

    fn release_page(&self, page: PageLocator, identity: usize) {
        self.page_cache.lock().remove(identity);
        self.forget_copy(page);
        self.holders.lock().release(page.into());
        self.has_new_work.store(true, Relaxed);
    }

    fn cache_page(&self, page: &Page, loaded: &Arc<LoadedPage>) {
        self.page_cache.lock().insert(page.identity(), loaded);
        self.has_new_work.store(true, Relaxed);
    }

    fn count_loaded(&self, bytes: isize) {
        self.count_memory(bytes);
    }

    fn count_thawed(&self, bytes: isize) -> bool {
        self.thawed_bytes.fetch_add(bytes as i64, Relaxed) + bytes as i64 <= THAWED_MAX_BYTES
    }

    fn whole_value_bytes(&self) -> u64 {
        self.whole_value_bytes.load(Relaxed)
    }

    fn page_bytes_max(&self) -> usize {
        self.page_bytes_max.load(Relaxed)
    }

    fn give_up(&self, error: &Unreadable) -> ! {
        self.files.give_up(error)
    }
}

fn split_page(mut stored: Vec<u8>, page: PageLocator) -> Option<PageBytes> {
    let shape_end = stored.len().checked_sub(TRAILER_BYTES)?;
    let shape_len = u32::from_le_bytes(*stored[shape_end..].first_chunk()?) as usize;
    let mut shape = stored.split_off(shape_end.checked_sub(shape_len)?);
    unsealed(&shape, &page.fingerprint.to_le_bytes(), page.id)?;
    shape.truncate(shape_len);
    Some(PageBytes {
        shape,
        content: stored,
    })
    .filter(|it| it.fingerprint() == page.fingerprint)
}
