//! A node's part in its cluster apart from its groups' logs: the directory and its distribution,
//! requests to other groups, and group replicas in new groups.
//!
//! [`ClusterNode`] joins the I/O-free parts (`directory`, `proxy`) with links and threads. Its own
//! thread, the *directory sync*, floods records, publishes the decisions of the groups that this
//! node leads, creates group replicas, and maintains the [`ClusterMembers`].
//!
//! Not here: which prefixes exist and which group decides about them (`authority`), and moving them
//! (`handoff`).

mod cluster_members;
mod directory_files;
mod directory_sync;
mod earlier_runs;
pub mod publisher;
mod replica_starts;
pub mod root_history;

use std::sync::Arc;

use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{GroupId, Level, NodeId};

use crate::overlay::Overlay;
use crate::proxy::{Groups, Proxy, Timeouts};
use crate::upgrade_notices::UpgradeNotices;
use bailiwick_directory::cluster_file::{Address, TlsAddresses};
use bailiwick_directory::directory::keys::KeyPins;
use bailiwick_directory::directory::membership::NodeFacts;
use bailiwick_directory::directory::record::{DirectoryMember, GroupRecord};
use bailiwick_directory::directory::{Directory, ROOT_GROUP, View};
use bailiwick_directory::node_key::{NodeKey, PublicKey};
use bailiwick_group::group::{ClusterLevel, DirectoryMode, Host, NodeServices, clock};
use bailiwick_group::group_replicas::GroupReplicas;
use bailiwick_group::service::Service;
use bailiwick_group::trace::TraceNotice;
use bailiwick_runtime::threads::{JoinHandle, spawn_early};
pub use cluster_members::ClusterMembers;
use directory_sync::{DirectorySync, SyncEvent};

/// This node's addresses for clients, where flags may have set them and not the cluster's file.
#[derive(Clone, Debug, Default)]
pub struct OwnPorts {
    /// For Redis Cluster clients.
    pub cluster: Option<Address>,
    /// For clients that use TLS.
    pub tls: TlsAddresses,
    /// For clients of Sentinel.
    pub sentinel: Option<u16>,
}

/// A node's view of its cluster, and its part in it.
pub struct ClusterNode {
    /// The owners of prefixes.
    pub directory: Arc<Directory>,
    /// Sends requests to other groups.
    pub proxy: Arc<Proxy>,
    /// The nodes of the cluster, according to themselves.
    pub cluster_members: Arc<ClusterMembers>,
    /// The ring.
    pub overlay: Arc<Overlay>,
    host: Arc<Host>,
    directory_sync: Arc<DirectorySync>,
    /// Services of the layer above.
    others: Vec<(Service, Arc<dyn NodeServices>)>,
}

impl ClusterNode {
    /// Each of `others` is told about links, and gets the messages of its service.
    /// Nothing runs before [`ClusterNode::start`].
    pub fn new(
        host: &Arc<Host>,
        upgrade: Arc<UpgradeNotices>,
        others: Vec<(Service, Arc<dyn NodeServices>)>,
    ) -> Arc<Self> {
        let (cluster, key) = (host.cluster(), host.key().clone());
        let mut keys = KeyPins::new();
        for node in &cluster.nodes {
            node.key.into_iter().for_each(|key| keys.give(node.id, key));
        }
        let directory = Arc::new(Directory::new(anchor(host), keys));
        if host.config().ring.directory == DirectoryMode::Partial {
            directory.expect_evictions();
        }
        directory_files::restore(host, &directory);
        let me = (host.me().node, host.incarnation());
        let cluster_members = ClusterMembers::new(me, first_facts(host, &key), clock::boot_ns());
        let config = host.config();
        let timeouts = Timeouts {
            request_ns: config.request_timeout.as_nanos() as u64,
            resend_ns: 4 * config.timing.tick_ns * config.timing.election_ticks,
        };
        let known = KnownGroups {
            level: upgrade.level.clone(),
            host: host.clone(),
            directory: directory.clone(),
            cluster_members: cluster_members.clone(),
        };
        let proxy = Proxy::new(me, timeouts, Box::new(known), host.clone());
        let overlay = Arc::new(Overlay::new(me.0, others.clone()));
        let directory_sync = DirectorySync::new(
            host.clone(),
            directory.clone(),
            cluster_members.clone(),
            overlay.clone(),
            upgrade,
            key,
        );
        Arc::new(Self {
            directory,
            proxy,
            cluster_members,
            host: host.clone(),
            overlay,
            directory_sync,
            others,
        })
    }

