//! The system calls of a thread's connections, made one right after the other.
//!
//! A system call on a socket runs so much code that it leaves the processor's caches and branch
//! predictors cold for whatever follows. So a connection that has answered all its requests lends
//! its [`Socket`] to one task. That task sends the replies of all such connections, receives from
//! all that are readable, prefetches their first keys, and only then wakes them. The connections
//! then run one after the other, without a system call in between.
//!
//! Only the usual case is handled here. A socket goes back to its connection as soon as a write is
//! incomplete or fails, and the connection may take it back at any time.
//!
//! Invariant: a lent socket is in `unsent`, in `readable`, or known to the runtime by its own waker,
//! or else its connection has been woken.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};
use std::{io, mem};

use bailiwick_frame::{announces_large_argument, peek_arguments};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_keyspace::LOOK_AHEAD;
use bailiwick_state_machine::commands;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use tokio::task::{coop, yield_now};

use super::{READ_BYTES, Stream, Worker};
use crate::clients::{Client, bump};

/// Maximum number of sockets that are read before their connections run. Each takes a buffer.
const MAX_READS: usize = 64;
/// Up to this many received bytes are copied out of the read buffer, which is then used again while
/// it is in the cache. Small requests lie close together, and take little memory while they wait.
const COPIED_BYTES: usize = 512;
/// Size of the first read from a client that sends large arguments. These take a second read in any
/// case, into their own buffers, and what the first one brings has to be copied there.
const HEAD_BYTES: usize = 512;

/// A client's socket, with what is needed to use it without its connection.
pub struct Socket {
    pub stream: Stream,
    client: Arc<Client>,
    /// The ticket of its connection.
    ticket: usize,
    /// Puts the ticket into the queue of readable sockets.
    on_readable: Waker,
    /// Wakes its connection.
    connection: Waker,
    /// True if the last read of at least [`HEAD_BYTES`] began a large argument.
    expects_large: bool,
    /// While it is lent: the replies that are not sent yet.
    pub replies: Vec<u8>,
    /// While it is lent: the bytes that have arrived.
    pub received: Vec<u8>,
    /// While it is lent: the database of the next requests, as far as that is known.
    pub database: usize,
    /// Set when its connection has to take it back.
    pub event: Option<SocketEvent>,
}

/// Reason why a lent socket goes back to its connection.
pub enum SocketEvent {
    /// This many bytes were received; 0 if the client has finished.
    Received(usize),
    /// There was no room for all replies.
    Full,
    Failed(io::Error),
}

/// The sockets that are lent, by ticket.
#[derive(Default)]
pub struct SocketBatch {
    lent: RefCell<Vec<Option<Box<Socket>>>>,
    /// Tickets of the sockets that were lent since the task last ran.
    unsent: RefCell<Vec<usize>>,
    readable: Arc<Mutex<ReadableQueue>>,
}

/// Tickets of sockets that may be readable. Only one thread uses it, but wakers have to be `Sync`.
#[derive(Default)]
struct ReadableQueue {
    tickets: Vec<usize>,
    /// Set while the task waits.
    task: Option<Waker>,
}

struct OnReadable {
    queue: Arc<Mutex<ReadableQueue>>,
    ticket: usize,
}

impl Wake for OnReadable {
    fn wake(self: Arc<Self>) {
        let mut queue = self.queue.lock();
        queue.tickets.push(self.ticket);
        if let Some(task) = queue.task.take() {
            task.wake();
        }
    }
}

impl SocketBatch {
    /// Prepares the stream of the connection with this ticket for being lent.
    pub fn socket(&self, stream: Stream, client: Arc<Client>, ticket: usize) -> Box<Socket> {
        let mut lent = self.lent.borrow_mut();
        if lent.len() <= ticket {
            lent.resize_with(ticket + 1, || None);
        }
        let queue = self.readable.clone();
        Box::new(Socket {
            stream,
            client,
            ticket,
            on_readable: Arc::new(OnReadable { queue, ticket }).into(),
            connection: Waker::noop().clone(),
            expects_large: false,
            replies: Vec::new(),
            received: Vec::new(),
            database: 0,
            event: None,
        })
    }

