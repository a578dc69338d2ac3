//! The node: the state that all connections share.
//!
//! It owns the settings, the group (once it is loaded), the list of clients, statistics, slow log
//! and latency events, and the order to shut down. It does not own sockets (`worker`), commands
//! (`commands`) or data (`group`).

pub(crate) mod all_nodes;
pub(crate) mod audit;
mod certificates;
mod cluster_policies;
mod cluster_settings;
mod diagnostics;
mod entrance;
mod error_counts;
pub(crate) mod events;
mod following;
pub(crate) mod key_counts;
pub mod key_sizes;
pub(crate) mod limit_figures;
pub(crate) mod monitor;
mod new_masters;
mod pause;
pub mod prefix_stats;
pub mod rates;
pub(crate) mod readiness;
pub mod redact;
mod shard_channels;
pub(crate) mod shared_turns;
mod slow_rehearsals;
pub mod stats;
pub(crate) mod status_reports;
pub mod thresholds;
pub(crate) mod tier_report;
pub mod topology;
pub mod transaction_stats;
pub(crate) mod trends;
mod users;
pub mod wait_lines;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::node_core::Place;
use bailiwick_cluster::routing::function_hold::HoldTurns;
use bailiwick_control::handoff::Handoffs;
use bailiwick_control::joining::RosterService;
use bailiwick_control::planner::PlannerService;
use bailiwick_directory::cluster_file::{Address, Cluster, Port, TlsAddresses};
use bailiwick_frame::Args;
use bailiwick_group::attention::{Attention, Condition};
use bailiwick_group::group::profiler::Profiler;
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_state_machine::commands::{CommandRef, Flag, ScriptCalls, ShownCall};
use bailiwick_transaction::{Lanes, Optimization, Optimizations, ScriptHints};
use parking_lot::Mutex;
use tokio::sync::watch;

pub use cluster_policies::ClusterPolicies;
pub(crate) use cluster_policies::RULES_NEED_UPGRADE;
pub use cluster_settings::ClusterSettings;
pub(crate) use cluster_settings::EVENT_CLASSES;
pub use diagnostics::DiagnosticsService;
pub use entrance::ClusterEntrance;
pub use monitor::Monitors;
pub use pause::{Pause, PauseMode};

use crate::clients::{Client, Clients, bump};
use crate::hotkeys::Hotkeys;
use crate::latency::Latency;
use crate::notifications::Notifications;
use crate::pubsub::PubSub;
use crate::replicas::Replicas;
use crate::slowlog::{SlowClient, Slowlog, across_groups};
use bailiwick_cluster::residency::excluding;
use bailiwick_frame::RequestBuf;
use bailiwick_services::acl::{ClusterUsers, Users};
use bailiwick_services::backup::{Backups, Saves};
use bailiwick_services::follow::Following;
use bailiwick_settings::clock::{now_ms, now_us};
use bailiwick_settings::config;
use bailiwick_settings::logging::Logging;
use bailiwick_settings::system;
use bailiwick_settings::tls::{Tls, TlsError, peers};
use bailiwick_state_machine::removals::RecentDeletions;
use key_sizes::KeySizes;
use rates::Rates;
use stats::WorkerStats;
use status_reports::StatusReports;
use topology::SlotCache;

/// The optimizations of transactions that this process uses, if a test has switched some off.
pub static OPTIMIZATIONS: OnceLock<Optimizations> = OnceLock::new();

/// Whether this process uses an optimization of transactions.
pub(crate) fn uses(optimization: Optimization) -> bool {
    OPTIMIZATIONS.get().is_none_or(|it| it.has(optimization))
}

/// Duration in microseconds above which a command is not fast, on a machine that can keep up.
const FAST_US: i64 = 1000;

/// Way in which a node shall shut down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shutdown {
    /// Not at all, so far.
    No,
    /// Finish what was accepted, then write a checkpoint.
    Save,
    /// Finish what was accepted, without a checkpoint; the log has everything.
    NoSave,
}

