//! The timeouts and margins of a member that follow the links to other nodes.

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{Feature, NodeId};

use super::Member;

/// Election periods that an answer of the leader may take, including an election.
const ANSWER_PERIODS: u64 = 4;
/// Maximum number of missing entries for a near node to count as up to date.
const CLOSE_ENTRIES: u64 = 1024;
/// A far node may lack as many again for each such part of its round trip, since both its entries
/// and its reports are late.
const CLOSE_PER_NS: u64 = 20_000_000;

impl Member {
    /// Takes the round trips of links, in nanoseconds. To be called about once per election period.
    pub fn measure_round_trips(&mut self, round_trip_to: &dyn Fn(NodeId) -> Option<u64>) {
        let mut measure = |node| {
            let peer = self.peers.get_mut(&node)?;
            peer.round_trip_ns = round_trip_to(node)?;
            Some(peer.round_trip_ns)
        };
        if let Some(active) = &self.change {
            measure(active.change.node());
        }
        if !injected_bug::is_on(InjectedBug::RoundTripsIgnored) {
            self.replica.measure_round_trips(&mut measure);
        }
        self.proposal_batches.resend_after = self.answer_timeout_ns();
        if self.replica.is_leader() && self.shared.state().level.has(Feature::LONG_LEASES) {
            self.replica.allow_long_leases();
        }
    }

    /// Takes the allowances of congested links, in nanoseconds. To be called about once per tick.
    pub fn measure_allowances(&mut self, allowance_of: &mut dyn FnMut(NodeId) -> u64) {
        self.replica.measure_allowances(allowance_of);
    }

    /// Maximum time that an answer of the leader takes unless something was lost, in nanoseconds.
    pub(super) fn answer_timeout_ns(&self) -> u64 {
        ANSWER_PERIODS * self.replica.election_ns()
    }

    /// Whether a node that has reported this index counts as up to date.
    pub(super) fn is_close_at(&self, node: NodeId, index: u64) -> bool {
        let round_trip_ns = self.peers.get(&node).map_or(0, |peer| peer.round_trip_ns);
        let margin = CLOSE_ENTRIES * (1 + round_trip_ns / CLOSE_PER_NS);
        index.saturating_add(margin) >= self.replica.decided().0
    }
}
