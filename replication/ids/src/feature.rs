//! [`Feature`]: the table of what each [`Level`] has added.
//!
//! Code asks [`Level::has`] or [`Level::lacks`], and names no level itself.
//!
//! *Invariant: the level of a released feature never changes,* because old entries are executed by it.

use crate::Level;

/// Something that only builds from a certain level on understand or do.
#[derive(Clone, Copy, Debug)]
pub struct Feature(Level);

impl Level {
    /// Whether a feature is in force at this level.
    #[must_use]
    #[inline]
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.level().0
    }

    /// The opposite of [`Level::has`].
    #[must_use]
    #[inline]
    pub const fn lacks(self, feature: Feature) -> bool {
        !self.has(feature)
    }
}

impl Feature {
    /// The first level that has it.
    #[must_use]
    pub const fn level(self) -> Level {
        self.0
    }

    // Level 6, between nodes.

    /// Members compare the marks and origins of their logs, and heal a log that has lost entries.
    pub const LOG_LINEAGE: Self = Self(Level::V6);
    /// A link's handshake names the level, so a node can tell that it is behind its peer.
    pub const LINK_LEVELS: Self = Self(Level::V6);
    /// Floods of the directory have the fields that the first level lacks.
    pub const SIGNED_RECORD_EXTENSIONS: Self = Self(Level::V6);
    /// Open prefixes.
    pub const OPEN_PREFIXES: Self = Self(Level::V6);
    /// The overlay for clusters in which not all nodes are linked.
    pub const CHORD_OVERLAY: Self = Self(Level::V6);
    /// Nodes join through the roster.
    pub const JOINING: Self = Self(Level::V6);
    /// `_HELD`.
    pub const HELD_PREFIX_QUERY: Self = Self(Level::V6);
    /// Members tell each other their fitness, their time, long work, and an operator's choice of
    /// leader.
    pub const MEMBER_REPORTS: Self = Self(Level::V6);
    /// Traced requests are announced to other nodes.
    pub const TRACE_NOTICES: Self = Self(Level::V6);
    /// Users are the same on all nodes.
    pub const CLUSTER_USERS: Self = Self(Level::V6);
    /// Nodes report for `CLUSTER STATUS`.
    pub const STATUS_REPORTS: Self = Self(Level::V6);
    /// `_UPSTREAM`, for `REPLICAOF` and as a read that no move holds up.
    pub const REPLICATION_FROM_REDIS: Self = Self(Level::V6);
    /// `_COPIES`, for `WAIT` on a node outside the group.
    pub const REMOTE_WAIT: Self = Self(Level::V6);
    /// `MIGRATE`.
    pub const MIGRATE: Self = Self(Level::V6);
    /// Groups take their level from the cluster's.
    pub const CLUSTER_LEVEL: Self = Self(Level::V6);

    // Level 6, in entries.

    /// The commands of this level, and their names in the rules of users.
    pub const LEVEL_6_COMMANDS: Self = Self(Level::V6);
    /// Replicas compare digests of their states, and checkpoints name their last entry.
    pub const STATE_DIGESTS: Self = Self(Level::V6);
    /// The leader decides for all members whether a write lacks memory.
    pub const LOGGED_MEMORY_REFUSALS: Self = Self(Level::V6);
    /// Library functions of Lua are charged for their work.
    pub const SCRIPT_WORK_CHARGES: Self = Self(Level::V6);
    /// Scripts have the functions, flags, commands and replies of Redis 7.2.
    pub const SCRIPT_API_7_2: Self = Self(Level::V6);
    /// Key permissions cover the commands that change a prefix, and do not cover shard channels.
    pub const PREFIX_AND_CHANNEL_PERMISSIONS: Self = Self(Level::V6);
    /// Groups have their own thresholds of encodings.
    pub const ENCODING_THRESHOLDS: Self = Self(Level::V6);
    /// Expiring fields in dumps, and `HSCAN NOVALUES`.
    pub const FIELD_EXPIRY: Self = Self(Level::V6);
    /// The options that Redis 7.4 to 8.8 added to `SET`, `BITOP`, `ZUNION`, `XADD`, `XREAD` and
    /// `XREADGROUP`.
    pub const REDIS_8_OPTIONS: Self = Self(Level::V6);
    /// `SWAPDB` disturbs only the watchers of keys that it changes.
    pub const EXACT_SWAPDB_WATCH: Self = Self(Level::V6);
    /// A group that lacks some keys refuses a command about all keys.
    pub const WHOLE_KEYSPACE_CHECK: Self = Self(Level::V6);

