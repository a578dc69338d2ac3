//! Redis parameters about features that this server lacks: other persistence files, masters and
//! replicas, manual slot assignment, TLS between nodes.
//!
//! Each has Redis's name, default and bounds, so that scripts and charts that set or compare them
//! keep working. A parameter that would promise a missing feature (`tls-cluster`) accepts only its
//! default.

use super::inert::{COUNT, INT_MAX, SECONDS, at_start, fixed, inert};
use super::parameter::Parameter;
use super::value::{Invalid, Kind};

const TEXT: Kind = Kind::ANY_TEXT;
const SWITCH: Kind = Kind::Switch;
const SIZE: Kind = Kind::Memory { min: 0 };
const PORT: Kind = range(0, 65535);

const fn range(min: i64, max: i64) -> Kind {
    Kind::Integer { min, max }
}

/// Builds the rows. They are grouped by reason, which is their summary; each has a constructor
/// (when it can be set), a name, an optional alias, a kind and a default.
macro_rules! rows {
    ($($reason:literal { $($make:ident $name:literal $(or $alias:literal)? : $kind:expr, $default:literal;)* })*) => {
        &[$($(Parameter {
            aliases: &[$($alias)?],
            ..$make($name, $kind, $default, $reason)
        },)*)*]
    };
}