    /// Starts the threads, and begins to listen to other nodes.
    pub fn start(
        self: &Arc<Self>,
        group_replicas: &Arc<GroupReplicas>,
        ports: OwnPorts,
    ) -> Vec<JoinHandle<()>> {
        let mut threads = self.proxy.start(group_replicas);
        let (directory_sync, proxy) = (self.directory_sync.clone(), self.proxy.clone());
        let group_replicas = group_replicas.clone();
        threads.push(spawn_early("directory-sync", move || {
            directory_sync.run(&group_replicas, &proxy, &ports);
        }));
        self.host.set_services(self.clone());
        threads
    }

    /// Ends the threads.
    pub fn close(&self) {
        self.directory_sync.close();
        self.proxy.close();
    }

    /// Has what a group's log has just decided about prefixes or groups published.
    pub(crate) fn note_authority(&self) {
        self.directory_sync.note_authority();
    }

    /// The part that this node's groups share.
    #[must_use]
    pub fn host(&self) -> &Arc<Host> {
        &self.host
    }

    /// The members of a group in the order in which to ask them: the leader, then those that seem to
    /// be alive.
    #[must_use]
    pub fn members_to_ask(&self, group: GroupId) -> Vec<NodeId> {
        let (view, snapshot) = (
            self.directory.snapshot(),
            self.cluster_members.members_snapshot(),
        );
        let members = view.group(group).into_iter().flat_map(|it| &it.members);
        let mut nodes = Vec::from_iter(members.map(|member| member.node));
        let leader = snapshot.leader(group).map(|claim| claim.node);
        nodes.extend(leader.filter(|leader| !nodes.contains(leader)));
        nodes.sort_by_key(|node| (Some(*node) != leader, !snapshot.is_alive(*node)));
        nodes
    }

    /// The group's name for people.
    #[must_use]
    pub fn group_name(&self, id: GroupId) -> String {
        if id == ROOT_GROUP {
            // Among themselves, groups use another name for the root group.
            return self.host.cluster().root().name.clone();
        }
        let view = self.directory.view();
        match view.group(id) {
            Some(group) => group.name.clone(),
            None => format!("#{}", id.0),
        }
    }
}

impl NodeServices for ClusterNode {
    fn admit_key(&self, hello: &Hello, key: PublicKey) -> Result<(), PublicKey> {
        let node = DirectoryMember {
            node: hello.node,
            disk: hello.disk,
        };
        self.directory.admit_key(node, key)
    }

    fn up(&self, hello: &Hello) {
        self.directory_sync.push(SyncEvent::Up(*hello));
        self.proxy.up(hello.node);
        self.others.iter().for_each(|(_, other)| other.up(hello));
    }

    fn down(&self, node: NodeId) {
        self.directory_sync.push(SyncEvent::Down(node));
        self.proxy.down(node);
        self.others.iter().for_each(|(_, other)| other.down(node));
    }

