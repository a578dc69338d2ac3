//! What an operator should know of the planner and of upgrades.

use std::collections::BTreeMap;

use super::{Problem, Severity, reachability};
use crate::status::plan::PlanReport;
use crate::status::snapshot::{ClusterStatus, HeldUpgrade};
use crate::status::text::list;

pub(super) fn problems(status: &ClusterStatus) -> Vec<Problem> {
    let mut found = Vec::from_iter(of_versions(status));
    found.extend(status.upgrade.as_ref().map(of_upgrade));
    if let Some(plan) = &status.plan {
        let is_upgrading = !found.is_empty();
        found.extend(of_state(plan, is_upgrading));
        found.extend(unmet(status, plan));
        found.extend(plan.notes.iter().map(|note| {
            Severity::Notice.says(format!("Note on {}: {}.", note.subject, note.reason))
        }));
        found.extend(plan.draining.iter().map(|drain| {
            let id = drain.node;
            Severity::Notice.says(match drain.remaining {
                0 => format!("Node {id} is drained, and can be forgotten."),
                left => format!("Node {id} is being drained; groups and prefixes left: {left}."),
            })
        }));
    }
    found
}

fn of_versions(status: &ClusterStatus) -> Option<Problem> {
    let mut versions = BTreeMap::<&str, Vec<u64>>::new();
    for node in &status.nodes {
        if let Some(version) = &node.version {
            versions.entry(version).or_default().push(node.id);
        }
    }
    let each = versions.iter();
    let each = each.map(|(version, nodes)| format!("{version} on {}", list(nodes)));
    let each: Vec<String> = each.collect();
    let text = format!("Nodes run different versions: {}.", each.join("; "));
    (each.len() > 1).then(|| Severity::Notice.says(text))
}

fn of_upgrade(upgrade: &HeldUpgrade) -> Problem {
    let by_itself = match upgrade.finishes_in_s {
        Some(seconds) => format!(", or automatically in {} min", seconds.div_ceil(60)),
        None => String::new(),
    };
    Severity::Notice.says(format!(
        "The upgrade is held at level {}, so it can be rolled back. It ends with CLUSTER UPGRADE \
         FINISH{by_itself}.",
        upgrade.level
    ))
}

fn of_state(plan: &PlanReport, is_upgrading: bool) -> Option<Problem> {
    let halted = format!("The planner has halted: {}.", plan.reason);
    match &*plan.state {
        "paused" => Some(Severity::Notice.says(
            "The planner is paused, so nothing is repaired until CLUSTER PLAN RESUME.".to_owned(),
        )),
        // That is expected, and scripts that upgrade node by node wait for a healthy cluster.
        "halted" if is_upgrading => Some(Severity::Notice.says(halted)),
        "halted" => Some(Severity::Warning.says(halted)),
        _ => None,
    }
}

/// Names each reason once: a lost region gives the same one for all of its groups.
fn unmet(status: &ClusterStatus, plan: &PlanReport) -> Vec<Problem> {
    let mut subjects = BTreeMap::<&str, Vec<&str>>::new();
    for unmet in plan
        .unmet
        .iter()
        .filter(|it| !reachability::explains(status, it))
    {
        let alike = subjects.entry(&unmet.reason).or_default();
        alike.push(&unmet.subject);
    }
    let problem = |(reason, subjects): (&str, Vec<&str>)| {
        Severity::Warning.says(format!("Unmet for {}: {reason}.", list(&subjects)))
    };
    subjects.into_iter().map(problem).collect()
}
