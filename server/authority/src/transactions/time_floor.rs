//! [`TimeFloor`]: keeps `TIME` and the IDs of `XADD *` from going back along a key, although its scripts
//! run in groups whose clocks differ.
//!
//! *Invariant: a floor moves only the time that a group tells, by at most [`MAX_LEAD_US`].* Its steady
//! time stays, and with it every lifetime.

use bailiwick_keyspace::ClockOffset;

use super::TimePin;

/// A floor that is further ahead of a group's clock stems from a wrong clock, and is ignored.
const MAX_LEAD_US: i64 = 501_000;

/// A Unix time in microseconds, which the next script on the same keys must not precede.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimeFloor(pub i64);

/// What a group knows of the time.
#[derive(Clone, Copy, Debug)]
pub struct GroupTime {
    pub steady_ms: i64,
    /// The last steady time that it has told a script.
    pub told_us: i64,
    pub offset: ClockOffset,
}

impl GroupTime {
    /// That of a group when it took this pin.
    #[must_use]
    pub fn of_pin(pin: TimePin, offset: ClockOffset) -> Self {
        Self {
            steady_ms: pin.steady_ms,
            told_us: pin.told_us,
            offset,
        }
    }

    /// The latest time that a command of the group may have used.
    #[must_use]
    pub fn floor(self) -> TimeFloor {
        let steady_us = self.told_us.max(self.steady_ms.saturating_mul(1000));
        TimeFloor(steady_us.saturating_add(self.offset.0.saturating_mul(1000)))
    }

    /// The time that it has told, or this floor in its steady time if that is later.
    #[must_use]
    pub fn told_after(self, floor: TimeFloor) -> i64 {
        let steady_us = floor.0.saturating_sub(self.offset.0.saturating_mul(1000));
        steady_us.max(self.told_us)
    }

    /// Whether a steady time is near enough to be kept as the one that it has told.
    #[must_use]
    pub fn believes(self, told_us: i64) -> bool {
        told_us.saturating_sub(self.steady_ms.saturating_mul(1000)) <= MAX_LEAD_US
    }

    /// The one floor from which so many scripts start in this group and the others. Each script takes a
    /// microsecond, and all stay within the floor's millisecond if they can.
    #[must_use]
    pub fn common_floor(self, others: impl Iterator<Item = Self>, scripts: usize) -> TimeFloor {
        let believed = others
            .map(Self::floor)
            .filter(|it| self.believes(self.told_after(*it)));
        let TimeFloor(latest_us) = believed.fold(self.floor(), Ord::max);
        let left_us = 1000 - latest_us.rem_euclid(1000);
        match scripts as i64 >= left_us {
            true => TimeFloor(latest_us.saturating_add(left_us % 1000)),
            false => TimeFloor(latest_us),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(steady_ms: i64, told_us: i64, offset_ms: i64) -> GroupTime {
        GroupTime {
            steady_ms,
            told_us,
            offset: ClockOffset(offset_ms),
        }
    }

    #[test]
    fn the_common_floor_is_the_latest_time_of_a_clock_that_agrees() {
        let own = time(10_000, 0, 0);
        let floor = |other, scripts| own.common_floor([other].into_iter(), scripts).0;
        assert_eq!(floor(time(9_000, 0, 0), 1), 10_000_000);
        assert_eq!(floor(time(400, 400_250, 10_000), 1), 10_400_250);
        assert_eq!(floor(time(10_600, 0, 0), 1), 10_000_000, "a wrong clock");
        assert_eq!(floor(time(10_000, 10_000_990, 0), 9), 10_000_990);
        assert_eq!(floor(time(10_000, 10_000_990, 0), 10), 10_001_000);
    }
}
