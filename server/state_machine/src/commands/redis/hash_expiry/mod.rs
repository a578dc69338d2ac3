//! Commands on the expiry of hash fields, and those that read or write fields along with it.
//!
//! Where Redis and Valkey differ, replies and events are those of Redis. How fields are removed
//! when their time has come is in `expired`.

pub(crate) mod access;
mod options;
#[cfg(test)]
mod tests;
pub(crate) mod ttl;
mod update;
