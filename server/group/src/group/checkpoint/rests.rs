//! Pauses of a thread that writes a snapshot, so that clients do not wait for a processor.
//!
//! A lower priority would not do: a thread that is starved while it holds a kernel lock stalls every
//! other thread. So the thread works in short steps, and rests the longer the busier the clients
//! are.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bailiwick_runtime::wait;

/// The shortest rest.
const MIN_REST: Duration = Duration::from_micros(100);
/// The longest rest. A step that took much longer has waited for the disk.
const MAX_REST: Duration = Duration::from_millis(2);
/// The rest for each access to a key: what a request costs a node and a client beside it.
const REST_PER_ACCESS: Duration = Duration::from_micros(20);
/// Longest rest as a multiple of the step before it, so that a snapshot ends under any load.
const REST_FACTOR: u32 = 3;

/// Like the memory that it is about, this belongs to the process.
static IS_SUSPENDED: AtomicBool = AtomicBool::new(false);

/// The rests between the steps of one snapshot.
pub struct Rests {
    step_began: Instant,
    accesses: u64,
}

impl Rests {
    /// Begins the first step. `accesses` is a count of clients' accesses to keys so far.
    #[must_use]
    pub fn begin(accesses: u64) -> Self {
        Self {
            step_began: Instant::now(),
            accesses,
        }
    }

    /// Lets all snapshots go without rests, or with them again. A snapshot keeps the values that are
    /// overwritten meanwhile, so it must hurry when memory is short.
    pub fn suspend(is_suspended: bool) {
        IS_SUSPENDED.store(is_suspended, Ordering::Relaxed);
    }

    /// Sleeps after a step, and begins the next.
    pub fn rest(&mut self, accesses: u64) {
        // The count goes back when statistics are reset.
        let new_accesses = accesses.saturating_sub(self.accesses);
        if !IS_SUSPENDED.load(Ordering::Relaxed) {
            wait::throttle(rest_after(self.step_began.elapsed(), new_accesses));
        }
        *self = Self::begin(accesses);
    }
}

fn rest_after(step: Duration, accesses: u64) -> Duration {
    let wanted = REST_PER_ACCESS * u32::try_from(accesses).unwrap_or(u32::MAX);
    wanted.min(step * REST_FACTOR).clamp(MIN_REST, MAX_REST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rest_grows_with_the_load_up_to_three_times_the_step() {
        let rest_us = |step_us, accesses| rest_after(Duration::from_micros(step_us), accesses);
        let rests = [0, 10, 1000, u64::MAX].map(|accesses| rest_us(300, accesses).as_micros());
        assert_eq!(rests, [100, 200, 900, 900]);
        assert_eq!(rest_us(500_000, 1000), MAX_REST);
    }
}
