//! [`CausalClock`]: the latest moment that a node has heard of.
//!
//! Each log entry has a *moment*: its log time, or this clock of its leader if that is later. Applying
//! an entry raises the clock to its moment, and links carry the clock ahead of their frames.
//!
//! *Invariant: an entry's moment is not before that of any entry, of any group, that has led to it
//! through the nodes.* So all entries up to a moment are a consistent cut. Keys do not expire by it.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Nodes in one process have one wall clock, so they may share this one, too.
static OF_PROCESS: CausalClock = CausalClock::new();

/// [`CausalClock::divide`] steps beyond the wall clocks once in this time on average, and this often
/// in a row.
const STEP_EVERY_MS: i64 = 100;
const STEPS_IN_A_ROW: i64 = 32;

/// A hybrid logical clock, in milliseconds since 1970. It needs no counter, as a cut never falls
/// between entries of the same moment.
#[derive(Debug)]
pub struct CausalClock {
    latest_ms: AtomicI64,
    /// The time by which the steps so far would have been taken at the average rate.
    stepped_ms: AtomicI64,
}

impl CausalClock {
    /// A moment that is further ahead is from a wrong clock. Following it would give all later entries
    /// of the cluster the same moment.
    pub const MAX_LEAD_MS: i64 = 60_000;

    const fn new() -> Self {
        Self {
            latest_ms: AtomicI64::new(0),
            stepped_ms: AtomicI64::new(0),
        }
    }

    /// The clock of this process.
    #[must_use]
    pub fn of_process() -> &'static Self {
        &OF_PROCESS
    }

    /// The latest moment; 0 before the first.
    #[must_use]
    #[inline]
    pub fn latest_ms(&self) -> i64 {
        self.latest_ms.load(Ordering::Acquire)
    }

    /// The moment of an entry with this log time.
    #[must_use]
    #[inline]
    pub fn moment_at(&self, time_ms: i64) -> i64 {
        match self.latest_ms() {
            latest if latest.saturating_sub(time_ms) > Self::MAX_LEAD_MS => time_ms,
            latest => latest.max(time_ms),
        }
    }

    /// Takes a moment of one of this node's groups.
    #[inline]
    pub fn raise(&self, moment_ms: i64) {
        // Most entries are of the same millisecond as the last, and need not take the cache line.
        if moment_ms > self.latest_ms() {
            self.latest_ms.fetch_max(moment_ms, Ordering::AcqRel);
        }
    }

    /// Takes the clock of another node.
    pub fn hear(&self, moment_ms: i64) {
        let is_near = |own_ms: i64| moment_ms.saturating_sub(own_ms) <= Self::MAX_LEAD_MS;
        let wall = || {
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
        };
        if is_near(self.latest_ms()) || is_near(wall().as_millis() as i64) {
            self.raise(moment_ms);
        }
    }

    /// Returns a moment before all entries that this node causes from now on. It includes those that
    /// the node has seen, except for their last millisecond in a long burst of calls: these
    /// must not drive the clock ahead of time.
    pub fn divide(&self, time_ms: i64) -> i64 {
        let step = |stepped_ms: i64| {
            (stepped_ms - time_ms < STEPS_IN_A_ROW * STEP_EVERY_MS)
                .then_some(stepped_ms.max(time_ms) + STEP_EVERY_MS)
        };
        let mut moment_ms = self.moment_at(time_ms);
        let relaxed = Ordering::Relaxed;
        if moment_ms > time_ms
            && self
                .stepped_ms
                .fetch_update(relaxed, relaxed, step)
                .is_err()
        {
            moment_ms -= 1;
        }
        self.raise(moment_ms + 1);
        moment_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_far_ahead_is_not_followed() {
        let clock = CausalClock::new();
        clock.hear(100_000);
        clock.hear(i64::MAX);
        let moments = [1_000, 99_000, 101_000].map(|time_ms| clock.moment_at(time_ms));
        assert_eq!(moments, [1_000, 100_000, 101_000]);
    }

    #[test]
    fn dividing_separates_past_and_future_and_does_not_outrun_time() {
        let clock = CausalClock::new();
        clock.raise(5_020);
        for call in 0..1000 {
            let moment_ms = 5_020 + call.min(STEPS_IN_A_ROW - 1);
            assert_eq!(clock.divide(5_000), moment_ms);
            assert_eq!(clock.moment_at(5_000), moment_ms + 1);
        }
    }
}
