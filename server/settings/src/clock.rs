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

/// Replaces the abbreviation of this machine's time zone in a text, such as `CET`, by its offset.
/// Those of other zones stay, since several zones share `CST` or `IST`.
#[must_use]
pub fn with_local_offset(text: &str) -> String {
    const QUARTER_S: i64 = 91 * 86_400;
    // A zone has another name and offset during daylight saving time.
    let zones =
        Vec::from_iter((0..4).filter_map(|it| local_zone(now_ms() / 1000 - it * QUARTER_S)));
    let words = text.split(' ').map(|word| {
        // With `TZ=UTC+3`, the local zone is called UTC, too.
        let is_universal = matches!(word, "UTC" | "GMT");
        let zone = zones.iter().find(|(name, _)| name == word && !is_universal);
        zone.map_or_else(
            || word.to_owned(),
            |(_, offset_s)| {
                let (sign, minutes) = (if *offset_s < 0 { '-' } else { '+' }, offset_s.abs() / 60);
                format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
            },
        )
    });
    Vec::from_iter(words).join(" ")
}

/// The abbreviation of the local time zone at a Unix time, and its offset from UTC in seconds.
fn local_zone(time_s: i64) -> Option<(String, i64)> {
    let mut time = std::mem::MaybeUninit::<libc::tm>::zeroed();
    // SAFETY: both pointers are valid, and a zeroed `tm` is a valid one. Its name is null, or a
    // string that lives as long as the process.
    unsafe {
        libc::localtime_r(&time_s, time.as_mut_ptr());
        let time = time.assume_init();
        let name = (!time.tm_zone.is_null()).then(|| std::ffi::CStr::from_ptr(time.tm_zone))?;
        Some((name.to_str().ok()?.to_owned(), time.tm_gmtoff))
    }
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
