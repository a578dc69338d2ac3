//! State shared by all groups of a cluster node: the data directory, its single log, the links to
//! other nodes, and the node's identity.
//!
//! A [`FrameRouter`] stands between the links and the groups: it gives each group its frames, tells
//! all of them which links are up, and hands frames that belong to no group to the node's services.
//! Frames for a group whose group replica does not exist yet are held, because nothing may be
//! missing within a session. If too many have come, the session is ended when the group replica is
//! created.

mod continuity;
mod incarnation;
mod repair;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bailiwick_replication::consensus::{
    LogWrite, Member as MemberId, Meta, SharedHeartbeats, Timing,
};
use bailiwick_replication::link::{
    Certificates, Frame, Gate, Hello, IncomingCall, KEY_BYTES, LinkConfig, LinkEvents, LinkLimits,
    LinkSecurity, LinkStatus, Links, Peer, PeerEncryption, Protection,
};
use bailiwick_replication::net::ListeningPort;
use bailiwick_replication::{DataDir, Feature, GroupId, Level, Membership, NodeId, Wal};
use bailiwick_runtime::{NextTurn, Task, Wait, rare};
use parking_lot::{Mutex, RwLock};

use super::checkpoint::recovery::repair_identity;
use super::clock::boot_ns;
use super::order::replica::inbox::{Event, Inbox};
use super::order::replica::scheduler::Scheduler;
use super::{Group, RecoverError, stop_process};
use crate::group::proxy_message::Roll;
use crate::service::{NODE_SERVICES, Service};
use bailiwick_directory::cluster_file::Cluster;
use bailiwick_directory::node_key::{KeyError, NodeKey, PublicKey};
use bailiwick_directory::peer_keys::PeerKeys;
pub use continuity::Continuity;
use incarnation::LinkRefusals;

/// The identity of this node and the settings of its groups.
#[derive(Clone, Debug)]
pub struct HostConfig {
    /// The cluster, with the nodes that are known at the start.
    pub cluster: Cluster,
    /// True if the node was started with a cluster file.
    pub has_file: bool,
    /// Nodes that have been members of the root group since it was founded.
    pub later_root_members: Vec<NodeId>,
    /// This node.
    pub node: NodeId,
    pub timing: Timing,
    /// Maximum time that a command waits for a leader.
    pub request_timeout: Duration,
    /// Number of databases of a new cluster.
    pub databases: usize,
    /// Free disk space that the log must not use, in bytes.
    pub reserve_bytes: u64,
    /// The cluster's secret, if it has one.
    pub secret: Option<bailiwick_replication::link::SharedSecrets>,
    /// Whether links are encrypted, at the start.
    pub encryption: PeerEncryption,
    /// The operator's certificates for links, at the start.
    pub certificates: Option<Arc<Certificates>>,
    /// What other nodes must prove without a secret or certificates.
    pub gate: Gate,
    pub ring: RingSettings,
}

/// Settings for large clusters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RingSettings {
    /// Maximum number of nodes that all link with each other.
    pub mesh_nodes: usize,
    /// Number of successors to which a node has standing links.
    pub successors: usize,
    /// Time for which a link stays after it was last needed.
    pub link_idle_ms: u64,
    pub directory: DirectoryMode,
}

/// The records of prefixes that a node keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DirectoryMode {
    #[default]
    Full,
    /// Those that concern it; it asks the ring for others.
    Partial,
}

/// Time between two records of where the data directory is.
const PLACE_INTERVAL: Duration = Duration::from_secs(60);

/// Time between two checks whether a link has come up.
const REACH_POLL: Duration = Duration::from_millis(5);

/// The file with the node's key, next to the data directory's identity.
pub const KEY_FILE: &str = "NODEKEY";

