//! The connection of nodes to the network: links and their messages are passed to the group
//! replicas, and to what a node has beside them.

use bailiwick_group::service::{NODE_SERVICES, Service};
use bailiwick_replication::GroupId;
use bailiwick_replication::link::Frame;
use fastrand::Rng;

use super::agenda::Event;
use super::case::Case;
use super::network::{self, Links, Network, Site};
use super::replica::Input;
use super::{Simulation, node};

impl<C: Case> Site for Simulation<C> {
    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn now(&self) -> u64 {
        self.now
    }

    fn plan_link(&mut self, at: u64, event: network::LinkEvent) {
        self.agenda.at(at, Event::Link(event));
    }

    fn node_count(&self) -> u64 {
        self.plan.nodes
    }

    fn know_each_other(&self, a: u64, b: u64) -> bool {
        C::knows(self, a, b) && C::knows(self, b, a)
    }

    fn delay_ns(&self) -> u64 {
        self.plan.delay_ns
    }

    fn distance_ns(&self) -> u64 {
        self.plan.distance_ns
    }

    fn has_late_messages(&self) -> bool {
        self.plan.late_messages
    }

    fn is_up(&self, node: u64) -> bool {
        self.is_awake(node)
    }

    fn session(&self, node: u64, peer: u64) -> Option<u64> {
        let process = self.nodes[&node].running.as_ref()?;
        process.sessions.get(&peer).map(|of| of.session)
    }

    fn hear_up(&mut self, id: u64, peer: u64, session: u64) {
        let of = self.nodes[&peer].as_peer(session);
        let node = self.nodes.get_mut(&id);
        let Some(process) = node.and_then(|node| node.running.as_mut()) else {
            return;
        };
        process.held.retain(|(from, _)| *from != peer);
        process.sessions.insert(peer, of);
        for replica in process.group_replicas.values_mut() {
            replica.push(node::up(peer, of));
        }
        self.wake_all(id);
        C::linked(self, id, peer, true);
    }

    fn hear_down(&mut self, id: u64, peer: u64, session: u64) {
        let node = self.nodes.get_mut(&id);
        let Some(process) = node.and_then(|node| node.running.as_mut()) else {
            return;
        };
        process.held.retain(|(from, _)| *from != peer);
        process.sessions.remove(&peer);
        for replica in process.group_replicas.values_mut() {
            replica.inputs.push(Input::Down { peer, session });
        }
        self.wake_all(id);
        C::linked(self, id, peer, false);
    }

    fn hear(&mut self, from: u64, to: u64, frame: Frame) {
        self.counts.messages += 1;
        self.check_message(from, to, &frame);
        self.tell_cluster_level(from, to);
        if frame.group == NODE_SERVICES && Service::of(&frame) == Some(Service::Heartbeat) {
            return self.take_heartbeat(from, to, &frame);
        }
        let node = self.nodes.get_mut(&to);
        let Some(process) = node.and_then(|node| node.running.as_mut()) else {
            return;
        };
        let group = frame.group;
        match process.group_replicas.get_mut(&group) {
            Some(replica) => {
                replica.push(node::input(from, frame));
                self.wake(to, group, 100);
            }
            None => C::hear(self, from, to, frame),
        }
    }
}

impl<C: Case> Links for Simulation<C> {}

impl<C: Case> Simulation<C> {
    pub(super) fn wake_all(&mut self, id: u64) {
        let groups: Vec<GroupId> = self.nodes[&id].groups();
        for group in groups {
            self.wake(id, group, 100);
        }
    }
}
