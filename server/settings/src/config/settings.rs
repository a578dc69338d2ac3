//! The node's settings, typed.
//!
//! A [`Settings`] is a value: the start builds one, and `CONFIG SET` clones it, changes the clone
//! and swaps it in, so a reader sees all of a change or nothing of it. The parameter table, not
//! this module, maps text to fields.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use super::value::AdaptivePeriod;

use bailiwick_group::group::{DEFAULT_CHECKPOINT_LOG_BYTES, RingSettings};
pub use bailiwick_replication::link::PeerEncryption;

use bailiwick_state_machine::acl::DefaultChannels;

use super::backup::BackupSettings;
use super::client_memory::ClientsLimit;
use super::encodings::Encodings;
use super::file_keys::FileKeys;
use super::follow::FollowSettings;
use super::http::HttpSettings;
use super::joining::JoinSettings;
use super::process::ProcessSettings;
use super::redis_conf::Directives;
use super::sentinel::SentinelSettings;
use super::table;
use super::tls::TlsSettings;
use super::traces::{Ratio, TraceEndpoint};

/// All settings. Invariant: each field is within the bounds of its parameter. Only the parameter
/// table writes fields, so every `Settings` is valid.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// Addresses to listen on.
    pub bind: Vec<BindAddress>,
    /// TCP port; 0 lets the system choose, or is none if there is one for TLS.
    pub port: u16,
    /// TCP port for Redis Cluster clients; 0 for none.
    pub cluster_port: u16,
    pub cluster_redirects: ClusterRedirects,
    /// True if `CLUSTER SLOTS` also lists the nodes that serve no slots or are down.
    pub cluster_slots_all_nodes: bool,
    pub client_view: ClientView,
    /// Addresses for that port, if they differ from `bind`.
    pub cluster_bind: Vec<BindAddress>,
    /// Path of the Unix socket; empty for none.
    pub unixsocket: String,
    /// Permissions of that socket; 0 leaves them to the process's umask.
    pub unixsocketperm: u32,
    /// Threads that serve connections; 0 for one less than the number of cores.
    pub threads: usize,
    /// Length of the queue of connections not yet accepted.
    pub tcp_backlog: u32,
    /// Seconds between keep-alive probes; 0 for none.
    pub tcp_keepalive_s: u32,
    /// Seconds after which an idle client is disconnected; 0 for never.
    pub timeout_s: u32,
    /// Maximum number of connected clients.
    pub max_clients: usize,
    /// True if clients from other machines are refused as long as there is no password.
    pub protected_mode: bool,

    /// Password of the default user; empty for none.
    pub requirepass: Vec<u8>,
    /// ACL file; empty for none.
    pub aclfile: String,
    /// Clients that may use `DEBUG`.
    pub enable_debug_command: DebugAccess,

    /// The channels of users whose rules name none.
    pub default_channels: DefaultChannels,
    /// What init systems expect of the process.
    pub process: ProcessSettings,
    /// What a `redis.conf` says beyond the parameters.
    pub directives: Directives,
    /// What a TOML file says beyond the parameters.
    pub(crate) file_keys: FileKeys,
    /// The continuous backup.
    pub backup: BackupSettings,
    /// Clients of Redis Sentinel.
    pub sentinel: SentinelSettings,

    /// Clients that use TLS.
    pub tls: TlsSettings,
    /// Following Redis, and its files.
    pub follow: FollowSettings,
    /// The HTTP port.
    pub http: HttpSettings,
    /// Its place in a cluster without a file.
    pub joining: JoinSettings,

    /// Where the data is kept.
    pub storage: Storage,
    /// Where a node of a cluster has its files with `storage memory`.
    pub memory_dir: PathBuf,
    /// The data directory, as it was given.
    pub data: PathBuf,
    /// RDB file in the data directory that SAVE writes.
    pub dbfilename: String,
    /// True if that file is written.
    pub rdb: bool,
    /// RDB version of snapshots with hash fields that expire.
    pub rdb_field_version: u16,
    /// Pairs of seconds and changes after which it is written, separated by spaces.
    pub save: String,
    /// Size of the changes that are kept for Redis replicas that reconnect.
    pub repl_backlog_bytes: u64,
    /// How long they are kept without a replica; 0 for no limit.
    pub repl_backlog_ttl_s: u32,
    pub repl_ping_period_s: u32,
    pub repl_timeout_s: u32,
    /// True if Redis replicas are served although this node lacks some keys.
    pub repl_local_keys: bool,
    /// Where the Redis replicas of this node are; empty if that is not known.
    pub repl_region: String,
    /// Point at which a write is acknowledged.
    pub fsync: Fsync,
    /// Number of logical databases.
    pub databases: usize,
    /// Bytes of log after which a checkpoint begins; 0 if the size of the data decides.
    pub checkpoint_log_size_bytes: u64,
    /// Log entries whose commands are not run.
    pub skip_entries: Vec<bailiwick_state_machine::state::EntryName>,
    /// Free bytes below which writes are refused; 0 switches the check off.
    pub disk_reserve_bytes: u64,
    /// Bytes per second for hints, repairs and rebalancing of each open prefix.
    pub open_transfer_rate_bytes: u64,

    /// Milliseconds between two checks that the leader is there.
    pub election_period: AdaptivePeriod,
    /// Duration of a leader's lease in milliseconds, for which it may read without asking.
    pub lease_duration: AdaptivePeriod,
    /// Maximum difference in speed between two clocks, in thousandths.
    pub clock_drift_per_mille: u32,
    /// True if a leader reads without asking while its lease holds.
    pub lease_reads: bool,
    /// Whether a busy leader sends entries in batches to members that a majority does not need.
    pub thrifty_replication: bool,
    /// Time after which an upgrade finishes by itself; 0 for never.
    pub upgrade_finish_after_s: u64,
    /// Whether a thread may sleep for a moment so that more requests share a round.
    pub request_linger: bool,
    /// Whether nodes that cannot encrypt their links are refused.
    pub peer_encryption: PeerEncryption,
    /// Milliseconds that a command waits for a leader.
    pub request_timeout_ms: u64,
    /// Time after which the planner replaces a silent node, in seconds.
    pub replace_after_s: u64,
    /// Whether a change of function libraries succeeds only when unreachable groups have it too.
    pub functions_require_all_groups: bool,
    /// Links and directory of a large cluster.
    pub ring: RingSettings,

    /// Maximum size of the data in bytes; 0 for no limit.
    pub maxmemory_bytes: u64,
    /// The memory of data above which values go to disk; 0 for `maxmemory`.
    pub spill_above_bytes: u64,
    /// Limit on the buffers of all clients together.
    pub maxmemory_clients: ClientsLimit,
    /// Keys to evict when the limit is reached.
    pub maxmemory_policy: EvictionPolicy,
    /// Keys sampled to find one to evict.
    pub maxmemory_samples: usize,
    /// True if values are moved so that the allocator can give up sparse pages.
    pub activedefrag: bool,
    /// Wasted memory that does not start defragmentation.
    pub active_defrag_ignore_bytes: u64,
    /// Logarithmic factor of the access counter: how slowly it saturates.
    pub lfu_log_factor: u32,
    /// Minutes after which the access counter decreases by one; 0 for never.
    pub lfu_decay_time_minutes: u32,
    /// Limits for the bytes of replies that wait for a client.
    pub client_output_buffer_limit: OutputBufferLimits,
    /// Maximum size in bytes of a request that has not arrived completely.
    pub client_query_buffer_limit_bytes: u64,
    /// Maximum length of an argument in bytes.
    pub proto_max_bulk_len_bytes: u64,
    /// Classes of keyspace events to publish, in Redis's letters.
    pub notify_keyspace_events: String,
    /// Maximum number of keys remembered for client-side caching; 0 for no limit.
    pub tracking_table_max_keys: usize,
    /// Milliseconds after which a running script makes the node answer others with `-BUSY`.
    pub busy_reply_threshold_ms: u64,

    /// Maximum number of entries in the ACL log.
    pub acllog_max_len: usize,

    /// Least severe level that is logged.
    pub log_level: LogLevel,
    /// File of the log; empty for standard error.
    pub logfile: String,
    /// Form of the log.
    pub log_format: LogFormat,
    /// Microseconds from which a command is kept in the slow log; 0 keeps all, -1 none.
    pub slowlog_log_slower_than_us: i64,
    /// Maximum number of entries in the slow log.
    pub slowlog_max_len: usize,
    /// Milliseconds from which `LATENCY` records an event; 0 switches it off.
    pub latency_monitor_threshold_ms: u64,
    /// True if a histogram of latencies is kept for each command.
    pub latency_tracking: bool,
    /// Percentiles that `INFO latencystats` shows.
    pub latency_tracking_info_percentiles: Vec<f64>,
    /// The collector of spans; `None` if nothing is traced.
    pub trace_endpoint: Option<TraceEndpoint>,
    /// Share of the requests without a `traceparent` that are traced.
    pub trace_sample_ratio: Ratio,

    /// Thresholds up to which values are kept in a compact form.
    pub encodings: Encodings,

    /// Parameters that are accepted and have no effect, in the form in which they are shown.
    pub(crate) inert: BTreeMap<&'static str, String>,
}

