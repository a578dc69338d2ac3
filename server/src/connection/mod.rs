//! One client: bytes in, requests run, replies out.
//!
//! A connection's task reads the available bytes, parses requests, runs them in order and writes
//! the replies, with one system call where possible. Usually it leaves the system calls to its
//! thread (`wire`). While it waits for a request it holds no buffer. `execute` decides which
//! requests run here and which wait for their group; `routing` has those that need other groups.

mod blocking;
mod execute;
mod measure;
mod migrate;
mod routing;
mod scripts;
mod wire;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bailiwick_cluster::transaction::BatchFit;
use bailiwick_directory::cluster_file::Port;
use bailiwick_frame::{Encoder, Limits, Parser, SHARED_MIN_BYTES, Splices};
use bailiwick_group::attention::Condition;
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::NodeId;
use bailiwick_state_machine::acl::User;

pub use blocking::run_abandoned_waiters;

use crate::clients::{Client, ClientFlag, bump};
use crate::session::Session;
use crate::worker::linger::{self, LastBatch};
use crate::worker::{READ_BYTES, Socket, Stream, Worker, current_span};
use bailiwick_settings::clock;
use bailiwick_settings::config::BufferLimit;
use execute::Resumption;
use measure::meter::Meter;
use measure::trace::BatchTrace;
use wire::foreign;

/// Maximum size of one read for a large request.
const READ_MAX_BYTES: usize = 1 << 20;
/// Maximum number of requests that run before replies are written and more is parsed.
const BATCH_REQUESTS: usize = 1024;
/// Output limits are not checked below this size.
const UNLIMITED_BYTES: usize = 64 * 1024;
/// Size at which gathered replies are written.
const FLUSH_BYTES: usize = 256 * 1024;

/// Reason why a connection ends.
#[derive(Debug)]
pub(crate) enum End {
    /// The client or this node closed it.
    Closed,
    /// The socket failed.
    Failed,
}

impl From<io::Error> for End {
    fn from(_: io::Error) -> Self {
        Self::Failed
    }
}

/// Reason why a waiting connection continues.
enum Wake {
    /// This many bytes were received.
    Received(usize),
    /// The client's push queue has something to send.
    PushQueue,
}

/// The two addresses of a connection, as lists of clients show them.
pub struct Ends {
    /// Address of the client.
    pub peer: String,
    /// Address of this node.
    pub local: String,
}

/// Starts the task of a newly accepted connection.
pub fn spawn(worker: &Rc<Worker>, stream: Stream, ends: Ends, port: Port) {
    let node = &worker.node;
    let (id, fd) = (node.next_client_id(), stream.as_raw_fd());
    let client = Client::new(id, ends.peer, ends.local, fd, clock::monotonic_ms());
    let client = client.counted_in(&node.clients.memory);
    client.set(ClientFlag::ClusterPort, port.is_for_clusters());
    if port.is_for_clusters() {
        node.introduce_masters(&client);
    }
    client.set(ClientFlag::Unix, matches!(stream, Stream::Unix(_)));
    // Over TLS, a reason can only be sent after the handshake.
    let denial = denial(worker, &client).filter(|_| !port.uses_tls());
    if let Some(refusal) = denial.or_else(|| refuse(worker, &client)) {
        if !port.uses_tls() {
            // Best effort: the refused client may have disconnected.
            let _ = socket2::SockRef::from(&stream).send(refusal);
        }
        return;
    }
    let session = Session::new(client, port, node.users.default_user().clone());
    start(worker, stream, session, false);
}

/// Starts a connection for a client that another protocol has admitted as this user. `ends` are
/// those of the real client, which need not be on this machine. `None` if there is no room.
pub fn spawn_as(
    worker: &Rc<Worker>,
    stream: Stream,
    ends: Ends,
    user: Arc<User>,
) -> Option<Arc<Client>> {
    let (id, fd) = (worker.node.next_client_id(), stream.as_raw_fd());
    let client = Client::new(id, ends.peer, ends.local, fd, clock::monotonic_ms());
    let client = client.counted_in(&worker.node.clients.memory);
    if refuse(worker, &client).is_some() {
        return None;
    }
    let mut session = Session::new(client.clone(), Port::Plain, user.clone());
    session.set_user(user);
    session.is_authenticated = true;
    start(worker, stream, session, true);
    Some(client)
}

