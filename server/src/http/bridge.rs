//! A socket pair with an ordinary connection at its other end.

use std::future::poll_fn;
use std::io;
use std::os::fd::RawFd;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use bailiwick_frame::ReplyRef;
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::trace::Traceparent;
use bailiwick_settings::open_files::Descriptor;
use bailiwick_state_machine::acl::User;
use bytes::{Bytes, BytesMut};
use hyper::StatusCode;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};
use tokio::net::UnixStream;

use super::batch::CommandBatch;
use super::memory::TOO_LARGE;
use super::response::HttpError;
use crate::clients::Client;
use crate::connection::{self, Ends};
use crate::worker::{Stream, Worker};

/// Buffer space reserved for each read, in bytes.
const READ_BYTES: usize = 8 * 1024;

const NO_ROOM: HttpError = HttpError::fixed(
    StatusCode::SERVICE_UNAVAILABLE,
    "ERR max number of clients reached",
);
const CLOSED: HttpError = HttpError::fixed(
    StatusCode::INTERNAL_SERVER_ERROR,
    "UNCERTAIN the node closed the connection before it replied; commands may have been executed",
);

/// The client's end of the pair. The connection ends when it is dropped.
pub(super) struct Bridge {
    socket: UnixStream,
    client: Arc<Client>,
    user: Arc<User>,
    replies: ReplySplitter,
    _descriptor: Descriptor,
}

impl Bridge {
    /// Starts a connection on this thread that is logged in as the user.
    pub(super) fn open(
        worker: &Rc<Worker>,
        ends: Ends,
        peer_fd: RawFd,
        user: &Arc<User>,
    ) -> Result<Self, HttpError> {
        let max_clients = worker.node.settings.load().max_clients;
        worker.node.clients.shed_if_short(max_clients);
        let descriptor = Descriptor::reserve().ok_or(NO_ROOM)?;
        let (socket, other) = UnixStream::pair().map_err(|_| NO_ROOM)?;
        let client = connection::spawn_as(worker, Stream::Unix(other), ends, user.clone());
        let client = client.ok_or(NO_ROOM)?;
        client.peer_fd.store(peer_fd, Ordering::Relaxed);
        "http".clone_into(&mut client.library.lock().0);
        Ok(Self {
            socket,
            client,
            user: user.clone(),
            replies: ReplySplitter::default(),
            _descriptor: descriptor,
        })
    }

    /// Whether the connection is this user's, is still open, and has sent nothing unasked.
    pub(super) fn is_ready_for(&self, user: &Arc<User>) -> bool {
        let unasked = self.socket.try_read(&mut [0]);
        Arc::ptr_eq(&self.user, user)
            && !self.client.closing.load(Ordering::Acquire)
            && self.replies.buffer.is_empty()
            && unasked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    }

    /// The connection at the other end.
    pub(super) fn client(&self) -> &Arc<Client> {
        &self.client
    }

    /// Sets the trace that the next commands belong to.
    pub(super) fn set_traceparent(&self, traceparent: Option<Traceparent>) {
        *self.client.traceparent.lock() = traceparent;
    }

    /// Sends commands and returns a reply for each. It reads while it writes, since the connection
    /// may wait for its replies to be taken before it reads on.
    pub(super) async fn exchange(
        &mut self,
        batch: &CommandBatch,
        mut left_bytes: usize,
    ) -> Result<Vec<Bytes>, HttpError> {
        let (mut unsent, mut replies) = (batch.bytes(), Vec::new());
        self.client.memory.limit_replies(left_bytes);
        let (room, max_bytes) = (Reservation::new(self.client.memory.clone()), left_bytes);
        if batch.has_write() {
            room.owe(0);
        }
        poll_fn(|context| {
            while !unsent.is_empty() {
                match Pin::new(&mut self.socket).poll_write(context, unsent) {
                    Poll::Ready(Ok(count)) => unsent = &unsent[count..],
                    // The reason may be among the replies.
                    Poll::Ready(Err(_)) => unsent = &[],
                    Poll::Pending => break,
                }
            }
            while replies.len() < batch.count() {
                let reply = ready!(self.poll_reply(context, left_bytes))?;
                left_bytes = left_bytes.checked_sub(reply.len()).ok_or(TOO_LARGE)?;
                replies.push(reply);
                if replies.len() < batch.count() && !room.resize(max_bytes - left_bytes) {
                    return Poll::Ready(Err(TOO_LARGE));
                }
            }
            Poll::Ready(Ok::<(), HttpError>(()))
        })
        .await?;
        if self.replies.buffer.is_empty() {
            // An idle bridge must not keep the memory of a large reply.
            self.replies = ReplySplitter::default();
        }
        Ok(replies)
    }

