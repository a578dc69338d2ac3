//! [`BackupSupervisor`]: decides which streams this node uploads, and removes what is too old.
//!
//! The members of a group rank by number, the leader last. A member uploads unless one before it has
//! the same targets and reports no error. No agreement is needed, since two uploads do no harm.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bailiwick_backup::catalog::Catalog;
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::target::list_text;
use bailiwick_backup::{Error, Repository, retention};
use bailiwick_cluster::NodeCore;
use bailiwick_group::attention::Condition;
use bailiwick_replication::NodeId;
use bailiwick_runtime::{Task, Wait, threads};
use bailiwick_settings::config::BackupSettings;

use super::peers::PeerReports;
use super::uploader::{UploadSetup, Uploader};
use super::{BackupReport, StreamReport};
use crate::acl::Users;
use crate::backup::streams::{LocalStream, all_groups, database_of, own_number, undo_moment};

/// Interval for looking at the streams.
pub(super) const LOOK: Duration = Duration::from_millis(200);
/// Time in which the members before this one get to report on a stream that is new.
const GRACE: Duration = Duration::from_millis(1500);
/// Age of a backup, beyond three intervals, at which it needs attention.
const LATE_AFTER: Duration = Duration::from_secs(30);
const PRUNE_EVERY: Duration = Duration::from_secs(600);

pub(super) struct BackupSupervisor {
    core: Arc<NodeCore>,
    users: Arc<Users>,
    settings: BackupSettings,
    setup: Option<Result<Arc<UploadSetup>, Error>>,
    streams: BTreeMap<StreamId, WatchedStream>,
    peers: PeerReports,
    /// True if this node may be a copy, which must neither add streams to the target nor prune it.
    has_rival: bool,
    pruned_at: Instant,
    pruning: Option<JoinHandle<()>>,
}

struct WatchedStream {
    since: Instant,
    /// When the last safe moment was.
    safe: Option<Instant>,
    uploader: Option<Uploader>,
    /// The error that was logged last.
    error: Option<String>,
    fork: Option<String>,
}

impl BackupSupervisor {
    pub(super) fn new(core: Arc<NodeCore>, users: Arc<Users>) -> Self {
        Self {
            core,
            users,
            settings: BackupSettings::default(),
            setup: None,
            streams: BTreeMap::new(),
            peers: PeerReports::default(),
            has_rival: false,
            pruned_at: Instant::now(),
            pruning: None,
        }
    }

    /// Starts and stops uploaders; `None` if there is no target.
    pub(super) fn look(&mut self, settings: &BackupSettings) -> Option<BackupReport> {
        if (&settings.targets, &settings.key_file)
            != (&self.settings.targets, &self.settings.key_file)
        {
            (self.setup, self.streams) = (None, BTreeMap::new());
            Task::shared("backup-prune").withdraw();
        }
        self.settings.clone_from(settings);
        settings.targets.first()?;
        // A key file may appear later.
        let kept = self.setup.take().filter(Result::is_ok);
        let setup = kept
            .unwrap_or_else(|| UploadSetup::new(&self.core, &self.users, settings).map(Arc::new));
        let mut report = BackupReport {
            targets: list_text(&settings.targets),
            late_after_ms: (LATE_AFTER + 3 * settings.interval).as_millis() as u64,
            ..BackupReport::default()
        };
        if !self.core.attention.has(Condition::Loading) {
            let streams = LocalStream::all(&self.core);
            self.streams.retain(|id, _| streams.contains_key(id));
            let mut uploaders = self.streams.values().filter_map(|it| it.uploader.as_ref());
            self.has_rival = uploaders.any(|it| it.outcome().has_rival);
            report.streams = (streams
                .iter()
                .map(|(id, it)| self.tend(*id, it, &setup, &report.targets)))
            .collect();
        }
        if let Ok(setup) = &setup {
            setup.settings.lock().clone_from(settings);
            report.written_bytes = setup.repositories().map(Repository::written_bytes).sum();
            report.directory = Some(setup.identity.directory);
            self.prune_if_due(setup);
        }
        self.setup = Some(setup);
        Some(report)
    }

    /// Waits for the last uploads.
    pub(super) fn finish(self) {
        // The last entries may be ahead of the group's time.
        undo_moment(&self.core);
        let uploaders = Vec::from_iter(self.streams.into_values().filter_map(|it| it.uploader));
        uploaders.iter().for_each(Uploader::finish);
        let wait = Wait::unlimited().every(Duration::from_millis(1));
        while !uploaders.iter().all(Uploader::has_ended) && wait.again() {}
    }

