//! [`SteadyClock`]: a wall clock without its steps.
//!
//! Time services slew the wall clock and the boot clock together, so their difference changes only
//! when the wall clock is set. A node therefore measures its own steps exactly, without any message.

use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

pub use crate::sys::boot_ns;

/// A change of the wall clock by more than this is a step. Steady time follows smaller changes.
pub const STEP_MS: i64 = 500;
/// The longest time between the two readings of a [`ClockReadings`], in nanoseconds.
const MAX_GAP_NS: u64 = 5_000_000;

/// `None` until it is first read or resumed.
static OF_PROCESS: Mutex<Option<SteadyClock>> = Mutex::new(None);

/// The node's wall clock, in milliseconds since 1970. It may jump.
#[must_use]
pub fn wall_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |since| since.as_millis() as i64)
}

/// Identifies the instant from which [`boot_ns`] counts; `None` if `/proc` is not mounted.
///
/// A time namespace shifts the boot clock and keeps the kernel's id, so another shift is another boot.
#[must_use]
pub fn boot_id() -> Option<String> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let offsets = std::fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();
    Some(match boot_clock_shift(&offsets) {
        Some([seconds, nanos]) => format!("{} {seconds} {nanos}", id.trim()),
        None => id.trim().to_owned(),
    })
}

/// The seconds and nanoseconds by which a time namespace shifts the boot clock, unless both are 0.
fn boot_clock_shift(offsets: &str) -> Option<[&str; 2]> {
    offsets.lines().find_map(|line| {
        match Vec::from_iter(line.split_whitespace())[..] {
            [_, "0", "0"] => None,
            // Linux 5.6 has the number of the clock.
            ["boottime" | "7", seconds, nanos] => Some([seconds, nanos]),
            _ => None,
        }
    })
}

/// The steady time of this process, in milliseconds. It takes a lock, and can move by up to
/// [`STEP_MS`] in either direction.
#[must_use]
pub fn steady_ms() -> i64 {
    SteadyClock::of_process().anchor_ms + (boot_ns() / 1_000_000) as i64
}

/// The boot clock and the wall clock at one instant.
#[derive(Clone, Copy, Debug)]
pub struct ClockReadings {
    pub boot_ns: u64,
    pub wall_ms: i64,
}

impl ClockReadings {
    /// Reads both clocks. A pause of the process in between would look like a step, so that causes a
    /// retry.
    #[must_use]
    pub fn now() -> Self {
        loop {
            let (before_ns, wall_ms, boot_ns) = (boot_ns(), wall_ms(), boot_ns());
            if boot_ns.saturating_sub(before_ns) <= MAX_GAP_NS {
                return Self { boot_ns, wall_ms };
            }
        }
    }

    /// The time of the boot, according to the wall clock.
    #[must_use]
    pub fn booted_at_ms(self) -> i64 {
        self.wall_ms - (self.boot_ns / 1_000_000) as i64
    }
}

/// Divides the wall clock into steady time and an offset, which is the sum of its steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SteadyClock {
    /// Steady time minus the boot clock.
    pub anchor_ms: i64,
    /// The wall clock minus steady time, when it was last observed.
    pub offset_ms: i64,
    /// The offset before the last step.
    pub previous_offset_ms: i64,
}

impl SteadyClock {
    /// Starts a clock that is `offset_ms` behind the wall clock.
    #[must_use]
    pub fn new(readings: ClockReadings, offset_ms: i64) -> Self {
        Self {
            anchor_ms: readings.booted_at_ms().saturating_sub(offset_ms),
            offset_ms,
            previous_offset_ms: 0,
        }
    }

    /// The clock of this process, as of now.
    #[must_use]
    pub fn of_process() -> Self {
        let (mut clock, readings) = (OF_PROCESS.lock(), ClockReadings::now());
        let clock = clock.get_or_insert(Self::new(readings, 0));
        clock.observe(readings, 0);
        *clock
    }

    /// Makes this clock, which is from an earlier start during the same boot, that of the process.
    pub fn resume_in_process(self) {
        *OF_PROCESS.lock() = Some(self);
    }

    /// Adds any step since the last call to the offset.
    ///
    /// An offset that is close to 0, to `preferred_offset_ms` or to an earlier one takes exactly that
    /// value. So a step that is undone leaves no trace, and nodes with the same step agree on it.
    pub fn observe(&mut self, readings: ClockReadings, preferred_offset_ms: i64) {
        let measured_ms = readings.booted_at_ms().saturating_sub(self.anchor_ms);
        let is_close = |it: &i64| it.abs_diff(measured_ms) <= STEP_MS.unsigned_abs();
        let known = [
            0,
            preferred_offset_ms,
            self.offset_ms,
            self.previous_offset_ms,
        ];
        let offset_ms = known.into_iter().find(is_close).unwrap_or(measured_ms);
        *self = Self {
            previous_offset_ms: match is_close(&self.offset_ms) {
                true => self.previous_offset_ms,
                false => self.offset_ms,
            },
            ..Self::new(readings, offset_ms)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// The offset and the error of steady time after each of these errors of the wall clock.
    fn observed<const N: usize>(errors_ms: [i64; N], preferred_ms: i64) -> [(i64, i64); N] {
        let (mut clock, mut boot_ms) = (SteadyClock::default(), 0);
        errors_ms.map(|error_ms| {
            boot_ms += 1000;
            let readings = ClockReadings {
                boot_ns: boot_ms as u64 * 1_000_000,
                wall_ms: boot_ms + error_ms,
            };
            clock.observe(readings, preferred_ms);
            (clock.offset_ms, clock.anchor_ms)
        })
    }

    #[test]
    fn only_a_shift_of_the_boot_clock_changes_the_id() {
        let shift = boot_clock_shift;
        assert_eq!(shift(""), None);
        assert_eq!(shift("monotonic   5   0\nboottime   0   0\n"), None);
        assert_eq!(shift("monotonic 0 0\nboottime  -9  2\n"), Some(["-9", "2"]));
    }

    #[test]
    fn a_step_changes_only_the_offset() {
        let steps = [1000, 0, -1000, HOUR_MS, -9000 * HOUR_MS, 0];
        assert_eq!(observed(steps, 0), steps.map(|it| (it, 0)));
    }

    #[test]
    fn small_changes_are_followed() {
        let changes = [400, 800, 300, -200];
        assert_eq!(observed(changes, 0), changes.map(|it| (0, it)));
    }

    #[test]
    fn an_inexact_correction_restores_the_exact_offset() {
        assert_eq!(observed([HOUR_MS, 7], 0)[1], (0, 7));
        assert_eq!(observed([5000, HOUR_MS, 5007], 0)[2], (5000, 7));
        assert_eq!(observed([5007], 5000), [(5000, 7)]);
    }
}
