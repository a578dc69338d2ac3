//! [`TimeShift`]: converts the times of a key from one clock to another.
//!
//! These are its expiry, its access clock, the expiries of hash fields, and the times of consumers,
//! pending entries and producers' records. Stream IDs are data and stay.
//!
//! [`TimeShift::entry`], [`TimeShift::value`] and [`TimeShift::object`] are in `entry/shift.rs`.
//! Patches are shifted by their writer.

use std::ops::RangeInclusive;

use crate::{ClockOffset, FIELD_EXPIRY_MAX_MS};

/// Clocks that were never stepped count as equal if they differ by up to this.
const MAX_SKEW_MS: i64 = 900;
/// The same for visible times after a step. A delay adds to it, and both must not hide a second.
const MAX_STEPPED_SKEW_MS: i64 = 500;
/// The same for a steady time, whose agreement keeps no timestamp exact.
const MAX_STEADY_SKEW_MS: i64 = 250;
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
    /// Without an [exact](Self::exact) one, it is the largest possible, so that no key expires early.
    #[must_use]
    pub fn measured(
        own_ms: RangeInclusive<i64>,
        own_offset: ClockOffset,
        their_ms: i64,
        their_offset: ClockOffset,
    ) -> Self {
        let (least, most) = (their_ms - own_ms.end(), their_ms - own_ms.start());
        Self::exact(least..=most, own_offset, their_offset).unwrap_or(Self(most))
    }

    /// A shift near the `possible` ones that follows from the offsets, and so includes no delay.
    ///
    /// A group's steady time is right during a clock error, and its visible time after a wrong start
    /// was corrected. So either time of the sender may agree with either time of the receiver.
    #[must_use]
    pub fn exact(
        possible: RangeInclusive<i64>,
        own_offset: ClockOffset,
        their_offset: ClockOffset,
    ) -> Option<Self> {
        let (least, most) = possible.into_inner();
        let error = |it: i64| least.saturating_sub(it).max(it.saturating_sub(most)).max(0);
        let visible = Self::keeping_timestamps(own_offset, their_offset);
        let skew_ms = match (own_offset.0, their_offset.0) {
            (0, 0) => MAX_SKEW_MS,
            _ => MAX_STEPPED_SKEW_MS,
        };
        if error(visible.0) <= skew_ms.min(error(0).saturating_add(OFFSET_ERROR_MS)) {
            return Some(visible);
        }
        let mut others = [0, own_offset.0, their_offset.0.saturating_neg()].into_iter();
        others.find(|it| error(*it) <= MAX_STEADY_SKEW_MS).map(Self)
    }

    /// The shift that is right if the visible times agree.
    #[must_use]
    pub const fn keeping_timestamps(own_offset: ClockOffset, their_offset: ClockOffset) -> Self {
        Self(own_offset.0.saturating_sub(their_offset.0))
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
    fn a_slow_measurement_does_not_hide_a_second() {
        for (offsets, expected, case) in [
            ([7000, -1000], 1000, "one was corrected, one is wrong"),
            ([0, 6000], 1200, "a corrected clock is wrong again"),
            ([HOUR, HOUR], 1200, "the visible times differ too"),
        ] {
            let [own, theirs] = offsets.map(ClockOffset);
            let shift = TimeShift::measured(0..=400, own, 1200, theirs);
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
