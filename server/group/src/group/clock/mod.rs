//! The clocks that a group reads, and the time that it keeps itself.
//!
//! **A group's steady time** ([`GroupClock`]) decides when keys expire: log entries carry it, and
//! reads use it. It advances by a monotonic clock, and is steered by a [`Guide`], which is a wall clock
//! without its steps:
//!
//! * it never stands still and never runs backwards;
//! * if the guide is ahead, it jumps forward at once;
//! * if the guide is behind, it runs slower by one part in `SLOWER` until both agree.
//!
//! A node that runs alone uses its own guide, and a leader the median of the members' guides
//! (`member/timekeeping.rs`). Below level 8 the wall clocks guide it, including their steps.

mod file;
mod guide;
pub(super) mod median;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
pub use bailiwick_replication::steady_clock::{boot_ns, wall_ms as clock_ms};
use parking_lot::Mutex;

pub use file::ClockFile;
pub use guide::Guide;
pub(super) use guide::{GuideCheck, KnownTime};

const MS: i64 = 1_000_000;
/// While a group's time is ahead of the clocks, it runs slower by one part in this many.
const SLOWER: i64 = 100;
/// Differences up to this are ignored, in nanoseconds: wall clocks are read in milliseconds.
const GRAIN_NS: i64 = MS;
/// A clock that is off by this many milliseconds is reported.
pub(super) const FAR_MS: i64 = 1000;
/// A wall clock that has moved by this many milliseconds against the monotonic clock was set.
pub(super) const SET_MS: u64 = 100;
/// Time for which a clock must be far off before that is reported, in nanoseconds. After a pause,
/// a node first reads old reports of the leader, by which any clock is ahead.
const ALARM_DELAY_NS: u64 = 2_000_000_000;

/// The time of a group, as this node keeps it. All methods take a reading of [`boot_ns`].
#[derive(Debug, Default)]
pub struct GroupClock {
    course: ArcSwap<ClockSegment>,
    pub(super) guide: Mutex<Guide>,
    /// True if the node's wall clock was found to be far from the group's time.
    is_far: AtomicBool,
    /// Time at which a clock that seems far off is reported; 0 if it does not seem so.
    alarm_at: AtomicU64,
}

/// The course of the time from some moment on.
#[derive(Clone, Copy, Debug, Default)]
struct ClockSegment {
    since_ns: u64,
    /// The time at that moment, in nanoseconds since 1970.
    time_ns: i64,
    /// Its lead over its guide at that moment.
    ahead_ns: i64,
}

impl ClockSegment {
    fn made_up(&self, now: u64) -> i64 {
        let passed = now.saturating_sub(self.since_ns) as i64;
        (passed / SLOWER).min(self.ahead_ns)
    }

    fn at(&self, now: u64) -> i64 {
        let passed = now.saturating_sub(self.since_ns) as i64;
        self.time_ns + passed - self.made_up(now)
    }
}

impl GroupClock {
    /// This node's guide.
    pub fn guide(&self) -> Guide {
        *self.guide.lock()
    }

    /// Continues with the guide of an earlier start.
    pub fn resume(&self, guide: Guide) {
        *self.guide.lock() = guide;
    }

    /// Forgets the time of a node that discards its log to join a cluster.
    pub(super) fn forget(&self) {
        self.resume(Guide::default());
        self.course.store(Arc::default());
    }

    /// The time, in milliseconds since 1970.
    #[must_use]
    #[inline]
    pub fn now_ms(&self, now: u64) -> i64 {
        self.course.load().at(now).div_euclid(MS)
    }

    /// The same in microseconds.
    #[must_use]
    pub fn now_us(&self, now: u64) -> i64 {
        self.course.load().at(now).div_euclid(1000)
    }

    /// Returns the lead of a clock that shows `clock_ms` if it has drifted far from this time since
    /// the last call, or 0 if it has come back.
    pub fn judge(&self, clock_ms: i64, now: u64) -> Option<i64> {
        let ahead_ms = clock_ms - self.now_ms(now);
        let was_far = self.is_far.load(Ordering::Relaxed);
        let is_far = ahead_ms.abs() >= if was_far { FAR_MS / 2 } else { FAR_MS };
        let alarm_at = match self.alarm_at.load(Ordering::Relaxed) {
            _ if !is_far => 0,
            0 => now + ALARM_DELAY_NS,
            alarm_at => alarm_at,
        };
        self.alarm_at.store(alarm_at, Ordering::Relaxed);
        let is_far = is_far && now >= alarm_at;
        self.is_far.store(is_far, Ordering::Relaxed);
        (is_far != was_far).then_some(if is_far { ahead_ms } else { 0 })
    }

    /// Whether the wall clock seemed far off at the last [`judge`](Self::judge).
    pub(super) fn is_in_doubt(&self) -> bool {
        self.alarm_at.load(Ordering::Relaxed) != 0
    }