/// A node of a cluster, as its groups see it.
pub struct Host {
    pub(super) config: HostConfig,
    pub(super) data: Arc<DataDir>,
    pub(super) wal: Arc<Wal>,
    pub(super) links: Links,
    pub(super) router: Arc<FrameRouter>,
    pub(super) scheduler: Arc<Scheduler>,
    is_closed: AtomicBool,
    /// True once a group has deferred the sync of an entry.
    pub(super) has_deferred: AtomicBool,
    cluster: ArcSwap<Cluster>,
    me: MemberId,
    incarnation: u64,
    /// True if the data directory was copied or restored before this start.
    pub is_copied: bool,
    /// True if the log had groups before this start.
    pub had_groups: bool,
    key: Arc<NodeKey>,
}

impl Host {
    /// Opens the log in a data directory, and the node's key, which is made from `new_key` if there
    /// is none, and starts the links, on `listener` if the peer port is bound already.
    ///
    /// # Errors
    /// The data on disk cannot be used, or the node's peer address cannot be listened on.
    pub fn open(
        data: Arc<DataDir>,
        config: HostConfig,
        new_key: [u8; KEY_BYTES],
        mut listener: Option<ListeningPort>,
    ) -> Result<Arc<Self>, RecoverError> {
        let key = open_key(&data, &config, new_key)?;
        let wal = repair::open_log(&data, &config, &key, &mut listener)?;
        repair_identity(&data)?;
        let incarnation = incarnation::begin(&data)?;
        let is_copied = data.is_copied()?;
        if is_copied {
            suspect_copy(&data, &wal, config.node)?;
        }
        Self::start(
            (data, Arc::new(wal)),
            config,
            (key, incarnation, is_copied),
            listener,
        )
    }

    /// Starts the links of a node that has run alone so far, with the log of its only group.
    ///
    /// # Errors
    /// The data directory cannot be written.
    pub fn around(
        group: &Group,
        config: HostConfig,
        key: NodeKey,
        listener: ListeningPort,
    ) -> Result<Arc<Self>, RecoverError> {
        let (_, incarnation) = group.incarnation();
        let storage = (group.data().clone(), group.wal().clone());
        Self::start(storage, config, (key, incarnation, false), Some(listener))
    }

    fn start(
        (data, wal): (Arc<DataDir>, Arc<Wal>),
        config: HostConfig,
        (key, incarnation, is_copied): (NodeKey, u64, bool),
        listener: Option<ListeningPort>,
    ) -> Result<Arc<Self>, RecoverError> {
        data.settle()?;
        let me = MemberId {
            node: config.node,
            disk: data.identity().disk_id(),
        };
        let had_groups = !wal.regions().is_empty();
        let router = FrameRouter::new(&data, &config, !had_groups);
        let links = start_links(&config, (me, incarnation), &key, router.clone(), listener)?;
        keep_place(&data);
        let host = Arc::new(Self {
            scheduler: Arc::default(),
            is_closed: AtomicBool::new(false),
            has_deferred: AtomicBool::new(false),
            had_groups,
            cluster: ArcSwap::from_pointee(config.cluster.clone()),
            config,
            data,
            wal,
            links,
            router,
            me,
            incarnation,
            is_copied,
            key: Arc::new(key),
        });
        host.start_upkeep();
        Ok(host)
    }

    /// The key with which this node signs, and by which others know it.
    #[must_use]
    pub fn key(&self) -> &Arc<NodeKey> {
        &self.key
    }

    /// The cluster with its present nodes. After a change, this is another allocation.
    #[must_use]
    pub fn cluster(&self) -> Arc<Cluster> {
        self.cluster.load_full()
    }

    /// Whether this is the only node, so that all groups of the cluster share one log.
    #[must_use]
    pub fn is_lone(&self) -> bool {
        self.cluster.load().nodes.len() == 1
    }

    /// Replaces the nodes of the cluster, with their keys and addresses.
    pub fn set_cluster(&self, cluster: Arc<Cluster>) {
        self.router.keys.give(&cluster);
        let previous = self.cluster.swap(cluster.clone());
        // Another node must not act on the steps that a lone one has left unsynced.
        if previous.nodes.len() == 1
            && cluster.nodes.len() > 1
            && let Err(error) = self.wal.sync()
        {
            stop_process(&error.to_string());
        }
        self.links.set_peers(peers(&cluster, self.me.node));
    }

