//! [`Address`]: a pointer to an entry's block in six bytes.
//!
//! Tables consist of little else, and nine of these fit into a cache line with their tags. Systems
//! give a process addresses of more than 48 bits only if it asks for them.

use std::num::NonZeroU32;
use std::ptr;

use super::shape::ALIGN_BYTES;
use crate::cache::LINE_BYTES;

const ADDRESS_BITS: u32 = 48;

/// The bits that are zero in an aligned address. They hold the number of the block's cache lines,
/// or the highest number that fits. As this is never zero, an `Option` takes no more room.
const LINES_MASK: u32 = ALIGN_BYTES as u32 - 1;

#[derive(Clone, Copy)]
#[repr(C, packed(2))]
pub(super) struct Address {
    low: NonZeroU32,
    high: u16,
}

impl Address {
    /// Panics if the address does not fit.
    pub(super) fn new(block: *mut u8, size_bytes: usize) -> Self {
        let address = block.expose_provenance();
        let lines = (address % LINE_BYTES + size_bytes).div_ceil(LINE_BYTES);
        let lines = lines.min(LINES_MASK as usize) as u32;
        let address = address as u64;
        assert!(
            address >> ADDRESS_BITS == 0,
            "address {address:#x} has more than 48 bits"
        );
        Self {
            low: NonZeroU32::new(address as u32 | lines).expect("a block is not empty"),
            high: (address >> u32::BITS) as u16,
        }
    }

    #[inline]
    pub(super) fn pointer(self) -> *mut u8 {
        let address = u64::from(self.high) << u32::BITS | u64::from(self.low.get() & !LINES_MASK);
        ptr::with_exposed_provenance_mut(address as usize)
    }

    /// Returns the number of cache lines that the block touches, up to seven.
    #[inline]
    pub(super) fn lines(self) -> usize {
        (self.low.get() & LINES_MASK) as usize
    }
}
