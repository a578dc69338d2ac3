//! [`BackupSupervisor`]: decides which streams this node uploads and checks, and removes what is too old.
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

use super::peers::{PeerReports, oldest_backup};
use super::read_back::ReadBack;
use super::uploader::{UploadSetup, Uploader};
use super::{BackupReport, StreamReport};
use crate::acl::Users;
use crate::backup::key_file::read_key;
use crate::backup::streams::{LocalStream, all_groups, database_of, own_number, undo_moment};

/// Interval for looking at the streams.
pub(super) const LOOK: Duration = Duration::from_millis(200);
/// Time in which the members before this one get to report on a stream that is new.
const GRACE: Duration = Duration::from_millis(1500);
/// Age of a backup, beyond three intervals, at which it needs attention.
const LATE_AFTER: Duration = Duration::from_secs(30);
const PRUNE_EVERY: Duration = Duration::from_secs(600);
/// Pruning is reported after this many failures in a row, which are this far apart.
const PRUNE_ATTEMPTS: u32 = 3;
const PRUNE_RETRY: Duration = Duration::from_secs(10);
/// The node checks one stream at a time, so the requests do not grow with the number of groups.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// The same once no stream has had an entry for `IDLE_AFTER`.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(300);
const IDLE_AFTER: Duration = Duration::from_secs(45);
const READ_KEY_EVERY: Duration = Duration::from_secs(1);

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
    pruning: Option<JoinHandle<Result<(), Error>>>,
    /// The number of failures in a row, and the last.
    prune_failure: Option<(u32, Error)>,
    read_back: ReadBack,
    checked_at: Instant,
    /// When this node last uploaded an entry.
    changed_at: Instant,
    key_read_at: Instant,
}