    // Level 7, between nodes.

    /// Idle groups fall quiet, and their heartbeats are combined.
    pub const QUIET_GROUPS: Self = Self(Level::V7);
    /// Links carry the causal clock, and entries their moment, by which a backup cuts all groups.
    pub const CAUSAL_CLOCK: Self = Self(Level::V7);
    /// Nodes prove a password to each other.
    pub const LINK_PASSWORD_PROOF: Self = Self(Level::V7);
    /// Gossip tells of full disks.
    pub const FULL_DISK_GOSSIP: Self = Self(Level::V7);
    /// A node is told of a higher incarnation of itself.
    pub const INCARNATION_NOTICES: Self = Self(Level::V7);
    /// Readers, and the positions of entries in answers to other nodes.
    pub const READ_REPLICAS: Self = Self(Level::V7);
    /// Rules of open prefixes.
    pub const OPEN_PREFIX_RULES: Self = Self(Level::V7);
    /// The members of an open prefix tell each other their clocks.
    pub const OPEN_CLOCKS: Self = Self(Level::V7);
    /// The members of an open prefix exchange the differences of large collections.
    pub const OPEN_DIFFERENCES: Self = Self(Level::V7);
    /// A member of an open prefix can answer that it has lost its copy.
    pub const OPEN_LOST_COPIES: Self = Self(Level::V7);
    /// Remote calls, and the messages about slow commands and hot keys.
    pub const REMOTE_CALLS: Self = Self(Level::V7);
    /// The cluster's level is held, flooded and raised by an operator.
    pub const UPGRADE_NOTICES: Self = Self(Level::V7);
    /// The root group confirms which groups exist.
    pub const GROUP_CENSUS: Self = Self(Level::V7);
    /// The planner, its rules, and changes of members under a guard.
    pub const PLANNER: Self = Self(Level::V7);
    /// Members report their memory.
    pub const MEMBER_MEMORY_REPORTS: Self = Self(Level::V7);
    /// A former member asks whether it is still needed.
    pub const RETIRING_REPLICAS: Self = Self(Level::V7);
    /// Settings are the same on all nodes.
    pub const CLUSTER_SETTINGS: Self = Self(Level::V7);
    /// `_FINGERPRINT`, which shows whether data has changed since a switch from Redis.
    pub const MASTER_FINGERPRINTS: Self = Self(Level::V7);

    // Level 7, in entries.

    /// The commands of this level. From here on, subcommands have levels too.
    pub const LEVEL_7_COMMANDS: Self = Self(Level::V7);
    /// Rules of prefixes, such as limits, feeds and residency.
    pub const PREFIX_POLICIES: Self = Self(Level::V7);
    /// Spread prefixes, and shards.
    pub const SPREAD_PREFIXES: Self = Self(Level::V7);
    /// Large keys move in patches, and arriving keys disturb no other watchers.
    pub const HANDOFF_PATCHES: Self = Self(Level::V7);
    /// Transactions across groups.
    pub const TRANSACTIONS_ACROSS_GROUPS: Self = Self(Level::V7);
    /// A pipeline stops at a request that its group does not serve, and is resumed from there.
    pub const PIPELINE_RESUMPTION: Self = Self(Level::V7);
    /// Libraries are changed in the root group, and other groups fetch them and scripts from there.
    pub const ROOT_SCRIPTS: Self = Self(Level::V7);
    /// Scripts are given what only their client's node knows.
    pub const SCRIPT_ANSWERS: Self = Self(Level::V7);
    /// Removals are logged on a full disk.
    pub const REMOVALS_ON_FULL_DISKS: Self = Self(Level::V7);
    /// Entries have the leader's budget of memory, and replies that affect the state have limits.
    pub const MEMORY_BUDGETS: Self = Self(Level::V7);
    /// Cold values in checkpoints.
    pub const DISK_TIER: Self = Self(Level::V7);
    /// JSON documents and sketches.
    pub const MODULE_TYPES: Self = Self(Level::V7);
    /// Scripts are charged by samples, keep their libraries loaded, and collect garbage alike on
    /// all replicas.
    pub const SCRIPT_SAMPLING: Self = Self(Level::V7);
    /// Scripts have the functions and flags of Redis 8 and Valkey, and may call blocking commands.
    pub const SCRIPT_API_8: Self = Self(Level::V7);
    /// `BITCOUNT`, `GEOSEARCH`, `OBJECT REFCOUNT`, `ZSCAN`, `DUMP` and streams answer as in Redis 8
    /// and Valkey.
    pub const REDIS_8_REPLIES: Self = Self(Level::V7);

