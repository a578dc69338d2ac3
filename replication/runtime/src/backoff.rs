//! [`Backoff`]: growing delays between retries.

use std::time::Duration;

/// Delays that double after each failure, up to a limit. It reads no clock, so simulations use it too.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    failures: u32,
}

impl Backoff {
    /// Creates a backoff that has counted no failure.
    #[must_use]
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self {
            first,
            longest,
            failures: 0,
        }
    }

    /// The number of failures since the last reset.
    #[must_use]
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// The delay for a failure that follows this many others.
    #[must_use]
    pub fn delay_after(&self, failures: u32) -> Duration {
        self.first
            .saturating_mul(2u32.saturating_pow(failures))
            .min(self.longest)
    }

    /// Counts a failure, and returns the delay before the retry.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Like [`Self::next_delay`], but up to half shorter, so that nodes do not retry in step.
    pub fn next_delay_with_jitter(&mut self) -> Duration {
        self.next_delay()
            .mul_f64(0.5 + fastrand::f64() / 2.0)
            .max(self.first)
    }

    /// Returns to the first delay.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_their_limit() {
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(100));
        assert_eq!(
            [(); 5].map(|()| backoff.next_delay().as_millis()),
            [20, 40, 80, 100, 100]
        );
        for _ in 0..100 {
            assert!((50..=100).contains(&backoff.next_delay_with_jitter().as_millis()));
        }
        backoff.reset();
        assert_eq!(backoff.next_delay_with_jitter().as_millis(), 20);
    }
}
