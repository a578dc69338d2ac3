//! A [`Sketch`] as the value of a key: in checkpoints, in patches and under defragmentation.
//!
//! Its elements are its header, and then the pages of all its arrays; a page of zeros is empty. A
//! pass of patches sends the header, and then the pages that differ.

use std::sync::Arc;

use bailiwick_sketch::{Pages, Sketch};

use crate::defrag::Mover;
use crate::elements::{Elements, Restore};
use crate::layout::Layout;
use crate::packed::Parts;
use crate::patch::{
    COMPARISON_BYTES, DiffProgress, OWN_ACTIONS, PUT, PatchStep, PatchWriter, Patchable,
};

/// Replaces kind and header. Arrays keep their content if they keep their length; others are zero.
const HEADER: u8 = OWN_ACTIONS;

const PAGES_AT_ONCE: usize = 16;

impl Elements for Sketch {
    fn len(&self) -> usize {
        match self {
            Self::Empty => 0,
            _ => 1 + self.arrays().iter().map(Pages::page_count).sum::<usize>(),
        }
    }

    fn encoding(&self) -> &'static str {
        "raw"
    }

    fn heap_bytes(&self) -> usize {
        self.memory_bytes()
    }

    fn representation(&self) -> u8 {
        self.number()
    }

    fn visit(&self, from: usize, count: usize, visit: &mut dyn FnMut(&[u8])) {
        for element in (from..self.len()).take(count) {
            match element
                .checked_sub(1)
                .and_then(|number| locate(self, number))
            {
                Some((array, page)) => visit(self.arrays()[array].sparse_page(page)),
                None => visit(&self.header()),
            }
        }
    }

    fn pieces_at_once(&self) -> usize {
        PAGES_AT_ONCE
    }
}

impl Restore for Sketch {
    fn restore(representation: u8, parts: &mut Parts<'_>, _: &Layout) -> Option<Self> {
        let mut sketch = Self::from_header(representation, parts.next()?).ok()?;
        for array in sketch.arrays_mut() {
            for page in 0..array.page_count() {
                array.set_sparse_page(page, parts.next()?).then_some(())?;
            }
        }
        Some(sketch)
    }
}

impl Patchable for Sketch {
    fn empty_large(_: u64) -> Self {
        Self::Empty
    }

    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        if progress.walk == 0 {
            out.step(HEADER, self.number().into(), b"", &self.header());
            progress.begin_walk(1);
        }
        while let Some((array, page)) = locate(self, progress.new.page) {
            if out.is_full() {
                return false;
            }
            out.charge(COMPARISON_BYTES);
            let new = &self.arrays()[array];
            let is_same = match old
                .arrays()
                .get(array)
                .filter(|old| old.bytes() == new.bytes())
            {
                Some(old) => {
                    let (old, new) = (old.page(page), new.page(page));
                    std::ptr::eq(old, new) || out.is_same(old, new)
                }
                None => new.sparse_page(page).is_empty(),
            };
            if !is_same {
                out.step(PUT, progress.new.page as u64, b"", new.sparse_page(page));
            }
            progress.new.page += 1;
        }
        true
    }

    fn is_valid(step: PatchStep<'_>) -> bool {
        step.action == PUT || (step.action == HEADER && of_header(step).is_some())
    }

    fn apply(&mut self, step: PatchStep<'_>) -> bool {
        if step.action == PUT {
            return locate(self, step.position()).is_some_and(|(array, page)| {
                self.arrays_mut()[array].set_sparse_page(page, step.value)
            });
        }
        let Some(mut sketch) = of_header(step) else {
            return false;
        };
        for (new, old) in sketch.arrays_mut().iter_mut().zip(self.arrays_mut()) {
            if new.bytes() == old.bytes() {
                std::mem::swap(new, old);
            }
        }
        *self = sketch;
        true
    }
}

/// Moves the page with this number; returns whether there may be more.
pub(crate) fn defragment(sketch: &mut Sketch, number: usize, mover: &mut Mover<'_>) -> bool {
    let Some((array, page)) = locate(sketch, number) else {
        return false;
    };
    let page = sketch.arrays_mut()[array].own_page(page);
    // Passing a page that cannot move counts as work, too.
    let (from, bytes) = page
        .as_ref()
        .map_or((0, 0), |it| (it.as_ptr().addr(), it.len()));
    if mover.is_misplaced(from, bytes)
        && let Some(page) = page
    {
        *page = Arc::from(&**page);
        mover.moved(from, page.as_ptr().addr(), bytes);
    }
    true
}

fn of_header(step: PatchStep<'_>) -> Option<Sketch> {
    Sketch::from_header(step.number.try_into().ok()?, step.value).ok()
}

/// Turns a number among all pages into that of an array and of a page in it.
fn locate(sketch: &Sketch, mut page: usize) -> Option<(usize, usize)> {
    for (number, array) in sketch.arrays().iter().enumerate() {
        if page < array.page_count() {
            return Some((number, page));
        }
        page -= array.page_count();
    }
    None
}

#[cfg(test)]
mod tests;
