//! The parts of a group that a node's threads share: its state, its settings, its statistics, and
//! its standing with the leader.

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering,
};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use bailiwick_replication::consensus::{Configuration, GroupShape};
use bailiwick_replication::log_tap::LogTaps;
use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_replication::{ConfigurationId, GroupId, LogIndex, NodeId};
use bailiwick_state_machine::commands::{CommandError, ScriptObserver, ScriptView};
use bailiwick_state_machine::copies::Copies;
use bailiwick_state_machine::state::State;
use parking_lot::RwLock;

use super::clock::{GroupClock, Guide, GuideCheck, KnownTime, boot_ns};
use super::disk::space::PromisedSpace;
use super::disk::stall::StallWatch;
use super::leases::ReaderPort;
use super::memory::GroupMemory;
use super::order::replica::joint::RoundWatch;
use super::script::monitor::ScriptMonitor;
use super::script::reader::ReadScriptWorker;
use super::standby::Standby;
use super::state_lock::{StateGuard, StateLock};
use super::unlocks::LockWatch;
use super::write::failures::FailureLog;
use super::{GroupHooks, Totals, Tuning};
use crate::proposal::{Proposal, deliver};
use crate::trace::Tracer;

/// Time that a thread waits for the state before it checks whether a script holds it.
const TIMEOUT: Duration = Duration::from_millis(2);

/// Takes over proposals that this node's group replica no longer takes.
pub type ProposalForwarder = dyn Fn(Vec<Box<Proposal>>) + Send + Sync;

/// Shared by connections, the group's own threads and any other caller.
pub struct Shared {
    pub(super) state: StateLock,
    pub(super) tuning: ArcSwap<Tuning>,
    pub(super) totals: Totals,
    pub(super) memory: GroupMemory,
    pub(super) promised_space: PromisedSpace,
    pub(super) standing: Standing,
    /// The write to the log that is under way.
    pub(super) stall: StallWatch,
    /// See [`Shared::lacks_keys`].
    pub(super) lacks_keys: AtomicBool,
    /// The clock that decides when keys expire.
    pub clock: GroupClock,
    /// Durable length of each member's log.
    pub(super) copies: Arc<Copies>,
    /// The running script.
    pub(super) script_monitor: ScriptMonitor,
    /// Runs read-only scripts.
    pub(super) read_scripts: ReadScriptWorker,
    /// A level that the group's log is known to have reached.
    pub(super) known_level: AtomicU8,
    /// Number of databases; 0 until it has been read.
    pub(super) databases: AtomicUsize,
    /// The group's name for people; empty until it is known.
    name: RwLock<String>,
    /// The newest configuration of the group that this node's directory knows; the maximum value if
    /// there is no directory.
    published: AtomicU64,
    /// See [`Shared::retired`].
    pub(super) retired: RwLock<Option<(Configuration, GroupShape)>>,
    /// True if the group serves every possible key, as far as this node has applied its log.
    serves_all: AtomicBool,
    /// True if it has logged any rule of a prefix.
    has_policies: AtomicBool,
    pub(super) hooks: GroupHooks,
    pub(super) standby: Arc<Standby>,
    pub(super) locks: LockWatch,
    pub(super) rounds: RoundWatch,
    pub(super) readers: ReaderPort,
    /// They get each entry after it is executed, under the lock of the state.
    pub(super) taps: LogTaps,
    /// The latest moment of the entries that this run has applied; written under the same lock.
    pub(super) moment_ms: AtomicI64,
    /// `None` without a disk.
    pub(super) tier: Option<super::tier::GroupTier>,
    /// `None` without a disk.
    pub(super) failure_log: Option<FailureLog>,
}

