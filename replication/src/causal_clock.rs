//! [`CausalClock`]: the latest moment that a node has heard of.
//!
//! Each log entry has a *moment*: its log time, or this clock of its leader if that is later. Applying
//! an entry raises the clock to its moment, and links carry the clock ahead of their frames.
//!
//! *Invariant: an entry's moment is not before that of any entry, of any group, that has led to it
//! through the nodes.* So all entries up to a moment are a consistent cut. Keys do not expire by it.
//!
//! The times of groups can differ by years. Where this clock is that far ahead it ticks on by itself,
//! or all entries would have one moment. It ticks from when it has heard a moment, so it never
//! overtakes the source, and nodes do not drive each other ahead.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use crate::steady_clock::{STEP_MS, boot_ns};

/// Nodes in one process have one wall clock, so they may share this one, too.
static OF_PROCESS: CausalClock = CausalClock::new(boot_ns);

/// [`CausalClock::divide`] steps beyond the wall clocks once in this time on average, and this often
/// in a row.
const STEP_EVERY_MS: i64 = 100;
const STEPS_IN_A_ROW: i64 = 32;
/// No system clock reaches this, and sums of moments below it do not overflow.
const MAX_MOMENT_MS: i64 = 1 << 48;

/// A hybrid logical clock, in milliseconds since 1970. It needs no counter, as a cut never falls
/// between entries of the same moment.
#[derive(Debug)]
pub struct CausalClock {
    latest_ms: AtomicI64,
    /// The time by which the steps so far would have been taken at the average rate.
    stepped_ms: AtomicI64,
    /// The ticking moment minus the boot time, in microseconds.
    anchor_us: AtomicI64,
    /// True once it has been ahead of a group by more than skew.
    is_ticking: AtomicBool,
    boot_ns: fn() -> u64,
}

impl CausalClock {
    const fn new(boot_ns: fn() -> u64) -> Self {
        Self {
            latest_ms: AtomicI64::new(0),
            stepped_ms: AtomicI64::new(0),
            anchor_us: AtomicI64::new(i64::MIN),
            is_ticking: AtomicBool::new(false),
            boot_ns,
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
        let moment_ms = self.latest_ms().max(time_ms);
        if !self.is_ticking.load(Ordering::Relaxed) {
            if moment_ms - time_ms <= STEP_MS {
                return moment_ms;
            }
            self.is_ticking.store(true, Ordering::Relaxed);
        }
        let ticked_ms = self
            .anchor_us
            .load(Ordering::Relaxed)
            .saturating_add(self.boot_us())
            / 1000;
        match ticked_ms - time_ms > STEP_MS {
            true => moment_ms.max(ticked_ms),
            false => moment_ms,
        }
    }

    fn boot_us(&self) -> i64 {
        ((self.boot_ns)() / 1000).cast_signed()
    }

    /// Takes a moment of one of this node's groups.
    #[inline]
    pub fn raise(&self, moment_ms: i64) {
        // Most entries are of the same millisecond as the last, and need not take the cache line.
        if moment_ms > self.latest_ms() {
            let anchor_us = moment_ms.saturating_mul(1000) - self.boot_us();
            if self.is_ticking.load(Ordering::Relaxed) {
                self.anchor_us.fetch_max(anchor_us, Ordering::Relaxed);
            } else {
                self.anchor_us.store(anchor_us, Ordering::Relaxed);
            }
            self.latest_ms.fetch_max(moment_ms, Ordering::AcqRel);
        }
    }

    /// Takes the clock of another node.
    pub fn hear(&self, moment_ms: i64) {
        if moment_ms < MAX_MOMENT_MS {
            self.raise(moment_ms);
        }
    }

    /// The ticking moment minus the boot time.
    #[must_use]
    pub fn anchor_ms(&self) -> i64 {
        self.anchor_us.load(Ordering::Relaxed) / 1000
    }

    /// Ticks on from the anchor of an earlier process, as if that had kept running.
    pub fn resume(&self, anchor_ms: i64) {
        self.is_ticking.store(true, Ordering::Relaxed);
        self.hear(anchor_ms.saturating_add(self.boot_us() / 1000));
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
        if moment_ms > time_ms && self.stepped_ms.try_update(relaxed, relaxed, step).is_err() {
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
    fn a_clock_ticks_on_from_a_far_moment_but_not_from_skew() {
        static NOW_MS: AtomicI64 = AtomicI64::new(0);
        for (lead_ms, kept_ms) in [(300, 0), (1 << 40, 1 << 40)] {
            NOW_MS.store(0, Ordering::Relaxed);
            let [one, other] = [(); 2].map(|()| {
                CausalClock::new(|| NOW_MS.load(Ordering::Relaxed).unsigned_abs() * 1_000_000)
            });
            one.hear(lead_ms);
            one.hear(i64::MAX);
            for now_ms in (1000..9000).step_by(7) {
                NOW_MS.store(now_ms, Ordering::Relaxed);
                other.hear(one.moment_at(now_ms));
                one.hear(other.moment_at(now_ms));
                assert_eq!(one.moment_at(now_ms), now_ms + kept_ms);
            }
        }
    }

    #[test]
    fn dividing_separates_past_and_future_and_does_not_outrun_time() {
        let clock = CausalClock::new(|| 0);
        clock.raise(5_020);
        for call in 0..1000 {
            let moment_ms = 5_020 + call.min(STEPS_IN_A_ROW - 1);
            assert_eq!(clock.divide(5_000), moment_ms);
            assert_eq!(clock.moment_at(5_000), moment_ms + 1);
        }
    }
}
