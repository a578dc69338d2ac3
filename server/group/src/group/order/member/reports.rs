//! What the members of a group tell each other about their clocks and their standing.
//!
//! A member sends a [`Report`] once a second (less often in a quiet group), when a link comes up or
//! its clock is set, and when it begins to lead. Links preserve the order, so a leader knows the
//! clocks of all members that voted for it before it logs anything.

use std::collections::BTreeMap;

use bailiwick_keyspace::ClockOffset;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::link::Class;
use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_replication::{ConfigurationId, Feature, NodeId};

use super::Member;
use super::message::{Message, Report};
use crate::group::clock::median::MemberClock;
use crate::group::clock::{Guide, SET_MS};

/// Interval between a member's reports, in nanoseconds.
pub(super) const REPORT_NS: u64 = 1_000_000_000;

/// The members' reports.
#[derive(Default)]
pub(super) struct Reports {
    of: BTreeMap<NodeId, ReceivedReport>,
    /// Time of this node's last report, and its state then; `None` if a report is due.
    pub(super) told: Option<(u64, ReportedState)>,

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

impl Reports {
    /// A member's clock at present, according to its last report.
    pub(super) fn clock_of(&self, node: NodeId, now: u64) -> Option<MemberClock> {
        let ReceivedReport { report, at, is_old } = self.of.get(&node)?;
        Some(MemberClock {
            wall_us: (report.clock_us).saturating_add((now.saturating_sub(*at) / 1000) as i64),
            offset: report.clock_offset,
            is_aligned: report.is_aligned,
            is_linked: !is_old,
        })
    }

    /// Whether the leader with this leadership is still linked.
    pub(super) fn hears(&self, leadership: u64) -> bool {
        let mut linked = self.of.values().filter(|it| !it.is_old);
        leadership > 0 && linked.any(|it| it.report.leadership == leadership)
    }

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
    /// It changes when the wall clock is set.
    booted_at_ms: i64,
    /// The offset of the guide, if that is aligned.
    aligned_offset: Option<ClockOffset>,
}

impl ReportedState {
    fn differs(&self, other: &Self) -> bool {
        (self.configuration, self.leadership) != (other.configuration, other.leadership)
            || self.promised != other.promised
            || self.aligned_offset != other.aligned_offset
            || self.booted_at_ms.abs_diff(other.booted_at_ms) > SET_MS
    }
}

impl Member {
    /// Reports to the others, if a report is due.
    pub(super) fn report(&mut self, readings: ClockReadings, guide: Guide) {
        let now = readings.boot_ns;
        let takes_part = self.replica.is_member() && !self.replica.is_idle();
        let since = self.reports.serves_since.filter(|_| takes_part);
        self.reports.serves_since = takes_part.then(|| since.unwrap_or(now));
        self.reports.is_chosen &= takes_part;

        let stand = ReportedState {
            configuration: self.replica.configuration_id(),
            leadership: self.replica.leadership(),
            promised: self.replica.promised(),
            booted_at_ms: readings.booted_at_ms(),
            aligned_offset: guide.is_aligned().then(|| guide.offset()),
        };
        let told = self.reports.told;
        if told.is_some_and(|(at, told)| now < at + REPORT_NS && !stand.differs(&told)) {
            return;
        }
        self.reports.told = Some((now, stand));
        self.note_lagging_members();
        for member in self.replica.configuration().members {
            let report = Report {
                clock_us: readings.wall_ms * 1000,
                leadership: stand.leadership.unwrap_or(0),
                promised: stand.promised,
                time_us: self.shared.clock.now_us(now),
                serves_ms: self.serves_ms(now),
                priority: self.replica.priority(),
                clock_offset: guide.offset(),
                is_aligned: guide.is_aligned(),
                check: self.time.check_of(member.node),
            };
            self.tell(member.node, report);
        }
    }

    /// Time for which this node has taken part, in milliseconds.
    pub(super) fn serves_ms(&self, now: u64) -> u64 {
        let since = self.reports.serves_since;
        since.map_or(0, |since| (now - since) / 1_000_000)
    }

    fn tell(&mut self, node: NodeId, report: Report) {
        let understands = self.replica.knows(node, Feature::MEMBER_REPORTS)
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
        self.adopt_time(from, report, now);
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
