//! A group replica: a member of a group with its thread.
//!
//! In a turn, the thread does the same as the real one (`group::runtime` of the server), in the
//! same order, but in separate steps: between two of them the thread may be paused, while
//! connections read the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_group::group::proxy_message::Roll;
use bailiwick_group::group::{
    GroupHooks, Member, MemberOptions, NodeTier, Shared, Standing, Tuning, Work,
};
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::consensus::{
    Configuration, LogWrite, Member as MemberId, Meta, Options, Outgoing, Replica, Timing,
};
use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_replication::{ConfigurationId, Level, LogIndex, NodeId};
use bailiwick_state_machine::state::State;
use bailiwick_state_machine::state::tier::{MemoryFiles, Tier};
use bytes::Bytes;

use super::disk::{Disk, SimCheckpointStore};
use super::injected_bug::InjectedBug;
use super::plan::Plan;
use super::queues::Queues;
use super::{MS, SECOND};

/// Time between two ticks.
pub(super) const TICK_NS: u64 = 10 * MS;
/// Time that a command waits for a leader.
pub(super) const REQUEST_TIMEOUT_NS: u64 = 2 * SECOND;

/// Time after which a write that found no room is repeated.
const RETRY_NS: u64 = 100 * MS;
/// Time after which a write is stalled, and another thread takes the turns.
const PATIENCE_NS: u64 = 200 * MS;
/// Small enough for the larger sets and sorted sets of a run to be paged.
const PAGE_BYTES: usize = 256;

/// Input of a replica's thread.
pub(super) enum Input {
    Up {
        peer: u64,
        disk: u64,
        /// Number of the peer's start.
        incarnation: u64,
        level: Level,
        session: u64,
    },
    Down {
        peer: u64,
        session: u64,
    },
    Frame {
        from: u64,
        configuration: ConfigurationId,
        payload: Bytes,
    },
    /// A request for the group from another node's clients.
    Proxied {
        from: u64,
        proposal: Bytes,
    },
    /// An answer to a roll call.
    Absent(NodeId, Roll),
    /// Entries up to this one are no longer needed.
    Covered(LogIndex),
}

/// The position of the thread in its turn.
pub(super) enum Phase {
    /// It waits for input.
    Idle,
    /// It has decided on its actions, which are not visible yet.
    Decided(Work),
    /// It has sent its messages.
    Sent(Option<LogWrite>),
    /// It waits for the disk.
    Writing(LogWrite),
    /// It has written, and the messages that waited for the disk are to be sent.
    Written(Vec<Outgoing>),
}

/// A group replica of a node that runs, with its thread.
pub(super) struct Running {
    pub(super) member: Member,
    pub(super) shared: Arc<Shared>,
    pub(super) sessions: BTreeMap<u64, u64>,
    pub(super) inputs: Vec<Input>,
    pub(super) proposals: Vec<Box<Proposal>>,
    pub(super) phase: Phase,
    /// A write that found no room, and the time of the next attempt.
    pub(super) stuck: Option<(LogWrite, u64)>,
    /// The time since which the disk keeps the present write waiting.
    waits_since: Option<u64>,
    /// That write, once it counts as stalled.
    pub(super) stalled: Option<LogWrite>,
    pub(super) queues: Queues,
    tier: Arc<NodeTier>,
    /// Time at which the reads of cold values end.
    reads_end_at: Option<u64>,
    /// Time at which the thread continues.
    pub(super) wakes_at: u64,
    /// A checkpoint that is being written.
    pub(super) checkpoint: Option<(LogIndex, Bytes)>,
    /// Index up to which the states after entries have been compared.
    pub(super) compared: u64,
    /// Index up to which the entries themselves have been compared.
    pub(super) compared_entries: u64,
}

/// A moment from the point of view of one node.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    /// The clock that never jumps, in nanoseconds.
    pub(super) clock: u64,
    /// Time on the wall clock.
    pub(super) wall_ms: i64,
    /// True if nothing can be written.
    pub(super) is_full: bool,
    /// True if no write ends.
    pub(super) is_stalled: bool,
    /// Maximum duration of a write, in nanoseconds.
    pub(super) write_ns: u64,
}

/// Result of a step of a turn.
#[derive(Default)]
pub(super) struct Stepped {
    /// Messages to be sent now.
    pub(super) messages: Vec<Outgoing>,
    /// True if entries may have been applied.
    pub(super) has_applied: bool,
    /// True if the present write was found stalled.
    pub(super) has_stalled: bool,
    /// Nodes whose links are to be cut, because messages of theirs were dropped.
    pub(super) overrun: Vec<u64>,
    /// Time that the thread waits; `None` if the next step follows at once.
    pub(super) sleep_ns: Option<u64>,
}

