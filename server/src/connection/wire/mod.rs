//! [`Wire`]: a connection's socket, and the bytes on their way in and out.

pub(super) mod foreign;
mod handshake;
mod lend;
mod long_pipelines;
pub(super) mod memory;
pub(super) mod renaming;
mod replica;
mod sharing;
mod tls_end;

use std::future::poll_fn;
use std::io;
use std::io::IoSlice;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bailiwick_frame::{Limits, Parser, ProtocolError, Splices};
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Proposal, ProposalRequest};
use bailiwick_settings::clock;
use bailiwick_settings::config::{BufferLimit, Settings};
use tokio::io::Interest;

use super::caller::Caller;
use super::measure::trace::PipelineTrace;
use super::pushes::leave_moved_channels;
use super::{End, FLUSH_BYTES, READ_MAX_BYTES, UNLIMITED_BYTES};
use crate::clients::{Client, bump};
use crate::session::Session;
use crate::worker::{READ_BYTES, Socket, Stream, Worker};
use memory::check_evicted;

/// Maximum number of requests that run before replies are written and more is parsed.
const PIPELINE_REQUESTS: usize = 1024;
/// Maximum read-ahead from a waiting client. Beyond it, the node only checks whether the client is
/// still connected.
const READ_AHEAD_BYTES: usize = READ_MAX_BYTES;
/// Interval between these checks.
const LOOK_AFTER: Duration = Duration::from_millis(100);

/// Reason why a waiting connection continues.
enum Wake {
    /// This many bytes were received.
    Received(usize),
    /// The client's push queue has something to send.
    PushQueue,
}

/// The socket of a connection, and the requests that have arrived in part.
pub(super) struct Wire {
    worker: Rc<Worker>,
    client: Arc<Client>,
    /// Names the socket while it is lent, and the proposal while it is under way.
    pub(super) ticket: usize,
    /// `None` while it is lent.
    pub(super) socket: Option<Box<Socket>>,
    parser: Parser,
    /// The memory of requests that are incomplete or queued.
    input: Reservation,
    /// True if the last bytes sent came from the client's push queue.
    has_pushed: bool,
    /// True if the requests come through another protocol.
    is_relayed: bool,
    /// Large values that belong into the replies. Invariant: the replies are sent before anything
    /// else is done with them.
    pub(super) splices: Splices,
}

impl Wire {
    pub(super) fn new(
        worker: &Rc<Worker>,
        client: &Arc<Client>,
        stream: Stream,
        ticket: usize,
        is_relayed: bool,
    ) -> Self {
        Self {
            worker: worker.clone(),
            client: client.clone(),
            ticket,
            socket: Some(worker.sockets.socket(stream, client.clone(), ticket)),
            parser: Parser::default(),
            input: Reservation::new(client.memory.clone()),
            has_pushed: false,
            is_relayed,
            splices: Splices::new(),
        }
    }

    /// Whether the bytes are sent as they are.
    #[inline]
    pub(super) fn is_unencrypted(&self) -> bool {
        self.socket
            .as_ref()
            .is_some_and(|it| !matches!(it.stream, Stream::Tls(_)))
    }

    /// Parses the complete requests in the buffer, at most one pipeline. Returns how many bytes they take.
    #[inline]
    pub(super) fn parse(
        &mut self,
        settings: &Settings,
        session: &Session,
        request: &mut ProposalRequest,
    ) -> Result<usize, ProtocolError> {
        // A part of a request shows that the client is active, too.
        self.client
            .active_ms
            .store(clock::coarse_monotonic_ms(), Ordering::Relaxed);
        let limits = Limits {
            max_bulk_bytes: settings.proto_max_bulk_len_bytes as usize,
            authenticated: session.login.is_authenticated,
            max_args: i32::MAX as usize,
            ..Limits::default()
        };
        // Limits are narrow before AUTH; what follows an AUTH is parsed under wider ones.
        let max_requests = if limits.authenticated {
            PIPELINE_REQUESTS
        } else {
            1
        };
        let (buffer, requests) = (&mut request.buffer, &mut request.requests);
        requests.clear();
        self.parser.set_aside(buffer);
        self.parser.parse(buffer, &limits, max_requests, requests)
    }

    /// Drops a pipeline of so many bytes that has run. Returns how many have arrived behind it.
    #[inline]
    pub(super) fn consume(
        &mut self,
        session: &Session,
        request: &mut ProposalRequest,
        bytes: usize,
    ) -> Result<usize, End> {
        request.requests.clear();
        request.buffer.drain(..bytes);
        self.parser.set_aside(&mut request.buffer);
        self.count_input(session, &mut request.buffer)
    }