    fn tend(
        &mut self,
        id: StreamId,
        stream: &LocalStream,
        setup: &Result<Arc<UploadSetup>, Error>,
        targets: &str,
    ) -> StreamReport {
        let (others, title) = (self.other_members(stream), stream.title(&self.core));
        let watched = self.streams.entry(id).or_insert_with(|| WatchedStream {
            since: Instant::now(),
            safe: None,
            uploader: None,
            error: None,
            fork: None,
        });
        let mut is_due = true;
        for (node, is_before) in others {
            let report = self
                .peers
                .of(&self.core, node)
                .filter(|it| it.1.targets == targets);
            if let (Ok(setup), Some(directory)) =
                (setup, report.as_ref().and_then(|it| it.1.directory))
            {
                setup.identity.members.lock().insert(node, directory);
            }
            let row = report
                .as_ref()
                .and_then(|(age, it)| Some((*age, it.streams.iter().find(|it| it.id == id)?)));
            is_due &= !is_before
                || row.map_or(watched.since.elapsed() > GRACE, |it| it.1.error.is_some());
            if let Some((age, row)) = row.filter(|it| it.1.is_uploader && it.1.is_restorable) {
                watched.safe = watched
                    .safe
                    .max(Instant::now().checked_sub(age + Duration::from_millis(row.age_ms)));
            }
        }
        watched.uploader.take_if(|it| it.has_ended());
        let mut error = setup.as_ref().err().map(Error::to_string);
        if self.has_rival && is_due && watched.uploader.is_none() {
            error = Some("another process with this database is using the target".to_owned());
        } else if let (None, Ok(setup), true) = (&watched.uploader, setup, is_due) {
            match Uploader::start(setup.clone(), id, stream.clone()) {
                Ok(uploader) => watched.uploader = Some(uploader),
                Err(failure) => error = Some(failure.to_string()),
            }
        }
        if let Some(uploader) = &watched.uploader {
            uploader.set_due(is_due);
            let outcome = uploader.outcome();
            watched.safe = if outcome.is_starting_over {
                None
            } else {
                watched.safe.max(outcome.safe)
            };
            error = outcome.error;
            if let Some(fork) = outcome
                .fork
                .as_ref()
                .filter(|_| outcome.fork != watched.fork)
            {
                tracing::error!("{fork}");
            }
            watched.fork = outcome.fork;
        }
        match &error {
            _ if error == watched.error => {}
            Some(error) => tracing::warn!(
                stream = title,
                error,
                "the backup fails, and is tried again"
            ),
            None => tracing::info!(stream = title, "the backup goes on"),
        }
        watched.error.clone_from(&error);
        StreamReport {
            id,
            title,
            is_uploader: watched.uploader.is_some(),
            is_restorable: watched.safe.is_some(),
            age_ms: watched.safe.unwrap_or(watched.since).elapsed().as_millis() as u64,
            error,
            fork: watched.fork.clone().filter(|_| watched.uploader.is_some()),
        }
    }

    /// The other members of a group, and whether they rank before this node.
    fn other_members(&self, stream: &LocalStream) -> Vec<(NodeId, bool)> {
        let (LocalStream::Group(group), Some(cluster_node)) = (stream, self.core.cluster_node())
        else {
            return Vec::new();
        };
        let (own, view) = (
            NodeId(own_number(&self.core)),
            cluster_node.directory.view(),
        );
        let rank = |node| (Some(node) == group.standing().leader(), node);
        let members = view
            .group(group.id())
            .into_iter()
            .flat_map(|it| &it.members);
        members
            .filter(|it| it.node != own)
            .map(|it| (it.node, rank(it.node) < rank(own)))
            .collect()
    }

    fn prune_if_due(&mut self, setup: &Arc<UploadSetup>) {
        let keep = self.settings.keep;
        if self.has_rival
            || self.pruned_at.elapsed() < PRUNE_EVERY.min(keep / 4)
            || self.pruning.as_ref().is_some_and(|it| !it.is_finished())
        {
            return;
        }
        // The backup's own time counts, so a node with a wrong clock removes nothing early.
        let uploaders = self.streams.values().filter_map(|it| it.uploader.as_ref());
        let Some(now) = uploaders.filter_map(|it| it.outcome().moment).min() else {
            return;
        };
        let (core, setup) = (self.core.clone(), setup.clone());
        let prune = move || {
            let database = database_of(&core)?;
            // The target of another region may be closed to this node.
            let own = setup
                .repositories()
                .filter(|it| retention::is_owner(it, database));
            let live = Vec::from_iter(all_groups(&core).into_keys().map(StreamId::Group));
            retention::prune(
                &Catalog::read(&Vec::from_iter(own.cloned()))?,
                &live,
                now.before(keep),
            )
        };
        let run = move || {
            Task::shared("backup-prune").record(prune()).unwrap_or_else(
                |error: Error| tracing::warn!(%error, "old parts of the backup cannot be removed"),
            )
        };
        self.pruned_at = Instant::now();
        self.pruning = threads::spawn("backup-prune", run).ok();
    }
}