    /// Sets the queue for the calls of nodes that have no link. Calls that find no room are dropped.
    pub fn set_call_queue(&self, queue: SyncSender<IncomingCall>) {
        assert!(self.router.calls.set(queue).is_ok(), "there is one queue");
    }

    /// This node with its data directory.
    #[must_use]
    pub fn me(&self) -> MemberId {
        self.me
    }

    /// The number of this incarnation of the node.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// The configuration of this node's groups.
    #[must_use]
    pub fn config(&self) -> &HostConfig {
        &self.config
    }

    /// The data directory.
    #[must_use]
    pub fn data(&self) -> &DataDir {
        &self.data
    }

    /// Whether the disk has more free space than its reserve.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.wal.has_room(0).is_ok()
    }

    /// The links.
    #[must_use]
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// The keys of other nodes.
    #[must_use]
    pub fn peer_keys(&self) -> &PeerKeys {
        &self.router.keys
    }

    /// The status of each link.
    #[must_use]
    pub fn link_status(&self) -> Vec<LinkStatus> {
        self.links.status()
    }

    /// The identity of a node with its data directory, from its present link; `None` while the link
    /// is down.
    #[must_use]
    pub fn linked(&self, node: NodeId) -> Option<Hello> {
        self.router.table.read().up.get(&node).copied()
    }

    /// The interruptions of this node.
    #[must_use]
    pub fn continuity(&self) -> &Continuity {
        &self.router.continuity
    }

    /// Gives a group another node's answer to its roll call.
    pub fn note_absent(&self, from: NodeId, roll: Roll) {
        let group = roll.group;
        let call = Event::Call(Box::new(move |member, _| member.note_absent(from, &roll)));
        self.router.push(group, call);
    }

    /// The identities of all nodes whose links are up.
    #[must_use]
    pub fn all_linked(&self) -> Vec<Hello> {
        self.router.table.read().up.values().copied().collect()
    }

    /// Like [`Host::linked`], but opens the link if it is closed, and waits for it until `deadline`.
    #[must_use]
    pub fn reach(&self, node: NodeId, deadline: Instant) -> Option<Hello> {
        let may_come = !self.links.is_mesh() && self.cluster().node(node).is_some();
        loop {
            self.links.need(node);
            match self.linked(node) {
                None if may_come && Wait::until(deadline).again_within(REACH_POLL) => {}
                hello => return hello,
            }
        }
    }

    /// The lowest level among the nodes that are linked.
    #[must_use]
    pub fn lowest_level(&self) -> Level {
        // `set_services` holds the lock while it waits for the proxy, which calls this.
        let table = self.router.table.read_recursive();
        let levels = table.up.values().map(|hello| hello.level);
        levels.min().unwrap_or(Level::CURRENT)
    }

    /// Whether all linked nodes have a feature.
    #[must_use]
    pub fn all_know(&self, feature: Feature) -> bool {
        self.lowest_level().has(feature)
    }

    /// Whether a node is linked, and has a feature.
    #[must_use]
    pub fn knows(&self, node: NodeId, feature: Feature) -> bool {
        self.linked(node).is_some_and(|it| it.level.has(feature))
    }

    /// The groups that have entries in this node's log.
    #[must_use]
    pub fn known_groups(&self) -> Vec<GroupId> {
        let mut groups: Vec<GroupId> = self.wal.regions().iter().map(|(group, _)| *group).collect();
        groups.sort_unstable();
        groups.dedup();
        groups
    }

    /// Sets the receiver of frames that belong to no group of this node.
    pub fn set_services(&self, services: Arc<dyn NodeServices>) {
        let router = &self.router;
        assert!(
            router.services.set(services.clone()).is_ok(),
            "a node has its services once"
        );
        // Links may have come up before.
        for hello in router.table.read().up.values() {
            services.up(hello);
        }
        // The lock keeps later frames from overtaking these.
        let mut early = router.early.lock();
        let held = early.take().unwrap_or_default();
        for (from, _, frames) in held.frames {
            services.received(from, frames);
        }
        held.lost.iter().for_each(|(from, _)| self.links.cut(*from));
    }

    /// Ends the links and releases the data directory, which a process with several nodes may
    /// reuse. Afterwards nothing of this node writes any more.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.links.close();
        self.data.release();
    }
}

