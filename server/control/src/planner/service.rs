//! [`PlannerService`]: the thread that runs the planner while this node leads the root group, and
//! has its steps carried out.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bailiwick_authority::authority::Placement;
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::residency;
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_frame::ChangeRefusal;
use bailiwick_group::group::{Group, clock};
use bailiwick_replication::Feature;
use bailiwick_runtime::notices::{self, Topic};
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{rare, threads, ticks, wait};
use parking_lot::{Condvar, Mutex};

use super::loads::Loads;
use super::steps::carry_out;
use super::{
    ClusterState, Plan, PlanState, Planner, PlannerStep, PlannerTiming, StepDescription, Subject,
    observe,
};

/// Time between two turns while there are steps, and while there are none.
const BUSY_TICK: Duration = Duration::from_millis(200);
const IDLE_TICK: Duration = Duration::from_secs(1);
/// Minimum time between two turns, however often the plan is asked for.
const REST: Duration = Duration::from_millis(20);
/// Time between two collections of the loads of ranges, in milliseconds.
const LOADS_EVERY_MS: u64 = 2_000;
/// Maximum wait for a turn.
const PATIENCE: Duration = Duration::from_secs(2);

/// The steps of this node's planners since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlannerCounters {
    pub steps_done: u64,
    pub steps_failed: u64,
}

#[derive(Default)]
struct PlannerInbox {
    is_closed: bool,
    /// Number of times that a turn was asked for, and how many of them the plan is after.
    asked: u64,
    answered: u64,
    plan: Option<Arc<Plan>>,
    finished: Vec<(Subject, Result<(), String>)>,
    counters: PlannerCounters,
    loads: Loads,
    /// Time at which they were last asked for.
    loads_asked_ms: u64,
    is_collecting: bool,
}

/// The planner's interface for other threads.
#[derive(Default)]
pub struct PlannerService {
    replace_after_ms: AtomicU64,
    shared: Mutex<PlannerInbox>,
    changed: Condvar,
}

impl PlannerService {
    /// Starts the thread. To be called once on a node of a cluster.
    pub fn start(self: &Arc<Self>, node: &Arc<NodeCore>, replace_after_s: u64) -> JoinHandle<()> {
        self.set_replace_after(replace_after_s);
        let (service, node) = (self.clone(), node.clone());
        threads::spawn_early("planner", move || service.run(&node))
    }

    /// Ends the thread. Steps that have begun go on in their groups.
    pub fn close(&self) {
        self.shared.lock().is_closed = true;
        self.changed.notify_all();
    }

    /// Sets the time after which a silent node is replaced.
    pub fn set_replace_after(&self, seconds: u64) {
        self.replace_after_ms
            .store(seconds * 1000, Ordering::Relaxed);
    }

    /// The last plan; `None` if the planner does not run on this node.
    #[must_use]
    pub fn last_plan(&self) -> Option<Arc<Plan>> {
        self.shared.lock().plan.clone()
    }

    /// Like [`PlannerService::last_plan`], but from a turn that begins after this call. Blocks.
    #[must_use]
    pub fn fresh_plan(&self) -> Option<Arc<Plan>> {
        let mut shared = self.shared.lock();
        shared.asked += 1;
        let (asked, until) = (shared.asked, Instant::now() + PATIENCE);
        self.changed.notify_all();
        self.changed
            .wait_while_until(&mut shared, |it| it.answered < asked, until);
        shared.plan.clone()
    }

    /// The counters for INFO and metrics.
    #[must_use]
    pub fn counters(&self) -> PlannerCounters {
        self.shared.lock().counters
    }

    fn run(self: &Arc<Self>, node: &Arc<NodeCore>) {
        let (mut planner, mut tick) = (None::<Planner>, IDLE_TICK);
        // Steps of a planner that has ended must not be taken for those of the next.
        let mut under_way = 0;
        loop {
            let mut shared = self.shared.lock();
            let is_calm = |it: &mut PlannerInbox| {
                !it.is_closed && it.asked == it.answered && it.finished.is_empty()
            };
            self.changed.wait_while_for(&mut shared, is_calm, tick);
            if shared.is_closed {
                return;
            }
            let (asked, finished) = (shared.asked, std::mem::take(&mut shared.finished));
            drop(shared);
            under_way -= finished.len();
            for (subject, outcome) in finished {
                if let Some(planner) = &mut planner {
                    planner.finish(subject, outcome, now_ms());
                }
            }
            let root = node.group_replicas.get(ROOT_GROUP);
            let plan = match root.filter(|root| root.standing().leads()) {
                None if under_way == 0 => {
                    planner = None;
                    self.shared.lock().loads = Loads::default();
                    None
                }
                None => None,
                Some(root) => {
                    let begin = || Planner::new(PlannerTiming::default(), now_ms());
                    let planner = planner.get_or_insert_with(begin);
                    self.turn(node, &root, planner, &mut under_way)
                }
            };
            let is_working = plan
                .as_ref()
                .is_some_and(|it| it.state == PlanState::Working);
            tick = if is_working {
                BUSY_TICK
            } else if node.is_bystander() {
                ticks::IDLE_FACTOR * IDLE_TICK
            } else {
                ticks::until_next(IDLE_TICK)
            };
            let mut shared = self.shared.lock();
            (shared.plan, shared.answered) = (plan, asked);
            drop(shared);
            self.changed.notify_all();
            wait::throttle(REST);
        }
    }

