//! The planner: makes the cluster what its rules say.
//!
//! [`Planner`] has no I/O. In each turn it is given a [`ClusterState`], and returns the [`PlannerStep`]s to
//! begin; they are the orders that operators have. It plans from scratch each time, in this order:
//! groups for spread prefixes (`spread_groups`), members that a rule asks for (`repair`), open
//! prefixes (`open_prefixes`), ranges of slots (`ranges`), zones and numbers of
//! members (`balance`), leaders (`leaders`). [`PlannerService`] runs it on the root group's leader,
//! with what `observe` finds. [`order`] has the operator's side: rules, draining, pausing.
//!
//! Its state may be stale, and for a moment there may be two planners. So each step names the
//! configuration for which it was made, and the group's leader checks it again
//! ([`ChangeGuard`](bailiwick_group::group::ChangeGuard)).
//!
//! Invariants:
//!
//! * A subject has one step at a time, a node receives one group at a time, and at most
//!   [`COPIES_MAX`] steps move data.
//! * While it is paused, no step begins. While many nodes have failed at once, only leaders move.
//! * If nothing else changes, the steps come to an end.

mod balance;
mod layout;
mod leaders;
pub mod loads;
mod memory;
pub mod observe;
mod open_prefixes;
pub mod order;
mod plan;
mod ranges;
mod repair;
mod service;
mod spread_groups;
mod state;
mod steps;
#[cfg(test)]
mod tests;
mod weights;

use std::collections::BTreeSet;

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{GroupId, NodeId};

use bailiwick_directory::cluster_file::GroupRule;
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_group::group::Change;
use layout::Layout;
use memory::PlannerMemory;
pub use memory::PlannerTiming;
use plan::ProposedStep;
pub use plan::{
    Plan, PlanState, PlannerStep, Rebalancing, SpreadGroupChange, StepDescription, StepState,
    Subject, Unmet,
};
pub use service::{PlannerCounters, PlannerService};
pub use state::{
    ClusterState, GroupState, NodeState, OpenPrefixState, Presence, RangeLoad, SpreadState,
};

/// Maximum number of running steps that change members or move data.
pub const COPIES_MAX: usize = 4;
/// Maximum number of running steps that move leaders.
const LEADER_MOVES_MAX: usize = 8;
/// Maximum number of steps that a plan shows.
const SHOWN_MAX: usize = 200;

/// Decides on steps, and keeps track of them.
#[derive(Debug)]
pub struct Planner {
    memory: PlannerMemory,
    plan: Plan,
}

impl Planner {
    /// Creates a planner that begins at this time.
    #[must_use]
    pub fn new(timing: PlannerTiming, now_ms: u64) -> Self {
        Self {
            memory: PlannerMemory::new(timing, now_ms),
            plan: Plan::default(),
        }
    }

    /// The result of the last turn.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Plans, and returns the steps to begin. Each has to be [finished](Planner::finish).
    pub fn turn(&mut self, state: &ClusterState) -> Vec<(PlannerStep, StepDescription)> {
        let failed = failed_at_once(state, self.memory.timing.at_once_ms);
        if failed.is_some() {
            // The nodes of a region come back one by one, and the last must not count as gone.
            self.memory.patient_until_ms = state.now_ms + state.replace_after_ms;
        }
        self.memory.update(state);
        let Layout {
            proposed,
            unmet,
            notes,
            awaits_news,
            misplaced,
            ..
        } = self.propose(state, failed.is_some());
        let running = self.memory.running.values();
        let steps = running.map(|it| it.proposed.shown(StepState::Running));
        let rebalancing = misplaced.into_iter().map(|(name, share)| {
            let progress =
                Rebalancing::after(self.plan.rebalancing.get(&name), share, state.now_ms);
            (name, progress)
        });
        self.plan = Plan {
            rebalancing: rebalancing.collect(),
            steps: steps.collect(),
            unmet,
            notes,
            draining: draining(state),
            ..Plan::default()
        };
        let begun = self.begin(state, proposed, failed.is_some());
        (self.plan.state, self.plan.reason) = match failed {
            _ if state.is_paused => (PlanState::Paused, "see CLUSTER PLAN RESUME".to_owned()),
            Some(nodes) => (PlanState::Halted, halt_reason(&nodes)),
            None if self.plan.steps.is_empty() && !awaits_news => (PlanState::Idle, String::new()),
            None => (PlanState::Working, String::new()),
        };
        begun
    }

