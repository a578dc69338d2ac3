//! Figures of the planner. Its plan is only on the root group's leader.

use bailiwick_control::planner::{Plan, PlanState, PlannerCounters};

use super::exposition::{Exposition, Metric};
use crate::node::Node;

static PLAN: &[Metric<Plan>] = &[
    (
        "bailiwick_planner_steps",
        "Steps that are running or planned.",
        |plan| Some(plan.steps.len() as f64),
    ),
    (
        "bailiwick_planner_unmet",
        "Rules and drains that no step can fulfil now; see CLUSTER PLAN.",
        |plan| Some(plan.unmet.len() as f64),
    ),
    (
        "bailiwick_planner_paused",
        "1 if an operator has paused the planner.",
        |plan| Some((plan.state == PlanState::Paused).into()),
    ),
    (
        "bailiwick_planner_halted",
        "1 if the planner has stopped automatically.",
        |plan| Some((plan.state == PlanState::Halted).into()),
    ),
    (
        "bailiwick_planner_draining_nodes",
        "Drained nodes that still hold something.",
        |plan| Some(plan.draining.iter().filter(|(_, left)| *left > 0).count() as f64),
    ),
];

static COUNTERS: &[Metric<PlannerCounters>] = &[
    (
        "bailiwick_planner_steps_done_total",
        "Steps of the planner on this node that were done.",
        |counters| Some(counters.steps_done as f64),
    ),
    (
        "bailiwick_planner_steps_failed_total",
        "Steps of the planner on this node that failed.",
        |counters| Some(counters.steps_failed as f64),
    ),
];

pub(super) fn write(node: &Node, out: &mut Exposition) {
    if let Some(plan) = node.planner.last_plan() {
        out.table(PLAN, &*plan);
    }
    if node.core.host().is_some() {
        out.table(COUNTERS, &node.planner.counters());
    }
}
