//! Asking other nodes for their clocks, from which [`Clock`](crate::clock::Clock) makes the visible
//! time, and for their [`SteadyTime`].

use std::collections::BTreeSet;

use bailiwick_ids::Feature;

use super::Engine;
use crate::clock::{AGREED_MS, Basis, Memory, Reading};
use crate::codec::{Input, put_numbers};
use crate::config::{NodeId, Now};
use crate::steady_time::{SteadyTime, TimeClaim, TimeNote};
use crate::wire::Message;

/// Periods between two questions once clocks have agreed, and for which an answer counts.
const ASK_PERIODS: u64 = 5;
const VALID_PERIODS: u64 = 15;
/// Periods for which a node that has just started makes requests wait for the first answers.
const WAIT_PERIODS: u64 = 3;
/// Periods after which the time on disk is renewed, unless the node is idle and its clock right.
const RECORD_PERIODS: u64 = 300;
/// A prefix with fewer members also asks other nodes, since it takes three clocks to outvote one.
const MIN_CLOCKS: usize = 3;

#[derive(Default)]
pub(super) struct Timekeeping {
    ask_at_ms: u64,
    waits_until_ms: u64,
    has_had_link: bool,
    /// The longest recent round trip to any node. It rises at once and decays slowly.
    pub round_trip_ms: u64,
    /// What the journal has, and its position and the steady clock at that time.
    pub recorded: (Memory, u64, u64),
    pub recorded_steady: Option<TimeNote>,
    /// The nodes that have told their steady time.
    heard: BTreeSet<NodeId>,
    /// A member lacks the steady time, so all must put the visible time into versions, as it does.
    follows_steps: bool,
}

impl Engine {
    /// Sets the node's clocks for the following calls.
    pub fn set_time(&mut self, now: Now) {
        self.clock.own = now;
        self.update_now();
    }

    /// Continues the time of the engine that this one replaces when its node gains or loses its
    /// copies. The node may be cut off before this engine has asked anybody.
    pub fn inherit_time(&mut self, earlier: &Self) {
        if earlier.steady.is_running() {
            let own = self.clock.own;
            self.clock.clone_from(&earlier.clock);
            self.steady.clone_from(&earlier.steady);
            self.set_time(own);
        }
    }

    /// The steady time of the prefix, which versions and expiries carry.
    pub fn unix_ms(&self) -> u64 {
        self.now.unix_ms
    }

    /// The time that clients see minus [`Engine::unix_ms`]; 0 unless clocks were stepped.
    pub fn clock_offset_ms(&self) -> i64 {
        self.steady.offset.0
    }

    /// Whether requests have to wait, because other clocks are about to confirm this node's or not.
    pub fn awaits_clocks(&self) -> bool {
        !self.is_due(self.timekeeping.waits_until_ms)
            && (self.clock.basis != Basis::Agreed || self.is_time_estimated())
    }

    fn is_time_estimated(&self) -> bool {
        !self.steady.is_running() && !self.timekeeping.follows_steps
    }

    pub(super) fn steady_note(&self) -> Option<TimeNote> {
        (!self.timekeeping.follows_steps).then(|| self.steady.note(self.options.boot))
    }

    /// Continues the steady time from the files that have been read.
    pub(super) fn resume_steady_time(&mut self) {
        if let Some(note) = &self.timekeeping.recorded_steady {
            // Versions that are newer than the note help to tell whether its offset still holds.
            // Any beyond the time of the next note are from a wrong clock.
            let renewal_ms = RECORD_PERIODS * self.options.period_ms;
            let reached_ms = match note.offset.0 {
                0 => 0,
                _ => {
                    (self.store.newest_us / 1000).min(note.claim.time_ms.saturating_add(renewal_ms))
                }
            };
            self.steady = SteadyTime::resume(self.clock.now(), note, self.options.boot, reached_ms);
        }
        self.update_now();
    }

    pub(super) fn await_clocks(&mut self) {
        self.timekeeping.waits_until_ms = self.after_periods(WAIT_PERIODS);
    }

    /// A node that can tell its clock has become reachable.
    pub(super) fn expect_clock(&mut self) {
        self.timekeeping.ask_at_ms = 0;
        if !std::mem::replace(&mut self.timekeeping.has_had_link, true) {
            self.await_clocks();
        }
    }

    /// Once a period.
    pub(super) fn keep_time(&mut self) {
        self.steer_clock();
        self.start_steady_time();
        if self.is_due(self.timekeeping.ask_at_ms) || self.awaits_clocks() {
            self.timekeeping.ask_at_ms = self.after_periods(ASK_PERIODS);
            self.timekeeping.round_trip_ms -= self.timekeeping.round_trip_ms / 4;
            let mut body = Vec::new();
            put_numbers(&mut body, &[self.now.steady_ms]);
            for node in self.nodes_with_clocks() {
                self.send(node, Message::AskClock, self.outbox.header.actor, &body);
            }
        }
        let (recorded, position, at_ms) = self.timekeeping.recorded;
        let is_old = self.clock.memory.time_ms > recorded.time_ms
            && (recorded.time_ms == 0
                || self.is_due(at_ms + RECORD_PERIODS * self.options.period_ms))
            && (position < self.journal.position || recorded.correction_ms != 0);
        let is_outdated = self.clock.has_outdated(recorded) || self.is_steady_note_outdated();
        if (is_old || is_outdated) && !self.is_disk_behind() {
            self.record_node();
        }
    }

