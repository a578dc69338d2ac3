//! An array of bytes whose clones share the pages that neither has written to.
//!
//! *Invariant: reading takes no loans from a tree.* Clones share the tree itself, so nobody could
//! end them, and a single request may touch every page.

use std::borrow::Cow;
use std::iter::repeat_n;
use std::ops::Range;

use bailiwick_tree::{CountedTree, Gap, Item, PageNeeds, Pageable, PagedTree, Shared};

use crate::row::{out_of_line, unshared};
use crate::slot::{PAGE_BYTES, Slot, ZEROS};

/// The memory that is counted for a pointer and the overhead of its allocation.
const POINTER_BYTES: usize = 32;
/// The pointers in a block take as much memory as a page.
const BLOCK_PAGES: usize = 255;

#[derive(Clone, Debug)]
enum Form {
    /// A page is found in two steps.
    Blocks(Shared<[Shared<[Slot]>]>),
    /// Slower, but its pages can be on disk.
    Tree(Shared<CountedTree<Slot>>),
}

/// An array of fixed length. Like a slice, it panics at positions beyond its end.
#[derive(Clone, Debug)]
pub struct Pages {
    bytes: usize,
    form: Form,
}

impl Pages {
    pub(crate) fn zeroed(bytes: usize) -> Self {
        let pages = bytes.div_ceil(PAGE_BYTES);
        let empty: Shared<[Slot]> = repeat_n(Slot::default(), pages.min(BLOCK_PAGES)).collect();
        let form = Form::Blocks(repeat_n(empty, pages.div_ceil(BLOCK_PAGES)).collect());
        Self { bytes, form }
    }

    /// Like [`Pages::zeroed`], in the form of another array of the same sketch.
    pub(crate) fn zeroed_beside(bytes: usize, other: Option<&Self>) -> Self {
        let mut array = Self::zeroed(bytes);
        if other.is_some_and(|it| it.tree().is_some()) {
            array.convert();
        }
        array
    }