/// Communication between nodes that concerns no group. Called on the links' thread, and must not
/// block.
pub trait NodeServices: Send + Sync {
    /// Decides whether a key that a node has proved to own is the node's.
    ///
    /// # Errors
    /// The key that is known for it.
    fn admit_key(&self, hello: &Hello, key: PublicKey) -> Result<(), PublicKey>;
    /// A link is up.
    fn up(&self, hello: &Hello);
    /// A link is down.
    fn down(&self, node: NodeId);
    /// Frames of [`NODE_SERVICES`] have come.
    fn received(&self, from: NodeId, frames: Vec<Frame>);
    /// Another node takes this one for a member of a group in which it has no group replica.
    fn called_for(&self, from: NodeId, group: GroupId);
    /// Another node has sent a message to all. Called on the ring's thread; the sender learns when
    /// the call has returned.
    fn heard(&self, _origin: NodeId, _message: &[u8]) {}
}

/// Maximum total size of frames held for groups without a group replica, in bytes.
const HELD_BYTES_MAX: usize = 4 << 20;

/// Routes what the links bring to its receivers.
pub(super) struct FrameRouter {
    keys: PeerKeys,
    pub(super) heartbeats: Arc<SharedHeartbeats>,
    /// Answers the heartbeats of other nodes.
    host: OnceLock<Weak<Host>>,
    table: RwLock<RouterTable>,
    services: OnceLock<Arc<dyn NodeServices>>,
    /// Frames for the services until these have started. A peer says some things only once in a
    /// session, such as which channels it listens to.
    early: Mutex<Option<HeldFrames>>,
    calls: OnceLock<SyncSender<IncomingCall>>,
    refusals: LinkRefusals,
    continuity: Continuity,
}

#[derive(Default)]
struct RouterTable {
    groups: BTreeMap<GroupId, Arc<Inbox>>,
    /// The links that are up.
    up: BTreeMap<NodeId, Hello>,
    held: HeldFrames,
}

/// Frames of the present sessions for groups without a group replica.
///
/// Invariant: `bytes` is the sum of the payloads in `frames`, and at most [`HELD_BYTES_MAX`].
#[derive(Default)]
struct HeldFrames {
    frames: Vec<(NodeId, GroupId, Vec<Frame>)>,
    bytes: usize,
    /// Nodes and groups for which frames had to be dropped.
    lost: BTreeSet<(NodeId, GroupId)>,
}

impl HeldFrames {
    fn hold(&mut self, from: NodeId, group: GroupId, frames: Vec<Frame>) {
        let bytes: usize = frames.iter().map(|frame| frame.payload.len()).sum();
        if self.lost.contains(&(from, group)) || self.bytes + bytes > HELD_BYTES_MAX {
            self.lost.insert((from, group));
            return;
        }
        self.bytes += bytes;
        self.frames.push((from, group, frames));
    }

    /// Removes and returns the frames for which `is_wanted` holds.
    fn take(
        &mut self,
        is_wanted: impl Fn(NodeId, GroupId) -> bool,
    ) -> Vec<(NodeId, GroupId, Vec<Frame>)> {
        let taken: Vec<_> = self
            .frames
            .extract_if(.., |(from, group, _)| is_wanted(*from, *group))
            .collect();
        let payloads = taken.iter().flat_map(|(.., frames)| frames);
        self.bytes -= payloads.map(|frame| frame.payload.len()).sum::<usize>();
        taken
    }
}

impl FrameRouter {
    fn new(data: &DataDir, config: &HostConfig, is_new_node: bool) -> Arc<Self> {
        let keys = PeerKeys::open(
            data.path(),
            &config.cluster,
            config.node,
            config.secret.is_some(),
        );
        if !config.has_file || is_new_node {
            keys.note_new(config.cluster.nodes.len() <= config.ring.mesh_nodes || !config.has_file);
        }
        Arc::new(Self {
            keys,
            heartbeats: Arc::new(SharedHeartbeats::new(config.timing, boot_ns())),
            host: OnceLock::new(),
            table: RwLock::default(),
            services: OnceLock::new(),
            early: Mutex::new(Some(HeldFrames::default())),
            calls: OnceLock::new(),
            refusals: LinkRefusals::default(),
            continuity: Continuity::default(),
        })
    }

