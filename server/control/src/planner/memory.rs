//! [`PlannerMemory`]: what the planner keeps from one turn to the next.
//!
//! None of it is needed for safety. A planner that begins on another node begins without it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bailiwick_frame::ChangeRefusal;
use bailiwick_group::group::Change;
use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::Backoff;

use super::plan::{PlannerStep, ProposedStep, SpreadGroupChange, Subject};
use super::state::{ClusterState, Presence};

/// Number of doublings of the pause after repeated failures.
const DOUBLINGS_MAX: u32 = 5;
/// Number of times that a step is put off before the pause doubles.
const RETRIES: u32 = 16;

/// The times that the planner goes by, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct PlannerTiming {
    /// Time for which a node must have been up before it is given work that is not urgent.
    pub settled_ms: u64,
    /// Time that a new planner, and a step that is done, get for the news to arrive.
    pub news_ms: u64,
    /// Pause after a step came too early.
    pub retry_ms: u64,
    /// Pause after a step has failed; it doubles with each further failure.
    pub failure_ms: u64,
    /// Nodes that fall silent within this time fail at once.
    pub at_once_ms: u64,
}

impl Default for PlannerTiming {
    fn default() -> Self {
        Self {
            settled_ms: 10_000,
            news_ms: 3_000,
            retry_ms: 1_000,
            failure_ms: 10_000,
            at_once_ms: 300_000,
        }
    }
}

#[derive(Debug)]
pub(super) struct Running {
    pub(super) proposed: ProposedStep,
    /// The number of the group's leadership when the step began.
    leadership: u64,
    /// Time at which it was done. It counts as running until the state shows that.
    done_at_ms: Option<u64>,
}

/// The steps of a subject that have to pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum BackoffScope {
    Members,
    Leader,
    /// Those that give something to this node.
    Node(NodeId),
}

fn delay_ms(first_ms: u64, failures: u32) -> u64 {
    let [first, longest] = [first_ms, first_ms << DOUBLINGS_MAX].map(Duration::from_millis);
    Backoff::new(first, longest)
        .delay_after(failures)
        .as_millis() as u64
}

impl BackoffScope {
    fn of_kind(step: &PlannerStep) -> Self {
        match step.moves_leader() {
            true => Self::Leader,
            false => Self::Members,
        }
    }
}

#[derive(Debug, Default)]
struct StepBackoff {
    until_ms: u64,
    failures: u32,
    retries: u32,
    error: String,
}

/// A leader that was not chosen by the planner, and stays.
#[derive(Clone, Copy, Debug)]
pub(super) struct PinnedLeader {
    leadership: u64,
    /// True if it stays even against a rule.
    pub(super) is_firm: bool,
}

/// Running steps, failures, and the nodes that have been gone.
#[derive(Debug, Default)]
pub(super) struct PlannerMemory {
    pub(super) timing: PlannerTiming,
    pub(super) running: BTreeMap<Subject, Running>,
    backoffs: BTreeMap<(Subject, BackoffScope), StepBackoff>,
    pinned: BTreeMap<GroupId, PinnedLeader>,
    /// Until this time, no silent node counts as gone.
    pub(super) patient_until_ms: u64,
    /// Nodes that were gone, and have not been up for as long since.
    unreliable: BTreeSet<NodeId>,
    /// The time at which each drained node was first seen as such.
    drained_at_ms: BTreeMap<NodeId, u64>,
}

impl PlannerMemory {
    pub(super) fn new(timing: PlannerTiming, now_ms: u64) -> Self {
        Self {
            timing,
            patient_until_ms: now_ms + timing.news_ms,
            ..Self::default()
        }
    }