impl Shared {
    /// Creates the shared part around a recovered state.
    #[must_use]
    pub fn new(state: State, tuning: Tuning, standing: Standing, hooks: GroupHooks) -> Self {
        hooks.cluster_level.raise(state.level);
        let readers = ReaderPort::default();
        readers.note_applied(state.applied);
        Self {
            readers,
            serves_all: AtomicBool::new(state.authority.serves_all()),
            has_policies: AtomicBool::new(!state.authority.policies().is_empty()),
            copies: state.copies.clone(),
            tier: super::tier::GroupTier::of(&state),
            failure_log: None,
            memory: GroupMemory::new(hooks.memory.clone(), state.memory_bytes()),
            promised_space: PromisedSpace::new(
                hooks.disk_space.clone(),
                state.authority.transactions.promised_bytes(),
            ),
            state: StateLock::new(state),
            tuning: ArcSwap::from_pointee(tuning),
            totals: Totals::default(),
            standing,
            stall: StallWatch::default(),
            lacks_keys: AtomicBool::new(false),
            clock: GroupClock::default(),
            script_monitor: ScriptMonitor::new(hooks.on_script.clone()),
            read_scripts: ReadScriptWorker::default(),
            known_level: AtomicU8::new(0),
            databases: AtomicUsize::new(0),
            name: RwLock::default(),
            published: AtomicU64::new(u64::MAX),
            retired: RwLock::default(),
            hooks,
            standby: Arc::default(),
            locks: LockWatch::default(),
            rounds: RoundWatch::default(),
            taps: LogTaps::default(),
            moment_ms: AtomicI64::new(0),
        }
    }

    /// Whether the group serves every possible key, so that no other group needs to be asked.
    #[must_use]
    pub fn serves_all(&self) -> bool {
        self.serves_all.load(Ordering::Relaxed)
    }

    /// Whether the group has logged any rule of a prefix.
    pub(super) fn has_policies(&self) -> bool {
        self.has_policies.load(Ordering::Relaxed)
    }

    /// Updates what the group serves. Call it while holding the lock of the state, so that no
    /// thread sees the new state together with the old value.
    pub(super) fn note_served(&self, state: &State) {
        let serves_all = state.authority.serves_all();
        self.serves_all.store(serves_all, Ordering::Relaxed);
        let has_policies = !state.authority.policies().is_empty();
        self.has_policies.store(has_policies, Ordering::Relaxed);
    }

    /// Reports that the authority has changed.
    pub(super) fn note_authority(&self) {
        if let Some(call) = &self.hooks.on_authority {
            call();
        }
    }

    /// Passes proposals on to the remaining members.
    pub(super) fn pass_on(&self, mut proposals: Vec<Box<Proposal>>) {
        if let Some(pass_on) = &self.hooks.on_leaving {
            return pass_on(proposals);
        }
        let error = "CLUSTERDOWN This node is no member of the group of the keys. Nothing was done";
        for proposal in &mut proposals {
            proposal.fail(&CommandError::text(error));
        }
        deliver(&mut proposals);
    }

    /// Notes that the directory knows the members of this configuration.
    pub fn note_published(&self, configuration: u64) {
        self.published.store(configuration, Ordering::Relaxed);
    }

    /// Whether the directory knows the members of this configuration.
    pub(super) fn is_published(&self, configuration: ConfigurationId) -> bool {
        self.published.load(Ordering::Relaxed) >= u64::from(configuration.0)
    }

    /// The configuration in which this node's replica last gave up its data, and the group's shape.
    #[must_use]
    pub fn retired(&self) -> Option<(Configuration, GroupShape)> {
        self.retired.read().clone()
    }

    /// The group's name for people; empty until it is known.
    #[must_use]
    pub fn name(&self) -> String {
        self.name.read().clone()
    }

    /// Sets the group's name.
    pub fn set_name(&self, name: &str) {
        if *self.name.read() != name {
            name.clone_into(&mut self.name.write());
        }
    }

    /// This node's standing in the group.
    #[must_use]
    pub fn standing(&self) -> &Standing {
        &self.standing
    }

    /// Reports that the state was replaced as a whole. Call it while holding the lock of the new
    /// state.
    pub(super) fn note_replaced(&self, group: GroupId, state: &State) {
        self.note_served(state);
        self.hooks.cluster_level.raise(state.level);
        self.memory.note(state.memory_bytes());
        self.readers.note_applied(state.applied);
        self.standby.summon_all();
        self.locks.note_applied(state);
        if let Some(wakeups) = &self.hooks.wakeups {
            wakeups.note_replaced(group, |id| state.waiters.get(id).is_some());
        }
    }

    /// The time that decides which keys have expired for a reader of this state at `now`, on the
    /// monotonic clock; in milliseconds since 1970.
    #[must_use]
    #[inline]
    pub fn time_ms(&self, state: &State, now: u64) -> i64 {
        self.clock.now_ms(now).max(state.time_ms)
    }

