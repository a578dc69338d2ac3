//! Long arguments stay in the read buffer until they are stored: the entry only refers to them.

use bytes::Bytes;

use crate::connection::Connection;

impl Connection {
    /// Shares the long arguments of a batch of `consumed` bytes if that pays, and returns the read
    /// buffer. `consumed` then applies to the buffer that has taken its place.
    #[inline]
    pub(crate) fn share_read_buffer(&mut self, consumed: &mut usize) -> Option<Bytes> {
        // The entries of a cluster are in one piece, and the bytes behind a batch would be copied.
        let is_alone = self.guard.worker.node.core.host().is_none();
        let request = &mut self.proposal().request;
        if !is_alone || *consumed < request.buffer.len() {
            return None;
        }
        let read_buffer = request.requests.share_long(&mut request.buffer)?;
        *consumed = request.buffer.len();
        Some(read_buffer)
    }

    /// Returns a shared read buffer to the pool once its batch has run, unless it is still in use.
    pub(crate) fn recycle_read_buffer(&mut self, read_buffer: Bytes) {
        self.proposal().request.requests.clear();
        if let Ok(mut buffer) = read_buffer.try_into_mut() {
            // The conversion would move its content.
            buffer.clear();
            self.guard.worker.read_buffers.give(buffer.into());
        }
    }
}
