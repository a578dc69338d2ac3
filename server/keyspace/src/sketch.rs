//! A [`Sketch`] as the value of a key: in checkpoints, in patches and under defragmentation.
//!
//! Its elements are its header, and then the pages of all its arrays; a page of zeros is empty. A
//! pass of patches sends the header and the pages, as far as they differ.

mod paged;

use std::ops::Range;

use bailiwick_sketch::{Pages, Sketch};
use bailiwick_tree::{Gap, PageNeeds, Shared};

pub use self::paged::SketchLoader;
use crate::defrag::Mover;
use crate::elements::{Elements, Restore};
use crate::layout::Layout;
use crate::packed::Parts;
use crate::paging::Loader;
use crate::patch::{
    COMPARISON_BYTES, DiffProgress, OWN_ACTIONS, PUT, PatchStep, PatchWriter, Patchable, each_gap,
    need_ranges,
};

/// Replaces kind and header. Arrays keep their content if they keep their length; others are zero.
const HEADER: u8 = OWN_ACTIONS;

const PAGES_AT_ONCE: usize = 16;
/// About what a page of zeros takes on disk.
const ZEROS_ON_DISK_BYTES: usize = 8;

impl Elements for Sketch {
    fn len(&self) -> usize {
        match self {
            Self::Empty => 0,
            _ => 1 + self.page_count(),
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
        if from == 0 && count > 0 && !matches!(self, Self::Empty) {
            visit(&self.header());
        }
        for (array, pages) in pages_of(self, from..from.saturating_add(count)) {
            array.visit_sparse(pages, visit);
        }
    }

    fn pieces_at_once(&self) -> usize {
        PAGES_AT_ONCE
    }
}

impl Restore for Sketch {
    fn restore(representation: u8, parts: &mut Parts<'_>, layout: &Layout) -> Option<Self> {
        let mut loader = SketchLoader::new(representation, layout)?;
        loader.add(parts)?;
        loader.finish()
    }
}

impl Patchable for Sketch {
    fn empty_large(_: u64) -> Self {
        Self::Empty
    }

    fn diff(&self, old: &Self, progress: &mut DiffProgress, out: &mut PatchWriter) -> bool {
        if progress.walk == 0 {
            let header = self.header();
            if self.number() != old.number() || header != old.header() {
                out.step(HEADER, self.number().into(), b"", &header);
            }
            progress.begin_walk(1);
        }
        let find = || gaps(old, self);
        each_gap(progress, find, |gap, _, at| {
            let Some((array, first)) = locate(self, at.leaf) else {
                return true;
            };
            let new = self.array(array);
            let kept = kept_array(old, array, new);
            for page in first..first + gap.new.end - at.leaf {
                if out.is_full() {
                    return false;
                }
                out.charge(COMPARISON_BYTES);
                let bytes = new.sparse_page(page);
                let before = kept.map(|it| it.sparse_page(page)).unwrap_or_default();
                let mut trees = kept.into_iter().chain([new]).filter_map(Pages::tree);
                if trees.any(|it| it.is_cold(page)) {
                    out.unlent_bytes += bytes.len().max(before.len()).max(ZEROS_ON_DISK_BYTES);
                }
                if !out.is_same(&before, &bytes) {
                    out.step(PUT, at.leaf as u64, b"", &bytes);
                }
                at.leaf += 1;
            }
            true
        })
    }

    fn need_diff(&self, old: &Self, progress: &DiffProgress, bytes: usize, needs: &mut PageNeeds) {
        let end = needs.bytes().saturating_add(bytes.saturating_mul(2));
        for gap in progress.gaps_left(|| gaps(old, self)) {
            let Some((array, first)) = locate(self, gap.new.start).filter(|_| needs.bytes() <= end)
            else {
                break;
            };
            let (new, pages) = (self.array(array), first..first + gap.new.len());
            let versions = kept_array(old, array, new).into_iter().chain([new]);
            for tree in versions.filter_map(Pages::tree) {
                need_ranges(tree, &mut std::iter::once(pages.clone()), bytes, needs);
            }
        }
    }

    fn is_valid(step: PatchStep<'_>) -> bool {
        step.action == PUT || (step.action == HEADER && of_header(step).is_some())
    }

    fn apply(&mut self, step: PatchStep<'_>) -> bool {
        if step.action == PUT {
            return locate(self, step.position()).is_some_and(|(array, page)| {
                self.edit_array(array, |it| it.set_sparse_page(page, step.value))
            });
        }
        let Some(mut sketch) = of_header(step) else {
            return false;
        };
        let count = sketch.arrays().len();
        for number in 0..count {
            if let Some(old) = kept_array(self, number, sketch.array(number)) {
                sketch.edit_array(number, |new| new.clone_from(old));
            }
        }
        if sketch.arrays().any(|it| it.tree().is_some()) {
            sketch.convert();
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
    sketch.edit_array(array, |it| move_page(it.own_page(page), mover));
    true
}

fn move_page(page: Option<&mut Shared<[u8]>>, mover: &mut Mover<'_>) {
    // Passing a page that cannot move counts as work, too.
    let (from, bytes) = page
        .as_ref()
        .map_or((0, 0), |it| (it.as_ptr().addr(), it.len()));
    if mover.is_misplaced(from, bytes)
        && let Some(page) = page
    {
        *page = Shared::from(&**page);
        mover.moved(from, page.as_ptr().addr(), bytes);
    }
}

/// The array of `old` whose content [`HEADER`] leaves in the place of `new`.
fn kept_array<'a>(old: &'a Sketch, number: usize, new: &Pages) -> Option<&'a Pages> {
    (number < old.arrays().len())
        .then(|| old.array(number))
        .filter(|it| it.bytes() == new.bytes())
}

/// The pages that may differ after [`HEADER`], by their numbers among all. Each gap is in one array.
fn gaps(old: &Sketch, new: &Sketch) -> Vec<Gap> {
    let (mut gaps, mut first) = (Vec::new(), 0);
    for (number, array) in new.arrays().enumerate() {
        let gap = |start: usize, end: usize| Gap {
            old: first + start..first + end,
            new: first + start..first + end,
        };
        match kept_array(old, number, array) {
            Some(old) => gaps.extend(
                array
                    .gaps(old)
                    .iter()
                    .map(|it| gap(it.new.start, it.new.end)),
            ),
            None => gaps.push(gap(0, array.page_count())),
        }
        first += array.page_count();
    }
    gaps
}

fn of_header(step: PatchStep<'_>) -> Option<Sketch> {
    Sketch::from_header(step.number.try_into().ok()?, step.value).ok()
}

/// Returns the arrays that have any of these elements, with the numbers of their pages.
fn pages_of(
    sketch: &Sketch,
    elements: Range<usize>,
) -> impl Iterator<Item = (&Pages, Range<usize>)> {
    let mut first = 1;
    let all = sketch.arrays().map_while(move |array| {
        let end = array.page_count().min(elements.end.checked_sub(first)?);
        let pages = elements.start.saturating_sub(first)..end;
        first += array.page_count();
        Some((array, pages))
    });
    all.filter(|(_, pages)| !pages.is_empty())
}

/// Turns a number among all pages into that of an array and of a page in it.
fn locate(sketch: &Sketch, mut page: usize) -> Option<(usize, usize)> {
    for (number, array) in sketch.arrays().enumerate() {
        if page < array.page_count() {
            return Some((number, page));
        }
        page -= array.page_count();
    }
    None
}

#[cfg(test)]
mod tests;
