//! [`BackupSupervisor`]: decides which streams this node uploads and checks, and removes what is too old.
//!
//! The members of a group rank by number, the leader last. A member uploads unless one before it has
//! the same targets, and neither fails nor waits for an earlier uploader, which the next one may know.
//! No agreement is needed, since two uploads do no harm.
//!
//! *Invariant: a member leaves no gap in a backup while another one reports no error.*

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_backup::audit::StreamAudit;
use bailiwick_backup::layout::StreamId;
use bailiwick_backup::target::list_text;
use bailiwick_backup::upload::IDLE_REST;
use bailiwick_backup::{BackupKey, Error, Repository};
use bailiwick_cluster::NodeCore;
use bailiwick_group::attention::Condition;
use bailiwick_replication::NodeId;
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{Task, Wait, threads};
use bailiwick_settings::config::BackupSettings;

use super::activity::ClusterActivity;
use super::audits::TargetAudits;
use super::peers::PeerReports;
use super::read_back::ReadBack;
use super::scans::{Inventories, TargetScans};
use super::uploader::{RoundWaiter, UploadSetup, Uploader};
use super::{BackupReport, StreamReport, pruning};
use crate::acl::Users;
use crate::backup::key_file::read_key;
use crate::backup::streams::{LocalStream, own_number, undo_moment};

