//! The links between nodes: opaque payloads, tagged with a group and a configuration.
//!
//! Each node has one peer port, and opens one connection to each peer for its own messages; the
//! peer's messages arrive on the connection that the peer opened. Big transfers have another
//! connection in each direction, opened on first need. A dedicated thread does the work on
//! sockets, apart from some small writes; [`Links`] is a handle to it that any thread may use
//! without ever waiting.
//!
//! **Sessions.** A link is *up* while the connections in both directions stand; that time is a
//! session. Within one, every frame sent is delivered once and in the order of its class. When
//! anything is lost, the session ends for both sides and a new one begins (`session` explains how
//! both sides agree on it). Nothing is ever dropped from a session that goes on, and consensus
//! relies on that.
//!
//! **Demand.** A small cluster is a *mesh*: all links stand. In a larger one, a link stands while
//! either side asks for it with [`Links::need`] or [`Links::keep`] (`demand`).
//!
//! **Modules.** `codec` encodes frames and `handshake` its messages, `session` decides which
//! connections belong together, `queue` holds waiting frames, `peer` the state and events of one
//! peer, `connection` and `sender` handle traffic, `payload` lets frames share a buffer,
//! `dial` and `accept` open connections, with `destination` and `socket`, and `hub` runs the
//! thread. `policy` says how a connection is to be protected, and `secure` does it, with `tls`,
//! `key`, `gate` and `certificates`. `call` serves nodes that cannot have a link yet. `transit`
//! measures congestion.
//!
//! **Failures.** A peer that is silent, sends malformed frames, or cannot take what is sent to it
//! loses its link, which is counted by cause and rebuilt. Strangers are refused, and so are
//! `duplicates` of a linked peer. Only a listener that cannot be bound is an error for the caller.
//!
//! Out of scope: compression, the meaning of payloads, and the choice of the peers.

mod accept;
mod call;
mod certificates;
mod codec;
mod connection;
mod demand;
mod destination;
mod dial;
mod duplicates;
mod gate;
mod handshake;
mod hub;
mod key;
mod payload;
mod peer;
mod policy;
mod queue;
mod round_trips;
mod secrets;
mod secure;
mod sender;
mod session;
mod socket;
mod status;
#[cfg(test)]
mod tests;
mod tls;
mod transit;
mod types;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Wait, threads};
use parking_lot::Mutex;

use crate::net::ListeningPort;
use crate::{ConfigurationId, NodeId};
pub use call::{CallError, CallMessage, IncomingCall, call};
pub use certificates::Certificates;
pub use duplicates::is_refused_as_copy;
pub use gate::{Gate, GateRules, PasswordDigest, ProofDemand};
use hub::Hub;
pub use key::KEY_BYTES;
pub use payload::SplitPayload;
pub use policy::{PeerEncryption, Protection};
pub use secrets::{Secrets, SharedSecrets};
pub use status::{Cuts, LinkState, LinkStatus, Traffic};
pub use types::{Class, Frame, Hello, LinkConfig, LinkEvents, LinkLimits, LinkSecurity, Peer};

/// Interval at which [`Links::flush`] checks its progress.
const FLUSH_POLL: Duration = Duration::from_millis(1);

/// A handle to the links thread, for any thread. Only `flush` waits for the network. The thread ends
/// with [`close`](Self::close) or with the last handle; a [`LinkEvents`] that holds a handle keeps
/// it alive until `close`.
#[derive(Clone)]
pub struct Links {
    inner: Arc<Inner>,
}