    fn received(&self, from: NodeId, frames: Vec<Frame>) {
        let (mut requests, mut records) = (Vec::new(), Vec::new());
        let (mut gossip, mut ring, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for frame in frames {
            // Frames of unknown services come from a newer version, which does not depend on us.
            let Some(service) = Service::of(&frame) else {
                continue;
            };
            match service {
                Service::Proxy => requests.push(frame),
                Service::Directory => records.push(frame.payload),
                Service::Gossip => gossip.push(frame.payload),
                Service::Ring | Service::Neighbour => ring.push(frame),
                Service::Incarnation => {
                    let event = SyncEvent::EarlierRun(frame.payload);
                    self.directory_sync.push(event);
                }
                // At once, because a notice has to arrive before its requests.
                Service::Trace => match TraceNotice::decode(&frame.payload) {
                    Some(notice) if notice.reads => self.proxy.trace_reads(from, &notice),
                    Some(notice) => self.host.trace_writes(from, notice),
                    None => {}
                },
                // At once, so that the groups in the records behind it begin at the level.
                Service::Upgrade => {
                    (self.directory_sync.upgrade).receive(&self.host, from, &frame.payload);
                }
                // The host has taken these.
                Service::Heartbeat => {}
                Service::PubSub
                | Service::Users
                | Service::Settings
                | Service::Policies
                | Service::Status
                | Service::Diagnostics
                | Service::Open
                | Service::OpenReport
                | Service::Remote
                | Service::Near
                | Service::Turns
                | Service::Roster => others.push(frame),
            }
        }
        if !ring.is_empty() {
            self.directory_sync.push(SyncEvent::Ring(from, ring));
        }

        for (service, receiver) in &self.others {
            let own = others.extract_if(.., |frame| frame.configuration == service.id());
            let own: Vec<Frame> = own.collect();
            if !own.is_empty() {
                receiver.received(from, own);
            }
        }
        // After the others, so that a reply does not overtake the invalidations before it.
        if !requests.is_empty() {
            self.proxy.received(from, requests);
        }
        if !records.is_empty() {
            self.directory_sync.push(SyncEvent::Records(from, records));
        }
        if !gossip.is_empty() {
            self.directory_sync.push(SyncEvent::Gossip(from, gossip));
        }
    }

    fn called_for(&self, _: NodeId, group: GroupId) {
        self.directory_sync.push(SyncEvent::CalledFor(group));
    }
}

/// The anchor that the directory trusts before it knows anything: the root group as defined in the
/// cluster's file and its later members, with any data directories of its nodes.
fn anchor(host: &Host) -> GroupRecord {
    let root = host.config().cluster.root();
    let later = host
        .config()
        .later_root_members
        .iter()
        .filter(|node| !root.nodes.contains(node));
    let any_disk = |node: &NodeId| DirectoryMember {
        node: *node,
        disk: 0,
    };
    GroupRecord {
        id: ROOT_GROUP,
        name: root.name.clone(),
        configuration: 0,
        members: root.nodes.iter().chain(later).map(any_disk).collect(),
        hash_seed: 0,
        databases: 0,
    }
}

/// A node's facts about itself before it has a group replica.
fn first_facts(host: &Host, key: &NodeKey) -> NodeFacts {
    let (cluster, me) = (host.cluster(), host.me());
    let own = cluster.node(me.node);
    let own = own.expect("the node was found in the cluster's file");
    NodeFacts {
        region: own.region.clone(),
        zone: own.zone.clone(),
        client: own.client.to_string(),
        cluster: own
            .cluster
            .as_ref()
            .map_or_else(String::new, ToString::to_string),
        tls: String::new(),
        cluster_tls: String::new(),
        sentinel_port: None,
        is_full: false,
        peer: own.peer.to_string(),
        key: key.public(),
        disk: me.disk,
        group_replicas: Vec::new(),
        directory: 0,
    }
}

/// The request sender's view of directory and gossip.
struct KnownGroups {
    level: Arc<ClusterLevel>,
    host: Arc<Host>,
    directory: Arc<Directory>,
    cluster_members: Arc<ClusterMembers>,
}

impl Groups for KnownGroups {
    fn level(&self) -> Level {
        self.level.get().min(self.host.lowest_level())
    }

    fn is_dropped(&self, group: GroupId) -> bool {
        self.directory.view().is_dropped(group)
    }

    fn round_trip_ns(&self, node: NodeId) -> u64 {
        let round_trip = self.host.links().sustained_round_trip(node);
        round_trip.unwrap_or_default().as_nanos() as u64
    }

    fn allowance_ns(&self, node: NodeId) -> u64 {
        self.host.links().allowance(node).as_nanos() as u64
    }

    fn members(&self, group: GroupId) -> Vec<NodeId> {
        let (cluster, own) = (self.host.cluster(), self.host.me().node);
        let region_of = |node: NodeId| cluster.node(node).map(|node| &node.region);
        let view = self.directory.view();
        let Some(record) = view.group(group) else {
            return Vec::new();
        };
        let mut nodes: Vec<NodeId> = record.members.iter().map(|member| member.node).collect();
        nodes.retain(|node| *node != own);
        // They are asked for when there is something to send.
        let links = self.host.links();
        if !links.is_mesh() {
            let leader = self.leader(group).map(|(node, _)| node);
            nodes
                .iter()
                .chain(&leader)
                .for_each(|node| links.need(*node));
        }
        nodes.sort_by_key(|node| region_of(*node) != region_of(own));
        nodes
    }

    fn leader(&self, group: GroupId) -> Option<(NodeId, u64)> {
        let claim = self.cluster_members.members_snapshot().leader(group)?;
        Some((claim.node, claim.heard_ns))
    }

    fn describe(&self, group: GroupId, key: Option<&[u8]>) -> String {
        describe_group(&self.directory.view(), group, key)
    }
}

/// Names a group in an error, with the prefix that owns this key.
#[must_use]
pub fn describe_group(view: &View, group: GroupId, key: Option<&[u8]>) -> String {
    let name = view.group(group).map_or("?", |group| &group.name);
    match key {
        Some(key) => {
            let prefix = view.children().child_of(key).unwrap_or(view.owner(key).0);
            let prefix = prefix.escape_ascii();
            format!("Group '{name}', which owns prefix '{prefix}',")
        }
        None => format!("Group '{name}'"),
    }
}
