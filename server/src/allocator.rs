//! The program's allocator: mimalloc, asked for an alignment only where that is needed.
//!
//! [`MiMalloc`] always passes the alignment on. mimalloc then often adds it to the size, so that a
//! block of 48 bytes takes 64, and one of 384 takes 448.

use std::alloc::{GlobalAlloc, Layout};

use libmimalloc_sys::{mi_free, mi_malloc, mi_realloc, mi_zalloc};
use mimalloc::MiMalloc;

/// The alignment that all of mimalloc's blocks have.
const WORD_BYTES: usize = size_of::<usize>();

/// mimalloc without padding for small alignments.
pub(crate) struct Allocator;

// SAFETY: all blocks are mimalloc's, and those that need more than a word's alignment ask for it.
// The callers' contracts are those of the functions called.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        match layout.align() {
            ..=WORD_BYTES => unsafe { mi_malloc(layout.size()).cast() },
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
            _ => unsafe { MiMalloc.realloc(block, layout, size) },
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, _: Layout) {
        unsafe { mi_free(block.cast()) }
    }
}
