//! Migration of prefixes between groups: a group's leader carries out what its log has decided.
//!
//! A transfer is decided in the log of the group that owns the parent prefix. Everything that
//! follows is driven from outside the state machines, by the node that leads the group concerned:
//! [`Parent`] for the group that has decided it, [`Source`] for the one that is to hand the prefix
//! over ([`authority`](bailiwick_authority::authority) has the rules that each step obeys). The
//! destination only answers. A driver keeps no essential state: the next leader continues from what
//! the logs say. If one of the groups is lost for good, an operator can have the others go on
//! ([`Reclaim`]); if it comes back, it releases what it had ([`Yield`]). A group without prefixes can
//! be dropped ([`drop_group`]). The ranges of a spread prefix move like prefixes; [`Reshaper`] takes
//! the further steps that they need, and [`ranges`] has the orders about them. [`room`] keeps moves
//! from filling their destination.
//!
//! [`Handoffs`] finds the work to do and runs each job on a separate thread, a limited number at
//! once, because a job waits for remote groups. Jobs take turns by the groups that they need
//! (`turns`), so those that wait for a lost group hold up no others. [`order`] carries out operators' orders, and
//! [`bootstrap`] the cluster's file. The root group's leader also has jobs that give other groups
//! its function libraries (`supplies`), and each leader settles the transactions across groups that
//! their coordinators have left ([`Settlement`]). Those whose decider is lost end by an operator's
//! order ([`Survivors`]).
//!
//! Small prefixes and ranges whose moves overlap travel in batches (`batch`). A large one keeps a
//! window of chunks in flight (`window`).
//!
//! **Failures.** A job that is refused or cannot reach a group ends, undoes what it can, and is
//! tried again after a growing pause. A job on a node that no longer leads ends at its next step
//! and changes nothing more.

mod advice;
mod batch;
pub mod bootstrap;
mod child_audit;
mod clocks;
mod convoy;
pub(crate) mod copy;
mod crossings;
mod demand;
mod dropping;
mod evacuation;
mod families;
mod gathering;
mod in_doubt;
mod job;
mod neighbors;
pub mod order;
mod owner_audit;
mod parent;
mod progress;
pub mod ranges;
mod reclaim;
mod reshaper;
pub mod room;
mod settling;
mod source;
mod step;
mod supplies;
#[cfg(test)]
mod tests;
mod turns;
mod upkeep;
mod window;
mod yielding;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_authority::authority::FamilyStage;
use bailiwick_authority::authority::Phase;
use bailiwick_keyspace::slot_range::prefix_of;
use bailiwick_replication::{Feature, GroupId};
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Backoff, ChangeSignal, NextTurn, Task, ThreadPool, Wait, ticks, wait};
use bailiwick_state_machine::state::State;
use parking_lot::Mutex;

pub use advice::{Advice, advise};
pub use clocks::TokenFloor;
pub use convoy::{Convoy, PrefixBatch};
pub use crossings::survey_crossing;
pub use dropping::{AskGroups, DropError, drop_evacuated, drop_group};
pub use evacuation::Evacuation;
pub use families::tend_family;
pub use gathering::GatherAdvice;
pub use in_doubt::{Survivors, attempt_list};
pub use parent::Parent;
pub use progress::{Progress, Sample};
pub use reclaim::{Keys, Reclaim, ReclaimPlan, RunCommand, Takeover};
pub use reshaper::Reshaper;
pub use settling::{Settlement, settlements};
pub use source::{Source, Stage};
pub use step::{Answer, End, Step};
pub use yielding::{Reclaimed, Yield, reclaimed};

use bailiwick_cluster::node_core::NodeCore;
use bailiwick_group::group::{Group, ROOT_GROUP};
use owner_audit::OwnerAudit;
use supplies::Supplies;
use turns::{Lane, TurnPools};
use window::RunningCopies;

/// Interval for looking for work while there is some.
const BUSY: Duration = Duration::from_millis(20);
/// Interval for looking for work otherwise. Every decision of a log triggers a look at once, so
/// this only finds the work that comes with a change of leaders.
const IDLE: Duration = Duration::from_millis(250);
/// Minimum pause after a search for work, for each unsettled prefix that it has visited, and its
/// limit. Without it, a burst of orders would take quadratic CPU time.
const PAUSE_PER_PREFIX: Duration = Duration::from_micros(10);
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// Factor by which that pause is longer if nothing has changed, as when a destination is lost.
const UNCHANGED_FACTOR: u32 = 10;
/// The pauses after the failures of a job.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(3200));
/// Maximum time that a stopping node waits for jobs to end.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The jobs of a node.
#[derive(Default)]
pub struct Handoffs {
    jobs: Mutex<Jobs>,
    lost: Mutex<BTreeMap<GroupId, LostPrefixes>>,
    supplies: Supplies,
    audit: OwnerAudit,
    /// Announces that there may be work.
    called: ChangeSignal,
    job_ended: ChangeSignal,
}