    /// Updates this node's guide, and returns it.
    pub(super) fn observe_clocks(&self, readings: ClockReadings, known: KnownTime) -> Guide {
        let mut guide = self.clock.guide.lock();
        guide.observe(readings, known, self.hooks.steady_clock);
        *guide
    }

    /// The same if `known` is the leader's time.
    pub(super) fn align_guide(
        &self,
        readings: ClockReadings,
        known: KnownTime,
        check: GuideCheck,
    ) -> Guide {
        let mut guide = self.clock.guide.lock();
        guide.observe(readings, known, self.hooks.steady_clock);
        guide.align(readings, known, check);
        *guide
    }

    /// Logs that the time of a group below level 8 has followed a step.
    pub(super) fn warn_of_leap(&self, leap_ms: i64) {
        tracing::warn!(
            group = self.name(),
            leap_ms,
            "the system clock was set forward; keys expire as if that time had passed"
        );
    }

    /// Logs a message when this node's wall clock has drifted far from the group's time, or is
    /// right again.
    pub(super) fn watch_clock(&self, clock_ms: i64, now: u64) {
        let Some(ahead_ms) = self.clock.judge(clock_ms, now) else {
            return;
        };
        let group = self.name();
        if ahead_ms == 0 {
            tracing::info!(
                group,
                "this node's clock agrees with the group's time again"
            );
        } else {
            tracing::error!(
                group,
                ahead_ms,
                "this node's clock is far from the time that the group keeps; check the time \
                 services of all members"
            );
        }
    }

    /// The queue for spans, if the node exports them.
    pub(super) fn tracer(&self) -> Option<&Arc<Tracer>> {
        self.hooks.tracer.as_ref().filter(|tracer| tracer.is_on())
    }

    /// The settings in force.
    pub fn tuning(&self) -> Guard<Arc<Tuning>> {
        self.tuning.load()
    }

    /// The state as this node has applied it, which may be behind that of others.
    pub fn state(&self) -> StateGuard<'_> {
        self.state.read()
    }

    /// The state, unless a script holds it; any other holder is waited for.
    #[inline]
    pub fn state_unless_held(&self) -> Option<StateGuard<'_>> {
        match self.state.try_read() {
            Some(state) => Some(state),
            None => self.await_state(|script_monitor| script_monitor.runs()),
        }
    }

    /// The state, unless a script holds it for longer than clients wait.
    pub fn state_unless_busy(&self) -> Option<StateGuard<'_>> {
        if self.script_monitor.busy().is_some() {
            return None;
        }
        self.await_state(|script_monitor| script_monitor.busy().is_some())
    }

    #[cold]
    fn await_state(&self, is_vain: impl Fn(&ScriptMonitor) -> bool) -> Option<StateGuard<'_>> {
        loop {
            let state = self.state.try_read_for(TIMEOUT);
            if state.is_some() || is_vain(&self.script_monitor) {
                return state;
            }
        }
    }

    /// The state if reads of it are linearizable at this moment; otherwise, and while a script
    /// holds it, the group has to be asked with a proposal.
    ///
    /// Why this is enough: everything that a client anywhere was told of was decided, and the
    /// leader publishes `decided` before it sends the message that lets others apply. Until the
    /// lease ends no other node decides anything.
    pub fn linearizable(&self, clock: impl FnOnce() -> u64) -> Option<StateGuard<'_>> {
        // The order matters: a reader that sees the renewed lease also sees what was decided by
        // then.
        let until = self.standing.lease_until_ns.load(Ordering::SeqCst);
        let decided = self.standing.decided.load(Ordering::SeqCst);
        if until == 0 {
            return None;
        }
        let state = self.state_unless_held()?;
        let is_complete =
            state.applied.0 >= decided || injected_bug::is_on(InjectedBug::LeaseWithoutDecided);
        // Before its first entry a group has nothing to read.
        let has_begun = state.keyspace.databases() > 0;
        let holds = is_complete && has_begun && (until == u64::MAX || clock() < until);
        holds.then_some(state)
    }
}

impl ScriptObserver for Shared {
    fn look(&self, script: &ScriptView<'_>) -> bool {
        let now_ms = boot_ns() / 1_000_000;
        let busy_ms = self.tuning().busy_ms;
        self.script_monitor.look(script, now_ms, busy_ms)
    }