/// Addresses that a node listens on.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    /// For clients.
    pub clients: Vec<SocketAddr>,
    /// For Redis Cluster clients.
    pub cluster_clients: Vec<SocketAddr>,
    /// For clients that use TLS.
    pub tls_clients: Vec<SocketAddr>,
    /// For Redis Cluster clients that use TLS.
    pub cluster_tls_clients: Vec<SocketAddr>,
    /// For HTTP.
    pub http: Vec<SocketAddr>,
}

/// The state that the connections of a node share.
pub struct Node {
    /// The settings in force.
    pub settings: config::Store,
    /// Forty hexadecimal digits, different in each run.
    pub run_id: String,
    /// Time when the node was created.
    pub started: Instant,
    /// The node's groups, and its part in a cluster.
    pub core: Arc<NodeCore>,
    /// Prefixes that are changing hands.
    pub handoffs: Arc<Handoffs>,
    /// Places members and leaders, while this node leads the root group.
    pub planner: Arc<PlannerService>,
    /// Rare conditions, shared with `core`.
    pub attention: Arc<Attention>,
    pub clients: Arc<Clients>,
    /// Clients that monitor.
    pub monitors: Monitors,
    /// Channels and their subscribers.
    pub pubsub: Arc<PubSub>,
    /// Recipients of news about keys.
    pub notifications: Arc<Notifications>,
    /// `CLIENT PAUSE`.
    pub pause: Pause,
    /// Where transactions across groups wait for each other.
    pub(crate) lanes: Lanes,
    /// The groups that have kept a lane waiting, and have not answered since.
    pub(crate) silent_groups: parking_lot::RwLock<BTreeSet<GroupId>>,
    /// The order of transactions among the nodes of this region.
    pub(crate) shared_turns: Arc<shared_turns::SharedTurns>,
    pub script_hints: ScriptHints,
    /// The threads for rehearsals that must not run on a connection's.
    pub(crate) slow_rehearsals: slow_rehearsals::SlowRehearsals,
    /// The requests that wait for keys of several groups.
    pub wait_lines: Arc<wait_lines::WaitLines>,
    /// Following Redis servers.
    pub following: Following,
    /// The last count of keys by size.
    pub key_sizes: KeySizes,
    /// The keys that only other nodes can count.
    pub(crate) remote_key_counts: Mutex<key_counts::RemoteCounts>,
    /// The deletions of libraries for which a cluster client has had its `OK` from this node.
    pub(crate) confirmed_deletions: Mutex<RecentDeletions>,
    pub(crate) function_hold_turns: HoldTurns,
    /// Slow commands.
    pub slowlog: Mutex<Slowlog>,
    /// What the nodes have said of themselves lately.
    pub(crate) status_reports: StatusReports,
    /// What has happened on this node.
    pub(crate) events: Arc<events::EventRecord>,
    /// The figures of the last hour.
    pub(crate) trends: Mutex<trends::Trends>,
    /// True while the node checks whether it may stop, and after that if it does.
    pub(crate) intends_to_stop: AtomicBool,
    /// Latency events.
    pub latency: Mutex<Latency>,
    /// Number of error replies, by their code.
    pub errors: Mutex<BTreeMap<String, u64>>,
    /// Requested RDB files.
    pub saves: Arc<Saves>,
    pub(crate) backups: Arc<Backups>,
    /// Redis servers and tools that follow this node.
    pub replicas: Replicas,
    /// Highest observed memory use.
    pub peak_memory_bytes: AtomicU64,
    /// Time when it was observed, in milliseconds since 1970.
    pub peak_memory_ms: AtomicI64,
    /// Resident memory of the process before there was any data.
    pub startup_bytes: u64,
    /// Recent activity per second.
    pub rates: Mutex<Rates>,
    /// Replication id that INFO shows; as long and random as `run_id`.
    pub replication_id: Mutex<String>,
    /// Says which commands are timed by themselves. Runs of other, fast ones are timed together.
    pub profiler: Arc<Profiler>,
    /// Time and traffic by key.
    pub hotkeys: Hotkeys,
    /// The process's log.
    pub logging: Logging,
    /// True if expired keys are removed in the background; `DEBUG SET-ACTIVE-EXPIRE`.
    pub active_expire: AtomicBool,
    /// Number of the server whose digests DEBUG computes (`DEBUG DIGEST-LIKE`).
    pub digest_like: std::sync::atomic::AtomicUsize,
    /// True if scripts of this node's clients may call DEBUG; `DEBUG SET-DISABLE-DENY-SCRIPTS`.
    pub debug_in_scripts: AtomicBool,
    /// In a demo: the name of its clients that measure round trips, which would fill the slow log.
    pub(crate) probe_name: OnceLock<&'static str>,
    addresses: Addresses,
    workers: Mutex<Vec<Arc<WorkerStats>>>,
    /// Counters of commands that scripts call, kept like those of another thread; writers hold the
    /// lock.
    script_stats: Mutex<Arc<WorkerStats>>,
    /// Users and their rights.
    pub users: Arc<Users>,
    /// Keeps `users` the same on all nodes; unset without a cluster.
    pub cluster_users: OnceLock<Arc<ClusterUsers>>,
    /// Keeps the settings of the cluster; unset without one.
    pub cluster_settings: OnceLock<Arc<ClusterSettings>>,
    /// The same for the rules of prefixes.
    pub cluster_policies: OnceLock<Arc<ClusterPolicies>>,
    /// Keeps the list of nodes; unset without a cluster.
    pub roster: OnceLock<Arc<RosterService>>,
    /// Takes the node into a cluster.
    pub entrance: OnceLock<Arc<dyn ClusterEntrance>>,
    /// Certificate and rules for clients that use TLS.
    pub tls: Tls,
    /// The cluster file as it was when its `[peer-tls]` took effect; `None` without a file. Locked
    /// while the certificates of the links are replaced.
    pub(crate) peer_tls_source: Mutex<Option<Cluster>>,
    /// The files that could not be used when they were last read, such as "TLS certificate".
    pub(crate) rejected_by_reload: Mutex<BTreeSet<&'static str>>,
    slot_cache: SlotCache,
    shutdown: watch::Sender<Shutdown>,
}