fn start(worker: &Rc<Worker>, stream: Stream, session: Session, is_relayed: bool) {
    let client = session.client.clone();
    worker.add_client(client.clone());
    let mut proposal = worker.new_proposal();
    proposal.outcome.room = Reservation::new(client.memory.clone());
    let ticket = proposal.ticket;
    let connection = Connection {
        socket: Some(worker.sockets.socket(stream, client.clone(), ticket)),
        guard: Guard {
            worker: worker.clone(),
            client: client.clone(),
            ticket,
        },
        session,
        parser: Parser::default(),
        input: Reservation::new(client.memory.clone()),
        proposal: Some(proposal),
        database_before_exec: 0,
        exec_ran_admin: false,
        suspended_exec: None,
        has_pushed: false,
        is_relayed,
        carried_bytes: 0,
        splices: Splices::new(),
        resumption: Resumption::new(),
        reply_room: execute::ReplyRoom::default(),
        batch_fit: None,
        redirected_writes: RefCell::default(),
        cache_checks: RefCell::default(),
        caching_hints: None,
        unfetched: None,
        last_batch: LastBatch::default(),
        wait_timer: blocking::WaitTimer::default(),
        meter: Meter::of(worker),
        trace: None,
        throttled: None,
        confirmed_groups: scripts::ConfirmedGroups::new(),
    };
    let task = tokio::task::spawn_local(current_span::scope(connection.run()));
    client.set_abort(task.abort_handle());
}

/// Returns the reply to a client that is not served in protected mode.
fn denial(worker: &Worker, client: &Client) -> Option<&'static [u8]> {
    let is_protected = worker.node.settings.load().protected_mode;
    let needs_no_password = worker.node.users.default_user().needs_no_password();
    (is_protected && needs_no_password && !client.is_near()).then_some(
        b"-DENIED Bailiwick runs in protected mode: no password is set, so only clients on the \
          same machine are served. Set a password (requirepass), or switch protected-mode off if \
          the network is trusted.\r\n",
    )
}

/// Adds the client to the list, or returns the reply to one for which there is no room.
fn refuse(worker: &Worker, client: &Arc<Client>) -> Option<&'static [u8]> {
    let max_clients = worker.node.settings.load().max_clients;
    let admitted = worker.node.clients.add(client.clone(), max_clients);
    (!admitted).then_some(b"-ERR max number of clients reached\r\n")
}

/// Removes the connection from all lists when its task ends, for whatever reason.
struct Guard {
    worker: Rc<Worker>,
    client: Arc<Client>,
    ticket: usize,
}

impl Drop for Guard {
    fn drop(&mut self) {
        let node = &self.worker.node;
        node.clients.remove(self.client.id);
        self.worker.remove_client(self.client.id);
        if self.client.has(ClientFlag::Monitor) {
            node.monitors.remove(self.client.id, &node.attention);
        }
    }
}

/// The task of one client.
pub(crate) struct Connection {
    /// `None` while it is lent.
    socket: Option<Box<Socket>>,
    guard: Guard,
    session: Session,
    parser: Parser,
    /// The memory of requests that are incomplete or queued.
    input: Reservation,
    /// Buffers, requests and replies; `None` while the group has them.
    proposal: Option<Box<Proposal>>,
    /// The database to return to if an EXEC turns out not to run.
    database_before_exec: usize,
    /// True if the last EXEC had an administrative command, which runs before its group is asked.
    exec_ran_admin: bool,
    suspended_exec: Option<Box<execute::ExecProgress>>,
    /// True if the last bytes sent came from the client's push queue.
    has_pushed: bool,
    /// True if the requests come through another protocol.
    is_relayed: bool,
    /// Bytes from the client's push queue that are among the replies.
    carried_bytes: usize,
    /// Large values that belong into the replies. Invariant: the replies are sent before anything
    /// else is done with them.
    splices: Splices,
    resumption: Resumption,
    reply_room: execute::ReplyRoom,
    /// Describes the gathered items if they are to join a batch across groups.
    batch_fit: Option<Box<BatchFit>>,
    /// The slots of the writes of this batch that were redirected, and where to.
    redirected_writes: RefCell<BTreeMap<u16, NodeId>>,
    cache_checks: RefCell<execute::CacheChecks>,
    caching_hints: Option<Box<execute::CachingHints>>,
    unfetched: Option<Box<execute::Unfetched>>,
    last_batch: LastBatch,
    wait_timer: blocking::WaitTimer,
    /// `None` if the node does not count traffic by prefix.
    meter: Option<Box<Meter>>,
    /// The span of the running requests, if they are traced.
    trace: Option<Box<BatchTrace>>,
    /// `None` if `MAXOPS` lets all requests of the batch run.
    throttled: Option<Box<execute::Throttled>>,
    /// The comparison that the next request has just waited for.
    confirmed_groups: scripts::ConfirmedGroups,
}

impl Drop for Connection {
    fn drop(&mut self) {
        // A socket that is lent has to be closed, too.
        drop(self.guard.worker.sockets.take_back(self.guard.ticket));
        let Session {
            subscriptions,
            client,
            ..
        } = &mut self.session;
        self.guard
            .worker
            .node
            .pubsub
            .leave(subscriptions, client.id);
        client.push_queue.close();
        self.guard
            .worker
            .node
            .notifications
            .tracking
            .disable(client.id);
        self.guard
            .worker
            .retire(self.guard.ticket, self.proposal.is_none());
    }
}

