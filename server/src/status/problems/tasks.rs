//! Background tasks that keep failing.

use super::{Problem, Severity};
use crate::status::report::NodeReport;

pub(super) fn problems(id: u64, report: &NodeReport) -> impl Iterator<Item = Problem> {
    // That failure is already reported as a warning.
    let is_reported = |name: &str| name == "open-prefixes" && report.open_obstacle.is_some();
    let tasks = report
        .failing_tasks
        .iter()
        .filter(move |task| !is_reported(&task.name));
    tasks.map(move |task| {
        let jobs = match task.jobs {
            0 | 1 => String::new(),
            jobs => format!(" ({jobs} jobs)"),
        };
        Severity::Notice.says(format!(
            "Task {} of node {id} has been failing for {} s{jobs}: {}.",
            task.name,
            task.failing_ms / 1000,
            task.last_error.trim_end_matches('.')
        ))
    })
}