impl Addresses {
    /// Returns the port that clients of this kind are told, if the node listens for them.
    pub(crate) fn advertised_port(&self, kind: Port, settings: &config::Settings) -> Option<u16> {
        let listening = self.of(kind).first()?.port();
        Some(settings.joining.advertised_port(kind).unwrap_or(listening))
    }

    /// Returns the addresses for clients of this kind; empty if there are none.
    #[must_use]
    pub fn of(&self, port: Port) -> &[SocketAddr] {
        match port {
            Port::Plain => &self.clients,
            Port::Cluster => &self.cluster_clients,
            Port::Tls => &self.tls_clients,
            Port::ClusterTls => &self.cluster_tls_clients,
        }
    }

    fn place(&self, cluster: &Cluster, node: NodeId, settings: &config::Settings) -> Place {
        let advertised =
            |address: Option<Address>, kind| match settings.joining.advertised_port(kind) {
                Some(port) => address.map(|it| it.with_port(port)),
                None => address,
            };
        let tls = self.of_tls_clients(cluster, node);
        Place {
            cluster: cluster.clone(),
            node,
            cluster_address: advertised(self.of_cluster_clients(cluster, node), Port::Cluster),
            tls: TlsAddresses {
                client: advertised(tls.client, Port::Tls),
                cluster: advertised(tls.cluster, Port::ClusterTls),
            },
        }
    }

    /// Returns this node's address for Redis Cluster clients: the one in the cluster's file, or the
    /// node's client address with the port that it listens on for them.
    fn of_cluster_clients(&self, cluster: &Cluster, me: NodeId) -> Option<Address> {
        let listening = self.cluster_clients.first()?;
        let own = cluster.node(me)?;
        let told = own.cluster.clone();
        Some(told.unwrap_or_else(|| own.client.with_port(listening.port())))
    }

