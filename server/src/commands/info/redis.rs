//! Fields of INFO that Redis monitoring tools read, but that say little about this server.
//!
//! Exporters, dashboards and alerts are made for Redis, and show a missing figure as a gap or an
//! error. Fields with a counterpart in this server have its value. Fields without one, such as
//! those about forked processes, have the value of a Redis where that never
//! happens.

use std::sync::atomic::Ordering;

use bailiwick_settings::system;
use bailiwick_state_machine::acl::Reason;
use bailiwick_state_machine::commands;

use super::state::Memory;
use super::{Lines, ratio};
use crate::clients::ClientFlag;
use crate::node::Node;
use crate::node::stats::CommandTotals;

/// Adds fields that are always zero.
pub(super) fn zeros(lines: &mut Lines, names: &[&str]) {
    for name in names {
        lines.field(name, 0);
    }
}

pub(crate) fn clients(node: &Node, lines: &mut Lines) {
    let clients = node.clients.all();
    let count = |flag| clients.iter().filter(|client| client.has(flag)).count();
    let watched = clients.iter().map(|client| {
        let watched = client.watched.load(Ordering::Relaxed);
        u64::from(watched)
    });
    lines.field("pubsub_clients", count(ClientFlag::Pubsub));
    lines.field("watching_clients", count(ClientFlag::Watching));
    lines.field("total_watched_keys", watched.sum::<u64>());
    let group_replicas = node.core.group_replicas.all();
    let has_gone = |id| node.core.group_replicas.wakeups.has_gone(id);
    let counts = group_replicas.values().filter_map(|group| {
        let others = group.standby().keys();
        Some(group.glance()?.waiters.key_counts(has_gone, &others))
    });
    let (keys, removed) = counts.fold((0, 0), |sum, keys| (sum.0 + keys.0, sum.1 + keys.1));
    lines.field("total_blocking_keys", keys);
    lines.field("total_blocking_keys_on_nokey", removed);
}

/// Asks the allocator how much memory it has from the system, and the process how much of that is
/// resident.
pub(crate) fn memory(memory: &Memory, lines: &mut Lines) {
    let (allocated, active, resident) = (memory.needed(), memory.committed, memory.resident);
    lines.field("allocator_allocated", allocated);
    lines.field("allocator_active", active);
    lines.field("allocator_resident", resident);
    lines.field("allocator_muzzy", 0);
    let mut compare = |name: &str, larger: u64, smaller: u64| {
        let share = ratio(larger, smaller);
        lines.field(&format!("{name}_ratio"), format_args!("{share:.2}"));
        lines.field(&format!("{name}_bytes"), larger as i64 - smaller as i64);
    };
    compare("allocator_frag", active, allocated);
    compare("allocator_rss", resident, active);
    compare("rss_overhead", resident, resident);
    for name in ["used_memory_vm_total", "used_memory_functions"] {
        lines.bytes(name, 0);
    }
    zeros(
        lines,
        &[
            "used_memory_vm_eval",
            "used_memory_scripts_eval",
            "used_memory_vm_functions",
            "mem_overhead_db_hashtable_rehashing",
        ],
    );
}

pub(super) fn persistence(node: &Node, lines: &mut Lines) {
    let loaded = node
        .core
        .group_replicas
        .loading
        .loaded_keys
        .load(Ordering::Relaxed);
    lines.field("rdb_last_load_keys_loaded", loaded);
    lines.field("current_fork_perc", "0.00");
    zeros(
        lines,
        &[
            "rdb_last_load_keys_expired",
            "current_cow_peak",
            "current_cow_size",
            "current_cow_size_age",
            "current_save_keys_processed",
            "current_save_keys_total",
            "aof_rewrites",
            "aof_rewrites_consecutive_failures",
            "aof_base_size",
            "aof_rewrite_buffer_length",
            "module_fork_in_progress",
            "module_fork_last_cow_size",
        ],
    );
}

pub(crate) fn stats(node: &Node, lines: &mut Lines) {
    let denied = node.users.log.lock().totals();
    for (name, reason) in [
        ("acl_access_denied_auth", Reason::Auth),
        ("acl_access_denied_cmd", Reason::Command),
        ("acl_access_denied_key", Reason::Key),
        ("acl_access_denied_channel", Reason::Channel),
        ("acl_access_denied_tls_cert", Reason::TlsCertificate),
    ] {
        lines.field(name, denied[reason as usize]);
    }
    lines.field("acl_cluster_version", node.users.cluster_version());
    let moved = &node.core.group_replicas.memory().moved_blocks;
    lines.field("active_defrag_hits", moved.load(Ordering::Relaxed));
    turns(node, lines);
    zeros(
        lines,
        &[
            "expire_cycle_cpu_milliseconds",
            "total_eviction_exceeded_time",
            "current_eviction_exceeded_time",
            "slave_expires_tracked_keys",
            "active_defrag_misses",
            "active_defrag_key_hits",
            "active_defrag_key_misses",
            "total_active_defrag_time",
            "current_active_defrag_time",
            "dump_payload_sanitizations",
            "io_threaded_reads_processed",
            "io_threaded_writes_processed",
            "reply_buffer_shrinks",
            "reply_buffer_expands",
        ],
    );
}

/// Writes the fields about Redis's event loop. Here a cycle is reading and serving the requests
/// that one client has sent, and the duration is processor time.
fn turns(node: &Node, lines: &mut Lines) {
    let workers = node.workers();
    let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    let reads: u64 = workers.iter().map(|worker| load(&worker.reads)).sum();
    let writes: u64 = workers.iter().map(|worker| load(&worker.writes)).sum();
    let totals = (0..commands::count()).map(|id| CommandTotals::of(&workers, id).nanos);
    let rate = node.rates.lock().mean();
    let each_us = if rate.reads > 0.0 {
        rate.cpu_us / rate.reads
    } else {
        0.0
    };
    lines.field("total_reads_processed", reads);
    lines.field("total_writes_processed", writes);
    lines.field("eventloop_cycles", reads);
    lines.field("eventloop_duration_sum", system::cpu_time().total_us());
    lines.field("eventloop_duration_cmd_sum", totals.sum::<u64>() / 1000);
    let per_second = rate.reads.round() as u64;
    lines.field("instantaneous_eventloop_cycles_per_sec", per_second);
    lines.field(
        "instantaneous_eventloop_duration_usec",
        each_us.round() as u64,
    );
}
