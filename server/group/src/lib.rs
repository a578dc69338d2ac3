//! A group: a state machine on a replicated log.
//!
//! Connections put their requests into a [`proposal`]. A [`group`] orders it, applies it and returns it
//! with the replies, whose size [`client_memory`] bounds. [`group_replicas`] lists the groups of which
//! this node is a member. Finding the group of a key is up to `bailiwick-cluster`.

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod attention;
pub mod client_memory;
pub mod group;
pub mod group_replicas;
pub mod health;
pub mod proposal;
pub mod restart_hook;
pub mod service;
pub mod trace;