impl Connection {
    async fn run(mut self) {
        // The end is not logged: clients come and go.
        let _ = self.serve().await;
    }

    async fn serve(&mut self) -> Result<(), End> {
        self.shake_hands().await?;
        self.register_wakers().await;
        self.receive().await?;
        loop {
            self.set_busy(true);
            self.receive_rest_of_pipeline()?;
            while self.run_batch().await? && !self.has_spent_tls_budget() {}
            if self.has_spent_tls_budget() {
                return Box::pin(self.close_tls()).await;
            }
            if self.may_lend_socket() && self.lend_socket().await? {
                continue;
            }
            let known_bytes = self.proposal().request.buffer.len();
            self.flush().await?;
            if self.proposal().request.buffer.len() > known_bytes {
                // Requests have arrived while the replies waited for room.
                continue;
            }
            self.set_busy(false);
            self.rest();
            if self.guard.worker.node.attention.has(Condition::Closing) {
                return Err(End::Closed);
            }
            if self.expects_long_request() {
                Box::pin(self.wait_to_receive()).await?;
            }
            self.receive().await?;
        }
    }

    /// Makes the push queue and the lent socket wake this task from now on.
    async fn register_wakers(&mut self) {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        self.guard.client.push_queue.set_waker(&waker);
        let socket = self.socket.as_mut().expect("the socket is not lent");
        socket.set_waker(&waker);
    }

    fn set_busy(&self, busy: bool) {
        self.guard.client.busy.store(busy, Ordering::Relaxed);
    }

    fn proposal(&mut self) -> &mut Proposal {
        self.proposal
            .as_mut()
            .expect("the proposal is here while the connection runs")
    }

    /// Waits for bytes and appends them to the buffer. Pushes are sent meanwhile.
    async fn receive(&mut self) -> Result<(), End> {
        let received = loop {
            let woken = poll_fn(|context| self.poll_wake(context)).await?;
            match woken {
                Wake::Received(count) => break count,
                Wake::PushQueue => self.send_pushes().await?,
            }
        };
        self.note_received(received)
    }

    /// Counts the bytes of one read; none mean that the client has finished.
    fn note_received(&self, received: usize) -> Result<(), End> {
        let worker = &self.guard.worker;
        bump(&worker.stats.reads, 1);
        bump(&worker.stats.received_bytes, received as u64);
        bump(&self.guard.client.received_bytes, received as u64);
        if received == 0 {
            Err(End::Closed)
        } else {
            Ok(())
        }
    }

    fn poll_wake(&mut self, context: &mut Context<'_>) -> Poll<Result<Wake, End>> {
        // A client with constant pushes must still be read from.
        if std::mem::take(&mut self.has_pushed)
            && let Poll::Ready(received) = self.poll_receive(context)
        {
            return Poll::Ready(Ok(Wake::Received(received?)));
        }
        if self.guard.client.push_queue.has_pending() {
            self.has_pushed = true;
            return Poll::Ready(Ok(Wake::PushQueue));
        }
        let received = ready!(self.poll_receive(context))?;
        Poll::Ready(Ok(Wake::Received(received)))
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let stream = stream_of(&mut self.socket);
        ready!(stream.poll_read_ready(context))?;
        let buffer = &mut self
            .proposal
            .as_mut()
            .expect("nothing is under way")
            .request
            .buffer;
        if buffer.capacity() == 0 {
            *buffer = self.guard.worker.read_buffers.take();
        }
        // A request of many arguments is read in growing steps.
        buffer.reserve(buffer.len().clamp(READ_BYTES, READ_MAX_BYTES));
        let received = match self.parser.large_buffer(buffer) {
            Some(large) => stream.poll_receive_two(context, large, buffer),
            None => stream.poll_receive(context, buffer),
        };
        if received.is_pending() && buffer.is_empty() {
            // Encrypted bytes need not contain any for the connection.
            self.guard.worker.read_buffers.give(std::mem::take(buffer));
        }
        received
    }