    /// Returns this node's addresses for clients that use TLS. They have the same host as the
    /// others in the cluster's file. Where a port takes the place of one in the file, others reach
    /// it at the address that the file gives for that.
    fn of_tls_clients(&self, cluster: &Cluster, me: NodeId) -> TlsAddresses {
        let Some(own) = cluster.node(me) else {
            return TlsAddresses::default();
        };
        let told = |listening: &[SocketAddr], in_place_of: Option<(&Address, &Address)>| {
            let port = listening.first()?.port();
            let same = in_place_of.filter(|(listener, _)| listener.port() == port);
            Some(same.map_or_else(|| own.client.with_port(port), |(_, told)| told.clone()))
        };
        let clusters = own.cluster_listener().zip(own.cluster.as_ref());
        TlsAddresses {
            client: told(
                &self.tls_clients,
                Some((own.client_listener(), &own.client)),
            ),
            cluster: told(&self.cluster_tls_clients, clusters),
        }
    }
}

impl Node {
    /// Creates a node that is still loading. `this` is where it will be.
    #[must_use]
    pub fn new(
        this: Weak<Self>,
        settings: config::Store,
        addresses: Addresses,
        tls: Tls,
        run_id: String,
        logging: Logging,
    ) -> Self {
        let attention = Arc::<Attention>::default();
        attention.set(Condition::Loading, true);
        let (clients, publisher, lister) = (Arc::<Clients>::default(), this.clone(), this.clone());
        let pubsub = Arc::new(PubSub::new(Box::new(move |channel| {
            let node = publisher.upgrade();
            node.is_some_and(|node| node.is_foreign_channel(channel))
        })));
        let (profiler, profiled) = (Arc::<Profiler>::default(), this.clone());
        profiler.attach(Box::new(move |batch, timed| {
            if let Some(node) = profiled.upgrade() {
                node.note_for_others(batch, timed);
            }
        }));
        if settings.cluster().is_some_and(|(it, _)| it.nodes.len() > 1)
            || settings.load().joining.is_on()
        {
            pubsub.expect_cluster();
        }
        let notifications = Arc::new(Notifications::new(
            pubsub.clone(),
            clients.clone(),
            attention.clone(),
            profiler.clone(),
            Box::new(move |group| lister.upgrade()?.lister_of_slotless(group)),
            Box::new(move |calls| {
                if let Some(node) = this.upgrade() {
                    node.note_calls(calls);
                }
            }),
        ));
        let script_stats = Arc::<WorkerStats>::default();
        let place = settings
            .cluster()
            .map(|(cluster, node)| addresses.place(&cluster, node, &settings.load()));
        let handoffs = Arc::<Handoffs>::default();
        let called = handoffs.clone();
        let core = Arc::new(NodeCore::new(
            place,
            notifications.clone(),
            attention.clone(),
            config::tuning(&settings.load()),
            Arc::new(move || called.call()),
        ));
        let affected = clients.clone();
        let users = Arc::new(Users::new(Box::new(move |revoked| {
            users::revoke(&affected, revoked)
        })));
        let node = Self {
            key_sizes: KeySizes::default(),
            remote_key_counts: Mutex::default(),
            confirmed_deletions: Mutex::default(),
            function_hold_turns: HoldTurns::default(),
            slowlog: Mutex::default(),
            settings,
            rates: Mutex::default(),
            replication_id: Mutex::new(run_id.clone()),
            run_id,
            logging,
            started: Instant::now(),
            core,
            handoffs,
            planner: Arc::default(),
            attention,
            clients,
            monitors: Monitors::default(),
            notifications,
            pubsub,
            pause: Pause::default(),
            silent_groups: parking_lot::RwLock::default(),
            shared_turns: Arc::default(),
            script_hints: ScriptHints::default(),
            slow_rehearsals: slow_rehearsals::SlowRehearsals::new(),
            lanes: Lanes::default(),
            wait_lines: Arc::default(),
            following: Following::default(),
            status_reports: StatusReports::default(),
            events: Arc::default(),
            trends: Mutex::default(),
            intends_to_stop: AtomicBool::new(false),
            latency: Mutex::default(),
            errors: Mutex::default(),
            saves: Arc::default(),
            backups: Arc::default(),
            replicas: Replicas::default(),
            peak_memory_bytes: AtomicU64::new(0),
            peak_memory_ms: AtomicI64::new(now_ms()),
            startup_bytes: system::resident_bytes(),
            active_expire: AtomicBool::new(true),
            digest_like: 0.into(),
            debug_in_scripts: AtomicBool::new(false),
            probe_name: OnceLock::new(),
            hotkeys: Hotkeys::new(profiler.clone(), || system::cpu_time().millis()),
            profiler,
            addresses,
            workers: Mutex::new(vec![script_stats.clone()]),
            script_stats: Mutex::new(script_stats),
            users,
            cluster_users: OnceLock::new(),
            cluster_settings: OnceLock::new(),
            cluster_policies: OnceLock::new(),
            roster: OnceLock::new(),
            entrance: OnceLock::new(),
            tls,
            peer_tls_source: Mutex::default(),
            rejected_by_reload: Mutex::default(),
            slot_cache: SlotCache::default(),
            shutdown: watch::Sender::new(Shutdown::No),
        };
        node.apply_settings();
        node
    }

