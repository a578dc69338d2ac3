//! The Bailiwick node: a server that speaks Redis's protocol over a durable, ordered log.
//!
//! This crate serves clients on top of a node's groups. Its modules form layers, from the bottom:
//!
//! 1. `clients`; then `pubsub` and `notifications`, which deliver what clients receive without a
//!    request.
//! 2. `node` is the state that all connections share, and `session` the state of one.
//! 3. `commands` are those about the node or the session; `worker` is a thread with its sockets.
//! 4. `connection` runs a client's requests, and `listener` accepts clients.
//! 5. `http` and `sentinel_port` are further ports; `run` is the life of the process, and `demo`
//!    runs several nodes in one.
//!
//! ARCHITECTURE.md describes the crates below this one.

#![cfg_attr(test, allow(clippy::disallowed_methods))]
#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

pub mod clients;
pub mod commands;
pub mod connection;
mod counters;
pub mod daemon;
pub mod demo;
mod greeting;
pub mod hotkeys;
mod http;
pub mod latency;
mod listener;
mod memory;
pub mod metrics;
pub mod node;
pub mod notifications;
pub mod operator_tools;
pub mod pubsub;
mod random;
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
mod systemd;
mod traces;
pub mod worker;
