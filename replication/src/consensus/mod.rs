//! The replica of a group: consensus over omnipaxos, made safe, without I/O.
//!
//! The crate `omnipaxos` agrees on the log. This module adds what the crate leaves to its user or
//! gets wrong (the reasons are given in the code):
//!
//! * **Durability.** Prepare, Promise and Accepted are sent after the write that they depend on,
//!   everything else at once ([`Replica::ready`], [`Replica::persisted`]). A leader handles no
//!   Accepted for entries that are not on its own disk, since the crate counts the leader itself
//!   from the start.
//! * **Sessions.** The crate needs links without loss, repetition or reordering, and both ends must
//!   be told of a break. Two replicas agree on a session; messages of an earlier one are dropped,
//!   and the beginning of a session is reported to the crate as a reconnection. A lost connection,
//!   a restarted node and a rebuilt instance all look alike.
//! * **Catching up happens outside of consensus.** A replica that is far behind drops its instance
//!   of the crate, which looks like a crash to the others. It fetches decided entries (or a
//!   checkpoint and the entries behind it) in small steps, and then starts a new instance on the
//!   log it has. So no message of consensus carries more than `CATCH_UP_BYTES` and an allowance
//!   for distance, and a replica that lags behind never leads.
//! * **Disks that have forgotten.** Logs are compared before they are merged (`lineage`), and a
//!   member that has forgotten votes makes up for them first (`healing`).
//! * **Leases** (`lease`) and read rounds (`reads`).
//! * **Slow and stalled disks** cost a bounded amount of memory, here and on the leader (`flow`).
//! * **Fewer messages and syncs** for members that a majority does not need (`thrift`).
//! * **Round trips** are timed, so that the caller knows when to overlap entries (`distance`).
//!   Election periods, leases and windows follow those of the links (`round_trips`).
//!   Timeouts wait for what a congested link is still delivering (`congestion`).
//! * **Idle groups** stop their ticks (`quiet`), and share their heartbeats (`heartbeats`).
//! * **Configurations** end with an entry of this module's own (a Seal), never with the crate's
//!   StopSign, which it counts twice. [`Replica::begin_configuration`] then starts a new instance.
//! * **A replica that is no member** gives up its log when the caller says so (`retiring`).
//! * **A member whose build cannot read the log** is left out (`outdated`).
//! * **A lost majority** is declared by an operator, after which one replica goes on alone
//!   (`survivor`).
//!
//! A group of one has no instance of the crate, which needs two members: there, an entry is decided
//! once it is on disk.
//!
//! Invariants: `applied <= decided <= end`; a message of consensus is handled only within its
//! session, from a member of the same configuration; a lease is valid only while the barrier (the
//! end of the log when this leader began) is applied.
//!
//! The meaning of entries, files, sockets and clocks are left to the caller. Time is passed in as
//! nanoseconds of a clock that never stands still, suspend included.

mod catch_up;
mod congestion;
mod distance;
mod engine;
mod entry;
mod flow;
mod healing;
mod heartbeats;
mod injected_bug;
mod leadership;
mod lease;
mod lineage;
mod log;
mod mark;
mod message;
mod meta;
mod options;
mod outbox;
mod outdated;
mod quiet;
mod reads;
mod receive;
mod retiring;
mod round_trips;
mod serving;
mod sessions;
#[cfg(test)]
mod simulation;
mod survivor;
mod thrift;
mod view;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use omnipaxos::ballot_leader_election::Ballot;

pub use bailiwick_ids::Mark;
pub use bailiwick_ids::{Configuration, Member};
pub use flow::QueueLimits;
pub use heartbeats::{Beats, LeaseObserver, SharedHeartbeats};
pub use lineage::Contradiction;
pub use log::{LogSource, LogWrite};
pub use message::{MessageError, Status};
pub use meta::{GroupShape, Meta, MetaError};
pub use options::{Options, Timing};
pub use round_trips::MAX_WINDOW_BYTES;

use crate::link::{Class, SplitPayload};
use crate::{ConfigurationId, Feature, Level, LogIndex, NodeId};
use catch_up::CatchUp;
use distance::Distance;
use engine::Engine;
use entry::LogSlot;
use healing::Healing;
use injected_bug::InjectedBug;
use leadership::Epoch;
use lease::Lease;
use lineage::Votes;
use log::{Log, SharedLog};
use message::Message;
use quiet::Quiet;
use reads::Reads;
use serving::StepsInFlight;
use sessions::PeerSession;
use thrift::Thrift;

