//! [`NodeCore`]: a node without its clients.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::Guard;
use bailiwick_authority::policy::Policies;
use bailiwick_directory::cluster_file::{
    Address, Cluster, DEFAULT_GROUP, DEFAULT_REGION, TlsAddresses,
};
use bailiwick_frame::Protocol;
use bailiwick_group::attention::{Attention, Condition};
use bailiwick_group::group::{Group, Host, Observer, ROOT_GROUP, Tuning};
use bailiwick_group::group_replicas::GroupReplicas;
use bailiwick_group::proposal::{Proposal, Target, turn_away};
use bailiwick_group::trace::Tracer;
use bailiwick_replication::{Feature, GroupId, Level, NodeId};
use bailiwick_runtime::{NextTurn, ticks};
use bailiwick_state_machine::commands::CommandError;
use bytes::Bytes;

use crate::cluster_node::ClusterNode;
use crate::near::NearReads;
use crate::open_replicas::OpenService;
use crate::policies::NodePolicies;
use crate::remote::{RemoteCalls, RemoteRequest};
use crate::upgrade_notices::UpgradeNotices;

/// The place of a node in its cluster's file.
pub struct Place {
    /// The cluster when the node was started, or entered it.
    pub cluster: Cluster,
    /// This node's id in the file.
    pub node: NodeId,
    /// Address for Redis Cluster clients, if the node listens for them.
    pub cluster_address: Option<Address>,
    /// Addresses for clients that use TLS.
    pub tls: TlsAddresses,
}

/// The groups of a node and its part in a cluster.
pub struct NodeCore {
    /// Rare conditions.
    pub attention: Arc<Attention>,
    /// The groups that this node takes part in.
    pub group_replicas: Arc<GroupReplicas>,
    /// The replicas of open prefixes.
    pub open_prefixes: Arc<OpenService>,
    /// Readers, and reads from copies in this region.
    pub near: Arc<NearReads>,
    /// Requests for certain nodes.
    pub remote: Arc<RemoteCalls>,
    /// The level of the cluster, and what other nodes say about its upgrade.
    pub upgrade: Arc<UpgradeNotices>,
    /// Counts of this node's requests, for advice about homes.
    pub surveys: bailiwick_directory::directory::Surveys,
    /// The rules of prefixes.
    pub policies: Arc<NodePolicies>,
    /// The requests of limited prefixes, and what other nodes use of their limits.
    pub limits: crate::limits::NodeLimits,
    place: OnceLock<Place>,
    /// Set once the node's log is open.
    cluster_node: Arc<OnceLock<Arc<ClusterNode>>>,
    /// The number of databases as a node with open prefixes keeps it on disk.
    pub remembered_databases: AtomicUsize,
}

impl NodeCore {
    /// Creates a node that has loaded nothing yet. Without a place in a cluster it runs on its own.
    /// `on_authority` is as for [`GroupReplicas::new`].
    pub fn new(
        place: Option<Place>,
        observer: Arc<dyn Observer>,
        attention: Arc<Attention>,
        tuning: Tuning,
        on_authority: Arc<dyn Fn() + Send + Sync>,
    ) -> Self {
        let cluster_node = Arc::<OnceLock<Arc<ClusterNode>>>::default();
        let proxied = cluster_node.clone();
        let pass_on = move |proposals: Vec<Box<Proposal>>| match proxied.get() {
            Some(cluster_node) => cluster_node.proxy.submit(proposals),
            None => turn_away(proposals, &CommandError::Loading),
        };
        let publishing = cluster_node.clone();
        let on_authority = Arc::new(move || {
            on_authority();
            if let Some(cluster_node) = publishing.get() {
                cluster_node.note_authority();
            }
        });
        let group_replicas = Arc::new(GroupReplicas::new(
            observer,
            attention.clone(),
            tuning,
            on_authority,
            Arc::new(pass_on),
        ));
        Self {
            upgrade: Arc::new(UpgradeNotices::new(group_replicas.hooks().cluster_level)),
            group_replicas,
            attention,
            place: place.map_or_else(OnceLock::new, OnceLock::from),
            open_prefixes: Arc::default(),
            near: Arc::default(),
            remote: Arc::default(),
            policies: Arc::default(),
            limits: crate::limits::NodeLimits::default(),
            surveys: bailiwick_directory::directory::Surveys::default(),
            remembered_databases: AtomicUsize::new(0),
            cluster_node,
        }
    }

    /// The node's place in its cluster's file; `None` for one that runs without a cluster.
    #[must_use]
    pub fn place(&self) -> Option<&Place> {
        self.place.get()
    }

    /// The region of this node.
    #[must_use]
    pub fn region(&self) -> &str {
        let own = self
            .place()
            .and_then(|place| place.cluster.node(place.node));
        own.map_or(DEFAULT_REGION, |own| &own.region)
    }

    /// Gives a node that has run alone its place in a cluster.
    pub fn set_place(&self, place: Place) {
        assert!(self.place.set(place).is_ok(), "a node has one place");
    }

    /// The first of this node's groups, once its local data is loaded. It stands for the node
    /// wherever Redis's commands describe a server.
    #[must_use]
    #[inline]
    pub fn group(&self) -> Option<&Arc<Group>> {
        self.group_replicas.first()
    }

    /// The part that this node's groups share; `None` for a node that runs without a cluster.
    #[must_use]
    #[inline]
    pub fn host(&self) -> Option<&Arc<Host>> {
        self.cluster_node().map(|cluster_node| cluster_node.host())
    }

