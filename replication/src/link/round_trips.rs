//! The round trip of a link, without single delays.

use std::time::{Duration, Instant};

/// Number of recent probes that count.
const SAMPLES: usize = 6;

/// The times that recent probes took.
#[derive(Default)]
pub(super) struct RoundTripSamples {
    /// Newest first.
    samples: [Option<Duration>; SAMPLES],
    answered_at: Option<Instant>,
}

impl RoundTripSamples {
    pub(super) fn add(&mut self, probed_at: Instant, now: Instant) {
        // One pause of either node delays all probes in flight, and must count only once.
        if self.answered_at <= Some(probed_at) {
            self.answered_at = Some(now);
            self.samples.rotate_right(1);
            self.samples[0] = Some(now.saturating_duration_since(probed_at));
        }
    }

    /// The second longest sample, so it rises after two slow probes and falls after five fast ones.
    pub(super) fn sustained(&self) -> Option<Duration> {
        let mut sorted = self.samples;
        sorted.sort_unstable();
        sorted[SAMPLES - 2].or(sorted[SAMPLES - 1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_longer_route_counts_and_a_pause_does_not() {
        let (start, mut samples) = (Instant::now(), RoundTripSamples::default());
        let mut probe = |sent_ms, answered_ms| {
            let at = |ms| start + Duration::from_millis(ms);
            samples.add(at(sent_ms), at(answered_ms));
            samples.sustained().unwrap().as_millis()
        };
        assert_eq!(probe(0, 1), 1);
        assert_eq!([200, 400, 600].map(|sent| probe(sent, 900)), [1; 3]);
        assert_eq!(probe(1000, 1150), 150);
        let later = [2, 3, 4, 5, 6].map(|second| probe(second * 1000, second * 1000 + 1));
        assert_eq!(later, [150, 150, 150, 150, 1]);
    }
}
