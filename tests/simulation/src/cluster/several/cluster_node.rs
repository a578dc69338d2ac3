//! The parts of a node beside its groups: the directory with its publisher, the request sender that
//! forwards requests to other groups, and the proxy server that serves those of other nodes.
//!
//! These are the real parts, driven as by the threads of the directory sync, the request sender and
//! the proxy server, but in a single turn: input, decisions of the groups, time.

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_cluster::cluster_node::publisher::{RecordPublisher, members_of};
use bailiwick_cluster::cluster_node::root_history::RootHistory;
use bailiwick_cluster::proxy::proxy_handler::{self, ProxyHandler};
use bailiwick_cluster::proxy::{Groups, RequestSender, Timeouts};
use bailiwick_directory::directory::record::GroupRecord;
use bailiwick_directory::directory::{Directory, ROOT_GROUP, View};
use bailiwick_directory::node_key::NodeKey;
use bailiwick_group::group::proxy_message::{ProxyMessage, RequestBatch, Roll};
use bailiwick_group::group::wakeups::WakeReason;
use bailiwick_group::proposal::{Mailbox, Proposal};
use bailiwick_group::service::Service;
use bailiwick_keyspace::{AccessClock, AccessPolicy};
use bailiwick_replication::consensus::Member as MemberId;
use bailiwick_replication::link::Frame;
use bailiwick_replication::{ConfigurationId, GroupId, NodeId};
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::ReadView;
use bailiwick_state_machine::state::{Origin, PROXIED, decode_proposal_head};
use bailiwick_state_machine::waiters::WaiterId;
use bytes::Bytes;

use super::{ClusterEvent, World};
use crate::cluster::MS;
use crate::cluster::network::Links;
use crate::cluster::node::Node;
use crate::cluster::replica::{Input, Moment, REQUEST_TIMEOUT_NS, Running, timing};

/// Time between two turns of a node's cluster layer and drivers.
const PULSE_NS: u64 = 10 * MS;

/// Input of a cluster layer.
pub(super) enum Delivery {
    Up(u64),
    Down(u64),
    Frame {
        from: u64,
        frame: Frame,
    },
    Called(GroupId),
    Proposal(Box<Proposal>),
    /// A section of a request batch of reads that a group on this node has answered.
    Answered(Box<Proposal>),
}

/// The actions that follow a turn.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) frames: Vec<(u64, Frame)>,
    pub(super) answered: Vec<Box<Proposal>>,
    /// Group replicas that got input.
    pub(super) woken: Vec<GroupId>,
    pub(super) vacancies: Vec<Arc<GroupRecord>>,
    /// Requests that have replies to fetch, by start of the node and number.
    pub(super) called: Vec<(u64, u64)>,
    /// Roll calls to be answered, each with its leader.
    roll_calls: Vec<(u64, Roll)>,
    /// New content of the file with the root group's records.
    pub(super) root_history: Option<Vec<u8>>,
}

/// A node's cluster layer.
pub(super) struct SimClusterNode {
    own: NodeId,
    directory: Arc<Directory>,
    publisher: RecordPublisher,
    root_history: RootHistory,
    request_sender: RequestSender,
    proxy_handler: ProxyHandler,
    inbox: Vec<Delivery>,
}

impl SimClusterNode {
    /// Creates the cluster layer of a node with its data directory, for its present start.
    pub(super) fn new(
        (me, incarnation): (MemberId, u64),
        key: Arc<NodeKey>,
        (directory, root_history): (Arc<Directory>, &[u8]),
        clock: u64,
    ) -> Self {
        let timing = timing();
        let timeout = Timeouts {
            request_ns: REQUEST_TIMEOUT_NS,
            resend_ns: 4 * timing.tick_ns * timing.election_ticks,
        };
        let origin = Origin {
            node: me.node.0 as u32 | PROXIED,
            incarnation,
        };
        let mut publisher = RecordPublisher::new(me, key, directory.clone(), clock);
        publisher.introduce();
        Self {
            own: me.node,
            directory,
            publisher,
            root_history: RootHistory::new(me.node, root_history, clock),
            request_sender: RequestSender::new(origin, timeout),
            proxy_handler: ProxyHandler::default(),
            inbox: Vec::new(),
        }
    }

