//! What is recorded about requests: traffic by prefix, durations, hot keys and spans.

mod hot_keys;
pub(super) mod meter;
mod timing;
pub(super) mod trace;
