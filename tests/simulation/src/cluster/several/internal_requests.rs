//! Nodes' own requests to groups: the drivers' steps, operators' orders, and the reporter's
//! reports; and the groups that are founded at the beginning.

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::internal_request::{self, Failure};
use bailiwick_control::handoff::Answer;
use bailiwick_control::handoff::order::parent_owner;
use bailiwick_control::reporter;
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_replication::{GroupId, NodeId};

use super::drivers::{Key, Look};
use super::places::PREFIXES;
use super::{ClusterEvent, World};
use crate::cluster::MS;
use crate::cluster::network::Links;
use crate::cluster::node::Node;

/// Maximum number of times that an order follows the hint of a group that does not own the prefix.
const MAX_HINTS: u32 = 3;
/// Time between two reports of a reporter.
const REPORTER_NS: u64 = 200 * MS;

/// A node's own request that is under way.
pub(super) struct InternalRequest {
    node: u64,
    starts: u64,
    purpose: Purpose,
}

pub(super) enum Purpose {
    Join(u64),
    Driver(Key),
    Order {
        command: Vec<Vec<u8>>,
        hints: u32,
    },
    Search(Box<bailiwick_cluster::routing::locator::Locator>),
    /// The floor of a parent, for this group.
    Floor(&'static str, GroupId),
    Report,
}

impl World {
    /// Sends an internal command from a node to a group.
    pub(super) fn send_internal_request(
        &mut self,
        (node, ticket): (u64, usize),
        group: GroupId,
        command: &[Vec<u8>],
        purpose: Purpose,
    ) {
        let starts = self.nodes[&node].starts;
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let args: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        let proposal = internal_request::proposal(
            group,
            &args,
            process.services.mail.internal_requests.clone(),
            ticket,
        );
        let proposal = proposal.expect("nodes ask for what exists");
        let internal_request = InternalRequest {
            node,
            starts,
            purpose,
        };
        self.case.internal_requests.insert(ticket, internal_request);
        self.submit(node, proposal);
    }

    /// Whether a node that is up waits for the answer to an internal request.
    pub(super) fn awaits_internal_requests(&self) -> bool {
        let mut requests = self.case.internal_requests.values();
        requests.any(|it| self.nodes[&it.node].starts == it.starts)
    }

    pub(super) fn next_ticket(&mut self) -> usize {
        self.case.last_ticket += 1;
        self.case.last_ticket
    }

    /// Handles the answer to an internal request.
    pub(super) fn take_internal_request(&mut self, ticket: usize, answer: Answer) {
        let Some(internal_request) = self.case.internal_requests.remove(&ticket) else {
            return self.fail(format!("internal request {ticket} is answered twice"));
        };
        let node = internal_request.node;
        if self.nodes[&node].starts != internal_request.starts {
            return;
        }
        match internal_request.purpose {
            Purpose::Driver(key) => {
                // The thread wakes up after some time, and sometimes late.
                let process = self.nodes[&node].running.as_ref();
                let may_depart = process.is_some_and(|it| it.services.drivers.may_depart(&key));
                let stalls = may_depart && self.faults && self.plan.stalls_departures;
                let most = if stalls && self.rng.u32(..4) == 0 {
                    4000 * MS
                } else if self.rng.u64(..self.plan.pause_one_in) == 0 {
                    60 * MS
                } else {
                    MS
                };
                let at = self.now + self.rng.u64(..most);
                let running = self.nodes.get_mut(&node);
                if let Some(process) = running.and_then(Node::process_mut) {
                    process.services.drivers.answer(&key, ticket, answer, at);
                }
                self.agenda.own_at(at, ClusterEvent::Drive(node));
            }
            Purpose::Order { command, hints } => {
                if let Err(Failure::NotServed(NotServed::Gone {
                    group: Some(group), ..
                })) = answer
                    && hints < MAX_HINTS
                {
                    self.order_prefix(node, group, command, hints + 1);
                } else if answer.is_ok() {
                    self.counts.orders += 1;
                }
            }
            Purpose::Join(applicant) => self.admit(node, applicant, &answer),
            Purpose::Search(locator) => self.search(node, locator, Some(answer)),
            Purpose::Floor(parent, group) => self.raise_floor(node, (parent, group), &answer),
            Purpose::Report => {}
        }
    }

    pub(super) fn order_prefix(
        &mut self,
        node: u64,
        group: GroupId,
        command: Vec<Vec<u8>>,
        hints: u32,
    ) {
        let ticket = self.next_ticket();
        let sent = command.clone();
        let purpose = Purpose::Order { command, hints };
        self.send_internal_request((node, ticket), group, &sent, purpose);
    }