    pub(super) fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Queues input for the next turn.
    pub(super) fn push(&mut self, delivery: Delivery) {
        self.inbox.push(delivery);
    }

    /// Does a turn.
    pub(super) fn turn(
        &mut self,
        group_replicas: &mut BTreeMap<GroupId, Running>,
        proxy_server: &Arc<Mailbox>,
        moment: Moment,
        random: u64,
    ) -> Result<Outbox, String> {
        let mut out = Outbox::default();
        for delivery in std::mem::take(&mut self.inbox) {
            self.take(delivery, group_replicas, proxy_server, moment, &mut out)?;
        }
        for (&group, group_replica) in group_replicas.iter() {
            let leads = group_replica.shared.standing().leads();
            let records = self
                .publisher
                .survey(group, leads, &group_replica.shared.state());
            self.publisher.proclaim(records);
        }
        let root = group_replicas.get(&ROOT_GROUP);
        if let Some(retired) = root.and_then(|root| root.shared.retired()) {
            self.publisher.vouch_for_root(retired);
        }
        self.publisher.tick(moment.clock, random);
        out.root_history = self.root_history.turn(&self.directory, moment.clock);
        for (to, payload) in self.publisher.take_messages() {
            let frame = Service::Directory.frame(payload);
            out.frames.push((to.0, frame));
        }
        if self.publisher.has_news() {
            for record in self.directory.snapshot().groups() {
                if let Some(group_replica) = group_replicas.get_mut(&record.id) {
                    show_record(group_replica, record);
                }
            }
            out.vacancies = self
                .publisher
                .vacancies(|group| group_replicas.contains_key(&group));
        }
        let known = CommandRef {
            own: self.own,
            directory: &self.directory,
        };
        self.request_sender.advance(&known, moment.clock);
        for (to, message) in self.request_sender.take_messages() {
            out.frames.push((to.0, message.frame()));
        }
        out.answered.append(self.request_sender.take_answered());
        Ok(out)
    }

    fn take(
        &mut self,
        delivery: Delivery,
        group_replicas: &mut BTreeMap<GroupId, Running>,
        proxy_server: &Arc<Mailbox>,
        moment: Moment,
        out: &mut Outbox,
    ) -> Result<(), String> {
        match delivery {
            Delivery::Up(peer) => {
                self.publisher.link_up(NodeId(peer));
                self.request_sender.link_up(NodeId(peer));
            }
            Delivery::Down(peer) => {
                self.publisher.link_down(NodeId(peer));
                self.request_sender.link_down(NodeId(peer));
            }
            Delivery::Called(group) => self.publisher.note_called(group),
            Delivery::Proposal(proposal) => self.request_sender.submit([proposal], moment.clock),
            Delivery::Answered(mut proposal) => {
                if let Some(served) = self.proxy_handler.note_answered(&mut proposal) {
                    let group_replica = group_replicas.get(&served.request_batch.group);
                    let group_replica = group_replica
                        .filter(|group_replica| group_replica.shared.standing().takes_part());
                    let message = match group_replica {
                        Some(group_replica) => {
                            self.done(group_replica, served.request_batch, served.outcomes)
                        }
                        None => elsewhere(served.request_batch),
                    };
                    out.frames.push((served.to.0, message.frame()));
                }
            }
            Delivery::Frame { from, frame } if frame.configuration == Service::Directory.id() => {
                self.publisher.receive(NodeId(from), &frame.payload);
            }
            Delivery::Frame { from, frame } => {
                assert_eq!(frame.configuration, Service::Proxy.id());
                let message = ProxyMessage::decode(&frame.payload);
                let message = message.map_err(|error| format!("node {from} sends {error}"))?;
                match message {
                    ProxyMessage::Read { .. } | ProxyMessage::Write { .. } => {
                        self.serve(from, message, group_replicas, (proxy_server, moment), out)?;
                    }
                    ProxyMessage::Woken { waiters } => out.called.extend(waiters),
                    ProxyMessage::RollCall(roll) => out.roll_calls.push((from, roll)),
                    ProxyMessage::Absent(roll) => {
                        if let Some(group_replica) = group_replicas.get_mut(&roll.group) {
                            out.woken.push(roll.group);
                            group_replica.inputs.push(Input::Absent(NodeId(from), roll));
                        }
                    }
                    message => self
                        .request_sender
                        .receive(NodeId(from), message, moment.clock),
                }
            }
        }
        Ok(())
    }