    /// Waits for the next reply or message.
    pub(super) fn poll_reply(
        &mut self,
        context: &mut Context<'_>,
        max_bytes: usize,
    ) -> Poll<Result<Bytes, HttpError>> {
        loop {
            if let Some(reply) = self.replies.take() {
                return Poll::Ready(Ok(reply));
            }
            let awaited_bytes = self.replies.awaited_bytes().min(max_bytes);
            let buffer = &mut self.replies.buffer;
            if buffer.len() > max_bytes {
                return Poll::Ready(Err(TOO_LARGE));
            }
            buffer.reserve(awaited_bytes + READ_BYTES);
            if let Ok(0) | Err(_) = ready!(pin!(self.socket.read_buf(buffer)).poll(context)) {
                let is_evicted = self.client.memory.is_evicted();
                return Poll::Ready(Err(if is_evicted { TOO_LARGE } else { CLOSED }));
            }
        }
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        // The connection may outlive the HTTP socket. Its own socket now shows that nobody waits.
        self.client.peer_fd.store(self.client.fd, Ordering::Relaxed);
    }
}

/// Finds the ends of replies in RESP2. It continues where it stopped, so that a large array that
/// arrives in pieces is scanned once.
#[derive(Default)]
struct ReplySplitter {
    buffer: BytesMut,
    scanned_bytes: usize,
    /// Elements that the first reply has after the next one.
    missing: usize,
}

impl ReplySplitter {
    /// Returns the size of the rest of a string that has begun. Growing by doubling would take up to
    /// three times its size.
    fn awaited_bytes(&self) -> usize {
        let arrived = &self.buffer[self.scanned_bytes..];
        let length = arrived.strip_prefix(b"$").and_then(|rest| {
            let digits = rest.split(|byte| *byte == b'\r').next()?;
            std::str::from_utf8(digits).ok()?.parse::<usize>().ok()
        });
        length.map_or(0, |it| it.saturating_sub(arrived.len()))
    }

    fn take(&mut self) -> Option<Bytes> {
        loop {
            let (element, rest) = ReplyRef::split(&self.buffer[self.scanned_bytes..])?;
            self.scanned_bytes = self.buffer.len() - rest.len();
            if let ReplyRef::Array(count) = element {
                self.missing += count;
            }
            if self.missing == 0 {
                let end = std::mem::take(&mut self.scanned_bytes);
                return Some(self.buffer.split_to(end).freeze());
            }
            self.missing -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_found_however_their_bytes_arrive() {
        let sent = [
            "+OK\r\n",
            "*3\r\n*0\r\n*1\r\n$2\r\n\r\n\r\n:1\r\n",
            "*0\r\n",
            "*-1\r\n",
        ];
        let bytes = sent.concat().into_bytes();
        for size in 1..=bytes.len() {
            let (mut splitter, mut found) = (ReplySplitter::default(), Vec::new());
            for piece in bytes.chunks(size) {
                splitter.buffer.extend_from_slice(piece);
                found.extend(std::iter::from_fn(|| splitter.take()));
            }
            assert_eq!(found, sent);
        }
    }
}
