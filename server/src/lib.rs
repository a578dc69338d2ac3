//! The Bailiwick node: a server that speaks Redis's protocol over a durable, ordered log.
//!
//! This crate serves clients on top of a node's groups. `run` is the life of the process and
//! `config` its configuration. `worker` has the threads, `connection` the clients, and `node` what
//! they share, including the commands about the node itself. `pubsub` and `notifications` deliver
//! what clients receive without a request. `transfer` exchanges files with Redis, and `follow`
//! replicates a Redis server; `demo` runs
//! several nodes in one process. `http` is the port for the console and REST; `status` collects
//! what the console shows of other nodes.
//!
//! Modules use each other without circles, with one exception: `worker` drives each `connection`,
//! which runs commands of `node`, and these change the connection's session, subscriptions
//! (`pubsub`) and tracking (`notifications`).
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
pub mod clock;
pub mod config;
pub mod connection;
pub mod daemon;
pub mod demo;
pub mod follow;
mod greeting;
mod http;
pub mod latency;
pub mod logging;
mod memory;
pub mod metrics;
pub mod node;
pub mod notifications;
pub mod open_files;
pub mod pubsub;
mod random;
mod redis_client;
mod reload;
pub mod replicas;
pub mod run;
mod sentinel_port;
mod signals;
pub mod slowlog;
mod status;
mod systemd;
pub mod tls;
mod traces;
pub mod transfer;
pub mod worker;
