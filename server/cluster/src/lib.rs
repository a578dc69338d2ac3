//! A node's groups and its part in a cluster: everything between the state machine and the clients.
//!
//! [`group`] puts a replicated log under a state. [`directory`] says which group owns which prefix,
//! and [`handoff`] moves prefixes. [`routing`] decides where a request runs, and [`proxy`] runs it
//! on other nodes, and [`transaction`] in several groups at once. [`cluster_node`] joins them with links and threads. [`NodeCore`] gives the code
//! that serves clients access to all of it. [`joining`] adds and removes nodes, and
//! [`planner`] places members and leaders on them.
//! [`near`] keeps copies in other regions, and reads from them.
//! [`overlay`] reaches those to which there is no link. [`client_memory`] bounds the buffers of
//! clients, which the groups fill. [`upgrade`] decides when the groups may use a new level.

#![cfg_attr(
    test,
    allow(
        clippy::unwrap_used,
        reason = "a test that fails by panicking fails as it should"
    )
)]

pub mod attention;
pub mod client_memory;
pub mod cluster_file;
pub mod cluster_node;
pub mod databases;
pub mod directory;
pub mod group;
pub mod group_replicas;
pub mod handoff;
pub mod health;
pub mod joining;
pub mod limit_sharing;
pub mod limits;
pub mod near;
pub mod node_core;
pub mod node_key;
pub mod open;
pub mod open_replicas;
pub mod overlay;
pub mod peer_keys;
pub mod planner;
pub mod policies;
pub mod proposal;
pub mod proxy;
pub mod remote;
pub mod reporter;
pub mod residency;
pub mod routing;
pub mod service;
pub mod text_file;
pub mod threads;
pub mod thresholds;
pub mod trace;
pub mod transaction;
pub mod upgrade;
pub mod upgrade_notices;
pub mod value_repair;

pub use node_core::NodeCore;
