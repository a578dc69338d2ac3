//! The layout of an entry's block.
//!
//! ```text
//! Header (16) | length of the key (4, from 255 bytes on) | key | expiry (8, if any) | value
//! ```

use std::alloc::Layout;
use std::sync::atomic::AtomicU32;

/// Granularity of block sizes, to which the allocator would round them.
const GRANULE_BYTES: usize = 16;
pub(super) const ALIGN_BYTES: usize = 8;
pub(super) const HEADER_BYTES: usize = size_of::<Header>();

/// `key_len` of a header that is followed by the real length.
pub(super) const LONG_KEY: u8 = u8::MAX;

/// The value is an `i64`.
pub(super) const KIND_INT: u8 = 0;
pub(super) const KIND_STRING: u8 = 1;
/// The value is the bytes of a small hash without expiring fields.
pub(super) const KIND_HASH: u8 = 2;
/// The value is the bytes of a small sorted set.
pub(super) const KIND_SORTED_SET: u8 = 3;
/// The value is the text of a small JSON document.
pub(super) const KIND_JSON: u8 = 4;
/// The value is a pointer from `Arc::into_raw`, of which the block owns one count.
pub(super) const KIND_OBJECT: u8 = 5;

/// The bit beside the kind that is set if the block has an expiry. It is also the expiry's size.
pub(super) const EXPIRES: u8 = size_of::<i64>() as u8;

#[repr(C)]
pub(super) struct Header {
    pub(super) references: AtomicU32,
    pub(super) access: AtomicU32,
    pub(super) version: u32,
    pub(super) value_len: u16,
    pub(super) key_len: u8,
    /// The kind, and [`EXPIRES`].
    pub(super) flags: u8,
}

/// The shape of a block: everything its layout depends on.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    /// Offset of what follows the key.
    pub(super) key_end: usize,
    pub(super) value_len: u16,
    pub(super) flags: u8,
}

impl Shape {
    #[inline]
    pub(super) fn new(key_end: usize, kind: u8, value_len: usize, expires: bool) -> Self {
        Self {
            key_end,
            value_len: u16::try_from(value_len).expect("longer values are objects"),
            flags: kind | if expires { EXPIRES } else { 0 },
        }
    }

    #[inline]
    pub(super) fn value_offset(self) -> usize {
        self.key_end + usize::from(self.flags & EXPIRES)
    }

    #[inline]
    pub(super) fn size_bytes(self) -> usize {
        (self.value_offset() + usize::from(self.value_len) + GRANULE_BYTES - 1)
            & !(GRANULE_BYTES - 1)
    }

    pub(super) fn layout(self) -> Layout {
        Layout::from_size_align(self.size_bytes(), ALIGN_BYTES)
            .expect("lengths come from slices in memory, so their sum cannot overflow isize")
    }
}