    /// Applies a change to everything that keeps a copy of a setting. All other code reads the
    /// settings when needed.
    pub fn apply_settings(&self) {
        self.backups.wake();
        loop {
            // A concurrent change must not be undone by an older one that is applied after it.
            let version = self.settings.version();
            let settings = self.settings.load();
            let slow_us = settings.slowlog_log_slower_than_us;
            self.profiler
                .watches_fast
                .store((0..FAST_US).contains(&slow_us), Ordering::Relaxed);
            self.logging.set_level(settings.log_level);
            self.notifications.configure(&settings);
            (self.core.upgrade).set_finish_after(settings.upgrade_finish_after_s);
            (self.clients.memory).set_limits(settings.client_memory_limits());
            if let Some(feed) = self.replicas.feed() {
                feed.configure(&settings);
            }
            self.planner.set_replace_after(settings.replace_after_s);
            self.users.set_requirepass(&settings.requirepass);
            let mut denied = self.users.log.lock();
            denied.set_max_entries(settings.acllog_max_len);
            drop(denied);
            self.core
                .group_replicas
                .set_tuning(config::tuning(&settings));
            if let Some(host) = self.core.host() {
                host.links().set_encryption(settings.peer_encryption);
            }
            if self.settings.version() == version {
                return;
            }
        }
    }

    /// Checks new settings against the cluster's secret and the certificates of its links.
    ///
    /// # Errors
    /// They turn off the encryption that these need.
    pub fn check_peer_encryption(&self, settings: &config::Settings) -> Result<(), TlsError> {
        let Some((cluster, _)) = self.settings.cluster() else {
            return Ok(());
        };
        let has_certificates = match self.core.host() {
            Some(host) => host.links().has_certificates(),
            None => cluster.peer_tls.is_some(),
        };
        peers::check_encryption(settings, &cluster, has_certificates)
    }

    /// Lets commands in: the group can serve clients.
    pub fn open(&self) {
        self.attention.set(Condition::Loading, false);
    }

    /// Returns the addresses that the node listens on for clients of this kind; empty if there are
    /// none.
    #[must_use]
    pub fn addresses(&self, port: Port) -> &[SocketAddr] {
        self.addresses.of(port)
    }

    /// Returns the addresses of the HTTP port; empty if there is none.
    #[must_use]
    pub fn http_addresses(&self) -> &[SocketAddr] {
        &self.addresses.http
    }

    /// Registers a runtime thread's counters.
    pub fn add_worker(&self, stats: Arc<WorkerStats>) {
        self.workers.lock().push(stats);
    }

