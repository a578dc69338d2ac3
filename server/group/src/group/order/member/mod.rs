//! A member of a replicated group, without I/O: joins consensus, the state machine and the clients'
//! proposals.
//!
//! **Life of a write.** Submitted requests of this node's clients become a *proposal batch*, one
//! proposal of the log (`proposal_batches`, `forwarding`). The leader puts its own proposal batches
//! and those that others forwarded into one entry (`leading`, `in_flight`). All members apply the entry when it
//! is decided (`applying`); then the node of the clients answers them, from the requests that it
//! still holds. A proposal batch is sent again when the leader changes, and applied once.
//!
//! **Reads** that their connection could not answer (no lease here) wait for an index (`reads`),
//! without an entry in the log.
//!
//! Other modules handle the time by which keys expire (`timekeeping`), the choice of the leader
//! (`succession`, `probation`, `heavy_writes`), checkpoints for members that lag behind (`shipping`,
//! `catching_up`), the founding of the group (`bootstrap`), changes of members and leader
//! (`changes`), full disks (`room`), the limit of memory (`memory`), values on disk
//! (`cold_values`), idleness (`quiet`), blocked clients (`contacts`, `roll_call`,
//! `waiter_notices`), and clients' requests when there is no answer (`giving_up`), no link to the
//! leader (`cut_off`), or when this node is no longer a member (`leaving`), after which
//! its data goes (`retiring`).
//!
//! The thread around it (`runtime`), or the simulator, first passes in the input
//! ([`submit`](Member::submit), [`receive`](Member::receive), links) and calls
//! [`advance`](Member::advance). Then it calls [`ready`](Member::ready) and sends its messages,
//! calls [`apply`](Member::apply) and delivers the answers, performs the write from `ready` and
//! calls [`persisted`](Member::persisted). Before all that, the thread sends what
//! [`announce`](Member::announce) returns; the simulator has no large writes, and does not.
//!
//! Invariants: the replica's applied index equals the state's whenever no method runs; the standing
//! is published before messages that depend on it are sent; an entry's time is never before that of
//! the previous one.

mod applying;
mod bootstrap;
mod catching_up;
mod change;
mod changes;
mod cold_values;
mod contacts;
mod copies;
mod cut_off;
mod describe;
mod expiring_reads;
mod forwarding;
mod giving_up;
mod guard;
mod healing;
mod heavy_writes;
mod in_flight;
mod leading;
mod leaving;
mod links;
mod liveness;
mod memory;
mod message;
mod parked;
mod probation;
mod proposal_batches;
mod proxied;
mod quiet;
mod reads;
mod reports;
mod residency;
mod retiring;
mod roll_call;
mod room;
mod round_trips;
mod shipping;
mod skipping;
mod succession;
mod survivor;
mod timekeeping;
mod waiter_notices;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;

use bailiwick_keyspace::Garbage;
use bailiwick_replication::consensus::{LogWrite, Member as MemberId, Outgoing, Replica};
use bailiwick_replication::link::Class;
use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_replication::{ConfigurationId, GroupId, Level, LogIndex, NodeId};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::{Executor, Origin};
use bytes::Bytes;

pub use change::Change;
pub use describe::{Description, MemberDescription};
pub use guard::ChangeGuard;
pub use quiet::Rest;
pub use shipping::DownloadProgress;
pub use survivor::Survey;

use super::replica::parked::Reads;
use crate::group::checkpoint::store::CheckpointStore;
use crate::group::order::replica::round_order::RoundOrder;
use crate::group::shared::Shared;
use crate::proposal::{Item, Proposal};
use crate::trace::TraceNotice;
use bootstrap::Bootstrap;
use catching_up::adopt;
use changes::{ActiveChange, ChangeOrder};
use contacts::Contacts;
use copies::Copies;
use forwarding::Forwarded;
use heavy_writes::HeavyWrites;
use leading::Leading;
use memory::MemoryReports;
use message::Message;
use probation::Probations;
use proposal_batches::ProposalBatches;
use proxied::Proxied;
use reports::Reports;
use retiring::Retiring;
use room::DiskRoom;
use shipping::{Arrival, Shipping};
use succession::ElectionClock;
use timekeeping::Timekeeping;