struct Inner {
    hub: Arc<Hub>,
    address: SocketAddr,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Links {
    /// Binds the listener and starts the thread.
    ///
    /// # Errors
    /// The address cannot be bound, or the system cannot start a thread.
    pub fn start(config: LinkConfig, events: Arc<dyn LinkEvents>) -> io::Result<Links> {
        let listener = ListeningPort::bind(&[config.listen.ip()], config.listen.port())?;
        Links::start_on(listener, config, events)
    }

    /// Starts the thread with a listener that is bound already.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub fn start_on(
        listener: ListeningPort,
        config: LinkConfig,
        events: Arc<dyn LinkEvents>,
    ) -> io::Result<Links> {
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let hub = Arc::new(Hub::new(config, events)?);
        let thread = threads::spawn("links", {
            let hub = hub.clone();
            move || runtime.block_on(work(&hub, listener))
        })?;
        let thread = Mutex::new(Some(thread));
        let inner = Inner {
            hub,
            address,
            thread,
        };
        Ok(Links {
            inner: Arc::new(inner),
        })
    }

    /// Sends a frame in the current session. `false` if there is none, or if the queue is full: the
    /// link is then cut, and [`LinkEvents::down`] follows.
    pub fn send(&self, to: NodeId, frame: Frame) -> bool {
        self.inner.hub.send(to, None, frame.into())
    }

    /// Sends a frame, but only in the session that [`LinkEvents::up`] announced with this number in
    /// its [`Hello`]. A caller that handles events in another thread needs this: until it has
    /// handled the end of a session, the frames it sends belong to that session and not to the
    /// next.
    pub fn send_in(&self, session: u64, to: NodeId, frame: Frame) -> bool {
        self.inner.hub.send(to, Some(session), frame.into())
    }

    /// Like [`send_in`](Self::send_in) for each frame, but writes them on this thread where that is
    /// possible at once. It saves a wake-up, and suits a thread that has gathered its frames.
    pub fn send_directly<F: Into<Frame<SplitPayload>>>(
        &self,
        frames: impl IntoIterator<Item = (u64, NodeId, F)>,
    ) {
        self.inner.hub.send_directly(frames);
    }

    /// Notes that a heartbeat or its answer has arrived. While heartbeats flow in both directions,
    /// an idle node probes the link only to measure its round trip.
    pub fn note_heartbeat(&self, from: NodeId) {
        if let Some(peer) = self.inner.hub.peer(from) {
            peer.note_heartbeat();
        }
    }

    /// Replaces the list of peers. Removed peers lose their link; a changed address is used from
    /// the next attempt to connect on.
    pub fn set_peers(&self, peers: Vec<Peer>) {
        self.inner.hub.set_peers(peers);
    }

    /// Opens the link to a peer if it is closed, and holds it for [`LinkLimits::idle_after`].
    pub fn need(&self, peer: NodeId) {
        self.inner.hub.need(peer);
    }

    /// Replaces the peers to which a service has standing links. Unless such a link is also
    /// [needed](Self::need), it takes ten times as long to notice a silent peer.
    pub fn keep(&self, service: ConfigurationId, peers: &[NodeId]) {
        self.inner.hub.keep(service, peers);
    }

    /// The status of the link to a peer.
    pub fn status_of(&self, peer: NodeId) -> Option<LinkStatus> {
        Some(self.inner.hub.peer(peer)?.status())
    }

    /// The round trip to a peer, without single delays; `None` until it has answered a probe.
    pub fn sustained_round_trip(&self, peer: NodeId) -> Option<Duration> {
        self.inner.hub.peer(peer)?.sustained_round_trip()
    }

    /// The time to add to a timeout for an answer of a peer, because messages queue on the link.
    /// It is zero unless the link is congested, and grows only while bytes arrive.
    pub fn allowance(&self, peer: NodeId) -> Duration {
        let peer = self.inner.hub.peer(peer);
        let allowance_ms = peer.map(|it| it.transit.lock().allowance_ms(transit::now_ms()));
        Duration::from_millis(allowance_ms.unwrap_or(0))
    }

    /// Size of the frames that wait for a peer, apart from bulk frames, which delay no others.
    pub fn backlog_bytes(&self, peer: NodeId) -> usize {
        let peer = self.inner.hub.peer(peer);
        peer.map_or(0, |peer| peer.queue.lock().backlog_bytes())
    }

