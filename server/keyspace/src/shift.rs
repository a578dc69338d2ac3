//! [`TimeShift`]: converts the times of a key from one clock to another.
//!
//! These are its expiry, its access clock, the expiries of hash fields, and the times of consumers,
//! pending entries and producers' records. Stream IDs are data and stay.
//!
//! [`TimeShift::entry`], [`TimeShift::value`] and [`TimeShift::object`] are in `entry/shift.rs`.
//! Patches are shifted by their writer.

use std::ops::RangeInclusive;

use crate::{ClockOffset, FIELD_EXPIRY_MAX_MS};

/// Clocks that differ by up to this count as equal. An error of a whole second is beyond it.
const MAX_SKEW_MS: i64 = 900;
/// Two groups may measure the same step of their clocks this differently.
const OFFSET_ERROR_MS: i64 = 100;

/// The receiver's time minus the sender's, in milliseconds. A shift of 0 changes and copies nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeShift(pub i64);

impl TimeShift {
    /// The clocks agree.
    pub const ZERO: Self = Self(0);

    /// The shift to a receiver whose steady time was `their_ms` at some point within `own_ms`.
    ///
    /// If the visible times agree, timestamps stay exact. If the steady times agree better, the
    /// shift is 0. Otherwise it is the largest possible one, so that no key expires early.
    #[must_use]
    pub fn measured(
        own_ms: RangeInclusive<i64>,
        own_offset: ClockOffset,
        their_ms: i64,
        their_offset: ClockOffset,
    ) -> Self {
        let (least, most) = (their_ms - own_ms.end(), their_ms - own_ms.start());
        let error = |shift: i64| (least - shift).max(shift - most).max(0);
        let exact = own_offset.0 - their_offset.0;
        if error(exact) <= MAX_SKEW_MS.min(error(0) + OFFSET_ERROR_MS) {
            Self(exact)
        } else if error(0) <= MAX_SKEW_MS {
            Self::ZERO
        } else {
            Self(most)
        }
    }

    /// The shift in the other direction.
    #[must_use]
    pub const fn reversed(self) -> Self {
        Self(self.0.saturating_neg())
    }

    /// Shifts the time of a past event, such as a delivery.
    #[must_use]
    pub const fn time(self, at_ms: i64) -> i64 {
        at_ms.saturating_add(self.0)
    }

    /// Shifts the expiry of a key. It stays positive, because Redis's formats use 0 and -1 for none.
    #[must_use]
    pub fn expiry(self, at_ms: i64) -> i64 {
        self.time(at_ms).max(at_ms.min(1))
    }

    /// Shifts the expiry of a hash field, within the range that can be stored.
    #[must_use]
    pub fn field_expiry(self, at_ms: i64) -> i64 {
        self.time(at_ms).clamp(1, FIELD_EXPIRY_MAX_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_measurement_keeps_timestamps_exact_unless_that_would_change_lifetimes() {
        for (lead_ms, offsets, expected, case) in [
            (300, [0, 0], 0, "skew"),
            (0, [0, HOUR], 0, "a wrong clock"),
            (200, [1000, 0], 0, "a step of a second, and skew"),
            (0, [HOUR + 30, HOUR], 30, "a step of both clocks"),
            (HOUR + 7, [0, -HOUR], HOUR, "a corrected clock"),
            (-HOUR, [0, 0], 10 - HOUR, "a clock that was always wrong"),
            (1000, [0, 0], 1010, "the same by a second"),
        ] {
            let [own, theirs] = offsets.map(ClockOffset);
            let shift = TimeShift::measured(0..=20, own, 10 + lead_ms, theirs);
            assert_eq!(shift, TimeShift(expected), "{case}");
        }
    }

    #[test]
    fn shifted_times_stay_in_their_ranges() {
        let (ahead, back) = (TimeShift(HOUR), TimeShift(HOUR).reversed());
        assert_eq!((ahead.expiry(i64::MAX), back.expiry(5)), (i64::MAX, 1));
        assert_eq!(ahead.field_expiry(FIELD_EXPIRY_MAX_MS), FIELD_EXPIRY_MAX_MS);
        assert_eq!(back.field_expiry(5), 1);
        assert_eq!(ahead.access(0), 0, "no access is recorded");
        assert_eq!(back.access(0x3b_07), 0xff_ff_07, "only the minutes wrap");
    }
}