    /// The highest level that the linked nodes have, and will keep.
    #[must_use]
    pub fn lasting_level(&self) -> Level {
        let linked = self.host().map_or(Level::CURRENT, |it| it.lowest_level());
        linked.min(self.upgrade.level.get())
    }

    /// Whether the [lasting level](Self::lasting_level) has a feature.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        self.lasting_level().has(feature)
    }

    /// Whether the [lasting level](Self::lasting_level) is too low for a feature.
    ///
    /// # Errors
    /// The node is still loading, so it may not have learned the level yet.
    pub fn lacks(&self, feature: Feature) -> Result<bool, CommandError> {
        let is_loading = self.attention.has(Condition::Loading);
        match self.lasting_level().lacks(feature) {
            true if is_loading => Err(CommandError::Loading),
            lacks => Ok(lacks),
        }
    }

    /// Whether this node is on the ring of a large cluster, and a member of no group.
    #[must_use]
    pub fn is_bystander(&self) -> bool {
        self.host().is_some_and(|host| !host.links().is_mesh())
            && !self
                .group_replicas
                .all()
                .values()
                .any(|group| group.standing().takes_part())
    }

    /// The next turn of a task that looks at the groups every `interval`. A bystander has little to
    /// look at, so it always has the pace of an idle node.
    #[must_use]
    pub fn pace(&self, interval: Duration) -> NextTurn {
        match self.is_bystander() {
            true => NextTurn::After(ticks::IDLE_FACTOR * interval),
            false => NextTurn::Tick(interval),
        }
    }

    /// This node's view of the cluster; `None` for a node that runs without a cluster, and before
    /// the node's log is open.
    #[must_use]
    #[inline]
    pub fn cluster_node(&self) -> Option<&Arc<ClusterNode>> {
        self.cluster_node.get()
    }

    /// The number of databases according to the directory. Until the root group's record arrives,
    /// it is 0, unless the node has kept it for its open prefixes.
    #[must_use]
    pub fn published_databases(&self) -> usize {
        self.cluster_node().map_or(0, |cluster_node| {
            let view = cluster_node.directory.view();
            let published = view.group(ROOT_GROUP).map(|root| root.databases as usize);
            (published.filter(|it| *it > 0))
                .unwrap_or_else(|| self.remembered_databases.load(Ordering::Relaxed))
        })
    }

    /// The newest rules of prefixes that this node knows.
    #[inline]
    pub fn policies(&self) -> Guard<Arc<Policies>> {
        self.policies.load()
    }

    /// The queue for the spans of traced requests.
    #[must_use]
    pub fn tracer(&self) -> &Arc<Tracer> {
        &self.group_replicas.tracer
    }

    /// The group's name for people.
    #[must_use]
    pub fn group_name(&self, id: GroupId) -> String {
        match self.cluster_node() {
            Some(cluster_node) => cluster_node.group_name(id),
            None if id == ROOT_GROUP => self.root_name().to_owned(),
            None => format!("#{}", id.0),
        }
    }

    /// The name of the root group.
    #[must_use]
    pub fn root_name(&self) -> &str {
        let place = self.place();
        place.map_or(DEFAULT_GROUP, |place| &place.cluster.root().name)
    }

    /// Joins the communication between nodes.
    pub fn join(&self, cluster_node: Arc<ClusterNode>) {
        let host = cluster_node.host();
        let (node, incarnation) = (host.me().node.0 as u32, host.incarnation());
        self.group_replicas.set_incarnation(node, incarnation);
        self.group_replicas.regions().set_listed(host.cluster());
        let is_first = self.cluster_node.set(cluster_node).is_ok();
        assert!(is_first, "a node is part of one cluster");
    }

    /// Returns the reply of the first member of a group that answers. The request must be one that
    /// may be repeated. Blocks.
    #[must_use]
    pub fn ask_member(
        &self,
        group: GroupId,
        request: RemoteRequest,
        protocol: Protocol,
    ) -> Option<Bytes> {
        let mut nodes = self.cluster_node()?.members_to_ask(group).into_iter();
        nodes.find_map(|node| self.remote.ask(node, request.clone(), protocol).ok())
    }

    /// Submits proposals to their targets. Answered ones are put into their mailboxes; afterwards
    /// the vector is empty.
    ///
    /// Works at any point in a node's life: before any group is available the answer is `LOADING`,
    /// from here or from the proxy. So callers need not know how far the start has come.
    pub fn submit(&self, proposals: &mut Vec<Box<Proposal>>) {
        for mut proposal in proposals.extract_if(.., |it| it.request.near.is_some()) {
            let near = proposal
                .request
                .near
                .take()
                .expect("it was picked for that");
            self.near.submit(proposal, near);
        }
        while let Some(id) = proposals.first().map(|proposal| proposal.request.target) {
            let is_other = |proposal: &mut Box<Proposal>| proposal.request.target != id;
            // Nearly always all of them are for the same group.
            let is_mixed = proposals
                .iter()
                .any(|proposal| proposal.request.target != id);
            let others: Vec<_> = if is_mixed {
                proposals.extract_if(.., is_other).collect()
            } else {
                Vec::new()
            };
            let group = self.group_replicas.get(id);
            let group = group.filter(|group| group.standing().serves());
            match (id, group, self.cluster_node.get()) {
                (_, Some(group), _) => group.submit(proposals),
                (_, _, None) => turn_away(std::mem::take(proposals), &CommandError::Loading),
                (Target::Open(id), ..) => self.open_prefixes.submit(id, std::mem::take(proposals)),
                (.., Some(cluster_node)) => cluster_node.proxy.submit(proposals.drain(..)),
            }
            proposals.extend(others);
        }
    }
}