/// A member whose decided log is behind by more than this catches up outside of consensus.
const CATCH_UP_BYTES: usize = 4 << 20;
/// Maximum number of proposed entries that are not decided.
const MAX_UNDECIDED: u64 = 4096;
/// Maximum size of proposed entries that are not decided, in bytes.
const MAX_UNDECIDED_BYTES: usize = 256 << 20;
/// Size of the entries kept in memory that every member has confirmed. Only a member that restarts
/// may need them. Small in tests, so that entries are read back.
const CONFIRMED_BYTES: usize = if cfg!(test) { 600 } else { 256 << 10 };
/// [`CATCH_UP_BYTES`], but small in tests, so that catching up is common there.
const FAR_BEHIND_BYTES: usize = if cfg!(test) { 1200 } else { CATCH_UP_BYTES };
/// Ticks between two status reports.
const STATUS_TICKS: u64 = 8;
/// Ticks after which an unanswered request is repeated.
const RETRY_TICKS: u64 = 20;
/// Size of the crate's outgoing buffer, in messages.
const BUFFER_MESSAGES: usize = 64;

/// A message to be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub to: NodeId,
    /// Class in which it is sent.
    pub class: Class,
    /// The configuration it is tagged with.
    pub configuration: ConfigurationId,
    pub payload: SplitPayload,
}

/// The next actions: first send the messages, then do the write.
#[derive(Debug, Default)]
pub struct Ready {
    /// Messages that may be sent at once.
    pub messages: Vec<Outgoing>,
    /// Write to be done; [`Replica::persisted`] returns the messages that depend on it.
    pub write: Option<LogWrite>,
}

/// A group's replica on one node.
pub struct Replica {
    options: Options,
    limits: QueueLimits,
    log: SharedLog,
    engine: Engine,
    peers: BTreeMap<NodeId, PeerSession>,
    /// Levels that nodes have reported, members or not.
    levels: BTreeMap<NodeId, Level>,
    /// Members whose build cannot read the log.
    outdated: BTreeSet<NodeId>,
    /// Its own level.
    level: Level,
    sessions: u64,
    epoch: Option<Epoch>,
    lease: Lease,
    reads_under_lease: bool,
    allows_long_leases: bool,
    /// Until this time nothing is promised and the crate does not tick: the node may have granted a
    /// lease before it was restarted.
    quarantined_until: u64,
    reads: Reads,
    catch_up: Option<CatchUp>,
    /// By the node that fetches them.
    steps_in_flight: BTreeMap<NodeId, StepsInFlight>,
    /// In nanoseconds.
    round_trips: BTreeMap<NodeId, u64>,
    /// Of the congested links, in nanoseconds.
    allowances: BTreeMap<NodeId, u64>,
    /// The last entry that each of some nodes may fetch; zero if it gets no answer.
    fetch_limits: BTreeMap<NodeId, LogIndex>,
    /// Set while this member makes up for votes that it has forgotten.
    healing: Option<Healing>,
    contradiction: Option<Contradiction>,
    /// Promises that wait until there are enough.
    votes: Votes,
    /// Tick since which some of them contradict each other.
    doubted_at: Option<u64>,
    /// Index at which this node has proposed a Seal; it serves no reads any more.
    sealing: Option<u64>,
    /// The crate's present heartbeat round.
    heartbeat_round: u32,
    /// A candidate of the first rounds, and the last round in which it is trusted.
    early_candidate: Option<(Ballot, u32)>,
    /// This node's role in the previous configuration; see `engine`.
    seniority: u32,
    /// The tick at which the present configuration began.
    began_at: u64,
    /// Time at which this node, as no member, was last asked to fetch entries.
    invited_at: Option<u64>,
    /// Leader at the last tick.
    last_leader: Option<NodeId>,
    /// Time since which a leader claims a ballot below the one promised here.
    outdated_since: Option<u64>,
    applied: u64,
    ticks: u64,
    last_tick: u64,
    /// Number of ticks of the crate's instance.
    engine_ticks: u64,
    /// Progress towards the crate's next tick; see [`Replica::is_engine_tick_due`].
    engine_tick_credit: u64,
    /// Time of the crate's last tick.
    engine_ticked_at: u64,
    /// Minimum time between two of the crate's ticks; 0 unless elections are stretched.
    engine_tick_ns: u64,
    status: Status,
    is_writing: bool,
    /// Tick at which the last write was handed out.
    write_began_at: u64,
    is_stalled: bool,
    out: Vec<Outgoing>,
    thrift: Thrift,
    distance: Distance,
    quiet: Quiet,
    /// Messages that wait for a write that has not been handed out yet.
    late: Vec<(NodeId, Message)>,
    /// Messages that wait for the write that is under way.
    in_write: Vec<(NodeId, Message)>,
    /// Prepares that wait for the end of a grant.
    held_prepares: Vec<(NodeId, Message)>,
    received: VecDeque<(NodeId, Bytes)>,
}

