//! [`Guide`]: what this node's own clocks say about a group's steady time.

use bailiwick_keyspace::ClockOffset;
use bailiwick_replication::Feature;
use bailiwick_replication::steady_clock::{ClockReadings, STEP_MS, SteadyClock};
use bailiwick_state_machine::state::State;

use super::median::MemberClock;

/// An estimate that is further ahead of the leader's time than this is given up at once. A smaller
/// lead may be the delay of a report.
const MAX_DELAY_MS: i64 = 5000;
/// A report confirms an earlier one if it arrives this much later, since late ones come in a burst.
const CONFIRMATION_NS: u64 = 2_000_000_000;

/// A steady time that a group has certainly reached, and its offset.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KnownTime {
    /// 0 for a group without a log.
    pub(crate) time_ms: i64,
    pub(crate) offset: ClockOffset,
    /// True below level 8, where the time slowly follows a clock that was set back.
    pub(crate) follows_steps: bool,
}

impl KnownTime {
    pub(crate) fn of(state: &State) -> Self {
        Self {
            time_ms: state.time_ms,
            offset: state.keyspace.clock_offset,
            follows_steps: state.level.lacks(Feature::STEADY_TIME),
        }
    }

    /// Estimates the offset of a wall clock that has not measured the group's time yet. `hint` is
    /// what its node takes it to be.
    pub(crate) fn estimate(self, wall_ms: i64, hint: ClockOffset) -> ClockOffset {
        match self.time_ms {
            0 => hint,
            time_ms if self.follows_steps => {
                hint.max(ClockOffset::ZERO).after_downtime(time_ms, wall_ms)
            }
            time_ms => ClockOffset::of_shortest_downtime(&[self.offset, hint], time_ms, wall_ms),
        }
    }
}

/// How a member's guide compares with the group's time, as the leader sees it. A member cannot tell
/// by itself that it is ahead, since a late report looks the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GuideCheck {
    Pending,
    NotAhead,
    Ahead,
}

/// This node's wall clock, minus an offset that makes it the steady time of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Guide {
    pub(super) clock: SteadyClock,
    /// True if it has agreed with the group's time during this boot. Until then it is an estimate.
    pub(super) is_aligned: bool,
    /// The offset before the last reboot.
    pub(super) offset_before_boot: ClockOffset,
    /// When it was set by a report, which may have been late; `None` once another has confirmed it.
    pub(super) unconfirmed_since: Option<u64>,
}

impl Guide {
    /// Whether it has agreed with the group's time during this boot.
    #[must_use]
    pub fn is_aligned(&self) -> bool {
        self.is_aligned
    }

    /// The wall clock minus the guide.
    pub(crate) fn offset(&self) -> ClockOffset {
        ClockOffset(self.clock.offset_ms)
    }

    /// This node's clock as it counts while the node leads.
    pub(crate) fn own_clock(&self, readings: ClockReadings) -> MemberClock {
        MemberClock {
            wall_us: readings.wall_ms * 1000,
            offset: self.offset(),
            is_aligned: self.is_aligned,
            // An unconfirmed guide is no better than the last report of the former leader.
            is_linked: !self.is_aligned || self.unconfirmed_since.is_none(),
        }
    }

    /// Takes new readings. `of_node` returns the steady clock of the process.
    pub(crate) fn observe(
        &mut self,
        readings: ClockReadings,
        known: KnownTime,
        of_node: Option<fn() -> SteadyClock>,
    ) {
        if !self.is_aligned {
            let of_node = of_node.filter(|_| self.offset_before_boot == ClockOffset::ZERO);
            let hint = of_node.map_or(self.offset_before_boot, |of_node| {
                let mut clock = of_node();
                clock.observe(readings, known.offset.0);
                ClockOffset(clock.offset_ms)
            });
            self.clock = SteadyClock::new(readings, known.estimate(readings.wall_ms, hint).0);
        }
        self.clock.observe(readings, known.offset.0);
    }

