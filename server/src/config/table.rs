//! The parameters that have an effect.

use bailiwick_state_machine::acl::DefaultChannels;

use super::client_memory::CLIENTS_LIMIT;
use super::compound::{
    BIND, BUFFER_LIMITS, DIRECTORY, EVENT_CLASSES, FILE_NAME, PERCENTILES, PERMISSIONS,
    SAVE_POINTS, event_classes, file_name, permissions, save_points,
};
use super::encodings::Encodings;
use super::inert;
use super::parameter::{Changes, Parameter, Section, all};
use super::settings::{
    DebugAccess, EvictionPolicy, Fsync, LogFormat, LogLevel, PeerEncryption, Settings,
};
use super::traces;
use super::value::{Invalid, Kind, Value};
use super::words::{APPENDFSYNC, LOGLEVEL, Word};

const INT_MAX: i64 = i32::MAX as i64;

/// Common values of most rows, for struct update syntax.
pub(super) const ROW: Parameter = Parameter {
    name: "",
    aliases: &[],
    view_of: None,
    section: Section::Inert,
    kind: Kind::Switch,
    default: "",
    changes: Changes::AtRunTime,
    summary: "",
    get: |_, _| String::new(),
    set: |_, _, _| Ok(()),
    bytes: None,
};

/// Builds a row for a field of [`Settings`], by the field type's [`Value`].
macro_rules! field {
    ($field:ident { $($rest:tt)* }) => {
        Parameter {
            get: |settings, _| Value::show(&settings.$field),
            set: |settings, row, text| {
                settings.$field = Value::parse(text, &row.kind)?;
                Ok(())
            },
            $($rest)*
            ..ROW
        }
    };
}