impl Replica {
    /// Opens a replica on an existing log. The state machine has applied the entries up to
    /// `applied`, the last of which has the given mark.
    pub fn open(
        options: Options,
        meta: Meta,
        source: Box<dyn LogSource>,
        applied: LogIndex,
        mark: Mark,
        now: u64,
    ) -> Replica {
        assert!(
            applied.0 >= meta.trimmed,
            "applied {applied}, but the log begins behind {}",
            meta.trimmed
        );
        let has_promised = meta.promise.is_some();
        let longest_grant_ns = match injected_bug::is_on(InjectedBug::ForgetsLongGrants) {
            true => 0,
            false => meta.longest_grant_ns,
        };
        let mut replica = Replica {
            options,
            limits: QueueLimits::default(),
            log: SharedLog::new(Log::open(meta, source)),
            engine: Engine::Idle,
            peers: BTreeMap::new(),
            levels: BTreeMap::new(),
            outdated: BTreeSet::new(),
            level: Level::CURRENT,
            sessions: 0,
            epoch: None,
            lease: Lease::default(),
            reads_under_lease: true,
            allows_long_leases: false,
            quarantined_until: 0,
            reads: Reads::default(),
            catch_up: None,
            steps_in_flight: BTreeMap::new(),
            round_trips: BTreeMap::new(),
            allowances: BTreeMap::new(),
            fetch_limits: BTreeMap::new(),
            healing: None,
            contradiction: None,
            votes: Votes::new(),
            doubted_at: None,
            sealing: None,
            heartbeat_round: 0,
            early_candidate: None,
            seniority: 0,
            began_at: 0,
            invited_at: None,
            last_leader: None,
            outdated_since: None,
            applied: applied.0,
            ticks: 0,
            last_tick: now,
            engine_ticks: 0,
            engine_tick_credit: 0,
            engine_ticked_at: now,
            engine_tick_ns: 0,
            status: Status::default(),
            is_writing: false,
            write_began_at: 0,
            is_stalled: false,
            out: Vec::new(),
            thrift: Thrift::default(),
            distance: Distance::default(),
            quiet: Quiet::default(),
            late: Vec::new(),
            in_write: Vec::new(),
            held_prepares: Vec::new(),
            received: VecDeque::new(),
        };
        if has_promised && !injected_bug::is_on(InjectedBug::NoWaitAfterRestart) {
            replica.quarantined_until = now + options.timing.lease_ns.max(longest_grant_ns);
        }
        // The applied state may be ahead of the stored decided index, for one of two reasons: the
        // index is stored lazily, or a checkpoint was received and the node crashed before the log
        // was updated. In the latter case the log may hold entries below the checkpoint that were
        // never decided, so it has to begin behind it. The two cases cannot be told apart.
        {
            let mut log = replica.log.lock();
            let is_trusting = injected_bug::is_on(InjectedBug::TrustsLogBelowCheckpoint);
            if is_trusting && applied.0 > log.decided() && applied.0 <= log.end() {
                log.note_decided(applied.0);
            } else if applied.0 > log.decided() {
                log.install_checkpoint(applied.0, mark);
            }
            log.learn_mark(applied.0, mark);
        }
        replica.start_engine();
        replica
    }