    /// Advances a node's jobs.
    pub(super) fn drive(&mut self, id: u64) {
        if !self.is_awake(id) {
            return;
        }
        if self.plan.has_children {
            self.look_after_children(id);
        }
        let Some(process) = self.nodes.get_mut(&id).and_then(Node::process_mut) else {
            return;
        };
        let look = Look {
            own: NodeId(id),
            group_replicas: &process.group_replicas,
            now: self.now,
            may_batch: self.plan.batches_prefixes,
            last_ticket: &mut self.case.last_ticket,
        };
        let done = process.services.drivers.done;
        let requests = process.services.drivers.advance(look);
        self.counts.handoffs += process.services.drivers.done - done;
        for request in requests {
            self.count_spreading(&request.command);
            self.count_children(&request.command);
            if request
                .command
                .first()
                .is_some_and(|name| name == b"_COMMIT")
            {
                let (source, ..) = request.key;
                self.hold_up_commit(id, source, request.group);
            }
            let purpose = Purpose::Driver(request.key);
            let by = (id, request.ticket);
            self.send_internal_request(by, request.group, &request.command, purpose);
        }
    }

    /// Sends an operator's order about a prefix.
    pub(super) fn operate(&mut self) {
        if !self.faults {
            return;
        }
        let pause = self.rng.u64(..2 * self.plan.operate_ns);
        self.agenda.own_at(self.now + pause, ClusterEvent::Operate);
        let node = self.any_node();
        if !self.is_awake(node) {
            return;
        }
        if self.applicant().is_some() || self.found_groups(node) {
            return;
        }
        if self.plan.has_children {
            return self.order_children(node);
        }
        if self.plan.transacting_clients > 0 && self.divide_keys(node) {
            return;
        }
        if self.plan.spreads && self.rng.u32(..3) > 0 {
            return self.order_spreading(node);
        }
        let prefix = PREFIXES[self.rng.usize(..PREFIXES.len())].as_bytes();
        let to = self.rng.usize(..self.plan.groups.len()) as u32;
        let words = match self.rng.u32(..6) {
            0 | 1 => vec!["_DELEGATE".to_owned()],
            2..5 => vec!["_MOVE".to_owned()],
            _ => vec!["_DROP".to_owned()],
        };
        let mut command: Vec<Vec<u8>> = words.into_iter().map(String::into_bytes).collect();
        command.push(prefix.to_vec());
        if command[0] != b"_DROP" {
            command.push(to.to_string().into_bytes());
        }
        let Some(process) = &self.nodes[&node].running else {
            return;
        };
        let view = process.services.cluster_node.directory().snapshot();
        let owner = parent_owner(&view, prefix);
        if self.is_too_much_work(&view, &command) {
            return;
        }
        self.tell(|| {
            let words = command.iter().map(|word| word.escape_ascii().to_string());
            format!("node {node}: {}", words.collect::<Vec<_>>().join(" "))
        });
        self.order_prefix(node, owner, command, 0);
    }

    /// Founds the groups that a node does not know yet; returns true if there are any.
    fn found_groups(&mut self, node: u64) -> bool {
        let Some(process) = &self.nodes[&node].running else {
            return true;
        };
        let view = process.services.cluster_node.directory().snapshot();
        let names = (1..self.plan.groups.len()).map(|group| (group, format!("g{group}")));
        // One after the other, so that each gets its number in the plan.
        let missing = names
            .into_iter()
            .find(|(_, name)| view.group_named(name).is_none());
        let Some((group, name)) = missing else {
            return false;
        };
        let mut command = vec![b"_GROUP".to_vec(), name.into_bytes()];
        for member in self.plan.groups[group].clone() {
            let disk = self.nodes[&member].member_id().disk;
            command.push(format!("{member}:{disk}").into_bytes());
        }
        self.order_prefix(node, ROOT_GROUP, command, 0);
        true
    }

    /// Makes leaders report members to the root group that the directory does not know.
    pub(super) fn report(&mut self, id: u64) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        let starts = node.starts;
        let Some(process) = &node.running else {
            return;
        };
        let last = self.case.reported.get(&id).copied();
        if last.is_some_and(|(of, at)| of == starts && now < at + REPORTER_NS) {
            return;
        }
        self.case.reported.insert(id, (starts, now));
        let view = process.services.cluster_node.directory().snapshot();
        let led = process.group_replicas.iter();
        let led = led.filter(|(_, group_replica)| group_replica.shared.standing().leads());
        let reports = led.filter_map(|(group, group_replica)| {
            reporter::report(
                &view,
                *group,
                &group_replica.member.replica().configuration(),
            )
        });
        for words in reports.collect::<Vec<_>>() {
            let ticket = self.next_ticket();
            self.send_internal_request((id, ticket), ROOT_GROUP, &words, Purpose::Report);
        }
    }
}
