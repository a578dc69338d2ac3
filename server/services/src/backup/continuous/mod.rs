//! The continuous backup of a node: the setting `backup-to`.
//!
//! One thread (`supervisor`) follows the settings, and decides by the reports of the other members
//! (`peers`) which streams this node uploads. Each of these has a thread of its own (`uploader`).
//! `read_back` makes sure that all nodes write to the same place, and `scans` that it loses nothing.
//! `audits` does that for earlier moments.
//! `activity` lets all of them rest while the cluster is idle, and `leaders` lets quiet groups rest.
//!
//! *Invariant: no thread that clients or groups need ever waits for a target.*

mod activity;
mod audits;
mod identity;
mod leaders;
mod peers;
mod pruning;
mod read_back;
mod scans;
mod supervisor;
mod uploader;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::upload::WrittenHead;
use bailiwick_cluster::NodeCore;
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Wait, threads, wait};
use bailiwick_settings::config::BackupSettings;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::capture::Captures;
use crate::acl::Users;
use crate::backup::streams::moment_of_change;
use supervisor::BackupSupervisor;
use uploader::RoundWaiter;

/// Time that a shutdown leaves for the last entries to reach the target.
const LAST_UPLOAD: Duration = Duration::from_secs(3);
/// Time that another node's shutdown is kept waiting for this node's uploads.
const CALLED_UPLOAD: Duration = Duration::from_secs(2);
/// Time that a shutdown leaves other nodes to call for its last round.
const CALLERS_GATHER: Duration = Duration::from_millis(100);
/// Part of a shutdown after which a lost group no longer holds up the uploads of other nodes.
const OWN_UPLOADS_FIRST: Duration = Duration::from_secs(1);
/// Interval for looking whether the last uploads have ended.
const LOOK_AT_SHUTDOWN: Duration = Duration::from_millis(1);

/// The backups of a node.
#[derive(Default)]
pub struct Backups {
    pub captures: Captures,
    report: ArcSwapOption<BackupReport>,
    is_closed: AtomicBool,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Whether the thread has ended with the last writes uploaded.
    has_uploaded_all: AtomicBool,
    /// Callers that the supervisor has not yet passed on; `None` unless uploads may follow.
    waiters: Mutex<Option<Vec<RoundWaiter>>>,
}

/// The state of a node's continuous backup. Other nodes read it, so fields may only be added.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupReport {
    pub targets: String,
    /// The age from which a stream is late.
    pub late_after_ms: u64,
    pub written_bytes: u64,
    /// Identifies the node's data directory in the heads that it writes.
    pub(crate) directory: Option<u64>,
    /// True if the node has just had a link to one of a version that writes unmarked heads.
    pub(crate) has_met_earlier_version: bool,
    /// See [`bailiwick_backup::BackupKey::ids`]; empty without encryption.
    pub key_ids: Vec<u32>,
    pub streams: Vec<StreamReport>,
    /// Why old objects stay in the target.
    pub prune_error: Option<String>,
    /// A head for each target that the node writes to, with the target's number.
    pub(crate) heads: Vec<(usize, WrittenHead)>,
    /// The time since the last complete scan of the node's uploads began.
    pub check_age_ms: u64,
    /// True if something has just changed on this node.
    pub(crate) is_active: bool,
    /// True if a node that this one asks is active, or if silent ones may be.
    pub(crate) sees_activity: bool,
    /// Whether moments differ from the root group's wall time; only from its uploader.
    pub(crate) root_has_lead: Option<bool>,
    /// Read for each request of another node.
    leased: leaders::LeasedPositions,
}

/// A stream that the node has, whichever member uploads it.
#[derive(Clone, Serialize, Deserialize)]
pub struct StreamReport {
    pub(crate) id: StreamId,
    pub title: String,
    pub is_uploader: bool,
    /// False until there is a moment to go back to.
    pub is_restorable: bool,
    /// The age of the last such moment; before the first, the time since the backup began.
    /// 0 while the cluster is idle and nothing has changed since that moment.
    pub age_ms: u64,
    /// What keeps this node from uploading it.
    pub error: Option<String>,
    /// True if this node cannot tell whether the last uploader was a copy, and waits for it to end.
    #[serde(default)]
    pub(crate) awaits_owner: bool,
    /// True if its rules allow none of the targets, so that pruning need not wait for it.
    #[serde(default)]
    pub(crate) lacks_target: bool,
    /// Describes the two histories that the target has of it.
    pub fork: Option<String>,
    /// Why it cannot be restored even if uploads succeed. Unlike an error, it makes no member take over.
    pub defect: Option<String>,
    /// The last object that the target has lost, which earlier moments may need.
    pub loss: Option<String>,
    /// How far back the target has all of its objects, once this node has audited it.
    pub intact_ms: Option<u64>,
}

