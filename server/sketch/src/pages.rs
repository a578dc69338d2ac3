//! An array of bytes whose clones share the pages that neither has written to.

use std::ops::Range;

use bailiwick_tree::{Gap, Item, Shared};

use crate::row::{Row, unshared};

/// Size of every page of an array but the last. With its counter it nearly fills a block of the
/// allocator; the next size of blocks is a quarter larger.
pub const PAGE_BYTES: usize = 4080;
/// The memory that is counted for a pointer and the overhead of its allocation.
const POINTER_BYTES: usize = 32;
/// With blocks of this size, a page of an array of up to 255 MB is found in two steps.
const BLOCK_PAGES: usize = 255;

static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// A page is allocated by its first write, so that a large array is created at once.
type Page = Option<Shared<[u8]>>;

/// Pointers to neighbouring pages.
#[derive(Clone, Debug)]
struct PageBlock(Shared<[Page]>);

impl Item for PageBlock {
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
        self.0.heap_ptr().addr()
    }

    fn prefetch(&self) {
        std::hint::black_box(Shared::count(&self.0));
    }
}

/// An array of fixed length. Like a slice, it panics at positions beyond its end.
#[derive(Clone, Debug, Default)]
pub struct Pages {
    bytes: usize,
    row: Row<PageBlock>,
}

impl Pages {
    pub(crate) fn zeroed(bytes: usize) -> Self {
        let pages = bytes.div_ceil(PAGE_BYTES);
        let empty = PageBlock(std::iter::repeat_n(None, pages.min(BLOCK_PAGES)).collect());
        let row = Row::filled(pages.div_ceil(BLOCK_PAGES), empty);
        Self { bytes, row }
    }

    /// Returns the length.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the memory that the array has once all its pages are written.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.bytes + (self.page_count() + self.page_count().div_ceil(BLOCK_PAGES)) * POINTER_BYTES
    }

    /// Returns the number of pages.
    #[must_use]
    pub fn page_count(&self) -> usize {
        self.bytes.div_ceil(PAGE_BYTES)
    }

    /// Returns the bytes of a page. Shared pages have the same address.
    #[must_use]
    #[inline]
    pub fn page(&self, number: usize) -> &[u8] {
        match &self.row.at(number / BLOCK_PAGES).0[number % BLOCK_PAGES] {
            Some(page) => page,
            None => &ZEROS[..self.page_bytes(number)],
        }
    }

    /// Returns all pages in order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.page_count()).map(|number| self.page(number))
    }

    /// Like [`Pages::page`], but empty if all its bytes are zero.
    #[must_use]
    pub fn sparse_page(&self, number: usize) -> &[u8] {
        let page = self.page(number);
        let zeros = &ZEROS[..page.len()];
        if std::ptr::eq(page, zeros) || page == zeros {
            &[]
        } else {
            page
        }
    }

    /// Stores a result of [`Pages::sparse_page`]; false if number or length do not fit.
    pub fn set_sparse_page(&mut self, number: usize, page: &[u8]) -> bool {
        let fits = number < self.page_count() && [0, self.page_bytes(number)].contains(&page.len());
        if fits {
            self.edit_slot(number, |it| *it = (!page.is_empty()).then(|| page.into()));
        }
        fits
    }

    /// Returns the allocation of a page, for replacing it by a copy; `None` if it is shared.
    pub fn own_page(&mut self, number: usize) -> Option<&mut Shared<[u8]>> {
        let block = self.row.unshared_mut(number / BLOCK_PAGES)?;
        let page = Shared::get_mut(&mut block.0)?[number % BLOCK_PAGES].as_mut();
        page.filter(|page| page.is_unique())
    }

    /// Returns the numbers of the pages that may differ from those of an array of the same length.
    #[must_use]
    pub fn gaps(&self, old: &Self) -> Vec<Gap> {
        let blocks = self.row.gaps(&old.row).into_iter().flat_map(|it| it.new);
        blocks
            .filter(|it| self.row.at(*it).identity() != old.row.at(*it).identity())
            .flat_map(|it| it * BLOCK_PAGES..self.page_count().min((it + 1) * BLOCK_PAGES))
            .filter(|it| !std::ptr::eq(self.page(*it), old.page(*it)))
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
        self.slices(range)
            .for_each(|slice| bytes.extend_from_slice(slice));
        bytes
    }

    /// Overwrites bytes. Pages that this would not change stay shared.
    pub fn write(&mut self, at: usize, mut bytes: &[u8]) {
        for (number, within) in spans(at..at + bytes.len()) {
            let (part, rest) = bytes.split_at(within.len());
            if self.page(number)[within.clone()] != *part {
                self.edit_page(number, |page| page[within].copy_from_slice(part));
            }
            bytes = rest;
        }
    }

    /// Returns some bytes, page by page.
    pub(crate) fn slices(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        spans(range).map(|(number, within)| &self.page(number)[within])
    }

    /// Reads from the array as one of cells of `N` bytes.
    #[inline]
    pub(crate) fn cell<const N: usize>(&self, index: usize) -> [u8; N] {
        const { assert!(PAGE_BYTES.is_multiple_of(N)) };
        self.page(index / (PAGE_BYTES / N)).as_chunks().0[index % (PAGE_BYTES / N)]
    }

    #[inline]
    pub(crate) fn set_cell<const N: usize>(&mut self, index: usize, cell: [u8; N]) {
        self.edit_page(index / (PAGE_BYTES / N), |page| {
            page.as_chunks_mut().0[index % (PAGE_BYTES / N)] = cell;
        });
    }

    fn page_bytes(&self, number: usize) -> usize {
        PAGE_BYTES.min(self.bytes - number * PAGE_BYTES)
    }

    #[inline]
    fn edit_page(&mut self, number: usize, change: impl FnOnce(&mut [u8])) {
        let zeros = &ZEROS[..self.page_bytes(number)];
        self.edit_slot(number, |slot| {
            change(unshared(slot.get_or_insert_with(|| zeros.into())))
        });
    }

    #[inline]
    fn edit_slot(&mut self, number: usize, change: impl FnOnce(&mut Page)) {
        self.row.edit(number / BLOCK_PAGES, |block| {
            change(&mut unshared(&mut block.0)[number % BLOCK_PAGES])
        });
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
            pairs.filter(|&(new, old)| !std::ptr::eq(new, old)).count(),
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