    /// Takes the outcome of the step of a subject.
    pub fn finish(&mut self, subject: Subject, outcome: Result<(), String>, now_ms: u64) {
        self.memory.finish(subject, outcome, now_ms);
    }

    fn propose<'a>(&'a self, state: &'a ClusterState, is_halted: bool) -> Layout<'a> {
        let mut members = Layout::new(state, &self.memory);
        let of_regions = spread_groups::propose(&mut members);
        repair::propose(&mut members);
        open_prefixes::propose(&mut members);
        ranges::propose(&mut members, &of_regions);
        let can_go = |it: &&ProposedStep| {
            let is_paused = self.memory.pause(state, &it.step).is_some();
            it.waits_for.is_none() && !is_paused && !is_halted
        };
        if !is_halted && !members.proposed.iter().any(|it| can_go(&it)) {
            balance::propose(&mut members);
        }
        // Leaders go by the members that groups have now, since some steps may wait for long.
        let mut layout = Layout::new(state, &self.memory);
        let busy = members.proposed.iter().filter(can_go);
        let busy = BTreeSet::from_iter(busy.map(|it| it.step.subject()));
        leaders::bring_home(&mut layout, &busy);
        let mut running = self.memory.running.values();
        if busy.is_empty() && running.all(|it| it.proposed.step.moves_leader()) {
            leaders::even_out(&mut layout);
        }
        members.proposed.append(&mut layout.proposed);
        members.unmet.append(&mut layout.unmet);
        members
    }

    /// Begins the steps whose turn it is, and adds all to the plan.
    fn begin(
        &mut self,
        state: &ClusterState,
        mut proposed: Vec<ProposedStep>,
        is_halted: bool,
    ) -> Vec<(PlannerStep, StepDescription)> {
        // Steps that even out must keep their order, or a later one would be taken back.
        proposed.sort_by_key(|it| it.evens_out.is_none() && moves_planner(&it.step, state));
        let (mut begun, mut passed, mut regions) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for mut next in proposed {
            let (subject, moves_leader) = (next.step.subject(), next.step.moves_leader());
            let obstacle = match self.memory.pause(state, &next.step) {
                _ if state.is_paused => Some("the planner is paused"),
                _ if is_halted && !moves_leader => Some("the planner is halted"),
                error => error,
            };
            next.waits_for = obstacle.map(str::to_owned).or(next.waits_for);
            let region = next.evens_out.clone().map(|region| (region, moves_leader));
            // A later step of a subject builds on the earlier ones of its kind.
            let has_turn = passed.insert((subject, moves_leader))
                && region.as_ref().is_none_or(|it| !regions.contains(it))
                && self.has_room(&next.step, state);
            let step_state = match (&next.waits_for, has_turn) {
                (Some(_), _) => StepState::Waiting,
                (None, false) => StepState::Next,
                (None, true) => StepState::Running,
            };
            let shown = next.shown(step_state);
            if step_state == StepState::Running {
                begun.push((next.step.clone(), shown.clone()));
                self.memory.start(state, next);
            } else {
                regions.extend(region);
            }
            if self.plan.steps.len() < SHOWN_MAX {
                self.plan.steps.push(shown);
            }
        }
        self.plan.steps.sort_by_key(|step| step.state as u8);
        begun
    }

    /// Whether the running steps leave room for this one.
    fn has_room(&self, step: &PlannerStep, state: &ClusterState) -> bool {
        let running = self.memory.running.values().map(|it| &it.proposed.step);
        let mut alike = running
            .clone()
            .filter(|it| it.moves_leader() == step.moves_leader());
        if self.memory.running.contains_key(&step.subject())
            || running.clone().any(|it| moves_planner(it, state))
        {
            false
        } else if moves_planner(step, state) {
            self.memory.running.is_empty()
        } else if step.moves_leader() {
            alike.count() < LEADER_MOVES_MAX
        } else {
            let receiver = step.receiver();
            let is_receiving = |it: &PlannerStep| receiver.is_some() && it.receiver() == receiver;
            injected_bug::is_on(InjectedBug::CopiesNotLimited)
                || alike.clone().count() < COPIES_MAX && !alike.any(is_receiving)
        }
    }
}