impl Running {
    /// Opens a member on the content of the disk, as a real node does.
    pub(super) fn open(
        (me, level): (MemberId, Level),
        disk: &Disk,
        options: MemberOptions,
        hooks: GroupHooks,
        clock: u64,
        plan: &Plan,
    ) -> Self {
        let found = disk.files().meta.clone();
        let meta = match found {
            Some(bytes) => Meta::decode(&bytes).expect("the record is read as it was written"),
            None => Meta::new(Configuration::default()),
        };
        let mut state = disk.newest_state();
        if plan.injected == Some(InjectedBug::StartWithoutCheckpoint) {
            state = State::empty();
            state.applied = meta.trimmed();
        }
        assert!(
            state.applied >= meta.trimmed(),
            "{me:?}: its log begins behind {}, its checkpoint is of {}",
            meta.trimmed(),
            state.applied
        );
        let replica_options = Options {
            member: me,
            incarnation: options.origin.incarnation,
            priority: 0,
            timing: timing(),
            healing_timeout_ns: u64::MAX,
        };
        let (applied, mark) = (state.applied, state.last_entry);
        let source = Box::new(disk.clone());
        let mut replica = Replica::open(replica_options, meta, source, applied, mark, clock);
        replica.limit_level(level);
        // Some replicas have nearly all values on disk, and must not differ from the others.
        if (options.origin.incarnation + u64::from(options.origin.node)).is_multiple_of(4) {
            let tier = Tier::open(Arc::<MemoryFiles>::default(), true, Arc::default());
            state.tier = tier.ok().inspect(|it| it.limit_pages(PAGE_BYTES));
        }
        let tuning = Tuning {
            spill_above_bytes: 1,
            fsync: plan.fsync,
            ..Tuning::default()
        };
        let tier = Arc::new(NodeTier::without_threads());
        let hooks = GroupHooks {
            tier: tier.clone(),
            ..hooks
        };
        let shared = Arc::new(Shared::new(state, tuning, Standing::default(), hooks));
        let checkpoint_store = SimCheckpointStore::new(disk.clone(), shared.clone(), plan.injected);
        let mut member = Member::new(replica, shared.clone(), Box::new(checkpoint_store), options);
        Self {
            queues: Queues::limit(&mut member, plan),
            member,
            shared,
            sessions: BTreeMap::new(),
            inputs: Vec::new(),
            proposals: Vec::new(),
            phase: Phase::Idle,
            stuck: None,
            waits_since: None,
            stalled: None,
            tier,
            reads_end_at: None,
            wakes_at: 0,
            checkpoint: None,
            compared: applied.0,
            compared_entries: applied.0,
        }
    }

