//! The system's clocks. The wall clock (`now_*`) can be set to any time, so it is only for
//! timestamps. Durations use a monotonic clock, and keys the time of their group.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the node's time in nanoseconds since 1970.
#[must_use]
#[inline]
pub fn now_ns() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |since| since.as_nanos() as i64)
}

/// Returns the node's time in microseconds since 1970.
#[must_use]
#[inline]
pub fn now_us() -> i64 {
    now_ns() / 1000
}

/// Returns the node's time in milliseconds since 1970.
#[must_use]
#[inline]
pub fn now_ms() -> i64 {
    now_us() / 1000
}

/// Returns the milliseconds since the machine has started. Setting the wall clock has no effect.
#[must_use]
#[inline]
pub fn monotonic_ms() -> i64 {
    let time = read(libc::CLOCK_MONOTONIC);
    time.tv_sec * 1000 + time.tv_nsec / 1_000_000
}

/// Like [`monotonic_ms`], but up to a tick of the scheduler old, and several times cheaper.
#[must_use]
#[inline]
pub fn coarse_monotonic_ms() -> i64 {
    let time = read(libc::CLOCK_MONOTONIC_COARSE);
    time.tv_sec * 1000 + time.tv_nsec / 1_000_000
}

/// Reads a monotonic clock whose speed no time service adjusts.
#[must_use]
#[inline]
pub fn hardware_time() -> Duration {
    let time = read(libc::CLOCK_MONOTONIC_RAW);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn read(clock: libc::clockid_t) -> libc::timespec {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the pointer refers to a local timespec, which outlives the call.
    let status = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert_eq!(status, 0, "every Linux since 2.6.32 has this clock");
    time
}
