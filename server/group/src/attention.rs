//! Rare conditions that every batch must notice, kept in one word that costs a single load to
//! check.

use std::sync::atomic::{AtomicU32, Ordering};

/// A condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Condition {
    /// The keyspace is not loaded yet.
    Loading = 1,
    /// `CLIENT PAUSE` is in force.
    Paused = 2,
    /// A client runs `MONITOR`.
    Monitored = 4,
    /// The node is shutting down.
    Closing = 8,
    /// A group is running a long script.
    Scripted = 16,
    /// The clients have gone and the node is ending: nothing waits for another node any more.
    Ended = 32,
}

/// The conditions that currently hold.
#[derive(Debug, Default)]
pub struct Attention(AtomicU32);

impl Attention {
    /// Whether anything needs attention.
    #[must_use]
    #[inline]
    pub fn any(&self) -> bool {
        self.0.load(Ordering::Acquire) != 0
    }

    /// Whether this condition holds.
    #[must_use]
    #[inline]
    pub fn has(&self, condition: Condition) -> bool {
        self.0.load(Ordering::Acquire) & condition as u32 != 0
    }

    /// Raises or clears a condition.
    pub fn set(&self, condition: Condition, holds: bool) {
        if holds {
            self.0.fetch_or(condition as u32, Ordering::AcqRel);
        } else {
            self.0.fetch_and(!(condition as u32), Ordering::AcqRel);
        }
    }
}
