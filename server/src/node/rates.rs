//! Rates per second: differences between samples of counters that only grow.
//!
//! Samples are pushed by a timer. A rate is the mean over the kept samples, by the time that really
//! passed between them, so a late sample does no harm.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Number of samples kept. Taken ten times a second, they cover a second and a half, like Redis's.
const SAMPLES: usize = 16;
/// Older samples are dropped even if there are few, as on a node that was idle.
const OLDEST: Duration = Duration::from_millis(1600);

/// The counters at one moment, summed over all threads.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// Time when it was taken.
    pub at: Instant,
    pub requests: u64,
    /// Number of reads from clients.
    pub reads: u64,
    /// Microseconds of processor time; 0 if it was not read.
    pub cpu_us: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// Mean rates over the last samples, each for one second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rate {
    pub requests: f64,
    /// Number of reads from clients.
    pub reads: f64,
    /// Microseconds of processor time.
    pub cpu_us: f64,
    pub received_bytes: f64,
    pub sent_bytes: f64,
}

/// The latest samples, oldest first.
///
/// Invariant: `samples.len() <= SAMPLES`.
#[derive(Debug, Default)]
pub struct Rates {
    samples: VecDeque<Sample>,
}

impl Rates {
    /// Adds a sample, and drops the oldest if there are too many.
    pub fn push(&mut self, sample: Sample) {
        while self.samples.len() == SAMPLES
            || self.samples.len() > 1 && sample.at - self.samples[0].at > OLDEST
        {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
    }

    /// Whether there were requests since the oldest sample.
    #[must_use]
    pub fn has_grown(&self, requests: u64) -> bool {
        self.samples
            .front()
            .is_some_and(|it| it.requests != requests)
    }

    /// Drops all samples, as `CONFIG RESETSTAT` does.
    pub fn reset(&mut self) {
        self.samples.clear();
    }

    /// Returns the mean rates; zero until there are two samples.
    #[must_use]
    pub fn mean(&self) -> Rate {
        let (Some(first), Some(last)) = (self.samples.front(), self.samples.back()) else {
            return Rate::default();
        };
        let seconds = last.at.duration_since(first.at).as_secs_f64();
        if seconds == 0.0 {
            return Rate::default();
        }
        // Counters fall only when they are reset in between.
        let rate = |first: u64, last: u64| last.saturating_sub(first) as f64 / seconds;
        Rate {
            requests: rate(first.requests, last.requests),
            reads: rate(first.reads, last.reads),
            cpu_us: if first.cpu_us == 0 {
                0.0
            } else {
                rate(first.cpu_us, last.cpu_us)
            },
            received_bytes: rate(first.received_bytes, last.received_bytes),
            sent_bytes: rate(first.sent_bytes, last.sent_bytes),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn sample(start: Instant, ms: u64, requests: u64) -> Sample {
        Sample {
            at: start + Duration::from_millis(ms),
            requests,
            reads: requests,
            cpu_us: requests,
            received_bytes: requests * 2,
            sent_bytes: requests * 3,
        }
    }

    #[test]
    fn a_rate_counts_the_time_that_really_passed() {
        let (start, mut rates) = (Instant::now(), Rates::default());
        assert_eq!(rates.mean(), Rate::default());
        rates.push(sample(start, 0, 100));
        assert_eq!(rates.mean(), Rate::default());
        rates.push(sample(start, 500, 600));
        let mean = rates.mean();
        assert_eq!(
            (mean.requests, mean.received_bytes, mean.sent_bytes),
            (1000.0, 2000.0, 3000.0)
        );
    }

    #[test]
    fn the_rare_samples_of_an_idle_node_do_not_dilute_a_rate() {
        let (start, mut rates) = (Instant::now(), Rates::default());
        (0..20).for_each(|step| rates.push(sample(start, step * 500, 0)));
        rates.push(sample(start, 10_000, 150));
        assert_eq!(rates.mean().requests, 100.0);
    }

    #[test]
    fn what_is_long_past_is_forgotten() {
        let (start, mut rates) = (Instant::now(), Rates::default());
        rates.push(sample(start, 0, 0));
        for step in 0..SAMPLES as u64 {
            rates.push(sample(start, 1000 + step * 100, 1_000_000));
        }
        assert_eq!(rates.mean().requests, 0.0);
    }

    #[test]
    fn a_reset_of_the_counters_is_no_negative_rate() {
        let (start, mut rates) = (Instant::now(), Rates::default());
        rates.push(sample(start, 0, 50));
        rates.push(sample(start, 100, 1));
        assert_eq!(rates.mean().requests, 0.0);
    }
}
