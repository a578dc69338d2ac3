//! The life of the process: start, load, serve, end.
//!
//! The node listens before it loads, and answers `-LOADING` until it is done. It ends on SIGTERM,
//! SIGINT or SHUTDOWN: connections finish their current batch, a checkpoint is written (unless told
//! otherwise), the log is synced, and the process exits with 0. A second signal ends it at once,
//! which loses nothing that was acknowledged under `fsync always`.
//!
//! **Invariant: shutdown takes a bounded time, whatever other nodes do.** Each step either waits
//! only for this node's disk or has a timeout.

mod databases;
mod entering;
mod gate;
mod membership;
mod memory_need;
mod own_entry;
mod shards;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bailiwick_cluster::cluster_node::{ClusterNode, OwnPorts};
use bailiwick_control::joining::JoinError;
use bailiwick_control::{open, upgrade};
use bailiwick_directory::cluster_file::{Cluster, SecretError};
use bailiwick_group::attention::Condition;
use bailiwick_group::group::{
    Group, GroupConfig, GroupReplica, Host, HostConfig, ROOT_GROUP, RecoverError,
};
use bailiwick_group::service::Service;
use bailiwick_replication::consensus::Timing;
use bailiwick_replication::{DataDir, NodeId};
use bailiwick_runtime::{NodeScope, blocking, threads, wait};
use bailiwick_services::acl::{self, ClusterUsers};
use bailiwick_services::cluster_table::TableThread;
use bailiwick_services::follow::FollowError;
use bailiwick_services::follow::takeover::Takeover;
use bailiwick_settings::config::{self, Settings, Storage, tuning};
use bailiwick_settings::logging::Logging;
use bailiwick_settings::open_files;
use bailiwick_settings::open_files::Demand;
use bailiwick_settings::tls::{Tls, TlsError, peers};

use crate::daemon::Daemon;
use crate::listener::{self, ListenError, Listeners};
use crate::memory::MemoryThread;
use crate::node::events::{Event, EventKind};
use crate::node::{DiagnosticsService, Node, Shutdown, thresholds};
use crate::random::{random_bytes, random_id};
use crate::reload::CertificateWatch;
use crate::residency;
use crate::status::StatusService;
use crate::systemd::SystemdReporter;
use crate::{commands, greeting, http, signals, traces, worker};
use entering::Entrance;
use membership::Membership;

/// Number of other nodes for whose links a node without a cluster file reserves file descriptors.
const EXPECTED_LINKS: usize = 24;
/// Space above the reserve without which a log in memory would soon refuse writes.
const MEMORY_DIR_MIN_BYTES: u64 = 16 << 20;
/// Maximum wait until peers have a stopping node's last messages, such as a read replica's
/// resignation. Closing a link discards what it has not delivered.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between two checks whether the node lets clients in.
const OPEN_POLL: Duration = Duration::from_millis(5);
/// A start ends with at most this many threads, which follow after clients have been let in.
const LATE_THREADS: usize = 4;

