//! [`BufferPool`]: buffers that the connections of a thread share, so that idle ones hold none.

use std::cell::RefCell;

/// Maximum number of buffers that are kept for reuse.
const KEPT_BUFFERS: usize = 64;
/// Larger buffers are freed.
const KEPT_BUFFER_BYTES: usize = 256 * 1024;

/// Buffers for one purpose. With mixed sizes, the small ones would have to grow again and again.
#[derive(Default)]
pub struct BufferPool {
    buffers: RefCell<Vec<Vec<u8>>>,
    /// Smaller buffers are freed.
    min_bytes: usize,
}

impl BufferPool {
    /// Creates a pool that keeps only buffers with this capacity or more.
    pub fn of_at_least(min_bytes: usize) -> Self {
        let buffers = RefCell::default();
        Self { buffers, min_bytes }
    }

    /// Returns an empty buffer, with the capacity of an earlier use if there is one.
    #[inline]
    pub fn take(&self) -> Vec<u8> {
        self.buffers.borrow_mut().pop().unwrap_or_default()
    }

    /// Frees all buffers.
    pub fn clear(&self) {
        self.buffers.borrow_mut().clear();
    }

    /// Keeps a buffer for reuse.
    #[inline]
    pub fn give(&self, mut buffer: Vec<u8>) {
        let mut buffers = self.buffers.borrow_mut();
        let fits = (self.min_bytes..=KEPT_BUFFER_BYTES).contains(&buffer.capacity());
        if fits && buffers.len() < KEPT_BUFFERS {
            buffer.clear();
            buffers.push(buffer);
        }
    }
}
