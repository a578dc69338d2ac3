//! One client: bytes in, requests run, replies out.
//!
//! A connection's task reads the available bytes, parses the requests among them (a *pipeline*), runs
//! these in order and writes the replies, with one system call where possible. While it waits for a
//! request it holds no buffer.
//!
//! `stages` is the way of a request. `Connection` only calls its parts in order; each part owns its
//! state, and gets what else it needs as arguments.

mod admission;
mod blocking;
mod caller;
mod fast_path;
mod measure;
mod migrate;
mod node_command;
mod pipeline;
mod pushes;
mod reads;
mod routing;
mod scripts;
mod stages;
mod transaction;
mod waits;
mod wire;

pub use blocking::run_abandoned_waiters;

use std::io;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;

use bailiwick_directory::cluster_file::Port;
use bailiwick_frame::{Args, Encoder, SHARED_MIN_BYTES};
use bailiwick_group::attention::Condition;
use bailiwick_group::client_memory::Reservation;
use bailiwick_keyspace::prefetch_fields;
use bailiwick_settings::clock;
use bailiwick_state_machine::acl::User;
use bailiwick_state_machine::commands::Command;

use crate::clients::{Client, ClientFlag, bump};
use crate::session::Session;
use crate::worker::{Stream, Worker, current_span, linger};
use admission::Admission;
use blocking::WaitTimer;
use caller::Caller;
use measure::Observers;
use pipeline::ProposalSlot;
use pipeline::reply_room::ReplyRoom;
use pushes::Pushes;
use routing::Routing;
use scripts::Scripting;
use transaction::Transactions;
use wire::{Wire, foreign};

/// Maximum size of one read for a large request.
const READ_MAX_BYTES: usize = 1 << 20;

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
    session.log_in(user);
    start(worker, stream, session, true);
    Some(client)
}

