//! Asking other nodes for their clocks, from which [`Clock`](crate::clock::Clock) makes the time.

use super::Engine;
use crate::clock::{Basis, Memory, Reading};
use crate::codec::{Input, put_numbers};
use crate::config::{NodeId, Now};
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
}

impl Engine {
    /// Sets the node's clocks for the following calls.
    pub fn set_time(&mut self, now: Now) {
        self.clock.own = now;
        self.now = self.clock.now();
    }

    /// The time by which keys expire, in milliseconds since 1970.
    pub fn time_ms(&self) -> u64 {
        self.now.unix_ms
    }

    /// Whether requests have to wait, because other clocks are about to confirm this node's or not.
    pub(super) fn awaits_clocks(&self) -> bool {
        self.clock.basis != Basis::Agreed && !self.is_due(self.timekeeping.waits_until_ms)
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
        if (is_old || self.clock.has_outdated(recorded)) && !self.is_disk_behind() {
            self.record_node();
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
            &[body.number()?, self.clock.own.unix_ms, self.now.unix_ms],
        );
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
            if has_waited && !self.awaits_clocks() {
                self.retry_reads();
            }
        }
        Some(())
    }

    fn steer_clock(&mut self) {
        let max_age_ms = VALID_PERIODS * self.options.period_ms;
        self.clock.steer(max_age_ms, self.config.members.len() == 1);
        self.now = self.clock.now();
    }

    fn nodes_with_clocks(&self) -> Vec<NodeId> {
        let can_tell =
            |it: &NodeId| *it != self.me() && self.is_reachable(*it) && self.has_level_7(*it);
        let mut nodes: Vec<NodeId> = self.members().filter(can_tell).collect();
        let others = self.peers.keys().copied().filter(can_tell);
        let missing = MIN_CLOCKS.saturating_sub(1 + nodes.len());
        nodes.extend(others.filter(|it| !self.config.has(*it)).take(missing));
        nodes
    }
}
