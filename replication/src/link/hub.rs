//! State shared with the links thread: the peers, the requests of other threads, and the tasks.
//!
//! Owns the set of peers and the wake-up of the thread. However many frames are sent between two
//! turns of the thread, they cost one wake-up.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bailiwick_runtime::ticks;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::connection::Connection;
use super::dial;
use super::handshake::{StampedNode, Verdict};
use super::payload::SplitPayload;
use super::peer::PeerLink;
use super::policy::{Policy, Protection};
use super::queue::Pushed;
use super::secure::Security;
use super::session::{Signal, Slot};
use super::status::{Cause, Ended};
use super::types::{Class, Frame, Hello, LinkConfig, LinkEvents, LinkLimits, Peer};
use crate::{ConfigurationId, Level, NodeId, Version};

/// Additional time for the steps of a handshake after the first, which take several round trips.
const SECURING_TIME: Duration = Duration::from_secs(4);

/// A request of another thread.
enum Request {
    Cut(NodeId, Ended),
    SetPeers(Vec<Peer>),
    /// Checks the sessions that began under this policy against the present one.
    Review(Policy),
}

/// Shared by the links thread and all handles.
pub(super) struct Hub {
    pub(super) hello: Hello,
    pub(super) limits: Arc<LinkLimits>,
    pub(super) events: Arc<dyn LinkEvents>,
    /// Number of incoming connections that did not get past the handshake.
    pub(super) rejected: AtomicU64,
    pub(super) closing: Notify,
    pub(super) security: Security,
    pub(super) is_mesh: AtomicBool,
    /// The peers to which each service has standing links.
    kept: Mutex<HashMap<ConfigurationId, Vec<NodeId>>>,
    /// Peers whose connections have to be told that frames wait.
    due: Mutex<Vec<Arc<PeerLink>>>,
    policy: Mutex<Policy>,
    first_epoch: u64,
    peers: RwLock<HashMap<NodeId, Arc<PeerLink>>>,
    requests: Mutex<Vec<Request>>,
    pending: AtomicBool,
    wake: Notify,
}

impl Hub {
    pub(super) fn new(config: LinkConfig, events: Arc<dyn LinkEvents>) -> io::Result<Hub> {
        let security = Security::new(&config.security).map_err(io::Error::other)?;
        let policy = Policy {
            encryption: config.security.encryption,
            has_secret: config.security.secret.is_some(),
            certificates: config.security.certificates,
            names: Arc::default(),
        };
        // Links that are started twice in one incarnation must not repeat an epoch, so it starts
        // from the age of the process.
        static FIRST_START: OnceLock<Instant> = OnceLock::new();
        let age = FIRST_START.get_or_init(Instant::now).elapsed();
        Ok(Hub {
            hello: Hello {
                cluster: config.cluster,
                node: config.node,
                disk: config.disk,
                incarnation: config.incarnation,
                level: Level::CURRENT,
                version: Version::current(),
                protection: Protection::Plain,
                session: 0,
            },
            is_mesh: AtomicBool::new(config.peers.len() < config.limits.mesh_nodes),
            kept: Mutex::default(),
            due: Mutex::default(),
            limits: Arc::new(config.limits),
            events,
            rejected: AtomicU64::new(0),
            closing: Notify::new(),
            first_epoch: 1 + age.as_micros() as u64,
            peers: RwLock::default(),
            requests: Mutex::new(vec![Request::SetPeers(config.peers)]),
            pending: AtomicBool::new(false),
            wake: Notify::new(),
            security,
            policy: Mutex::new(policy),
        })
    }

    /// The rules for a handshake that begins now.
    pub(super) fn policy(&self) -> Policy {
        self.policy.lock().clone()
    }

    /// Changes the rules, and ends sessions that do not meet them. Callable from any thread.
    pub(super) fn change_policy(&self, change: impl FnOnce(&mut Policy)) {
        let mut policy = self.policy.lock();
        let earlier = policy.clone();
        change(&mut policy);
        drop(policy);
        // On the links thread, no connection can enter a session while it is reviewed.
        self.request(Request::Review(earlier));
    }

    pub(super) fn peer(&self, node: NodeId) -> Option<Arc<PeerLink>> {
        self.peers.read().get(&node).cloned()
    }

    pub(super) fn peers(&self) -> Vec<Arc<PeerLink>> {
        let mut peers: Vec<_> = self.peers.read().values().cloned().collect();
        peers.sort_by_key(|peer| peer.node);
        peers
    }

