//! Figures about the process, its clients and its keys, under the names that redis_exporter gives
//! them. Those about keys are sums over all groups of the node.

use std::sync::atomic::Ordering;

use bailiwick_group::attention::Condition;
use bailiwick_settings::config::EvictionPolicy;
use bailiwick_settings::system;

use super::exposition::{Exposition, Metric};
use super::groups::{GroupSample, KeyCounts};
use crate::commands::REDIS_VERSION;
use crate::counters;
use crate::node::Node;

static PROCESS: &[Metric<Node>] = &[
    ("redis_up", "Always 1.", |_| Some(1.0)),
    ("redis_uptime_in_seconds", "Time since the start.", |node| {
        Some(node.started.elapsed().as_secs() as f64)
    }),
    (
        "redis_loading_dump_file",
        "1 until the node accepts commands.",
        |node| Some(node.attention.has(Condition::Loading).into()),
    ),
    ("redis_cpu_sys_seconds_total", "System CPU time.", |_| {
        Some(system::cpu_time().system_s)
    }),
    ("redis_cpu_user_seconds_total", "User CPU time.", |_| {
        Some(system::cpu_time().user_s)
    }),
    (
        "redis_defrag_hits",
        "Blocks of memory that defragmentation has moved.",
        |node| {
            let moved = &node.core.group_replicas.memory().moved_blocks;
            Some(moved.load(Ordering::Relaxed) as f64)
        },
    ),
    ("redis_slowlog_length", "Entries in the slow log.", |node| {
        Some(node.slowlog.lock().len() as f64)
    }),
    (
        "redis_aof_current_size_bytes",
        "Size of the log on disk.",
        |node| Some(node.core.group()?.log_disk_bytes() as f64),
    ),
    (
        "bailiwick_memory_refuses_at_limit",
        "1 if writes fail at maxmemory, because the node neither evicts keys nor moves values to disk.",
        |node| {
            let spills = &node.core.group_replicas.memory().can_spill;
            let evicts = node.settings.load().maxmemory_policy != EvictionPolicy::NoEviction;
            Some((!evicts && !spills.load(Ordering::Relaxed)).into())
        },
    ),
    (
        "bailiwick_client_buffers_bytes",
        "Memory that counts towards maxmemory-clients.",
        |node| Some(node.clients.memory.used_bytes() as f64),
    ),
];

static DATABASES: &[Metric<KeyCounts>] = &[
    ("redis_db_keys", "Keys in a database.", |counts| {
        Some(counts.keys as f64)
    }),
    (
        "redis_db_keys_expiring",
        "Keys with a time to live.",
        |counts| Some(counts.expiring as f64),
    ),
];

pub(super) fn write(node: &Node, groups: &[(String, GroupSample)], out: &mut Exposition) {
    let leads = node.core.group().is_some_and(|it| it.standing().leads());
    let labels = [
        ("redis_version", REDIS_VERSION),
        ("role", if leads { "master" } else { "slave" }),
    ];
    out.family(
        "redis_instance_info",
        "Always 1; the role is that in the root group.",
    );
    out.sample(&labels, 1.0);
    out.table(PROCESS, node);
    out.counters(counters::memory::ALL, node);
    out.counters(counters::clients::CLIENTS, node);
    for table in counters::stats::TABLES {
        out.counters(table, node);
    }
    write_keys(groups, out);
}

fn write_keys(groups: &[(String, GroupSample)], out: &mut Exposition) {
    let mut databases = Vec::new();
    for (_, group) in groups {
        // A part of the sum would look like a loss of data.
        let Some(size) = &group.size else { return };
        for (number, counts) in size.databases.iter().enumerate() {
            if number == databases.len() {
                databases.push((format!("db{number}"), KeyCounts::default()));
            }
            databases[number].1.keys += counts.keys;
            databases[number].1.expiring += counts.expiring;
        }
    }
    databases.retain(|(name, counts)| name == "db0" || counts.keys > 0);
    out.table_by("db", DATABASES, &databases);
}