    fn turn(
        self: &Arc<Self>,
        node: &Arc<NodeCore>,
        root: &Group,
        planner: &mut Planner,
        under_way: &mut usize,
    ) -> Option<Arc<Plan>> {
        let cluster_node = node.cluster_node()?;
        if !cluster_node.host().all_know(Feature::PLANNER) {
            return Some(Arc::new(Plan {
                state: PlanState::Halted,
                reason: "some nodes run an older version; see CLUSTER MEMBERS".to_owned(),
                ..Plan::default()
            }));
        }
        let Some(placement) = decided_placement(root) else {
            return self.last_plan();
        };
        let replace_after_ms = self.replace_after_ms.load(Ordering::Relaxed);
        let mut state = observe::state(cluster_node, &placement, replace_after_ms);
        self.add_loads(node, &mut state);
        state.policies = node.policies().clone();
        state.bound_groups =
            residency::bound_groups(&cluster_node.directory.snapshot(), &state.policies);
        let was_halted = planner.plan().state == PlanState::Halted;
        for (step, shown) in planner.turn(&state) {
            *under_way += 1;
            self.begin(node, step, shown);
        }
        let plan = planner.plan();
        if plan.state == PlanState::Halted && !was_halted {
            rare::mark("planner-halted");
            tracing::warn!(reason = plan.reason, "the planner halts");
        }
        Some(Arc::new(plan.clone()))
    }

    /// Adds the loads of ranges to a state, and has new ones collected when they are due.
    fn add_loads(self: &Arc<Self>, node: &Arc<NodeCore>, state: &mut ClusterState) {
        let mut shared = self.shared.lock();
        for spread in &mut state.spreads {
            spread.loads = shared.loads.of(&spread.prefix);
        }
        let is_due = state.now_ms >= shared.loads_asked_ms + LOADS_EVERY_MS
            || state.spreads.iter().any(|it| it.loads.is_none());
        if state.spreads.is_empty() || !is_due || shared.is_collecting {
            return;
        }
        let up = state.nodes.iter().filter(|(_, it)| it.is_up());
        let nodes = Vec::from_iter(up.map(|(id, _)| *id));
        let prefixes = Vec::from_iter(state.spreads.iter().map(|it| it.prefix.clone()));
        let (service, node, before) = (self.clone(), node.clone(), shared.loads.clone());
        let collect = move || {
            let loads = before.collect(&node, &nodes, &prefixes);
            let mut shared = service.shared.lock();
            (shared.loads, shared.is_collecting) = (loads, false);
        };
        shared.loads_asked_ms = state.now_ms;
        shared.is_collecting = threads::spawn("planner-loads", collect).is_ok();
    }

    fn begin(self: &Arc<Self>, node: &Arc<NodeCore>, step: PlannerStep, shown: StepDescription) {
        let (service, node, subject) = (self.clone(), node.clone(), step.subject());
        let StepDescription {
            command, reason, ..
        } = shown;
        tracing::info!(command, reason, "the planner begins a step");
        let started = threads::spawn("planner-step", move || {
            rare::delay("planner-step-planned");
            let outcome = carry_out(&node, &step);
            rare::delay("planner-step-done");
            match &outcome {
                Ok(()) => tracing::info!(command, "the planner's step is done"),
                Err(error) if ChangeRefusal::of(error).is_some() => {
                    rare::mark("planner-step-put-off");
                    tracing::info!(command, reason = error, "the planner's step is postponed");
                }
                Err(error) => tracing::warn!(command, error, "the planner's step has failed"),
            }
            let text = format!("the planner runs {command}, because {reason}");
            notices::post(Topic::Move, text, outcome.clone().err());
            service.finish(step.subject(), outcome);
        });
        if let Err(error) = started {
            self.finish(subject, Err(format!("no thread can be started: {error}")));
        }
    }

    fn finish(&self, subject: Subject, outcome: Result<(), String>) {
        let mut shared = self.shared.lock();
        match &outcome {
            Ok(()) => shared.counters.steps_done += 1,
            Err(error) => {
                shared.counters.steps_failed += u64::from(ChangeRefusal::of(error).is_none())
            }
        }
        shared.finished.push((subject, outcome));
        self.changed.notify_all();
    }
}

fn now_ms() -> u64 {
    clock::boot_ns() / 1_000_000
}

/// The rules, with those that another member may just have acknowledged; `None` during a script.
fn decided_placement(root: &Group) -> Option<Placement> {
    drop(root.state_unless_held()?);
    if root.readable(false).is_none() {
        wait::throttle(REST);
    }
    Some(root.state_unless_held()?.authority.placement().clone())
}
