//! [`SendWindow`]: how much of a bulk copy may be unacknowledged.
//!
//! A distant peer needs a large window. On a slow link or at a busy peer, the same window would only
//! delay the requests that queue behind it. The window therefore grows while round trips stay close
//! to the shortest one, and shrinks when they become longer.

use std::time::Duration;

/// Queueing delay that is accepted in addition to half of the shortest round trip.
const ACCEPTED_DELAY: Duration = Duration::from_millis(20);

/// A limit on the bytes in flight. It reads no clock.
///
/// Invariant: `min_bytes <= bytes <= max_bytes`.
#[derive(Clone, Copy, Debug)]
pub struct SendWindow {
    min_bytes: usize,
    max_bytes: usize,
    bytes: usize,
    shortest_round_trip: Duration,
}

impl SendWindow {
    /// Creates a window of the minimum size.
    #[must_use]
    pub const fn new(min_bytes: usize, max_bytes: usize) -> Self {
        assert!(min_bytes <= max_bytes);
        Self {
            min_bytes,
            max_bytes,
            bytes: min_bytes,
            shortest_round_trip: Duration::ZERO,
        }
    }

    /// Whether another message may be sent.
    #[must_use]
    pub fn has_room(&self, in_flight_bytes: usize) -> bool {
        in_flight_bytes < self.bytes
    }

    /// Records the acknowledgement of a message of `bytes`, which `in_flight_bytes` still includes.
    pub fn acknowledge(&mut self, bytes: usize, in_flight_bytes: usize, round_trip: Duration) {
        // Delay that remains with the smallest window belongs to the route, which may have changed.
        if self.bytes == self.min_bytes || round_trip < self.shortest_round_trip {
            self.shortest_round_trip = round_trip;
        }
        if round_trip > self.shortest_round_trip * 3 / 2 + ACCEPTED_DELAY {
            self.bytes = self.bytes.saturating_sub(bytes / 2).max(self.min_bytes);
        } else if in_flight_bytes >= self.bytes / 2 {
            self.bytes = (self.bytes + bytes).min(self.max_bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Keeps the window full on a link with this latency and bandwidth.
    fn settle(window: &mut SendWindow, latency_ms: usize, mib_per_second: usize) -> usize {
        for _ in 0..500 {
            let round_trip_ms = latency_ms.max(window.bytes / MIB * 1000 / mib_per_second);
            let round_trip = Duration::from_millis(round_trip_ms as u64);
            window.acknowledge(MIB / 4, window.bytes, round_trip);
        }
        window.bytes / MIB
    }

    #[test]
    fn the_window_adapts_to_latency_and_bandwidth() {
        let window = &mut SendWindow::new(MIB, 16 * MIB);
        assert!(settle(window, 1, 100) <= 4);
        assert_eq!(settle(window, 200, 100), 16);
        assert!(settle(window, 200, 1) <= 2);
    }

    #[test]
    fn an_unused_window_does_not_grow() {
        let mut window = SendWindow::new(MIB, 16 * MIB);
        window.acknowledge(1000, 1000, Duration::ZERO);
        assert!(!window.has_room(MIB));
    }
}
