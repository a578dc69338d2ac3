//! Long arguments stay in the read buffer until they are stored: the entry only refers to them.

use bailiwick_group::proposal::ProposalRequest;
use bytes::Bytes;

use super::Wire;

impl Wire {
    /// Shares the long arguments of a pipeline of `consumed` bytes if that pays, and returns the read
    /// buffer. `consumed` then applies to the buffer that has taken its place.
    #[inline]
    pub(crate) fn share_read_buffer(
        &self,
        request: &mut ProposalRequest,
        consumed: &mut usize,
    ) -> Option<Bytes> {
        // The entries of a cluster are in one piece, and the bytes behind a pipeline would be copied.
        let is_alone = self.worker.node.core.host().is_none();

        if !is_alone || *consumed < request.buffer.len() {
            return None;
        }
        let read_buffer = request.requests.share_long(&mut request.buffer)?;
        *consumed = request.buffer.len();
        Some(read_buffer)
    }

    /// Returns a shared read buffer to the pool once its pipeline has run, unless it is still in use.
    pub(crate) fn recycle_read_buffer(&self, request: &mut ProposalRequest, read_buffer: Bytes) {
        request.requests.clear();
        if let Ok(mut buffer) = read_buffer.try_into_mut() {
            // The conversion would move its content.
            buffer.clear();
            self.worker.read_buffers.give(buffer.into());
        }
    }
}