/// Reason why the node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Data(#[from] bailiwick_replication::Error),
    /// The data directory of a node that runs alone may not be written.
    #[error("{0}; name a directory that can be written, or keep no data with --storage memory")]
    ReadOnly(bailiwick_replication::Error),
    /// With `storage memory`, a node of a cluster or with shards has no place for its log.
    #[error(
        "storage memory: {0}; name another tmpfs with --memory-dir, or enlarge it (docker run --shm-size)"
    )]
    MemoryDir(bailiwick_replication::Error),
    /// The data directory has only a part of a restore.
    #[error("the restore into {0} is not complete; run bailiwick restore again")]
    Restoring(String),
    /// The data cannot be loaded.
    #[error(transparent)]
    Recover(#[from] RecoverError),
    /// Redis's files cannot be taken over.
    #[error(transparent)]
    Follow(#[from] FollowError),
    /// An address cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The cluster's secret cannot be used.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The certificate or its key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The ACL file cannot be used.
    #[error("aclfile: {0}")]
    Users(#[from] acl::AclFileError),
    /// The node cannot take its place in its cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// A basic system resource is missing.
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
}

/// Runs a node until it is told to stop.
pub fn run(
    settings: config::Store,
    logging: Logging,
    mut daemon: Daemon,
) -> Result<(), StartError> {
    let memory = MemoryThread::start()?;
    let started = Arc::new(signals::Started::default());
    signals::obey(started.clone())?;
    let mut systemd = None;
    let running = Running::start_with(settings, logging, &mut |node| {
        started.begin(node);
        memory.watch(node);
        daemon.note_listening();
        systemd = SystemdReporter::start(node);
    })?;
    started.complete();
    if let Some(systemd) = &systemd {
        systemd.note_loaded();
    }
    let node = running.node.clone();
    running.wait();
    if let Some(systemd) = systemd {
        systemd.finish();
    }
    if node.settings.load().storage == Storage::Memory && node.saves.is_last_lost() {
        // The log has the reason. Whoever supervises the node must not take this for a clean end.
        drop(daemon);
        std::process::exit(1);
    }
    Ok(())
}

/// A running node. Several may run in one process, each in a [`NodeScope`] of its own.
pub struct Running {
    pub node: Arc<Node>,
    workers: Vec<threads::JoinHandle<()>>,
    /// File descriptors reserved for its clients and for itself.
    _open_files: open_files::Share,
}

impl StartError {
    fn of_data(error: bailiwick_replication::Error) -> Self {
        use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
        match &error {
            bailiwick_replication::Error::Io { source, .. }
                if matches!(source.kind(), PermissionDenied | ReadOnlyFilesystem) =>
            {
                Self::ReadOnly(error)
            }
            _ => Self::Data(error),
        }
    }

    /// Whether the configuration is wrong, rather than the machine or the data.
    #[must_use]
    pub fn is_configuration(&self) -> bool {
        matches!(
            self,
            Self::Secret(_) | Self::Tls(_) | Self::Users(_) | Self::Join(JoinError::Refused(_))
        )
    }
}

impl Running {
    /// Starts a node: it listens, and then loads its data directory.
    ///
    /// # Errors
    /// Something that the node needs is missing or unusable.
    pub fn start(settings: config::Store, logging: Logging) -> Result<Self, StartError> {
        Self::start_with(settings, logging, &mut |_| {})
    }

    fn start_with(
        settings: config::Store,
        logging: Logging,
        before_load: &mut dyn FnMut(&Arc<Node>),
    ) -> Result<Self, StartError> {
        let now = settings.load_full();
        let certificate_watch = CertificateWatch::new(&settings);
        let host = settings
            .cluster()
            .map(|(cluster, node)| host_config(&now, Cluster::clone(&cluster), node))
            .transpose()?;
        own_entry::await_peer_name(&now, host.as_ref())?;
        let expected = usize::from(now.joining.is_on()) * EXPECTED_LINKS;
        let others = host
            .as_ref()
            .map_or(expected, |host| host.cluster.nodes.len() - 1);
        let open_files = open_files::claim(descriptors(&now, others));
        let data = open_data(&now, host.as_ref())?.map(Arc::new);
        blocking::start_spares();
        bailiwick_backup::start_token_thread()?;
        let tls = Tls::default();
        if now.needs_certificate() {
            tls.reload(&now.tls)?;
        } else if !now.tls.cert_file.is_empty() {
            tracing::warn!(
                "tls-cert-file has no effect without tls-port; clients are served without TLS"
            );
        }
        let mut listeners = Listeners::bind(&now)?;
        if now.http.port > 0 {
            listeners.add_http(&now, &http::acceptor())?;
        }
        if now.sentinel.port > 0 {
            listeners.add_sentinel(&now, &crate::sentinel_port::acceptor())?;
        }
        let (addresses, run_id) = (listeners.addresses.clone(), random_id()?);
        let membership = match &data {
            Some(data) => Membership::at_start(&settings, host, &addresses, data)?,
            None => None,
        };
        if let Some(Err(error)) = data.as_ref().map(|it| settings.note_required_file(it)) {
            tracing::warn!(%error, "cannot note whether the next start needs a configuration file");
        }
        let node = Arc::new_cyclic(|this| {
            Node::new(this.clone(), settings, addresses, tls, run_id, logging)
        });
        if let Some(data) = &data {
            node.core.group_replicas.hooks().clock_file.load(data);
            if now.storage != Storage::Memory {
                node.events.keep_in(data.path());
            }
        }
        if let Some(data) = data.as_ref().filter(|_| membership.is_some()) {
            let users = ClusterUsers::new(node.users.clone(), node.core.clone(), data.path());
            node.cluster_users.get_or_init(|| Arc::new(users));
            node.keep_cluster_settings(data.path());
            node.keep_cluster_policies(data.path());
        }
        // The cluster's settings may have replaced some.
        let now = node.settings.load_full();
        load_users(&node, &now, data.as_deref())?;
        greeting::greet(&node, &now);
        if let Some(data) = &data {
            memory_need::check(&now, data);
        }
        certificate_watch.start(&node)?;
        traces::start(&node);
        let workers = spawn_workers(&node, listeners)?;
        let running = Self {
            node,
            workers,
            _open_files: open_files,
        };
        before_load(&running.node);
        if let Err(error) = running.load(data, membership, &now) {
            // Other nodes in this process go on, so nothing of this node may stay behind.
            running.node.order_shutdown(Shutdown::NoSave);
            running.stop();
            return Err(error);
        }
        Ok(running)
    }

    fn load(
        &self,
        data: Option<Arc<DataDir>>,
        membership: Option<Membership>,
        now: &Settings,
    ) -> Result<(), StartError> {
        let is_member = membership.is_some() || now.joining.is_on();
        let takeover = match &data {
            Some(data) if !now.has_memory_shards() => Takeover::prepare(data, now)?,
            _ => Takeover::without_log(now)?,
        };
        // Once clients are served, a lack of room must not end the node.
        let _threads = threads::reserve(LATE_THREADS)?;
        let entrance = Arc::<Entrance>::default();
        self.node.entrance.get_or_init(|| entrance.clone());
        match (membership, data) {
            (Some(mut membership), Some(data)) => {
                membership.host.gate = gate::gate_of(&self.node);
                let (config, listener) = (membership.host.clone(), membership.listener.take());
                let host = Host::open(data, config, random_bytes()?, listener)?;
                start_member(&self.node, host, &membership, now)?;
            }
            (_, data) => start_alone(&self.node, data, takeover, now)?,
        }
        if now.joining.is_on() && !now.joining.has_joined {
            entrance.follow_flags(&self.node)?;
        }
        if now.has_memory_shards() {
            // Otherwise `Node::open` could end the `-LOADING` of a master's snapshot.
            let attention = &self.node.attention;
            while attention.has(Condition::Loading) && !attention.has(Condition::Closing) {
                wait::pause(OPEN_POLL);
            }
        }
        if is_member {
            self.node.start_following()?;
        }
        let (node, weak) = (&self.node, Arc::downgrade(&self.node));
        let settings = move || weak.upgrade().map(|it| it.settings.load().backup.clone());
        node.backups
            .start(node.core.clone(), node.users.clone(), move || {
                settings().unwrap_or_default()
            });
        // CONFIG SET may have changed something during the load.
        self.node.apply_settings();
        let text = format!(
            "the node starts, with version {}",
            env!("CARGO_PKG_VERSION")
        );
        node.events.record(Event::new(EventKind::Health, text));
        Ok(())
    }

    /// Waits until the node is told to stop, and shuts it down in order.
    pub fn wait(self) {
        let storage = self.node.settings.load().storage;
        let group = self.node.core.group();
        let lacks_files = group.is_some_and(|it| it.disk_space().lacks_files());
        let events = self.node.events.clone();
        self.stop();
        events.close(Event::new(EventKind::Health, "the node stops"));
        match storage {
            _ if lacks_files => tracing::error!("stopped without some files of the data directory"),
            Storage::Disk | Storage::Tiered => {
                tracing::info!("stopped; everything that was acknowledged is on disk")
            }
            Storage::Memory => tracing::info!("stopped"),
        }
    }

    fn stop(self) {
        for worker in self.workers {
            // A worker that panicked has aborted the process.
            let _ = worker.join();
        }
        finish(&self.node);
    }
}

/// Opens the directory of the log; a node alone with `storage memory` and one shard has none.
fn open_data(now: &Settings, host: Option<&HostConfig>) -> Result<Option<DataDir>, StartError> {
    if now
        .data
        .join(bailiwick_services::backup::RESTORE_FOLDER)
        .exists()
    {
        return Err(StartError::Restoring(now.data.display().to_string()));
    }
    let membership = host.map(HostConfig::membership);
    Ok(Some(match now.storage {
        Storage::Memory if host.is_none() && !now.joining.is_on() => return Ok(None),
        Storage::Memory => {
            let needed = now.disk_reserve_bytes.saturating_add(MEMORY_DIR_MIN_BYTES);
            DataDir::in_memory(&now.memory_dir, needed, membership)
                .map_err(StartError::MemoryDir)?
        }
        Storage::Disk | Storage::Tiered if host.is_some() => {
            DataDir::open_for(&now.data, membership)?
        }
        Storage::Disk | Storage::Tiered if now.joining.has_joined => {
            DataDir::open_existing(&now.data)?
        }
        Storage::Disk | Storage::Tiered => DataDir::open(&now.data).map_err(StartError::of_data)?,
    }))
}

fn load_users(node: &Node, now: &Settings, data: Option<&DataDir>) -> Result<(), StartError> {
    let has_file = !now.aclfile.is_empty() || !now.directives.users.is_empty();
    if !now.aclfile.is_empty() {
        node.read_acl_file(Path::new(&now.aclfile))?;
    } else if has_file {
        node.take_users(&now.directives.users);
    }
    if !now.requirepass.is_empty() && node.users.default_user().needs_no_password() {
        tracing::warn!(
            "requirepass has no effect: the aclfile or a user line accepts the default user \
             without a password; change it there"
        );
    }
    if let Some((cluster_users, data)) = node.cluster_users.get().zip(data) {
        cluster_users.restore(has_file, data.is_copied()?);
    }
    Ok(())
}

fn start_alone(
    node: &Arc<Node>,
    data: Option<Arc<DataDir>>,
    takeover: Option<Takeover>,
    now: &Settings,
) -> Result<(), StartError> {
    let replicas = &node.core.group_replicas;
    let (tuning, hooks) = (tuning(now), replicas.hooks());
    let group = match data {
        Some(data) => {
            let (reserve, progress) = (now.disk_reserve_bytes, &replicas.loading);
            Group::recover(data, now.databases, reserve, tuning, hooks, progress)?
        }
        None => Group::in_memory(now.databases, tuning, hooks)?,
    };
    let open = opener(node, 2);
    node.core.group_replicas.add(group, open.clone());
    node.load_own_policies();
    upgrade::watch_alone(&node.core);
    databases::raise_alone(node);
    if let Some(takeover) = takeover {
        // Values get the encodings that the settings ask for.
        thresholds::propose_given(node);
        takeover.run(&(node.clone() as _))?;
    }
    // A node that is about to enter a cluster lets clients in as a member.
    if !now.joining.is_on() {
        node.start_following()?;
        open();
    }
    Ok(())
}

/// Starts everything that a node has in a cluster. One that has run alone has its group already.
fn start_member(
    node: &Arc<Node>,
    host: Arc<Host>,
    membership: &Membership,
    now: &Settings,
) -> Result<(), StartError> {
    let core = &node.core;
    residency::region::settle(node, host.data()).map_err(JoinError::Refused)?;
    if host.cluster().nodes.len() > 1 {
        node.pubsub.expect_cluster();
    }
    let is_loaded = core.group().is_some();
    let is_founder = !is_loaded && host.cluster().root().nodes.contains(&host.me().node);
    // Clients are let in once the node has loaded and knows its users, settings and policies and,
    // on a founder, the root group can serve.
    let open = opener(node, 2 + usize::from(is_founder));
    let keepers = node.cluster_users.get().zip(node.cluster_settings.get());
    let (users, settings) = keepers.expect("the node has a cluster");
    let policies = node.cluster_policies.get().expect("the node has a cluster");
    let mut tables = TableThread::new(core.clone());
    let cluster_node = ClusterNode::new(
        &host,
        core.upgrade.clone(),
        vec![
            (Service::PubSub, node.pubsub.clone()),
            (Service::Roster, membership.start_roster(node, &host)),
            // Users first: a copy of the settings must not count as proof that there are none.
            tables.add(users.clone(), &host),
            tables.add(settings.clone(), &host),
            tables.add(policies.clone(), &host),
            (Service::Status, Arc::new(StatusService::of(node))),
            (Service::Remote, commands::remote::attach(node, &host)),
            (
                Service::Diagnostics,
                Arc::new(DiagnosticsService(Arc::downgrade(node))),
            ),
            (Service::Near, core.near.clone()),
            (Service::Turns, node.shared_turns.attach(&host)),
            (Service::Open, node.core.open_prefixes.clone()),
            (Service::OpenReport, node.core.open_prefixes.clone()),
        ],
    );
    node.pubsub.join_ring(&cluster_node.overlay);
    core.join(cluster_node.clone());
    if !is_loaded {
        let open = is_founder.then(|| open.clone());
        load_groups(node, &host, now, || {
            open.into_iter().for_each(|open| open())
        })?;
    }
    node.core
        .group_replicas
        .keep(vec![listen_to_nodes(node, &host)]);
    let settings = node.settings.load_full();
    let sentinel = settings
        .joining
        .advertised_sentinel_port()
        .unwrap_or(settings.sentinel.port);
    let ports = core
        .place()
        .map_or_else(OwnPorts::default, |place| OwnPorts {
            cluster: place.cluster_address.clone(),
            tls: place.tls.clone(),
            sentinel: (settings.sentinel.port > 0).then_some(sentinel),
        });
    let open_prefixes = open::start(core, &cluster_node)?;
    let mut threads = cluster_node.start(&core.group_replicas, ports);
    threads.push(open_prefixes);
    threads.extend(core.near.start(&cluster_node, &core.group_replicas));
    threads.extend([
        bailiwick_control::reporter::start(core),
        node.handoffs.start(core),
    ]);
    threads.push(node.planner.start(core, now.replace_after_s));
    let on_ready = open.clone();
    threads.push(threads::spawn_early("cluster-tables", || {
        tables.run(on_ready)
    }));
    node.core.group_replicas.keep(threads);
    if membership.is_for_shards() {
        shards::arrange(node)?;
    }
    open();
    Ok(())
}

/// Starts the node's group replicas: one for each group of which it has data, and always one for
/// the root group, either to found it or in case the node becomes a member.
fn load_groups(
    node: &Node,
    host: &Arc<Host>,
    now: &Settings,
    on_root_ready: impl FnOnce() + Send + 'static,
) -> Result<(), StartError> {
    let replicas = &node.core.group_replicas;
    let load = |config| {
        Group::join(
            host,
            config,
            tuning(now),
            replicas.hooks(),
            &replicas.loading,
        )
    };
    let mut groups = host.groups_to_load();
    groups.retain(|group| *group != ROOT_GROUP);
    replicas.add(load(GroupConfig::of_root(host))?, on_root_ready);
    for group in groups {
        replicas.add(load(GroupConfig::known(host, group))?, || {});
    }
    Ok(())
}

/// Subscribes the node to messages published on other nodes, and sends them its own.
fn listen_to_nodes(node: &Arc<Node>, host: &Arc<Host>) -> threads::JoinHandle<()> {
    let mut others = Vec::from_iter(host.cluster().nodes.iter().map(|it| it.id));
    others.retain(|it| *it != host.me().node);
    node.pubsub.connect(host.links().clone(), others);
    node.notifications.connect(&node.core, host);
    let (pubsub, notifications) = (node.pubsub.clone(), node.notifications.clone());
    threads::spawn_early("pubsub", move || pubsub.run(&*notifications))
}

/// Returns a callback that lets clients in once it has been called `parts` times, by each part of
/// the node when it is ready.
fn opener(node: &Arc<Node>, parts: usize) -> impl Fn() + Clone + Send + 'static {
    let (node, missing) = (node.clone(), Arc::new(AtomicUsize::new(parts)));
    move || {
        if missing.fetch_sub(1, Ordering::AcqRel) > 1 {
            return;
        }
        greeting::recommend_view(&node);
        thresholds::propose_given(&node);
        databases::apply_then(&node, |node| {
            let groups = Vec::from_iter(node.core.group_replicas.all().values().cloned());
            let states = groups.iter().filter_map(|group| group.glance());
            let keys: usize = states.map(|state| state.keyspace.len()).sum();
            node.open();
            tracing::info!(keys, "ready for commands");
        });
    }
}

/// Returns what the number of open files depends on.
fn descriptors(settings: &Settings, other_nodes: usize) -> Demand {
    Demand {
        max_clients: settings.max_clients,
        checkpoint_log_bytes: settings.checkpoint_log_bytes(),
        threads: settings.worker_threads(),
        listeners: settings.bind.len()
            * (1 + usize::from(settings.http.port > 0) + usize::from(settings.sentinel.port > 0))
            + settings.cluster_bind.len()
            + 2,
        other_nodes,
    }
}

fn host_config(
    settings: &Settings,
    cluster: Cluster,
    node: NodeId,
) -> Result<HostConfig, StartError> {
    /// Ticks between two checks that the leader is there.
    const ELECTION_TICKS: u64 = 5;
    let timing = Timing {
        tick_ns: settings.election_period.ms * 1_000_000 / ELECTION_TICKS,
        election_ticks: ELECTION_TICKS,
        lease_ns: settings.lease_duration.ms * 1_000_000,
        drift_permille: u64::from(settings.clock_drift_per_mille),
        is_period_fixed: settings.election_period.is_given,
        is_lease_fixed: settings.lease_duration.is_given,
        ..Timing::default()
    };
    peers::check_encryption(settings, &cluster, cluster.peer_tls.is_some())?;
    let secret = peers::secret(&cluster)?.map(Into::into);
    let certificates = peers::certificates(&cluster, node)?;
    // The node starts all the same: the clock may be about to be set, and SIGHUP mends the rest.
    if let Some(Err(reason)) = certificates.as_ref().map(|it| it.check_own(node)) {
        tracing::warn!(reason, "other nodes will refuse this node");
    }
    Ok(HostConfig {
        cluster,
        has_file: true,
        later_root_members: Vec::new(),
        node,
        timing,
        request_timeout: Duration::from_millis(settings.request_timeout_ms),
        databases: settings.databases,
        reserve_bytes: settings.disk_reserve_bytes,
        secret,
        encryption: settings.peer_encryption,
        // It is set when there is a node with users, before the peer port is served.
        gate: bailiwick_replication::link::Gate::default(),
        ring: settings.ring,
        certificates,
    })
}

fn spawn_workers(
    node: &Arc<Node>,
    listeners: Listeners,
) -> Result<Vec<threads::JoinHandle<()>>, io::Error> {
    let spawn = |(index, sockets)| {
        let node = node.clone();
        threads::spawn(format!("worker-{index}"), move || {
            worker::run(node, index == 0, |worker| listener::start(worker, sockets));
        })
    };
    listeners
        .by_thread
        .into_iter()
        .enumerate()
        .map(spawn)
        .collect()
}

fn finish(node: &Arc<Node>) {
    let settings = node.settings.load_full();
    let socket = &settings.unixsocket;
    if !socket.is_empty() {
        // A socket that stays is removed at the next start, unless it is another process's by then.
        let _ = listener::remove_socket(Path::new(socket));
    }
    match node.backups.report() {
        Some(_) => worker::keep_up_during(node, || node.backups.close()),
        None => node.backups.close(),
    }
    let saves = || *node.shutdown_orders().borrow() == Shutdown::Save;
    if saves() && settings.has_memory_shards() {
        // The snapshot may have to wait for the end of a move or a transaction.
        node.saves.write_last(&node.core, &settings);
    }
    // From here on, background work does not wait for nodes that may be unreachable.
    node.attention.set(Condition::Ended, true);
    NodeScope::current().shut_down();
    node.following.close();
    node.handoffs.close();
    node.planner.close();
    node.core.near.resign();
    let group_replicas = node.core.group_replicas.all();
    let of_cluster: Vec<&GroupReplica> = group_replicas
        .values()
        .filter_map(|group| group.group_replica())
        .collect();
    GroupReplica::hand_over_all(&of_cluster);
    if saves() && !settings.has_memory_shards() {
        let begin = |group: &Arc<Group>| (group.clone(), group.checkpoints().request().0);
        // No start would read a checkpoint in memory.
        let is_on_disk = settings.storage != Storage::Memory;
        let lasting = group_replicas.values().filter(|_| is_on_disk);
        let begun: Vec<_> = lasting.map(begin).collect();
        node.saves.write_last(&node.core, &settings);
        for (group, ticket) in begun {
            // A failure has been logged; the log has everything regardless.
            let _ = group.checkpoints().wait(ticket);
        }
    }
    drop(group_replicas);
    node.pubsub.drain(&*node.notifications);
    // Other nodes send requests for as long as their links are up, so the services close afterwards.
    if node
        .core
        .host()
        .is_some_and(|host| !host.links().flush(FLUSH_TIMEOUT))
    {
        tracing::info!("closing the links before all peers have confirmed the last messages");
    }
    if let Some(cluster_node) = node.core.cluster_node() {
        node.pubsub.close();
        node.core.near.close();
        cluster_node.close();
    }
    node.core.tracer().set_on(false);
    node.core.group_replicas.close();
    if let Some(host) = node.core.host() {
        host.close();
    }
}