    /// Connects a group to the links: first it gets the links that are up and the frames that were
    /// held for it. Returns the nodes whose links must be cut because frames were lost.
    #[must_use]
    pub(super) fn connect(&self, group: GroupId, inbox: Arc<Inbox>) -> Vec<NodeId> {
        let mut table = self.table.write();
        for (node, hello) in &table.up {
            inbox.push(Event::Up(*node, *hello));
        }
        for (from, _, frames) in table.held.take(|_, of| of == group) {
            inbox.push(Event::Frames(from, frames));
        }
        let is_lost = |(_, of): &&(NodeId, GroupId)| *of == group;
        let cut = table
            .held
            .lost
            .iter()
            .filter(is_lost)
            .map(|(from, _)| *from)
            .collect();
        table.held.lost.retain(|(_, of)| *of != group);
        table.groups.insert(group, inbox);
        cut
    }

    /// Tells a group that its old entries keep files of the log alive.
    pub(super) fn note_kept_files(&self, group: GroupId) {
        self.push(group, Event::KeepsFiles);
    }

    /// Gives an event to a group, if this node has a replica of it.
    pub(super) fn push(&self, group: GroupId, event: Event) {
        if let Some(inbox) = self.table.read().groups.get(&group) {
            inbox.push(event);
        }
    }

    pub(super) fn disconnect(&self, group: GroupId) {
        self.table.write().groups.remove(&group);
    }

    fn give(&self, from: NodeId, group: GroupId, mut frames: Vec<Frame>) {
        if group == NODE_SERVICES {
            for frame in frames.extract_if(.., |it| it.configuration == Service::Heartbeat.id()) {
                if let Some(host) = self.host.get().and_then(Weak::upgrade) {
                    host.take_heartbeat(from, &frame);
                }
            }
            if frames.is_empty() {
                return;
            }
            if let Some(early) = &mut *self.early.lock() {
                // Requests are sent again, to a member that is ready.
                frames.retain(|frame| frame.configuration != Service::Proxy.id());
                if !frames.is_empty() {
                    early.hold(from, group, frames);
                }
                return;
            }
            if let Some(services) = self.services.get() {
                services.received(from, frames);
            }
            return;
        }
        let table = self.table.read();
        if let Some(inbox) = table.groups.get(&group) {
            return inbox.push(Event::Frames(from, frames));
        }
        drop(table);
        let mut table = self.table.write();
        // The group replica may have been created in between.
        match table.groups.get(&group) {
            Some(inbox) => inbox.push(Event::Frames(from, frames)),
            None => table.held.hold(from, group, frames),
        }
        drop(table);
        if let Some(services) = self.services.get() {
            services.called_for(from, group);
        }
    }

    /// Drops the frames held for a session that has ended.
    fn forget(table: &mut RouterTable, node: NodeId) {
        table.held.take(|from, _| from == node);
        table.held.lost.retain(|(from, _)| *from != node);
    }
}

impl LinkEvents for FrameRouter {
    fn admit(&self, _: &Hello) -> Result<(), String> {
        // Any node of the cluster may connect; each group decides who takes part in its decisions.
        Ok(())
    }

    fn admit_key(&self, hello: &Hello, key: &[u8; KEY_BYTES]) -> Result<(), String> {
        let key = PublicKey::new(*key);
        let foreign = |known| {
            format!(
                "node {} shows the key {key}, but {known} is known as its key; if the new one is \
                 right, give it as key in the cluster file",
                hello.node
            )
        };
        self.keys
            .check(hello.node, hello.disk, key)
            .map_err(foreign)?;
        if let Some(services) = self.services.get() {
            services.admit_key(hello, key).map_err(foreign)?;
        }
        self.keys.keep(hello.node, hello.disk, key);
        Ok(())
    }

