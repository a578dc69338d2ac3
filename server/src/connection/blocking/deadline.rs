//! The timeout of a blocking command.
//!
//! Timers follow the monotonic clock, which runs fast while a time service corrects it. A timeout
//! must never end early, so it also has to pass on the wall clock and on the uncorrected hardware
//! clock. They can extend it by `clock-drift` at most. A wall clock that was set back is ignored.

use std::time::{Duration, SystemTime};

use bailiwick_replication::steady_clock::STEP_MS;
use bailiwick_settings::clock;
use tokio::time::Instant;

use crate::node::Node;

/// The end of a wait.
#[derive(Clone, Copy)]
pub(in crate::connection) struct WaitDeadline {
    timeout: Duration,
    /// The longest wait, on the monotonic clock.
    limit: Duration,
    start: ClockReadings,
}

#[derive(Clone, Copy)]
struct ClockReadings {
    monotonic: Instant,
    hardware: Duration,
    wall: SystemTime,
}

impl ClockReadings {
    fn now() -> Self {
        Self {
            monotonic: Instant::now(),
            hardware: clock::hardware_time(),
            wall: SystemTime::now(),
        }
    }
}

impl WaitDeadline {
    /// The end of a wait that begins now; `None` for a timeout of 0, which never ends.
    pub(super) fn after(node: &Node, timeout_ms: u64) -> Option<Self> {
        let timeout = Duration::from_millis(timeout_ms);
        (timeout_ms > 0).then(|| Self {
            timeout,
            limit: timeout + timeout / 1000 * node.settings.load().clock_drift_per_mille,
            start: ClockReadings::now(),
        })
    }

    pub(super) fn remaining(&self) -> Duration {
        let (start, now) = (self.start, ClockReadings::now());
        let monotonic = now.monotonic.duration_since(start.monotonic);
        let hardware = now.hardware.saturating_sub(start.hardware);
        let wall = now.wall.duration_since(start.wall).unwrap_or_default();
        let mut slowest = monotonic.min(hardware);
        if slowest.saturating_sub(wall).as_millis() <= STEP_MS as u128 {
            slowest = slowest.min(wall);
        }
        let by_slowest = self.timeout.saturating_sub(slowest);
        by_slowest.min(self.limit.saturating_sub(monotonic))
    }

    /// A lower bound of the remaining time, which is zero only if the wait is over. It reads no clock
    /// until the timeout has passed on the monotonic one.
    pub(super) fn remaining_at_least(&self, now: Instant) -> Duration {
        let waited = now.duration_since(self.start.monotonic);
        match waited < self.timeout {
            true => self.timeout - waited,
            false => self.remaining(),
        }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.remaining().is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wall_clock_that_was_set_back_extends_no_wait() {
        let (timeout, limit) = (Duration::from_secs(1), Duration::from_secs(3600));
        let now = ClockReadings::now();
        let start = ClockReadings {
            monotonic: now.monotonic - timeout,
            hardware: now.hardware.saturating_sub(timeout),
            wall: now.wall + limit,
        };
        let deadline = WaitDeadline {
            timeout,
            limit,
            start,
        };
        assert!(deadline.has_passed());
    }
}
