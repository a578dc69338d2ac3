//! What is recorded about requests: traffic by prefix, durations and spans.

pub(super) mod meter;
mod timing;
pub(super) mod trace;