/// Maximum size of one client's requests that go into the log together: a value of the largest
/// size, and some spare room. Together with the rest of an entry, this is less than one write of
/// the log may hold.
const MAX_PROPOSAL_BYTES: usize = 600 << 20;

/// The options of a member.
pub struct MemberOptions {
    pub group: GroupId,
    /// This node's identity in proposals; differs in each incarnation.
    pub origin: Origin,
    /// Seed of the leader's random numbers.
    pub seed: u64,
    /// The nodes that form the group at first; empty if this node is to join later.
    pub founders: Vec<NodeId>,
    /// All other nodes of the cluster: a group is founded only when none of them knows of it.
    pub others: Vec<NodeId>,
    /// The members of a new group that was founded by another group; empty if they have to find
    /// each other.
    pub first_members: Vec<MemberId>,
    /// Number of databases of a new group; 0 if this node does not know it, so that it cannot begin
    /// the group's log.
    pub databases: usize,
    /// The seed of a new group's tables.
    pub hash_seed: u64,
    /// Maximum time that a command waits for a leader, in nanoseconds.
    pub request_timeout_ns: u64,
    /// Maximum time that an answer of the leader takes unless something was lost, in nanoseconds:
    /// four election periods of a group whose members are near each other.
    pub resend_after_ns: u64,
}

/// Another node, while its link is up.
struct Peer {
    disk: u64,
    /// Its progress, if it is to join: entries, and bytes of a checkpoint.
    progress: Option<(LogIndex, u64)>,
    /// Earliest time at which it is told again that its configuration has ended.
    corrects_at: u64,
    /// Known for members and for a node that is to join; otherwise 0.
    round_trip_ns: u64,
}

/// The next I/O: send, then write.
pub struct Work {
    /// Messages to be sent at once.
    pub messages: Vec<Outgoing>,
    /// Data to be written durably, followed by [`Member::persisted`].
    pub write: Option<LogWrite>,
}

/// A member of a group.
pub struct Member {
    replica: Replica,
    shared: Arc<Shared>,
    options: MemberOptions,
    /// Submitted proposals, each with the deadline for being taken by a leader.
    waiting: VecDeque<(u64, Box<Proposal>)>,
    proposal_batches: ProposalBatches,
    reads: Reads,
    leading: Leading,
    /// Proposals of other nodes, for the next entry.
    forwarded: Vec<Forwarded>,
    /// Time at which the next entry or proposal batch may leave, if only that holds it back.
    gap_ends_at: Option<u64>,
    answered: Vec<Box<Proposal>>,
    /// Proposals for the remaining members, as this node is no longer one.
    passed_on: Vec<Box<Proposal>>,
    proxied: Proxied,
    garbage: Vec<Garbage>,
    /// Traced proposals that were put into proposal batches in this turn.
    traced: Vec<TraceNotice>,
    executor: Executor,
    /// Set while the next entry to apply is that of a round whose order shows.
    pub(crate) round_order: Option<Arc<RoundOrder>>,
    skipping: skipping::Skipping,
    shipping: Shipping,
    bootstrap: Bootstrap,
    peers: BTreeMap<NodeId, Peer>,
    contacts: Contacts,
    expiring_reads: expiring_reads::ExpiringReads,
    roll_calls: roll_call::RollCalls,
    /// The last time at which the process has continued after a pause.
    resumed_at: u64,
    reminders: waiter_notices::Reminders,
    reports: Reports,
    time: Timekeeping,
    memory: MemoryReports,
    copies: Copies,
    /// The leader to which there is no link, and since when.
    lost: Option<(NodeId, u64)>,
    /// True if clients are served through another member.
    is_cut_off: bool,
    /// Time at which this member, while cut off, last fetched the log for its blocked clients.
    fetched_for_clients_at: Option<u64>,
    /// Time at which this node, as leader, next checks whether another one should lead.
    gives_way_at: u64,
    probations: Probations,
    election_clock: ElectionClock,
    heavy_writes: HeavyWrites,
    orders: Vec<ChangeOrder>,
    last_request: u64,
    change: Option<ActiveChange>,
    /// Time at which the operator was last told that this member's disk lacks data.
    healing_told_at: Option<u64>,
    /// True if this member has noticed that the group goes on without it.
    is_shut_out: bool,
    /// Time since which this node, as leader with a pending change, has not seen a majority.
    unled_since: Option<u64>,
    /// True if this node's disk is full.
    is_full: bool,
    disk_room: DiskRoom,
    tier_waits: cold_values::TierWaits,
    progress_told_at: u64,
    retiring: Retiring,
}

