//! The planner's last plan, as the root group's leader reports it. It has the fields of
//! `CLUSTER PLAN`.

use bailiwick_control::planner::{Plan, StepDescription, Unmet};
use serde::{Deserialize, Serialize};

/// The plan.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PlanReport {
    /// `idle`, `working`, `paused` or `halted`.
    pub(crate) state: String,
    pub(crate) reason: String,
    pub(crate) steps: Vec<StepReport>,
    pub(crate) unmet: Vec<UnmetReport>,
    /// Hot and huge keys, against which no step would help.
    pub(crate) notes: Vec<UnmetReport>,
    pub(crate) draining: Vec<DrainReport>,
}

/// A step that is running or planned.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StepReport {
    subject: String,
    pub(crate) command: String,
    pub(crate) state: String,
    pub(crate) reason: String,
}

/// A group or open prefix that is not as it should be.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UnmetReport {
    pub(crate) subject: String,
    pub(crate) reason: String,
}

/// A node that is drained.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DrainReport {
    pub(crate) node: u64,
    /// The groups and open prefixes that it is still in.
    pub(crate) remaining: usize,
}

impl PlanReport {
    pub(super) fn of(plan: &Plan) -> Self {
        let step = |step: &StepDescription| StepReport {
            subject: step.subject.clone(),
            command: step.command.clone(),
            state: step.state.name().to_owned(),
            reason: step.reason.clone(),
        };
        let unmet = |unmet: &Unmet| UnmetReport {
            subject: unmet.subject.clone(),
            reason: unmet.reason.clone(),
        };
        let draining = plan.draining.iter().map(|(node, remaining)| DrainReport {
            node: node.0,
            remaining: *remaining,
        });
        Self {
            state: plan.state.name().to_owned(),
            reason: plan.reason.clone(),
            steps: plan.steps.iter().map(step).collect(),
            unmet: plan.unmet.iter().map(unmet).collect(),
            notes: plan.notes.iter().map(unmet).collect(),
            draining: draining.collect(),
        }
    }
}
