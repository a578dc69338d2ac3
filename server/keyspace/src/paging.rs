//! Values that go to disk in pages. `docs/internals/paging.md` has the design.
//!
//! Such a value consists of *trees*, whose items may be on disk, and a *frame*, which is all the
//! rest. Its entry stays in its table.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bailiwick_tree::{PageNeeds, PageStore, PageUsage, PagedTree};

use crate::{Layout, Parts};

/// See [`Item::BULKY_BYTES`](bailiwick_tree::Item::BULKY_BYTES). It exceeds every page of several
/// items, and every limit for the packs of a list.
pub(crate) const BULKY_BYTES: usize = 128 << 10;

/// A type whose large values can have pages.
pub trait Paged {
    /// Calls `visit` with each tree, in an order that follows from the frame. A compact value has
    /// none.
    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree));

    /// Like [`Paged::trees`], for moving their items to disk or back, and for filling the result of
    /// [`Paged::from_frame`].
    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree));

    /// Calls `visit` with the parts of the frame of a value that has trees. Reads no page.
    fn visit_frame(&self, visit: &mut dyn FnMut(&[u8]));

    /// Restores a value whose trees are empty. Until they are filled, only its trees and its memory
    /// may be looked at.
    fn from_frame(parts: &mut Parts<'_>, layout: &Layout) -> Option<Self>
    where
        Self: Sized;

    /// Adds the pages that [`Elements::visit_pieces`](crate::Elements::visit_pieces) reads for those
    /// of these pieces that exist.
    fn need_pieces(&self, pieces: Range<usize>, needs: &mut PageNeeds);

    /// Notes that its trees are about to be told this key. Returns false if they know it already.
    fn note_key(&self, _key: &[u8]) -> bool {
        true
    }

    /// Adds all pages.
    fn need_all(&self, needs: &mut PageNeeds) {
        self.trees(&mut |tree| tree.need_all(needs));
    }

    /// Returns the sums over its trees.
    fn page_usage(&self) -> PageUsage {
        let mut usage = PageUsage::default();
        self.trees(&mut |tree| usage += tree.usage());
        usage
    }

    /// Releases the pages that lookups have read.
    fn end_loans(&mut self) {
        self.trees_mut(&mut |tree| tree.end_loans());
    }

    /// Moves all items to disk that can go there. Blocks.
    ///
    /// # Errors
    /// The store fails. The value has lost nothing.
    fn spill_all(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        let mut outcome = Ok(());
        self.trees_mut(&mut |tree| {
            if outcome.is_ok() {
                outcome = tree.spill(usize::MAX, store).map(drop);
            }
        });
        outcome
    }
}

/// Restores one large value from the chunks of its record, which need not fit into memory together.
pub trait Loader: Sized + Send + Sync + 'static {
    /// The type of the value.
    type Value;

    /// Begins a value, unless this representation is compact or invalid.
    fn new(representation: u8, layout: &Layout) -> Option<Self>;

    /// Adds all parts of the next chunk, which has whole pieces; `None` if they are invalid.
    #[must_use]
    fn add(&mut self, parts: &mut Parts<'_>) -> Option<()>;

    /// Returns the memory that it takes.
    fn heap_bytes(&self) -> usize;

    /// Moves as much as it can to disk. Blocks.
    ///
    /// # Errors
    /// The store fails. Nothing is lost.
    fn spill(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()>;

    /// Returns the value; `None` if it is incomplete or invalid.
    fn finish(self) -> Option<Self::Value>;
}
