//! The group's time, as kept by its members. `docs/internals/groups.md` has the invariants.
//!
//! The leader steers steady time by the median of the members' [guides](Guide), and logs the median
//! of their offsets. The others take over the leader's time, so theirs is late by as long as a
//! message takes. Below level 8 the guides are the wall clocks as they are.
//!
//! Members of level 5 send no reports, and are not counted; if one of them leads, this node uses its
//! own clock.

use std::collections::BTreeMap;

use bailiwick_keyspace::ClockOffset;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::steady_clock::{ClockReadings, STEP_MS};
use bailiwick_replication::{Feature, NodeId};

use super::Member;
use super::message::Report;
use super::reports::REPORT_NS;
use crate::group::clock::median::{MemberClock, changed_offset, median_guide_us};
use crate::group::clock::{FAR_MS, Guide, GuideCheck, KnownTime, SET_MS};

/// A guide is corrected after it was ahead in this many rounds of reports. At first, the leader's
/// own time may rest on a late report.
const ROUNDS_AHEAD: u8 = 4;
/// The longest delay that is inferred from a round trip. An error of this size is not a step.
const MAX_LINK_DELAY_NS: u64 = 250_000_000;

/// A member's part in keeping the time.
#[derive(Default)]
pub(super) struct Timekeeping {
    /// The latest leadership whose time was adopted.
    adopted: u64,
    /// The leader's last report and the time of its sending, until the guide was compared with it.
    unchecked: Option<(Report, u64)>,
    /// Present while this node leads at level 8 and has applied the entries of earlier leaders.
    leading: Option<SteadyLeading>,
}

struct SteadyLeading {
    leadership: u64,
    /// The offset after the entries in flight.
    offset: ClockOffset,
    /// The offset that the next entry is to set.
    next_offset: Option<ClockOffset>,
    /// For each member that reports, the number of rounds for which its guide has been ahead.
    rounds_ahead: BTreeMap<NodeId, u8>,
    next_round_at: u64,
}

impl Timekeeping {
    /// The offset that the leader has to log.
    pub(super) fn next_offset(&self) -> Option<ClockOffset> {
        self.leading.as_ref()?.next_offset
    }

    /// Notes that an entry with [`Self::next_offset`] was proposed.
    pub(super) fn note_offset_proposed(&mut self) {
        if let Some(leading) = &mut self.leading {
            leading.offset = leading.next_offset.take().unwrap_or(leading.offset);
        }
    }

    /// What to tell a member about its guide; `None` unless this node keeps the steady time.
    pub(super) fn check_of(&self, node: NodeId) -> Option<GuideCheck> {
        Some(match self.leading.as_ref()?.rounds_ahead.get(&node) {
            Some(0) => GuideCheck::NotAhead,
            Some(ROUNDS_AHEAD..) => GuideCheck::Ahead,
            _ => GuideCheck::Pending,
        })
    }

    /// Whether the leader needs further turns.
    pub(super) fn has_work(&self) -> bool {
        self.leading.as_ref().is_some_and(|it| {
            it.next_offset.is_some() || it.rounds_ahead.values().any(|rounds| *rounds > 0)
        })
    }
}

impl Member {
    /// Advances the group's time.
    pub(super) fn keep_time(&mut self, readings: ClockReadings) {
        let (logged, now) = (KnownTime::of(&self.shared.state.read()), readings.boot_ns);
        let leadership = self.replica.leadership();
        (self.time.leading).take_if(|it| Some(it.leadership) != leadership);
        if let Some((report, at)) = self.time.unchecked.take()
            && let Some(check) = report.check
        {
            let time_ms = report.time_us / 1000 + (now.saturating_sub(at) / 1_000_000) as i64;
            (self.shared).align_guide(readings, KnownTime { time_ms, ..logged }, check);
        }
        let mut guide = self.shared.observe_clocks(readings, logged);
        if self.replica.is_leader() {
            guide = self.lead_time(readings, logged, guide);
        } else if self.has_older_leader() {
            self.shared.clock.adopt(readings.wall_ms * 1000, now);
        }
        // After a pause, the last report of a leader that has gone is old, and any clock would seem
        // ahead of it.
        if self.replica.is_leader() || self.reports.hears(self.time.adopted) {
            (self.shared).watch_clock(logged.offset.steady(readings.wall_ms), now);
        }
        self.report(readings, guide);
    }