    // Level 8, between nodes.

    /// Leases and windows of entries grow with the distance between members.
    pub const LONG_LEASES: Self = Self(Level::V8);
    /// Fetched entries come with the origin of their log.
    pub const FETCH_ORIGINS: Self = Self(Level::V8);
    /// Floods of the directory have unsigned claims.
    pub const DIRECTORY_CLAIMS: Self = Self(Level::V8);
    /// Gossip has the Sentinel port.
    pub const SENTINEL_GOSSIP: Self = Self(Level::V8);
    /// Readers get checksums and the clock offset, and search for a copy.
    pub const READER_CHECKSUMS: Self = Self(Level::V8);
    /// Messages of open prefixes carry traces.
    pub const OPEN_TRACES: Self = Self(Level::V8);
    /// `DELEX` with a context, in open prefixes.
    pub const OPEN_CONTEXT_REMOVALS: Self = Self(Level::V8);
    /// Listings, limits and libraries do without groups that cannot be reached.
    pub const ISOLATED_GROUPS: Self = Self(Level::V8);
    /// A leader calls the roll of the nodes that have waiters.
    pub const ROLL_CALLS: Self = Self(Level::V8);
    /// A leader checks whether a member can be removed, and upgraded members are preferred as
    /// leaders.
    pub const LEADER_CHECKS_REMOVAL: Self = Self(Level::V8);
    /// Messages and events have their place in the log, are resent, and subscribers are counted.
    pub const ORDERED_MESSAGES: Self = Self(Level::V8);
    /// Uploaders share heads, report their keys and their activity, and take calls.
    pub const BACKUP_COORDINATION: Self = Self(Level::V8);

    // Level 8, in entries.

    /// The commands of this level, and the numbers of their arguments.
    pub const LEVEL_8_COMMANDS: Self = Self(Level::V8);
    /// Stored times are steady, and are converted by a clock offset.
    pub const STEADY_TIME: Self = Self(Level::V8);
    /// Several ranges or children move in one request.
    pub const HANDOFF_BATCHES: Self = Self(Level::V8);
    /// A handoff carries renames, access clocks, policies and marks, and its destination confirms
    /// that it takes them.
    pub const GUARDED_HANDOFFS: Self = Self(Level::V8);
    /// The number of databases can be raised.
    pub const GROWING_DATABASES: Self = Self(Level::V8);
    /// `MAXBYTES` of feeds, and trimming them for memory.
    pub const FEED_SIZES: Self = Self(Level::V8);
    /// A full prefix can be overdrawn by a script, and reports what it could evict.
    pub const OVERDRAWN_PREFIXES: Self = Self(Level::V8);
    /// Transactions across groups call the groups of their keys, and older ones overtake younger
    /// ones.
    pub const TRANSACTION_CALLS: Self = Self(Level::V8);
    /// Batches of transactions across groups.
    pub const TRANSACTION_BATCHES: Self = Self(Level::V8);
    /// The shards of a node commit jointly.
    pub const JOINT_COMMIT: Self = Self(Level::V8);
    /// Scripts have generations, and changes of libraries take holds and can be steps of a
    /// transaction.
    pub const SCRIPT_CHANGES_ACROSS_GROUPS: Self = Self(Level::V8);
    /// Groups report the keys that scripts have read, for client tracking.
    pub const SCRIPT_READS: Self = Self(Level::V8);
    /// Scripts compute the same on all platforms, and a function that its library no longer
    /// registers is an error.
    pub const PORTABLE_SCRIPTS: Self = Self(Level::V8);
    /// The roster records that a forgotten node has no data.
    pub const ERASED_NODES: Self = Self(Level::V8);
    /// The settings of filters and streams are kept with the thresholds.
    pub const EXTENDED_THRESHOLDS: Self = Self(Level::V8);
    /// Large values have pages, and the disk tier has a budget and keeps access clocks.
    pub const PAGING: Self = Self(Level::V8);
    /// The progress of following Redis names its stale keys.
    pub const STALE_KEYS: Self = Self(Level::V8);
    /// Idempotent producers of streams.
    pub const STREAM_PRODUCERS: Self = Self(Level::V8);
    /// A restore stages large collections in patches.
    pub const STAGE_PATCHES: Self = Self(Level::V8);
    /// Waiters in groups with readers are skipped until their stream changes.
    pub const DORMANT_WAITERS: Self = Self(Level::V8);
    /// The filters of Valkey, hashes with templates, and the documents and paths of Redis 8.8.
    pub const VALKEY_9_VALUES: Self = Self(Level::V8);
    /// HyperLogLogs, `MSETEX`, `XACK` and `XCLAIM` report and count as in Redis 8.8.
    pub const REDIS_8_EVENTS: Self = Self(Level::V8);