    /// Returns the length.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the memory that the array has once all pages that are not on disk are written.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        match &self.form {
            Form::Blocks(blocks) => self.bytes + (self.page_count() + blocks.len()) * POINTER_BYTES,
            Form::Tree(tree) => {
                let beyond_end = self.page_count() * PAGE_BYTES - self.bytes;
                size_of_val(&**tree) + tree.heap_bytes().saturating_sub(beyond_end)
            }
        }
    }

    /// Returns the number of pages.
    #[must_use]
    pub fn page_count(&self) -> usize {
        self.bytes.div_ceil(PAGE_BYTES)
    }

    /// Returns the tree of a converted array, which has an item for each page.
    #[must_use]
    #[inline]
    pub fn tree(&self) -> Option<&CountedTree<impl Pageable + use<>>> {
        match &self.form {
            Form::Blocks(_) => None,
            Form::Tree(tree) => Some(&**tree),
        }
    }

    /// Puts the pages into a tree, unless they are in one, and returns that. Copies only pointers.
    pub fn convert(&mut self) -> &mut dyn PagedTree {
        self.form = Form::Tree(self.to_tree());
        match &mut self.form {
            Form::Tree(tree) => Shared::<CountedTree<Slot>>::make_mut(tree),
            Form::Blocks(_) => unreachable!("it was just converted"),
        }
    }

    /// Replaces the pages by an empty tree, which must be filled before the array is used.
    pub fn clear_tree(&mut self) {
        self.form = Form::Tree(Shared::new(CountedTree::default()));
    }

    fn to_tree(&self) -> Shared<CountedTree<Slot>> {
        let blocks = match &self.form {
            Form::Blocks(blocks) => blocks,
            Form::Tree(tree) => return tree.clone(),
        };
        let mut tree = CountedTree::default();
        tree.resize(self.page_count(), Slot::default());
        let slots = blocks.iter().flat_map(|block| block.iter()).enumerate();
        for (number, slot) in slots.filter(|(_, slot)| slot.0.is_some()) {
            tree.edit(number, |it| it.clone_from(slot));
        }
        Shared::new(tree)
    }

    /// Adds what is on disk of some bytes. Returns whether they can be read without the disk.
    pub fn need(&self, range: Range<usize>, needs: &mut PageNeeds) -> bool {
        let pages = range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES);
        range.is_empty() || self.tree().is_none_or(|it| it.need_items(pages, needs))
    }

    /// Returns the bytes of a page.
    #[must_use]
    pub fn page(&self, number: usize) -> Cow<'_, [u8]> {
        match self.sparse_page(number) {
            page if page.is_empty() => Cow::Borrowed(self.zeros(number)),
            page => page,
        }
    }

    /// Returns all pages in order.
    pub fn iter(&self) -> impl Iterator<Item = Cow<'_, [u8]>> {
        (0..self.page_count()).map(|number| self.page(number))
    }

    /// Like [`Pages::page`], but empty if all its bytes are zero.
    #[must_use]
    pub fn sparse_page(&self, number: usize) -> Cow<'_, [u8]> {
        match &self.form {
            Form::Blocks(blocks) => Cow::Borrowed(in_blocks(blocks, number).sparse()),
            Form::Tree(tree) => Cow::Owned(in_tree(tree, number).sparse().to_vec()),
        }
    }

    /// Calls `visit` with [`Pages::sparse_page`] for each of these numbers.
    pub fn visit_sparse(&self, numbers: Range<usize>, visit: &mut dyn FnMut(&[u8])) {
        let Form::Tree(tree) = &self.form else {
            return numbers.for_each(|number| visit(&self.sparse_page(number)));
        };
        tree.visit(numbers, false, &mut |_, slot| {
            visit(slot.sparse());
            true
        });
    }

    /// Stores a result of [`Pages::sparse_page`]; false if number or length do not fit.
    pub fn set_sparse_page(&mut self, number: usize, page: &[u8]) -> bool {
        let fits =
            number < self.page_count() && [0, self.zeros(number).len()].contains(&page.len());
        if fits {
            self.edit_slot(number, |it| *it = Slot::from_sparse(page));
        }
        fits
    }

    /// Returns the allocation of a page, for replacing it by a copy; `None` if it is shared or on disk.
    pub fn own_page(&mut self, number: usize) -> Option<&mut Shared<[u8]>> {
        let slot = match &mut self.form {
            Form::Blocks(blocks) => {
                let block = &mut Shared::get_mut(blocks)?[number / BLOCK_PAGES];
                &mut Shared::get_mut(block)?[number % BLOCK_PAGES]
            }
            Form::Tree(tree) => Shared::get_mut(tree)?.unshared_mut(number)?,
        };
        slot.0.as_mut().filter(|page| page.is_unique())
    }

    /// Returns the numbers of the pages that may differ from those of an array of the same length.
    #[must_use]
    pub fn gaps(&self, old: &Self) -> Vec<Gap> {
        let (Form::Blocks(new), Form::Blocks(old)) = (&self.form, &old.form) else {
            return self.to_tree().gaps(&old.to_tree());
        };
        (0..new.len())
            .filter(|it| !Shared::ptr_eq(&new[*it], &old[*it]))
            .flat_map(|it| it * BLOCK_PAGES..self.page_count().min((it + 1) * BLOCK_PAGES))
            .filter(|it| in_blocks(new, *it).identity() != in_blocks(old, *it).identity())
            .map(|it| Gap {
                old: it..it + 1,
                new: it..it + 1,
            })
            .collect()
    }

    /// Returns a copy of some bytes.
    #[must_use]
    pub fn read(&self, range: Range<usize>) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(range.len());
        self.each_slice(range, |slice| bytes.extend_from_slice(slice));
        bytes
    }

    /// Overwrites bytes. Pages that this would not change stay shared.
    pub fn write(&mut self, at: usize, mut bytes: &[u8]) {
        for (number, within) in spans(at..at + bytes.len()) {
            let (part, rest) = bytes.split_at(within.len());
            if self.with_page(number, |page| page[within.clone()] != *part) {
                self.edit_page(number, |page| page[within].copy_from_slice(part));
            }
            bytes = rest;
        }
    }

    /// Calls `visit` with some bytes, page by page.
    #[inline]
    pub(crate) fn each_slice(&self, range: Range<usize>, mut visit: impl FnMut(&[u8])) {
        for (number, within) in spans(range) {
            self.with_page(number, |page| visit(&page[within]));
        }
    }

    /// Returns the first position in a range that has this byte.
    #[inline]
    pub(crate) fn find(&self, range: Range<usize>, byte: u8) -> Option<usize> {
        spans(range).find_map(|(number, mut within)| {
            let found = self.with_page(number, |page| within.find(|at| page[*at] == byte));
            Some(number * PAGE_BYTES + found?)
        })
    }

    /// Reads from the array as one of cells of `N` bytes.
    #[inline]
    pub(crate) fn cell<const N: usize>(&self, index: usize) -> [u8; N] {
        const { assert!(PAGE_BYTES.is_multiple_of(N)) };
        self.with_page(index / (PAGE_BYTES / N), move |page| {
            page.as_chunks::<N>().0[index % (PAGE_BYTES / N)]
        })
    }

    /// Like [`Pages::need`], for a cell.
    pub(crate) fn need_cell<const N: usize>(&self, index: usize, needs: &mut PageNeeds) -> bool {
        self.need(index * N..(index + 1) * N, needs)
    }

    #[inline]
    pub(crate) fn set_cell<const N: usize>(&mut self, index: usize, cell: [u8; N]) {
        self.edit_page(index / (PAGE_BYTES / N), |page| {
            page.as_chunks_mut().0[index % (PAGE_BYTES / N)] = cell;
        });
    }

    /// Like [`Pages::page`], but never copies.
    #[inline]
    pub(crate) fn with_page<R>(&self, number: usize, look: impl FnOnce(&[u8]) -> R) -> R {
        match &self.form {
            Form::Blocks(blocks) => look(self.bytes_in(in_blocks(blocks, number), number)),
            Form::Tree(tree) => {
                out_of_line(move || look(self.bytes_in(&in_tree(tree, number), number)))
            }
        }
    }

    #[inline]
    fn bytes_in<'a>(&self, slot: &'a Slot, number: usize) -> &'a [u8] {
        slot.0.as_deref().unwrap_or_else(|| self.zeros(number))
    }

    #[inline]
    fn zeros(&self, number: usize) -> &'static [u8] {
        &ZEROS[..PAGE_BYTES.min(self.bytes - number * PAGE_BYTES)]
    }

    #[inline]
    fn edit_page(&mut self, number: usize, change: impl FnOnce(&mut [u8])) {
        let zeros = self.zeros(number);
        self.edit_slot(number, |slot| {
            change(unshared(slot.0.get_or_insert_with(|| zeros.into())))
        });
    }

    #[inline]
    fn edit_slot(&mut self, number: usize, change: impl FnOnce(&mut Slot)) {
        match &mut self.form {
            Form::Blocks(blocks) => {
                let block = &mut unshared(blocks)[number / BLOCK_PAGES];
                change(&mut unshared(block)[number % BLOCK_PAGES]);
            }
            Form::Tree(tree) => out_of_line(move || Shared::make_mut(tree).edit(number, change)),
        }
    }
}

