//! The control plane: everything that changes the shape of a cluster.
//!
//! [`handoff`] moves prefixes between groups, and [`open`] starts, stores and moves open prefixes.
//! [`joining`] adds and removes nodes, and [`planner`] places members and leaders on them. [`upgrade`]
//! decides when the groups may use a new level.
//!
//! These act through the same groups and routes as clients do (`bailiwick-cluster`).

#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod databases;
pub mod handoff;
pub mod joining;
pub mod limit_sharing;
pub mod open;
pub mod planner;
pub mod reporter;
pub mod thresholds;
pub mod upgrade;
pub mod value_repair;
