//! The I/O around a [`member`](super::member): its thread, its inbox, and the handle of its node.

mod delayed_trims;
pub(crate) mod handle;
pub(crate) mod inbox;
pub(crate) mod inbox_quota;
pub(crate) mod joint;
pub(crate) mod pace;
pub(crate) mod parked;
pub(crate) mod round_order;
pub(crate) mod round_votes;
pub(crate) mod runtime;
pub(crate) mod scheduler;