#[derive(Default)]
struct Jobs {
    running: BTreeMap<Key, (Lane, Arc<Progress>)>,
    /// Jobs that were tried before, even if they are running again.
    resting: BTreeMap<Key, JobRetry>,
    /// The prefixes that running batches have claimed. Invariant: none has a job of its own running.
    batches: BTreeMap<Key, ClaimedBatch>,
    totals: HandoffTotals,
    /// True if there is work for a group as soon as it can be reached.
    awaits_group: bool,
    is_closed: bool,
}

struct ClaimedBatch {
    /// In byte order.
    prefixes: Vec<Vec<u8>>,
    progress: Arc<Progress>,
}

/// The result of a search for work.
struct WantedJobs {
    jobs: BTreeMap<Key, Lane>,
    /// Number of unsettled prefixes that were visited, without children.
    unsettled: usize,
}

/// Statistics since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandoffTotals {
    /// Number of prefixes that left a group while this node led it.
    pub done: u64,
    /// Number of attempts that were given up.
    pub failed: u64,
}

/// Identifies a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    kind: JobKind,
    group: GroupId,
    prefix: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum JobKind {
    /// Carries out the cluster's file.
    Bootstrap,
    /// Hands over a prefix that is to leave a group.
    Source,
    /// Sees to it that a delegation changes hands.
    Parent,
    /// Hands over small prefixes to this group together.
    Batch(GroupId),
    /// Sees to the moves of many prefixes from one group to another.
    BatchParent(GroupId, GroupId),
    /// Takes the steps of a reshape.
    Reshape,
    /// Brings keys into new partitions.
    Sort,
    /// Takes steps for children, or for their family.
    Children(LeaderTask),
    /// Begins or ends families, as the policies say.
    Families,
    /// Lets the children of the prefix with this hash follow their users. These jobs take no turns.
    Follow(u64),
    /// Lets the empty children of this group disappear.
    Sweep(GroupId),
    /// Releases a prefix that was reclaimed while the group was away.
    Yield,
    /// Looks for prefixes that their groups lack. One job serves all groups that the node leads.
    Audit,
    /// Gives a group the function libraries of the root group.
    Supply,
    /// Logs newer policies, and a higher number of databases.
    Policies,
    /// Settles the transactions with this other group that their coordinators have left.
    Settle(GroupId),
}

/// The prefixes that a group lost while it was away, as of the given versions of its authority and
/// of the directory.
#[derive(Default)]
struct LostPrefixes {
    seen: (u64, u64),
    prefixes: Vec<Reclaimed>,
}

/// The pause of a job that is to be tried again.
struct JobRetry {
    until: Instant,
    backoff: Backoff,
    task: Task,
}

impl Handoffs {
    /// Starts the thread that looks for work. To be called once on a node of a cluster.
    pub fn start(self: &Arc<Self>, node: &Arc<NodeCore>) -> JoinHandle<()> {
        let (handoffs, node) = (self.clone(), node.clone());
        Task::new("handoffs").spawn_early(Wait::unlimited().on(&self.called), move || {
            let unsettled = look(&handoffs, &node);
            let pause = (PAUSE_PER_PREFIX * unsettled as u32).min(MAX_PAUSE);
            wait::throttle(pause);
            Ok(handoffs.next_turn(BUSY.max(UNCHANGED_FACTOR * pause)))
        })
    }

    /// Makes the thread look for work at once: a group's authority may have changed.
    pub fn call(&self) {
        self.called.notify();
    }

    /// Ends all jobs at their next step, and waits briefly for that: one may be waiting for a
    /// remote group, and leaves nothing essential behind.
    pub fn close(&self) {
        let wait = Wait::at_most(TIMEOUT)
            .on(&self.job_ended)
            .despite_shutdown();
        self.jobs.lock().is_closed = true;
        while !self.jobs.lock().running.is_empty() && wait.again() {}
    }

