//! The buffer in which a small hash or sorted set is built or edited, before it is embedded in its
//! entry. Each thread keeps one, so that an edit allocates only if the entry changes its size.

use std::cell::Cell;

use crate::packed;

/// Maximum size of an embedded value. An edit copies it twice, which up to here takes less time
/// than finding an element in it.
pub(crate) const EMBEDDED_MAX_BYTES: usize = 1024;

thread_local! {
    static SPARE: Cell<Option<Vec<u8>>> = const { Cell::new(None) };
}

/// Returns a copy of `bytes` with room for the largest embedded value.
#[inline]
pub(crate) fn buffer_with(bytes: &[u8]) -> Vec<u8> {
    let mut buffer = SPARE
        .take()
        .unwrap_or_else(|| Vec::with_capacity(EMBEDDED_MAX_BYTES));
    buffer.clear();
    buffer.extend_from_slice(bytes);
    buffer
}

/// Keeps a buffer for the next edit.
#[inline]
pub(crate) fn recycle(buffer: Vec<u8>) {
    // Otherwise the memory that a value takes would depend on what the thread did before.
    if buffer.capacity() == EMBEDDED_MAX_BYTES {
        SPARE.set(Some(buffer));
    }
}

/// Releases unused memory of a value that is too large to be embedded.
#[inline]
pub(crate) fn shrink(buffer: &mut Vec<u8>) {
    if buffer.len() > EMBEDDED_MAX_BYTES {
        packed::shrink(buffer);
    }
}