    fn left(&self) {
        self.script_monitor.left();
    }
}

/// A time in which a replica serves its node's clients without interruption. A request that begins
/// and ends in the same period was not answered by another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServingPeriod(u64);

/// This node's standing in the group, as reported by the replica's thread.
#[derive(Debug, Default)]
pub struct Standing {
    lease_until_ns: AtomicU64,
    decided: AtomicU64,
    configuration: AtomicU32,
    leader: AtomicU64,
    leader_changes: AtomicU64,
    leads: AtomicBool,
    leadership: AtomicU64,
    takes_part: AtomicBool,
    is_stranger: AtomicBool,
    shows_copies: AtomicBool,
    is_cut_off: AtomicBool,
    serving_changes: AtomicU64,
    is_healing: AtomicBool,
    lagging: RwLock<Vec<NodeId>>,
}

impl Standing {
    /// The standing of the only member, whose state is always the latest.
    #[must_use]
    pub fn alone() -> Self {
        Self {
            lease_until_ns: AtomicU64::new(u64::MAX),
            leads: AtomicBool::new(true),
            takes_part: AtomicBool::new(true),
            shows_copies: AtomicBool::new(true),
            ..Self::default()
        }
    }

    /// Must be called before sending any message that the replica made under this standing.
    pub(super) fn publish(&self, decided: LogIndex, lease_until_ns: u64) {
        self.decided.store(decided.0, Ordering::SeqCst);
        self.lease_until_ns.store(lease_until_ns, Ordering::SeqCst);
    }

    /// Moves the end of the lease of a quiet group, in which nothing is decided.
    pub(super) fn renew_lease(&self, until_ns: u64) {
        self.lease_until_ns.store(until_ns, Ordering::SeqCst);
    }

    pub(super) fn set_configuration(&self, configuration: ConfigurationId) {
        self.configuration.store(configuration.0, Ordering::Relaxed);
    }

    /// The number of the configuration that this node is in; 0 if it knows none.
    #[must_use]
    pub fn configuration(&self) -> ConfigurationId {
        ConfigurationId(self.configuration.load(Ordering::Relaxed))
    }

    pub(super) fn set_leader(
        &self,
        leader: Option<NodeId>,
        leadership: Option<u64>,
        takes_part: bool,
    ) {
        let leader = leader.map_or(0, |node| node.0);
        if leader != 0 && leader != self.leader.load(Ordering::Relaxed) {
            self.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
        self.leader.store(leader, Ordering::Relaxed);
        self.leadership
            .store(leadership.unwrap_or(0), Ordering::Relaxed);
        self.leads.store(leadership.is_some(), Ordering::Release);
        self.change_serving(&self.takes_part, takes_part);
        if takes_part {
            self.is_stranger.store(false, Ordering::Relaxed);
        }
    }

    /// Whether this node is a member; otherwise it has a group replica only in case it becomes one.
    #[must_use]
    pub fn takes_part(&self) -> bool {
        self.takes_part.load(Ordering::Relaxed)
    }

    /// Notes that the group knows this node with another data directory.
    pub(super) fn set_stranger(&self) {
        self.is_stranger.store(true, Ordering::Relaxed);
    }

    /// Whether the group knows this node with another data directory: then the node takes no part
    /// until `GROUP REPLACE`.
    #[must_use]
    pub fn is_stranger(&self) -> bool {
        self.is_stranger.load(Ordering::Relaxed)
    }

    pub(super) fn set_shows_copies(&self, shows_copies: bool) {
        self.shows_copies.store(shows_copies, Ordering::Release);
    }

    /// Whether clients that allow stale reads may see this node's state: it is a member and has
    /// caught up since it started or joined.
    #[must_use]
    pub fn shows_copies(&self) -> bool {
        self.shows_copies.load(Ordering::Acquire)
    }

    pub(super) fn set_healing(&self, is_healing: bool) {
        self.is_healing.store(is_healing, Ordering::Release);
    }

    /// Whether this member has lost writes, and does not vote again yet.
    pub fn is_healing(&self) -> bool {
        self.is_healing.load(Ordering::Acquire)
    }

    pub(super) fn set_lagging(&self, members: Vec<NodeId>) {
        *self.lagging.write() = members;
    }

    /// The other members that, up to a second ago, were catching up or had a full or stalled disk.
    #[must_use]
    pub fn lagging(&self) -> Vec<NodeId> {
        self.lagging.read().clone()
    }

    pub(super) fn set_cut_off(&self, is_cut_off: bool) {
        self.change_serving(&self.is_cut_off, is_cut_off);
    }

    /// Sets one of the flags behind [`Self::serves`].
    fn change_serving(&self, flag: &AtomicBool, value: bool) {
        if flag.load(Ordering::Relaxed) != value {
            flag.store(value, Ordering::Relaxed);
            self.serving_changes.fetch_add(1, Ordering::Release);
        }
    }

    /// The present period, if the replica [serves](Self::serves) this node's clients.
    #[must_use]
    pub fn serving_period(&self) -> Option<ServingPeriod> {
        let period = ServingPeriod(self.serving_changes.load(Ordering::Acquire));
        self.serves().then_some(period)
    }

    /// Whether this node's clients are served by its group replica. Clients of a member without a
    /// link to the leader are served through another one, as if this node were no member.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.takes_part() && !self.is_cut_off.load(Ordering::Relaxed)
    }