    /// The jobs that copy a prefix away. A batch is shown under its first prefix.
    #[must_use]
    pub fn running(&self) -> Vec<Arc<Progress>> {
        let jobs = self.jobs.lock();
        let sources = jobs.running.iter();
        let sources = sources.filter(|(key, _)| key.kind == JobKind::Source);
        let batches = jobs.batches.values().map(|it| &it.progress);
        let all = sources.map(|(_, (_, progress))| progress).chain(batches);
        all.cloned().collect()
    }

    /// Statistics so far.
    #[must_use]
    pub fn totals(&self) -> HandoffTotals {
        self.jobs.lock().totals
    }

    /// Some prefixes and ranges that are assigned to groups that this node leads, and that these
    /// do not have.
    #[must_use]
    pub fn missing_prefixes(&self, node: &NodeCore) -> Vec<(Vec<u8>, GroupId)> {
        self.audit.missing(node)
    }

    /// The last known claim to a prefix that a group has to release.
    fn reclaimed_from(&self, group: GroupId, prefix: &[u8]) -> Option<Reclaimed> {
        let lost = self.lost.lock();
        let mut prefixes = lost.get(&group)?.prefixes.iter();
        prefixes.find(|lost| lost.prefix == prefix).cloned()
    }

    fn has_failed(&self, key: &Key) -> bool {
        (self.jobs.lock().resting.get(key)).is_some_and(|it| it.backoff.failures() > 0)
    }

    fn is_closed(&self) -> bool {
        self.jobs.lock().is_closed
    }

    fn running_copies(&self, to: GroupId) -> RunningCopies {
        let jobs = self.jobs.lock();
        let sources = jobs
            .running
            .iter()
            .filter(|it| it.0.kind == JobKind::Source);
        let lanes = sources.map(|(_, (lane, _))| lane);
        RunningCopies {
            total: lanes.clone().count(),
            to_destination: lanes.filter(|it| it.to == to).count(),
        }
    }

    /// Claims the prefixes of a batch, and removes those that have a job of their own: two attempts
    /// would abort each other. Returns false if none is left.
    fn claim(&self, key: &Key, batch: &mut PrefixBatch) -> bool {
        let mut jobs = self.jobs.lock();
        let own_job = |prefix: &[u8]| Key::new(JobKind::Source, key.group, prefix);
        (batch.prefixes).retain(|it| !jobs.running.contains_key(&own_job(it)));
        let Some(first) = batch.prefixes.first() else {
            return false;
        };
        let progress = Arc::new(Progress::new(key.group, first));
        progress.note(Sample {
            phase: Stage::Copying.name(),
            keys: batch.keys,
            bytes: batch.bytes,
        });
        let prefixes = batch.prefixes.clone();
        (jobs.batches).insert(key.clone(), ClaimedBatch { prefixes, progress });
        true
    }

    /// Releases the prefixes of a batch, of which so many have left.
    fn release(&self, key: &Key, done: u64) {
        let mut jobs = self.jobs.lock();
        jobs.batches.remove(key);
        jobs.totals.done += done;
    }

    fn next_turn(&self, busy_interval: Duration) -> NextTurn {
        let jobs = self.jobs.lock();
        let is_brief = |key: &Key| {
            !matches!(
                key.kind,
                JobKind::Follow(_) | JobKind::Sweep(_) | JobKind::Audit
            )
        };
        let is_busy =
            jobs.running.keys().any(is_brief) || !jobs.resting.is_empty() || jobs.awaits_group;
        if jobs.resting.values().any(|it| it.backoff.failures() == 0) {
            NextTurn::After(BUSY)
        } else if is_busy {
            NextTurn::After(busy_interval)
        } else {
            NextTurn::Tick(IDLE)
        }
    }

    /// Registers a job, unless it is running or resting, or its prefix is in a batch.
    fn take_on(&self, key: &Key, lane: Lane) -> Option<Arc<Progress>> {
        let mut jobs = self.jobs.lock();
        let rests = jobs.resting.get(key);
        let rests = rests.is_some_and(|rest| rest.until > Instant::now());
        let is_claimed = key.kind == JobKind::Source
            && jobs.batches.iter().any(|(of, batch)| {
                of.group == key.group && batch.prefixes.binary_search(&key.prefix).is_ok()
            });
        if jobs.is_closed || rests || is_claimed || jobs.running.contains_key(key) {
            return None;
        }
        let progress = Arc::new(Progress::new(key.group, &key.prefix));
        jobs.running.insert(key.clone(), (lane, progress.clone()));
        Some(progress)
    }

