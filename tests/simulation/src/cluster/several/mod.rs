//! Clusters of several groups, between which prefixes move.
//!
//! In addition to its group replicas, each node has the parts that make up a cluster of groups
//! (`services`), all of them the code of real nodes: a directory that floods, a request sender that
//! forwards requests to other groups, a proxy server that serves them (`cluster_node`), and the
//! drivers that move prefixes (`drivers`). Operators create, move and drop nested prefixes, and
//! change the members of groups (`internal_requests`, `faults`); clients ask any node for any key
//! (`clients`, `listings`). In some runs the planner changes members and leaders, too (`planner`), or
//! prefixes are spread (`spreading`), or clients use keys of several groups at once (`transactions`).
//!
//! The invariants beside those of every group (`checks`):
//!
//! * at every instant no key has two servers, and no prefix is ever served by two groups at the
//!   same epoch;
//! * no group logs a proxied request for a key that it does not serve (`residency`);
//! * every key is linearizable, whichever groups served it, through whichever nodes;
//! * of the elements that clients wait for, none is lost and none goes to two clients, and clients
//!   are served in the order of their arrival (`queues`);
//! * a listing returns each key that existed throughout once, or it is an error;
//! * a forged or old record never makes a directory worse (`forger`);
//! * when faults and operators stop, every moving prefix arrives, every key has one owner on which
//!   all directories agree, and every acknowledged write is there.
//!
//! Out of scope: races between threads within a step, slots and redirects.

mod abandoned_waiters;
mod ambushes;
mod answers;
mod checks;
mod children;
mod clients;
mod cluster_node;
mod drivers;
mod elements;
mod fan_outs;
mod faults;
mod forger;
mod internal_requests;
mod joining;
mod last_waits;
mod listings;
mod mail;
mod places;
pub(super) mod plan;
mod planner;
mod planner_end;
mod queues;
mod residency;
mod services;
mod spreading;
mod transactions;
mod waiting;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bailiwick_authority::authority::Authority;
use bailiwick_control::joining::RosterExchange;
use bailiwick_group::proposal::Proposal;
use bailiwick_group::service::{NODE_SERVICES, Service};
use bailiwick_replication::link::Frame;
use bailiwick_replication::{GroupId, NodeId};

use super::case::Case;
use super::network::Links;
use super::outages::EntryPosition;
use super::{MS, Simulation, agenda};
use clients::Client;
use cluster_node::Delivery;
use internal_requests::InternalRequest;
use queues::ElementHistory;
use services::ClusterServices;

/// A cluster of several groups and everything around it.
type World = Simulation<Several>;

/// An event that clusters with one group do not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ClusterEvent {
    /// The regular turn of a node's cluster layer and drivers.
    Pulse {
        node: u64,
        starts: u64,
    },
    /// A node's cluster layer has input.
    ClusterNode(u64),
    /// A node's drivers continue.
    Drive(u64),
    /// A client's request is submitted to a group again.
    Resubmit {
        client: usize,
        serial: u64,
    },
    /// A part of a client's request is submitted to a group again.
    Respread {
        client: usize,
        ticket: usize,
    },
    /// A client's listing is continued.
    Relist {
        client: usize,
        number: u64,
    },
    /// A client that waits for keys checks its state.
    Wait {
        client: usize,
        number: u64,
    },
    /// A step of an ambush on this take.
    Ambush(usize, ambushes::Ambush),
    /// Nodes ask to join, and call those to which they have no link.
    Call,
    /// The next order of an operator.
    Operate,
    /// The next record that is forged or replayed.
    Forge,
    /// The next turn of the planners.
    Plan,
    Transaction(transactions::TransactionEvent),
}

/// The decided state of a group, as far as any of its replicas has applied it.
struct DecidedState {
    applied: u64,
    /// Orders states even if a power cut has replaced entries.
    position: EntryPosition,
    authority: Authority,
}

/// The additional state of a cluster with several groups.
#[derive(Default)]
pub(super) struct Several {
    book: ElementHistory,
    truth: BTreeMap<GroupId, DecidedState>,
    residency: BTreeMap<GroupId, residency::Residency>,
    /// The group that served a prefix at an epoch.
    served: BTreeMap<(Vec<u8>, u64), GroupId>,
    internal_requests: HashMap<usize, InternalRequest>,
    last_ticket: usize,
    /// Time of each reporter's last report, and the start of the node in which it was made.
    reported: BTreeMap<u64, (u64, u64)>,
    /// Lasting keys that have been written, and whether each home has all of its own.
    stays: BTreeSet<Vec<u8>>,
    has_stays: [bool; places::HOMES.len()],
    /// The rosters of the nodes that have joined, which outlast their crashes.
    rosters: BTreeMap<u64, RosterExchange>,
    /// The adoptions of children so far, each with its group.
    adoptions: Vec<(GroupId, Vec<Vec<u8>>)>,
    forger: forger::Forger,
    rush: Option<faults::Rush>,
    planning: planner::Planning,
    transacting: transactions::Transacting,
}

