//! The group's time, as kept by its members.
//!
//! Keys expire by one time for the whole group, which its log carries and which never runs
//! backwards ([`GroupClock`](crate::group::clock::GroupClock)). The leader keeps it, guided by the
//! *median* of the members' wall clocks (of two, the one that is behind): so a single wrong clock
//! changes nothing, not even the leader's own. The others take over the leader's time and never use
//! their own clocks for it; their time is late by as long as a message takes.
//!
//! For this, members send each other their clock readings ([`Report`]): once a second (less often
//! in a quiet group), when a link comes up or a clock is set, and when a member begins to lead.
//! Links preserve the order, so a leader knows the
//! clocks of all members that voted for it before it logs anything.
//!
//! Members of older builds send no reports, and are not counted; if one of them leads, this node
//! uses its own clock.
//!
//! Invariant: a leader's time is not before that of any entry that it has applied.

use std::collections::BTreeMap;

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::link::Class;
use bailiwick_replication::{ConfigurationId, Level, NodeId};

use super::Member;
use super::message::{Message, Report};
use crate::group::clock::{FAR_MS, SET_US};

/// Interval between a member's reports, in nanoseconds.
const REPORT_NS: u64 = 1_000_000_000;

/// The members' reports.
#[derive(Default)]
pub(super) struct Reports {
    of: BTreeMap<NodeId, ReceivedReport>,
    /// Time of this node's last report, and its state then; `None` if a report is due.
    pub(super) told: Option<(u64, ReportedState)>,
    /// The latest leadership whose time was adopted.
    adopted: u64,
    /// Time since which this node takes part.
    serves_since: Option<u64>,
    /// True if an operator wants this node to lead.
    pub(super) is_chosen: bool,
}

/// A report and its time of arrival.
#[derive(Clone, Copy)]
struct ReceivedReport {
    report: Report,
    at: u64,
    /// True if its link was lost since, so that the member may have been restarted.
    is_old: bool,
}

impl ReceivedReport {
    /// The present time of the member's clock, in microseconds since 1970.
    fn clock_us(&self, now: u64) -> i64 {
        self.report.clock_us + (now.saturating_sub(self.at) / 1000) as i64
    }
}

impl Reports {
    /// Notes that the link to a member is down. Its clock reading remains valid.
    pub(super) fn note_silence(&mut self, node: NodeId) {
        if let Some(heard) = self.of.get_mut(&node) {
            heard.is_old = true;
        }
    }
}

/// The state that is reported at once when it changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ReportedState {
    configuration: ConfigurationId,
    leadership: Option<u64>,
    promised: u64,
    /// Difference between the wall clock and the monotonic clock, in microseconds.
    ahead_us: i64,
}

impl ReportedState {
    fn differs(&self, other: &Self) -> bool {
        (self.configuration, self.leadership) != (other.configuration, other.leadership)
            || self.promised != other.promised
            || (self.ahead_us - other.ahead_us).abs() > SET_US
    }
}

impl Member {
    /// Advances the group's time; this node's wall clock shows `clock_ms`.
    pub(super) fn keep_time(&mut self, now: u64, clock_ms: i64) {
        let takes_part = self.replica.is_member() && !self.replica.is_idle();
        let since = self.reports.serves_since.filter(|_| takes_part);
        self.reports.serves_since = takes_part.then(|| since.unwrap_or(now));
        self.reports.is_chosen &= takes_part;
        let clock = &self.shared.clock;
        if self.replica.is_leader() {
            let is_used_to_it = self.reports.adopted == self.replica.leadership().unwrap_or(0);
            if !is_used_to_it {
                clock.raise(self.shared.state.read().time_ms, now);
            }
            let leap_ms = clock.steer(self.median_us(now, clock_ms), now);
            if leap_ms * 1000 > SET_US {
                // The others learn of it from the next report.
                self.reports.told = None;
            }
            if leap_ms >= FAR_MS && is_used_to_it {
                tracing::warn!(
                    group = self.shared.name(),
                    leap_ms,
                    "the clocks of most members were set forward; keys expire as if that time had \
                     passed"
                );
            }
            self.reports.adopted = self.replica.leadership().unwrap_or(0);
            self.shared.watch_clock(clock_ms, now);
        } else if self.has_older_leader() {
            clock.adopt(clock_ms * 1000, now);
        } else if self.hears_timekeeper() {
            self.shared.watch_clock(clock_ms, now);
        }
        self.report(now, clock_ms);
    }

