//! An array of bytes whose clones share the pages that neither has written to.

use std::ops::Range;
use std::sync::Arc;

/// Size of every page of an array but the last. With its two counters it fills a block of the
/// allocator; the next size of blocks is a quarter larger.
pub const PAGE_BYTES: usize = 4080;
/// Pointers to pages are shared too, so that a clone copies only one for each megabyte.
const BLOCK_PAGES: usize = 255;
/// A pointer to a page or block, and the two counters in front of that.
const POINTER_BYTES: usize = size_of::<Page>() + 2 * size_of::<usize>();

static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// A page is allocated by its first write, so that a large array is created at once.
type Page = Option<Arc<[u8]>>;

/// An array of fixed length. Like a slice, it panics at positions beyond its end.
#[derive(Clone, Debug, Default)]
pub struct Pages {
    bytes: usize,
    blocks: Box<[Arc<[Page]>]>,
}

impl Pages {
    pub(crate) fn zeroed(bytes: usize) -> Self {
        let pages = bytes.div_ceil(PAGE_BYTES);
        let block = |first| vec![None; BLOCK_PAGES.min(pages - first)].into();
        let blocks = (0..pages).step_by(BLOCK_PAGES).map(block).collect();
        Self { bytes, blocks }
    }

    /// Returns the length.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the memory that the array has once all its pages are written.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.bytes + (self.page_count() + self.blocks.len()) * POINTER_BYTES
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
        match &self.blocks[number / BLOCK_PAGES][number % BLOCK_PAGES] {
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
            *self.slot(number) = (!page.is_empty()).then(|| page.into());
        }
        fits
    }

    /// Returns the allocation of a page, for replacing it by a copy; `None` if it is shared.
    pub fn own_page(&mut self, number: usize) -> Option<&mut Arc<[u8]>> {
        let block = Arc::get_mut(&mut self.blocks[number / BLOCK_PAGES])?;
        let page = block[number % BLOCK_PAGES].as_mut();
        page.filter(|page| Arc::strong_count(page) == 1)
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
                self.page_mut(number)[within].copy_from_slice(part);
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
        self.page_mut(index / (PAGE_BYTES / N)).as_chunks_mut().0[index % (PAGE_BYTES / N)] = cell;
    }

    fn page_bytes(&self, number: usize) -> usize {
        PAGE_BYTES.min(self.bytes - number * PAGE_BYTES)
    }

    fn page_mut(&mut self, number: usize) -> &mut [u8] {
        let zeros = &ZEROS[..self.page_bytes(number)];
        Arc::make_mut(self.slot(number).get_or_insert_with(|| zeros.into()))
    }

    fn slot(&mut self, number: usize) -> &mut Page {
        &mut Arc::make_mut(&mut self.blocks[number / BLOCK_PAGES])[number % BLOCK_PAGES]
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
}
