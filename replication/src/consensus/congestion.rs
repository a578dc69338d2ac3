//! Timeouts that wait for messages which a congested link is still delivering.
//!
//! The caller reports the *allowance* of each link ([`Links::allowance`]), which is 0 unless bytes
//! queue on it. It only postpones elections and repetitions, so a wrong one costs only time.
//!
//! [`Links::allowance`]: crate::link::Links::allowance

use omnipaxos::ballot_leader_election::Ballot;

use super::Replica;
use crate::NodeId;

/// Limit on the extension of an election period. Heartbeats overtake the queues of a link, and wait
/// only in the buffers of sockets and routers.
const MAX_HEARTBEAT_ALLOWANCE_NS: u64 = 5_000_000_000;

impl Replica {
    /// Takes the allowances of links, in nanoseconds. To be called about once per tick.
    pub fn measure_allowances(&mut self, allowance_of: &mut dyn FnMut(NodeId) -> u64) {
        let mut nodes = self.others();
        nodes.extend(self.catch_up.as_ref().map(|it| it.source));
        nodes.extend(self.steps_in_flight.keys());
        let allowances = nodes.into_iter().map(|node| (node, allowance_of(node)));
        self.allowances = allowances.filter(|(_, it)| *it > 0).collect();
    }

    /// The allowance of the link to a member, or to a node that fetches or is fetched from.
    pub fn allowance_ns(&self, node: NodeId) -> u64 {
        self.allowances.get(&node).copied().unwrap_or(0)
    }

    /// The longest allowance of a link to a member.
    pub fn members_allowance_ns(&self) -> u64 {
        let allowances = self.allowances.iter();
        let of_members = allowances.filter(|(node, _)| self.number_of(**node).is_some());
        of_members.map(|(_, it)| *it).max().unwrap_or(0)
    }

    pub(super) fn allowance_ticks(&self, node: NodeId) -> u64 {
        self.allowance_ns(node) / self.options.timing.tick_ns
    }

    /// Whether the crate's next tick would end a round of heartbeats without an answer that it
    /// needs, and that may be waiting behind other bytes.
    pub(super) fn awaits_heartbeat(&self, now: u64) -> bool {
        let ends_round = (self.engine_ticks + 1).is_multiple_of(self.options.timing.election_ticks);
        if self.allowances.is_empty() || !ends_round {
            return false;
        }
        let has_answered = |node: &NodeId| {
            let peer = self.peers.get(node);
            peer.is_some_and(|it| it.answered_round == self.heartbeat_round)
        };
        let due_at = self.distance.round_began_at + self.election_ns();
        let is_under_way = |node: &NodeId| {
            let allowance_ns = self.allowance_ns(*node).min(MAX_HEARTBEAT_ALLOWANCE_NS);
            !has_answered(node) && allowance_ns > 0 && now < due_at + allowance_ns
        };
        match self.leader() {
            Some(leader) if leader != self.options.member.node => is_under_way(&leader),
            _ => {
                let others = self.others();
                let answers = others.iter().filter(|it| has_answered(it)).count();
                answers + 1 < self.majority() && others.iter().any(is_under_way)
            }
        }
    }

    /// Whether a Promise is to be sent. The crate repeats it until the leader's entries have
    /// arrived, and the leader would answer each copy with all of them.
    pub(super) fn admit_promise(&mut self, to: NodeId, ballot: Ballot, now: u64) -> bool {
        let wait_ns = self.retry_ticks() * self.options.timing.tick_ns + self.allowance_ns(to);
        let sent = &mut self.peers.entry(to).or_default().sent_promise;
        let is_recent = sent.is_some_and(|(earlier, at)| earlier == ballot && now < at + wait_ns);
        if !is_recent {
            *sent = Some((ballot, now));
        }
        !is_recent
    }
}
