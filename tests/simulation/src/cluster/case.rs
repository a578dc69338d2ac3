//! The cases of the simulation, which differ in their clients and in the services of their nodes.

use bailiwick_group::group::GroupHooks;
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;
use bailiwick_replication::link::Frame;

use super::Simulation;
use super::node::Node;
use super::plan::Plan;

/// A case of the simulation. Its value is what a cluster of this kind has in addition.
pub(super) trait Case: Default {
    /// The events that only this case has.
    type Event: Copy + Ord;
    /// The parts of a process other than its group replicas.
    type Services: Services;
    type Client: SimClient;

    /// Adds the clients, and plans the first events.
    fn begin(simulation: &mut Simulation<Self>);

    fn happen(simulation: &mut Simulation<Self>, event: Self::Event);

    /// Makes a client act, if it has no request under way.
    fn act(simulation: &mut Simulation<Self>, client: usize);

    /// Passes proposals that a member has answered to those who made them.
    fn take_answers(_simulation: &mut Simulation<Self>, _node: u64, _answered: Vec<Box<Proposal>>) {
    }

    /// Handles proposals that a node can no longer submit, since it has left the group.
    fn take_passed_on(
        _simulation: &mut Simulation<Self>,
        _node: u64,
        _passed_on: Vec<Box<Proposal>>,
    ) {
    }

    /// Lets an operator add or remove a member.
    fn change_members(_simulation: &mut Simulation<Self>) {}

    /// Lets an operator give this node an order to change the leader.
    fn change_leader(_simulation: &mut Simulation<Self>, _node: u64) {}

    /// Checks that the cluster recovers when all faults are over, and what clients were told.
    fn check_end(simulation: &mut Simulation<Self>);

    /// Checks what the invariants of all groups do not include, after a node has applied entries.
    fn check_applied(_simulation: &mut Simulation<Self>, _node: u64, _group: GroupId) {}

    /// Whether a node knows another one, and its present address.
    fn knows(_simulation: &Simulation<Self>, _node: u64, _other: u64) -> bool {
        true
    }

    /// Called when a node has started.
    fn started(_simulation: &mut Simulation<Self>, _node: u64) {}

    /// Called when a node that stood still continues.
    fn resumed(_simulation: &mut Simulation<Self>, _node: u64) {}

    /// Called when a node has lost writes that clients may have seen.
    fn forgot(_simulation: &mut Simulation<Self>, _node: u64) {}

    /// Called when a node's link to another one has come up or gone down.
    fn linked(_simulation: &mut Simulation<Self>, _node: u64, _peer: u64, _is_up: bool) {}

    /// Delivers a message that is for none of the node's group replicas.
    fn hear(_simulation: &mut Simulation<Self>, _from: u64, _to: u64, _frame: Frame) {}

    /// A description of what only this case has, for a cluster that makes no progress.
    fn describe(_simulation: &Simulation<Self>) -> String {
        String::new()
    }
}

/// The parts of a process other than its group replicas.
pub(super) trait Services: Sized {
    /// The services of a process that starts now.
    fn new(node: &Node<Self>, plan: &Plan, now: u64) -> Self;

    /// The callbacks that connect a group replica with them.
    fn hooks(&self) -> GroupHooks {
        GroupHooks::default()
    }
}

impl Services for () {
    fn new(_: &Node<Self>, _: &Plan, _: u64) -> Self {}
}

/// A client of the cluster.
pub(super) trait SimClient {
    /// The node that it is connected to.
    fn node(&self) -> u64;

    /// Start of the request under way.
    fn asks_since(&self) -> Option<u64>;

    /// Disconnects it from a node that is gone.
    fn disconnect(&mut self);
}