    /// Takes over the time in a report, if it comes from the latest leader.
    pub(super) fn adopt_time(&mut self, from: NodeId, report: Report, now: u64) {
        let is_latest = report.leadership > 0 && report.leadership >= self.time.adopted;
        if is_latest && !self.replica.is_leader() {
            if self.replica.allowance_ns(from) > 2 * MAX_LINK_DELAY_NS {
                // It may have waited for seconds, and shows only that the time is no earlier.
                return self.shared.clock.raise(report.time_us / 1000, now);
            }
            self.time.adopted = report.leadership;
            let delay_ns = self.peers.get(&from).map_or(0, |it| it.round_trip_ns / 2);
            let sent_at = now.saturating_sub(delay_ns.min(MAX_LINK_DELAY_NS));
            self.time.unchecked = Some((report, sent_at));
            self.shared.clock.adopt(report.time_us, now);
        }
    }

    /// Whether the leader does not report its time.
    fn has_older_leader(&self) -> bool {
        let leader = self.replica.leader();
        let leader = leader.filter(|leader| self.peers.contains_key(leader));
        leader.is_some_and(|leader| !self.replica.knows(leader, Feature::MEMBER_REPORTS))
    }

    /// Steers the group's time, and returns this node's guide afterwards.
    fn lead_time(&mut self, readings: ClockReadings, logged: KnownTime, guide: Guide) -> Guide {
        let (now, leadership) = (readings.boot_ns, self.replica.leadership().unwrap_or(0));
        let members = self.replica.configuration().members;
        let nodes = members.iter().map(|it| it.node);
        let clock_of = |node| self.member_clock(node, readings, logged, guide);
        let mut clocks = Vec::from_iter(nodes.clone().map(clock_of));
        // Until then, neither the level nor the offset is known.
        let knows_log = self.leading.has_applied_earlier(self.replica.applied());
        let has_steady_time = self.next_level().has(Feature::STEADY_TIME);
        let is_steady = knows_log
            && (guide.is_aligned() || has_steady_time)
            && !injected_bug::is_on(InjectedBug::ClockStepFollowed);
        if knows_log && !is_steady {
            (clocks.iter_mut().flatten()).for_each(|it| it.offset = ClockOffset::ZERO);
        }
        let own_us = || guide.offset().steady(readings.wall_ms).saturating_mul(1000);
        let guide_us = median_guide_us(&clocks).unwrap_or_else(own_us);
        let (clock, begins) = (&self.shared.clock, is_steady && self.time.leading.is_none());
        if begins && !guide.is_aligned() && logged.offset > ClockOffset::ZERO {
            // The time so far may rest on estimates that did not know of this offset.
            clock.adopt(guide_us, now);
        }
        clock.raise(logged.time_ms, now);
        let leap_ms = clock.steer(guide_us, now);
        if begins || leap_ms.unsigned_abs() > SET_MS {
            self.reports.told = None;
        }
        let has_led = std::mem::replace(&mut self.time.adopted, leadership) == leadership;
        if !is_steady {
            if leap_ms >= FAR_MS && has_led && knows_log {
                self.shared.warn_of_leap(leap_ms);
            }
            return guide;
        }
        let time_ms = clock.now_ms(now);
        let leading = self.time.leading.get_or_insert_with(|| SteadyLeading {
            leadership,
            offset: logged.offset,
            next_offset: None,
            rounds_ahead: BTreeMap::new(),
            next_round_at: now,
        });
        leading.next_offset =
            changed_offset(&clocks, time_ms, leading.offset).filter(|_| has_steady_time);
        if now >= leading.next_round_at {
            let known = nodes.zip(clocks).filter_map(|(node, it)| Some((node, it?)));
            let linked = known.filter(|(_, clock)| clock.is_linked);
            let count = |(node, clock): (NodeId, MemberClock)| {
                let rounds = leading.rounds_ahead.get(&node).copied().unwrap_or(0);
                let is_ahead = clock.lead_ms(time_ms) > STEP_MS;
                (
                    node,
                    if is_ahead {
                        rounds.saturating_add(1)
                    } else {
                        0
                    },
                )
            };
            leading.rounds_ahead = linked.map(count).collect();
            leading.next_round_at = now + REPORT_NS;
        }
        let check = self.time.check_of(self.replica.member().node);
        let known = KnownTime { time_ms, ..logged };
        (self.shared).align_guide(readings, known, check.unwrap_or(GuideCheck::Pending))
    }

    /// A member's clock; `None` if it has not reported.
    fn member_clock(
        &self,
        node: NodeId,
        readings: ClockReadings,
        logged: KnownTime,
        own_guide: Guide,
    ) -> Option<MemberClock> {
        if node == self.replica.member().node {
            return Some(own_guide.own_clock(readings));
        }
        let mut clock = self.reports.clock_of(node, readings.boot_ns)?;
        if !clock.is_aligned {
            // The member may have applied less of the log.
            clock.offset = logged.estimate(clock.wall_us / 1000, clock.offset);
        }
        Some(clock)
    }
}
