//! [`ListLoader`]: restoring a long list pack by pack.

use std::io;
use std::sync::Arc;

use bailiwick_tree::{PageStore, PagedTree};

use super::chunked::Chunked;
use super::pack::Pack;
use super::{CHUNKED, List, ListEncoding, PackLimit};
use crate::{Layout, Loader, Parts};

/// The packs of a long list that have been read so far.
pub struct ListLoader {
    chunked: Chunked,
    limit: PackLimit,
}

impl ListLoader {
    pub(super) fn with_limit(limit: PackLimit) -> Self {
        let chunked = Chunked::default();
        Self { chunked, limit }
    }

    /// Appends a pack; `None` if it is invalid.
    pub(super) fn add_pack(&mut self, entries: &[u8]) -> Option<()> {
        let pack = Pack::from_entries(entries).filter(|pack| pack.len() > 0)?;
        let is_fit = pack.len() == 1 || self.limit.allows(pack.listpack_bytes(), pack.len());
        is_fit.then(|| self.chunked.push_pack(pack, self.limit))
    }

    pub(super) fn into_list(self) -> List {
        let form = ListEncoding::Chunked(Box::new(self.chunked));
        List { form }
    }
}

impl Loader for ListLoader {
    type Value = List;

    fn new(representation: u8, layout: &Layout) -> Option<Self> {
        (representation == CHUNKED).then(|| Self::with_limit(PackLimit::of(&layout.thresholds)))
    }

    fn add(&mut self, parts: &mut Parts<'_>) -> Option<()> {
        parts.try_for_each(|entries| self.add_pack(entries))?;
        parts.is_done().then_some(())
    }

    fn heap_bytes(&self) -> usize {
        self.chunked.heap_bytes()
    }

    fn spill(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        self.chunked.links.spill(usize::MAX, store).map(drop)
    }

    fn finish(self) -> Option<List> {
        (self.chunked.len() > 0).then(|| self.into_list())
    }
}