    /// Returns the counters of all runtime threads.
    #[must_use]
    pub fn workers(&self) -> Vec<Arc<WorkerStats>> {
        self.workers.lock().clone()
    }

    /// Records the commands that scripts called, and shows them to monitors.
    pub fn note_calls(&self, called: &ScriptCalls) {
        let stats = self.script_stats.lock();
        for (&command, runs) in &called.commands {
            stats.ran(command, runs.calls, runs.nanos);
            if runs.calls > runs.failed {
                self.audit_script(command);
            }
            bump(&stats.commands[command].failed, runs.failed);
            bump(&stats.commands[command].rejected, runs.rejected);
        }
        drop(stats);
        for (code, &count) in &called.errors {
            self.note_errors(code, count);
        }
        if !called.shown.is_empty() {
            let limits = self.settings.load().client_output_buffer_limit;
            for ShownCall {
                database, words, ..
            } in &called.shown
            {
                let words = words.iter().map(|word| &**word);
                self.monitors
                    .push_queue(now_us(), *database, ("lua", words), &limits);
            }
        }
    }

    /// Counts an error reply by its first word.
    pub fn note_error(&self, text: &str) {
        let code = text.split(' ').next().unwrap_or(text);
        self.note_errors(code, 1);
    }

    fn note_errors(&self, code: &str, by: u64) {
        if by == 0 {
            return;
        }
        error_counts::add(&mut self.errors.lock(), code, by);
    }

    /// Records a command in the slow log if it is slow enough. `across` has the groups of its
    /// transaction, if it was one across groups.
    pub fn note_slow(
        &self,
        (command, args): (CommandRef, Args<'_>),
        micros: u64,
        client: Option<&Client>,
        across: &[GroupId],
    ) {
        self.record_slow(command, args, micros, || {
            client.map_or_else(Default::default, |client| SlowClient {
                address: client.address.clone(),
                name: across_groups(&client.own_name(), &self.group_names(across)),
                via: None,
            })
        });
    }

    /// Names a rule `WITHIN` that keeps one of these words off this node, if it is a key.
    pub(crate) fn rule_against<'w>(
        &self,
        mut words: impl Iterator<Item = &'w [u8]>,
    ) -> Option<String> {
        let policies = self.core.policies();
        let rule = |word| Some(excluding(&self.core, &policies, word)?.to_string());
        (!policies.is_empty()).then(|| words.find_map(rule))?
    }

    /// Returns the id of the new entry, if there is one.
    fn record_slow(
        &self,
        command: CommandRef,
        args: Args<'_>,
        micros: u64,
        client: impl FnOnce() -> SlowClient,
    ) -> Option<u64> {
        let settings = self.settings.load();
        let slow_us = u64::try_from(settings.slowlog_log_slower_than_us).ok()?;
        if micros < slow_us || command.has(Flag::SkipSlowlog) {
            return None;
        }
        let (client, max_len, mut id) = (client(), settings.slowlog_max_len, None);
        if (self.probe_name.get()).is_some_and(|it| client.name.starts_with(it)) {
            return None;
        }
        let withheld = self
            .rule_against(args.iter().skip(1))
            .map(|rule| RequestBuf::of([args.arg(0), format!("(withheld by {rule})").as_bytes()]));
        let args = withheld.as_ref().map_or(args, |it| it.get(0));
        redact::with_shown(&command, args, |args| {
            let mut slowlog = self.slowlog.lock();
            id = slowlog.record(args, micros, now_us(), client, max_len);
        });
        id
    }

    /// Records the duration of a command: in the slow log and as a latency event, if it exceeds
    /// their thresholds.
    pub fn note_duration(
        &self,
        command: CommandRef,
        args: Args<'_>,
        nanos: u64,
        client: Option<&Client>,
    ) {
        self.note_slow((command, args), nanos / 1000, client, &[]);
        self.note_run_time(command, nanos);
    }

