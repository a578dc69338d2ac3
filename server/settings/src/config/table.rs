//! The parameters that have an effect.

use bailiwick_state_machine::acl::DefaultChannels;

use super::client_memory::CLIENTS_LIMIT;
use super::compound::{
    BIND, BUFFER_LIMITS, DIRECTORY, ENTRY_NAMES, EVENT_CLASSES, FILE_NAME, PERCENTILES,
    PERMISSIONS, SAVE_POINTS, permissions,
};
use super::encodings::Encodings;
use super::inert;
use super::parameter::{Parameter, Section, all, rows};
use super::settings::{
    ClientView, ClusterRedirects, DebugAccess, EvictionPolicy, Fsync, LogFormat, LogLevel,
    PeerEncryption, Settings, Storage,
};
use super::traces;
use super::value::{
    COUNT, INT, INT_MAX, Invalid, Kind, PORT, SIZE, SWITCH, TEXT, Value as _, parse_memory, range,
};
use super::words::{APPENDFSYNC, LOGLEVEL, Word};

/// The rows, in the order of `--help`.
pub(super) static WORKING: &[Parameter] = rows! {
    Section::Network.row() => {
        port "port": PORT, "6379", AtStart,
            "TCP port; 0 picks a free port and logs it";
        bind "bind": BIND, "127.0.0.1", AtStart,
            "Addresses to listen on, separated by spaces or commas; * is all IPv4, ::* all IPv6, \
             and an address prefixed with - is skipped if unavailable";
        cluster_port "cluster-port": PORT, "0", AtStart,
            "TCP port for Redis Cluster clients, which get redirections there; 0 disables it. \
             Other nodes learn of it by gossip; in a cluster's file it is the node's cluster = \
             \"host:port\"";
        cluster_redirects "cluster-redirects": ClusterRedirects::WORDS.kind(), "yes", AtRunTime,
            "Whether cluster-port answers MOVED for the slots of other nodes; with keys, it serves \
             any shard subscriber; with no, it also forwards requests";
        cluster_slots_all_nodes "cluster-slots-all-nodes": SWITCH, "no", AtRunTime,
            "Whether CLUSTER SLOTS lists nodes that have no slots or are down, as replicas; Jedis \
             needs this to survive the restart of a node";
        client_view "client-view": ClientView::WORDS.kind(), "member", AtRunTime,
            "What clients see on the other ports: standalone is one Redis master, which suits all \
             libraries; unified also makes CLIENT, SLOWLOG, MONITOR, HOTKEYS and CONFIG SET cover \
             all nodes; member shows the node's role and its cluster";
        unixsocket "unixsocket": TEXT, "", AtStart,
            "Path of a Unix socket to also listen on; empty for none";
        "unixsocketperm": PERMISSIONS, "0", AtStart,
            "Permissions of the Unix socket, such as 770; 0 leaves them to the umask"
            {
                get: |settings, _| format!("{:o}", settings.unixsocketperm),
                set: |settings, _, text| {
                    settings.unixsocketperm = permissions(text)?;
                    Ok(())
                },
            };
        threads "threads": range(0, 1024), "0", AtStart,
            "Threads that serve connections; 0 uses all CPU cores but one, which is left for the \
             log and the system";
        joining.shards "shards": range(1, 64), "1", AtStart,
            "Shards (groups) across which a standalone node divides its keys, each on its own \
             core; commands with keys in several shards work, but are slower";
        request_linger "request-linger": SWITCH, "yes", AtRunTime,
            "Whether a thread sleeps for about 0.1 ms to gather requests, while it has many busy \
             clients that all send pipelines or wait for syncs; saves CPU time";
        tcp_backlog "tcp-backlog": range(1, INT_MAX), "511", AtStart,
            "Connections that may wait to be accepted";
        tcp_keepalive_s "tcp-keepalive": INT, "300", AtRunTime,
            "Seconds between keepalive probes of an idle connection; 0 sends none";
        timeout_s "timeout": INT, "0", AtRunTime,
            "Seconds after which an idle client is disconnected; 0 is never";
    }
    Section::Security.row() => {
        requirepass "requirepass": TEXT, "", AtRunTime,
            "Password of the default user; empty for none. Other users of the machine can read \
             flags: prefer the file"
            { bytes: Some(|settings| &mut settings.requirepass) };
        aclfile "aclfile": TEXT, "", AtStart,
            "File of users and their permissions, in Redis's ACL format; empty for none. ACL SAVE \
             writes it";
        default_channels "acl-pubsub-default":
            DefaultChannels::WORDS.kind(), "resetchannels", AtRunTime,
            "Default channel permissions of a user or selector created through this node: all or \
             none";
        protected_mode "protected-mode": SWITCH, "yes", AtRunTime,
            "While there is no password, serve clients on this machine only";
        enable_debug_command "enable-debug-command": DebugAccess::WORDS.kind(), "no", AtStart,
            "Who may use DEBUG: nobody, everybody, or clients on this machine";
    }
    Section::Data.row() => {
        storage "storage": Storage::WORDS.kind(), "disk", AtStart,
            "Where data is kept: disk; tiered, where values beyond maxmemory are only on disk; or \
             memory, for a cache that needs no disk, where a restart loses all data that is \
             neither on other nodes nor in the RDB file";
        memory_dir "memory-dir": DIRECTORY, "/dev/shm", AtStart,
            "Directory on a tmpfs for the log and checkpoints of a node with storage memory that \
             has shards or is in a cluster";
        data "data": DIRECTORY, "./data", AtStart,
            "Directory of the log and the checkpoints; created if absent; each node needs its own";
        data "dir": DIRECTORY, "./data", AtStart,
            "The data directory"
            { view_of: Some("data") };
        dbfilename "dbfilename": FILE_NAME, "dump.rdb", AtStart,
            "RDB file in the data directory to which SAVE and BGSAVE write the keys of this node's \
             groups";
        rdb "rdb": SWITCH, "yes", AtRunTime,
            "Whether the RDB file is written; with no, SAVE and BGSAVE only write a checkpoint";
        rdb_field_version "rdb-field-version": Kind::Choice(&["10", "12", "80"]), "12", AtRunTime,
            "RDB version if hash fields expire: 12 for Redis 7.4, 80 for Valkey 9, 10 for older \
             servers, without field expiry times"
            {
                set: |settings, _, text| {
                    let version = text.parse().ok().filter(|it| matches!(it, 10 | 12 | 80));
                    settings.rdb_field_version =
                        version.ok_or(Invalid::Fixed("argument must be 10, 12 or 80"))?;
                    Ok(())
                },
            };
        save "save": SAVE_POINTS, "", AtRunTime,
            "Pairs of seconds and changes after which the RDB file is written; if set, it is also \
             written at shutdown";
        repl_backlog_bytes "repl-backlog-size": Kind::Memory { min: 1 }, "1048576", AtRunTime,
            "Size of the backlog of changes, from which a Redis replica can reconnect without a \
             snapshot";
        repl_backlog_ttl_s "repl-backlog-ttl": INT, "3600", AtRunTime,
            "Seconds for which the backlog is kept after the last replica has left; 0 is no limit";
        repl_ping_period_s "repl-ping-replica-period" or "repl-ping-slave-period":
            range(1, INT_MAX), "10", AtRunTime,
            "Seconds between two pings to Redis replicas";
        repl_timeout_s "repl-timeout": range(1, INT_MAX), "60", AtRunTime,
            "Seconds of silence after which replication to or from a Redis server is disconnected";
        repl_local_keys "repl-local-keys": SWITCH, "no", AtRunTime,
            "Serves SYNC and PSYNC with the keys of this node's groups, even if other groups exist";
        repl_region "repl-region": super::joining::NAME, "", AtRunTime,
            "Region where the clients of SYNC and PSYNC keep their copies, for prefixes with a \
             WITHIN rule";
        fsync "fsync": Fsync::WORDS.kind(), "always", AtRunTime,
            "When a write is acknowledged: always (it is on disk), interval (the disk is at most a \
             second behind), never (the operating system decides when to flush)";
        "appendfsync": APPENDFSYNC.kind(), "always", AtRunTime,
            "When a write is acknowledged"
            {
                view_of: Some("fsync"),
                get: |settings, _| APPENDFSYNC.word(settings.fsync),
                set: |settings, _, text| {
                    settings.fsync = APPENDFSYNC.value(text)?;
                    Ok(())
                },
            };
        databases "databases": range(1, 1024), "16", AtStart,
            "Logical databases that SELECT can choose from; the number can be raised, but not lowered";
        checkpoint_log_size_bytes "checkpoint-log-size": SIZE, "0", AtRunTime,
            "Log written since the last checkpoint before the next checkpoint starts; 0 is four \
             times the last checkpoint, and at least 256mb"
            {
                set: |settings, _, text| {
                    settings.checkpoint_log_size_bytes = match parse_memory(text)? {
                        0 => 0,
                        _ => u64::parse(text, &Kind::Memory { min: 1 << 20 })?,
                    };
                    Ok(())
                },
            };
        skip_entries "skip-entries": ENTRY_NAMES, "", AtStart,
            "Log entries to skip because they crash the process at every start; their commands are \
             not run. Must be the same on all members of their group";
        open_transfer_rate_bytes "open-transfer-rate":
            Kind::Memory { min: 1 << 16 }, "67108864", AtRunTime,
            "Bytes per second that an open prefix sends for repairs and rebalancing";
        disk_reserve_bytes "disk-reserve": SIZE, "67108864", AtRunTime,
            "Free disk space below which writes are refused and reads continue; 0 disables the \
             check";
    }
    Section::Replication.row() => {
        election_period "election-period": range(10, 60_000), "125", AtStart,
            "Milliseconds between checks for a leader; a crashed leader is replaced after 2.4 to \
             3.2 periods. Unless it is set, it grows with the round trips in each group";
        lease_duration "lease-duration": range(10, 60_000), "200", AtStart,
            "Milliseconds for which a leader may read without asking other members; the same on all \
             nodes. Unless it is set, it grows with the round trips in each group";
        clock_drift_per_mille "clock-drift": range(0, 500), "200", AtStart,
            "Maximum difference in clock speed between two nodes, in thousandths; a leader ends \
             its lease that much early. The default allows for time services that correct both \
             clocks at their maximum rate";
        lease_reads "lease-reads": SWITCH, "yes", AtRunTime,
            "Whether this node, as a leader, serves reads locally while its lease is valid; if \
             not, a majority confirms each read, which needs no clocks";
        thrifty_replication "thrifty-replication": SWITCH, "yes", AtRunTime,
            "Whether this node, as a busy leader, sends writes at once only to the fastest \
             majority, and in batches of up to 5 ms to the other members";
        upgrade_finish_after_s "upgrade-finish-after": range(0, INT_MAX), "86400", AtRunTime,
            "Seconds for which all nodes must have run this version before an upgrade finishes \
             automatically and can no longer be rolled back; 0 waits for CLUSTER UPGRADE FINISH";
        peer_encryption "peer-encryption": PeerEncryption::WORDS.kind(), "preferred", AtRunTime,
            "Encryption of the links to other nodes: preferred (where both sides can), required \
             (nodes that do not encrypt are refused), off (for trusted networks)";
        request_timeout_ms "request-timeout": range(1, INT_MAX), "10000", AtStart,
            "Milliseconds that a command waits for a leader before it fails: CLUSTERDOWN if it was \
             not executed, UNCERTAIN if the outcome is unknown";
        replace_after_s "replace-after": range(5, INT_MAX), "600", AtRunTime,
            "Seconds after which an unresponsive node is replaced in the groups that have a rule; \
             the value on the root group's leader applies";
        functions_require_all_groups "functions-require-all-groups": SWITCH, "no", AtRunTime,
            "Whether FUNCTION LOAD, DELETE, FLUSH and RESTORE, and SCRIPT FLUSH, wait for unreachable \
             groups, and reply UNCERTAIN unless every group has the change";
    }
    Section::Memory.row() => {
        maxmemory_bytes "maxmemory": SIZE, "0", AtRunTime,
            "Memory limit for all data on the node, as a size or a percentage of the memory of the \
             machine or container; 0 is no limit";
        spill_above_bytes "spill-above": SIZE, "0", AtRunTime,
            "Memory use above which values with STORE disk or storage tiered go to disk, if that \
             is less than maxmemory; 0 for maxmemory";
        maxmemory_clients "maxmemory-clients": CLIENTS_LIMIT, "auto", AtRunTime,
            "Memory for the buffers of all clients together; auto is an eighth of maxmemory plus \
             64mb, or a quarter of the memory if maxmemory is not set; 0 is no limit";
        maxmemory_policy "maxmemory-policy": EvictionPolicy::WORDS.kind(), "noeviction", AtRunTime,
            "Which keys are evicted when maxmemory is reached; noeviction refuses writes instead";
        maxmemory_samples "maxmemory-samples": range(1, 64), "5", AtRunTime,
            "Keys sampled to choose a key to evict";
        activedefrag "activedefrag": SWITCH, "yes", AtRunTime,
            "Whether memory is defragmented, so that the process shrinks with its data";
        active_defrag_ignore_bytes "active-defrag-ignore-bytes":
            Kind::Memory { min: 1 }, "16777216", AtRunTime,
            "Fragmented memory below which defragmentation does not start";
        lfu_log_factor "lfu-log-factor": INT, "10", AtRunTime,
            "How slowly the access counter of an LFU policy grows";
        lfu_decay_time_minutes "lfu-decay-time": INT, "1", AtRunTime,
            "Minutes after which the LFU counter is decremented; 0 is never";
    }
    Section::Limits.row() => {
        max_clients "max-clients" or "maxclients": range(1, u32::MAX as i64), "10000", AtRunTime,
            "Maximum number of connected clients";
        "client-output-buffer-limit":
            BUFFER_LIMITS, "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60", AtRunTime,
            "Limits on pending replies for each class of client: a client is disconnected above \
             the hard limit, or after SECONDS above the soft limit; 0 is no limit"
            {
                get: |settings, _| settings.client_output_buffer_limit.show(),
                set: |settings, _, text| {
                    let limits = settings.client_output_buffer_limit.changed(text)?;
                    settings.client_output_buffer_limit = limits;
                    Ok(())
                },
            };
        notify_keyspace_events "notify-keyspace-events": EVENT_CLASSES, "", AtRunTime,
            "Keyspace events that this node publishes to its subscribers, with the same letters as \
             in Redis; an empty value is none";
        tracking_table_max_keys "tracking-table-max-keys": COUNT, "1000000", AtRunTime,
            "Keys tracked for client-side caching; beyond this limit some are invalidated. 0 is no \
             limit";
        busy_reply_threshold_ms "busy-reply-threshold" or "lua-time-limit":
            COUNT, "5000", AtRunTime,
            "Milliseconds for which other clients wait for a script; then they get -BUSY, and may \
             call SCRIPT KILL, which stops only EVAL_RO and EVALSHA_RO";
        acllog_max_len "acllog-max-len": COUNT, "128", AtRunTime,
            "Entries kept in ACL LOG";
        client_query_buffer_limit_bytes "client-query-buffer-limit":
            Kind::Memory { min: 1 << 20 }, "1073741824", AtRunTime,
            "Bytes of an unfinished request, beyond which the client is disconnected";
        proto_max_bulk_len_bytes "proto-max-bulk-len":
            Kind::Memory { min: 1 << 20 }, "536870912", AtRunTime,
            "Maximum size of an argument";
    }
    Section::Logging.row() => {
        log_level "log-level": LogLevel::WORDS.kind(), "info", AtRunTime,
            "The least severe messages to log";
        "loglevel": LOGLEVEL.kind(), "notice", AtRunTime,
            "The least severe messages to log"
            {
                view_of: Some("log-level"),
                get: |settings, _| LOGLEVEL.word(settings.log_level),
                set: |settings, _, text| {
                    settings.log_level = LOGLEVEL.value(text)?;
                    Ok(())
                },
            };
        logfile "logfile": TEXT, "", AtStart,
            "File that the log is appended to, reopened on SIGHUP; empty for standard error";
        log_format "log-format": LogFormat::WORDS.kind(), "text", AtStart,
            "Human-readable text, or one JSON object per line";
    }
    Section::Monitoring.row() => {
        slowlog_log_slower_than_us "slowlog-log-slower-than":
            range(-1, i64::MAX), "10000", AtRunTime,
            "Microseconds above which a command is kept in SLOWLOG; 0 keeps all, -1 none";
        slowlog_max_len "slowlog-max-len": COUNT, "128", AtRunTime,
            "Commands kept in SLOWLOG";
        latency_monitor_threshold_ms "latency-monitor-threshold": COUNT, "0", AtRunTime,
            "Minimum duration in milliseconds of an event kept for LATENCY; 0 keeps none";
        latency_tracking "latency-tracking": SWITCH, "yes", AtRunTime,
            "Keep a histogram of each command's latencies";
        latency_tracking_info_percentiles "latency-tracking-info-percentiles":
            PERCENTILES, "50 99 99.9", AtRunTime,
            "Percentiles that INFO latencystats shows";
        trace_endpoint "trace-endpoint": traces::ENDPOINT, "", AtStart,
            "Collector that gets spans as OTLP over HTTP, such as http://localhost:4318";
        trace_sample_ratio "trace-sample-ratio": traces::RATIO, "0.01", AtRunTime,
            "Share of commands that are traced, unless the client's traceparent decides";
    }
};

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
    settings.election_period.is_given = false;
    settings.lease_duration.is_given = false;
    settings
}