    fn admit_unproved(
        &self,
        hello: &Hello,
        key: Option<&[u8; KEY_BYTES]>,
        is_dialed: bool,
    ) -> Result<(), String> {
        let is_known = key.is_some() && self.keys.knows(hello.node, hello.disk);
        if !is_known && !self.keys.excuses(hello) {
            return Err(format!(
                "node {} is not known here and has not proved the cluster's password; start it in \
                 this version with --requirepass and an administrator's password, and without \
                 peer-encryption off, or give all nodes a cluster secret",
                hello.node
            ));
        }
        // Anybody can connect; a session begins only if the node also answers at its address.
        let key = key.filter(|_| is_known || is_dialed);
        key.map_or(Ok(()), |key| self.admit_key(hello, key))
    }

    fn called(&self, call: IncomingCall) {
        if let Some(queue) = self.calls.get() {
            // The caller tries again.
            let _ = queue.try_send(call);
        }
    }

    fn up(&self, peer: NodeId, hello: &Hello) {
        self.refusals.note_up(peer);
        let trust = self.keys.trust(peer, hello.protection);
        match hello.protection {
            Protection::Plain => tracing::warn!(
                peer = peer.0,
                "link up, not encrypted: one of the nodes has peer-encryption off or runs a \
                 version that cannot encrypt, or something between them prevents encryption"
            ),
            _ => tracing::info!(peer = peer.0, trust, "link up"),
        }
        let mut table = self.table.write();
        Self::forget(&mut table, peer);
        table.up.insert(peer, *hello);
        self.continuity.note_link();
        for inbox in table.groups.values() {
            inbox.push(Event::Up(peer, *hello));
        }
        drop(table);
        if let Some(services) = self.services.get() {
            services.up(hello);
        }
    }

    fn down(&self, peer: NodeId, reason: &str) {
        tracing::info!(peer = peer.0, reason, "link down");
        if let Some(early) = &mut *self.early.lock() {
            early.take(|from, _| from == peer);
        }
        let mut table = self.table.write();
        Self::forget(&mut table, peer);
        table.up.remove(&peer);
        for inbox in table.groups.values() {
            inbox.push(Event::Down(peer));
        }
        drop(table);
        if let Some(services) = self.services.get() {
            services.down(peer);
        }
    }

    fn received(&self, from: NodeId, frames: &mut Vec<Frame>) {
        // Nearly always all frames that arrived together belong to one group.
        while let Some(group) = frames.first().map(|frame| frame.group) {
            let run = frames.iter().take_while(|frame| frame.group == group);
            let rest = frames.split_off(run.count());
            self.give(from, group, std::mem::replace(frames, rest));
        }
    }

    fn unresolved(&self, peer: NodeId, reason: &str) {
        tracing::warn!(
            peer = peer.0,
            reason,
            "the name of another node cannot be resolved"
        );
    }

    fn unreachable(&self, peer: NodeId, reason: &str) {
        tracing::info!(
            peer = peer.0,
            reason,
            "cannot connect to another node; retrying"
        );
    }

    fn refuses(&self, peer: NodeId, reason: &str) {
        tracing::warn!(peer = peer.0, reason, "this node refuses the link");
    }

    fn refused(&self, peer: NodeId, reason: &str) {
        tracing::warn!(peer = peer.0, reason, "the other node refuses the link");
        self.refusals.note_refused(peer, reason);
    }
}