    /// Updates this node's status; the indexes of the log are filled in here. A change of `is_full`
    /// is reported at once: a leader has to know before it proposes.
    pub fn set_status(&mut self, checkpoint: LogIndex, is_full: bool) {
        if std::mem::replace(&mut self.status.checkpoint, checkpoint) != checkpoint {
            self.stir();
        }
        let was_full = std::mem::replace(&mut self.status.is_full, is_full);
        if was_full != is_full {
            self.tell_status();
        }
    }

    /// Appends an entry to the log if this node leads and there is room. Returns its index, which
    /// stays the entry's own as long as this node leads.
    pub fn propose(&mut self, entry: Bytes) -> Option<LogIndex> {
        if !self.is_leader() || !self.has_room() {
            return None;
        }
        self.stir();
        match &mut self.engine {
            Engine::Idle => None,
            Engine::Solo => Some(LogIndex(self.log.lock().append(entry))),
            Engine::Paxos(instance) => {
                instance
                    .append(LogSlot(entry))
                    .expect("no StopSign was ever proposed");
                Some(LogIndex(instance.get_accepted_idx() as u64))
            }
        }
    }

    /// Proposes the entry that ends the configuration, as [`Replica::propose`] does. From here on
    /// this leader serves no reads.
    pub fn propose_seal(&mut self, entry: Bytes) -> Option<LogIndex> {
        if self.sealing.is_some() {
            return None;
        }
        let index = self.propose(entry)?;
        self.sealing = Some(index.0);
        Some(index)
    }

    /// Whether [`Replica::propose`] would take an entry on a leader.
    pub fn has_room(&self) -> bool {
        let log = self.log.lock();
        let (decided, end) = (log.decided(), log.end());
        !self.is_writing
            && self.sealing.is_none()
            && end - decided < MAX_UNDECIDED
            && !log.is_heavy(decided, end, MAX_UNDECIDED_BYTES)
    }

    /// Takes the next message for the layer above.
    pub fn take_received(&mut self) -> Option<(NodeId, Bytes)> {
        self.received.pop_front()
    }

    /// Makes an election period this long, in nanoseconds; `None` restores the usual one. Leases,
    /// reads and reports keep their pace.
    pub fn stretch_elections(&mut self, period_ns: Option<u64>) {
        self.engine_tick_ns = period_ns.unwrap_or(0) / self.options.timing.election_ticks;
    }

    /// Advances time; to be called often, at least once per tick unless the replica is quiet.
    pub fn tick(&mut self, now: u64) {
        let tick_ns = self.options.timing.tick_ns;
        let is_quiet = self.stays_quiet();
        self.make_up_for_quiet(now);
        if is_quiet || now < self.last_tick + tick_ns {
            return;
        }
        // One tick is enough after a stall: messages show what the others did meanwhile.
        self.last_tick = now;
        self.ticks += 1;
        if now >= self.quarantined_until
            && !self.is_stalled
            && now >= self.engine_ticked_at + self.engine_tick_ns
            && !self.awaits_heartbeat(now)
            && self.is_engine_tick_due()
            && let Engine::Paxos(instance) = &mut self.engine
        {
            self.engine_ticked_at = now;
            self.engine_ticks += 1;
            instance.tick();
        }
        self.note_epoch(now);
        self.release_prepares(now);
        self.renew_lease(now);
        self.note_epoch(now);
        let leader = self.leader();
        if leader != self.last_leader {
            self.last_leader = leader;
            self.reads.ask_again();
        }
        self.ask_reads(now);
        self.repeat_round();
        self.tick_sessions();
        self.tick_outdated();
        self.tick_catch_up();
        self.tick_healing();
        if self.doubted_at.is_some() {
            self.choose_log();
        }
        if self.lowest_level().has(Feature::LOG_LINEAGE) {
            self.log.lock().meta.has_marks = true;
        }
        self.urge_leader(now);
        if self.ticks.is_multiple_of(STATUS_TICKS) {
            self.tell_status();
        }
        self.shed_confirmed();
        self.tick_calm(now);
    }

    /// Takes the next decided entries that no earlier call returned, with the index of the first:
    /// at most about `max_bytes`, but at least one.
    pub fn take_decided(&mut self, max_bytes: usize) -> (LogIndex, Vec<Bytes>) {
        let (first, entries) = self.peek_decided(max_bytes);
        self.take_peeked(entries.len());
        (first, entries)
    }

