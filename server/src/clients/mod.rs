//! Connected clients: the data behind `CLIENT LIST` and `CLIENT KILL`.
//!
//! A connection's own thread keeps these fields up to date with plain stores; others read them.

pub(crate) mod hangups;
pub(crate) mod push_queue;
mod read_session;

pub use read_session::ReadSession;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::{
    AtomicBool, AtomicI32, AtomicI64, AtomicU8, AtomicU16, AtomicU32, AtomicU64, Ordering,
};
use std::sync::{Arc, OnceLock};

use bailiwick_frame::Protocol;
use bailiwick_group::client_memory::{ClientMemory, MemoryAccount};
use bailiwick_group::trace::Traceparent;
use bailiwick_settings::open_files;
use bailiwick_state_machine::acl::DEFAULT_USER;
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use push_queue::PushQueue;

/// Flags of a connection. `CLIENT LIST` shows most of them as letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum ClientFlag {
    /// In MULTI.
    Multi = 1,
    /// Watches keys.
    Watching = 2,
    /// MONITOR.
    Monitor = 4,
    /// `CLIENT NO-EVICT ON`.
    NoEvict = 8,
    /// `CLIENT NO-TOUCH ON`.
    NoTouch = 16,
    /// READONLY.
    Readonly = 32,
    /// Waits for keys, or for `CLIENT PAUSE` or a slow command to end.
    Blocked = 64,
    /// Will be closed after its present reply.
    Closing = 128,
    /// Has subscriptions.
    Pubsub = 256,
    /// Uses client-side caching.
    Tracking = 512,
    /// Receives invalidations of all keys with its prefixes.
    Broadcast = 1024,
    /// Connected through a Unix socket.
    Unix = 2048,
    /// Gets a snapshot or changes, after SYNC or PSYNC.
    Replica = 4096,
    /// Connected to a port for Redis Cluster clients.
    ClusterPort = 8192,
}

/// Number of closed connections whose [labels](Clients::label) are kept, and the bytes of a name.
const CLOSED_LABELS: usize = 4096;
const LABEL_NAME_BYTES: usize = 128;

/// The client does not wait for keys.
const IDLE: u8 = 0;
/// The client waits for keys.
const WAITS: u8 = 1;
/// The client should stop waiting, as if it had timed out.
const END: u8 = 2;
/// The client should stop waiting, with an error that says why.
const END_WITH_ERROR: u8 = 3;

