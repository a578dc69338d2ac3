//! Figures about background tasks.

use bailiwick_runtime::task::{self, TaskReport};

use super::exposition::{Exposition, Metric};

static TASKS: &[Metric<TaskReport>] = &[
    (
        "bailiwick_task_failing",
        "Jobs of a background task that keep failing or hang; bailiwick status shows the error.",
        |task| Some(task.failing.as_ref().map_or(0, |failure| failure.instances) as f64),
    ),
    (
        "bailiwick_task_failures_total",
        "Failed attempts of a background task.",
        |task| Some(task.failures as f64),
    ),
    (
        "bailiwick_task_last_success_age_seconds",
        "Time since a background task last succeeded.",
        |task| Some(task.since_success?.as_secs_f64()),
    ),
];

pub(super) fn write(out: &mut Exposition) {
    let tasks = task::reports()
        .into_iter()
        .map(|task| (task.name.to_owned(), task));
    out.table_by("task", TASKS, &Vec::from_iter(tasks));
}
