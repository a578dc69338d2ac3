//! The background tasks of a node that keep failing.

use bailiwick_runtime::task::{self, TaskReport};
use serde::{Deserialize, Serialize};

/// The part of a node's report about one task.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailingTask {
    pub(super) name: String,
    /// The number of its jobs that keep failing; the other fields describe the oldest.
    pub(super) jobs: usize,
    pub(super) failing_ms: u64,
    pub(super) last_error: String,
}

pub(super) fn failing() -> Vec<FailingTask> {
    let describe = |report: TaskReport| {
        let failure = report.failing?;
        Some(FailingTask {
            name: report.name.to_owned(),
            jobs: failure.instances,
            failing_ms: failure.duration.as_millis() as u64,
            last_error: failure.last_error,
        })
    };
    task::reports().into_iter().filter_map(describe).collect()
}