    /// Whether this node leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Relaxed)
    }

    /// The number of this node's leadership, if it leads; it rises from one leadership to the next,
    /// whichever node leads.
    #[must_use]
    pub fn leadership(&self) -> Option<u64> {
        let leads = self.leads.load(Ordering::Acquire);
        leads.then(|| self.leadership.load(Ordering::Relaxed))
    }

    /// Number of times that this node has learnt of a new leader.
    #[must_use]
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// The leader, if this node knows one; `None` in a group of one as well.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let leader = self.leader.load(Ordering::Relaxed);
        (leader > 0).then_some(NodeId(leader))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shared(decided: u64, lease_until_ns: u64) -> Shared {
        let mut state = State::empty();
        (state.applied, state.keyspace) = (LogIndex(5), bailiwick_keyspace::Keyspace::new(1, 0));
        let standing = Standing::default();
        standing.publish(LogIndex(decided), lease_until_ns);
        Shared::new(state, Tuning::default(), standing, GroupHooks::default())
    }

    #[test]
    fn a_serving_period_ends_with_each_interruption() {
        let standing = Standing::alone();
        let first = standing.serving_period();
        standing.set_cut_off(false);
        standing.set_leader(Some(NodeId(2)), None, true);
        assert!(first.is_some() && standing.serving_period() == first);
        standing.set_cut_off(true);
        assert_eq!(standing.serving_period(), None);
        standing.set_cut_off(false);
        let second = standing.serving_period();
        assert!(second.is_some() && second != first);
        standing.set_leader(None, None, false);
        assert_eq!(standing.serving_period(), None);
        standing.set_leader(None, None, true);
        assert!(![None, first, second].contains(&standing.serving_period()));
    }

    #[test]
    fn the_node_is_told_of_a_new_authority() {
        let (mut shared, told) = (shared(5, 100), Arc::new(AtomicU64::new(0)));
        let counter = told.clone();
        shared.hooks.on_authority = Some(Arc::new(move || {
            counter.fetch_add(1, Ordering::Relaxed);
        }));
        shared.note_authority();
        assert_eq!(told.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn who_leads_says_since_which_leadership() {
        let standing = Standing::default();
        standing.set_leader(Some(NodeId(2)), None, true);
        assert_eq!((standing.leads(), standing.leadership()), (false, None));
        standing.set_leader(Some(NodeId(1)), Some(7), true);
        assert_eq!((standing.leads(), standing.leadership()), (true, Some(7)));
    }

    #[test]
    fn a_state_is_shown_only_under_a_lease_and_when_it_is_complete() {
        let shows = |decided, until, now| shared(decided, until).linearizable(|| now).is_some();
        assert!(shows(5, 100, 99));
        assert!(!shows(5, 100, 100), "the lease is over");
        assert!(!shows(6, 100, 50), "entry 6 is decided and not applied");
        assert!(!shows(5, 0, 0), "no lease");
        assert!(shows(5, u64::MAX, u64::MAX), "alone");
        let new = shared(0, 100);
        *new.state.write() = State::empty();
        assert!(new.linearizable(|| 0).is_none(), "before the first entry");
    }
}
