//! Redis parameters about things that this server lacks or does in another way: Redis's files for
//! persistence, its options for replicas, manual slot assignment, modules.
//!
//! Each has Redis's name, default and bounds, so that scripts and charts that set or compare them
//! keep working. A parameter that would promise a missing feature (`tls-cluster`) accepts only its
//! default.

use super::inert::{inert, only_default};
use super::parameter::{Parameter, rows};
use super::value::{COUNT, INT, INT_MAX, Invalid, Kind, PORT, SIZE, SWITCH, TEXT, range};

/// The rows, by the reason why they have no effect.
pub(super) static ROWS: &[Parameter] = rows! {
    inert("The log and its checkpoints have forms and rules of their own") => {
        "rdbchecksum": SWITCH, "yes", AtStart;
        "aof-use-rdb-preamble": SWITCH, "yes", AtRunTime;
        "aof-rewrite-incremental-fsync": SWITCH, "yes", AtRunTime;
        "aof-timestamp-enabled": SWITCH, "no", AtRunTime;
        "aof-disable-auto-gc": SWITCH, "no", AtRunTime;
        "no-appendfsync-on-rewrite": SWITCH, "no", AtRunTime;
        "rdb-save-incremental-fsync": SWITCH, "yes", AtRunTime;
        "aof-load-broken": SWITCH, "no", AtRunTime;
        "aof-load-broken-max-size": SIZE, "4194304", AtRunTime;
        "aof-load-corrupt-tail-max-size": SIZE, "0", AtRunTime;
        "rdb-version-check": Kind::Choice(&["strict", "relaxed"]), "strict", AtRunTime;
        "rdb-del-sync-files": SWITCH, "no", AtRunTime;
        "sanitize-dump-payload": Kind::Choice(&["no", "yes", "clients"]), "no", AtRunTime;
    }
    inert("Groups replicate by consensus, and replication with Redis has no such option") => {
        "repl-disable-tcp-nodelay": SWITCH, "no", AtRunTime;
        "repl-diskless-load":
            Kind::Choice(&["disabled", "on-empty-db", "swapdb"]), "disabled", AtRunTime;
        "repl-diskless-sync": SWITCH, "yes", AtRunTime;
        "repl-diskless-sync-delay": INT, "5", AtRunTime;
        "repl-diskless-sync-max-replicas": INT, "0", AtRunTime;
        "replica-announce-ip" or "slave-announce-ip": TEXT, "", AtRunTime;
        "replica-announce-port" or "slave-announce-port": PORT, "0", AtRunTime;
        "dual-channel-replication-enabled": SWITCH, "no", AtRunTime;
        "replica-full-sync-buffer-limit": SIZE, "0", AtRunTime;
        "replica-announced": SWITCH, "yes", AtRunTime;
        "replica-ignore-disk-write-errors": SWITCH, "no", AtRunTime;
        "replica-ignore-maxmemory" or "slave-ignore-maxmemory": SWITCH, "yes", AtRunTime;
        "replica-lazy-flush" or "slave-lazy-flush": SWITCH, "no", AtRunTime;
        "propagation-error-behavior":
            Kind::Choice(&["ignore", "panic", "panic-on-replicas"]), "ignore", AtRunTime;
    }
    inert(
        "What nodes are called and who serves what follows from the cluster's file and the groups"
    ) => {
        "cluster-config-file": TEXT, "nodes.conf", AtStart;
        "cluster-allow-pubsubshard-when-down": SWITCH, "yes", AtRunTime;
        "cluster-allow-reads-when-down": SWITCH, "no", AtRunTime;
        "cluster-allow-replica-migration": SWITCH, "yes", AtRunTime;
        "cluster-announce-bus-port": PORT, "0", AtRunTime;
        "cluster-announce-hostname": TEXT, "", AtRunTime;
        "cluster-announce-human-nodename": TEXT, "", AtRunTime;
        "cluster-announce-ip": TEXT, "", AtRunTime;
        "cluster-announce-port": PORT, "0", AtRunTime;
        "cluster-announce-tls-port": PORT, "0", AtRunTime;
        "cluster-announce-client-ipv4": TEXT, "", AtRunTime;
        "cluster-announce-client-ipv6": TEXT, "", AtRunTime;
        "cluster-announce-client-port": PORT, "0", AtRunTime;
        "cluster-announce-client-tls-port": PORT, "0", AtRunTime;
        "cluster-blacklist-ttl": COUNT, "60", AtRunTime;
        "cluster-compatibility-sample-ratio": range(0, 100), "0", AtRunTime;
        "cluster-config-save-behavior": TEXT, "sync", AtRunTime;
        "cluster-databases": range(1, INT_MAX), "1", AtStart;
        "cluster-manual-failover-timeout": COUNT, "5000", AtRunTime;
        "cluster-slot-migration-handoff-max-lag-bytes": SIZE, "1048576", AtRunTime;
        "cluster-slot-migration-log-max-len": COUNT, "1000", AtRunTime;
        "cluster-slot-migration-write-pause-timeout": COUNT, "10000", AtRunTime;
        "slot-migration-max-failover-repl-bytes": TEXT, "0", AtRunTime;
        "availability-zone": TEXT, "", AtRunTime;
        "cluster-link-sendbuf-limit": SIZE, "0", AtRunTime;
        "cluster-migration-barrier": INT, "1", AtRunTime;
        "cluster-node-timeout": COUNT, "15000", AtRunTime;
        "cluster-preferred-endpoint-type":
            Kind::Choice(&["ip", "hostname", "unknown-endpoint"]), "ip", AtRunTime;
        "cluster-replica-no-failover" or "cluster-slave-no-failover": SWITCH, "no", AtRunTime;
        "cluster-replica-validity-factor" or "cluster-slave-validity-factor": INT, "10", AtRunTime;
        "cluster-require-full-coverage": SWITCH, "yes", AtRunTime;
    }
    inert("Defragmentation and the allocator set their own pace") => {
        "active-defrag-cycle-min": range(1, 99), "1", AtRunTime;
        "active-defrag-cycle-max": range(1, 99), "25", AtRunTime;
        "active-defrag-cycle-us": range(0, 100_000), "500", AtRunTime;
        "active-defrag-max-scan-fields": range(1, i64::MAX), "1000", AtRunTime;
        "active-defrag-threshold-lower": range(0, 1000), "10", AtRunTime;
        "active-defrag-threshold-upper": range(0, 1000), "100", AtRunTime;
        "jemalloc-bg-thread": SWITCH, "yes", AtRunTime;
        "disable-thp": SWITCH, "yes", AtStart;
    }
    inert("Eviction is a part of the log and takes what time it needs") => {
        "maxmemory-eviction-tenacity": range(0, 100), "10", AtRunTime;
    }
    inert("How the process runs is the business of whoever starts it") => {
        "always-show-logo": SWITCH, "no", AtStart;
        "set-proc-title": SWITCH, "yes", AtStart;
        "server_cpulist" or "server-cpulist": TEXT, "", AtStart;
        "bio_cpulist" or "bio-cpulist": TEXT, "", AtStart;
        "aof_rewrite_cpulist" or "aof-rewrite-cpulist": TEXT, "", AtStart;
        "bgsave_cpulist" or "bgsave-cpulist": TEXT, "", AtStart;
        "socket-mark-id": COUNT, "0", AtStart;
        "io-threads-do-reads": SWITCH, "no", AtStart;
        "enable-protected-configs": DEBUG_ACCESS, "no", AtStart;
        "syslog-ident": TEXT, "redis", AtStart;
        "syslog-facility": FACILITY, "local0", AtStart;
        "bind-source-addr": TEXT, "", AtRunTime;
        "crash-log-enabled": SWITCH, "yes", AtRunTime;
        "crash-memcheck-enabled": SWITCH, "yes", AtRunTime;
        "ignore-warnings": TEXT, "", AtRunTime;
        "locale-collate": TEXT, "", AtRunTime;
        "oom-score-adj": Kind::Choice(&["no", "yes", "relative", "absolute"]), "no", AtRunTime;
        "oom-score-adj-values": TEXT, "0 200 800", AtRunTime;
        "proc-title-template": TEXT, "{title} {listen-addr} {server-mode}", AtRunTime;
    }
    inert("SIGTERM and SIGINT finish what was accepted and write a checkpoint") => {
        "shutdown-on-sigint": SHUTDOWN, "default", AtRunTime;
        "shutdown-on-sigterm": SHUTDOWN, "default", AtRunTime;
        "shutdown-timeout": INT, "10", AtRunTime;
    }
    inert("Connections are accepted and read in batches that need no tuning") => {
        "lookahead": range(1, INT_MAX), "16", AtRunTime;
        "max-new-connections-per-cycle": range(1, 1000), "10", AtRunTime;
        "max-new-tls-connections-per-cycle": range(1, 1000), "1", AtRunTime;
        "prefetch-batch-max-size": range(0, 128), "16", AtRunTime;
    }
    inert("Connections use plain TCP or Unix sockets") => {
        "mptcp": SWITCH, "no", AtStart;
        "repl-mptcp": SWITCH, "no", AtStart;
        "rdma-port": PORT, "0", AtStart { set: only_default };
        "rdma-bind": TEXT, "", AtRunTime;
        "rdma-completion-vector": range(-1, 1024), "-1", AtRunTime;
        "rdma-rx-size": SIZE, "1048576", AtRunTime;
    }
    inert("These statistics are not kept, or have fixed limits: see SLOWLOG and PREFIX STATS") => {
        "cluster-slot-stats-enabled": TEXT, "no", AtRunTime;
        "commandlog-large-reply-max-len": COUNT, "128", AtRunTime;
        "commandlog-large-request-max-len": COUNT, "128", AtRunTime;
        "commandlog-reply-larger-than": TEXT, "1048576", AtRunTime;
        "commandlog-request-larger-than": TEXT, "1048576", AtRunTime;
        "key-memory-histograms": SWITCH, "no", AtRunTime;
        "slowlog-entry-max-argc": COUNT, "32", AtRunTime;
        "slowlog-entry-max-string-len": SIZE, "128", AtRunTime;
    }
    inert("There are no arrays or vector sets") => {
        "array-slice-size": COUNT, "4096", AtRunTime;
        "array-sparse-kmax": COUNT, "10", AtRunTime;
        "array-sparse-kmin": COUNT, "5", AtRunTime;
        "vset-force-single-threaded-execution": SWITCH, "no", AtRunTime;
    }
    inert("Replies are always those of Redis") => {
        "extended-redis-compatibility": SWITCH, "no", AtRunTime;
    }
    inert("A group chooses the seed of its tables itself") => {
        "hash-seed": TEXT, "", AtStart;
    }
    inert("Keys expire and are evicted during an import too") => {
        "import-mode": SWITCH, "no", AtStart { set: only_default };
    }
    inert("Modules cannot be loaded") => {
        "enable-module-command": DEBUG_ACCESS, "no", AtStart;
    }
    inert("The log goes to standard error or to --logfile") => {
        "syslog-enabled": SWITCH, "no", AtStart;
        "log-timestamp-format":
            Kind::Choice(&["legacy", "iso8601", "milliseconds"]), "legacy", AtRunTime;
        "hide-user-data-from-log": SWITCH, "no", AtRunTime;
    }
    inert("Links between nodes have their own TLS: see --peer-encryption") => {
        "tls-cluster": SWITCH, "no", AtStart { set: only_default };
    }
    inert("Keys are always agreed on by elliptic curves") => {
        "tls-dh-params-file": TEXT, "", AtRunTime;
    }
};

const DEBUG_ACCESS: Kind = Kind::Choice(&["no", "yes", "local"]);

const FACILITY: Kind = Kind::Choice(&[
    "user", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
]);

/// Options for SHUTDOWN on a signal.
const SHUTDOWN: Kind = Kind::Checked {
    placeholder: "WORDS",
    expected: "default, or any of save, nosave, now and force",
    check: |text| {
        const WORDS: &[&str] = &["default", "save", "nosave", "now", "force"];
        let words: Vec<&str> = text.split_whitespace().collect();
        let is_known = |word: &&str| WORDS.iter().any(|known| known.eq_ignore_ascii_case(word));
        let has = |wanted: &str| words.iter().any(|word| word.eq_ignore_ascii_case(wanted));
        if words.is_empty() || !words.iter().all(is_known) {
            return Err(Invalid::Choice(WORDS));
        }
        if has("save") && has("nosave") {
            return Err(Invalid::Fixed(
                "shutdown options SAVE and NOSAVE can't be used simultaneously",
            ));
        }
        Ok(words.join(" ").to_ascii_lowercase())
    },
};