impl Default for Settings {
    fn default() -> Self {
        table::defaults()
    }
}

impl Settings {
    /// Returns the number of threads that serve connections: the setting, or one less than the
    /// number of cores. The remaining core is for the log, the checkpoints and the system's
    /// network.
    #[must_use]
    pub fn worker_threads(&self) -> usize {
        match self.threads {
            0 => {
                let cores = std::thread::available_parallelism().map_or(1, usize::from);
                cores.saturating_sub(1).max(1)
            }
            threads => threads,
        }
    }

    /// Returns the growth of the log before which no checkpoint is due.
    #[must_use]
    pub fn checkpoint_log_bytes(&self) -> u64 {
        match self.checkpoint_log_size_bytes {
            0 => DEFAULT_CHECKPOINT_LOG_BYTES,
            bytes => bytes,
        }
    }

    /// Whether clients can use TCP without TLS. Port 0 stands for any free port, except beside a port
    /// for TLS and in a `redis.conf`.
    #[must_use]
    pub fn has_plain_port(&self) -> bool {
        self.port > 0 || !(self.tls.is_on() || self.directives.is_redis_conf)
    }

    /// Returns empty settings; the parameter table then gives each field its default.
    pub(super) fn blank() -> Self {
        Self {
            bind: Vec::new(),
            port: 0,
            cluster_port: 0,
            cluster_redirects: ClusterRedirects::All,
            cluster_slots_all_nodes: false,
            client_view: ClientView::Member,
            cluster_bind: Vec::new(),
            unixsocket: String::new(),
            unixsocketperm: 0,
            threads: 0,
            tcp_backlog: 0,
            tcp_keepalive_s: 0,
            timeout_s: 0,
            max_clients: 0,
            protected_mode: true,
            requirepass: Vec::new(),
            aclfile: String::new(),
            default_channels: DefaultChannels::None,
            process: ProcessSettings::default(),
            directives: Directives::default(),
            file_keys: FileKeys::default(),
            backup: BackupSettings::default(),
            sentinel: SentinelSettings::default(),
            enable_debug_command: DebugAccess::No,
            tls: TlsSettings::default(),
            follow: FollowSettings::default(),
            http: HttpSettings::default(),
            joining: JoinSettings::default(),
            storage: Storage::Disk,
            memory_dir: PathBuf::new(),
            data: PathBuf::new(),
            dbfilename: String::new(),
            rdb: true,
            rdb_field_version: 0,
            save: String::new(),
            repl_backlog_bytes: 0,
            repl_backlog_ttl_s: 0,
            repl_ping_period_s: 0,
            repl_timeout_s: 0,
            repl_local_keys: false,
            repl_region: String::new(),
            fsync: Fsync::Always,
            databases: 0,
            checkpoint_log_size_bytes: 0,
            skip_entries: Vec::new(),
            disk_reserve_bytes: 0,
            open_transfer_rate_bytes: 0,
            election_period: AdaptivePeriod::default(),
            lease_duration: AdaptivePeriod::default(),
            clock_drift_per_mille: 0,
            lease_reads: true,
            thrifty_replication: true,
            upgrade_finish_after_s: 86_400,
            request_linger: true,
            peer_encryption: PeerEncryption::Preferred,
            request_timeout_ms: 0,
            replace_after_s: 0,
            functions_require_all_groups: false,
            ring: RingSettings::default(),
            maxmemory_bytes: 0,
            spill_above_bytes: 0,
            maxmemory_clients: ClientsLimit::Auto,
            maxmemory_policy: EvictionPolicy::NoEviction,
            maxmemory_samples: 0,
            activedefrag: true,
            active_defrag_ignore_bytes: 0,
            lfu_log_factor: 0,
            lfu_decay_time_minutes: 0,
            client_output_buffer_limit: OutputBufferLimits::default(),
            client_query_buffer_limit_bytes: 0,
            proto_max_bulk_len_bytes: 0,
            notify_keyspace_events: String::new(),
            tracking_table_max_keys: 0,
            busy_reply_threshold_ms: 0,
            acllog_max_len: 0,
            log_level: LogLevel::Info,
            logfile: String::new(),
            log_format: LogFormat::Text,
            slowlog_log_slower_than_us: 0,
            slowlog_max_len: 0,
            latency_monitor_threshold_ms: 0,
            latency_tracking: true,
            latency_tracking_info_percentiles: Vec::new(),
            trace_endpoint: None,
            trace_sample_ratio: Ratio::default(),
            encodings: Encodings::default(),
            inert: BTreeMap::new(),
        }
    }
}

