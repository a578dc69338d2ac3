//! Gauges of the section Clients. Their metrics have the names that redis_exporter gives them.

use std::sync::atomic::{AtomicU64, Ordering};

use bailiwick_settings::open_files;

use super::Counter;
use crate::clients::{Client, ClientFlag};
use crate::node::Node;

pub(crate) static CLIENTS: &[Counter<Node>] = &[
    Counter::new("connected_clients", |node: &Node| {
        node.clients.all().len() as u64
    })
    .metric("redis_connected_clients", "Connected clients."),
    Counter::new("cluster_connections", |_| 0),
    Counter::new("maxclients", |node: &Node| {
        open_files::max_clients(node.settings.load().max_clients) as u64
    })
    .metric("redis_config_maxclients", "Maximum number of clients."),
    Counter::new("client_recent_max_input_buffer", |node| {
        highest(node, |client| &client.input_bytes)
    }),
    Counter::new("client_recent_max_output_buffer", |node| {
        highest(node, |client| &client.output_bytes)
    }),
    Counter::new("blocked_clients", |node: &Node| {
        let clients = node.clients.all().into_iter();
        clients.filter(|it| it.has(ClientFlag::Blocked)).count() as u64
    })
    .metric("redis_blocked_clients", "Clients that wait."),
    Counter::new("tracking_clients", |node: &Node| {
        node.notifications.tracking.counts().clients as u64
    })
    .metric("redis_tracking_clients", "Clients that cache keys."),
];

fn highest(node: &Node, gauge: fn(&Client) -> &AtomicU64) -> u64 {
    let clients = node.clients.all().into_iter();
    clients
        .map(|client| gauge(&client).load(Ordering::Relaxed))
        .max()
        .unwrap_or(0)
}