    /// Drops what is over.
    pub(super) fn update(&mut self, state: &ClusterState) {
        let (now_ms, timing) = (state.now_ms, self.timing);
        self.running.retain(|_, running| {
            running.done_at_ms.is_none_or(|done_at_ms| {
                now_ms < done_at_ms + timing.news_ms && !is_shown(&running.proposed.step, state)
            })
        });
        let longest_ms = timing.failure_ms << DOUBLINGS_MAX;
        self.backoffs
            .retain(|_, it| now_ms < it.until_ms + longest_ms);
        if !self.pinned.is_empty() {
            let present = state.groups.iter().map(|it| (it.id, it.leadership));
            let present = BTreeMap::from_iter(present);
            self.pinned
                .retain(|id, pinned| present.get(id) == Some(&pinned.leadership));
        }
        let is_unreliable = |id: &NodeId| match state.nodes[id].presence {
            Presence::Up { for_ms } if for_ms >= state.replace_after_ms => false,
            _ => self.unreliable.contains(id) || self.is_gone(state, *id),
        };
        self.unreliable = state.nodes.keys().copied().filter(is_unreliable).collect();
        let drained = state.nodes.iter().filter(|(_, node)| node.is_draining);
        let since = |id: &NodeId| self.drained_at_ms.get(id).copied().unwrap_or(now_ms);
        self.drained_at_ms = drained.map(|(id, _)| (*id, since(id))).collect();
    }

    /// Whether a node was drained so lately that it may have died before, unnoticed.
    pub(super) fn is_newly_drained(&self, state: &ClusterState, node: NodeId) -> bool {
        let drained_at_ms = self.drained_at_ms.get(&node);
        drained_at_ms.is_some_and(|at_ms| state.now_ms < at_ms + self.timing.news_ms)
    }

    /// Whether a node is no longer waited for.
    pub(super) fn is_gone(&self, state: &ClusterState, node: NodeId) -> bool {
        match state.nodes[&node].presence {
            Presence::Up { .. } => false,
            Presence::Superseded => true,
            Presence::Down { .. } if injected_bug::is_on(InjectedBug::ReplacedAtOnce) => true,
            Presence::Down { for_ms } => {
                for_ms >= state.replace_after_ms && state.now_ms >= self.patient_until_ms
            }
        }
    }

    /// Why a node that is up is not given leaders yet.
    pub(super) fn unsettled(&self, state: &ClusterState, node: NodeId) -> Option<String> {
        match state.nodes[&node].presence {
            Presence::Up { for_ms } if for_ms >= self.timing.settled_ms => None,
            _ => Some(format!("node {node} has only just started")),
        }
    }

    /// Why a node that is up is not filled yet.
    pub(super) fn unproven(&self, state: &ClusterState, node: NodeId) -> Option<String> {
        let was_gone = || format!("node {node} was gone, and must first stay for replace-after");
        let was_gone = self.unreliable.contains(&node).then(was_gone);
        was_gone.or_else(|| self.unsettled(state, node))
    }

    pub(super) fn running_step(&self, subject: &Subject) -> Option<&PlannerStep> {
        Some(&self.running.get(subject)?.proposed.step)
    }

    pub(super) fn pinned(&self, group: GroupId) -> Option<PinnedLeader> {
        self.pinned.get(&group).copied()
    }

    /// The error for which a node is not tried for a group at present.
    pub(super) fn failure(&self, state: &ClusterState, id: GroupId, node: NodeId) -> Option<&str> {
        self.backoff(state, &(Subject::Group(id), BackoffScope::Node(node)))
    }

    /// The error for which steps like this one are not tried at present.
    pub(super) fn pause(&self, state: &ClusterState, step: &PlannerStep) -> Option<&str> {
        self.backoff(state, &(step.subject(), BackoffScope::of_kind(step)))
    }

    fn backoff(&self, state: &ClusterState, key: &(Subject, BackoffScope)) -> Option<&str> {
        let backoff = self.backoffs.get(key)?;
        (state.now_ms < backoff.until_ms).then_some(&backoff.error)
    }

