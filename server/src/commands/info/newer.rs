//! The fields and sections that Redis 8 and Valkey 9 have added to INFO.
//!
//! As in [`redis`](super::redis), a field about something that never happens here is
//! zero. All threads that serve clients count as Redis's one I/O thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bailiwick_group::group::Group;
use bailiwick_keyspace::rdb::Crc;
use bailiwick_settings::clock;

use super::redis::zeros;
use super::state::client_bytes;
use super::{Lines, ratio};
use crate::node::Node;
use crate::node::key_sizes::SizeCounts;
use crate::node::stats::WorkerStats;

/// Time after its last request for which a client counts as active; the same as in Redis.
const ACTIVE_MS: i64 = 512;

pub(crate) fn server(lines: &mut Lines) {
    let build = Crc::of(env!("CARGO_PKG_VERSION").as_bytes());
    lines.field("redis_build_id", format_args!("{build:016x}"));
    lines.field("monotonic_clock", "POSIX clock_gettime");
    lines.field("atomicvar_api", "rust-std");
    // What a Redis says that another compiler has built.
    lines.field("gcc_version", "0.0.0");
}

pub(crate) fn clients(node: &Node, lines: &mut Lines) {
    let (clients, now_ms) = (node.clients.all(), clock::monotonic_ms());
    let times = clients
        .iter()
        .map(|it| it.active_ms.load(Ordering::Relaxed));
    lines.field(
        "active_clients",
        times.filter(|at_ms| now_ms - at_ms < ACTIVE_MS).count(),
    );
    let until_ms = node.pause.until_ms(true, now_ms);
    let (reason, actions) = match (until_ms, node.pause.until_ms(false, now_ms)) {
        (None, _) => ("none", "none"),
        (Some(_), None) => ("client_pause", "write"),
        (Some(_), Some(_)) => ("client_pause", "all"),
    };
    lines.field("paused_reason", reason);
    lines.field("paused_actions", actions);
    lines.field(
        "paused_timeout_milliseconds",
        until_ms.map_or(0, |at_ms| at_ms - now_ms),
    );
}

pub(crate) fn memory(node: &Node, lines: &mut Lines) {
    lines.field(
        "used_memory_peak_time",
        node.peak_memory_ms.load(Ordering::Relaxed) / 1000,
    );
    lines.field("mem_clients_normal_unshared", client_bytes(node));
    zeros(
        lines,
        &[
            "mem_clients_normal_shared",
            "mem_replica_full_sync_buffer",
            "mem_cluster_slot_migration_output_buffer",
            "mem_cluster_slot_migration_input_buffer",
            "mem_cluster_slot_migration_input_buffer_peak",
        ],
    );
}

pub(crate) fn threads(node: &Node, lines: &mut Lines) {
    let (reads, writes) = (sum(node, |it| &it.reads), sum(node, |it| &it.writes));
    let clients = node.clients.len();
    lines.field(
        "io_thread_0",
        format_args!("clients={clients},reads={reads},writes={writes}"),
    );
}

pub(crate) fn stats(node: &Node, lines: &mut Lines) {
    let (reads, requests) = (sum(node, |it| &it.reads), sum(node, |it| &it.processed));
    lines.field("eventloop_cycles_with_clients_processing", reads);
    lines.field("total_client_processing_events", reads);
    lines.field("avg_pipeline_length_sum", requests);
    lines.field("avg_pipeline_length_cnt", reads);
    lines.field(
        "avg_pipeline_length",
        format_args!("{:.2}", ratio(requests, reads)),
    );
    let disconnections = sum(node, |it| &it.query_limit_disconnections);
    lines.field("client_query_buffer_limit_disconnections", disconnections);
    let slow = node.slowlog.lock().totals;
    lines.field("slowlog_commands_count", slow.count);
    for (name, us) in [("max", slow.max_us), ("sum", slow.sum_us)] {
        let name = format!("slowlog_commands_time_ms_{name}");
        lines.field(&name, format_args!("{:.2}", ratio(us, 1000)));
    }
    zeros(
        lines,
        &[
            "io_threaded_total_prefetch_batches",
            "io_threaded_total_prefetch_entries",
        ],
    );
}

/// Counts all keys now.
pub(super) fn key_sizes(node: &Node, lines: &mut Lines) {
    write_sizes(&SizeCounts::of(&own_groups(node)), lines);
}

pub(super) fn recent_key_sizes(node: &Node, lines: &mut Lines) {
    write_sizes(&node.key_sizes.recent(own_groups(node)), lines);
}

fn write_sizes(counts: &SizeCounts, lines: &mut Lines) {
    counts
        .fields()
        .for_each(|(name, sizes)| lines.field(&name, sizes));
}

fn own_groups(node: &Node) -> Vec<Arc<Group>> {
    let groups = node.core.group_replicas.all();
    groups
        .values()
        .filter(|group| group.standing().serves())
        .cloned()
        .collect()
}

fn sum(node: &Node, of: fn(&WorkerStats) -> &AtomicU64) -> u64 {
    let workers = node.workers();
    workers
        .iter()
        .map(|worker| of(worker).load(Ordering::Relaxed))
        .sum()
}

/// Empty unless there are counts, as in Redis.
pub(super) fn hotkeys(node: &Node, lines: &mut Lines) {
    if let Some(status) = node.hotkeys.status() {
        lines.field("hotkeys-tracking-active", u8::from(status.is_active));
        lines.field("hotkeys-cmd-cpu-time", status.overhead.as_millis());
    }
}
