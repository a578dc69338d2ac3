//! A sketch on disk. Its frame is its kind and its header, and each array is a tree.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bailiwick_sketch::{Pages, Sketch};
use bailiwick_tree::{PageNeeds, PageStore, PagedTree};

use super::pages_of;
use crate::layout::Layout;
use crate::packed::Parts;
use crate::paging::{Loader, Paged};

impl Paged for Sketch {
    fn trees(&self, visit: &mut dyn FnMut(&dyn PagedTree)) {
        for tree in self.arrays().map_while(Pages::tree) {
            visit(tree);
        }
    }

    fn trees_mut(&mut self, visit: &mut dyn FnMut(&mut dyn PagedTree)) {
        self.edit_arrays(&mut |array| visit(array.convert()));
    }

    fn visit_frame(&self, visit: &mut dyn FnMut(&[u8])) {
        visit(&[self.number()]);
        visit(&self.header());
    }

    fn from_frame(parts: &mut Parts<'_>, _: &Layout) -> Option<Self> {
        let &[number] = parts.next()? else {
            return None;
        };
        let mut sketch = Self::from_header(number, parts.next()?).ok()?;
        sketch.edit_arrays(&mut Pages::clear_tree);
        Some(sketch)
    }

    fn need_pieces(&self, pieces: Range<usize>, needs: &mut PageNeeds) {
        for (array, pages) in pages_of(self, pieces) {
            if let Some(tree) = array.tree() {
                tree.need_items(pages, needs);
            }
        }
    }

    /// A sketch takes no loans, and must not be converted for this.
    fn end_loans(&mut self) {}
}

/// Restores a [`Sketch`].
pub struct SketchLoader {
    number: u8,
    /// Empty before the header.
    sketch: Sketch,
    /// The array and the page in it that come next.
    array: usize,
    page: usize,
}

impl SketchLoader {
    /// Passes the arrays that are full. Returns whether one is left.
    fn find_room(&mut self) -> bool {
        while self.array < self.sketch.arrays().len() {
            if self.page < self.sketch.array(self.array).page_count() {
                return true;
            }
            (self.array, self.page) = (self.array + 1, 0);
        }
        false
    }
}

impl Loader for SketchLoader {
    type Value = Sketch;

    fn new(representation: u8, _: &Layout) -> Option<Self> {
        Some(Self {
            number: representation,
            sketch: Sketch::Empty,
            array: 0,
            page: 0,
        })
    }

    fn add(&mut self, parts: &mut Parts<'_>) -> Option<()> {
        if matches!(self.sketch, Sketch::Empty) {
            self.sketch = Sketch::from_header(self.number, parts.next()?).ok()?;
        }
        for part in parts {
            self.find_room().then_some(())?;
            // The arrays begin as zeros, which may be on disk by now.
            let store =
                |array: &mut Pages| part.is_empty() || array.set_sparse_page(self.page, part);
            self.sketch.edit_array(self.array, store).then_some(())?;
            self.page += 1;
        }
        Some(())
    }

    fn heap_bytes(&self) -> usize {
        self.sketch.memory_bytes()
    }

    fn spill(&mut self, store: &Arc<dyn PageStore>) -> io::Result<()> {
        self.sketch.spill_all(store)
    }

    fn finish(mut self) -> Option<Sketch> {
        let is_whole = !self.find_room() && !matches!(self.sketch, Sketch::Empty);
        is_whole.then_some(self.sketch)
    }
}