fn start(worker: &Rc<Worker>, stream: Stream, session: Session, is_relayed: bool) {
    let client = session.client.clone();
    worker.add_client(client.clone());
    let mut proposal = worker.new_proposal();
    proposal.outcome.room = Reservation::new(client.memory.clone());
    let connection = Connection {
        wire: Wire::new(worker, &client, stream, proposal.ticket, is_relayed),
        caller: Caller {
            worker: worker.clone(),
            node: worker.node.clone(),
            client: client.clone(),
            session,
            audited: measure::audit::AuditedWrites::default(),
        },
        proposal: ProposalSlot::new(proposal),
        admission: Admission::default(),
        routing: Routing::default(),
        scripting: Scripting::default(),
        transactions: Transactions::default(),
        pushes: Pushes::default(),
        reply_room: ReplyRoom::default(),
        observers: Observers::new(worker),
        wait_timer: WaitTimer::default(),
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

/// The task of one client.
struct Connection {
    wire: Wire,
    caller: Caller,
    /// The pipeline: its bytes and requests, the items for a group, and the replies.
    proposal: ProposalSlot,
    admission: Admission,
    routing: Routing,
    scripting: Scripting,
    transactions: Transactions,
    pushes: Pushes,
    reply_room: ReplyRoom,
    observers: Observers,
    wait_timer: WaitTimer,
}

impl Drop for Connection {
    fn drop(&mut self) {
        let (worker, ticket) = (&self.caller.worker, self.wire.ticket);
        // A socket that is lent has to be closed, too.
        drop(worker.sockets.take_back(ticket));
        worker.retire(ticket, self.proposal.is_under_way());
    }
}

impl Connection {
    async fn run(mut self) {
        // The end is not logged: clients come and go.
        let _ = self.serve().await;
    }

    async fn serve(&mut self) -> Result<(), End> {
        self.wire.shake_hands(&mut self.caller).await?;
        self.wire.register_wakers().await;
        self.receive().await?;
        loop {
            self.wire.set_busy(true);
            self.wire
                .receive_rest_of_pipeline(&self.caller.session, &mut self.proposal)?;
            while self.run_pipeline().await? && !self.wire.has_spent_tls_budget() {}
            if self.wire.has_spent_tls_budget() {
                self.flush().await?;
                return Box::pin(self.wire.close_tls()).await;
            }
            if self.may_lend_socket()
                && self.wire.lend(&mut self.caller, &mut self.proposal).await?
            {
                continue;
            }
            let known_bytes = self.proposal.request.buffer.len();
            self.flush().await?;
            if self.proposal.request.buffer.len() > known_bytes {
                // Requests have arrived while the replies waited for room.
                continue;
            }
            self.wire.rest(&mut self.proposal);
            if self.caller.node.attention.has(Condition::Closing) {
                return Err(End::Closed);
            }
            if self.wire.expects_long_request() {
                Box::pin(self.wire.wait_to_receive(&self.caller.session)).await?;
            }
            self.receive().await?;
        }
    }

    /// Other connections push this one out of the cache while it waits. Each stage would otherwise
    /// wait for its own state in turn.
    #[inline]
    fn prefetch_state(&self) {
        prefetch_fields(self);
        prefetch_fields(&*self.proposal);
        prefetch_fields(&*self.caller.client);
        prefetch_fields(&*self.caller.client.memory);
    }

    /// Parses and runs one pipeline. False if no other can follow without more bytes; the replies may
    /// then still have to be sent.
    async fn run_pipeline(&mut self) -> Result<bool, End> {
        self.prefetch_state();
        let settings = self.caller.node.settings.load();
        let query_limit = settings.client_query_buffer_limit_bytes as usize;
        let (sample_ratio, may_linger) = (settings.trace_sample_ratio.0, settings.request_linger);
        let has_renames = !settings.directives.renames.is_empty();
        let (wire, request) = (&mut self.wire, &mut self.proposal.request);
        let mut parsed = wire.parse(&settings, &self.caller.session, request);
        drop(settings);
        if foreign::turn_away(&mut self.caller, &mut self.proposal) {
            return self.close().await.map(|()| false);
        }
        let count = self.proposal.request.requests.len();
        if count > 0 {
            if may_linger {
                linger::note_batch(&mut self.observers.last_batch, count);
            }
            let request = &mut self.proposal.request;
            if has_renames {
                let consumed = wire.translate_names(request, *parsed.as_ref().unwrap_or(&0))?;
                parsed = parsed.map(|_| consumed);
            }
            let read_buffer = match &mut parsed {
                Ok(consumed) if *consumed >= SHARED_MIN_BYTES => {
                    wire.share_read_buffer(request, consumed)
                }
                _ => None,
            };
            self.observers
                .begin_pipeline(&self.caller, &self.proposal, sample_ratio);
            self.run_requests().await?;
            if let Some(read_buffer) = read_buffer {
                self.wire
                    .recycle_read_buffer(&mut self.proposal.request, read_buffer);
            }
        }
        let consumed = match parsed {
            Ok(consumed) => consumed,
            Err(error) => {
                let (text, out) = (format!("ERR {error}"), &mut self.proposal.outcome.replies);
                self.caller.node.note_error(&text);
                Encoder::new(out, self.caller.session.protocol).error(&text);
                return self.close().await.map(|()| false);
            }
        };
        let (session, request) = (&self.caller.session, &mut self.proposal.request);
        let unparsed_bytes = self.wire.consume(session, request, consumed)?;
        if self.may_lend_socket() {
            return Ok(false);
        }
        self.flush().await?;
        self.observers.trace = None;
        if unparsed_bytes > query_limit {
            bump(&self.caller.worker.stats.query_limit_disconnections, 1);
            tracing::warn!(client = %self.caller.client.address, "query buffer limit exceeded");
            return Err(End::Closed);
        }
        Ok(count > 0 && !self.proposal.request.buffer.is_empty())
    }

    /// Whether nothing is left to do but to send a few replies and to wait for requests.
    #[inline]
    fn may_lend_socket(&self) -> bool {
        self.pushes.carried_bytes == 0
            && self.observers.trace.is_none()
            && self.wire.may_lend(&self.proposal)
    }

    /// Waits for bytes. Pushes are sent meanwhile.
    fn receive(&mut self) -> impl Future<Output = Result<(), End>> {
        self.wire.receive(&mut self.caller, &mut self.proposal)
    }

    /// Writes the gathered replies. Requests that arrive meanwhile are appended to the buffer.
    async fn flush(&mut self) -> Result<(), End> {
        let (session, trace) = (&self.caller.session, self.observers.trace.as_deref_mut());
        self.wire
            .send_replies(session, &mut self.proposal, trace)
            .await?;
        self.pushes.note_sent(&self.caller.client);
        Ok(())
    }

    /// Ends the connection behind the replies so far.
    async fn close(&mut self) -> Result<(), End> {
        self.flush().await?;
        Err(End::Closed)
    }
}

/// The keys that a request names.
fn keys_named<'a>(command: &Command, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    command.keys.indexes(args).map(move |at| args.arg(at))
}
