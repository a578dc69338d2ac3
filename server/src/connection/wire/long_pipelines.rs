//! Receives more of a pipeline that one read has cut off.
//!
//! Each piece of a pipeline over several groups takes commits of its own, and with far groups
//! round trips between regions.

use std::task::{Context, Poll, Waker};

use bailiwick_frame::announces_large_argument;
use bailiwick_group::proposal::Proposal;

use super::{Wire, stream_of};
use crate::connection::End;
use crate::session::Session;
use crate::worker::READ_BYTES;

/// Size up to which a pipeline is received before any of it runs.
const PIPELINE_BYTES: usize = 256 * 1024;

impl Wire {
    /// Appends what has arrived behind a read that filled the buffer, without waiting.
    #[inline]
    pub(crate) fn receive_rest_of_pipeline(
        &mut self,
        session: &Session,
        proposal: &mut Proposal,
    ) -> Result<(), End> {
        match (READ_BYTES..PIPELINE_BYTES).contains(&proposal.request.buffer.len()) {
            true => self.receive_arrived(session, proposal),
            false => Ok(()),
        }
    }

    #[inline(never)]
    fn receive_arrived(&mut self, session: &Session, proposal: &mut Proposal) -> Result<(), End> {
        let buffer = &mut proposal.request.buffer;
        // Large arguments are better received into buffers of their own.
        if self.worker.node.core.routes().is_none()
            || session.redirects()
            || !session.login.is_authenticated
            || self.parser.aside_bytes() > 0
            || announces_large_argument(buffer)
            || !self.input.grow_if_spare(PIPELINE_BYTES)
        {
            return Ok(());
        }
        let before = buffer.len();
        buffer.reserve_exact(PIPELINE_BYTES - before);
        // The next wait for requests registers its own waker, and meets an end or a failure again.
        let context = &mut Context::from_waker(Waker::noop());
        while buffer.len() < PIPELINE_BYTES
            && let Poll::Ready(Ok(1..)) = stream_of(&mut self.socket).poll_receive(context, buffer)
        {
        }
        match buffer.len() - before {
            0 => Ok(()),
            received => self.note_received(received),
        }
    }
}