/// One connection, as others see it.
pub struct Client {
    /// Unique while the process runs.
    pub id: u64,
    /// Address of the client.
    pub address: String,
    /// Address of this node.
    pub local_address: String,
    /// File descriptor of the socket.
    pub fd: i32,
    /// The socket that shows whether the client is still connected. For HTTP, it differs from `fd`.
    pub peer_fd: AtomicI32,
    /// Time when it was accepted, on the monotonic clock.
    pub created_ms: i64,
    /// `CLIENT SETNAME`.
    pub name: Mutex<String>,
    /// Name of its user.
    pub user: Mutex<String>,
    /// `CLIENT SETINFO`: library name and version.
    pub library: Mutex<(String, String)>,
    /// The client's span that its requests belong to: from `CLIENT SETINFO`, or an HTTP header.
    pub traceparent: Mutex<Option<Traceparent>>,
    /// What it asks of the copies that answer its reads.
    pub reads: Mutex<ReadSession>,
    /// The selected database.
    pub database: AtomicU32,
    /// Protocol version: 2 or 3.
    pub protocol: AtomicU32,
    /// [`ClientFlag`]s, or-ed.
    pub flags: AtomicU32,
    /// Time when a request last arrived, on the monotonic clock.
    pub active_ms: AtomicI64,
    /// Start of its blocking command, on the monotonic clock, if that takes elements; otherwise 0.
    taking_since_ns: AtomicU64,
    /// Number of the last command; `u16::MAX` before the first.
    pub last_command: AtomicU16,
    /// Commands queued by MULTI.
    pub queued: AtomicU32,
    /// Bytes of queued arguments.
    pub queued_bytes: AtomicU64,
    /// Keys watched.
    pub watched: AtomicU32,
    /// Bytes in the read buffer.
    pub input_bytes: AtomicU64,
    /// Bytes in the reply buffer.
    pub output_bytes: AtomicU64,
    pub received_bytes: AtomicU64,
    pub sent_bytes: AtomicU64,
    /// Commands run.
    pub commands: AtomicU64,
    /// True from the arrival of a request until its reply has been sent completely.
    pub busy: AtomicBool,
    /// True if it should close after the reply in progress, at its own request or by `CLIENT KILL`.
    pub closing: AtomicBool,
    /// True while an order of its own changes users.
    pub changes_users: AtomicBool,
    /// Its transactions across groups that are answered, but whose participants have yet to apply them.
    pub unreleased: AtomicU32,
    /// One of [`IDLE`], [`WAITS`], and the two orders of `CLIENT UNBLOCK`.
    blocking: AtomicU8,
    /// Number of changes of the user's rights, and the number at which the waiting request was last
    /// checked and allowed to go on.
    rights_changes: AtomicU64,
    rights_seen: AtomicU64,
    /// True if no wait has noticed the last change yet.
    has_new_rights: AtomicBool,
    /// Channels, patterns and shard channels subscribed to.
    pub subscriptions: [AtomicU32; 3],
    /// True if another node has become the master of a shard channel that it listens to.
    pub has_moved_channels: AtomicBool,
    /// A bit for each other node whose published messages it has received.
    pub heard_nodes: AtomicU64,
    /// The count of new masters when the client last learned the slot map.
    pub known_new_masters: AtomicU32,
    /// Client that receives its invalidations: -1 if client-side caching is off, 0 if there is no
    /// redirection.
    pub redirect: AtomicI64,
    /// True if that client has disconnected.
    pub redirect_is_broken: AtomicBool,
    /// See [`Client::author`].
    pub(crate) author: AtomicU64,
    /// Pushes for this client.
    pub push_queue: PushQueue,
    /// The memory of its buffers.
    pub memory: Arc<MemoryAccount>,
    abort: OnceLock<AbortHandle>,
}

impl Client {
    /// Creates the entry of a newly accepted connection.
    #[must_use]
    pub fn new(id: u64, address: String, local_address: String, fd: i32, now_ms: i64) -> Self {
        Self {
            id,
            address,
            local_address,
            fd,
            peer_fd: AtomicI32::new(fd),
            created_ms: now_ms,
            name: Mutex::default(),
            user: Mutex::new(DEFAULT_USER.to_owned()),
            library: Mutex::default(),
            traceparent: Mutex::default(),
            reads: Mutex::default(),
            database: AtomicU32::new(0),
            protocol: AtomicU32::new(2),
            flags: AtomicU32::new(0),
            active_ms: AtomicI64::new(now_ms),
            taking_since_ns: AtomicU64::new(0),
            last_command: AtomicU16::new(u16::MAX),
            queued: AtomicU32::new(0),
            queued_bytes: AtomicU64::new(0),
            watched: AtomicU32::new(0),
            input_bytes: AtomicU64::new(0),
            output_bytes: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            commands: AtomicU64::new(0),
            busy: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            changes_users: AtomicBool::new(false),
            unreleased: AtomicU32::new(0),
            blocking: AtomicU8::new(IDLE),
            rights_changes: AtomicU64::new(0),
            rights_seen: AtomicU64::new(0),
            has_new_rights: AtomicBool::new(false),
            subscriptions: Default::default(),
            known_new_masters: AtomicU32::new(0),
            has_moved_channels: AtomicBool::new(false),
            heard_nodes: AtomicU64::new(0),
            redirect: AtomicI64::new(-1),
            redirect_is_broken: AtomicBool::new(false),
            author: AtomicU64::new(0),
            push_queue: PushQueue::default(),
            memory: Arc::default(),
            abort: OnceLock::new(),
        }
    }

