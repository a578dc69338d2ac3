//! The timeout of a blocking command.
//!
//! Timers follow the monotonic clock, which runs fast while a time service corrects it. A timeout
//! must never end early, so it also has to pass on the wall clock and on the uncorrected hardware
//! clock. They can extend it by `clock-drift` at most, because the wall clock may be set back.

use std::time::{Duration, SystemTime};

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
        let by_slowest = self
            .timeout
            .saturating_sub(monotonic.min(hardware).min(wall));
        by_slowest.min(self.limit.saturating_sub(monotonic))
    }

    pub(super) fn has_passed(&self) -> bool {
        self.remaining().is_zero()
    }
}