    /// Takes over a socket: sends its replies, and then receives once.
    pub fn lend(&self, socket: Box<Socket>) {
        let ticket = socket.ticket;
        self.lent.borrow_mut()[ticket] = Some(socket);
        let mut unsent = self.unsent.borrow_mut();
        if unsent.is_empty()
            && let Some(task) = self.readable.lock().task.take()
        {
            task.wake();
        }
        unsent.push(ticket);
    }

    /// Whether a lent socket has an event.
    pub fn has_event(&self, ticket: usize) -> bool {
        let lent = self.lent.borrow();
        lent[ticket].as_ref().is_some_and(|it| it.event.is_some())
    }

    /// Returns a socket that is lent, with or without an event.
    pub fn take_back(&self, ticket: usize) -> Option<Box<Socket>> {
        self.lent.borrow_mut()[ticket].take()
    }

    fn take_readable(&self, readable: &mut VecDeque<usize>) {
        readable.extend(self.readable.lock().tickets.drain(..));
    }

    /// Lets the connections run that were woken, and waits until there is more to do.
    async fn next_round(&self, has_more: bool) {
        let mut has_waited = false;
        poll_fn(|context| {
            if mem::replace(&mut has_waited, true) {
                return Poll::Ready(());
            }
            let mut queue = self.readable.lock();
            match has_more || !queue.tickets.is_empty() {
                true => context.waker().wake_by_ref(),
                false => queue.task = Some(context.waker().clone()),
            }
            Poll::Pending
        })
        .await;
    }
}

impl Socket {
    /// Sets the task that is woken at an event.
    pub fn set_waker(&mut self, connection: &Waker) {
        self.connection.clone_from(connection);
    }

    /// Sends the replies. True if the next requests are there already.
    fn send(&mut self, worker: &Worker) -> bool {
        let context = &mut Context::from_waker(&self.on_readable);
        if !self.replies.is_empty() {
            let sent = match Pin::new(&mut self.stream).poll_write(context, &self.replies) {
                Poll::Ready(Ok(sent)) => sent,
                Poll::Ready(Err(error)) => return self.end_with(SocketEvent::Failed(error)),
                Poll::Pending => 0,
            };
            bump(&worker.stats.sent_bytes, sent as u64);
            bump(&self.client.sent_bytes, sent as u64);
            if sent < self.replies.len() {
                self.replies.drain(..sent);
                return self.end_with(SocketEvent::Full);
            }
            bump(&worker.stats.writes, 1);
        }
        if self.replies.capacity() > 0 {
            worker.reply_buffers.give(mem::take(&mut self.replies));
        }
        self.client.busy.store(false, Ordering::Relaxed);
        self.stream.poll_read_ready(context).is_ready()
    }

    /// Receives once. True if that gave an event.
    fn receive(&mut self, worker: &Worker) -> bool {
        let reads_head = self.expects_large && !matches!(self.stream, Stream::Tls(_));
        let (mut buffer, room) = match reads_head {
            true => (Vec::new(), HEAD_BYTES),
            false => (worker.read_buffers.take(), READ_BYTES),
        };
        buffer.reserve(room);
        let context = &mut Context::from_waker(&self.on_readable);
        let Poll::Ready(mut received) = self.stream.poll_receive(context, &mut buffer) else {
            worker.read_buffers.give(buffer);
            return false;
        };
        if let Some(head) = buffer.get(..HEAD_BYTES) {
            self.expects_large = announces_large_argument(head);
            if reads_head && !self.expects_large {
                // A pipeline that is cut here would take two log entries.
                buffer.reserve(READ_BYTES);
                if let Poll::Ready(Ok(_)) = self.stream.poll_receive(context, &mut buffer) {
                    received = Ok(buffer.len());
                }
            }
        }
        if buffer.len() <= COPIED_BYTES {
            self.received = buffer.clone();
            worker.read_buffers.give(buffer);
        } else {
            self.received = buffer;
        }
        self.end_with(received.map_or_else(SocketEvent::Failed, SocketEvent::Received));
        true
    }