    /// Makes the push queue and the lent socket wake this task from now on.
    pub(super) async fn register_wakers(&mut self) {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        self.client.push_queue.set_waker(&waker);
        let socket = self.socket.as_mut().expect("the socket is not lent");
        socket.set_waker(&waker);
    }

    pub(super) fn set_busy(&self, busy: bool) {
        self.client.busy.store(busy, Ordering::Relaxed);
    }

    /// Waits for bytes and appends them to the buffer. Pushes are sent meanwhile.
    pub(super) async fn receive(
        &mut self,
        caller: &mut Caller,
        proposal: &mut Proposal,
    ) -> Result<(), End> {
        let buffer = &mut proposal.request.buffer;
        let received = loop {
            let woken = poll_fn(|context| self.poll_wake(context, buffer)).await?;
            match woken {
                Wake::Received(count) => break count,
                Wake::PushQueue => self.send_pushes(caller).await?,
            }
        };
        self.note_received(received)
    }

    /// Counts the bytes of one read; none mean that the client has finished.
    fn note_received(&self, received: usize) -> Result<(), End> {
        let worker = &self.worker;
        bump(&worker.stats.reads, 1);
        bump(&worker.stats.received_bytes, received as u64);
        bump(&self.client.received_bytes, received as u64);
        if received == 0 {
            Err(End::Closed)
        } else {
            Ok(())
        }
    }

    fn poll_wake(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut Vec<u8>,
    ) -> Poll<Result<Wake, End>> {
        // A client with constant pushes must still be read from.
        if std::mem::take(&mut self.has_pushed)
            && let Poll::Ready(received) = self.poll_receive(context, buffer)
        {
            return Poll::Ready(Ok(Wake::Received(received?)));
        }
        if self.client.push_queue.has_pending() {
            self.has_pushed = true;
            return Poll::Ready(Ok(Wake::PushQueue));
        }
        let received = ready!(self.poll_receive(context, buffer))?;
        Poll::Ready(Ok(Wake::Received(received)))
    }

    fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut Vec<u8>,
    ) -> Poll<io::Result<usize>> {
        let stream = stream_of(&mut self.socket);
        ready!(stream.poll_read_ready(context))?;
        if buffer.capacity() == 0 {
            *buffer = self.worker.read_buffers.take();
        }
        // A request of many arguments is read in growing steps.
        buffer.reserve(buffer.len().clamp(READ_BYTES, READ_MAX_BYTES));
        let received = match self.parser.large_buffer(buffer) {
            Some(large) => stream.poll_receive_two(context, large, buffer),
            None => stream.poll_receive(context, buffer),
        };
        if received.is_pending() && buffer.is_empty() {
            // Encrypted bytes need not contain any for the connection.
            self.worker.read_buffers.give(std::mem::take(buffer));
        }
        received
    }

    /// Reads ahead until the client disconnects.
    pub(super) async fn await_disconnect(&mut self, buffer: &mut Vec<u8>) {
        let stream = stream_of(&mut self.socket);
        loop {
            if buffer.len() >= READ_AHEAD_BYTES {
                match stream.ready(Interest::READABLE).await {
                    Ok(ready) if !ready.is_read_closed() => tokio::time::sleep(LOOK_AFTER).await,
                    _ => return,
                }
                continue;
            }
            // Most clients send nothing while they wait, and so need no buffer.
            let is_readable = poll_fn(|context| stream.poll_read_ready(context));
            if is_readable.await.is_err() {
                return;
            }
            buffer.reserve(READ_BYTES);
            match poll_fn(|context| stream.poll_receive(context, buffer)).await {
                Ok(0) | Err(_) => return,
                Ok(received) => {
                    let received = received as u64;
                    bump(&self.worker.stats.received_bytes, received);
                    bump(&self.client.received_bytes, received);
                }
            }
        }
    }

    /// Writes the replies of a proposal. Requests that arrive meanwhile are appended to the buffer.
    pub(super) async fn send_replies(
        &mut self,
        session: &Session,
        proposal: &mut Proposal,
        trace: Option<&mut PipelineTrace>,
    ) -> Result<(), End> {
        check_evicted(&self.client)?;
        let (request, outcome) = (&mut proposal.request, &mut proposal.outcome);
        let (buffer, replies, room) =
            (&mut request.buffer, &mut outcome.replies, &mut outcome.room);
        if replies.is_empty() {
            release_replies(replies, room);
            return Ok(());
        }
        let worker = &self.worker;
        let settings = worker.node.settings.load();
        let limit = settings.client_output_buffer_limit.normal;
        // Do not read ahead for unauthenticated clients.
        let read_ahead_bytes = match session.login.is_authenticated {
            true => settings.client_query_buffer_limit_bytes as usize,
            false => 0,
        };
        drop(settings);
        let before = buffer.len();

        let span = trace.and_then(|trace| trace.begin_reply(replies, session.protocol));
        let (client, input, counted) = (&self.client, &self.input, self.input.bytes());
        let splices = std::mem::take(&mut self.splices);
        let sent = replies.len() + splices.bytes();
        let on_wait = |read: usize| {
            client.output_bytes.store(sent as u64, Ordering::Relaxed);
            room.note_unread(sent);
            (sent <= room.bytes() || room.resize(sent)) && input.resize(counted + read - before)
        };
        let read_ahead = (&mut *buffer, read_ahead_bytes);
        let (whole, mut pieces) = (&mut [IoSlice::new(replies)], Vec::new());
        for (part, value) in splices.parts(replies.len()).filter(|_| !splices.is_empty()) {
            pieces.push(IoSlice::new(&replies[part]));
            pieces.extend(value.map(|value| IoSlice::new(value)));
        }
        let pieces = if pieces.is_empty() {
            whole
        } else {
            &mut pieces[..]
        };
        let write = stream_of(&mut self.socket).write_and_read(pieces, read_ahead, on_wait);
        if sent <= UNLIMITED_BYTES {
            write.await?;
        } else {
            within_limit(sent, limit, write).await?;
        }
        if let Some(span) = span {
            worker.node.core.tracer().finish(*span, boot_ns());
        }
        let received = (buffer.len() - before) as u64;
        bump(&worker.stats.received_bytes, received);
        bump(&self.client.received_bytes, received);
        let sent = sent as u64;
        release_replies(replies, room);
        self.client.output_bytes.store(0, Ordering::Relaxed);

        bump(&worker.stats.writes, 1);
        bump(&worker.stats.sent_bytes, sent);
        bump(&self.client.sent_bytes, sent);
        Ok(())
    }

    /// Returns buffers before a wait that may be long.
    pub(super) fn rest(&self, proposal: &mut Proposal) {
        self.set_busy(false);
        let worker = &self.worker;
        if proposal.request.buffer.is_empty() && proposal.request.buffer.capacity() > 0 {
            worker
                .read_buffers
                .give(std::mem::take(&mut proposal.request.buffer));
        }
        if proposal.outcome.replies.capacity() > 0 {
            worker
                .reply_buffers
                .give(std::mem::take(&mut proposal.outcome.replies));
        }
    }

    /// Sends pending pushes in one write, apart from replies.
    pub(super) async fn send_pushes(&mut self, caller: &mut Caller) -> Result<(), End> {
        let (worker, client) = (&self.worker, &self.client);
        leave_moved_channels(caller);
        let mut pushes = worker.reply_buffers.take();
        let taken = client.push_queue.take(&mut pushes, FLUSH_BYTES);
        if taken == 0 {
            worker.reply_buffers.give(pushes);
            return Ok(());
        }
        let room = Reservation::new(client.memory.clone());
        let (stream, on_wait) = (stream_of(&mut self.socket), |_| room.resize(taken));
        stream
            .write_and_read(&mut [IoSlice::new(&pushes)], (&mut Vec::new(), 0), on_wait)
            .await?;
        client.push_queue.note_written(taken);
        bump(&worker.stats.sent_bytes, taken as u64);
        bump(&client.sent_bytes, taken as u64);
        worker.reply_buffers.give(pushes);
        Ok(())
    }
}

/// Empties the buffer of replies, and gives its memory back unless it has a usual size.
fn release_replies(replies: &mut Vec<u8>, room: &Reservation) {
    replies.clear();
    if replies.capacity() > 2 * FLUSH_BYTES {
        *replies = Vec::new();
    }
    room.release();
}

/// The stream of a connection that runs. Only that field is borrowed.
pub(super) fn stream_of(socket: &mut Option<Box<Socket>>) -> &mut Stream {
    &mut socket.as_mut().expect("the socket is not lent").stream
}

/// Writes many replies to a client that may be slow; it is disconnected if it exceeds its limit.
async fn within_limit(
    waiting: usize,
    limit: BufferLimit,
    write: impl Future<Output = io::Result<()>>,
) -> Result<(), End> {
    let waiting = waiting as u64;
    if limit.hard_bytes > 0 && waiting > limit.hard_bytes {
        tracing::warn!(
            waiting,
            "a client is disconnected: output buffer hard limit"
        );
        return Err(End::Closed);
    }
    if limit.soft_bytes == 0 || waiting <= limit.soft_bytes {
        return Ok(write.await?);
    }
    let timeout = Duration::from_secs(u64::from(limit.soft_s));
    let Ok(written) = tokio::time::timeout(timeout, write).await else {
        tracing::warn!(
            waiting,
            "a client is disconnected: output buffer soft limit"
        );
        return Err(End::Closed);
    };
    Ok(written?)
}