/// One address to listen on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BindAddress {
    /// The address; the unspecified one stands for all of its family.
    pub ip: IpAddr,
    /// Written with a leading `-`: it is not an error if this machine lacks the address.
    pub optional: bool,
}

/// How a node describes itself on the ports that are not for Redis Cluster clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientView {
    /// With its role in its group, and the other nodes.
    Member,
    /// As one Redis master.
    Standalone,
    /// The same, and the commands of operators cover all nodes.
    Unified,
}

/// The requests that the cluster port answers with `-MOVED`. It forwards the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterRedirects {
    All,
    /// Shard subscribers are served on any node.
    Keys,
    None,
}

/// Where a node keeps its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Storage {
    /// In memory, and in a log and checkpoints.
    Disk,
    /// The same, but the least used values leave the memory when that is short.
    Tiered,
    /// Only in memory.
    Memory,
}

/// Point at which a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fsync {
    /// As soon as it is on disk.
    Always,
    /// As soon as it is in the log; the log is synced every second.
    Interval,
    /// As soon as it is in the log; the system writes it to disk in its own time.
    Never,
}

/// Clients that may use `DEBUG`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DebugAccess {
    /// Nobody.
    No,
    /// Every client.
    Yes,
    /// Clients on this machine.
    Local,
}

