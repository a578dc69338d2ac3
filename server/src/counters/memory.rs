//! Gauges of the section Memory. Their metrics have the names that redis_exporter gives them.

use bailiwick_settings::system;

use super::Counter;
use crate::node::Node;

pub(crate) const RESIDENT: Counter<Node> =
    Counter::new("used_memory_rss", |_| system::resident_bytes()).metric(
        "redis_memory_used_rss_bytes",
        "Resident memory of the process.",
    );

pub(crate) const USED: Counter<Node> = Counter::new("used_memory", Node::used_memory_bytes).metric(
    "redis_memory_used_bytes",
    "Memory of keys and values, which maxmemory limits.",
);

pub(crate) const LIMIT: Counter<Node> = Counter::new("maxmemory", |node: &Node| {
    node.settings.load().maxmemory_bytes
})
.metric(
    "redis_memory_max_bytes",
    "The setting maxmemory; 0 is no limit.",
);

pub(crate) const MACHINE: Counter<Node> =
    Counter::new("total_system_memory", |_| system::total_memory_bytes())
        .metric("redis_total_system_memory_bytes", "Memory of the machine.");

pub(crate) static ALL: &[Counter<Node>] = &[RESIDENT, USED, LIMIT, MACHINE];