    fn note_end(&self, node: &NodeCore, key: &Key, end: &End) {
        let batch = self.jobs.lock().batches.remove(key);
        let subject = key.subject(
            node,
            batch.as_ref().map_or(&key.prefix, |it| &it.progress.prefix),
        );
        let mut jobs = self.jobs.lock();
        jobs.running.remove(key);
        let mut retry = jobs.resting.remove(key).unwrap_or_else(|| JobRetry {
            until: Instant::now(),
            backoff: RETRIES,
            task: Task::new(key.kind.task_name()),
        });
        let is_source = key.kind == JobKind::Source;
        let pause = match end {
            End::Done => {
                jobs.totals.done += u64::from(is_source);
                retry.task.succeed();
                None
            }
            End::Later => Some(BUSY),
            End::Failed(reason) => {
                jobs.totals.failed += u64::from(is_source || matches!(key.kind, JobKind::Batch(_)));
                retry
                    .task
                    .fail(&format_args!("{subject} is waiting for a retry: {reason}"));
                Some(retry.backoff.next_delay())
            }
        };
        if let Some(pause) = pause {
            retry.until = Instant::now() + pause;
            jobs.resting.insert(key.clone(), retry);
        }
        drop(jobs);
        self.job_ended.notify();
        // The next move can take its turn.
        if *end == End::Done && key.kind.is_move() {
            self.call();
        }
    }

    /// Puts jobs in the order of their turns: those that were tried before come last, the one whose
    /// pause has ended first before the others. Forgets the failures of jobs that no longer exist.
    fn line_up(&self, wanted: BTreeMap<Key, Lane>) -> Vec<(Key, Lane)> {
        let mut jobs = self.jobs.lock();
        jobs.resting.retain(|key, _| wanted.contains_key(key));
        let mut line = Vec::from_iter(wanted);
        line.sort_by_cached_key(|(key, _)| jobs.resting.get(key).map(|rest| rest.until));
        line
    }
}

/// Starts the jobs that are needed and have a turn. Returns the number of unsettled prefixes.
fn look(handoffs: &Arc<Handoffs>, node: &Arc<NodeCore>) -> usize {
    node.refresh_child_rules();
    let mut pools = TurnPools::new(node);
    let wanted = wanted(handoffs, node, &mut pools);
    let jobs = handoffs.jobs.lock();
    let running = Vec::from_iter(jobs.running.iter().map(|(key, it)| (key.clone(), it.0)));
    drop(jobs);
    // A running job changes its pool when its group is lost, which frees its turn.
    let mut pool_of = |key: &Key, lane| (key.kind, pools.of_job(lane, handoffs.has_failed(key)));
    let mut taken = BTreeMap::<_, Vec<Lane>>::new();
    for (key, lane) in running {
        taken.entry(pool_of(&key, lane)).or_default().push(lane);
    }
    for (key, lane) in handoffs.line_up(wanted.jobs) {
        let rivals = taken.entry(pool_of(&key, lane)).or_default();
        if !turns::has_room(rivals.iter().copied(), lane) {
            continue;
        }
        let Some(progress) = handoffs.take_on(&key, lane) else {
            continue;
        };
        rivals.push(lane);
        let (handoffs, node) = (handoffs.clone(), node.clone());
        ThreadPool::named("handoff").run(move || {
            let _attempt = Task::shared(key.kind.task_name()).begin();
            let end = job::run(&handoffs, &node, &key, &progress);
            handoffs.note_end(&node, &key, &end);
        });
    }
    wanted.unsettled
}