impl Member {
    /// Creates a member whose state has the same applied index as the replica.
    pub fn new(
        mut replica: Replica,
        shared: Arc<Shared>,
        checkpoint_store: Box<dyn CheckpointStore>,
        options: MemberOptions,
    ) -> Self {
        adopt(&mut replica, &shared.state.read());
        let executor = Executor::skipping(&shared.tuning.load().skipped_entries);
        let mut member = Self {
            replica,
            shipping: Shipping::new(checkpoint_store, shared.clone()),
            shared,
            waiting: VecDeque::new(),
            proposal_batches: ProposalBatches::new(options.origin, options.resend_after_ns),
            reads: Reads::new(options.origin.incarnation << 20),
            leading: Leading::new(options.seed),
            forwarded: Vec::new(),
            gap_ends_at: None,
            answered: Vec::new(),
            passed_on: Vec::new(),
            proxied: Proxied::default(),
            garbage: Vec::new(),
            traced: Vec::new(),
            executor,
            round_order: None,
            skipping: skipping::Skipping::default(),
            bootstrap: Bootstrap::new(options.founders.clone(), options.others.clone()),
            peers: BTreeMap::new(),
            contacts: Contacts::default(),
            expiring_reads: expiring_reads::ExpiringReads::default(),
            roll_calls: roll_call::RollCalls::default(),
            resumed_at: 0,
            reminders: waiter_notices::Reminders::default(),
            reports: Reports::default(),
            time: Timekeeping::default(),
            memory: MemoryReports::default(),
            copies: Copies::default(),
            lost: None,
            is_cut_off: false,
            fetched_for_clients_at: None,
            gives_way_at: 0,
            probations: Probations::default(),
            election_clock: ElectionClock::default(),
            heavy_writes: HeavyWrites::default(),
            orders: Vec::new(),
            // Answers to orders of an earlier incarnation must not be taken for answers to this
            // one's.
            last_request: options.origin.incarnation << 20,
            change: None,
            healing_told_at: None,
            is_shut_out: false,
            unled_since: None,
            is_full: false,
            disk_room: DiskRoom::default(),
            tier_waits: cold_values::TierWaits::default(),
            progress_told_at: 0,
            retiring: Retiring::default(),
            options,
        };
        member.begin();
        member.note_retired();
        member.election_clock.configuration = member.replica.configuration_id();
        member
    }

    /// Skips the sequences that this incarnation has used while the node ran alone.
    pub(crate) fn continue_after(&mut self, sequence: u64) {
        self.proposal_batches.last = sequence;
    }

    /// Returns a proposal for which no client waits, without executing it.
    fn leave_undone(&mut self, mut proposal: Box<Proposal>) {
        proposal.outcome.answered = proposal.request.items.len();
        self.answered.push(proposal);
    }

    /// Takes proposals of this node's clients; [`Member::take_answered`] returns them.
    pub fn submit(&mut self, proposals: &mut Vec<Box<Proposal>>, now: u64) {
        let deadline = now + self.options.request_timeout_ns;
        let leads = self.replica.is_leader();
        for proposal in proposals.drain(..) {
            if !leads && is_background(&proposal) {
                self.leave_undone(proposal);
            } else if proposal.request.bytes() > MAX_PROPOSAL_BYTES {
                let error = CommandError::text("ERR the request is too large for the log");
                self.fail_all(vec![proposal], &error);
            } else {
                self.waiting.push_back((deadline, proposal));
            }
        }
    }

    /// Reports that a link to another node, with this data directory and level, is up.
    pub fn link_up(&mut self, node: NodeId, disk: u64, level: Level) {
        let peer = Peer {
            disk,
            progress: None,
            corrects_at: 0,
            round_trip_ns: 0,
        };
        self.peers.insert(node, peer);
        self.proposal_batches.forget_sent_to(node);
        self.reports.told = None;
        self.replica.link_up(node, level);
        if level.is_outdated()
            && self.replica.configuration().member(node).is_some()
            && level < self.shared.state().level
        {
            tracing::warn!(
                group = self.shared.name(),
                node = node.0,
                "a member runs an older version, which cannot read the group's log; it does not \
                 participate until it is upgraded"
            );
        }
        self.introduce(node);
    }