    /// Sends a frame. Callable from any thread.
    pub(super) fn send(
        &self,
        to: NodeId,
        session: Option<u64>,
        frame: Frame<SplitPayload>,
    ) -> bool {
        let is_bulk = frame.class == Class::Bulk;
        self.queue(to, session, frame, |peer| {
            // On an idle node, no other frames would share the wake-up of the links thread.
            if is_bulk || !ticks::is_idle() || !peer.send_directly() {
                self.dispatch(peer);
            }
        })
    }

    /// Sends frames, and writes them on this thread where possible. Callable from any thread.
    pub(super) fn send_directly<F: Into<Frame<SplitPayload>>>(
        &self,
        frames: impl IntoIterator<Item = (u64, NodeId, F)>,
    ) {
        let mut due = Vec::new();
        for (session, to, frame) in frames {
            let frame: Frame<SplitPayload> = frame.into();
            match frame.class {
                Class::Bulk => self.send(to, Some(session), frame),
                _ => self.queue(to, Some(session), frame, |peer| due.push(peer)),
            };
        }
        for peer in due {
            if !peer.send_directly() {
                self.dispatch(peer);
            }
        }
    }

    /// Has the links thread write the frames that wait for a peer.
    fn dispatch(&self, peer: Arc<PeerLink>) {
        self.due.lock().push(peer);
        self.wake();
    }

    /// Queues a frame. Calls `on_first` unless somebody has undertaken to write the queue already.
    fn queue(
        &self,
        to: NodeId,
        session: Option<u64>,
        frame: Frame<SplitPayload>,
        on_first: impl FnOnce(Arc<PeerLink>),
    ) -> bool {
        let peers = self.peers.read();
        let Some(peer) = peers.get(&to) else {
            return false;
        };
        let class = frame.class;
        let pushed = peer.queue.lock().push(frame, session, &self.limits);
        let ended = match pushed {
            Pushed::Queued { wake } => {
                if wake {
                    on_first(peer.clone());
                }
                return true;
            }
            Pushed::Closed => return false,
            Pushed::Overflow => {
                Ended::new(Cause::Overflow, format!("the {class:?} send queue is full"))
            }
            Pushed::Oversized => Ended::new(Cause::Oversized, "a message too long to send"),
        };
        self.request(Request::Cut(to, ended));
        false
    }

    /// Maximum time for a whole handshake.
    pub(super) fn handshake_timeout(&self) -> Duration {
        self.greeting_timeout() + SECURING_TIME
    }

    /// Maximum wait for the other side's first message. When a large cluster starts, thousands of
    /// handshakes compete for processors, and giving them up early would only add more.
    pub(super) fn greeting_timeout(&self) -> Duration {
        let factor = if self.is_mesh.load(Ordering::Relaxed) {
            1
        } else {
            5
        };
        factor * self.limits.greeting_timeout
    }

    /// Holds a link for a while. Callable from any thread.
    pub(super) fn need(&self, node: NodeId) {
        if !self.is_mesh.load(Ordering::Relaxed)
            && let Some(peer) = self.peer(node)
        {
            let until = Instant::now() + self.limits.idle_after;
            peer.change_demand(|demand| demand.busy_until = Some(until));
        }
    }

    /// Replaces the standing links of a service. Callable from any thread.
    pub(super) fn keep(&self, service: ConfigurationId, nodes: &[NodeId]) {
        let before = self.kept.lock().insert(service, nodes.to_vec());
        if before.as_deref() != Some(nodes) {
            self.review_demands();
        }
    }

    /// Ends the session with a peer. Callable from any thread.
    pub(super) fn cut(&self, node: NodeId) {
        if let Some(peer) = self.peer(node) {
            peer.queue.lock().close();
            let ended = Ended::new(Cause::Requested, "cut on request of this node");
            self.request(Request::Cut(node, ended));
        }
    }

    /// Replaces the list of peers. Callable from any thread.
    pub(super) fn set_peers(&self, peers: Vec<Peer>) {
        self.request(Request::SetPeers(peers));
    }

    /// Closes all queues: nothing more is sent.
    pub(super) fn close(&self) {
        self.peers
            .read()
            .values()
            .for_each(|peer| peer.queue.lock().close());
        self.closing.notify_one();
    }

    /// Serves the requests of other threads, forever.
    pub(super) async fn serve(self: &Arc<Hub>) {
        self.wake();
        loop {
            self.wake.notified().await;
            self.pending.store(false, Ordering::SeqCst);
            let requests = std::mem::take(&mut *self.requests.lock());
            for request in requests {
                match request {
                    Request::Cut(node, ended) => {
                        if let Some(peer) = self.peer(node) {
                            peer.cut(&*self.events, &ended);
                        }
                    }
                    Request::SetPeers(peers) => self.apply_peers(peers),
                    Request::Review(earlier) => self.review(&earlier),
                }
            }
            let due = std::mem::take(&mut *self.due.lock());
            for peer in due {
                if peer.dispatch() {
                    tokio::spawn(dial::bulk(self.clone(), peer));
                }
            }
        }
    }

