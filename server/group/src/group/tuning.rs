//! The settings of a group; all may change while it runs.

use std::time::Duration;

pub use bailiwick_authority::policy::Eviction;
use bailiwick_keyspace::AccessPolicy;
use bailiwick_replication::DEFAULT_RESERVE_BYTES;
use bailiwick_state_machine::state::EntryName;
use bailiwick_state_machine::state::ReplyLimits;

/// The time at which the log is forced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Fsync {
    /// Before a write is acknowledged.
    #[default]
    Always,
    /// Every second.
    Interval,
    /// When the system decides to.
    Never,
}

/// A group's settings.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// The time at which the log is forced to disk.
    pub fsync: Fsync,
    /// Bytes of memory for the keyspace; 0 for no limit.
    pub max_memory_bytes: u64,
    /// True if values of all keys may go to disk; read at the start.
    pub is_tiered: bool,
    /// The memory of data above which values go to disk, if that is below the limit; 0 for the limit.
    pub spill_above_bytes: u64,
    /// The size of the largest paged value that is read into memory to be sent in one piece.
    pub whole_value_bytes: u64,
    /// The same while the group follows Redis, which `maxmemory` must not stop.
    pub followed_value_bytes: u64,
    /// Eviction policy when the limit is reached.
    pub eviction: Eviction,
    /// Number of keys sampled for each eviction.
    pub eviction_samples: usize,
    /// How accesses are recorded.
    pub access: AccessPolicy,
    /// Growth of the log since the last checkpoint, in bytes, at which a new one is started.
    pub checkpoint_log_bytes: u64,
    /// How much all groups of the node together may add to that because their data is large.
    pub checkpoint_log_extra_bytes: u64,
    /// Free disk space below which only removals are logged.
    pub disk_reserve_bytes: u64,
    /// Maximum time that a node alone lets writes wait for its disk.
    pub request_timeout: Duration,
    /// Running time of a script in milliseconds from which on other clients are told that the group
    /// is busy.
    pub busy_ms: u64,
    /// True if a leader reads without asking the others while its lease holds.
    pub lease_reads: bool,
    /// True if a busy leader sends entries in batches to the members that a majority does not need.
    pub thrifty_replication: bool,
    /// Log entries that are skipped. A group reads them when it starts.
    pub skipped_entries: Vec<EntryName>,
    /// Limit for hints, repairs and rebalancing of each open prefix.
    pub open_transfer_bytes_per_s: u64,
    /// Limits on the replies for other nodes, and on those of open prefixes.
    pub reply_limits: ReplyLimits,
}

impl Tuning {
    /// The memory that a script may use, as far as `maxmemory` decides that.
    #[must_use]
    pub fn script_bytes(&self) -> u64 {
        match self.max_memory_bytes {
            0 => u64::MAX,
            limit => limit / 8,
        }
    }
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            fsync: Fsync::Always,
            max_memory_bytes: 0,
            is_tiered: false,
            spill_above_bytes: 0,
            whole_value_bytes: u64::MAX,
            followed_value_bytes: u64::MAX,
            eviction: Eviction::None,
            eviction_samples: 5,
            access: AccessPolicy::Recency,
            checkpoint_log_bytes: DEFAULT_CHECKPOINT_LOG_BYTES,
            checkpoint_log_extra_bytes: 0,
            disk_reserve_bytes: DEFAULT_RESERVE_BYTES,
            request_timeout: Duration::from_secs(10),
            busy_ms: 5000,
            lease_reads: true,
            thrifty_replication: true,
            skipped_entries: Vec::new(),
            open_transfer_bytes_per_s: 64 << 20,
            reply_limits: ReplyLimits::default(),
        }
    }
}

/// Growth of the log at which a group with little data takes a checkpoint.
pub const DEFAULT_CHECKPOINT_LOG_BYTES: u64 = 256 << 20;

/// Interval for syncing the log under [`Fsync::Interval`].
pub const SYNC_INTERVAL: Duration = Duration::from_secs(1);
