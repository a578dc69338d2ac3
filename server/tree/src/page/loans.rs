//! [`Loans`]: the pages that a tree has handed out references into.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use super::{LoadedPage, Page, Unreadable};

const BRANCHES: u32 = 4;

/// Loaded pages, in a trie by their ids. It only grows while it is shared, so lookups take no lock,
/// and their results live as long as the borrow of the tree. A clone is empty.
#[derive(Default)]
pub(crate) struct Loans {
    root: OnceLock<Box<Loan>>,
    bytes: AtomicUsize,
}

struct Loan {
    page: Page,
    loaded: Arc<LoadedPage>,
    below: [OnceLock<Box<Loan>>; BRANCHES as usize],
}

impl Loans {
    /// Returns the items of a page. Calls `load` unless they are lent already.
    pub(crate) fn lend(
        &self,
        page: &Page,
        load: &dyn Fn() -> Result<Arc<LoadedPage>, Unreadable>,
    ) -> Result<&LoadedPage, Unreadable> {
        let (mut place, mut digits) = (&self.root, page.locator().id);
        loop {
            let Some(loan) = place.get() else {
                // `get_or_init` would make lookups of other pages wait for this read.
                let loaded = load()?;
                let bytes = loaded.memory_bytes();
                let loan = Loan {
                    page: page.clone(),
                    loaded,
                    below: Default::default(),
                };
                if place.set(Box::new(loan)).is_ok() {
                    self.bytes.fetch_add(bytes, Relaxed);
                }
                continue;
            };
            if loan.page.identity() == page.identity() {
                return Ok(&loan.loaded);
            }
            place = &loan.below[(digits % BRANCHES) as usize];
            digits /= BRANCHES;
        }
    }

    /// Returns the memory of all lent pages.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }
}

impl Clone for Loans {
    fn clone(&self) -> Self {
        Self::default()
    }
}
