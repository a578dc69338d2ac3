//! What is recorded about requests: traffic by prefix, durations, hot keys and spans.

pub(super) mod across;
mod hot_keys;
pub(super) mod meter;
mod survey;
mod timing;
pub(super) mod trace;
