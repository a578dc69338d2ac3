//! The Bailiwick node: a server that speaks Redis's protocol over a durable, ordered log.
//!
//! This crate serves clients on top of a node's groups. Its modules form layers, from the bottom:
//!
//! 1. `config`, `cluster_table`, `acl`, `tls` and `clients`; then `pubsub` and `notifications`,
//!    which deliver what clients receive without a request, and `follow`, which replicates a Redis
//!    server.
//! 2. `node` is the state that all connections share, and `session` the state of one.
//! 3. `commands` are those about the node or the session; `worker` is a thread with its sockets.
//! 4. `connection` runs a client's requests, and `listener` accepts clients.
//! 5. `http` and `sentinel_port` are further ports; `run` is the life of the process, and `demo`
//!    runs several nodes in one.
//!
//! The crates below are `bailiwick-cluster` (groups, directory, routing, handoff),
//! `bailiwick-state-machine` (commands, scripts, log entries) and `bailiwick-keyspace` (values).
//! ARCHITECTURE.md describes all of them, with their entry points.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

pub mod acl;
pub mod backup;
pub mod clients;
pub mod clock;
mod cluster_table;
pub mod commands;
pub mod config;
pub mod connection;
pub mod daemon;
pub mod demo;
pub mod follow;
mod greeting;
pub mod hotkeys;
mod http;
pub mod import_export;
pub mod latency;
mod listener;
pub mod logging;
mod memory;
pub mod metrics;
pub mod node;
pub mod node_client;
pub mod notifications;
pub mod open_files;
pub mod pubsub;
mod random;
mod redis_client;
mod reload;
pub mod replicas;
mod residency;
pub mod run;
mod sentinel_port;
mod session;
mod signals;
pub mod slowlog;
mod status;
pub mod status_command;
mod system;
mod systemd;
pub mod tls;
mod traces;
pub mod worker;