    /// Has the connection take the socket back. Returns false, as nothing more is to be done here.
    fn end_with(&mut self, event: SocketEvent) -> bool {
        self.event = Some(event);
        self.connection.wake_by_ref();
        false
    }
}

/// Returns a socket if it is lent and has no event. Its ticket stays in the queues in any case.
fn waiting(lent: &mut [Option<Box<Socket>>], ticket: usize) -> Option<&mut Socket> {
    lent[ticket].as_deref_mut().filter(|it| it.event.is_none())
}

/// The task that serves the lent sockets of a thread.
pub(super) async fn run(worker: Rc<Worker>) {
    let (sockets, mut readable) = (&worker.sockets, VecDeque::new());
    let rounds = async {
        loop {
            let has_sent = worker.send_replies(&mut readable);
            sockets.take_readable(&mut readable);
            if has_sent && !readable.is_empty() {
                // Many of those clients are back by now. Without a look, clients would fall into
                // two halves that take turns, and each half would pay for a log entry of its own.
                yield_now().await;
                worker.send_replies(&mut readable);
                sockets.take_readable(&mut readable);
            }
            worker.receive_requests(&mut readable);
            sockets.next_round(!readable.is_empty()).await;
        }
    };
    // A round has its own limit. The runtime's would make sockets seem not to be ready.
    coop::unconstrained(rounds).await
}

impl Worker {
    /// Sends the replies of the sockets that were lent since the last call; false if there are none.
    fn send_replies(&self, readable: &mut VecDeque<usize>) -> bool {
        let mut lent = self.sockets.lent.borrow_mut();
        let mut unsent = self.sockets.unsent.borrow_mut();
        let has_any = !unsent.is_empty();
        for ticket in unsent.drain(..) {
            if waiting(&mut lent, ticket).is_some_and(|socket| socket.send(self)) {
                readable.push_back(ticket);
            }
        }
        has_any
    }

    /// Reads from the first of the `readable` sockets. All replies must have been sent.
    fn receive_requests(&self, readable: &mut VecDeque<usize>) {
        debug_assert!(self.sockets.unsent.borrow().is_empty());
        let mut lent = self.sockets.lent.borrow_mut();
        let (mut received, mut count) = ([0; MAX_READS], 0);
        while count < MAX_READS
            && let Some(ticket) = readable.pop_front()
        {
            if waiting(&mut lent, ticket).is_some_and(|socket| socket.receive(self)) {
                received[count] = ticket;
                count += 1;
            }
        }
        if count > 1 {
            self.prefetch_first_keys(&lent, &received[..count]);
        }
    }

    /// Lets the cache misses of several connections overlap, as those of a pipeline do. The keys
    /// are looked for in the group of the first: the clients of a node mostly use the same one.
    fn prefetch_first_keys(&self, lent: &[Option<Box<Socket>>], tickets: &[usize]) {
        let key_of = |ticket: &usize| {
            let socket = lent[*ticket].as_ref()?;
            let mut arguments = peek_arguments(&socket.received);
            let command = commands::find(arguments.next()?)?;
            // The keys of writes are prefetched where they are applied.
            let may_read = !command.is_write() || command.runs_script();
            let key = arguments.nth(command.likely_key_index() - 1);
            Some((socket.database, key.filter(|_| may_read)?))
        };
        let Some((_, first)) = tickets.iter().find_map(key_of) else {
            return;
        };
        let core = &self.node.core;
        let id = core.routes().map_or(ROOT_GROUP, |it| it.group_of(first));
        let groups = core.group_replicas.all();
        if let Some(state) = groups.get(&id).and_then(|group| group.try_state()) {
            for tickets in tickets.chunks(LOOK_AHEAD) {
                state.keyspace.prefetch(tickets.iter().filter_map(key_of));
            }
        }
    }
}