/// The jobs for the groups that this node leads. A group that is busy with a script is skipped, so
/// that it holds up no other.
fn wanted(handoffs: &Handoffs, node: &NodeCore, pools: &mut TurnPools<'_>) -> WantedJobs {
    let mut unsettled = 0;
    let root = node.group_replicas.get(ROOT_GROUP);
    let led = root.filter(|root| root.standing().leads() && root.state_unless_held().is_some());
    let due = led.map_or_else(Vec::new, |root| handoffs.supplies.due(node, &root));
    let (away, due): (Vec<_>, Vec<_>) = due.into_iter().partition(|it| node.seems_lost(*it));
    handoffs.jobs.lock().awaits_group = !away.is_empty();
    let supply = |group| (Key::new(JobKind::Supply, group, b""), Lane::within(group));
    let mut wanted: BTreeMap<_, _> = due.into_iter().map(supply).collect();
    let mut changes = Vec::new();
    for (&id, group) in node.group_replicas.all().iter() {
        if !group.standing().leads() {
            continue;
        }
        if group.state_unless_held().is_none() {
            handoffs.jobs.lock().awaits_group = true;
            continue;
        }
        if bootstrap::is_due(node, group) {
            wanted.insert(Key::new(JobKind::Bootstrap, id, b""), Lane::within(id));
        }
        let lost = lost(handoffs, node, group);
        let can_add_databases = node.has(Feature::GROWING_DATABASES);
        let state = group.state();
        changes.push((id, state.authority.changes()));
        // Settlements fall due without any event.
        if state.authority.transactions.prepared().next().is_some() {
            ticks::note_activity();
        }
        // Before its genesis a group takes no commands.
        let is_behind = state.authority.policies().version() < node.policies().version()
            || can_add_databases && state.keyspace.databases() < node.published_databases();
        if is_behind && state.keyspace.databases() > 0 {
            wanted.insert(Key::new(JobKind::Policies, id, b""), Lane::within(id));
        }
        let has_restarted = |id| settling::has_restarted(node, id);
        for Settlement { other, .. } in settlements(&state, group.time_ms(&state), has_restarted) {
            wanted.insert(
                Key::new(JobKind::Settle(other), id, b""),
                Lane::within(other),
            );
        }
        let follows = state
            .authority
            .families()
            .map(|it| it.0)
            .filter(|it| upkeep::tracking_period(&state.authority, it).is_some());
        let upkeep = follows
            .map(|it| Key::new(JobKind::Follow(xxhash_rust::xxh3::xxh3_64(it)), id, it))
            .chain(
                (!upkeep::family_orders(&state.authority).is_empty())
                    .then(|| Key::new(JobKind::Families, id, b"")),
            )
            .chain(upkeep::needs_sweep(&state).then(|| Key::new(JobKind::Sweep(id), id, b"")));
        wanted.extend(upkeep.map(|key| (key, Lane::within(id))));
        unsettled += state
            .authority
            .unsettled()
            .filter(|it| !it.1.is_child())
            .count();
        // A batch could include a prefix that was reclaimed, and needs its destination to answer.
        let awaits_dropped = (state.authority.unsettled().filter_map(|it| it.1.owned))
            .any(|it| matches!(it.phase, Phase::Frozen { to, .. } if node.is_dropped(to)));
        for (duty, prefix) in duties(&state, lost.is_empty() && !awaits_dropped) {
            let kind = match duty {
                LeaderTask::Source => JobKind::Source,
                LeaderTask::Parent => JobKind::Parent,
                LeaderTask::Batch(to) => JobKind::Batch(to),
                LeaderTask::BatchParent(from, to) => JobKind::BatchParent(from, to),
                LeaderTask::Reshape => JobKind::Reshape,
                LeaderTask::Sort => JobKind::Sort,
                LeaderTask::Family | LeaderTask::Departures(_) | LeaderTask::Changes(..) => {
                    JobKind::Children(duty)
                }
            };
            // Earlier decisions about it are void.
            if !lost.iter().any(|lost| prefix.starts_with(lost)) {
                let lane = Lane::of(&state.authority, duty, &prefix, pools);
                wanted.insert(Key::new(kind, id, &prefix), lane);
            }
        }
        let yields = lost.iter().map(|lost| Key::new(JobKind::Yield, id, lost));
        wanted.extend(yields.map(|key| (key, Lane::within(id))));
    }
    let generation = (node.cluster_node()).map_or(0, |it| it.directory.view().generation());
    let lane = changes.first().map(|it| Lane::within(it.0));
    if handoffs.audit.is_due((generation, changes)) {
        wanted.extend(lane.map(|it| (Key::new(JobKind::Audit, ROOT_GROUP, b""), it)));
    }
    WantedJobs {
        jobs: wanted,
        unsettled,
    }
}

/// The prefixes that other groups have taken over although this group has keys of them.
fn lost(handoffs: &Handoffs, node: &NodeCore, group: &Group) -> Vec<Vec<u8>> {
    let Some(cluster_node) = node.cluster_node() else {
        return Vec::new();
    };
    let view = cluster_node.directory.view();
    let state = group.state();
    let now = (state.authority.changes(), view.generation());
    let mut known = handoffs.lost.lock();
    let lost = known.entry(group.id()).or_default();
    if lost.seen != now {
        let owner = |prefix: &[u8]| view.home(prefix).1.group;
        lost.prefixes = cluster_node
            .directory
            .with_store(|store| reclaimed(&state.authority, store.reclaimed(), owner));
        lost.seen = now;
    }
    lost.prefixes
        .iter()
        .map(|lost| lost.prefix.clone())
        .collect()
}