    /// Whether this node links with all others, needed or not.
    pub fn is_mesh(&self) -> bool {
        self.inner.hub.is_mesh.load(Ordering::Relaxed)
    }

    /// Ends the session with a peer; a new one follows.
    pub fn cut(&self, peer: NodeId) {
        self.inner.hub.cut(peer);
    }

    /// Sets whether links are encrypted. Sessions that this concerns begin anew.
    pub fn set_encryption(&self, encryption: PeerEncryption) {
        let hub = &self.inner.hub;
        hub.change_policy(|policy| policy.encryption = encryption);
    }

    /// Replaces the operator's certificates. Sessions go on after a renewal; they begin anew when
    /// certificates are turned on or off, or when less is trusted than before.
    pub fn set_certificates(&self, certificates: Option<Arc<Certificates>>) {
        let hub = &self.inner.hub;
        hub.change_policy(|policy| policy.certificates = certificates);
    }

    /// Sets the names in the certificates of nodes that the cluster's file does not list.
    pub fn set_certificate_names(&self, names: BTreeMap<NodeId, String>) {
        let hub = &self.inner.hub;
        hub.change_policy(|policy| policy.names = Arc::new(names));
    }

    /// The operator's certificates, as they are now.
    pub fn certificates(&self) -> Option<Arc<Certificates>> {
        self.inner.hub.policy().certificates
    }

    /// Whether this node shows a certificate of the operator.
    pub fn has_certificates(&self) -> bool {
        self.inner.hub.policy().certificates.is_some()
    }

    /// The listener's address, with the port that the system chose if none was given.
    pub fn local_address(&self) -> SocketAddr {
        self.inner.address
    }

    /// The status of each link, by rising node number.
    pub fn status(&self) -> Vec<LinkStatus> {
        let peers = self.inner.hub.peers();
        peers.iter().map(|peer| peer.status()).collect()
    }

    /// Number of incoming connections that did not get past the handshake: strangers, refused
    /// peers, bytes of another protocol.
    pub fn rejected(&self) -> u64 {
        self.inner.hub.rejected.load(Ordering::Relaxed)
    }

    /// Waits until each linked peer has received what was sent to it, apart from bulk frames, or has
    /// lost its link. False after the timeout.
    pub fn flush(&self, timeout: Duration) -> bool {
        let wait = Wait::at_most(timeout).every(FLUSH_POLL).despite_shutdown();
        let mut pending = Vec::from_iter(self.inner.hub.peers().into_iter().map(|it| (it, None)));
        loop {
            pending.retain_mut(|(peer, written_at)| {
                if written_at.is_none() && peer.queue.lock().has_only_bulk() {
                    // The peer reads this probe after the frames.
                    *written_at = Some(Instant::now());
                    peer.probe_now();
                }
                peer.is_up() && !written_at.is_some_and(|at| peer.has_answered_since(at))
            });
            if pending.is_empty() || !wait.again() {
                return pending.is_empty();
            }
        }
    }

    /// Closes all connections and ends the thread; no event follows. If it is called on the links
    /// thread itself, it returns before the thread has ended.
    pub fn close(&self) {
        self.inner.close();
    }
}

impl Inner {
    fn close(&self) {
        let thread = self.thread.lock().take();
        self.hub.close();
        if let Some(thread) = thread
            && thread.thread().id() != std::thread::current().id()
        {
            thread.join().expect("the links thread does not panic");
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close();
    }
}

async fn work(hub: &Arc<Hub>, listener: ListeningPort) {
    let sockets = listener
        .sockets
        .into_iter()
        .map(tokio::net::TcpListener::from_std);
    let sockets = sockets.collect::<io::Result<_>>();
    let sockets = sockets.expect("a bound listener can be registered with a running runtime");
    tokio::spawn(accept::run(hub.clone(), sockets));
    tokio::select! {
        biased;
        () = hub.closing.notified() => {}
        () = hub.serve() => {}
    }
}
