//! Lulls, in which groups fall quiet, and the heartbeats that these share.

use bailiwick_group::service::Service;
use bailiwick_replication::link::Frame;
use bailiwick_replication::{GroupId, NodeId};

use super::Simulation;
use super::agenda::Event;
use super::case::Case;
use super::network::Links;
use super::replica::TICK_NS;

/// In a lull, clients make one in this many of their requests.
const LULL_ONE_IN: u32 = 40;

impl<C: Case> Simulation<C> {
    /// Whether there is next to nothing to do for the groups.
    pub(super) fn is_lull(&self) -> bool {
        self.faults
            && self
                .now
                .checked_div(self.plan.lull_ns)
                .is_some_and(|it| it % 3 > 0)
    }

    /// Whether a client leaves out its next request, or a replica its next checkpoint.
    pub(super) fn skips_work(&mut self) -> bool {
        self.is_lull() && self.rng.u32(..LULL_ONE_IN) > 0
    }

    /// Whether a fault is put off. In a lull most faults wait for a quiet group, which they would
    /// otherwise keep awake.
    pub(super) fn spares_lull(&mut self) -> bool {
        let processes = self.nodes.values().filter_map(|node| node.running.as_ref());
        let mut replicas = processes.flat_map(|process| process.group_replicas.values());
        self.is_lull()
            && !replicas.any(|it| it.member.replica().is_quiet())
            && self.rng.u32(..8) > 0
    }

    pub(super) fn send_heartbeats(&mut self, id: u64) {
        let node = &self.nodes[&id];
        let Some(process) = node.running.as_ref().filter(|_| self.is_awake(id)) else {
            self.agenda.at(self.now + TICK_NS, Event::Heartbeats(id));
            return;
        };
        let is_idle = process
            .group_replicas
            .values()
            .all(|it| it.member.replica().is_quiet());
        let beats = process
            .heartbeats
            .tick(node.clocks.clock(self.now), is_idle);
        self.agenda
            .at(self.now + beats.pause_ns, Event::Heartbeats(id));
        for (to, payload) in beats.messages {
            self.send_frame(id, to.0, Service::Heartbeat.frame(payload));
        }
        for group in beats.alarmed {
            self.counts.alarms += 1;
            self.wake(id, group, 100);
        }
    }

    pub(super) fn take_heartbeat(&mut self, from: u64, to: u64, frame: &Frame) {
        let node = &self.nodes[&to];
        let Some(process) = node.running.as_ref().filter(|_| self.is_awake(to)) else {
            return;
        };
        let (sender, clock) = (NodeId(from), node.clocks.clock(self.now));
        self.counts.heartbeats += 1;
        match process.heartbeats.receive(sender, &frame.payload, clock) {
            Ok(None) => {}
            Ok(Some(echo)) => self.send_frame(to, from, Service::Heartbeat.frame(echo)),
            Err(error) => self.fail(format!("a heartbeat of node {from}: {error}")),
        }
    }

    /// Checks that no lease shows a state without an entry that has just been applied elsewhere.
    /// Few clients read in a lull, so they would seldom notice.
    pub(super) fn check_leases(&mut self, group: GroupId, applied: u64) {
        if self.has_forgotten || self.plan.injected.is_some() {
            return;
        }
        let stale = self.nodes.values().find(|node| {
            node.group_replica(group).is_some_and(|replica| {
                let shown = replica.shared.linearizable(|| node.clocks.clock(self.now));
                shown.is_some_and(|state| state.applied.0 < applied)
            })
        });
        if let Some(id) = stale.map(|node| node.id) {
            self.fail(format!(
                "node {id} holds the lease of group {group}, and lacks entry {applied}"
            ));
        }
    }
}
