//! Judges whether this member keeps up with its group, for health checks. No request depends on it.
//!
//! A member *keeps up* if it hears a majority, and has applied everything that they had decided a
//! few seconds ago. A distance in entries would not do: one entry may be a byte or half a gigabyte.
//! The verdict comes from the status reports that members exchange anyway.

use bailiwick_replication::LogIndex;
use bailiwick_replication::consensus::Status;

use crate::group::Member;
use crate::health::Health;

/// Time between two verdicts, in nanoseconds.
const LOOK_NS: u64 = 50_000_000;
/// Time by which a member may lag or be silent, beyond the time that an answer may take.
const LAG_NS: u64 = 3_000_000_000;
/// Time without progress after which a member that has started no longer counts as catching up.
const STALL_NS: u64 = 2_000_000_000;

/// What a member remembers between two verdicts.
#[derive(Default)]
pub(super) struct Lag {
    looks_at: u64,
    /// True if the group was quiet at the last turn, so that nothing was decided until this one.
    was_quiet: bool,
    /// The applied index at the last look, and when it last rose; `None` before the first look.
    progress: Option<(LogIndex, u64)>,
    /// True from a start with a log until everything that was decided by then is applied.
    is_starting: bool,
    /// Time since which a majority has been heard without a break.
    heard_since: Option<u64>,
    /// An index that was decided at this time, and is not applied yet.
    goal: Option<(LogIndex, u64)>,
    /// The latest time whose decisions are all applied.
    current_at: Option<u64>,
    /// The decided index at the last two of a series of times [`LAG_NS`] apart, and the last time.
    marks: ([LogIndex; 2], u64),
}

impl Member {
    /// Publishes a verdict before the first turn, so that an early PING does not overlook the group.
    pub(crate) fn publish_start(&self) {
        self.publish_health(self.replica.is_member().then(|| Health {
            keeps_up: false,
            is_starting: self.replica.end() > LogIndex::ZERO,
            is_needed: false,
        }));
    }

    /// Publishes this member's [`Health`].
    pub(super) fn watch_lag(&mut self, now: u64) {
        let lag = &mut self.copies.lag;
        if std::mem::replace(&mut lag.was_quiet, self.replica.is_quiet()) {
            lag.current_at = lag.current_at.and(Some(now));
        }
        if now < self.copies.lag.looks_at {
            return;
        }
        self.copies.lag.looks_at = now + LOOK_NS;
        self.note_progress(now);
        if !self.replica.is_member() {
            self.copies.lag.is_starting = false;
            return self.publish_health(None);
        }
        let members = self.replica.configuration().members.len();
        let heard = self.heard_members(now);
        let has_majority = heard.len() + 1 > members / 2;
        let decided = heard.iter().map(|status| status.decided);
        let decided = decided.fold(self.replica.decided(), LogIndex::max);
        self.note_decided(has_majority.then_some(decided), now);
        let [settled, _] = self.copies.lag.marks.0;
        let is_fit = |it: &&Status| !it.is_idle && !it.is_full && it.decided >= settled;
        let fit = heard.iter().filter(is_fit).count();
        let is_recent = |at: u64| now <= at + LAG_NS + self.answer_timeout_ns();
        let advances = |(_, at): (LogIndex, u64)| now < at + STALL_NS;
        self.publish_health(Some(Health {
            keeps_up: has_majority && self.copies.lag.current_at.is_some_and(is_recent),
            is_starting: self.copies.lag.is_starting
                && self.copies.lag.progress.is_some_and(advances),
            is_needed: has_majority && fit <= members / 2 && fit + 1 < members,
        }));
    }

    /// Withdraws the verdict of a replica that retires. It may be removed before its next look.
    pub(crate) fn withdraw_health(&self) {
        self.publish_health(None);
    }

    fn publish_health(&self, health: Option<Health>) {
        if let Some(observer) = &self.shared.hooks.observer {
            observer.health().set(self.options.group, health);
        }
    }

    fn note_progress(&mut self, now: u64) {
        let applied = self.replica.applied();
        if self.copies.lag.progress.is_none() {
            self.copies.lag.is_starting = self.replica.end() > LogIndex::ZERO;
        }
        let has_applied = self
            .copies
            .lag
            .progress
            .is_none_or(|(last, _)| last < applied);
        if has_applied || self.shipping.progress().is_some() {
            self.copies.lag.progress = Some((applied, now));
        }
    }

    /// The reports of the other members that are linked and not silent.
    fn heard_members(&self, now: u64) -> Vec<Status> {
        let patience = LAG_NS + self.answer_timeout_ns();
        let members = self.replica.configuration().members;
        let linked = members
            .iter()
            .filter(|it| self.peers.contains_key(&it.node));
        let reports = linked.filter_map(|member| self.replica.status_of(member.node));
        let fresh = reports.filter(|(_, heard_at)| now <= heard_at + patience);
        fresh.map(|(status, _)| status).collect()
    }

    /// Follows the decided index of the group; `None` without a majority.
    fn note_decided(&mut self, decided: Option<LogIndex>, now: u64) {
        let lag = &mut self.copies.lag;
        if !self.shared.standing.shows_copies() {
            (lag.current_at, lag.goal) = (None, None);
        } else if lag.current_at.is_none() {
            // A leader has just confirmed it, see `copies`.
            (lag.current_at, lag.is_starting) = (Some(now), false);
        }
        let Some(decided) = decided else {
            (lag.heard_since, lag.goal) = (None, None);
            return;
        };
        if now >= lag.marks.1 + LAG_NS {
            lag.marks = ([lag.marks.0[1], decided], now);
        }
        // After a break, the first reports at hand are those from before it.
        let is_fresh = now
            >= *lag.heard_since.get_or_insert(now)
                + self.options.resend_after_ns
                + self.replica.longest_round_trip_ns();
        if is_fresh && lag.current_at.is_some() && !self.replica.is_idle() {
            let (index, at) = *lag.goal.get_or_insert((decided, now));
            if index <= self.replica.applied() {
                (lag.current_at, lag.goal) = (Some(at), None);
            }
        }
    }
}