    /// Records the duration of a command as a latency event, if it reaches the threshold.
    pub fn note_run_time(&self, command: CommandRef, nanos: u64) {
        let is_fast = command.has(Flag::Fast);
        self.note_wait(if is_fast { "fast-command" } else { "command" }, nanos);
    }

    /// Records that a client waited this long for this reason, if that reaches the threshold.
    pub fn note_wait(&self, event: &'static str, nanos: u64) {
        let threshold_ms = self.settings.load().latency_monitor_threshold_ms;
        let millis = nanos / 1_000_000;
        if threshold_ms > 0 && millis >= threshold_ms {
            self.latency.lock().record(event, now_ms() / 1000, millis);
        }
    }

    /// Takes a sample of the counters, for the rates.
    pub fn sample_rates(&self) {
        let mut sample = rates::Sample {
            at: Instant::now(),
            requests: 0,
            reads: 0,
            cpu_us: 0,
            received_bytes: 0,
            sent_bytes: 0,
        };
        for worker in &*self.workers.lock() {
            sample.requests += worker.processed.load(Ordering::Relaxed);
            sample.reads += worker.reads.load(Ordering::Relaxed);
            sample.received_bytes += worker.received_bytes.load(Ordering::Relaxed);
            sample.sent_bytes += worker.sent_bytes.load(Ordering::Relaxed);
        }
        // The kernel adds up all threads of the process for this, and a large demo has thousands.
        if !self.core.is_bystander() || self.rates.lock().has_grown(sample.requests) {
            sample.cpu_us = system::cpu_time().total_us();
        }
        self.rates.lock().push(sample);
        // Updates the peak, so that it does not depend on when somebody asks.
        let _ = self.used_memory_bytes();
    }

    /// Does the work that is due about once a second, and never waits.
    pub(crate) fn review(self: &Arc<Self>, health: &mut events::HealthWatch) {
        self.events.tend();
        health.look(self);
        self.trends.lock().sample(self);
        self.monitors.end_idle_taps(&self.attention);
        key_counts::refresh(self);
    }

    /// Orders the node to shut down. Only the first order counts.
    pub fn order_shutdown(&self, how: Shutdown) {
        self.attention.set(Condition::Closing, true);
        self.core
            .group_replicas
            .all()
            .values()
            .for_each(|group| group.end_reading());
        self.shutdown.send_if_modified(|order| {
            let first = *order == Shutdown::No;
            if first {
                *order = how;
            }
            first
        });
    }

    /// Returns a receiver for the order to shut down.
    #[must_use]
    pub fn shutdown_orders(&self) -> watch::Receiver<Shutdown> {
        self.shutdown.subscribe()
    }

    /// Returns the memory that counts against `maxmemory`, in bytes.
    #[must_use]
    pub fn used_memory_bytes(&self) -> u64 {
        let bytes = self.core.group_replicas.memory().used_bytes();
        if self.peak_memory_bytes.fetch_max(bytes, Ordering::Relaxed) < bytes {
            self.peak_memory_ms.store(now_ms(), Ordering::Relaxed);
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use bailiwick_group::group::ROOT_GROUP;

    use bailiwick_cluster::routing::internal_request::{self, Failure};

    use super::*;
    use bailiwick_settings::config::Settings;

    #[test]
    fn who_asks_before_anything_is_loaded_hears_so() {
        let settings = Settings::default();
        let (logging, _guard) = Logging::scoped(&settings, std::io::sink);
        let node = Node::new(
            Weak::new(),
            config::Store::new(settings, None),
            Addresses::default(),
            Tls::default(),
            String::new(),
            logging,
        );
        for words in [&[&b"_WATCH"[..], b"key"][..], &[b"GET", b"key"]] {
            let refused = internal_request::run(&node.core, ROOT_GROUP, words);
            let is_loading =
                |failure: &Failure| failure.code() == bailiwick_frame::ErrorCode::Loading;
            assert!(refused.as_ref().is_err_and(is_loading), "{refused:?}");
        }
    }
}