    /// Runs the complete requests in the buffer, at most one batch. False if no more can follow;
    /// its replies may then still have to be sent.
    async fn run_batch(&mut self) -> Result<bool, End> {
        // A part of a request shows that the client is active, too.
        let active_ms = &self.guard.client.active_ms;
        active_ms.store(clock::coarse_monotonic_ms(), Ordering::Relaxed);
        let settings = self.guard.worker.node.settings.load();
        let limits = Limits {
            max_bulk_bytes: settings.proto_max_bulk_len_bytes as usize,
            authenticated: self.session.is_authenticated,
            max_args: i32::MAX as usize,
            ..Limits::default()
        };
        let query_limit = settings.client_query_buffer_limit_bytes as usize;
        let sample_ratio = settings.trace_sample_ratio.0;
        let may_linger = settings.request_linger;
        let has_renames = !settings.directives.renames.is_empty();
        drop(settings);
        // Limits are narrow before AUTH; what follows an AUTH is parsed under wider ones.
        let max_requests = if limits.authenticated {
            BATCH_REQUESTS
        } else {
            1
        };
        let proposal = self.proposal.as_mut().expect("nothing is under way");
        let (buffer, requests) = (&mut proposal.request.buffer, &mut proposal.request.requests);
        requests.clear();
        self.parser.set_aside(buffer);
        let mut parsed = self.parser.parse(buffer, &limits, max_requests, requests);
        let count = requests.len();
        if requests.has_inline()
            && let Some(found) = foreign::find(requests, buffer)
        {
            return self.hang_up(found).await.map(|()| false);
        }
        if count > 0 {
            if may_linger {
                linger::note_batch(&mut self.last_batch, count);
            }
            if has_renames {
                let consumed = self.translate_names(*parsed.as_ref().unwrap_or(&0))?;
                parsed = parsed.map(|_| consumed);
            }
            let read_buffer = match &mut parsed {
                Ok(consumed) if *consumed >= SHARED_MIN_BYTES => self.share_read_buffer(consumed),
                _ => None,
            };
            self.sample(0, sample_ratio);
            self.execute().await?;
            if let Some(read_buffer) = read_buffer {
                self.recycle_read_buffer(read_buffer);
            }
            if !self.redirected_writes.get_mut().is_empty() {
                self.redirected_writes.take();
            }
        } else if foreign::begins_with_tls(&self.proposal().request.buffer) {
            self.note_foreign(foreign::Foreign::Tls);
            return Err(End::Closed);
        }
        match parsed {
            Ok(consumed) => {
                let request = &mut self
                    .proposal
                    .as_mut()
                    .expect("nothing is under way")
                    .request;
                request.requests.clear();
                request.buffer.drain(..consumed);
                self.parser.set_aside(&mut request.buffer);
                let is_too_long = request.buffer.len() + self.parser.aside_bytes() > query_limit;
                self.count_input()?;
                if self.may_lend_socket() {
                    return Ok(false);
                }
                self.flush().await?;
                self.trace = None;
                if is_too_long {
                    bump(&self.guard.worker.stats.query_limit_disconnections, 1);
                    tracing::warn!(client = %self.guard.client.address, "query buffer limit exceeded");
                    return Err(End::Closed);
                }
                Ok(count > 0 && !self.proposal().request.buffer.is_empty())
            }
            Err(error) => {
                let protocol = self.session.protocol;
                let text = format!("ERR {error}");
                self.guard.worker.node.note_error(&text);
                Encoder::new(&mut self.proposal().outcome.replies, protocol).error(&text);
                self.flush().await?;
                Err(End::Closed)
            }
        }
    }

    /// Writes the gathered replies. Requests that arrive meanwhile are appended to the buffer.
    async fn flush(&mut self) -> Result<(), End> {
        self.check_evicted()?;
        let Proposal {
            request, outcome, ..
        } = &mut **self.proposal.as_mut().expect("nothing is under way");
        let (buffer, replies, room) =
            (&mut request.buffer, &mut outcome.replies, &mut outcome.room);
        if replies.is_empty() {
            release_replies(replies, room);
            return Ok(());
        }
        let worker = &self.guard.worker;
        let settings = worker.node.settings.load();
        let limit = settings.client_output_buffer_limit.normal;
        // Do not read ahead for unauthenticated clients.
        let read_ahead_bytes = match self.session.is_authenticated {
            true => settings.client_query_buffer_limit_bytes as usize,
            false => 0,
        };
        drop(settings);
        let before = buffer.len();
        let trace = self.trace.as_mut();
        let span = trace.and_then(|trace| trace.begin_reply(replies, self.session.protocol));
        let (client, input, counted) = (&self.guard.client, &self.input, self.input.bytes());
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
        bump(&self.guard.client.received_bytes, received);
        let sent = sent as u64;
        release_replies(replies, room);
        self.guard.client.output_bytes.store(0, Ordering::Relaxed);
        if self.carried_bytes > 0 {
            let carried = std::mem::take(&mut self.carried_bytes);
            self.guard.client.push_queue.note_written(carried);
        }
        bump(&worker.stats.writes, 1);
        bump(&worker.stats.sent_bytes, sent);
        bump(&self.guard.client.sent_bytes, sent);
        Ok(())
    }

    /// Returns buffers before a wait that may be long.
    fn rest(&mut self) {
        let worker = self.guard.worker.clone();
        let proposal = self.proposal();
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
fn stream_of(socket: &mut Option<Box<Socket>>) -> &mut Stream {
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