    pub(super) fn start(&mut self, state: &ClusterState, proposed: ProposedStep) {
        let subject = proposed.step.subject();
        let mut groups = state.groups.iter();
        let group = groups.find(|group| Subject::Group(group.id) == subject);
        let running = Running {
            proposed,
            leadership: group.map_or(0, |group| group.leadership),
            done_at_ms: None,
        };
        let before = self.running.insert(subject, running);
        assert!(before.is_none(), "a subject has one step at a time");
    }

    pub(super) fn finish(&mut self, subject: Subject, outcome: Result<(), String>, now_ms: u64) {
        let Some(running) = self.running.get_mut(&subject) else {
            return;
        };
        let Err(error) = outcome else {
            running.done_at_ms = Some(now_ms);
            return self.backoffs.retain(|(of, _), _| *of != subject);
        };
        let (step, leadership) = (running.proposed.step.clone(), running.leadership);
        self.running.remove(&subject);
        let kind = BackoffScope::of_kind(&step);
        let put_off = self.backoffs.get(&(subject.clone(), kind));
        let is_worn_out = put_off.is_some_and(|it| it.retries + 1 >= RETRIES);
        let refusal = ChangeRefusal::of(&error);
        let (scope, is_failure) = match (refusal, step) {
            (Some(ChangeRefusal::Chosen), PlannerStep::Group { group, guard, .. }) => {
                let is_firm = guard.overrides_choice;
                let pinned = PinnedLeader {
                    leadership,
                    is_firm,
                };
                self.pinned.insert(group, pinned);
                return;
            }
            // The node may stay full or behind for long, and another one may do.
            (
                Some(ChangeRefusal::TooEarly),
                PlannerStep::Group {
                    change: Change::Transfer(node),
                    ..
                },
            ) if is_worn_out => (BackoffScope::Node(node), true),
            (Some(ChangeRefusal::Unreliable), PlannerStep::Group { change, .. }) => {
                (BackoffScope::Node(change.node()), true)
            }
            (Some(_), _) => (kind, false),
            (None, PlannerStep::Group { change, .. }) => match change {
                Change::Remove(_) | Change::Replace(_) => (kind, true),
                // Another node may do better.
                _ => (BackoffScope::Node(change.node()), true),
            },
            (None, _) => (kind, true),
        };
        let backoff = self.backoffs.entry((subject, scope)).or_default();
        let pause_ms = match is_failure {
            true => delay_ms(self.timing.failure_ms, backoff.failures),
            false => delay_ms(self.timing.retry_ms, backoff.retries / RETRIES),
        };
        // The group's leader backs off from an unreliable member, and asking it costs nothing.
        backoff.failures += u32::from(is_failure && refusal != Some(ChangeRefusal::Unreliable));
        backoff.retries += u32::from(!is_failure);
        (backoff.until_ms, backoff.error) = (now_ms + pause_ms, error);
    }
}

/// Whether a state is from after a step.
fn is_shown(step: &PlannerStep, state: &ClusterState) -> bool {
    match step {
        PlannerStep::Group {
            group,
            change,
            guard,
        } => {
            let found = state.groups.iter().find(|it| it.id == *group);
            found.is_none_or(|it| match change {
                Change::Transfer(node) => it.leader == Some(*node),
                _ => it.configuration > guard.configuration,
            })
        }
        PlannerStep::OpenPrefix {
            prefix, version, ..
        } => {
            let found = state.open_prefixes.iter().find(|it| it.prefix == *prefix);
            found.is_none_or(|it| it.version > *version)
        }
        // It is done only when this node's directory shows it.
        PlannerStep::Ranges { .. } => true,
        PlannerStep::SpreadGroup { name, change, .. } => {
            let found = state.groups.iter().find(|it| it.name == *name);
            match change {
                SpreadGroupChange::Create(rule) | SpreadGroupChange::Set(_, rule) => {
                    found.is_some_and(|it| it.rule.as_ref() == Some(rule))
                }
                SpreadGroupChange::Drop => found.is_none(),
            }
        }
    }
}