    fn serve(
        &mut self,
        from: u64,
        message: ProxyMessage,
        group_replicas: &mut BTreeMap<GroupId, Running>,
        (proxy_server, moment): (&Arc<Mailbox>, Moment),
        out: &mut Outbox,
    ) -> Result<(), String> {
        match message {
            ProxyMessage::Write { group, body } => {
                if let Some(group_replica) = group_replicas.get_mut(&group) {
                    let proposal = body;
                    group_replica.inputs.push(Input::Proxied { from, proposal });
                    out.woken.push(group);
                    return Ok(());
                }
                let head = decode_proposal_head(&body).map_err(|error| error.to_string())?;
                let request_batch = RequestBatch {
                    group,
                    reads: false,
                    id: head.sequence,
                };
                out.frames.push((from, elsewhere(request_batch).frame()));
            }
            ProxyMessage::Read { group, id, body } => {
                let request_batch = RequestBatch {
                    group,
                    reads: true,
                    id,
                };
                let group_replica = group_replicas.get_mut(&group);
                let group_replica = group_replica
                    .filter(|group_replica| group_replica.shared.standing().takes_part());
                let Some(group_replica) = group_replica else {
                    out.frames.push((from, elsewhere(request_batch).frame()));
                    return Ok(());
                };
                self.read(
                    from,
                    request_batch,
                    group_replica,
                    &body,
                    (proxy_server, moment),
                    out,
                )?;
            }
            // These are no requests.
            ProxyMessage::Done { .. }
            | ProxyMessage::Elsewhere { .. }
            | ProxyMessage::Refused { .. }
            | ProxyMessage::Woken { .. }
            | ProxyMessage::RollCall(_)
            | ProxyMessage::Absent(_) => {}
        }
        Ok(())
    }

    fn read(
        &mut self,
        from: u64,
        request_batch: RequestBatch,
        group_replica: &mut Running,
        body: &Bytes,
        (proxy_server, moment): (&Arc<Mailbox>, Moment),
        out: &mut Outbox,
    ) -> Result<(), String> {
        let mut proposals = proxy_handler::unpack(body)?;
        let limits = group_replica.shared.tuning().reply_limits;
        if let Some(state) = group_replica.shared.linearizable(|| moment.clock) {
            let now_ms = group_replica.shared.time_ms(&state, moment.clock);
            let clock = AccessClock::new(AccessPolicy::Recency, now_ms, now_ms as u64);
            let (counters, mut outcomes) = (Counters::default(), Vec::new());
            let view = ReadView {
                state: &state,
                now_ms,
                clock: &clock,
                counters: &counters,
                entry_level: None,
            };
            let is_done =
                proxy_handler::read(&view, &proposals, limits, || true, None, &mut outcomes);
            assert!(is_done, "simulated scripts are short");
            drop(state);
            let done = self.done(group_replica, request_batch, outcomes);
            out.frames.push((from, done.frame()));
            return Ok(());
        }
        self.proxy_handler.defer(
            (NodeId(from), request_batch),
            &mut proposals,
            proxy_server,
            limits,
        );
        group_replica.proposals.append(&mut proposals);
        out.woken.push(request_batch.group);
        Ok(())
    }

    fn done(
        &self,
        group_replica: &Running,
        request_batch: RequestBatch,
        outcomes: Vec<u8>,
    ) -> ProxyMessage {
        let standing = group_replica.shared.standing();
        let leader = if standing.leads() {
            Some(self.own)
        } else {
            standing.leader()
        };
        ProxyMessage::Done {
            request_batch,
            leader,
            applied: None,
            body: outcomes.into(),
        }
    }
}

/// Tells a group replica what the directory says about its group.
fn show_record(group_replica: &mut Running, record: &GroupRecord) {
    group_replica.shared.note_published(record.configuration);
    let member = &mut group_replica.member;
    member.learn_shape(record.databases as usize, record.hash_seed);
    let configuration = ConfigurationId(record.configuration as u32);
    member.note_members(configuration, &members_of(record));
}

