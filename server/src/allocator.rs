//! The program's allocator: mimalloc, asked for an alignment only where that is needed.
//!
//! [`MiMalloc`] always passes the alignment on. mimalloc then often adds it to the size, so that a
//! block of 48 bytes takes 64, and one of 384 takes 448.

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys::{mi_free, mi_malloc, mi_realloc, mi_zalloc};
use mimalloc::MiMalloc;

/// The alignment that all of mimalloc's blocks have.
const WORD_BYTES: usize = size_of::<usize>();
/// The alignment of blocks whose size is a multiple of it, as C demands of `malloc`. Lua asks for it.
const MALLOC_BYTES: usize = 16;

/// mimalloc without padding for small alignments.
pub(crate) struct Allocator;

// SAFETY: all blocks are mimalloc's, and those that need more than `malloc` gives ask for it.
// The callers' contracts are those of the functions called.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.align() {
            ..=WORD_BYTES => unsafe { mi_malloc(layout.size()).cast() },
            MALLOC_BYTES => unsafe { mi_malloc(layout.pad_to_align().size()).cast() },
            _ => unsafe { MiMalloc.alloc(layout) },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        match layout.align() {
            ..=WORD_BYTES => unsafe { mi_zalloc(layout.size()).cast() },
            _ => unsafe { MiMalloc.alloc_zeroed(layout) },
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        match layout.align() {
            ..=WORD_BYTES => unsafe { mi_realloc(block.cast(), size).cast() },
            MALLOC_BYTES => unsafe {
                mi_realloc(block.cast(), size.next_multiple_of(MALLOC_BYTES)).cast()
            },
            _ => unsafe { MiMalloc.realloc(block, layout, size) },
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        unsafe { mi_free(block.cast()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_have_the_alignment_that_was_asked_for() {
        for align in [8, 16, 32] {
            let layout = |size| Layout::from_size_align(size, align).unwrap();
            let sizes = (1..3000).chain([70_000, 3 << 20]);
            // SAFETY: each block is resized and freed with the layout that it has.
            unsafe {
                let blocks = sizes.map(|size| (Allocator.alloc(layout(size)), size));
                for (block, size) in blocks.collect::<Vec<_>>() {
                    let grown = Allocator.realloc(block, layout(size), size + 9);
                    assert_eq!(
                        (block.addr() % align, grown.addr() % align),
                        (0, 0),
                        "{size}"
                    );
                    Allocator.dealloc(grown, layout(size + 9));
                }
            }
        }
    }
}