    /// Makes the time follow a clock that shows `guide_us`; returns by how many milliseconds it
    /// jumped forward.
    pub fn steer(&self, guide_us: i64, now: u64) -> i64 {
        let guide_ns = guide_us.saturating_mul(1000);
        let mut leap_ns = 0;
        self.change(|course| {
            let time_ns = course.at(now);
            let ahead_ns = time_ns - guide_ns;
            let known_ns = course.ahead_ns - course.made_up(now);
            leap_ns = (-ahead_ns).max(0);
            ((ahead_ns - known_ns).abs() > GRAIN_NS).then_some(ClockSegment {
                since_ns: now,
                time_ns: time_ns.max(guide_ns),
                ahead_ns: ahead_ns.max(0),
            })
        });
        leap_ns / MS
    }

    /// Takes over the time of another node, which keeps it for the group.
    pub fn adopt(&self, time_us: i64, now: u64) {
        if self.now_us(now) - time_us > FAR_MS * 1000 {
            // Better to go back once than to be wrong for days. The time in the log remains the
            // minimum.
            let time_ns = time_us.saturating_mul(1000);
            self.course.store(Arc::new(ClockSegment {
                since_ns: now,
                time_ns,
                ahead_ns: 0,
            }));
        } else {
            self.steer(time_us, now);
        }
    }

    /// Raises the time to that of the log, if it is earlier.
    pub fn raise(&self, time_ms: i64, now: u64) {
        let time_ns = time_ms.saturating_mul(MS);
        self.change(|course| {
            (course.at(now) < time_ns).then_some(ClockSegment {
                since_ns: now,
                time_ns,
                ahead_ns: 0,
            })
        });
    }

    fn change(&self, mut next: impl FnMut(&ClockSegment) -> Option<ClockSegment>) {
        // Nearly always nothing has to change, and readers are not disturbed.
        if next(&self.course.load()).is_some() {
            self.course.rcu(|course| next(course).unwrap_or(**course));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const HOUR_MS: i64 = 3_600_000;

    /// The time `seconds` after the start, if the wall clock is `wall_ms` ahead then.
    fn steer(clock: &GroupClock, seconds: u64, wall_ms: i64) -> i64 {
        let now = seconds * SECOND;
        clock.steer((1_000_000 + seconds as i64 * 1000 + wall_ms) * 1000, now);
        clock.now_ms(now) - 1_000_000
    }

    #[test]
    fn a_clock_is_reported_only_if_it_stays_far_off() {
        let clock = GroupClock::default();
        clock.adopt(1_000_000, 0);
        let judge = |ahead_ms, now| clock.judge(clock.now_ms(now) + ahead_ms, now);
        assert_eq!(judge(FAR_MS, 0), None);
        assert_eq!(judge(0, 1), None);
        assert_eq!(judge(FAR_MS, ALARM_DELAY_NS), None);
        assert_eq!(judge(FAR_MS, 2 * ALARM_DELAY_NS), Some(FAR_MS));
        assert_eq!(judge(FAR_MS, 3 * ALARM_DELAY_NS), None);
        assert_eq!(judge(0, 3 * ALARM_DELAY_NS), Some(0));
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_stop_the_time() {
        let clock = GroupClock::default();
        assert_eq!(steer(&clock, 0, 2 * HOUR_MS), 2 * HOUR_MS);
        assert_eq!(steer(&clock, 1, 0), 2 * HOUR_MS + 1000);
        // A second takes a hundredth longer.
        assert_eq!(steer(&clock, 2, 0), 2 * HOUR_MS + 1990);
        assert_eq!(
            clock.now_ms(102 * SECOND),
            1_000_000 + 2 * HOUR_MS + 100_990
        );
    }

    #[test]
    fn in_the_end_the_time_is_that_of_the_clock() {
        let clock = GroupClock::default();
        steer(&clock, 0, 3000);
        steer(&clock, 1, 0);
        assert_eq!(steer(&clock, 302, 0), 302_000);
        assert_eq!(steer(&clock, 400, 0), 400_000);
    }

    #[test]
    fn the_time_never_runs_back() {
        let clock = GroupClock::default();
        let mut random = fastrand::Rng::with_seed(7);
        let (mut now, mut last, mut wall_ms) = (0, 0, 1_000_000);
        for _ in 0..10_000 {
            now += random.u64(..50_000_000);
            if random.u8(..) == 0 {
                wall_ms = random.i64(1_000_000..1_010_000);
            }
            clock.steer((wall_ms + now as i64 / MS) * 1000, now);
            let time = clock.now_us(now);
            assert!(time >= last, "{time} after {last}");
            last = time;
        }
    }

    #[test]
    fn the_time_is_not_before_that_of_the_log() {
        let clock = GroupClock::default();
        clock.raise(5000, 7);
        assert_eq!(clock.now_ms(7), 5000);
        clock.raise(4000, 8);
        assert_eq!(clock.now_ms(7 + SECOND), 6000);
    }
}