    /// Does one step of a turn. `write` writes to the disk.
    pub(super) fn step(
        &mut self,
        moment: Moment,
        rng: &mut fastrand::Rng,
        write: impl FnOnce(&LogWrite),
    ) -> Result<Stepped, String> {
        let mut stepped = Stepped::default();
        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Idle => {
                stepped.overrun = self.queues.note_taken();
                self.tend_reads(moment, rng);
                self.decide(moment)?;
            }
            Phase::Decided(work) => {
                self.phase = Phase::Sent(work.write);
                stepped.messages = work.messages;
            }
            Phase::Sent(write) => {
                self.apply(moment)?;
                stepped.has_applied = true;
                let sleep_ns = self.begin_write(write, moment, rng);
                let is_reading = matches!(self.phase, Phase::Idle) && self.tier.has_waiting_reads();
                stepped.sleep_ns = Some(if is_reading {
                    sleep_ns.min(MS)
                } else {
                    sleep_ns
                });
            }
            Phase::Writing(log_write) if moment.is_stalled => {
                let since = *self.waits_since.get_or_insert(moment.clock);
                stepped.has_stalled = moment.clock >= since + PATIENCE_NS;
                stepped.sleep_ns = Some(TICK_NS);
                if stepped.has_stalled {
                    self.member.set_stalled(true);
                    self.stalled = Some(log_write);
                } else {
                    self.phase = Phase::Writing(log_write);
                }
            }
            Phase::Writing(log_write) => {
                self.waits_since = None;
                write(&log_write);
                self.phase = Phase::Written(self.member.persisted(moment.clock));
            }
            Phase::Written(messages) => {
                stepped.messages = messages;
                self.apply(moment)?;
                stepped.has_applied = true;
                stepped.sleep_ns = Some(0);
            }
        }
        Ok(stepped)
    }

    /// Most reads of cold values end by the next turn, and some outlast an election.
    fn tend_reads(&mut self, moment: Moment, rng: &mut fastrand::Rng) {
        if !self.tier.has_waiting_reads() || moment.is_stalled {
            return;
        }
        let mut length_ns = || match rng.u32(..200) {
            0 => rng.u64(..SECOND / 2),
            1..40 => rng.u64(..2 * TICK_NS),
            _ => 0,
        };
        let clock = moment.clock;
        if clock >= *self.reads_end_at.get_or_insert_with(|| clock + length_ns()) {
            self.reads_end_at = None;
            self.tier.read_here();
        }
    }

    /// First half of a turn: takes the input and decides on the actions.
    fn decide(&mut self, moment: Moment) -> Result<(), String> {
        for input in std::mem::take(&mut self.inputs) {
            self.take(input, moment.clock)?;
        }
        let member = &mut self.member;
        if !self.proposals.is_empty() {
            member.submit(&mut self.proposals, moment.clock);
        }
        if self.stuck.is_none() && self.stalled.is_none() {
            member.set_full(moment.is_full);
        }
        member.advance(ClockReadings {
            boot_ns: moment.clock,
            wall_ms: moment.wall_ms,
        });
        self.phase = Phase::Decided(member.ready(moment.clock));
        Ok(())
    }

    fn apply(&mut self, moment: Moment) -> Result<(), String> {
        let applied = self.member.apply(moment.clock);
        applied.map_err(|error| format!("it stops: {error}"))
    }

    /// Begins a write, or waits for input; returns the time that it takes.
    fn begin_write(
        &mut self,
        write: Option<LogWrite>,
        moment: Moment,
        rng: &mut fastrand::Rng,
    ) -> u64 {
        if let Some(write) = self.stalled.take_if(|_| !moment.is_stalled) {
            self.member.set_stalled(false);
            self.phase = Phase::Writing(write);
            return 0;
        }
        let clock = moment.clock;
        let stuck = self.stuck.take_if(|(_, retry_at)| clock >= *retry_at);
        let Some(write) = write.or(stuck.map(|(write, _)| write)) else {
            let waits = self.inputs.is_empty() && self.proposals.is_empty();
            let lingers = self
                .member
                .lingers()
                .map(|(until, _)| until.saturating_sub(clock).max(1));
            return if waits {
                let rest = self.member.rest(clock).map(|rest| rest.until - clock);
                lingers.or(rest).unwrap_or(TICK_NS)
            } else {
                MS / 20
            };
        };
        if moment.is_full {
            self.member.set_full(true);
            self.stuck = Some((write, clock + RETRY_NS));
            return TICK_NS;
        }
        if !write.entries.is_empty() {
            self.member.set_full(false);
        }
        self.phase = Phase::Writing(write);
        let slowness = if rng.u32(..40) == 0 { 30 } else { 1 };
        rng.u64(..moment.write_ns) * slowness
    }

    fn take(&mut self, input: Input, clock: u64) -> Result<(), String> {
        match input {
            Input::Up {
                peer,
                disk,
                incarnation,
                level,
                session,
            } => {
                self.sessions.insert(peer, session);
                self.member.link_up(NodeId(peer), disk, level);
                self.member.note_incarnation(NodeId(peer), incarnation);
            }
            Input::Down { peer, session } => {
                if self.sessions.get(&peer) == Some(&session) {
                    self.sessions.remove(&peer);
                    self.member.link_down(NodeId(peer));
                }
            }
            Input::Frame {
                from,
                configuration,
                payload,
            } => self
                .member
                .receive(NodeId(from), configuration, &payload, clock)
                .map_err(|error| format!("a message of node {from} makes no sense: {error}"))?,
            Input::Proxied { from, proposal } => self
                .member
                .receive_proxied(NodeId(from), proposal)
                .map_err(|error| {
                    format!("a request batch of node {from} makes no sense: {error}")
                })?,
            Input::Absent(from, roll) => self.member.note_absent(from, &roll),
            Input::Covered(index) => self.member.trim(index),
        }
        Ok(())
    }
}

/// The timing of all groups.
pub(super) fn timing() -> Timing {
    Timing {
        tick_ns: TICK_NS,
        quiet_ticks: 10,
        ..Timing::default()
    }
}
