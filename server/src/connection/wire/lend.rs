//! The usual wait between two pipelines: the thread sends the replies and receives the next requests,
//! together with those of its other connections (`worker::socket_batch`).

use std::future::poll_fn;
use std::mem;
use std::task::Poll;

use bailiwick_group::attention::Condition;
use bailiwick_group::proposal::Proposal;

use super::Wire;
use crate::connection::caller::Caller;
use crate::connection::{End, UNLIMITED_BYTES};
use crate::worker::SocketEvent;

impl Wire {
    /// Whether the thread can send these replies, and no request or push waits.
    #[inline]
    pub(crate) fn may_lend(&self, proposal: &Proposal) -> bool {
        proposal.request.buffer.is_empty()
            && proposal.outcome.replies.len() <= UNLIMITED_BYTES
            && proposal.outcome.room.bytes() == 0
            && !self.client.push_queue.has_pending()
            && !self.worker.node.attention.has(Condition::Closing)
    }

    /// Lends the socket until requests have arrived. Returns false if there is something else to do
    /// before; the replies that were not sent are then in the proposal again.
    pub(crate) async fn lend(
        &mut self,
        caller: &mut Caller,
        proposal: &mut Proposal,
    ) -> Result<bool, End> {
        let (worker, ticket) = (&self.worker, self.ticket);
        if proposal.request.buffer.capacity() > 0 {
            worker
                .read_buffers
                .give(mem::take(&mut proposal.request.buffer));
        }
        proposal.outcome.room.release();
        let mut socket = self.socket.take().expect("the socket is not lent");
        socket.replies = mem::take(&mut proposal.outcome.replies);
        socket.database = caller.session.database;
        worker.sockets.lend(socket);
        // Both wake this task by themselves.
        let push_queue = &self.client.push_queue;
        let is_over = || worker.sockets.has_event(ticket) || push_queue.has_pending();
        poll_fn(|_| match is_over() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
        let socket = worker.sockets.take_back(ticket);
        let socket = self.socket.insert(socket.expect("the socket was lent"));
        proposal.outcome.replies = mem::take(&mut socket.replies);
        proposal.request.buffer = mem::take(&mut socket.received);
        match socket.event.take() {
            Some(SocketEvent::Received(count)) => {
                // Pushes that arose before the requests arrived come before their replies.
                if self.client.push_queue.has_pending() {
                    self.send_pushes(caller).await?;
                }
                self.note_received(count).map(|()| true)
            }
            Some(SocketEvent::Failed(error)) => Err(error.into()),
            Some(SocketEvent::Full) | None => Ok(false),
        }
    }
}