/// Interval for looking at the streams.
pub(super) const LOOK: Duration = Duration::from_millis(200);
/// Time in which the members before this one get to report on a stream that is new.
const GRACE: Duration = Duration::from_millis(1500);
/// Age of a backup, beyond three intervals, at which it needs attention.
const LATE_AFTER: Duration = Duration::from_secs(30);
const PRUNE_EVERY: Duration = Duration::from_secs(600);
/// Pruning makes several requests for each group, changed or not.
const PRUNE_PAUSE_PER_GROUP: Duration = Duration::from_secs(60);
/// Pruning is reported after this many failures in a row, which are this far apart.
const PRUNE_ATTEMPTS: u32 = 3;
const PRUNE_RETRY: Duration = Duration::from_secs(10);
/// A node may take the cluster for idle this long after a write elsewhere.
const IDLE_DOUBT: Duration = Duration::from_secs(3);
/// The age of a resting stream counts again if its next head is this late.
const REST_OVERRUN: Duration = Duration::from_secs(5);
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
    scans: TargetScans,
    audits: TargetAudits,
    activity: ClusterActivity,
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
    /// `None` unless this node uploads it.
    is_settled: Option<bool>,
    has_other_uploader: bool,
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
            scans: TargetScans::new(),
            audits: TargetAudits::default(),
            activity: ClusterActivity::default(),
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
            (self.read_back, self.scans) = (ReadBack::new(), TargetScans::new());
            for group in self.core.group_replicas.all().values() {
                group.set_backup_age(None);
            }
            self.forget_pruning();
            Task::shared("backup-key").withdraw();
        }
        if self.settings != *settings {
            // What a shorter `backup-keep` has pruned is no loss.
            self.audits = TargetAudits::default();
            self.settings.clone_from(settings);
            self.activity.note_change();
        }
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
            self.activity.observe(&streams, &self.users);
            let longest_rest = self.rest(settings.targets.len());
            let is_idle = self
                .activity
                .is_idle(&self.core, &self.peers, longest_rest, &mut report);
            if let Ok(setup) = &setup {
                setup.set_rest(is_idle.then(|| self.rest(self.inventories().len())));
            }
            self.streams.retain(|id, _| streams.contains_key(id));
            let mut uploaders = self.streams.values().filter_map(|it| it.uploader.as_ref());
            self.has_rival = uploaders.any(|it| it.outcome().has_rival);
            report.streams = (streams
                .iter()
                .map(|(id, it)| self.tend(*id, it, &setup, &report.targets)))
            .collect();
            self.hold_logs(&streams);
            self.peers.share_root_lead(&self.core, &mut report);
        }
        if let Ok(setup) = &setup {
            setup.settings.lock().clone_from(settings);
            report.written_bytes = setup.repositories().map(Repository::written_bytes).sum();
            report.key_ids = setup.key.as_ref().map(BackupKey::ids).unwrap_or_default();
            report.directory = Some(setup.identity.directory);
            report.has_met_earlier_version = setup.identity.has_met_earlier_version();
            for node in setup.identity.witnesses() {
                if let Some((_, report)) = self.peers.of(&self.core, node) {
                    setup.identity.note_report(node, &report);
                }
            }
            let directories = self.peers.root_directories(&self.core);
            *setup.identity.root_directories.lock() = directories.unwrap_or_default();
            let uploaders = self.streams.values().filter_map(|it| it.uploader.as_ref());
            let heads = BTreeMap::from_iter(uploaders.filter_map(|it| it.outcome().head));
            report.heads = Vec::from_iter(heads);
            self.read_back.tend(&self.core, setup);
            // The head may only have been deleted, and a resting node would not write it again in time.
            if self.read_back.is_in_doubt() {
                self.activity.note_change();
            }
            let inventories = self.inventories();
            self.scans.tend(setup, inventories, &mut self.audits);
            let uploaded = self
                .streams
                .iter()
                .filter_map(|(id, it)| Some((*id, it.uploader.as_ref()?.outcome().inventory?.0)));
            self.audits.tend(setup, &uploaded.collect());
            report.check_age_ms = self.scans.checked.elapsed().as_millis() as u64;
            report.prune_error = self.note_pruning();
            self.prune_if_due(setup);
        }
        self.setup = Some(setup);
        Some(report)
    }

    /// Has all uploaders begin a round now, and release the waiters afterwards.
    pub(super) fn call_round(&self, waiters: Vec<RoundWaiter>) {
        if waiters.is_empty() {
            return;
        }
        // The last entries may be ahead of the group's time.
        undo_moment(&self.core);
        let uploaders = self.streams.values().filter_map(|it| it.uploader.as_ref());
        uploaders.for_each(|it| it.call_round(&waiters));
    }

    /// Has this node's uploaders make their last round, and waits for them.
    pub(super) fn finish_own_uploads(&self, waiters: Vec<RoundWaiter>, wait: &Wait) {
        // The last entries may be ahead of the group's time.
        undo_moment(&self.core);
        let uploaders = self.streams.values().filter_map(|it| it.uploader.as_ref());
        await_last_round(uploaders, waiters, wait);
    }

    /// Has the other streams uploaded now, by this node if their uploader does not. A recovery point
    /// needs a majority of each group, which there may not be once this node has left. Returns
    /// whether all streams of this node have reached the target.
    pub(super) fn finish_all_uploads(&self, wait: &Wait) -> bool {
        let Some(Ok(setup)) = &self.setup else {
            return self.setup.is_none();
        };
        let own = |id: &StreamId| self.streams.get(id)?.uploader.as_ref();
        let mut pending = LocalStream::all(&self.core);
        let mut substitutes = BTreeMap::new();
        if !self.has_rival {
            let uploaded = self
                .peers
                .call_uploaders(&self.core, &list_text(&setup.targets));
            pending.retain(|id, _| !uploaded.contains(id));
            let orphaned =
                (pending.iter()).filter(|(id, _)| own(id).is_none_or(Uploader::has_resigned));
            substitutes.extend(orphaned.filter_map(|(id, stream)| {
                Some((
                    *id,
                    Uploader::start(setup.clone(), *id, stream.clone()).ok()?,
                ))
            }));
        }
        let uploaders = Vec::from_iter(
            pending
                .keys()
                .map(|id| substitutes.get(id).or_else(|| own(id))),
        );
        await_last_round(uploaders.iter().flatten().copied(), Vec::new(), wait);
        uploaders
            .iter()
            .all(|it| it.is_some_and(Uploader::has_uploaded_all))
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
            is_settled: None,
            has_other_uploader: false,
        });
        let (audit, keep) = (self.audits.of(id), self.settings.keep);
        let (mut is_due, mut defect) = (true, None);
        let idle = setup.as_ref().ok().and_then(|it| it.idle());
        let (mut is_current, mut is_settled) = (false, None);
        let (mut has_able_member, mut awaits_owner) = (false, false);
        let had_other_uploader = std::mem::take(&mut watched.has_other_uploader);
        for (node, is_before) in others {
            let report = self
                .peers
                .of(&self.core, node)
                .filter(|it| it.1.targets == targets);
            if let (Ok(setup), Some((_, report))) = (setup, &report) {
                setup.identity.note_report(node, report);
            }
            let row = report
                .as_ref()
                .and_then(|(age, it)| Some((*age, it.streams.iter().find(|it| it.id == id)?)));
            is_due &= !is_before
                || row.map_or(watched.since.elapsed() > GRACE, |it| {
                    it.1.error.is_some() || it.1.awaits_owner
                });
            has_able_member |= row.is_some_and(|it| it.1.error.is_none());
            defect = defect.or_else(|| row.filter(|it| it.1.is_uploader)?.1.defect.clone());
            watched.has_other_uploader |=
                row.is_some_and(|it| it.1.is_uploader && it.1.error.is_none());
            if let Some((age, row)) = row.filter(|it| it.1.is_uploader && it.1.is_restorable) {
                is_current |= row.age_ms == 0 && idle.is_some();
                let lag = match row.age_ms {
                    0 => IDLE_DOUBT,
                    ms => Duration::from_millis(ms),
                };
                watched.safe = watched.safe.max(Instant::now().checked_sub(age + lag));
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
            uploader.set_able_member(has_able_member);
            let outcome = uploader.outcome();
            awaits_owner = outcome.awaits_owner;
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
                    "the backup has lost an object; repairing it"
                );
            }
            let earlier = || Some(audit?.loss(stream.now().before(keep))?.to_string());
            (watched.loss, defect) = (outcome.loss.or_else(earlier), outcome.damage);
            is_settled = Some(outcome.is_settled && error.is_none());
            if let (Some(period), Some(safe), Some(true)) = (idle, outcome.safe, is_settled) {
                is_current |= outcome.idle == idle && safe.elapsed() < period.rest + REST_OVERRUN;
            }
            // The other one may have replaced the stub, or begun a generation.
            if had_other_uploader && !watched.has_other_uploader {
                uploader.request_check();
            }
        }
        // A new snapshot is of no use until all streams are sealed after it.
        if std::mem::replace(&mut watched.is_settled, is_settled) != is_settled {
            self.activity.note_change();
        }
        if is_current && watched.safe.is_some() {
            watched.safe = watched.safe.max(Instant::now().checked_sub(IDLE_DOUBT));
        }
        let defects = &self.read_back.defects;
        if let (Ok(setup), false) = (setup, defects.is_empty()) {
            defect = defect.or_else(|| defects.get(&setup.target_of(stream)?).cloned());
        }
        watched.safe = watched.safe.filter(|_| defect.is_none());
        let failure = error.clone().or_else(|| defect.clone());
        match &failure {
            _ if failure == watched.error => {}
            Some(error) => tracing::warn!(stream = title, error, "the backup fails; retrying"),
            None => tracing::info!(stream = title, "the backup has resumed"),
        }
        watched.error = failure;
        StreamReport {
            id,
            title,
            is_uploader: watched.uploader.is_some(),
            is_restorable: watched.safe.is_some(),
            age_ms: match watched.safe {
                Some(_) if is_current => 0,
                safe => (safe.unwrap_or(watched.since).elapsed().as_millis() as u64).max(1),
            },
            lacks_target: error.is_some()
                && setup
                    .as_ref()
                    .is_ok_and(|it| it.target_of(stream).is_none()),
            error,
            awaits_owner,
            fork: watched.fork.clone().filter(|_| watched.uploader.is_some()),
            defect,
            loss: watched.loss.clone().filter(|_| watched.uploader.is_some()),
            intact_ms: audit
                .and_then(StreamAudit::intact_since)
                .map(|it| stream.now().since(it).min(keep).as_millis() as u64),
        }
    }

    /// Has each group keep the log that its backup lacks. Any member may have to upload it.
    fn hold_logs(&self, streams: &BTreeMap<StreamId, LocalStream>) {
        for (id, watched) in &self.streams {
            if let Some(LocalStream::Group(group)) = streams.get(id) {
                group.set_backup_age(Some(watched.safe.map_or(Duration::MAX, |it| it.elapsed())));
            }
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
        let key = Task::shared("backup-key").attempt(|| read_key(path));
        key.is_ok_and(|it| it != setup.key)
    }

    fn inventories(&self) -> Inventories {
        let mut all = Inventories::new();
        let uploaders = self.streams.values().filter_map(|it| it.uploader.as_ref());
        for (target, inventory) in uploaders.filter_map(|it| it.outcome().inventory) {
            all.entry(target).or_default().push(inventory);
        }
        all
    }

    /// The pause between idle rounds on a node that writes to this many targets.
    fn rest(&self, targets: usize) -> Duration {
        let rest = IDLE_REST * targets.max(1) as u32;
        rest.min(self.settings.keep / 4).max(self.settings.interval)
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
            Some(_) => PRUNE_EVERY,
            None if setup.idle().is_some() => Duration::MAX,
            None => PRUNE_EVERY.max(PRUNE_PAUSE_PER_GROUP * self.streams.len() as u32),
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
        // An age leaves out the idle time after the last head.
        let rest = self.rest(setup.targets.len()) + REST_OVERRUN;
        let (core, setup) = (self.core.clone(), setup.clone());
        let prune = move || pruning::prune(&core, &setup, now, keep, rest);
        self.pruned_at = Instant::now();
        self.pruning = threads::spawn_with_result("backup-prune", prune).ok();
    }
}

fn await_last_round<'a>(
    uploaders: impl Iterator<Item = &'a Uploader> + Clone,
    waiters: Vec<RoundWaiter>,
    wait: &Wait,
) {
    uploaders.clone().for_each(|it| it.finish(&waiters));
    drop(waiters);
    while !uploaders.clone().all(Uploader::has_ended) && wait.again() {}
}
