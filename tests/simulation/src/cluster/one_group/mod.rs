//! Clusters with one group, whose clients make many short requests (`client`).
//!
//! The faults include disks that lose writes in a power cut, wall clocks that are off by hours, and
//! injected bugs of disks and clocks. Beside the invariants of every group, sessions must go
//! forward, and each append must be in its value once (`checks`).

mod checks;
pub(super) mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_group::group::{Change, Shared};
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::NodeId;

use super::agenda::Event;
use super::case::Case;
use super::client::{Client, SingleGroup};
use super::network::Links;
use super::{MS, Simulation};

/// The additional state of a cluster with one group.
#[derive(Default)]
pub(super) struct OneGroup {
    seen: BTreeMap<u64, i64>,
}

/// There are no events that only this case has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Never {}

impl Case for OneGroup {
    type Event = Never;
    type Services = ();
    type Client = Client;

    fn begin(simulation: &mut Simulation<Self>) {
        let nodes = simulation.plan.nodes;
        for client in 0..simulation.plan.clients {
            simulation.clients.push(Client::new(1 + client % nodes));
            let event = Event::Client(client as usize);
            simulation.agenda.at(50 * MS, event);
        }
        simulation.agenda.at(300 * MS, Event::Fault);
        if simulation.plan.power_cut_at > 0 {
            let at = simulation.plan.power_cut_at;
            simulation.agenda.at(at, Event::PowerCut);
        }
    }

    fn happen(_: &mut Simulation<Self>, event: Never) {
        match event {}
    }

    fn act(simulation: &mut Simulation<Self>, client: usize) {
        simulation.act(client);
    }

    fn take_answers(simulation: &mut Simulation<Self>, _: u64, answered: Vec<Box<Proposal>>) {
        simulation.take_answers(answered);
    }

    fn take_passed_on(simulation: &mut Simulation<Self>, _: u64, passed_on: Vec<Box<Proposal>>) {
        simulation.take_passed_on(passed_on);
    }

    /// The order may be given to any node, and may be refused.
    fn change_members(simulation: &mut Simulation<Self>) {
        let (node, by) = (simulation.any_node(), simulation.any_node());
        let configuration = simulation.newest_known(ROOT_GROUP);
        let change = match configuration.member(NodeId(node)) {
            None => Change::Add(NodeId(node)),
            Some(_) if simulation.is_stranger(node, &configuration) => {
                Change::Replace(NodeId(node))
            }
            Some(_) => Change::Remove(NodeId(node)),
        };
        simulation.order(by, ROOT_GROUP, change);
    }

    fn change_leader(simulation: &mut Simulation<Self>, node: u64) {
        let to = NodeId(simulation.any_node());
        simulation.order(node, ROOT_GROUP, Change::Transfer(to));
    }

    fn check_end(simulation: &mut Simulation<Self>) {
        simulation.check_end();
    }

    fn forgot(simulation: &mut Simulation<Self>, node: u64) {
        simulation.case.seen.remove(&node);
    }
}

impl SingleGroup for OneGroup {
    /// Until a node has loaded its data, clients are refused.
    fn is_serving(simulation: &Simulation<Self>, node: u64) -> bool {
        let replica = simulation.nodes[&node].group_replica(ROOT_GROUP);
        simulation.is_awake(node)
            && replica.is_some_and(|replica| replica.shared.state().keyspace.databases() > 0)
    }

    fn readable(simulation: &Simulation<Self>, node: u64) -> Option<(Arc<Shared>, u64)> {
        let node = &simulation.nodes[&node];
        let shared = node.group_replica(ROOT_GROUP)?.shared.clone();
        Some((shared, node.clocks.clock(simulation.now)))
    }

    fn submit(simulation: &mut Simulation<Self>, node: u64, proposal: Box<Proposal>) {
        let running = simulation.nodes.get_mut(&node);
        if let Some(replica) = running.and_then(|node| node.group_replica_mut(ROOT_GROUP)) {
            replica.proposals.push(proposal);
            simulation.wake(node, ROOT_GROUP, 200);
        }
    }

    fn seen(&mut self) -> &mut BTreeMap<u64, i64> {
        &mut self.seen
    }
}
