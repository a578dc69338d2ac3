//! The system tests, which start real processes.
//!
//! They are one program, so that it is linked once and tests that wait do so side by side.

#![allow(
    clippy::unwrap_used,
    reason = "a test that fails by panicking fails as it should"
)]

mod backup;
mod blocking;
mod busy;
mod caching_pipelines;
mod chaos;
mod client_ports;
mod clients;
mod cluster;
mod compatibility;
mod delivery;
mod differential;
mod durability;
mod examples;
mod feeds;
mod follow;
mod frameworks;
mod http;
mod init;
mod isolation;
mod large_values;
mod limits;
mod module_types;
mod monitoring;
mod no_cliffs;
mod node_commands;
mod notifications;
mod packages;
mod pipelines;
mod process;
mod protocol;
mod pubsub;
mod rdb;
mod redis_rs;
mod regions;
mod residency;
mod scripts;
mod spreading;
mod tier;
mod tls;
mod tools;
mod transactions;
mod users;
mod way_out;
mod without_cluster;