struct WatchedStream {
    since: Instant,
    /// When the last safe moment was.
    safe: Option<Instant>,
    uploader: Option<Uploader>,
    /// The error that was logged last.
    error: Option<String>,
    fork: Option<String>,
    loss: Option<String>,
    index: Option<u64>,
    checked_at: Option<Instant>,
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
            prune_failure: None,
            read_back: ReadBack::new(),
            checked_at: Instant::now(),
            changed_at: Instant::now(),
            key_read_at: Instant::now(),
        }
    }

    /// Starts and stops uploaders; `None` if there is no target.
    pub(super) fn look(&mut self, settings: &BackupSettings) -> Option<BackupReport> {
        if (&settings.targets, &settings.key_file)
            != (&self.settings.targets, &self.settings.key_file)
            || self.has_new_key()
        {
            (self.setup, self.streams) = (None, BTreeMap::new());
            self.read_back = ReadBack::new();
            self.forget_pruning();
            Task::shared("backup-key").withdraw();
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
            let uploaders = self.streams.values().filter_map(|it| it.uploader.as_ref());
            let heads = BTreeMap::from_iter(uploaders.filter_map(|it| it.outcome().head));
            report.heads = Vec::from_iter(heads);
            self.read_back.tend(&self.core, setup);
            self.check_if_due();
            report.prune_error = self.note_pruning();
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
            loss: None,
            index: None,
            checked_at: None,
        });
        let (mut is_due, mut defect) = (true, None);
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
            defect = defect.or_else(|| row.filter(|it| it.1.is_uploader)?.1.defect.clone());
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
            if let Some(loss) = outcome
                .loss
                .as_ref()
                .filter(|_| outcome.loss != watched.loss)
            {
                tracing::warn!(
                    stream = title,
                    loss,
                    "the backup has lost an object, and is repaired"
                );
            }
            (watched.loss, defect) = (outcome.loss, outcome.damage);
            if outcome.index.is_some() && outcome.index != watched.index {
                (watched.index, self.changed_at) = (outcome.index, Instant::now());
            }
        }
        let defects = &self.read_back.defects;
        if let (Ok(setup), false) = (setup, defects.is_empty()) {
            defect = defect.or_else(|| defects.get(&setup.target_of(stream)?).cloned());
        }
        watched.safe = watched.safe.filter(|_| defect.is_none());
        let failure = error.clone().or_else(|| defect.clone());
        match &failure {
            _ if failure == watched.error => {}
            Some(error) => tracing::warn!(
                stream = title,
                error,
                "the backup fails, and is tried again"
            ),
            None => tracing::info!(stream = title, "the backup goes on"),
        }
        watched.error = failure;
        StreamReport {
            id,
            title,
            is_uploader: watched.uploader.is_some(),
            is_restorable: watched.safe.is_some(),
            age_ms: watched.safe.unwrap_or(watched.since).elapsed().as_millis() as u64,
            error,
            fork: watched.fork.clone().filter(|_| watched.uploader.is_some()),
            defect,
            loss: watched.loss.clone().filter(|_| watched.uploader.is_some()),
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

    /// A file that cannot be read may be in the middle of its replacement, so the key stays.
    fn has_new_key(&mut self) -> bool {
        let (Some(Ok(setup)), path) = (&self.setup, &self.settings.key_file) else {
            return false;
        };
        if path.is_empty() || self.key_read_at.elapsed() < READ_KEY_EVERY {
            return false;
        }
        self.key_read_at = Instant::now();
        // A pipe can be read only once.
        if std::fs::metadata(path).is_ok_and(|it| !it.is_file()) {
            return false;
        }
        let key = Task::shared("backup-key").record(read_key(path));
        key.is_ok_and(|it| it != setup.key)
    }

    /// Gives the turn to the stream that has waited longest.
    fn check_if_due(&mut self) {
        let own = Vec::from_iter(self.streams.values_mut().filter(|it| it.uploader.is_some()));
        let pause = match self.changed_at.elapsed() < IDLE_AFTER {
            true => CHECK_EVERY,
            false => IDLE_CHECK_EVERY,
        };
        let share_of_keep = self.settings.keep / (4 * own.len().max(1) as u32);
        if self.checked_at.elapsed() >= pause.min(share_of_keep)
            && let Some(next) = own.into_iter().min_by_key(|it| it.checked_at)
        {
            next.uploader.iter().for_each(Uploader::request_check);
            self.checked_at = Instant::now();
            next.checked_at = Some(self.checked_at);
        }
    }

    fn forget_pruning(&mut self) {
        (self.pruning, self.prune_failure) = (None, None);
        Task::shared("backup-prune").withdraw();
    }

    /// Takes the outcome of pruning that has ended, and returns a failure that persists.
    fn note_pruning(&mut self) -> Option<String> {
        if let Some(thread) = self.pruning.take_if(|it| it.is_finished()) {
            let outcome = thread.join().expect("a panic ends the process");
            let earlier = self.prune_failure.take().map_or(0, |it| it.0);
            if let Err(error) = Task::shared("backup-prune").record(outcome) {
                tracing::warn!(%error, "old parts of the backup cannot be removed");
                self.prune_failure = Some((earlier + 1, error));
            }
        }
        // Only uploaders prune, so nothing else would end the failure.
        if self.prune_failure.is_some() && self.streams.values().all(|it| it.uploader.is_none()) {
            self.forget_pruning();
        }
        let (count, error) = self.prune_failure.as_ref()?;
        (*count >= PRUNE_ATTEMPTS)
            .then(|| format!("old parts of the backup cannot be removed: {error}"))
    }

    fn prune_if_due(&mut self, setup: &Arc<UploadSetup>) {
        let keep = self.settings.keep;
        let pause = match self.prune_failure {
            Some((..PRUNE_ATTEMPTS, _)) => PRUNE_RETRY,
            _ => PRUNE_EVERY,
        };
        if self.has_rival
            || self.pruned_at.elapsed() < pause.min(keep / 4)
            || self.pruning.is_some()
        {
            return;
        }
        // The backup's own time counts, so a node with a wrong clock removes nothing early.
        let uploaders = self.streams.values().filter_map(|it| it.uploader.as_ref());
        let Some(now) = uploaders.filter_map(|it| it.outcome().moment).min() else {
            return;
        };
        let (core, setup) = (self.core.clone(), setup.clone());
        let prune = move || -> Result<(), Error> {
            let database = database_of(&core)?;
            // The target of another region may be closed to this node.
            let own = setup
                .repositories()
                .filter(|it| retention::is_owner(it, database));
            let own = Vec::from_iter(own.cloned());
            // The uploads report a target that is gone, and notice its return sooner.
            if own.is_empty() {
                return Ok(());
            }
            let catalog = Catalog::read(&own)?;
            let mut groups = Vec::from_iter(all_groups(&core).into_keys());
            let live = Vec::from_iter(groups.iter().copied().map(StreamId::Group));
            // The last common moment also depends on the groups in targets that cannot be read here.
            let spans = catalog.spans();
            let is_unseen = |id: u32| spans.get(&StreamId::Group(id)).is_none_or(Vec::is_empty);
            groups.retain(|id| own.len() < setup.targets.len() && is_unseen(*id));
            let Some(age) = oldest_backup(&core, &groups) else {
                tracing::warn!(
                    "old parts of the backup are kept, since a group and its target are out of reach"
                );
                return Ok(());
            };
            retention::prune(&catalog, &live, catalog.older_than(keep.max(age), now))
        };
        self.pruned_at = Instant::now();
        self.pruning = threads::spawn_with_result("backup-prune", prune).ok();
    }
}