    /// Compares the guide with the leader's time, and corrects it if it is provably wrong.
    /// [`Guide::observe`] must precede, with the same arguments.
    pub(crate) fn align(&mut self, readings: ClockReadings, known: KnownTime, check: GuideCheck) {
        let lead_ms = (self.offset().steady(readings.wall_ms)).saturating_sub(known.time_ms);
        let is_wrong = lead_ms < -STEP_MS
            || lead_ms > STEP_MS && check == GuideCheck::Ahead
            || lead_ms > MAX_DELAY_MS && !self.is_aligned;
        if is_wrong {
            self.clock = SteadyClock::new(readings, readings.wall_ms.saturating_sub(known.time_ms));
            self.clock.observe(readings, known.offset.0);
        }
        let now = readings.boot_ns;
        if is_wrong || !self.is_aligned {
            self.unconfirmed_since = (self.offset() != known.offset).then_some(now);
        } else {
            (self.unconfirmed_since).take_if(|since| now >= *since + CONFIRMATION_NS);
        }
        self.is_aligned |= is_wrong || lead_ms <= STEP_MS || check == GuideCheck::NotAhead;
    }
}

#[cfg(test)]
mod tests {
    use super::GuideCheck::{Ahead, NotAhead, Pending};
    use super::*;
    use crate::group::clock::median::median_guide_us;

    const NOW_MS: i64 = 1_700_000_000_000;
    const HOUR_MS: i64 = 3_600_000;

    /// Returns the guide's error after a report, if it is aligned.
    fn hear(guide: &mut Guide, error_ms: i64, delay_ms: i64, check: GuideCheck) -> Option<i64> {
        let readings = ClockReadings {
            boot_ns: 0,
            wall_ms: NOW_MS + error_ms,
        };
        let known = KnownTime {
            time_ms: NOW_MS - delay_ms,
            ..KnownTime::default()
        };
        guide.observe(readings, known, None);
        guide.align(readings, known, check);
        guide.is_aligned.then_some(error_ms - guide.offset().0)
    }

    #[test]
    fn neither_steps_nor_late_reports_move_an_aligned_guide() {
        let guide = &mut Guide::default();
        for error_ms in [0, 1000, -1000, HOUR_MS, -HOUR_MS, 0] {
            for delay_ms in [100, 1000, HOUR_MS] {
                assert_eq!(hear(guide, error_ms, delay_ms, Pending), Some(0));
            }
        }
    }

    #[test]
    fn a_member_that_boots_with_a_wrong_clock_takes_the_leaders_time() {
        for error_ms in [HOUR_MS, -HOUR_MS, -2000] {
            let guide = &mut Guide::default();
            assert_eq!(hear(guide, error_ms, 100, Pending), Some(-100));
            assert_eq!(hear(guide, 0, 100, Pending), Some(0));
        }
    }

    #[test]
    fn the_leader_tells_a_small_error_from_a_delay() {
        for (error_ms, delay_ms, check) in [(2000, 0, Ahead), (0, 2000, NotAhead)] {
            let guide = &mut Guide::default();
            assert_eq!(hear(guide, error_ms, delay_ms, Pending), None);
            assert_eq!(hear(guide, error_ms, delay_ms, check), Some(0));
        }
    }

    #[test]
    fn a_leader_prefers_another_guide_to_its_own_that_rests_on_one_report() {
        let after = |ms: i64, error_ms: i64| ClockReadings {
            boot_ns: ms.unsigned_abs() * 1_000_000,
            wall_ms: NOW_MS + ms + error_ms,
        };
        for error_ms in [0, HOUR_MS, -HOUR_MS] {
            let (mut own, mut other) = (Guide::default(), Guide::default());
            hear(&mut other, 0, 0, Pending);
            for _ in 0..2 {
                assert_eq!(hear(&mut own, error_ms, 9000, Pending), Some(-9000));
            }
            let clocks = [
                own.own_clock(after(0, error_ms)),
                other.own_clock(after(0, 0)),
            ];
            assert_eq!(median_guide_us(&clocks.map(Some)), Some(NOW_MS * 1000));

            let known = KnownTime {
                time_ms: NOW_MS - 6000,
                ..KnownTime::default()
            };
            own.align(after(3000, error_ms), known, NotAhead);
            assert_eq!(own.unconfirmed_since, None);
        }
    }

    #[test]
    fn a_punctual_report_corrects_what_a_late_one_has_begun() {
        let guide = &mut Guide::default();
        assert_eq!(hear(guide, 0, 9000, Pending), Some(-9000));
        assert_eq!(hear(guide, 0, 100, Pending), Some(0));
    }
}