    /// Reports that a link is down.
    pub fn link_down(&mut self, node: NodeId) {
        self.peers.remove(&node);
        self.replica.link_down(node);
        self.bootstrap.forget(node);
        self.proxied.forget(node);
        self.reports.note_silence(node);
        self.note_silence(node);
    }

    /// Handles a message of another node. An error means that it is malformed: the link is to be
    /// cut.
    pub fn receive(
        &mut self,
        from: NodeId,
        configuration: ConfigurationId,
        payload: &Bytes,
        now: u64,
    ) -> Result<(), String> {
        self.limit_fetches(from);
        self.replica
            .receive(from, configuration, payload, now)
            .map_err(|error| error.to_string())?;
        self.correct(from, configuration, now);
        while let Some((from, payload)) = self.replica.take_received() {
            let message = Message::decode(&payload).map_err(|error| error.to_string())?;
            self.handle((from, configuration), message, now)?;
        }
        Ok(())
    }

    /// Does the work that is due at this time: proposes, forwards, asks, gives up.
    pub fn advance(&mut self, readings: ClockReadings) {
        let now = readings.boot_ns;
        let tuning = self.shared.tuning.load();
        self.replica.set_reads_under_lease(tuning.lease_reads);
        self.replica.set_thrifty(tuning.thrifty_replication);
        drop(tuning);
        self.gap_ends_at = None;
        self.watch_healing(now);
        self.pace_elections(now);
        self.note_work(now);
        self.tick(now);
        self.note_leadership(now);
        self.review_probations(now);
        self.leave_if_shut_out();
        self.keep_time(readings);
        self.exchange_memory(now);
        self.pass_on();
        self.ask_members(now);
        self.avoid_lost_link(now);
        self.give_up(now);
        self.advance_download(now);
        if self.is_loading() {
            self.advance_copies(now);
            return self.tell_progress(now);
        }
        self.advance_change(now);
        self.confirm_skipping(now);
        if self.replica.is_leader() {
            self.lead(now);
        } else {
            self.forward(now);
        }
        self.send_reminders(now);
        self.advance_orders(now);
        self.give_way(now);
        self.advance_copies(now);
        self.start_reads(now);
        self.tell_progress(now);
        self.say_whom_it_waits_for(now);
    }

    /// Returns what is to be sent and written now. Publishes the standing.
    pub fn ready(&mut self, now: u64) -> Work {
        let checkpoint = self.shipping.newest().unwrap_or(LogIndex::ZERO);
        self.replica.set_status(checkpoint, self.is_full);
        for (to, class, message) in self.shipping.take_messages() {
            self.send(to, class, &message);
        }
        let ready = self.replica.ready(now);
        self.roll_calls.end_turn(self.replica.is_quiet(), now);
        self.publish();
        Work {
            messages: ready.messages,
            write: ready.write,
        }
    }

    /// Reports that the write from [`Member::ready`] is on disk; returns the messages that waited
    /// for it.
    pub fn persisted(&mut self, now: u64) -> Vec<Outgoing> {
        let messages = self.replica.persisted(now);
        self.publish();
        messages
    }

    /// Takes the answered proposals, to be delivered.
    pub fn take_answered(&mut self) -> &mut Vec<Box<Proposal>> {
        &mut self.answered
    }

    /// Takes data that was cleared or removed, to be dropped where it blocks no request.
    pub fn take_garbage(&mut self) -> Vec<Garbage> {
        mem::take(&mut self.garbage)
    }

    /// Takes the origins and sequences that traced proposals have been given.
    pub fn take_traced(&mut self) -> Vec<TraceNotice> {
        mem::take(&mut self.traced)
    }

    /// Trims the log: entries up to `index` are in checkpoints on disk.
    pub fn trim(&mut self, index: LogIndex) {
        self.replica.trim(index);
    }

    /// Time until which it is better to wait for more proposals than to act on the present ones,
    /// and how many more would be enough.
    pub fn lingers(&self) -> Option<(u64, usize)> {
        let waiting = self.waiting.len() + self.forwarded.len();
        if let Some(until) = self
            .gap_ends_at
            .filter(|_| waiting > 0 || self.has_expiring_reads())
        {
            // Reads do not wait for the gap.
            return Some((until, 1));
        }
        let (until, enough) = self.leading.lingers(waiting)?;
        Some((until, enough - waiting))
    }

