//! The limits of prefixes, as far as they concern more than one group or connection.
//!
//! `rates` says when a request may run. A limit is one for the whole cluster, so each node reports
//! what it uses (`uses`) to the root group's leader, and learns from its `board` what the others do.
//! The threads that do so are in `limit_sharing`.
//!
//! Invariant: no request waits for another node because of a limit. A node that hears nothing of the
//! others has the whole limit to itself.

mod board;
mod rates;
pub mod uses;

use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;

pub use board::REPORT_LIFE_NS;
pub use board::UseBoard;
pub use rates::{RateCounts, RateLimiter};

/// A node's part in the limits of prefixes.
#[derive(Default)]
pub struct NodeLimits {
    pub rates: Mutex<RateLimiter>,
    pub board: Mutex<UseBoard>,
    /// True while the thread runs that divides the limits.
    pub is_sharing: AtomicBool,
}
