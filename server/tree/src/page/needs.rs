//! [`PageNeeds`]: finding and reading pages before the lookups that need them, which can neither
//! fail nor let other work pass.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{LoadedPage, Page, Unreadable};

/// Rewrites a page that could not be read for this reason, or returns the error to report.
type PageRepair = Box<dyn Fn(&Page, &Unreadable) -> Result<(), Unreadable> + Send + Sync>;

/// Holds the pages that some work will read, up to a size.
pub struct PageNeeds {
    /// Whether it reads the pages that are not in memory.
    reads: bool,
    max_bytes: usize,
    bytes: usize,
    /// By identity. The handle keeps that unique.
    seen: BTreeMap<usize, (Page, Option<Arc<LoadedPage>>)>,
    /// Pages that are needed and not in memory. Once they are, others may turn out to be needed.
    pub missing: Vec<Page>,
    /// How often a page was added and is not held.
    pub misses: usize,
    /// The size of the further pages that it may verify without holding them.
    pub verifiable_bytes: usize,
    /// What is tried before a page counts as a failure.
    pub repair: Option<PageRepair>,
    /// Pages that are not in memory, and that later work will probably need.
    pub ahead: Vec<Page>,
    /// The first page that could not be read.
    pub failure: Option<(Page, Unreadable)>,
}

impl PageNeeds {
    /// Creates needs that never wait for the disk, and end with the page that exceeds `max_bytes`.
    #[must_use]
    pub fn looking(max_bytes: usize) -> Self {
        Self {
            reads: false,
            max_bytes,
            bytes: 0,
            seen: BTreeMap::new(),
            missing: Vec::new(),
            misses: 0,
            verifiable_bytes: 0,
            repair: None,
            ahead: Vec::new(),
            failure: None,
        }
    }

    /// Creates needs that read each page. Those beyond `max_bytes` are verified, but not held.
    #[must_use]
    pub fn reading(max_bytes: usize) -> Self {
        Self {
            reads: true,
            verifiable_bytes: usize::MAX,
            ..Self::looking(max_bytes)
        }
    }

    /// Adds a page. Returns whether it is held.
    pub fn add(&mut self, page: &Page) -> bool {
        let is_held = self.hold(page);
        self.misses += usize::from(!is_held);
        is_held
    }

    fn hold(&mut self, page: &Page) -> bool {
        if let Some((_, loaded)) = self.seen.get(&page.identity()) {
            return loaded.is_some();
        }
        if self.has_ended() {
            return false;
        }
        let read = || match (self.reads, self.is_full()) {
            (false, _) => Ok(page.loaded()),
            (true, false) => page.load_uncached().map(Some),
            (true, true) => page.read().map(|_| None),
        };
        let outcome = read().or_else(|error| match &self.repair {
            Some(repair) => repair(page, &error).and_then(|()| read()),
            None => Err(error),
        });
        let loaded = outcome.unwrap_or_else(|error| {
            self.failure = Some((page.clone(), error));
            None
        });
        let is_held = loaded.is_some();
        if !is_held && !self.reads {
            self.missing.push(page.clone());
        }
        let bytes = page.locator().bytes as usize;
        if self.is_full() {
            self.verifiable_bytes = self.verifiable_bytes.saturating_sub(bytes);
        } else {
            self.bytes += bytes;
            self.seen.insert(page.identity(), (page.clone(), loaded));
        }
        is_held
    }

    /// Returns the size on disk of the held and missing pages.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether it holds no further pages.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes > self.max_bytes
    }

    /// Whether adding further pages has no effect.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.failure.is_some() || (self.is_full() && self.verifiable_bytes == 0)
    }

    /// Returns the needs, which go on holding their pages.
    ///
    /// # Errors
    /// A page could not be read.
    pub fn into_result(mut self) -> Result<Self, Unreadable> {
        // It may hold a version of the value.
        self.repair = None;
        match self.failure.take() {
            Some((_, error)) => Err(error),
            None => Ok(self),
        }
    }
}