    /// Like [`Replica::take_decided`], but leaves them for the next call.
    pub fn peek_decided(&self, max_bytes: usize) -> (LogIndex, Vec<Bytes>) {
        let (log, first) = (self.log.lock(), LogIndex(self.applied + 1));
        // The state machine first has to load the checkpoint behind which the log begins.
        if self.applied < log.trimmed() {
            return (first, Vec::new());
        }
        (first, log.read_step(self.applied..log.decided(), max_bytes))
    }

    /// The entries at the end of this node's log that are not known to be decided.
    pub fn undecided(&self) -> Vec<Bytes> {
        let log = self.log.lock();
        log.read(log.decided().max(log.trimmed())..log.end())
    }

    /// Takes so many of the entries that [`Replica::peek_decided`] has just returned.
    pub fn take_peeked(&mut self, count: usize) {
        let taken = self.applied + 1..=self.applied + count as u64;
        if self.epoch.is_some_and(|it| taken.contains(&it.barrier)) {
            self.reads.ask_again();
        }
        self.applied += count as u64;
        let resident_bytes = self.limits.resident_bytes + self.rejoin_allowance_bytes();
        self.log.lock().shed(resident_bytes, self.applied);
    }

    /// Takes over an entry that [has replaced](crate::Wal::replace_entry) one that is being applied.
    /// Only a single member may do so, since it shows no other node an entry before applying it.
    pub fn replace_entry(&mut self, index: LogIndex, entry: Bytes) {
        assert!(
            self.is_solo(),
            "entry {index} is replaced among several members"
        );
        self.log.lock().replace(index.0, entry);
    }

    /// Bounds the memory of decided entries that cannot be applied yet. They are read again then.
    pub fn shed_unapplied(&mut self) {
        self.log.lock().shed(self.limits.resident_bytes, u64::MAX);
    }

    /// Drops entries up to `index`, which are covered by checkpoints. The newest of these must
    /// include nothing that is not on disk here.
    pub fn trim(&mut self, index: LogIndex) {
        let upto = {
            let log = self.log.lock();
            index.0.min(log.decided()).min(log.durable())
        };
        if upto <= self.log.lock().trimmed() {
            return;
        }
        match &mut self.engine {
            Engine::Paxos(instance) if instance.get_compacted_idx() < upto as usize => {
                self.log.lock().set_compacting(true);
                let result = instance.snapshot(Some(upto as usize), true);
                self.log.lock().set_compacting(false);
                result.expect("what is decided can be compacted");
            }
            Engine::Paxos(_) => {}
            Engine::Solo | Engine::Idle => self.log.lock().set_compacted(upto),
        }
        self.log.lock().trim(upto);
    }

    /// Asserts the invariants of this type.
    pub fn check_invariants(&self) {
        let log = self.log.lock();
        log.check_invariants();
        assert!(
            self.applied <= log.decided(),
            "applied {} > decided {}",
            self.applied,
            log.decided()
        );
        if let (Some(epoch), Engine::Paxos(_)) = (&self.epoch, &self.engine) {
            assert!(
                log.meta.promise == Some(epoch.ballot),
                "leads in {:?}, promised {:?}",
                epoch.ballot,
                log.meta.promise
            );
        }
    }
}

impl Replica {
    /// Drops entries from memory that all members have.
    fn shed_confirmed(&mut self) {
        let confirmed = |node| self.peers.get(&node).map_or(0, |peer| peer.confirmed);
        let others = self.others().into_iter().map(confirmed);
        let upto = others.fold(self.applied, u64::min);
        self.log.lock().shed(CONFIRMED_BYTES, upto);
    }

    fn tell_status(&mut self) {
        // Members of a later configuration would answer by having it fetch their log.
        if self.is_vacant() {
            return;
        }
        {
            let log = self.log.lock();
            self.status.decided = LogIndex(log.decided());
            self.status.durable = LogIndex(log.durable());
        }
        self.status.applied = LogIndex(self.applied);
        self.status.is_idle = self.is_idle() || self.is_stalled;
        let status = Message::Status(self.status);
        for node in self.others() {
            self.push(node, Class::Urgent, &status);
        }
    }
}