    fn is_steady_note_outdated(&self) -> bool {
        if self.is_time_estimated() && !self.clock.is_alone || self.disk_full_since.is_some() {
            return false;
        }
        let (_, position, at_ms) = self.timekeeping.recorded;
        match (self.steady_note(), &self.timekeeping.recorded_steady) {
            (Some(note), Some(recorded)) => {
                note.outdates(recorded)
                    || self.is_due(at_ms + RECORD_PERIODS * self.options.period_ms)
                        && (position < self.journal.position || note.offset.0 != 0)
            }
            (note, recorded) => note.is_some() != recorded.is_some(),
        }
    }

    pub(super) fn on_ask_clock(
        &mut self,
        from: NodeId,
        id: u64,
        mut body: Input<'_>,
    ) -> Option<()> {
        let mut answer = vec![self.clock.basis as u8];
        put_numbers(
            &mut answer,
            &[
                body.number()?,
                self.clock.own.unix_ms,
                self.clock.now().unix_ms,
            ],
        );
        if !self.timekeeping.follows_steps {
            // Builds of level 7 ignore the rest.
            self.steady.claim().put(&mut answer);
        }
        self.send(from, Message::Clock, id, &answer);
        Some(())
    }

    pub(super) fn on_clock(&mut self, from: NodeId, id: u64, mut body: Input<'_>) -> Option<()> {
        let reading = Reading {
            basis: Basis::numbered(body.byte()?)?,
            asked_at_ms: body.number()?,
            clock_ms: body.number()?,
            time_ms: body.number()?,
        };
        // An earlier run may have had another steady clock.
        if id == self.outbox.header.actor {
            let round_trip_ms = self.now.steady_ms.saturating_sub(reading.asked_at_ms);
            self.timekeeping.round_trip_ms = self.timekeeping.round_trip_ms.max(round_trip_ms);
            let has_waited = self.awaits_clocks();
            self.clock.add(from, &reading);
            self.steer_clock();
            if let Some(claim) = TimeClaim::take(&mut body)
                && round_trip_ms <= AGREED_MS.unsigned_abs()
            {
                self.timekeeping.heard.insert(from);
                self.steady.hear(&claim, reading.asked_at_ms);
            }
            self.steady.estimate();
            self.update_now();
            self.start_steady_time();
            if has_waited && !self.awaits_clocks() {
                self.retry_reads();
            }
        }
        Some(())
    }

    fn steer_clock(&mut self) {
        let max_age_ms = VALID_PERIODS * self.options.period_ms;
        if self.steady.is_step_undone(self.clock.own) {
            self.clock.trust_own_if_cut_off();
        }
        self.clock.steer(max_age_ms, self.config.members.len() == 1);
        let mut levels = self.outbox.levels.iter();
        self.timekeeping.follows_steps =
            levels.any(|(node, it)| it.lacks(Feature::STEADY_TIME) && self.config.has(*node));
        self.update_now();
    }

    /// Any member may know better than this node's estimate, so all are awaited for a while.
    fn start_steady_time(&mut self) {
        let is_heard = |it: NodeId| it == self.me() || self.timekeeping.heard.contains(&it);
        let has_heard_all = self.members().all(is_heard);
        let is_final = if self.clock.is_alone {
            // Nodes without copies may yet outvote the clock of an only member.
            let wait_ms = VALID_PERIODS * self.options.period_ms;
            self.first_tick_ms
                .is_some_and(|it| self.is_due(it + wait_ms))
        } else {
            self.clock.basis == Basis::Agreed
                && (has_heard_all || self.is_due(self.timekeeping.waits_until_ms))
        };
        if is_final {
            self.steady.start(has_heard_all);
        }
    }

    fn update_now(&mut self) {
        let visible = self.clock.now();
        if self.timekeeping.follows_steps {
            self.steady = SteadyTime::without_offset(visible);
        }
        self.now = self.steady.advance(visible);
    }

    fn nodes_with_clocks(&self) -> Vec<NodeId> {
        let can_tell = |it: &NodeId| {
            *it != self.me() && self.is_reachable(*it) && self.knows(*it, Feature::OPEN_CLOCKS)
        };
        let mut nodes: Vec<NodeId> = self.members().filter(can_tell).collect();
        let others = self.peers.keys().copied().filter(can_tell);
        let missing = MIN_CLOCKS.saturating_sub(1 + nodes.len());
        nodes.extend(others.filter(|it| !self.config.has(*it)).take(missing));
        nodes
    }
}
