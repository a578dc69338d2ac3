//! Small blocks that Lua's collector has freed, for the next scripts.
//!
//! The program's allocator would hand out holes between the values of keys, which are not in the
//! processor's cache. With a pool, scripts use the same few blocks again and again.

use std::ffi::c_void;
use std::ptr;

use mlua::ffi::{self, lua_State};

/// Size of the largest blocks that are kept.
const MAX_BLOCK_BYTES: usize = 256;

/// Free blocks of one Lua state.
pub(super) struct BlockPool {
    /// The first block of each size. Each block begins with the address of the next.
    first: [*mut c_void; MAX_BLOCK_BYTES + 1],
    bytes: usize,
    max_bytes: usize,
}

impl BlockPool {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            first: [ptr::null_mut(); MAX_BLOCK_BYTES + 1],
            bytes: 0,
            max_bytes,
        }
    }

    /// Takes a block of exactly this size, if there is one.
    #[inline]
    pub(super) fn take(&mut self, bytes: usize) -> Option<*mut c_void> {
        let first = self.first.get_mut(bytes).filter(|first| !first.is_null())?;
        self.bytes -= bytes;
        // SAFETY: `keep` has written the address there.
        let next: *mut c_void = unsafe { *first.cast() };
        // The keys that scripts use push the pool out of the cache between two collections.
        #[cfg(target_arch = "x86_64")]
        // SAFETY: a prefetch is a hint that cannot fault.
        unsafe {
            std::arch::x86_64::_mm_prefetch(next.cast(), std::arch::x86_64::_MM_HINT_T0)
        };
        Some(std::mem::replace(first, next))
    }

    /// Keeps a block instead of freeing it; false if it is not wanted.
    ///
    /// # Safety
    /// The state's allocator must have given the block, with this size, and nothing else uses it.
    #[inline]
    pub(super) unsafe fn keep(&mut self, block: *mut c_void, bytes: usize) -> bool {
        let is_wanted = (size_of::<usize>()..=MAX_BLOCK_BYTES).contains(&bytes)
            && self.bytes + bytes <= self.max_bytes;
        if is_wanted {
            // SAFETY: the block is large enough, and aligned for any value.
            unsafe { *block.cast() = std::mem::replace(&mut self.first[bytes], block) };
            self.bytes += bytes;
        }
        is_wanted
    }

    /// Frees all blocks.
    ///
    /// # Safety
    /// They must be of this state, which has its own allocator in place.
    pub(super) unsafe fn release(&mut self, state: *mut lua_State) {
        let mut context = ptr::null_mut();
        // SAFETY: each block is freed as Lua would have done.
        unsafe {
            let allocate = ffi::lua_getallocf(state, &raw mut context);
            for bytes in 0..=MAX_BLOCK_BYTES {
                while let Some(block) = self.take(bytes) {
                    allocate(context, block, bytes, 0);
                }
            }
        }
    }
}
