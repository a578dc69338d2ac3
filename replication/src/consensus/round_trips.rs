//! Periods, timeouts and windows that follow the round trips of links.
//!
//! The caller reports round trips, so a group adapts even while it has no leader. Members need not
//! agree on them, and a wrong one costs only time: a lease carries its own length (`lease`).

use super::catch_up::STEP_BYTES;
use super::{RETRY_TICKS, Replica};
use crate::{Feature, NodeId};

/// Longer round trips count as this one, which bounds leases and the time of a failover.
pub(super) const MAX_ROUND_TRIP_NS: u64 = 1_000_000_000;
/// A bulk transfer keeps one step in flight for each such part of the round trip: 64 MB/s.
const NS_PER_STEP: u64 = 16_000_000;
/// Maximum size of a transfer's window. Two of them fit into the inbox of a replica's thread.
pub const MAX_WINDOW_BYTES: usize = 12 * STEP_BYTES;

fn window_for(round_trip_ns: u64) -> usize {
    ((round_trip_ns / NS_PER_STEP) as usize * STEP_BYTES).min(MAX_WINDOW_BYTES)
}

impl Replica {
    /// Takes the round trips to the linked nodes, in nanoseconds.
    pub fn measure_round_trips(&mut self, round_trip_to: &mut dyn FnMut(NodeId) -> Option<u64>) {
        let mut nodes = self.others();
        nodes.extend(self.catch_up.as_ref().map(|it| it.source));
        let measure = |node| Some((node, round_trip_to(node)?.min(MAX_ROUND_TRIP_NS)));
        self.round_trips = nodes.into_iter().filter_map(measure).collect();
    }

    /// The longest round trip to a linked member, or to the source of entries, in nanoseconds.
    pub fn longest_round_trip_ns(&self) -> u64 {
        self.round_trips.values().copied().max().unwrap_or(0)
    }

    /// The round trip to one of these nodes in nanoseconds; 0 if it is unknown.
    pub fn round_trip_ns(&self, node: NodeId) -> u64 {
        self.round_trips.get(&node).copied().unwrap_or(0)
    }

    /// The number of bytes to request ahead from a node; 0 if it is near, or below level 8.
    pub fn window_bytes(&self, source: NodeId) -> usize {
        if !self.knows(source, Feature::LONG_LEASES) {
            return 0;
        }
        window_for(self.round_trip_ns(source))
    }

    /// The present election period, in nanoseconds.
    pub fn election_ns(&self) -> u64 {
        self.election_ticks() * self.options.timing.tick_ns
    }

    pub(super) fn election_ticks(&self) -> u64 {
        self.options
            .timing
            .election_ticks_for(self.longest_round_trip_ns())
    }

    /// Counts a tick; true if the crate gets one, too. Its period has a fixed number of ticks.
    pub(super) fn is_engine_tick_due(&mut self) -> bool {
        let period = self.election_ticks();
        self.engine_tick_credit += self.options.timing.election_ticks;
        let is_due = self.engine_tick_credit >= period;
        self.engine_tick_credit %= period;
        is_due
    }

    /// Ticks after which an unanswered request is repeated.
    pub(super) fn retry_ticks(&self) -> u64 {
        RETRY_TICKS + 4 * (self.longest_round_trip_ns() / self.options.timing.tick_ns)
    }

    /// Further bytes that a far member may lack when it returns to consensus. That takes four round
    /// trips, during which the log grows.
    pub(super) fn rejoin_allowance_bytes(&self) -> usize {
        2 * window_for(self.longest_round_trip_ns())
    }
}