fn elsewhere(request_batch: RequestBatch) -> ProxyMessage {
    ProxyMessage::Elsewhere {
        request_batch,
        leader: None,
    }
}

/// The request sender's view of the directory; there are no regions here.
struct CommandRef<'a> {
    own: NodeId,
    directory: &'a Directory,
}

impl Groups for CommandRef<'_> {
    fn members(&self, group: GroupId) -> Vec<NodeId> {
        let view = self.directory.view();
        let members = |view: &View| {
            let record = view.group(group)?;
            let nodes = record.members.iter().map(|member| member.node);
            Some(nodes.filter(|node| *node != self.own).collect())
        };
        members(&view).unwrap_or_default()
    }

    /// Gossip is not simulated: members' answers have to be enough.
    fn leader(&self, _: GroupId) -> Option<(NodeId, u64)> {
        None
    }

    fn describe(&self, group: GroupId, _: Option<&[u8]>) -> String {
        format!("Group #{}", group.0)
    }
}

impl World {
    pub(super) fn pulse(&mut self, id: u64, starts: u64) {
        if self.nodes[&id].starts != starts || self.nodes[&id].running.is_none() {
            return;
        }
        let jitter = self.rng.u64(..MS);
        let event = ClusterEvent::Pulse { node: id, starts };
        self.agenda.own_at(self.now + PULSE_NS + jitter, event);
        self.cluster_node_turn(id);
        if self.is_awake(id) {
            self.report(id);
            self.give_up_abandoned_waiters(id);
            self.settle_transactions(id);
        }
        self.drive(id);
    }

    /// Wakes clients that have replies to fetch.
    fn ring(&mut self, id: u64, called: &[(u64, u64)]) {
        let Some(process) = &self.nodes[&id].running else {
            return;
        };
        for &(incarnation, number) in called {
            let waiter = WaiterId {
                node: id as u32,
                incarnation,
                number,
            };
            process.services.wakeups.wake(waiter, WakeReason::Look);
        }
        if !called.is_empty() {
            self.listen_for_wakeups(id);
        }
    }

    /// Passes input to a node's cluster layer.
    pub(super) fn deliver_to_cluster_node(&mut self, id: u64, delivery: Delivery) {
        let process = self.nodes.get_mut(&id).and_then(Node::process_mut);
        if let Some(process) = process {
            process.services.cluster_node.push(delivery);
            let at = self.now + self.rng.u64(..MS / 5);
            self.agenda.own_at(at, ClusterEvent::ClusterNode(id));
        }
    }

    pub(super) fn cluster_node_turn(&mut self, id: u64) {
        if !self.is_awake(id) {
            return;
        }
        let random = self.rng.u64(..);
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        let moment = node.moment(self.now, &self.plan);
        let Some(process) = &mut node.running else {
            return;
        };
        let proxy_server = process.services.mail.proxy_handler.clone();
        let turn = process.services.cluster_node.turn(
            &mut process.group_replicas,
            &proxy_server,
            moment,
            random,
        );
        let mut outbox = match turn {
            Ok(outbox) => outbox,
            Err(text) => return self.fail(format!("node {id}: {text}")),
        };
        for (leader, mut roll) in outbox.roll_calls {
            roll.retain(id as u32, |it| process.services.wakeups.is_absent(it));
            let answer = ProxyMessage::Absent(roll);
            outbox.frames.push((leader, answer.frame()));
        }
        if let Some(content) = outbox.root_history {
            node.root_history = content;
        }
        let starts = node.starts;
        for record in outbox.vacancies {
            let group = record.id;
            let seed = self.rng.u64(..);
            if let Some(node) = self.nodes.get_mut(&id) {
                node.take_recorded_group_replica(&record, (&self.plan, self.now, seed));
                if let Some(group_replica) = node.group_replica_mut(group) {
                    show_record(group_replica, &record);
                }
            }
            self.tell(|| format!("node {id} takes part in {group:?}"));
            self.begin_replica(id, group, starts);
        }
        for (to, frame) in outbox.frames {
            self.case.forger.note(&frame, &mut self.rng);
            self.send_frame(id, to, frame);
        }
        for group in outbox.woken {
            self.wake(id, group, 200);
        }
        self.ring(id, &outbox.called);
        self.take_answers(id, outbox.answered);
    }
}