    /// Whether the leader whose time was adopted is still linked. After a pause, the last report of
    /// a leader that has gone is old, and any clock would seem ahead of it.
    fn hears_timekeeper(&self) -> bool {
        let Reports { of, adopted, .. } = &self.reports;
        *adopted > 0
            && of
                .values()
                .any(|it| !it.is_old && it.report.leadership == *adopted)
    }

    /// Whether the leader does not report its time.
    fn has_older_leader(&self) -> bool {
        let leader = self.replica.leader();
        let leader = leader.filter(|leader| self.peers.contains_key(leader));
        leader.is_some_and(|leader| self.replica.level_of(leader) < Level::V6)
    }

    /// The median of the members' clocks, as far as they are known, in microseconds since 1970.
    fn median_us(&self, now: u64, clock_ms: i64) -> i64 {
        let own = self.replica.member().node;
        let members = self.replica.configuration().members;
        let clocks = members.iter().filter_map(|member| match member.node {
            node if node == own => Some(clock_ms * 1000),
            node => Some(self.reports.of.get(&node)?.clock_us(now)),
        });
        let mut clocks: Vec<i64> = clocks.collect();
        clocks.sort_unstable();
        let middle = clocks.len().saturating_sub(1) / 2;
        clocks.get(middle).copied().unwrap_or(clock_ms * 1000)
    }

    /// Reports to the others, if a report is due.
    fn report(&mut self, now: u64, clock_ms: i64) {
        let stand = ReportedState {
            configuration: self.replica.configuration_id(),
            leadership: self.replica.leadership(),
            promised: self.replica.promised(),
            ahead_us: clock_ms * 1000 - (now / 1000) as i64,
        };
        let told = self.reports.told;
        if told.is_some_and(|(at, told)| now < at + REPORT_NS && !stand.differs(&told)) {
            return;
        }
        self.reports.told = Some((now, stand));
        self.note_lagging_members();
        let report = self.own_report(now, clock_ms);
        for member in self.replica.configuration().members {
            self.tell(member.node, report);
        }
    }

    /// This node's report on itself.
    fn own_report(&self, now: u64, clock_ms: i64) -> Report {
        let leadership = self.replica.leadership().unwrap_or(0);
        Report {
            clock_us: clock_ms * 1000,
            leadership,
            promised: self.replica.promised(),
            time_us: self.shared.clock.now_us(now),
            serves_ms: self.serves_ms(now),
            priority: self.replica.priority(),
        }
    }

    /// Time for which this node has taken part, in milliseconds.
    pub(super) fn serves_ms(&self, now: u64) -> u64 {
        let since = self.reports.serves_since;
        since.map_or(0, |since| (now - since) / 1_000_000)
    }

    fn tell(&mut self, node: NodeId, report: Report) {
        let understands = self.replica.level_of(node) >= Level::V6
            || injected_bug::is_on(InjectedBug::NewerMessageSent);
        if understands && self.peers.contains_key(&node) {
            self.send(node, Class::Ordered, &Message::Report(report));
        }
    }

    /// Handles a member's report.
    pub(super) fn note_report(&mut self, from: NodeId, report: Report, now: u64) {
        let heard = ReceivedReport {
            report,
            at: now,
            is_old: false,
        };
        self.reports.of.insert(from, heard);
        let is_latest = report.leadership > 0 && report.leadership >= self.reports.adopted;
        if is_latest && !self.replica.is_leader() {
            self.reports.adopted = report.leadership;
            self.shared.clock.adopt(report.time_us, now);
        }
    }

    /// Whether a linked member has promised to follow a later leadership than this one.
    pub(super) fn has_left(&self, node: NodeId, leadership: u64) -> bool {
        let heard = self.reports.of.get(&node);
        heard.is_some_and(|heard| !heard.is_old && heard.report.promised > leadership)
    }

    /// The last report of a member, and the time for which it has served, in milliseconds.
    pub(super) fn report_of(&self, node: NodeId, now: u64) -> Option<(Report, u64)> {
        let heard = self.reports.of.get(&node)?;
        let since_ms = now.saturating_sub(heard.at) / 1_000_000;
        let serves_ms = match heard.is_old {
            true => 0,
            false => heard.report.serves_ms + since_ms,
        };
        Some((heard.report, serves_ms))
    }
}