pub(super) static ROWS: &[Parameter] = rows! {
    "The log and its checkpoints have forms and rules of their own" {
        at_start "rdbchecksum": SWITCH, "yes";
        inert "aof-use-rdb-preamble": SWITCH, "yes";
        inert "aof-rewrite-incremental-fsync": SWITCH, "yes";
        inert "aof-timestamp-enabled": SWITCH, "no";
        inert "aof-disable-auto-gc": SWITCH, "no";
        inert "no-appendfsync-on-rewrite": SWITCH, "no";
        inert "rdb-save-incremental-fsync": SWITCH, "yes";
        inert "aof-load-broken": SWITCH, "no";
        inert "aof-load-broken-max-size": SIZE, "4194304";
        inert "aof-load-corrupt-tail-max-size": SIZE, "0";
        inert "rdb-version-check": Kind::Choice(&["strict", "relaxed"]), "strict";
        inert "rdb-del-sync-files": SWITCH, "no";
        inert "sanitize-dump-payload": Kind::Choice(&["no", "yes", "clients"]), "no";
    }
    "Groups replicate by consensus, and replication with Redis has no such option" {
        inert "repl-disable-tcp-nodelay": SWITCH, "no";
        inert "repl-diskless-load": Kind::Choice(&["disabled", "on-empty-db", "swapdb"]), "disabled";
        inert "repl-diskless-sync": SWITCH, "yes";
        inert "repl-diskless-sync-delay": SECONDS, "5";
        inert "repl-diskless-sync-max-replicas": SECONDS, "0";
        inert "replica-announce-ip" or "slave-announce-ip": TEXT, "";
        inert "replica-announce-port" or "slave-announce-port": PORT, "0";
        inert "dual-channel-replication-enabled": SWITCH, "no";
        inert "replica-full-sync-buffer-limit": SIZE, "0";
        inert "replica-announced": SWITCH, "yes";
        inert "replica-ignore-disk-write-errors": SWITCH, "no";
        inert "replica-ignore-maxmemory" or "slave-ignore-maxmemory": SWITCH, "yes";
        inert "replica-lazy-flush" or "slave-lazy-flush": SWITCH, "no";
        inert "propagation-error-behavior": Kind::Choice(&["ignore", "panic", "panic-on-replicas"]), "ignore";
    }
    "What nodes are called and who serves what follows from the cluster's file and the groups" {
        at_start "cluster-config-file": TEXT, "nodes.conf";
        inert "cluster-allow-pubsubshard-when-down": SWITCH, "yes";
        inert "cluster-allow-reads-when-down": SWITCH, "no";
        inert "cluster-allow-replica-migration": SWITCH, "yes";
        inert "cluster-announce-bus-port": PORT, "0";
        inert "cluster-announce-hostname": TEXT, "";
        inert "cluster-announce-human-nodename": TEXT, "";
        inert "cluster-announce-ip": TEXT, "";
        inert "cluster-announce-port": PORT, "0";
        inert "cluster-announce-tls-port": PORT, "0";
        inert "cluster-announce-client-ipv4": TEXT, "";
        inert "cluster-announce-client-ipv6": TEXT, "";
        inert "cluster-announce-client-port": PORT, "0";
        inert "cluster-announce-client-tls-port": PORT, "0";
        inert "cluster-blacklist-ttl": COUNT, "60";
        inert "cluster-compatibility-sample-ratio": range(0, 100), "0";
        inert "cluster-config-save-behavior": TEXT, "sync";
        at_start "cluster-databases": range(1, INT_MAX), "1";
        inert "cluster-manual-failover-timeout": COUNT, "5000";
        inert "cluster-slot-migration-handoff-max-lag-bytes": SIZE, "1048576";
        inert "cluster-slot-migration-log-max-len": COUNT, "1000";
        inert "cluster-slot-migration-write-pause-timeout": COUNT, "10000";
        inert "slot-migration-max-failover-repl-bytes": TEXT, "0";
        inert "availability-zone": TEXT, "";
        inert "cluster-link-sendbuf-limit": SIZE, "0";
        inert "cluster-migration-barrier": SECONDS, "1";
        inert "cluster-node-timeout": COUNT, "15000";
        inert "cluster-preferred-endpoint-type": Kind::Choice(&["ip", "hostname", "unknown-endpoint"]), "ip";
        inert "cluster-replica-no-failover" or "cluster-slave-no-failover": SWITCH, "no";
        inert "cluster-replica-validity-factor" or "cluster-slave-validity-factor": SECONDS, "10";
        inert "cluster-require-full-coverage": SWITCH, "yes";
    }
    "Defragmentation and the allocator set their own pace" {
        inert "active-defrag-cycle-min": range(1, 99), "1";
        inert "active-defrag-cycle-max": range(1, 99), "25";
        inert "active-defrag-cycle-us": range(0, 100_000), "500";
        inert "active-defrag-max-scan-fields": range(1, i64::MAX), "1000";
        inert "active-defrag-threshold-lower": range(0, 1000), "10";
        inert "active-defrag-threshold-upper": range(0, 1000), "100";
        inert "jemalloc-bg-thread": SWITCH, "yes";
        at_start "disable-thp": SWITCH, "yes";
    }
    "Eviction is a part of the log and takes what time it needs" {
        inert "maxmemory-eviction-tenacity": range(0, 100), "10";
    }
    "How the process runs is the business of whoever starts it" {
        at_start "always-show-logo": SWITCH, "no";
        at_start "set-proc-title": SWITCH, "yes";
        at_start "server_cpulist" or "server-cpulist": TEXT, "";
        at_start "bio_cpulist" or "bio-cpulist": TEXT, "";
        at_start "aof_rewrite_cpulist" or "aof-rewrite-cpulist": TEXT, "";
        at_start "bgsave_cpulist" or "bgsave-cpulist": TEXT, "";
        at_start "socket-mark-id": COUNT, "0";
        at_start "io-threads-do-reads": SWITCH, "no";
        at_start "enable-protected-configs": DEBUG_ACCESS, "no";
        at_start "syslog-ident": TEXT, "redis";
        at_start "syslog-facility": FACILITY, "local0";
        inert "bind-source-addr": TEXT, "";
        inert "crash-log-enabled": SWITCH, "yes";
        inert "crash-memcheck-enabled": SWITCH, "yes";
        inert "ignore-warnings": TEXT, "";
        inert "locale-collate": TEXT, "";
        inert "oom-score-adj": Kind::Choice(&["no", "yes", "relative", "absolute"]), "no";
        inert "oom-score-adj-values": TEXT, "0 200 800";
        inert "proc-title-template": TEXT, "{title} {listen-addr} {server-mode}";
    }
    "SIGTERM and SIGINT finish what was accepted and write a checkpoint" {
        inert "shutdown-on-sigint": SHUTDOWN, "default";
        inert "shutdown-on-sigterm": SHUTDOWN, "default";
        inert "shutdown-timeout": SECONDS, "10";
    }
    "Connections are accepted and read in batches that need no tuning" {
        inert "lookahead": range(1, INT_MAX), "16";
        inert "max-new-connections-per-cycle": range(1, 1000), "10";
        inert "max-new-tls-connections-per-cycle": range(1, 1000), "1";
        inert "prefetch-batch-max-size": range(0, 128), "16";
    }
    "Connections use plain TCP or Unix sockets" {
        at_start "mptcp": SWITCH, "no";
        at_start "repl-mptcp": SWITCH, "no";
        fixed "rdma-port": PORT, "0";
        inert "rdma-bind": TEXT, "";
        inert "rdma-completion-vector": range(-1, 1024), "-1";
        inert "rdma-rx-size": SIZE, "1048576";
    }
    "These statistics are not kept, or have fixed limits: see SLOWLOG and PREFIX STATS" {
        inert "cluster-slot-stats-enabled": TEXT, "no";
        inert "commandlog-large-reply-max-len": COUNT, "128";
        inert "commandlog-large-request-max-len": COUNT, "128";
        inert "commandlog-reply-larger-than": TEXT, "1048576";
        inert "commandlog-request-larger-than": TEXT, "1048576";
        inert "key-memory-histograms": SWITCH, "no";
        inert "slowlog-entry-max-argc": COUNT, "32";
        inert "slowlog-entry-max-string-len": SIZE, "128";
    }
    "There are no arrays, vector sets or idempotent producers of streams" {
        inert "array-slice-size": COUNT, "4096";
        inert "array-sparse-kmax": COUNT, "10";
        inert "array-sparse-kmin": COUNT, "5";
        inert "stream-idmp-duration": COUNT, "100";
        inert "stream-idmp-maxsize": COUNT, "100";
        inert "vset-force-single-threaded-execution": SWITCH, "no";
    }
    "Replies are always those of Redis" {
        inert "extended-redis-compatibility": SWITCH, "no";
    }
    "A group chooses the seed of its tables itself" {
        at_start "hash-seed": TEXT, "";
    }
    "Keys expire and are evicted during an import too" {
        fixed "import-mode": SWITCH, "no";
    }
    "Certificates are read again on SIGHUP and CONFIG SET" {
        inert "tls-auto-reload-interval": SECONDS, "0";
    }
    "There are no modules" {
        at_start "enable-module-command": DEBUG_ACCESS, "no";
    }
    "The log goes to standard error or to --logfile" {
        at_start "syslog-enabled": SWITCH, "no";
        inert "log-timestamp-format": Kind::Choice(&["legacy", "iso8601", "milliseconds"]), "legacy";
        inert "hide-user-data-from-log": SWITCH, "no";
    }
    "Links between nodes have their own TLS: see --peer-encryption" {
        fixed "tls-cluster": SWITCH, "no";
    }
    "Keys are always agreed on by elliptic curves" {
        inert "tls-dh-params-file": TEXT, "";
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