impl StreamReport {
    /// What an operator has to look into.
    pub fn failure(&self) -> Option<&str> {
        self.error.as_deref().or(self.defect.as_deref())
    }
}

impl Backups {
    /// Follows the settings from now on.
    pub fn start(
        self: &Arc<Self>,
        core: Arc<NodeCore>,
        users: Arc<Users>,
        settings: impl Fn() -> BackupSettings + Send + 'static,
    ) {
        let (this, clock_core) = (self.clone(), core.clone());
        users.record_changes(Box::new(move || moment_of_change(&clock_core)));
        *self.waiters.lock() = Some(Vec::new());
        let run = move || {
            let mut supervisor = BackupSupervisor::new(core.clone(), users);
            while !this.is_closed.load(Ordering::Acquire) {
                this.captures.expire();
                let waiters = this.waiters.lock().replace(Vec::new());
                let report = supervisor.look(&settings());
                supervisor.call_round(waiters.unwrap_or_default());
                let pause = if report.is_some() {
                    supervisor::LOOK
                } else {
                    10 * supervisor::LOOK
                };
                this.report.store(report.map(Arc::new));
                std::thread::park_timeout(pause);
            }
            // The members of a cluster often stop together. One round can serve all of them.
            let uploads = |it: Arc<BackupReport>| it.streams.iter().any(|it| it.is_uploader);
            if core.host().is_some() && this.report().is_some_and(uploads) {
                wait::throttle(CALLERS_GATHER);
            }
            // A round does not cover the writes of later callers, so they upload by themselves.
            let waiters = this.waiters.lock().take();
            // A group may have been created since the last look.
            supervisor.look(&settings());
            let wait = Wait::at_most(OWN_UPLOADS_FIRST).every(LOOK_AT_SHUTDOWN);
            supervisor.finish_own_uploads(waiters.unwrap_or_default(), &wait);
            let wait = Wait::unlimited().every(LOOK_AT_SHUTDOWN);
            let is_complete = supervisor.finish_all_uploads(&wait);
            this.has_uploaded_all.store(is_complete, Ordering::Release);
        };
        *self.thread.lock() = Some(threads::spawn_early("backup", run));
    }

    /// Has the settings looked at now.
    pub fn wake(&self) {
        self.thread
            .lock()
            .iter()
            .for_each(|it| it.thread().unpark());
    }

    /// `None` without `backup-to`.
    pub fn report(&self) -> Option<Arc<BackupReport>> {
        self.report.load_full()
    }

    /// The report for another node.
    pub fn report_for_peer(&self, core: &NodeCore) -> Option<BackupReport> {
        let report = BackupReport::clone(&*self.report()?);
        Some(BackupReport {
            leased: leaders::leased_positions(core),
            ..report
        })
    }

    /// Uploads all writes so far without waiting for the interval, if the target is quick enough.
    /// Blocks. Returns the streams that were uploaded, for another node.
    pub fn upload_now(&self) -> Vec<StreamId> {
        let (waiter, uploaded) = mpsc::channel();
        match &mut *self.waiters.lock() {
            Some(waiters) => waiters.push(waiter),
            None => return Vec::new(),
        }
        self.wake();
        let until = Instant::now() + CALLED_UPLOAD;
        let next = || {
            uploaded
                .recv_timeout(until.saturating_duration_since(Instant::now()))
                .ok()
        };
        std::iter::from_fn(next).collect()
    }

    /// Uploads the last entries, if the target is quick enough.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.wake();
        let Some(thread) = self.thread.lock().take() else {
            return;
        };
        let wait = Wait::at_most(LAST_UPLOAD).every(LOOK_AT_SHUTDOWN);
        while !thread.is_finished() && wait.again() {}
        if !self.has_uploaded_all.load(Ordering::Acquire) {
            tracing::warn!("the last writes may not be in the backup yet");
        }
    }
}