    // Level 9, between nodes.

    /// Frames have stamps, which measure the delay of a congested link.
    pub const LINK_STAMPS: Self = Self(Level::V9);
    /// An export of an open prefix names the hash that its sender knows.
    pub const OPEN_EXPORT_HASHES: Self = Self(Level::V9);
    /// The use of a limit includes the keys that move between groups.
    pub const LIMIT_RELOCATIONS: Self = Self(Level::V9);
    /// A node answers the questions that an operator's command puts to all nodes.
    pub const OPERATOR_QUESTIONS: Self = Self(Level::V9);

    // Level 9, in entries.

    /// The commands of this level.
    pub const LEVEL_9_COMMANDS: Self = Self(Level::V9);
    /// A proposal names the users whose requests it has.
    pub const LOGGED_USERS: Self = Self(Level::V9);
    /// Proxied requests and scripts are refused or postponed before their replies get too long.
    pub const REPLY_BUDGETS: Self = Self(Level::V9);
    /// An entry names the writes that have met damage on disk.
    pub const FAILED_WRITES: Self = Self(Level::V9);
    /// `_SUPPLIED` can count the entries that were given back with `XNACK`.
    pub const RETURNED_ENTRY_SUPPLY: Self = Self(Level::V9);
    /// `_EXPIRERECORDS`.
    pub const PRODUCER_RECORD_EXPIRY: Self = Self(Level::V9);
    /// Hashes with expiring fields go to disk.
    pub const COLD_FIELD_EXPIRY: Self = Self(Level::V9);
    /// `RESTORE` takes any later version of the types that Redis and Valkey share.
    pub const LATER_DUMP_VERSIONS: Self = Self(Level::V9);
    /// A receipt names the keys at which a master's command did not match.
    pub const UNMATCHED_KEYS: Self = Self(Level::V9);
    /// `math.pow` is the operator `^`.
    pub const EXACT_MATH_POW: Self = Self(Level::V9);
    /// The error about a script's key in another group names the remedy.
    pub const UNDECLARED_KEY_ADVICE: Self = Self(Level::V9);
    /// Keys that an edit creates, that a range empties or that `SET` expires are reported as in
    /// Redis.
    pub const CREATION_AND_REMOVAL_EVENTS: Self = Self(Level::V9);
    /// A locked key or field does not expire until the verdict of its transaction is applied.
    pub const LOCKS_DEFER_EXPIRY: Self = Self(Level::V9);
    /// Loans, verdicts and moves carry the time that scripts have read, and `XADD *` does not fall
    /// behind it. A pinned time does not precede the removal of a key.
    pub const TIME_FLOORS: Self = Self(Level::V9);
    /// A decider commits only verdicts for which there is room in memory and on the participants' disks.
    pub const VERDICT_ROOM: Self = Self(Level::V9);
    /// Intersections and differences across groups call large sets for the members of a small one.
    pub const NARROWED_SETS: Self = Self(Level::V9);
    /// `_CALLS` tells its items apart, for subscribers, Redis replicas and feeds.
    pub const ITEMIZED_CALLS: Self = Self(Level::V9);
    /// The parts and verdicts of a batch tell its items apart, so it may have the keys of feeds.
    pub const ITEMIZED_BATCHES: Self = Self(Level::V9);
    /// A batch serves waiters between its items, and a participant promises them their replies.
    pub const WAITERS_IN_BATCHES: Self = Self(Level::V9);
    /// The nodes of a region take turns at keys for which their transactions compete.
    pub const SHARED_TURNS: Self = Self(Level::V9);
}