/// Keys to evict when memory is full: any key, or only those with an expiry; chosen by recency,
/// frequency, time to live, or at random. Or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionPolicy {
    VolatileLru,
    VolatileLfu,
    VolatileRandom,
    VolatileTtl,
    AllkeysLru,
    AllkeysLfu,
    AllkeysRandom,
    NoEviction,
}

impl EvictionPolicy {
    /// Whether accesses are counted by frequency rather than recency.
    #[must_use]
    pub fn is_lfu(self) -> bool {
        matches!(self, Self::VolatileLfu | Self::AllkeysLfu)
    }

    /// Whether only keys with an expiry may be evicted.
    #[must_use]
    pub fn is_volatile(self) -> bool {
        use EvictionPolicy::{VolatileLfu, VolatileLru, VolatileRandom, VolatileTtl};
        matches!(
            self,
            VolatileLru | VolatileLfu | VolatileRandom | VolatileTtl
        )
    }
}

/// Severity of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

/// Format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Lines for people.
    Text,
    /// One JSON object per line.
    Json,
}

/// Limits for the bytes of replies that wait for a client, by class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputBufferLimits {
    /// Ordinary clients.
    pub normal: BufferLimit,
    /// Replicas that follow through the Redis protocol.
    pub replica: BufferLimit,
    /// Subscribers.
    pub pubsub: BufferLimit,
}

/// The limits of one class; 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BufferLimit {
    /// A client above it is disconnected at once.
    pub hard_bytes: u64,
    /// A client above it for `soft_s` is disconnected.
    pub soft_bytes: u64,
    /// Seconds that go with `soft_bytes`.
    pub soft_s: u32,
}
