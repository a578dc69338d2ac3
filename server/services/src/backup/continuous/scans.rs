//! [`TargetScans`]: paces the comparison of the targets with what this node's uploads rely on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_backup::Error;
use bailiwick_backup::upload::{Inventory, scan_page};
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Task, threads};

use super::audits::TargetAudits;
use super::uploader::UploadSetup;

/// The pause before the first page of a target, and before each further one.
const TARGET_PAUSE: Duration = Duration::from_secs(10);
const PAGE_PAUSE: Duration = Duration::from_secs(2);
/// Both, while the cluster is idle and requests are billed.
const IDLE_PAUSE: Duration = Duration::from_secs(60);

/// By the number of the target.
pub(super) type Inventories = BTreeMap<usize, Vec<Arc<Inventory>>>;

pub(super) struct TargetScans {
    target: usize,
    cursor: String,
    running: Option<JoinHandle<Result<Option<String>, Error>>>,
    page_ended: Instant,
    /// True if the last turn went to an audit, which adds no requests to those of an idle cluster.
    has_yielded: bool,
    pass_began: Option<Instant>,
    /// The start of the last complete pass over all targets.
    pub(super) checked: Instant,
    failure: Option<Error>,
    task: Task,
}

impl TargetScans {
    pub(super) fn new() -> Self {
        Self {
            target: 0,
            cursor: String::new(),
            running: None,
            page_ended: Instant::now(),
            has_yielded: false,
            pass_began: None,
            checked: Instant::now(),
            failure: None,
            task: Task::new("backup-check"),
        }
    }

    /// Notes the end of a page, and begins one that is due.
    pub(super) fn tend(
        &mut self,
        setup: &UploadSetup,
        mut all: Inventories,
        audits: &mut TargetAudits,
    ) {
        if let Some(thread) = self.running.take_if(|it| it.is_finished()) {
            let outcome = thread.join().expect("a panic ends the process");
            self.note(outcome);
        }
        if self.running.is_some() {
            return;
        }
        let Some((target, inventories)) = all.split_off(&self.target).pop_first() else {
            return self.end_pass();
        };
        if target != self.target {
            (self.target, self.cursor) = (target, String::new());
        }
        if self.page_ended.elapsed() >= self.pause(setup)
            && let Ok(repository) = setup.repositories[target].clone()
        {
            self.has_yielded = !self.has_yielded && setup.saves_requests() && audits.give_turn();
            if self.has_yielded {
                self.page_ended = Instant::now();
                return;
            }
            let cursor = self.cursor.clone();
            let run = move || scan_page(&repository, &inventories, &cursor);
            self.pass_began.get_or_insert_with(Instant::now);
            self.running = threads::spawn_with_result("backup-check", run).ok();
        }
    }

    fn note(&mut self, outcome: Result<Option<String>, Error>) {
        self.page_ended = Instant::now();
        match outcome {
            Ok(Some(cursor)) => self.cursor = cursor,
            // A target that fails must not keep the others from being checked.
            ended => {
                self.failure = ended.err().or(self.failure.take());
                (self.target, self.cursor) = (self.target + 1, String::new());
            }
        }
    }

    fn end_pass(&mut self) {
        let began = self.pass_began.take().unwrap_or_else(Instant::now);
        let outcome = self.failure.take().map_or(Ok(began), Err);
        self.checked = self.task.record(outcome).unwrap_or(self.checked);
        (self.target, self.cursor) = (0, String::new());
    }

    fn pause(&self, setup: &UploadSetup) -> Duration {
        let keep = setup.settings.lock().keep;
        let (usual, longest) = match self.cursor.is_empty() {
            true => (TARGET_PAUSE, keep / 4),
            false => (PAGE_PAUSE, keep / 50),
        };
        match setup.saves_requests() {
            true => IDLE_PAUSE.min(longest),
            false => usual.min(longest),
        }
    }
}