/// A task of a group's leader for a prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaderTask {
    /// Hand it over, as a [`Source`].
    Source,
    /// See to it that it changes hands, as a [`Parent`].
    Parent,
    /// Take the steps of its reshape, as a [`Reshaper`].
    Reshape,
    /// Sort keys into new partitions, as a [`Reshaper`]; the prefix is empty.
    Sort,
    /// Divide its keys among children, or gather these ([`tend_family`]).
    Family,
    /// Hand small children over to this group, as a [`Convoy`]; the prefix is empty.
    Departures(GroupId),
    /// See to the changes of children from one group to another, in the same way.
    Changes(GroupId, GroupId),
    /// Hand a [`PrefixBatch`] over to this group; the prefix is empty.
    Batch(GroupId),
    /// See to the moves of many prefixes from one group to another; the prefix is empty.
    BatchParent(GroupId, GroupId),
}

/// All tasks for the leader of the group with this state. If it `may_batch`, moves that overlap
/// are combined.
#[must_use]
pub fn duties(state: &State, may_batch: bool) -> Vec<(LeaderTask, Vec<u8>)> {
    let (authority, mut duties) = (&state.authority, Vec::new());
    duties.extend((state.keyspace.is_sorting()).then(|| (LeaderTask::Sort, Vec::new())));
    duties.extend(
        authority
            .reshapes()
            .map(|(it, _)| (LeaderTask::Reshape, it.to_vec())),
    );
    let families = authority
        .families()
        .filter(|it| it.1.stage != FamilyStage::Founding);
    duties.extend(families.map(|(it, _)| (LeaderTask::Family, it.to_vec())));
    let batches = may_batch
        && state.level.has(Feature::HANDOFF_BATCHES)
        && authority.unsettled().nth(1).is_some();
    let mut convoys = BTreeSet::new();
    for (prefix, domain) in authority.unsettled() {
        let owned = domain.owned.map(|owned| owned.phase);
        if let Some(to) = convoy::small_departure(state, prefix, domain) {
            convoys.insert(LeaderTask::Departures(to));
        } else if batches && let Some(to) = convoy::batch_destination(state, prefix, domain) {
            convoys.insert(LeaderTask::Batch(to));
        } else if owned.is_some_and(|phase| phase != Phase::Serving) {
            duties.push((LeaderTask::Source, prefix.to_vec()));
        }
        let delegated = domain.delegated;
        if let Some((from, (_, moving))) =
            delegated.and_then(|it| Some((it.group, it.child_change()?)))
        {
            convoys.insert(LeaderTask::Changes(from, moving.to));
        } else if let Some((from, moving)) = delegated.and_then(|it| Some((it.group, it.moving?))) {
            if !batches || domain.is_child() {
                duties.push((LeaderTask::Parent, prefix.to_vec()));
            } else if !convoy::awaits_departure(domain) {
                convoys.insert(LeaderTask::BatchParent(from, moving.to));
            }
        }
    }
    duties.extend(convoys.into_iter().map(|it| (it, Vec::new())));
    duties
}

impl JobKind {
    fn is_move(self) -> bool {
        matches!(
            self,
            Self::Source
                | Self::Parent
                | Self::Batch(_)
                | Self::BatchParent(..)
                | Self::Children(_)
        )
    }

    fn task_name(self) -> &'static str {
        match self {
            Self::Bootstrap => "cluster-file",
            Self::Source | Self::Parent | Self::Batch(_) | Self::BatchParent(..) | Self::Yield => {
                "move"
            }
            Self::Reshape | Self::Sort => "reshape",
            Self::Children(_) | Self::Families | Self::Follow(_) | Self::Sweep(_) => "children",
            Self::Audit => "owner-audit",
            Self::Supply => "functions",
            Self::Policies => "policies",
            Self::Settle(_) => "transactions",
        }
    }
}

impl Key {
    /// Names the subject of the job for an operator.
    fn subject(&self, node: &NodeCore, prefix: &[u8]) -> String {
        let group = node.group_name(self.group);
        match prefix_of(prefix) {
            b"" => format!("group {group}"),
            prefix => format!("prefix '{}' of group {group}", prefix.escape_ascii()),
        }
    }

    fn new(kind: JobKind, group: GroupId, prefix: &[u8]) -> Self {
        Self {
            kind,
            group,
            prefix: prefix.to_vec(),
        }
    }
}
