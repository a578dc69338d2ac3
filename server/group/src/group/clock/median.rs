//! What a leader concludes from its members' clocks.

use bailiwick_keyspace::ClockOffset;
use bailiwick_replication::steady_clock::STEP_MS;

/// A member's clock as the leader sees it: late by the delay of its last report.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemberClock {
    pub(crate) wall_us: i64,
    /// The wall clock minus the member's [guide](super::Guide). No delay changes it.
    pub(crate) offset: ClockOffset,
    pub(crate) is_aligned: bool,
    /// False if no further report can correct a late one.
    pub(crate) is_linked: bool,
}

impl MemberClock {
    fn guide_us(&self) -> i64 {
        (self.wall_us).saturating_sub(self.offset.0.saturating_mul(1000))
    }

    /// The lead of its guide over this steady time.
    pub(crate) fn lead_ms(&self, time_ms: i64) -> i64 {
        (self.guide_us() / 1000).saturating_sub(time_ms)
    }

    /// Its offset, unless there is a reason to doubt that.
    fn vote(&self, time_ms: i64, current: ClockOffset) -> Option<ClockOffset> {
        let is_on_time = self.lead_ms(time_ms).saturating_abs() <= STEP_MS;
        // A guide that was aligned with a late report overstates the offset.
        let may_overstate = self.offset > current
            && self.wall_us / 1000 <= current.visible(time_ms).saturating_add(STEP_MS);
        let is_credible = match self.is_aligned {
            true => is_on_time || !may_overstate,
            // An estimate from a late report understates it.
            false => is_on_time && self.offset >= ClockOffset::ZERO,
        };
        is_credible.then_some(self.offset)
    }
}

/// The median of the guides, or the earlier of the two in the middle. Only the most reliable kind
/// counts: aligned guides of linked members, then those of others, then estimates.
pub(crate) fn median_guide_us(clocks: &[Option<MemberClock>]) -> Option<i64> {
    let known = || clocks.iter().flatten();
    let rank = |it: &MemberClock| (it.is_aligned, it.is_aligned && it.is_linked);
    let best = known().map(rank).max()?;
    let counted = known().filter(|it| rank(it) == best);
    let mut guides = Vec::from_iter(counted.map(MemberClock::guide_us));
    guides.sort_unstable();
    guides.get(guides.len().saturating_sub(1) / 2).copied()
}

/// The group's next offset, if a majority of the members differ from the current one by a step in
/// the same direction. `clocks` has `None` for those that have not reported.
pub(crate) fn changed_offset(
    clocks: &[Option<MemberClock>],
    time_ms: i64,
    current: ClockOffset,
) -> Option<ClockOffset> {
    if clocks.iter().flatten().all(|it| it.offset == current) {
        return None;
    }
    let vote = |clock: &Option<MemberClock>| clock.and_then(|it| it.vote(time_ms, current));
    let mut votes = Vec::from_iter(clocks.iter().map(|it| vote(it).unwrap_or(current)));
    votes.sort_unstable();
    let median = current.clamp(votes[(votes.len() - 1) / 2], votes[votes.len() / 2]);
    let is_step = median.0.abs_diff(current.0) > STEP_MS.unsigned_abs();
    (is_step || median == ClockOffset::ZERO && median != current).then_some(median)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    fn clock(error_ms: i64, offset_ms: i64, is_aligned: bool) -> MemberClock {
        MemberClock {
            wall_us: (NOW_MS + error_ms) * 1000,
            offset: ClockOffset(offset_ms),
            is_aligned,
            is_linked: true,
        }
    }

    #[test]
    fn the_offset_follows_a_majority_and_steady_time_follows_no_step() {
        for (current, steps, expected) in [
            (0, &[9000][..], Some(9000)),
            (0, &[9000, 0], None),
            (0, &[-9000, 0], None),
            (0, &[-9000, -7000], Some(-7000)),
            (0, &[9000, 0, 0], None),
            (0, &[9000, 0, -9000], None),
            (0, &[1000, 0, 1000], Some(1000)),
            (1000, &[1001, 1002, 0], None),
            (1000, &[0, 1000, 0], Some(0)),
        ] {
            let clocks = Vec::from_iter(steps.iter().map(|it| Some(clock(*it, *it, true))));
            let changed = changed_offset(&clocks, NOW_MS, ClockOffset(current));
            assert_eq!(changed, expected.map(ClockOffset), "{steps:?}");
            assert_eq!(median_guide_us(&clocks), Some(NOW_MS * 1000));
        }
    }

    #[test]
    fn delays_and_silence_change_no_offset() {
        let (late, aligned_late) = (clock(-9000, 0, true), clock(0, 9000, true));
        for other in [
            Some(late),
            Some(aligned_late),
            Some(clock(-700, -700, false)),
            None,
        ] {
            let clocks = [Some(clock(9000, 9000, true)), other, other];
            assert_eq!(changed_offset(&clocks, NOW_MS, ClockOffset::ZERO), None);
        }
    }

    #[test]
    fn one_aligned_guide_outweighs_estimates_and_old_reports() {
        let dead = Some(MemberClock {
            is_linked: false,
            ..clock(-3000, 0, true)
        });
        let rebooted = Some(clock(9000, 0, false));
        let clocks = [rebooted, Some(clock(0, 0, true)), rebooted, dead];
        assert_eq!(median_guide_us(&clocks), Some(NOW_MS * 1000));
    }
}