/// The rows, in the order of `--help`.
pub(super) static WORKING: &[Parameter] = &[
    field!(port {
        name: "port",
        section: Section::Network,
        kind: Kind::Integer { min: 0, max: 65535 },
        default: "6379",
        changes: Changes::AtStart,
        summary: "TCP port; 0 takes any free one and logs which",
    }),
    field!(bind {
        name: "bind",
        section: Section::Network,
        kind: BIND,
        default: "127.0.0.1",
        changes: Changes::AtStart,
        summary: "Addresses to listen on, separated by spaces or commas; * is all IPv4, ::* all \
                  IPv6, and one after a - may be missing on this machine",
    }),
    field!(cluster_port {
        name: "cluster-port",
        section: Section::Network,
        kind: Kind::Integer { min: 0, max: 65535 },
        default: "0",
        changes: Changes::AtStart,
        summary: "TCP port for clients that know Redis Cluster, which are redirected there; 0 is \
                  none. Other nodes learn of it by gossip; in a cluster's file it is the node's \
                  cluster = \"host:port\"",
    }),
    field!(unixsocket {
        name: "unixsocket",
        section: Section::Network,
        kind: Kind::ANY_TEXT,
        changes: Changes::AtStart,
        summary: "Path of a Unix socket to listen on besides; empty for none",
    }),
    Parameter {
        name: "unixsocketperm",
        section: Section::Network,
        kind: PERMISSIONS,
        default: "0",
        changes: Changes::AtStart,
        summary: "Permissions of the Unix socket, such as 770; 0 leaves them to the umask",
        get: |settings, _| format!("{:o}", settings.unixsocketperm),
        set: |settings, _, text| {
            settings.unixsocketperm = permissions(text)?;
            Ok(())
        },
        ..ROW
    },
    field!(threads {
        name: "threads",
        section: Section::Network,
        kind: Kind::Integer { min: 0, max: 1024 },
        default: "0",
        changes: Changes::AtStart,
        summary: "Threads that serve connections; 0 is one for each processor core but one, which \
                  is left to the log and the system",
    }),
    field!(request_linger {
        name: "request-linger",
        section: Section::Network,
        default: "yes",
        summary: "Whether a thread sleeps for about 0.1 ms to gather requests, while it has many \
                  busy clients that all send pipelines or wait for syncs; saves processor time",
    }),
    field!(tcp_backlog {
        name: "tcp-backlog",
        section: Section::Network,
        kind: Kind::Integer {
            min: 1,
            max: INT_MAX
        },
        default: "511",
        changes: Changes::AtStart,
        summary: "Connections that may wait to be accepted",
    }),
    field!(tcp_keepalive_s {
        name: "tcp-keepalive",
        section: Section::Network,
        kind: Kind::Integer {
            min: 0,
            max: INT_MAX
        },
        default: "300",
        summary: "Seconds between probes of a silent connection; 0 sends none",
    }),
    field!(timeout_s {
        name: "timeout",
        section: Section::Network,
        kind: Kind::Integer {
            min: 0,
            max: INT_MAX
        },
        default: "0",
        summary: "Seconds after which an idle client is disconnected; 0 is never",
    }),
    field!(requirepass {
        name: "requirepass",
        bytes: Some(|settings| &mut settings.requirepass),
        section: Section::Security,
        kind: Kind::ANY_TEXT,
        summary: "Password of the default user; empty for none. Other users of the machine can \
                  read flags: prefer the file",
    }),
    field!(aclfile {
        name: "aclfile",
        section: Section::Security,
        kind: Kind::ANY_TEXT,
        changes: Changes::AtStart,
        summary: "File of users and what they may do, as Redis has it; empty for none. ACL SAVE \
                  writes it",
    }),
    field!(default_channels {
        name: "acl-pubsub-default",
        section: Section::Security,
        kind: DefaultChannels::WORDS.kind(),
        default: "resetchannels",
        summary: "Channels of a user or selector that is created through this node without any: all \
                  or none",
    }),
    field!(protected_mode {
        name: "protected-mode",
        section: Section::Security,
        default: "yes",
        summary: "While there is no password, serve clients on this machine only",
    }),
    field!(enable_debug_command {
        name: "enable-debug-command",
        section: Section::Security,
        kind: DebugAccess::WORDS.kind(),
        default: "no",
        changes: Changes::AtStart,
        summary: "Who may use DEBUG: nobody, everybody, or clients on this machine",
    }),
    field!(data {
        name: "data",
        section: Section::Data,
        kind: DIRECTORY,
        default: "./data",
        changes: Changes::AtStart,
        summary: "Directory of the log and the checkpoints; created if absent, one node each",
    }),
    Parameter {
        name: "dir",
        view_of: Some("data"),
        section: Section::Data,
        kind: DIRECTORY,
        default: "./data",
        changes: Changes::AtStart,
        summary: "The data directory",
        get: |settings, _| settings.data.show(),
        set: |settings, row, text| {
            settings.data = Value::parse(text, &row.kind)?;
            Ok(())
        },
        ..ROW
    },
    Parameter {
        name: "dbfilename",
        section: Section::Data,
        kind: FILE_NAME,
        default: "dump.rdb",
        changes: Changes::AtStart,
        summary: "File in the data directory to which SAVE and BGSAVE write all keys, for backups",
        get: |settings, _| settings.dbfilename.clone(),
        set: |settings, _, text| {
            settings.dbfilename = file_name(text)?;
            Ok(())
        },
        ..ROW
    },
    field!(rdb {
        name: "rdb",
        section: Section::Data,
        kind: Kind::Switch,
        default: "yes",
        summary: "Whether that file is written; with no, SAVE and BGSAVE only write a checkpoint",
    }),
    Parameter {
        name: "rdb-field-version",
        section: Section::Data,
        kind: Kind::Choice(&["10", "12", "80"]),
        default: "12",
        summary: "RDB version if hash fields expire: 12 for Redis 7.4, 80 for Valkey 9, 10 for \
                  older servers, without the times of fields",
        get: |settings, _| settings.rdb_field_version.to_string(),
        set: |settings, _, text| {
            let version = text.parse().ok().filter(|it| matches!(it, 10 | 12 | 80));
            settings.rdb_field_version =
                version.ok_or(Invalid::Fixed("argument must be 10, 12 or 80"))?;
            Ok(())
        },
        ..ROW
    },
    Parameter {
        name: "save",
        section: Section::Data,
        kind: SAVE_POINTS,
        summary: "Pairs of seconds and changes after which that file is written, and at shutdown",
        get: |settings, _| settings.save.clone(),
        set: |settings, _, text| {
            settings.save = save_points(text)?;
            Ok(())
        },
        ..ROW
    },
    field!(repl_backlog_bytes {
        name: "repl-backlog-size",
        section: Section::Data,
        kind: Kind::Memory { min: 1 },
        default: "1048576",
        summary: "Changes that are kept so that a Redis replica can reconnect without a snapshot",
    }),
    field!(repl_backlog_ttl_s {
        name: "repl-backlog-ttl",
        section: Section::Data,
        kind: Kind::Integer {
            min: 0,
            max: INT_MAX
        },
        default: "3600",
        summary: "Seconds for which they are kept after the last replica has left; 0 is no limit",
    }),
    field!(repl_ping_period_s {
        name: "repl-ping-replica-period",
        aliases: &["repl-ping-slave-period"],
        section: Section::Data,
        kind: Kind::Integer {
            min: 1,
            max: INT_MAX
        },
        default: "10",
        summary: "Seconds between two pings to Redis replicas",
    }),
    field!(repl_timeout_s {
        name: "repl-timeout",
        section: Section::Data,
        kind: Kind::Integer {
            min: 1,
            max: INT_MAX
        },
        default: "60",
        summary: "Seconds of silence after which replication to or from a Redis is disconnected",
    }),
    field!(repl_local_keys {
        name: "repl-local-keys",
        section: Section::Data,
        kind: Kind::Switch,
        default: "no",
        summary: "Serves SYNC and PSYNC with the keys of this node's groups, even if there are more",
    }),
    field!(fsync {
        name: "fsync",
        section: Section::Data,
        kind: Fsync::WORDS.kind(),
        default: "always",
        summary: "When a write is acknowledged: always (it is on disk), interval (the disk is at \
                  most a second behind), never (the system decides)",
    }),
    Parameter {
        name: "appendfsync",
        view_of: Some("fsync"),
        section: Section::Data,
        kind: APPENDFSYNC.kind(),
        default: "always",
        summary: "When a write is acknowledged",
        get: |settings, _| APPENDFSYNC.word(settings.fsync),
        set: |settings, _, text| {
            settings.fsync = APPENDFSYNC.value(text)?;
            Ok(())
        },
        ..ROW
    },
    field!(databases {
        name: "databases",
        section: Section::Data,
        kind: Kind::Integer { min: 1, max: 1024 },
        default: "16",
        changes: Changes::AtStart,
        summary: "Logical databases that SELECT can choose from",
    }),
    field!(checkpoint_log_size_bytes {
        name: "checkpoint-log-size",
        section: Section::Data,
        kind: Kind::Memory { min: 1 << 20 },
        default: "268435456",
        summary: "Log written since the last checkpoint before the next one is begun",
    }),
    field!(skip_entries {
        name: "skip-entries",
        section: Section::Data,
        kind: Kind::Text {
            placeholder: "ENTRIES",
            expected: "log entries as the node's log names them, such as 4711-9f3ac0de12345678",
        },
        default: "",
        changes: Changes::AtStart,
        summary: "Log entries that end the process at every start, and whose commands are therefore \
                  not run; the same on all members of their group",
    }),
    field!(open_transfer_rate_bytes {
        name: "open-transfer-rate",
        section: Section::Data,
        kind: Kind::Memory { min: 1 << 16 },
        default: "67108864",
        summary: "Bytes per second that an open prefix sends for repairs and rebalancing",
    }),
    field!(disk_reserve_bytes {
        name: "disk-reserve",
        section: Section::Data,
        kind: Kind::Memory { min: 0 },
        default: "67108864",
        summary: "Free disk space below which writes are refused and reads go on; 0 is no check",
    }),
    field!(election_period_ms {
        name: "election-period",
        section: Section::Replication,
        kind: Kind::Integer {
            min: 10,
            max: 60_000
        },
        default: "125",
        changes: Changes::AtStart,
        summary: "Milliseconds between looks at whether the leader is there; a crashed one is \
                  replaced after 2.4 to 3.2 of them. Must exceed the longest round trip in the group",
    }),
    field!(lease_duration_ms {
        name: "lease-duration",
        section: Section::Replication,
        kind: Kind::Integer {
            min: 10,
            max: 60_000
        },
        default: "200",
        changes: Changes::AtStart,
        summary: "Milliseconds for which members promise to follow no other leader, so that the \
                  one they have may read without asking. The same on all nodes",
    }),
    field!(clock_drift_per_mille {
        name: "clock-drift",
        section: Section::Replication,
        kind: Kind::Integer { min: 0, max: 500 },
        default: "200",
        changes: Changes::AtStart,
        summary: "Thousandths by which the clocks of two nodes may differ in speed; a leader ends \
                  its lease that much early. The default allows for time services that correct the \
                  clocks of both at their fastest",
    }),
    field!(lease_reads {
        name: "lease-reads",
        section: Section::Replication,
        default: "yes",
        summary: "Whether this node, as a leader, reads without asking while its lease holds; if \
                  not, a majority confirms each read, which needs no clocks",
    }),
    field!(thrifty_replication {
        name: "thrifty-replication",
        section: Section::Replication,
        default: "yes",
        summary: "Whether this node, as a busy leader, sends writes at once only to the fastest \
                  majority, and in batches of up to 5 ms to the other members",
    }),
    field!(peer_encryption {
        name: "peer-encryption",
        section: Section::Replication,
        kind: PeerEncryption::WORDS.kind(),
        default: "preferred",
        summary: "Encryption of the links to other nodes: preferred (where both sides can), required \
                  (nodes that do not encrypt are refused), off (for trusted networks)",
    }),
    field!(request_timeout_ms {
        name: "request-timeout",
        section: Section::Replication,
        kind: Kind::Integer {
            min: 1,
            max: INT_MAX
        },
        default: "10000",
        changes: Changes::AtStart,
        summary: "Milliseconds that a command waits for a leader before it fails: CLUSTERDOWN if \
                  it was not done, UNCERTAIN if that is not known",
    }),
    field!(maxmemory_bytes {
        name: "maxmemory",
        section: Section::Memory,
        kind: Kind::Memory { min: 0 },
        default: "0",
        summary: "Memory that all data on the node may take; 0 is no limit",
    }),
    field!(maxmemory_clients {
        name: "maxmemory-clients",
        section: Section::Memory,
        kind: CLIENTS_LIMIT,
        default: "auto",
        summary: "Memory for the buffers of all clients together; auto is an eighth of maxmemory \
                  plus 64mb, or without it a quarter of the memory; 0 is no limit",
    }),
    field!(maxmemory_policy {
        name: "maxmemory-policy",
        section: Section::Memory,
        kind: EvictionPolicy::WORDS.kind(),
        default: "noeviction",
        summary: "Which keys go when maxmemory is reached; noeviction refuses writes instead",
    }),
    field!(maxmemory_samples {
        name: "maxmemory-samples",
        section: Section::Memory,
        kind: Kind::Integer { min: 1, max: 64 },
        default: "5",
        summary: "Keys compared to choose the one that goes",
    }),
    field!(activedefrag {
        name: "activedefrag",
        section: Section::Memory,
        kind: Kind::Switch,
        default: "yes",
        summary: "Whether values are moved together in memory, so that the process shrinks with \
                  its data",
    }),
    field!(active_defrag_ignore_bytes {
        name: "active-defrag-ignore-bytes",
        section: Section::Memory,
        kind: Kind::Memory { min: 1 },
        default: "16777216",
        summary: "Wasted memory that is not worth moving values for",
    }),
    field!(lfu_log_factor {
        name: "lfu-log-factor",
        section: Section::Memory,
        kind: Kind::Integer {
            min: 0,
            max: INT_MAX
        },
        default: "10",
        summary: "How slowly the access counter of an LFU policy grows",
    }),
    field!(lfu_decay_time_minutes {
        name: "lfu-decay-time",
        section: Section::Memory,
        kind: Kind::Integer {
            min: 0,
            max: INT_MAX
        },
        default: "1",
        summary: "Minutes for that counter to lose one; 0 is never",
    }),
    field!(max_clients {
        name: "max-clients",
        aliases: &["maxclients"],
        section: Section::Limits,
        kind: Kind::Integer {
            min: 1,
            max: u32::MAX as i64
        },
        default: "10000",
        summary: "Clients connected at one time",
    }),
    Parameter {
        name: "client-output-buffer-limit",
        section: Section::Limits,
        kind: BUFFER_LIMITS,
        default: "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60",
        summary: "Replies that may wait for a client of a class: disconnected above the hard \
                  limit, or when above the soft one for so many seconds; 0 is no limit",
        get: |settings, _| settings.client_output_buffer_limit.show(),
        set: |settings, _, text| {
            let limits = settings.client_output_buffer_limit.changed(text)?;
            settings.client_output_buffer_limit = limits;
            Ok(())
        },
        ..ROW
    },
    Parameter {
        name: "notify-keyspace-events",
        section: Section::Limits,
        kind: EVENT_CLASSES,
        summary: "Which events of keys this node tells its subscribers of, by Redis's letters; \
                  an empty value is none",
        get: |settings, _| settings.notify_keyspace_events.clone(),
        set: |settings, _, text| {
            settings.notify_keyspace_events = event_classes(text)?;
            Ok(())
        },
        ..ROW
    },
    field!(tracking_table_max_keys {
        name: "tracking-table-max-keys",
        section: Section::Limits,
        kind: Kind::Integer {
            min: 0,
            max: i64::MAX
        },
        default: "1000000",
        summary: "Keys remembered for clients that keep copies of values; beyond it some are \
                  invalidated. 0 is no limit",
    }),
    field!(busy_reply_threshold_ms {
        name: "busy-reply-threshold",
        aliases: &["lua-time-limit"],
        section: Section::Limits,
        kind: Kind::Integer {
            min: 0,
            max: i64::MAX
        },
        default: "5000",
        summary: "Milliseconds for which others wait for a script; then they are told -BUSY, and \
                  may call SCRIPT KILL",
    }),
    field!(acllog_max_len {
        name: "acllog-max-len",
        section: Section::Limits,
        kind: Kind::Integer {
            min: 0,
            max: i64::MAX
        },
        default: "128",
        summary: "Entries kept in ACL LOG",
    }),
    field!(client_query_buffer_limit_bytes {
        name: "client-query-buffer-limit",
        section: Section::Limits,
        kind: Kind::Memory { min: 1 << 20 },
        default: "1073741824",
        summary: "Bytes of an unfinished request, beyond which the client is disconnected",
    }),
    field!(proto_max_bulk_len_bytes {
        name: "proto-max-bulk-len",
        section: Section::Limits,
        kind: Kind::Memory { min: 1 << 20 },
        default: "536870912",
        summary: "Bytes of the longest argument",
    }),
    field!(log_level {
        name: "log-level",
        section: Section::Logging,
        kind: LogLevel::WORDS.kind(),
        default: "info",
        summary: "The least severe messages to log",
    }),
    Parameter {
        name: "loglevel",
        view_of: Some("log-level"),
        section: Section::Logging,
        kind: LOGLEVEL.kind(),
        default: "notice",
        summary: "The least severe messages to log",
        get: |settings, _| LOGLEVEL.word(settings.log_level),
        set: |settings, _, text| {
            settings.log_level = LOGLEVEL.value(text)?;
            Ok(())
        },
        ..ROW
    },
    field!(logfile {
        name: "logfile",
        section: Section::Logging,
        kind: Kind::ANY_TEXT,
        changes: Changes::AtStart,
        summary: "File that the log is appended to, opened anew on SIGHUP; empty for standard error",
    }),
    field!(log_format {
        name: "log-format",
        section: Section::Logging,
        kind: LogFormat::WORDS.kind(),
        default: "text",
        changes: Changes::AtStart,
        summary: "Lines for people, or one JSON object a line",
    }),
    field!(slowlog_log_slower_than_us {
        name: "slowlog-log-slower-than",
        section: Section::Monitoring,
        kind: Kind::Integer {
            min: -1,
            max: i64::MAX
        },
        default: "10000",
        summary: "Microseconds above which a command is kept in SLOWLOG; 0 keeps all, -1 none",
    }),
    field!(slowlog_max_len {
        name: "slowlog-max-len",
        section: Section::Monitoring,
        kind: Kind::Integer {
            min: 0,
            max: i64::MAX
        },
        default: "128",
        summary: "Commands kept in SLOWLOG",
    }),
    field!(latency_monitor_threshold_ms {
        name: "latency-monitor-threshold",
        section: Section::Monitoring,
        kind: Kind::Integer {
            min: 0,
            max: i64::MAX
        },
        default: "0",
        summary: "Milliseconds from which an event is kept for LATENCY; 0 keeps none",
    }),
    field!(latency_tracking {
        name: "latency-tracking",
        section: Section::Monitoring,
        default: "yes",
        summary: "Keep a histogram of each command's latencies",
    }),
    field!(latency_tracking_info_percentiles {
        name: "latency-tracking-info-percentiles",
        section: Section::Monitoring,
        kind: PERCENTILES,
        default: "50 99 99.9",
        summary: "Percentiles that INFO latencystats shows",
    }),
    field!(trace_endpoint {
        name: "trace-endpoint",
        section: Section::Monitoring,
        kind: traces::ENDPOINT,
        changes: Changes::AtStart,
        summary: "Collector that gets spans as OTLP over HTTP, such as http://localhost:4318",
    }),
    field!(trace_sample_ratio {
        name: "trace-sample-ratio",
        section: Section::Monitoring,
        kind: traces::RATIO,
        default: "0.01",
        summary: "Share of commands that are traced, unless the client's traceparent decides",
    }),
];

/// Returns the settings with the table's defaults.
pub(super) fn defaults() -> Settings {
    let mut settings = Settings::blank();
    inert::fill(&mut settings);
    for row in all() {
        row.apply(&mut settings, row.default)
            .expect("a default is a value, as the tests check");
    }
    // Defaults do not count as given.
    settings.encodings = Encodings::default();
    settings
}