    /// This node's identity in the handshake with a peer.
    pub(super) fn identity(&self, epoch: u64) -> StampedNode {
        let hello = self.hello;
        StampedNode { hello, epoch }
    }

    /// Decides whether to accept a peer that has identified itself.
    pub(super) fn judge(&self, peer: &PeerLink, identity: &StampedNode) -> Verdict {
        let hello = &identity.hello;
        let judge = || {
            if hello.cluster != self.hello.cluster {
                return Err(format!(
                    "nodes {} and {} belong to different clusters: compare the name of the \
                     cluster in their cluster files",
                    hello.node.0, self.hello.node.0
                ));
            }
            peer.check_incarnation(identity.stamp())?;
            self.events.admit(hello)
        };
        let verdict = judge().map_or_else(Verdict::Refused, |()| peer.judge_process(hello));
        if matches!(verdict, Verdict::Later(_)) {
            // Finds out quickly whether the linked process is alive, even if its link is idle.
            self.need(peer.node);
            peer.probe_now();
        }
        verdict
    }

    /// Adds a connection whose handshake is complete to its session; `None` if that is over, or if
    /// the handshake's `policy` was replaced by one that does not keep the connection.
    pub(super) fn enter(
        self: &Arc<Hub>,
        peer: &Arc<PeerLink>,
        slot: Slot,
        epoch: u64,
        identity: &StampedNode,
        policy: &Policy,
    ) -> Option<Connection> {
        let protection = identity.hello.protection;
        if !self.policy().keeps(policy, peer.node, protection) {
            return None;
        }
        // Another process of the peer may have been linked during the handshake.
        if peer.judge_process(&identity.hello) != Verdict::Accepted {
            return None;
        }
        let signal: Arc<Signal> = Arc::default();
        let was_outdated = peer.is_outdated();
        let entered = peer.enter(&*self.events, slot, &signal, epoch, identity);
        if peer.is_outdated() != was_outdated {
            self.review_demands();
        }
        entered.then(|| Connection {
            peer: peer.clone(),
            events: self.events.clone(),
            limits: self.limits.clone(),
            signal,
            slot,
        })
    }

    /// Decides which links stand. A node of an earlier level expects everything over direct links,
    /// so the cluster is a mesh while it has one.
    fn review_demands(&self) {
        let kept = self.kept.lock();
        let peers = self.peers();
        let is_mesh =
            peers.len() < self.limits.mesh_nodes || peers.iter().any(|peer| peer.is_outdated());
        let ends_mesh = self.is_mesh.swap(is_mesh, Ordering::Relaxed) && !is_mesh;
        for peer in peers {
            peer.change_demand(|demand| {
                demand.is_meshed = is_mesh;
                demand.is_kept = kept.values().any(|nodes| nodes.contains(&peer.node));
                if ends_mesh {
                    // Needs were not recorded so far.
                    demand.busy_until = Some(Instant::now() + self.limits.idle_after);
                }
            });
        }
    }

    fn review(&self, earlier: &Policy) {
        let policy = self.policy();
        for peer in self.peers() {
            let is_kept = |protection| policy.keeps(earlier, peer.node, protection);
            if !peer.protection().is_none_or(is_kept) {
                let reason = "peer-encryption or [peer-tls] of this node has changed";
                peer.cut(&*self.events, &Ended::new(Cause::Requested, reason));
            }
        }
    }

    fn apply_peers(self: &Arc<Hub>, wanted: Vec<Peer>) {
        let mut added = Vec::new();
        let mut peers = self.peers.write();
        let mut old = std::mem::take(&mut *peers);
        for Peer { node, address } in wanted {
            if node == self.hello.node || peers.contains_key(&node) {
                continue;
            }
            let peer = old.remove(&node);
            if let Some(peer) = &peer
                && peer.set_address(address.clone())
            {
                tokio::spawn(dial::check_address(self.clone(), peer.clone()));
            }
            let peer = peer.unwrap_or_else(|| {
                let peer = Arc::new(PeerLink::new(node, address, self.first_epoch));
                added.push(peer.clone());
                peer
            });
            peers.insert(node, peer);
        }
        drop(peers);
        old.values().for_each(|peer| peer.remove(&*self.events));
        self.review_demands();
        for peer in added {
            tokio::spawn(dial::consensus(self.clone(), peer));
        }
    }

    fn request(&self, request: Request) {
        self.requests.lock().push(request);
        self.wake();
    }

    fn wake(&self) {
        if !self.pending.swap(true, Ordering::SeqCst) {
            self.wake.notify_one();
        }
    }
}