    /// Hands leadership to the fittest member, if this node leads; false if it does not (any more).
    pub fn hand_over(&mut self, now: u64) -> bool {
        if !self.replica.is_leader() {
            return false;
        }
        let Some(successor) = self.best_successor(now) else {
            return false;
        };
        self.replica.transfer(successor, now);
        true
    }

    /// Has entries sent to all members at once for a while, as a client waits for their copies.
    pub fn hurry_copies(&mut self) {
        self.replica.hurry_copies();
    }

    /// Sets the shape of a new group of which this node knew only that it is a member.
    pub fn learn_shape(&mut self, databases: usize, hash_seed: u64) {
        if self.options.databases == 0 {
            self.options.databases = databases;
            self.options.hash_seed = hash_seed;
        }
    }

    /// Asserts the invariants of this type. For tests and simulation.
    pub fn check_invariants(&self) {
        self.replica.check_invariants();
        self.leading.in_flight.check_invariants();
        let state = self.shared.state.read();
        assert_eq!(self.replica.applied(), state.applied);
        state.origins.check_invariants();
    }

    /// The replica, for observers.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }
}

impl Member {
    fn send(&mut self, to: NodeId, class: Class, message: &Message) {
        self.replica.send(to, class, message.encode());
    }

    fn publish(&self) {
        let replica = &self.replica;
        let standing = &self.shared.standing;
        standing.publish(replica.decided(), replica.lease_until());
        self.shared.copies.note(replica.durable_copies());
        let configuration = || replica.configuration();
        (self.shared.copies).note_members(replica.configuration_id(), configuration);
        standing.set_configuration(replica.configuration_id());
        standing.set_healing(replica.is_healing());
        standing.set_leader(replica.leader(), replica.leadership(), replica.is_member());
    }

    /// Handles a message that a node sent in a configuration.
    fn handle(
        &mut self,
        (from, sent_in): (NodeId, ConfigurationId),
        message: Message,
        now: u64,
    ) -> Result<(), String> {
        match message {
            Message::Introduction {
                configuration,
                members,
            } => {
                self.note_members(configuration, &members);
                self.note_introduction(from, configuration, members);
            }
            Message::MembersWanted => self.name_members(from),
            Message::Members(of, shape) => self.note_answer(from, of, shape, now),
            Message::Forward { proposal } => self.take_forwarded(from, sent_in, proposal)?,
            Message::Refused { sequence, reason } => self.note_refused(sequence, reason),
            Message::Progress { decided, received } => {
                if let Some(peer) = self.peers.get_mut(&from) {
                    peer.progress = Some((decided, received));
                }
            }
            // A node that is no member may have a build that cannot read the checkpoint.
            Message::PieceWanted { .. }
                if self.replica.level_of(from) < self.shared.state().level
                    || self.may_copy_to(from) != Ok(true) => {}
            Message::PieceWanted { index, offset } => {
                self.shipping.send_checkpoint_piece(from, index, offset)
            }
            Message::Piece {
                index,
                offset,
                total_bytes,
                bytes,
            } => {
                let place = (index, offset, total_bytes);
                self.shipping.piece(from, place, &bytes, now);
            }
            Message::PieceGone { index } => {
                if let Some(Arrival::Failed) = self.shipping.gone(from, index) {
                    self.replica.checkpoint_failed();
                }
            }
            Message::Ask {
                request,
                change,
                guard,
            } => self.handle_ask(Some(from), request, (change, guard), now),
            Message::Answered { request, error } => self.finish_order(request, &error),
            Message::Report(report) => self.note_report(from, report, now),
            Message::Pressure(pressure) => self.note_pressure(from, pressure, now),
            Message::Reads(notes) => self.note_reads(&notes, now)?,
            Message::Chosen => self.reports.is_chosen = true,
            Message::Busy { length_ns } => self.note_busy(from, length_ns, now),
        }
        Ok(())
    }
}

/// Whether a proposal contains only the leader's background work.
fn is_background(proposal: &Proposal) -> bool {
    let is_expiry = |item: &Item| matches!(item, Item::Expire(_));
    !proposal.request.items.is_empty() && proposal.request.items.iter().all(is_expiry)
}
