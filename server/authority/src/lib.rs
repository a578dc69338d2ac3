//! The part of a group's replicated state that decides whether it may serve a key.
//!
//! [`authority`] has the prefixes that the group owns or has delegated, [`policy`] their rules, and
//! [`transactions`] the locks of transactions across groups. The other modules are formats that these
//! share with the state machine.
//!
//! Like the state machine, this crate is pure: it uses no sockets, files or clocks.

#![forbid(unsafe_code)]

pub mod authority;
pub mod cluster_table;
pub mod configuration;
pub mod policy;
pub mod record;
pub mod transactions;
