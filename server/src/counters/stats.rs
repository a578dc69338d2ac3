//! Counters of the section Stats. Their metrics have the names that redis_exporter gives them.

use std::sync::atomic::{AtomicU64, Ordering};

use bailiwick_group::group::Totals;

use super::Counter;
use crate::node::Node;
use crate::node::stats::WorkerStats;
use crate::pubsub::SubscriptionKind;

pub(crate) static TABLES: &[&[Counter<Node>]] =
    &[REQUESTS, TRAFFIC, CONNECTIONS, EXPIRY, CACHING, PUBSUB];

pub(crate) static REQUESTS: &[Counter<Node>] = &[
    Counter::new("total_connections_received", |node: &Node| {
        node.clients.accepted.load(Ordering::Relaxed)
    })
    .metric("redis_connections_received_total", "Connections accepted."),
    Counter::new("total_commands_processed", |node: &Node| {
        of_workers(node, |worker| &worker.processed)
    })
    .metric("redis_commands_processed_total", "Requests of clients."),
];

pub(crate) static TRAFFIC: &[Counter<Node>] = &[
    Counter::new("total_net_input_bytes", |node: &Node| {
        of_workers(node, |worker| &worker.received_bytes)
    })
    .metric(
        "redis_net_input_bytes_total",
        "Bytes received from clients.",
    ),
    Counter::new("total_net_output_bytes", |node: &Node| {
        of_workers(node, |worker| &worker.sent_bytes)
    })
    .metric("redis_net_output_bytes_total", "Bytes sent to clients."),
    Counter::new("total_request_lingers", |node: &Node| {
        of_workers(node, |worker| &worker.lingers)
    }),
];

pub(crate) static CONNECTIONS: &[Counter<Node>] = &[
    Counter::new("rejected_connections", |node: &Node| {
        node.clients.rejected.load(Ordering::Relaxed)
    })
    .metric(
        "redis_rejected_connections_total",
        "Connections refused for lack of room.",
    ),
    Counter::new("sync_full", |node: &Node| {
        node.replicas.full_syncs.load(Ordering::Relaxed)
    }),
    Counter::new("sync_partial_ok", |node: &Node| {
        node.replicas.partial_syncs.load(Ordering::Relaxed)
    }),
    Counter::new("sync_partial_err", |node: &Node| {
        node.replicas.refused_partial_syncs.load(Ordering::Relaxed)
    }),
];

pub(crate) static EXPIRY: &[Counter<Node>] = &[
    Counter::new("expired_subkeys", |node: &Node| {
        of_groups(node, |totals| &totals.expired_fields)
    }),
    Counter::new("expired_fields", |node: &Node| {
        of_groups(node, |totals| &totals.expired_fields)
    }),
    Counter::new("expired_subkeys_active", |node: &Node| {
        of_groups(node, |totals| &totals.expired_fields_active)
    }),
    Counter::new("expired_keys", |node: &Node| {
        of_groups(node, |totals| &totals.expired)
    })
    .metric(
        "redis_expired_keys_total",
        "Keys removed because they had expired.",
    ),
    Counter::new("expired_keys_active", |node: &Node| {
        of_groups(node, |totals| &totals.expired)
            .saturating_sub(of_groups(node, |totals| &totals.expired_by_writes))
    }),
];

pub(crate) static CACHING: &[Counter<Node>] = &[
    Counter::new("evicted_keys", |node: &Node| {
        of_groups(node, |totals| &totals.evicted)
    })
    .metric("redis_evicted_keys_total", "Keys removed to make room."),
    Counter::new("evicted_clients", |node: &Node| {
        node.clients.memory.evicted.load(Ordering::Relaxed)
    })
    .metric(
        "redis_evicted_clients_total",
        "Clients disconnected because of maxmemory-clients.",
    ),
    Counter::new("keyspace_hits", |node: &Node| {
        of_groups(node, |totals| &totals.hits)
    })
    .metric("redis_keyspace_hits_total", "Lookups that found their key."),
    Counter::new("keyspace_misses", |node: &Node| {
        of_groups(node, |totals| &totals.misses)
    })
    .metric("redis_keyspace_misses_total", "Lookups that found no key."),
];

pub(crate) static PUBSUB: &[Counter<Node>] = &[
    Counter::new("pubsub_channels", |node: &Node| {
        node.pubsub
            .subscription_table()
            .len(SubscriptionKind::Channel) as u64
    })
    .metric("redis_pubsub_channels", "Channels with subscribers."),
    Counter::new("pubsub_patterns", |node: &Node| {
        node.pubsub
            .subscription_table()
            .len(SubscriptionKind::Pattern) as u64
    })
    .metric("redis_pubsub_patterns", "Patterns with subscribers."),
    Counter::new("pubsubshard_channels", |node: &Node| {
        node.pubsub
            .subscription_table()
            .len(SubscriptionKind::Shard) as u64
    }),
    Counter::new("pubsub_dropped_messages", |node: &Node| {
        node.pubsub.dropped()
    }),
    Counter::new("pubsub_backlog_bytes", |node: &Node| {
        node.pubsub.backlog_bytes()
    })
    .metric(
        "bailiwick_pubsub_backlog_bytes",
        "Published messages that other nodes have yet to confirm.",
    ),
    Counter::new("pubsub_history_bytes", |node: &Node| {
        node.pubsub.history_bytes()
    })
    .metric(
        "bailiwick_pubsub_history_bytes",
        "Events and messages that are kept for a change of leader.",
    ),
    Counter::new("log_dropped_lines", |_: &Node| {
        bailiwick_settings::logging::dropped_lines()
    })
    .metric(
        "bailiwick_log_dropped_lines_total",
        "Log lines that were dropped because the output was blocked or failed.",
    ),
];

fn of_workers(node: &Node, counter: fn(&WorkerStats) -> &AtomicU64) -> u64 {
    let workers = node.workers();
    let counts = workers.iter().map(|it| counter(it).load(Ordering::Relaxed));
    counts.sum()
}

/// Includes groups that the node has left, so that the sum never falls.
fn of_groups(node: &Node, counter: fn(&Totals) -> &AtomicU64) -> u64 {
    let groups = node.core.group_replicas.all();
    let counters = groups.values().map(|group| counter(group.totals()));
    counters.map(|it| it.load(Ordering::Relaxed)).sum()
}
