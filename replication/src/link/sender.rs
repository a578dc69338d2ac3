//! The writing half of a connection, which its task shares with the threads that send.
//!
//! Waking the links thread costs more than writing a small frame, and delays it. So a thread that
//! has queued frames writes them itself if the connection is idle. Whatever that leaves, because the
//! socket is full or has failed, or because more frames have come, is the task's to deal with.
//!
//! Invariant: frames go from the queue to the socket under one lock, so they keep their order
//! whichever thread writes them.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::AsyncWrite;

use super::peer::PeerLink;
use super::queue::Outbox;
use super::session::{Signal, Slot};

/// Above this many waiting bytes, encrypting and writing are left to the links thread, so that the
/// sending thread can write its log meanwhile.
const DIRECT_BYTES: usize = 64 << 10;

/// A socket's writing half, and the bytes on their way to it.
pub(super) struct Sender {
    pub(super) outbox: Outbox,
    writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// False while the writer holds bytes that the socket has not taken.
    is_flushed: bool,
    /// The error of a write on another thread, until the task has seen it.
    failure: Option<io::Error>,
}

impl Sender {
    pub(super) fn new(slot: Slot, writer: impl AsyncWrite + Send + Unpin + 'static) -> Sender {
        Sender {
            outbox: Outbox::new(slot),
            writer: Box::new(writer),
            is_flushed: true,
            failure: None,
        }
    }

    /// Whether there is nothing to write, and nothing to report.
    pub(super) fn is_idle(&self) -> bool {
        self.outbox.pending().is_empty() && self.is_flushed && self.failure.is_none()
    }

    /// Encodes the next waiting frames, if the session is up.
    pub(super) fn refill(&mut self, peer: &PeerLink, signal: &Signal) {
        if signal.is_up() {
            peer.count_sent(self.outbox.refill(&peer.queue, signal));
        }
    }

    /// Writes some of the pending bytes, and whatever the writer still holds of earlier ones.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(error) = self.failure.take() {
            return Poll::Ready(Err(error));
        }
        let writer = Pin::new(&mut self.writer);
        let written = match self.outbox.pending_slices() {
            [first, ..] if first.is_empty() => 0,
            [only, second, _] if second.is_empty() => ready!(writer.poll_write(cx, &only))?,
            several => ready!(writer.poll_write_vectored(cx, &several))?,
        };
        self.outbox.advance(written);
        self.is_flushed = Pin::new(&mut self.writer).poll_flush(cx)?.is_ready();
        match written == 0 && !self.is_flushed {
            true => Poll::Pending,
            false => Poll::Ready(Ok(())),
        }
    }

    /// Writes the waiting frames on the caller's thread, without waiting. False if the connection's
    /// task has to be woken.
    pub(super) fn send_directly(&mut self, peer: &PeerLink, signal: &Signal) -> bool {
        // A task that waits for room must not lose its waker to the one below.
        if !self.is_idle() || !signal.is_up() || peer.queue.lock().backlog_bytes() > DIRECT_BYTES {
            return false;
        }
        self.refill(peer, signal);
        if let Poll::Ready(Err(error)) = self.poll_write(&mut Context::from_waker(Waker::noop())) {
            self.failure = Some(error);
        }
        // The frames count as waiting until the next refill.
        self.refill(peer, signal);
        if !self.is_idle() {
            signal.nudge.notify_one();
        }
        // The signal of a session that has ended says nothing about the frames of the next.
        !signal.is_killed()
    }
}