fn start_links(
    config: &HostConfig,
    (me, incarnation): (MemberId, u64),
    key: &NodeKey,
    router: Arc<FrameRouter>,
    listener: Option<ListeningPort>,
) -> Result<Links, RecoverError> {
    let cluster = &config.cluster;
    let own = cluster.node(config.node);
    let own = own
        .expect("the node was found in the cluster's file")
        .peer_listener();
    let unusable = |source| RecoverError::Listen {
        address: own.to_string(),
        source,
    };
    let listener = listener
        .map_or_else(|| own.listen(), Ok)
        .map_err(unusable)?;
    let listen = listener.local_addr().map_err(unusable)?;
    let link_config = LinkConfig {
        cluster: cluster.id(),
        node: config.node,
        disk: me.disk,
        incarnation,
        listen,
        peers: peers(cluster, config.node),
        limits: LinkLimits {
            mesh_nodes: config.ring.mesh_nodes,
            idle_after: Duration::from_millis(config.ring.link_idle_ms),
            ..LinkLimits::default()
        },
        security: LinkSecurity {
            key: key.secret(),
            secret: config.secret.clone(),
            encryption: config.encryption,
            certificates: config.certificates.clone(),
            gate: config.gate.clone(),
        },
    };
    Links::start_on(listener, link_config, router).map_err(unusable)
}

fn peers(cluster: &Cluster, own: NodeId) -> Vec<Peer> {
    let others = cluster.nodes.iter().filter(|node| node.id != own);
    let peers = others.map(|node| Peer {
        node: node.id,
        address: node.peer.to_string(),
    });
    peers.collect()
}

/// Records every minute where the data directory is, so that a copy made in the meantime is
/// noticed.
fn keep_place(data: &Arc<DataDir>) {
    let data = Arc::downgrade(data);
    let mut is_due = false;
    Task::new("data-dir").spawn_early(Wait::unlimited(), move || {
        // The start has just written the file.
        if let Some(data) = data
            .upgrade()
            .filter(|_| std::mem::replace(&mut is_due, true))
        {
            data.settle().map_err(|error| {
                format!("copies of the data directory may go unnoticed: {error}")
            })?;
        }
        Ok(NextTurn::After(PLACE_INTERVAL))
    });
}

/// Makes this node ask the other members of its groups for what its copied data directory may lack,
/// before it votes again.
fn suspect_copy(data: &DataDir, wal: &Wal, node: NodeId) -> Result<(), RecoverError> {
    rare::mark("copied-directory-noticed");
    tracing::warn!(
        path = %data.path().display(),
        "the data directory was copied or restored since this node last ran: it compares its data \
         with the other members of each group before it participates again"
    );
    for (group, _) in wal.regions() {
        let Some(mut meta) = read_meta(data, wal, group)? else {
            continue;
        };
        if !meta.suspect(node) {
            continue;
        }
        let write = LogWrite {
            meta: meta.encode(),
            ..LogWrite::default()
        };
        wal.write_log(group, &write, true)
            .map_err(|error| RecoverError::Record {
                path: data.log_path(),
                reason: error.to_string(),
            })?;
    }
    Ok(())
}

/// The record of a group's log; `None` if there is no such log.
pub(super) fn read_meta(
    data: &DataDir,
    wal: &Wal,
    group: GroupId,
) -> Result<Option<Meta>, RecoverError> {
    let decode = |bytes: Vec<u8>| {
        Meta::decode(&bytes).map_err(|error| RecoverError::Record {
            path: data.log_path(),
            reason: error.to_string(),
        })
    };
    wal.group_meta(group).map(decode).transpose()
}

fn open_key(
    data: &DataDir,
    config: &HostConfig,
    new_key: [u8; KEY_BYTES],
) -> Result<NodeKey, KeyError> {
    let path = data.path().join(KEY_FILE);
    let key = NodeKey::open(&path, new_key)?;
    let own = config.cluster.node(config.node);
    key.check(&path, own.and_then(|own| own.key))?;
    tracing::info!(key = %key.public(), "this is the key of this node, with which it signs and encrypts");
    let tls = config.cluster.peer_tls.as_ref();
    let is_closed = config.secret.is_some() || tls.is_some_and(|tls| tls.is_required);
    if !is_closed && config.has_file && config.cluster.nodes.len() > 1 {
        tracing::info!(
            "the cluster has no secret: whoever could be its administrator as a client can \
             also join it on the peer port; add secret-file to the cluster's file"
        );
    }
    Ok(key)
}

impl HostConfig {
    /// The node to which its data directory must belong.
    #[must_use]
    pub fn membership(&self) -> Membership {
        Membership {
            cluster_id: self.cluster.id(),
            node_id: self.node,
        }
    }
}
