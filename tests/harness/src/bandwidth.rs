//! One direction between two nodes of a [relay](crate::relay), whose bandwidth all their connections
//! share.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Counts bytes, and lets them take turns.
#[derive(Default)]
pub(crate) struct Line {
    /// The time until which earlier bytes occupy it.
    busy_until: Mutex<Option<Instant>>,
    carried_bytes: AtomicU64,
}

impl Line {
    /// Takes bytes, and returns the time at which the last of them has left.
    pub(crate) fn carry(&self, bytes: usize, mbits_per_second: Option<u32>) -> Instant {
        self.carried_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
        let now = Instant::now();
        let Some(rate) = mbits_per_second else {
            return now;
        };
        let duration = Duration::from_micros(8 * bytes as u64) / rate;
        let mut busy_until = self
            .busy_until
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let start = busy_until.map_or(now, |it| it.max(now));
        *busy_until.insert(start + duration)
    }

    pub(crate) fn carried_bytes(&self) -> u64 {
        self.carried_bytes.load(Ordering::Relaxed)
    }
}