    /// Makes the client's buffers count towards `maxmemory-clients`.
    #[must_use]
    pub fn counted_in(mut self, memory: &Arc<ClientMemory>) -> Arc<Self> {
        self.memory = memory.account();
        self.push_queue.count_in(self.memory.clone());
        let client = Arc::new(self);
        let weak = Arc::downgrade(&client);
        client.memory.set_eviction(move || {
            if let Some(client) = weak.upgrade() {
                tracing::warn!(
                    client = %client.address,
                    "a client is disconnected: its buffers exceed maxmemory-clients or the hard \
                     limit of client-output-buffer-limit"
                );
                client.kill();
            }
        });
        client
    }

    /// Whether the client runs on this machine.
    #[must_use]
    pub fn is_near(&self) -> bool {
        let address = self.address.parse::<SocketAddr>();
        self.has(ClientFlag::Unix)
            || address.is_ok_and(|address| address.ip().to_canonical().is_loopback())
    }

    /// Returns the number that marks changes as this client's own, if it does not want
    /// invalidations for them; 0 otherwise.
    #[must_use]
    pub fn author(&self) -> u64 {
        self.author.load(Ordering::Relaxed)
    }

    /// Returns the protocol version for replies and pushes.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        match self.protocol.load(Ordering::Relaxed) {
            3 => Protocol::Resp3,
            _ => Protocol::Resp2,
        }
    }

    /// Whether the flag is set.
    #[must_use]
    pub fn has(&self, flag: ClientFlag) -> bool {
        self.flags.load(Ordering::Relaxed) & flag as u32 != 0
    }

    /// Sets or clears a flag; called only by the connection's own thread.
    pub fn set(&self, flag: ClientFlag, on: bool) {
        let flags = self.flags.load(Ordering::Relaxed);
        let changed = if on {
            flags | flag as u32
        } else {
            flags & !(flag as u32)
        };
        self.flags.store(changed, Ordering::Relaxed);
        if flag == ClientFlag::NoEvict {
            self.memory.set_exempt(on);
        }
    }

    /// Marks the client as waiting for keys; called on the connection's own thread.
    pub fn begin_blocking(&self) {
        // A request may begin several of its waits without ending them, and may already have been
        // told to stop.
        let _ = self.order(IDLE, WAITS);
        self.set(ClientFlag::Blocked, true);
    }

    /// Ends the waiting.
    pub fn end_blocking(&self) {
        self.blocking.store(IDLE, Ordering::Release);
        self.set(ClientFlag::Blocked, false);
    }

    /// Notes that the rights of the client's user have changed. A waiting request has to be checked
    /// again.
    pub fn change_rights(&self) {
        self.rights_changes.fetch_add(1, Ordering::AcqRel);
        self.has_new_rights.store(true, Ordering::SeqCst);
        self.push_queue.wake_task();
    }

    /// Whether a request waits that has not been checked since the last change, or is being
    /// refused.
    #[must_use]
    pub fn owes_look(&self) -> bool {
        let waits = self.blocking.load(Ordering::Acquire) != IDLE;
        waits && self.rights_seen.load(Ordering::Acquire) != self.rights_changes()
    }

    /// Returns the number of changes of rights.
    #[must_use]
    pub fn rights_changes(&self) -> u64 {
        self.rights_changes.load(Ordering::Acquire)
    }

    /// Notes that the waiting request was checked after this many changes, and goes on waiting.
    pub fn note_rights(&self, changes: u64) {
        self.rights_seen.store(changes, Ordering::Release);
    }

    /// Whether the rights have changed since the last call.
    pub fn take_rights_change(&self) -> bool {
        self.has_new_rights.swap(false, Ordering::AcqRel)
    }

    /// `CLIENT UNBLOCK`: false if the client does not wait for keys, or was already told to stop.
    pub fn unblock(&self, with_error: bool) -> bool {
        let order = if with_error { END_WITH_ERROR } else { END };
        let is_taken = self.order(WAITS, order);
        if is_taken {
            self.push_queue.wake_task();
        }
        is_taken
    }

    /// Whether [`unblock`](Self::unblock) has told the client to stop, and it still waits.
    #[must_use]
    pub fn is_being_unblocked(&self) -> bool {
        self.unblock_order().is_some()
    }

    /// The order of `CLIENT UNBLOCK`, if there is one; true if it asks for an error.
    #[must_use]
    pub fn unblock_order(&self) -> Option<bool> {
        match self.blocking.load(Ordering::Acquire) {
            END => Some(false),
            END_WITH_ERROR => Some(true),
            _ => None,
        }
    }

    fn order(&self, from: u8, to: u8) -> bool {
        let exchanged =
            self.blocking
                .compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire);
        exchanged.is_ok()
    }

    /// Lets [`Client::kill`] end the connection's task.
    pub fn set_abort(&self, handle: AbortHandle) {
        // Set once, right after the task was spawned.
        let _ = self.abort.set(handle);
    }

    /// Ends the connection at once.
    pub fn kill(&self) {
        self.closing.store(true, Ordering::Release);
        if let Some(handle) = self.abort.get() {
            handle.abort();
        }
    }

    /// The name from `CLIENT SETNAME`. It is a copy, since a client's locks have no order: no other
    /// lock may be taken under one of them.
    pub(crate) fn own_name(&self) -> String {
        self.name.lock().clone()
    }

    /// A copy of its user's name.
    pub(crate) fn user_name(&self) -> String {
        self.user.lock().clone()
    }
}

