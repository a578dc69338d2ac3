//! Finds the work that the leader of a home group has to do for its open prefixes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_authority::authority::{
    AfterClosing, Authority, OpenRecord, OpenStage, Phase, is_reclaimed,
};
use bailiwick_cluster::node_core::NodeCore;
use bailiwick_cluster::open_replicas::OpenService;
use bailiwick_directory::directory::record::Topic;
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Task, rare, threads, wait};
use bailiwick_state_machine::commands::Outcome;

use super::job::OpenJob;
use super::settings::OpenSettings;
use super::{drain, fill};
use crate::handoff::order::{self, Decision};

/// Pause before a job is tried again.
const REST: Duration = Duration::from_millis(100);

type Duty = fn(&mut OpenJob) -> Outcome;

/// The running jobs, at most one for each prefix. They end by themselves with the node.
#[derive(Default)]
pub(super) struct OpenDuties(BTreeMap<Vec<u8>, DutyAttempt>);

struct DutyAttempt {
    thread: JoinHandle<()>,
    /// Passed on to the next attempt, as long as there is a duty.
    task: Arc<Task>,
}

impl OpenDuties {
    /// Starts the jobs that are needed and not running.
    pub(super) fn look(&mut self, service: &Arc<OpenService>, node: &Arc<NodeCore>) {
        let (mut ended, running): (BTreeMap<_, _>, _) = std::mem::take(&mut self.0)
            .into_iter()
            .partition(|(_, attempt)| attempt.thread.is_finished());
        self.0 = running;
        let Some(view) = node.cluster_node().map(|it| it.directory.snapshot()) else {
            return;
        };
        for (_, known) in view.open().records() {
            let group = node.group_replicas.get(view.home(&known.prefix).1.group);
            let Some(group) =
                group.filter(|it| it.standing().leads() && !self.0.contains_key(&known.prefix))
            else {
                continue;
            };
            let found = group
                .state_unless_held()
                .and_then(|state| duty_of(&state.authority, known));
            let Some((duty, record)) = found else {
                continue;
            };
            let mut job = OpenJob {
                service: service.clone(),
                node: node.clone(),
                group,
                record,
            };
            let task = ended
                .remove(&known.prefix)
                .map_or_else(|| Arc::new(Task::new("open-job")), |attempt| attempt.task);
            let recorder = task.clone();
            let started = threads::spawn("open-job", move || {
                let outcome = duty(&mut job).map_err(|error| {
                    format!("prefix '{}': {error}", job.record.prefix.escape_ascii())
                });
                if let Err(error) = recorder.record(outcome) {
                    rare::mark("open-job-retried");
                    tracing::debug!(error, "trying again");
                }
                wait::pause(REST);
            });
            // Without a thread, the next look tries again.
            self.0
                .extend(started.map(|thread| (known.prefix.clone(), DutyAttempt { thread, task })));
        }
    }
}

/// Returns the work for a prefix whose record in the directory is `known`, and where it begins.
fn duty_of(authority: &Authority, known: &OpenRecord) -> Option<(Duty, OpenRecord)> {
    let record = authority.open_record(&known.prefix)?;
    let stays = authority.domain(&known.prefix)?.owned?.phase == Phase::Serving;
    let duty: Duty = match record.stage {
        OpenStage::Filling | OpenStage::Frozen => fill::run,
        OpenStage::Draining | OpenStage::Sealed => drain::run,
        OpenStage::Open
            if OpenSettings::of(&record)?
                .nodes
                .iter()
                .any(|it| it.weight == 0) =>
        {
            dismiss
        }
        OpenStage::Closed if stays && record.after != AfterClosing::Stay => pass_on,
        OpenStage::Closed
            if record.settings.is_empty()
                && known.stage.is_open()
                && is_reclaimed(known.epoch(), record.epoch()) =>
        {
            return Some((
                adopt,
                OpenRecord {
                    version: record.version,
                    ..known.clone()
                },
            ));
        }
        OpenStage::Open | OpenStage::Closed => return None,
    };
    Some((duty, record))
}

/// Removes the leaving nodes once they have handed over their keys.
fn dismiss(job: &mut OpenJob) -> Outcome {
    job.wait_for_nodes(|report| report.is_settled)?;
    let mut settings = OpenSettings::of(&job.record).unwrap_or_default();
    settings.nodes.retain(|node| node.weight > 0);
    job.log(OpenRecord {
        settings: settings.encode(),
        ..job.record.next(OpenStage::Open)
    })
}

/// Takes over a prefix that was reclaimed from a lost home group, which had none of its keys.
fn adopt(job: &mut OpenJob) -> Outcome {
    job.log(OpenRecord {
        after: AfterClosing::Stay,
        ..job.record.next(OpenStage::Open)
    })
}

/// Moves or drops a closed prefix. Its last record is signed first, while this group still may.
fn pass_on(job: &mut OpenJob) -> Outcome {
    let OpenRecord {
        prefix,
        version,
        after,
        ..
    } = &job.record;
    let is_published = order::cluster_node(&job.node)?
        .directory
        .with_store(|store| {
            let signed = store.record(&Topic::Open(prefix.clone()));
            signed.is_some_and(|signed| signed.record().sequence() == *version)
        });
    match *after {
        AfterClosing::Drop if is_published => {
            order::log_decision(&job.node, prefix, Decision::Drop)
        }
        AfterClosing::Move(to) if is_published => {
            order::log_decision(&job.node, prefix, Decision::Move(to))
        }
        _ => Ok(()),
    }
}
