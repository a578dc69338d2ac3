//! [`ClockOffset`]: the difference between the time that clients see and the time of stored deadlines.

/// A group's visible time minus its steady time, in milliseconds.
///
/// *Steady time* is the time of the log and of all stored deadlines. It does not follow a step of
/// the system clocks. *Visible time* does, and is used for every timestamp that enters or leaves the
/// database. The offset is 0 until clocks are stepped, and below level 8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    /// Steady time is Unix time.
    pub const ZERO: Self = Self(0);

    /// Converts steady time to Unix time, in milliseconds.
    #[must_use]
    #[inline]
    pub const fn visible(self, steady_ms: i64) -> i64 {
        steady_ms.saturating_add(self.0)
    }

    /// Converts Unix time to steady time, in milliseconds.
    #[must_use]
    #[inline]
    pub const fn steady(self, visible_ms: i64) -> i64 {
        visible_ms.saturating_sub(self.0)
    }

    /// Estimates the offset after a downtime that only the wall clock has measured. `self` was in
    /// force at the steady time `last_ms`.
    ///
    /// The step that caused the offset may have been undone since. Of the two possible downtimes the
    /// one nearer to zero is assumed, so that no key expires early. A negative one counts as zero.
    #[must_use]
    pub fn after_downtime(self, last_ms: i64, wall_ms: i64) -> Self {
        Self::of_shortest_downtime(&[self], last_ms, wall_ms)
    }

    /// The same if any of several offsets may be in force.
    #[must_use]
    pub fn of_shortest_downtime(offsets: &[Self], last_ms: i64, wall_ms: i64) -> Self {
        /// A correct clock can be this far behind the median that the log has followed.
        const SKEW_MS: i64 = 500;
        let all = offsets.iter().copied().chain([Self::ZERO]);
        all.min_by_key(|it| it.steady(wall_ms).abs_diff(last_ms))
            .filter(|it| it.steady(wall_ms) >= last_ms.saturating_sub(SKEW_MS))
            .unwrap_or(Self(wall_ms.saturating_sub(last_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shortest_possible_downtime_is_assumed() {
        const HOUR: i64 = 3_600_000;
        const LAST: i64 = 1000 * HOUR;
        let downtime = |offset, wall_lead| {
            let wall_ms = LAST + wall_lead;
            let estimate = ClockOffset(offset).after_downtime(LAST, wall_ms);
            estimate.steady(wall_ms) - LAST
        };
        for offset in [0, HOUR, -HOUR] {
            assert_eq!(downtime(offset, offset + 9000), 9000, "the step lasts");
            assert_eq!(downtime(offset, 9000), 9000, "the step was undone");
            assert_eq!(downtime(offset, -5 * HOUR), 0, "the clock was lost");
            assert_eq!(downtime(offset, offset - 2000), 0, "it was saved too early");
        }
    }
}