impl Item for Pages {
    type Key = ();
    const IS_ARRAY: bool = true;

    #[inline]
    fn key(&self) -> &() {
        &()
    }

    /// Memory is counted by the lengths of arrays.
    #[inline]
    fn heap_bytes(&self) -> usize {
        0
    }

    fn identity(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }
}

impl PartialEq for Pages {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[inline]
fn in_blocks(blocks: &[Shared<[Slot]>], number: usize) -> &Slot {
    &blocks[number / BLOCK_PAGES][number % BLOCK_PAGES]
}

fn in_tree(tree: &CountedTree<Slot>, number: usize) -> Slot {
    let mut found = None;
    tree.visit(number..number + 1, false, &mut |_, slot| {
        found = Some(slot.clone());
        false
    });
    found.expect("the page is within the array")
}

/// Splits a range into numbers of pages and ranges within them.
fn spans(range: Range<usize>) -> impl Iterator<Item = (usize, Range<usize>)> {
    (range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)).map(move |number| {
        let first = number * PAGE_BYTES;
        (
            number,
            range.start.saturating_sub(first)..PAGE_BYTES.min(range.end - first),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_beside_a_clone_copies_only_its_pages() {
        let mut array = Pages::zeroed(3_000_001);
        array.write(0, &vec![1; array.bytes()]);
        let clone = array.clone();
        array.write(PAGE_BYTES - 1, &[2, 3]);
        let pairs = array.iter().zip(clone.iter());
        assert_eq!(
            pairs
                .filter(|(new, old)| new.as_ptr() != old.as_ptr())
                .count(),
            2
        );
        assert_eq!(array.read(PAGE_BYTES - 2..PAGE_BYTES + 2), [1, 2, 3, 1]);
        assert_eq!(clone.read(PAGE_BYTES - 2..PAGE_BYTES + 2), [1; 4]);
    }

    #[test]
    fn versions_of_a_huge_array_differ_only_where_it_was_written() {
        let mut array = Pages::zeroed(100_000 * PAGE_BYTES);
        for page in [0, 1, 33, 50_000, 99_998, 99_999] {
            let (old, at) = (array.clone(), page * PAGE_BYTES);
            array.set_cell(at, [7]);
            assert_eq!((old.cell(at), array.cell(at)), ([0], [7]));
            assert!(
                array
                    .gaps(&old)
                    .into_iter()
                    .flat_map(|it| it.new)
                    .eq([page])
            );
            assert!(array.clone().own_page(page).is_none());
            assert!(array.own_page(page).is_some());
        }
    }
}
