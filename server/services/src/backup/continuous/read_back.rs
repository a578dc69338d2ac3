//! [`ReadBack`]: finds out whether the nodes reach the same storage under the name of a target.
//!
//! Each node reads a head of the lowest other node that writes there, so one request for each node
//! compares them all. A node or a target that does not answer proves nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_backup::target::list_text;
use bailiwick_backup::{Error, Repository};
use bailiwick_cluster::NodeCore;
use bailiwick_runtime::threads::{self, JoinHandle};

use super::peers::ask_for_report;
use super::uploader::UploadSetup;
use crate::backup::streams::{LocalStream, own_number};

/// The pause between rounds doubles from this to one of the next two.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const DIRECTORY_PAUSE: Duration = Duration::from_secs(10);
/// Requests to a bucket are billed.
const BUCKET_PAUSE: Duration = Duration::from_secs(120);
/// While the cluster is idle, the pause for a bucket is at least this many rests.
const IDLE_RESTS: u32 = 4;

/// What is wrong, by the number of the target.
type TargetDefects = BTreeMap<usize, String>;

pub(super) struct ReadBack {
    ended: Instant,
    pause: Duration,
    running: Option<JoinHandle<TargetDefects>>,
    suspected: TargetDefects,
    /// What two rounds in a row have found. One may have had a report that was out of date.
    pub(super) defects: TargetDefects,
}

impl ReadBack {
    pub(super) fn new() -> Self {
        Self {
            ended: Instant::now(),
            pause: FIRST_PAUSE,
            running: None,
            suspected: TargetDefects::new(),
            defects: TargetDefects::new(),
        }
    }

    /// Notes the end of a round, and begins one that is due.
    pub(super) fn tend(&mut self, core: &Arc<NodeCore>, setup: &Arc<UploadSetup>) {
        let is_billed = setup.repositories().any(Repository::is_remote);
        if let Some(thread) = self.running.take_if(|it| it.is_finished()) {
            let longest = match is_billed {
                true => BUCKET_PAUSE,
                false => DIRECTORY_PAUSE,
            };
            self.note(thread.join().expect("a panic ends the process"), longest);
        }
        let idle = setup
            .idle()
            .filter(|_| is_billed && self.suspected.is_empty());
        let pause = idle.map_or(self.pause, |it| self.pause.max(IDLE_RESTS * it.rest));
        if self.running.is_none() && self.ended.elapsed() >= pause && core.host().is_some() {
            let (core, setup) = (core.clone(), setup.clone());
            let run = move || read_heads(&core, &setup);
            self.running = threads::spawn_with_result("backup-check", run).ok();
        }
    }

    /// Whether the next round decides about a defect.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.defects.len() < self.suspected.len()
    }

    fn note(&mut self, found: TargetDefects, longest: Duration) {
        self.defects.clone_from(&found);
        self.defects.retain(|it, _| self.suspected.contains_key(it));
        (self.suspected, self.ended) = (found, Instant::now());
        self.pause = match self.is_in_doubt() {
            true => FIRST_PAUSE,
            false => longest.min(2 * self.pause),
        };
    }
}

fn read_heads(core: &NodeCore, setup: &UploadSetup) -> TargetDefects {
    // The targets of other regions need not be visible here.
    let streams = LocalStream::all(core);
    let mut unread = BTreeSet::from_iter(streams.values().filter_map(|it| setup.target_of(it)));
    let links = core.host().map(|it| it.link_status()).unwrap_or_default();
    let (targets, mut defects) = (list_text(&setup.targets), TargetDefects::new());
    for node in BTreeSet::from_iter(links.iter().map(|it| it.node)) {
        if unread.is_empty() {
            break;
        }
        let Some(report) = ask_for_report(core, node).filter(|it| it.targets == targets) else {
            continue;
        };
        for (target, head) in report.heads.into_iter().filter(|it| unread.remove(&it.0)) {
            let Ok(repository) = &setup.repositories[target] else {
                continue;
            };
            let reason = match head.is_in(repository) {
                Ok(false) => format!(
                    "{} must be the same storage on all nodes; mount the share everywhere, or name a bucket with s3://",
                    repository.place()
                ),
                Err(Error::Refused(reason)) => reason,
                _ => continue,
            };
            let (own, other) = (own_number(core), node.0);
            let text = format!("node {own} cannot read what node {other} has written: {reason}");
            defects.insert(target, text);
        }
    }
    defects
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_defect_counts_while_rounds_in_a_row_find_it() {
        let mut read_back = ReadBack::new();
        let counts = [true, false, true, true, false].map(|is_found| {
            let found = TargetDefects::from_iter(is_found.then(|| (0, String::new())));
            read_back.note(found, BUCKET_PAUSE);
            (read_back.defects.len(), read_back.is_in_doubt())
        });
        assert_eq!(
            counts,
            [(0, true), (0, false), (0, true), (1, false), (0, false)]
        );
    }
}