impl Case for Several {
    type Event = ClusterEvent;
    type Services = ClusterServices;
    type Client = Client;

    fn begin(world: &mut World) {
        world.found();
        let clients = world.plan.clients as usize;
        for client in 0..clients + world.plan.waiting_clients as usize {
            let node = world.any_node();
            world.clients.push(Client::new(node, client >= clients));
            let event = agenda::Event::Client(client);
            world.agenda.at(200 * MS, event);
        }
        world.agenda.own_at(100 * MS, ClusterEvent::Operate);
        world.agenda.at(600 * MS, agenda::Event::Fault);
        world.agenda.own_at(600 * MS, ClusterEvent::Forge);
        if world.plan.regions > 0 {
            world.begin_planning();
        }
        if world.plan.transacting_clients > 0 {
            world.begin_transacting();
        }
    }

    fn happen(world: &mut World, event: ClusterEvent) {
        match event {
            ClusterEvent::Pulse { node, starts } => world.pulse(node, starts),
            ClusterEvent::ClusterNode(node) => world.cluster_node_turn(node),
            ClusterEvent::Drive(node) => world.drive(node),
            ClusterEvent::Resubmit { client, serial } => world.resubmit(client, serial),
            ClusterEvent::Relist { client, number } => world.resume_listing(client, number),
            ClusterEvent::Respread { client, ticket } => world.ask_part_again(client, ticket),
            ClusterEvent::Wait { client, number } => world.look_around(client, number),
            ClusterEvent::Ambush(take, step) => world.ambush(take, step),
            ClusterEvent::Call => world.make_calls(),
            ClusterEvent::Operate => world.operate(),
            ClusterEvent::Forge => world.forge(),
            ClusterEvent::Plan => world.plan(),
            ClusterEvent::Transaction(event) => world.transaction_event(event),
        }
    }

    fn act(world: &mut World, client: usize) {
        world.act(client);
    }

    fn take_answers(world: &mut World, node: u64, answered: Vec<Box<Proposal>>) {
        world.take_answers(node, answered);
        world.listen_for_wakeups(node);
    }

    fn take_passed_on(world: &mut World, node: u64, passed_on: Vec<Box<Proposal>>) {
        for proposal in passed_on {
            world.deliver_to_cluster_node(node, Delivery::Proposal(proposal));
        }
    }

    fn change_members(world: &mut World) {
        world.change_members();
    }

    fn change_leader(world: &mut World, node: u64) {
        world.change_leader(node);
    }

    fn check_end(world: &mut World) {
        world.check_rosters();
        world.check_end();
        world.check_workload();
    }

    fn check_applied(world: &mut World, node: u64, group: GroupId) {
        world.check_authority(node, group);
        // That check identifies entries by their index.
        if !world.plan.has_outages {
            world.check_residency(node, group);
        }
    }

    fn knows(world: &World, node: u64, other: u64) -> bool {
        !world.plan.joins || world.has_address(node, other)
    }

    fn started(world: &mut World, id: u64) {
        world.with_roster(id, |_| {});
        let starts = world.nodes[&id].starts;
        world
            .agenda
            .own_at(world.now, ClusterEvent::Pulse { node: id, starts });
    }

    fn resumed(world: &mut World, node: u64) {
        world
            .agenda
            .own_at(world.now, ClusterEvent::ClusterNode(node));
        world.agenda.own_at(world.now, ClusterEvent::Drive(node));
        world.wake_waiting(node);
    }

    fn linked(world: &mut World, node: u64, peer: u64, is_up: bool) {
        world.link_roster(node, peer, is_up);
        let delivery = if is_up {
            Delivery::Up(peer)
        } else {
            Delivery::Down(peer)
        };
        world.deliver_to_cluster_node(node, delivery);
    }

    fn hear(world: &mut World, from: u64, to: u64, frame: Frame) {
        let group = frame.group;
        if group == NODE_SERVICES && frame.configuration == Service::Roster.id() {
            return world.with_roster(to, |it| it.receive(NodeId(from), &frame.payload));
        }
        if group == NODE_SERVICES {
            return world.deliver_to_cluster_node(to, Delivery::Frame { from, frame });
        }
        let node = world.nodes.get_mut(&to);
        if let Some(process) = node.and_then(|node| node.running.as_mut()) {
            process.held.push((from, frame));
            world.deliver_to_cluster_node(to, Delivery::Called(group));
        }
    }

    fn describe(world: &World) -> String {
        world.describe() + &world.describe_transactions()
    }
}
