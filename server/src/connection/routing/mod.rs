//! Requests that one known group cannot answer: they are redirected, rerouted after "not served",
//! run as transactions across groups, or divided among several groups.

pub(super) mod across;
pub(super) mod ask;
pub(super) mod batches;
mod census;
mod child_listing;
mod companions;
pub(super) mod fan_out;
pub(super) mod join;
mod joint;
pub(super) mod lane;
mod lane_linger;
mod listing;
mod lock_wait;
mod node_groups;
mod open_listing;
mod redirect;
mod rehearsals;
pub(super) mod reroute;
mod resolve;
mod share;
mod staging;