/// Whether a step gives the root group another leader, which does not know of running steps.
fn moves_planner(step: &PlannerStep, state: &ClusterState) -> bool {
    let PlannerStep::Group { group, change, .. } = step else {
        return false;
    };
    let root = state.groups.iter().find(|it| it.id == ROOT_GROUP);
    let takes_leader = || {
        change
            .leaver()
            .is_some_and(|id| root.and_then(|it| it.leader) == Some(id))
    };
    *group == ROOT_GROUP && (step.moves_leader() || takes_leader())
}

/// The nodes that have fallen silent together, if they are at least two, and a third of all that
/// hold something. That is more likely a partition than so many broken machines.
fn failed_at_once(state: &ClusterState, at_once_ms: u64) -> Option<Vec<NodeId>> {
    if injected_bug::is_on(InjectedBug::NeverHalts) {
        return None;
    }
    let members = state.groups.iter().flat_map(GroupState::nodes);
    let open = state
        .open_prefixes
        .iter()
        .flat_map(|it| it.weights.keys().copied());
    let holders = BTreeSet::from_iter(members.chain(open));
    let mut silent = Vec::from_iter(holders.iter().filter_map(|id| match state.nodes[id] {
        NodeState {
            presence: Presence::Down { for_ms },
            is_draining: false,
            ..
        } => Some((for_ms, *id)),
        _ => None,
    }));
    silent.sort_unstable();
    let mut windows = silent.windows(holders.len().div_ceil(3).max(2));
    windows
        .any(|window| window[window.len() - 1].0 - window[0].0 <= at_once_ms)
        .then(|| Vec::from_iter(BTreeSet::from_iter(silent.iter().map(|(_, id)| *id))))
}

fn halt_reason(nodes: &[NodeId]) -> String {
    const NAMED_MAX: usize = 12;
    let named = Vec::from_iter(nodes.iter().take(NAMED_MAX).map(ToString::to_string));
    let more = if nodes.len() > NAMED_MAX {
        " and more"
    } else {
        ""
    };
    format!(
        "nodes {}{more} fell silent together, which looks like a partition, so no member is moved; \
         use CLUSTER DRAIN for those that are lost for good",
        named.join(", ")
    )
}

fn draining(state: &ClusterState) -> Vec<(NodeId, usize)> {
    let nodes = state.nodes.iter().filter(|(_, node)| node.is_draining);
    let remaining = |id: NodeId| {
        let open = state.open_prefixes.iter();
        state.groups.iter().filter(|group| group.has(id)).count()
            + open.filter(|open| open.weights.contains_key(&id)).count()
    };
    nodes.map(|(id, _)| (*id, remaining(*id))).collect()
}

/// Chooses the members of a new group.
///
/// # Errors
/// A region has too few nodes; the text is for the operator.
pub fn choose_members(mut state: ClusterState, rule: &GroupRule) -> Result<Vec<NodeId>, String> {
    let at = state.groups.len();
    state.groups.push(GroupState {
        id: GroupId(u32::MAX),
        name: String::new(),
        configuration: 0,
        members: Vec::new(),
        leader: None,
        leadership: 0,
        rule: Some(rule.clone()),
    });
    let memory = PlannerMemory::default();
    let mut layout = Layout::new(&state, &memory);
    for (region, count) in rule.regions() {
        for found in 0..count {
            let best = layout.best_candidate(&layout.groups[at], region, None);
            let best = best.ok_or_else(|| {
                format!(
                    "region '{region}' needs {count} nodes that are up and not drained, and \
                     has {found}; see CLUSTER MEMBERS"
                )
            })?;
            layout.apply(at, Change::Add(best));
        }
    }
    Ok(layout.groups[at].nodes().collect())
}