/// Adds to a counter that only one thread writes.
pub fn bump(counter: &AtomicU64, by: u64) {
    counter.store(counter.load(Ordering::Relaxed) + by, Ordering::Relaxed);
}

/// All connections.
#[derive(Default)]
pub struct Clients {
    connected: Mutex<BTreeMap<u64, Arc<Client>>>,
    /// Ids and labels of the connections that were closed last.
    closed: Mutex<VecDeque<(u64, (String, String))>>,
    next_id: AtomicU64,
    hangup_search: Mutex<Option<hangups::HangupSearch>>,
    /// Connections accepted since the start.
    pub accepted: AtomicU64,
    /// Connections refused because there were too many.
    pub rejected: AtomicU64,
    /// The memory of their buffers.
    pub memory: Arc<ClientMemory>,
}

impl Clients {
    /// Returns a number for a new connection.
    pub fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Adds a connection, unless there are already `max`, or the system has no room for more. The
    /// Unix socket has a few places more, for health checks.
    pub fn add(&self, client: Arc<Client>, max: usize) -> bool {
        self.accepted.fetch_add(1, Ordering::Relaxed);
        let mut connected = self.connected.lock();
        let spare = usize::from(client.has(ClientFlag::Unix)) * open_files::PROBES;
        if connected.len() >= max + spare || !open_files::admit() {
            self.rejected.fetch_add(1, Ordering::Relaxed);
            return false;
        }
        connected.insert(client.id, client);
        true
    }

    /// Removes a connection that has ended.
    pub fn remove(&self, id: u64) {
        let mut connected = self.connected.lock();
        if let Some(client) = connected.remove(&id) {
            let mut closed = self.closed.lock();
            closed.truncate(CLOSED_LABELS - 1);
            closed.push_front((id, label_of(&client)));
            open_files::release();
        }
    }

    /// Returns the address and the name of a client, also shortly after it has gone: other nodes ask
    /// for the client of a slow command when that may already have its reply.
    #[must_use]
    pub fn label(&self, id: u64) -> Option<(String, String)> {
        self.get(id).map(|client| label_of(&client)).or_else(|| {
            let closed = self.closed.lock();
            closed.iter().find(|it| it.0 == id).map(|it| it.1.clone())
        })
    }

    /// Returns the connection with this number.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.connected.lock().get(&id).cloned()
    }

    /// Returns the number of connections.
    #[must_use]
    pub fn len(&self) -> usize {
        self.connected.lock().len()
    }

    /// Whether there are no connections.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns all connections in the order in which they were accepted.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Client>> {
        self.connected.lock().values().cloned().collect()
    }
}

fn label_of(client: &Client) -> (String, String) {
    let name = client.name.lock().chars().take(LABEL_NAME_BYTES).collect();
    (client.address.clone(), name)
}
