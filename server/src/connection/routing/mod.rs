//! Requests that one known group cannot answer: they are redirected, rerouted after "not served",
//! or divided among several groups.

pub(super) mod ask;
pub(super) mod fan_out;
pub(super) mod join;
mod listing;
mod open_listing;
mod redirect;
pub(super) mod reroute;
mod resolve;
