//! [`Uploader`]: the thread that brings one stream to its target.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bailiwick_backup::layout::StreamId;
use bailiwick_backup::moment::Moment;
use bailiwick_backup::target::{Location, Target, choose};
use bailiwick_backup::upload::{
    HeadSharing, Inventory, NodeHeadWriter, Permit, Upload, WrittenHead,
};
use bailiwick_backup::{BackupKey, Error, Repository};
use bailiwick_cluster::NodeCore;
use bailiwick_replication::Feature;
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_runtime::{threads, wait};
use bailiwick_settings::config::BackupSettings;
use parking_lot::Mutex;

use super::identity::UploaderIdentity;
use super::leaders::LeaderPositions;
use crate::acl::Users;
use crate::backup::content::refused;
use crate::backup::key_file::read_key;
use crate::backup::streams::{LocalStream, TappedStream};

/// Interval for looking whether the thread is still wanted.
const LOOK: Duration = Duration::from_millis(100);
/// Pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A step that takes longer counts as an error, so that another member tries.
const STALLED_AFTER: Duration = Duration::from_secs(15);
/// Time that is added for each byte that the node is uploading, since a target does not show the
/// progress of an object. It suits a line of 4 Mbit/s.
const UPLOAD_US_PER_BYTE: u64 = 2;
/// Space that a target on the node's own disk leaves to the log, beside room for two checkpoints.
const SPARED_BYTES: u64 = 64 << 20;
/// The longest wait for the heads of other streams. It must not make an owner seem gone.
const HEAD_PATIENCE: Duration = Duration::from_secs(2);

/// Keeps a caller waiting until all its copies are dropped. It is sent each stream whose latest
/// writes have reached the target.
pub(super) type RoundWaiter = Sender<StreamId>;

/// A time in which nothing has changed in the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct IdlePeriod {
    since: Instant,
    /// The pause between rounds.
    pub(super) rest: Duration,
}

/// What the uploaders of a node share.
pub(super) struct UploadSetup {
    core: Arc<NodeCore>,
    users: Arc<Users>,
    pub(super) identity: Arc<UploaderIdentity>,
    pub(super) key: Option<BackupKey>,
    pub(super) targets: Vec<Target>,
    pub(super) repositories: Vec<Result<Repository, Error>>,
    pub(super) settings: Mutex<BackupSettings>,
    pub(super) node_heads: Vec<Option<Arc<NodeHeadWriter>>>,
    leaders: Arc<LeaderPositions>,
    created: Instant,
    idle: Mutex<Option<IdlePeriod>>,
}

/// How an upload goes.
#[derive(Clone, Default)]
pub(super) struct UploadOutcome {
    /// The last safe moment, and when that was.
    pub(super) moment: Option<Moment>,
    pub(super) safe: Option<Instant>,
    /// True if the target is known to have nothing that could be restored.
    pub(super) is_starting_over: bool,
    pub(super) error: Option<String>,
    /// True if a process outside this cluster uploads the stream.
    pub(super) has_rival: bool,
    /// See [`Upload::awaits_owner`].
    pub(super) awaits_owner: bool,
    pub(super) fork: Option<String>,
    pub(super) damage: Option<String>,
    pub(super) loss: Option<String>,
    /// With the number of its target.
    pub(super) head: Option<(usize, WrittenHead)>,
    pub(super) inventory: Option<(usize, Arc<Inventory>)>,
    /// See [`Upload::is_settled`].
    pub(super) is_settled: bool,
    /// The period in which the round began.
    pub(super) idle: Option<IdlePeriod>,
    /// The start of the step that is under way.
    busy_since: Option<Instant>,
}

#[derive(Default)]
struct UploaderFlags {
    outcome: Mutex<UploadOutcome>,
    /// Another member is to go on, once the snapshot under way is written.
    is_relieved: AtomicBool,
    /// Another member reports no error, so it uploads what this one cannot.
    has_able_member: AtomicBool,
    /// The thread ends after one more round.
    is_finishing: AtomicBool,
    is_dropped: AtomicBool,
    is_check_requested: AtomicBool,
    /// Whether the last round has brought all writes to the target; unset until it has ended.
    last_round: OnceLock<bool>,
    /// They are released after the next round.
    waiters: Mutex<Vec<RoundWaiter>>,
}

impl UploaderFlags {
    /// Whether the next round is not to wait for the interval.
    fn is_called(&self) -> bool {
        self.is_finishing.load(Ordering::Acquire) || !self.waiters.lock().is_empty()
    }
}

/// The thread ends soon after this is dropped.
pub(super) struct Uploader {
    setup: Arc<UploadSetup>,
    flags: Arc<UploaderFlags>,
    thread: JoinHandle<()>,
}

struct UploadLoop {
    setup: Arc<UploadSetup>,
    flags: Arc<UploaderFlags>,
    id: StreamId,
    stream: LocalStream,
    source: TappedStream,
    /// With the number of its target.
    upload: Option<(usize, Upload)>,
}

impl UploadSetup {
    pub(super) fn new(
        core: &Arc<NodeCore>,
        users: &Arc<Users>,
        settings: &BackupSettings,
    ) -> Result<Self, Error> {
        let key = read_key(&settings.key_file)?;
        let identity = Arc::new(UploaderIdentity::new(core));
        let open = |it| Repository::open(it, key.clone());
        let repositories = Vec::from_iter(settings.targets.iter().map(open));
        let node_heads = Vec::from_iter(repositories.iter().enumerate().map(|(target, it)| {
            let writer = NodeHeadWriter::new(it.clone().ok()?, identity.directory, target);
            Some(Arc::new(writer))
        }));
        Ok(Self {
            core: core.clone(),
            users: users.clone(),
            identity,
            targets: settings.targets.clone(),
            repositories,
            key,
            settings: Mutex::new(settings.clone()),
            node_heads,
            leaders: Arc::default(),
            created: Instant::now(),
            idle: Mutex::default(),
        })
    }

    pub(super) fn idle(&self) -> Option<IdlePeriod> {
        *self.idle.lock()
    }

    /// Whether the cluster is idle, and requests are billed.
    pub(super) fn saves_requests(&self) -> bool {
        self.idle().is_some() && self.repositories().any(Repository::is_remote)
    }

    /// Lets the uploaders rest for this long between rounds, or wakes them.
    pub(super) fn set_rest(&self, rest: Option<Duration>) {
        let (mut idle, since) = (self.idle.lock(), Instant::now());
        *idle = rest.map(|rest| idle.unwrap_or(IdlePeriod { since, rest }));
    }

    /// The next multiple of a period. Uploaders begin their rounds together, so one head seals all.
    fn next_round(&self, period: Duration) -> Instant {
        let now = Instant::now();
        let phase_ns = (now - self.created).as_nanos() % period.as_nanos().max(1);
        now + period.saturating_sub(Duration::from_nanos(phase_ns as u64))
    }

    /// Until the upgrade is finished, the previous version has to be able to read the backup.
    fn shares_heads(&self) -> bool {
        self.core
            .upgrade
            .level
            .get()
            .has(Feature::BACKUP_COORDINATION)
    }

    pub(super) fn repositories(&self) -> impl Iterator<Item = &Repository> {
        self.repositories.iter().flatten()
    }

    /// The time that the objects which are being written may take on a slow line.
    fn upload_time(&self) -> Duration {
        let bytes: u64 = self.repositories().map(Repository::writing_bytes).sum();
        Duration::from_micros(bytes * UPLOAD_US_PER_BYTE)
    }

    /// The number of the target that a stream goes to.
    pub(super) fn target_of(&self, stream: &LocalStream) -> Option<usize> {
        choose(&self.targets, &stream.confinement(&self.core)).ok()
    }

    /// A directory on the disk of the log must not take the room that writes need.
    fn check_room(&self, target: usize) -> Result<(), Error> {
        let group = self.core.group().filter(|it| it.has_files());
        let (Location::Directory(path), Some(group)) = (&self.targets[target].location, group)
        else {
            return Ok(());
        };
        let device = |path: &Path| {
            std::path::absolute(path)
                .ok()?
                .ancestors()
                .find_map(|it| Some(it.metadata().ok()?.dev()))
        };
        let needed = SPARED_BYTES + 2 * self.core.group_replicas.memory().used_bytes();
        if group.spare_disk_bytes().is_some_and(|it| it < needed)
            && device(path) == device(group.data().path())
        {
            return Err(refused(format_args!(
                "{} is on the disk of the data directory, whose remaining space the node needs; back up to another disk",
                path.display()
            )));
        }
        Ok(())
    }
}

impl Uploader {
    pub(super) fn start(
        setup: Arc<UploadSetup>,
        id: StreamId,
        stream: LocalStream,
    ) -> std::io::Result<Self> {
        let own = Arc::<UploaderFlags>::default();
        let (flags, own_setup) = (own.clone(), setup.clone());
        let run = move || {
            let (mut source, upload) = (stream.tapped(&setup.core), None);
            let (leaders, core) = (setup.leaders.clone(), setup.core.clone());
            source.is_up_to_date = Box::new(move |group| leaders.is_up_to_date(&core, group));
            UploadLoop {
                setup,
                flags,
                id,
                stream,
                source,
                upload,
            }
            .run();
        };
        Ok(Self {
            setup: own_setup,
            flags: own,
            thread: threads::spawn("backup-upload", run)?,
        })
    }

    pub(super) fn set_due(&self, is_due: bool) {
        self.flags.is_relieved.store(!is_due, Ordering::Relaxed);
    }

    pub(super) fn set_able_member(&self, has_one: bool) {
        self.flags.has_able_member.store(has_one, Ordering::Relaxed);
    }

    pub(super) fn request_check(&self) {
        self.flags.is_check_requested.store(true, Ordering::Relaxed);
    }

    pub(super) fn call_round(&self, waiters: &[RoundWaiter]) {
        self.flags.waiters.lock().extend_from_slice(waiters);
    }

    /// Makes the next round the last. The waiters are released after that round and no earlier one,
    /// since it may need their nodes for a majority.
    pub(super) fn finish(&self, waiters: &[RoundWaiter]) {
        let mut waiting = self.flags.waiters.lock();
        waiting.extend_from_slice(waiters);
        self.flags.is_finishing.store(true, Ordering::Release);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    /// Whether the round after [`Uploader::finish`] has brought all writes to the target.
    pub(super) fn has_uploaded_all(&self) -> bool {
        self.flags.last_round.get() == Some(&true)
    }

    /// Whether the thread has ended without such a round, as it does when it is relieved.
    pub(super) fn has_resigned(&self) -> bool {
        self.has_ended() && self.flags.last_round.get().is_none()
    }

    pub(super) fn outcome(&self) -> UploadOutcome {
        let mut outcome = self.flags.outcome.lock().clone();
        let patience = STALLED_AFTER + self.setup.upload_time();
        if outcome.busy_since.is_some_and(|it| it.elapsed() > patience) {
            outcome
                .error
                .get_or_insert_with(|| "the target or the group does not answer".to_owned());
        }
        outcome
    }
}

impl Drop for Uploader {
    fn drop(&mut self) {
        self.flags.is_dropped.store(true, Ordering::Relaxed);
    }
}

impl UploadLoop {
    fn run(mut self) {
        let mut last = None;
        while !self.has_ended() {
            let began = Instant::now();
            let (waiters, is_last) = {
                let mut waiting = self.flags.waiters.lock();
                let is_last = self.flags.is_finishing.load(Ordering::Acquire);
                (std::mem::take(&mut *waiting), is_last)
            };
            self.flags.outcome.lock().busy_since = Some(began);
            let idle = self.setup.idle().filter(|_| !is_last);
            let outcome = self.advance(is_last, idle);
            self.publish(&outcome, idle);
            let is_safe = self.upload.as_ref().is_some_and(|it| it.1.is_head_safe());
            let is_uploaded = outcome.is_ok() && is_safe;
            for waiter in waiters.into_iter().filter(|_| is_uploaded) {
                // The caller may have given up.
                let _ = waiter.send(self.id);
            }
            // A shutdown waits for a first snapshot, without which the log is of no use.
            let is_starting_over = self.flags.outcome.lock().is_starting_over;
            let awaits_snapshot = outcome.is_ok() && (is_starting_over || is_last && !is_safe);
            if is_last && !awaits_snapshot {
                self.flags.last_round.get_or_init(|| is_uploaded);
                return;
            }
            let interval = self.setup.settings.lock().interval;
            match outcome {
                Err(_) => self.pause(Instant::now() + RETRY_AFTER, false),
                Ok(_) if awaits_snapshot => self.pause(began + interval.min(3 * LOOK), true),
                Ok(_) if self.setup.shares_heads() => {
                    let next = self.setup.next_round(interval);
                    if idle.is_none_or(|it| !self.rest(it)) {
                        self.pause(next, true);
                    }
                }
                // Each round costs a request.
                Ok(index) if last.replace(index) == Some(index) => {
                    self.pause(began + 2 * interval, true)
                }
                Ok(_) => self.pause(began + interval, true),
            }
        }
    }

    /// Waits for the next round of an idle period. False if there is work before that.
    fn rest(&mut self, idle: IdlePeriod) -> bool {
        let until = self.setup.next_round(idle.rest);
        while Instant::now() < until {
            let is_settled = self.upload.as_ref().is_some_and(|it| it.1.is_settled());
            let is_called =
                self.flags.is_called() || self.flags.is_check_requested.load(Ordering::Relaxed);
            if !is_settled || is_called || self.has_ended() || self.setup.idle() != Some(idle) {
                return false;
            }
            self.pause(until.min(Instant::now() + LOOK), true);
        }
        true
    }

    fn has_ended(&self) -> bool {
        let is_busy = self
            .upload
            .as_ref()
            .is_some_and(|it| it.1.is_taking_snapshot());
        self.flags.is_dropped.load(Ordering::Relaxed)
            || self.flags.is_relieved.load(Ordering::Relaxed) && !is_busy
            || matches!(&self.stream, LocalStream::Open(it) if it.position().is_none())
    }

    fn advance(&mut self, is_last: bool, idle: Option<IdlePeriod>) -> Result<u64, Error> {
        let setup = self.setup.clone();
        let target = choose(&setup.targets, &self.stream.confinement(&setup.core))?;
        let mut upload = match self.upload.take().filter(|it| it.0 == target) {
            Some((_, upload)) => upload,
            None => Upload::new(
                setup.repositories[target].clone()?,
                self.id,
                self.permit(target),
                setup.identity.clone(),
            ),
        };
        let is_root = self.id == StreamId::ROOT;
        let read_users = || is_root.then(|| setup.users.history());
        let interval = setup.settings.lock().interval;
        upload.set_schedule(interval, is_last);
        let writer = setup.node_heads[target]
            .clone()
            .filter(|_| setup.shares_heads());
        upload.share_heads(writer.map(|writer| HeadSharing {
            writer,
            patience: match idle {
                Some(_) => HEAD_PATIENCE,
                None if is_last => 2 * LOOK,
                None => HEAD_PATIENCE.min(interval),
            },
            rest: idle.map_or(Duration::ZERO, |it| it.rest),
        }));
        if self.flags.is_check_requested.swap(false, Ordering::Relaxed) {
            upload.request_check();
        }
        if self.flags.has_able_member.load(Ordering::Relaxed) {
            upload.expect_other_member();
        }
        let keep = setup.settings.lock().keep;
        let (_, upload) = self.upload.insert((target, upload));
        let index = upload.advance(&mut self.source, &read_users, keep)?;
        if let Some(uploaded) = upload.safe().filter(|_| is_root) {
            setup.users.forget_changes_until(uploaded);
        }
        Ok(index)
    }

    /// Entries are read before this is asked, and a rule binds a group before its keys are in the log.
    fn permit(&self, target: usize) -> Permit {
        let (setup, stream, flags) = (self.setup.clone(), self.stream.clone(), self.flags.clone());
        Arc::new(move || {
            flags
                .outcome
                .lock()
                .busy_since
                .iter_mut()
                .for_each(|it| *it = Instant::now());
            if flags.is_dropped.load(Ordering::Relaxed)
                || choose(&setup.targets, &stream.confinement(&setup.core))? != target
            {
                return Err(refused("the backup moves to another target"));
            }
            setup.check_room(target)
        })
    }

    fn publish(&self, outcome: &Result<u64, Error>, idle: Option<IdlePeriod>) {
        let error = outcome.as_ref().err();
        let succeeded = self.upload.as_ref().filter(|_| outcome.is_ok());
        let upload = self.upload.as_ref().map(|it| &it.1);
        let moment = upload.and_then(Upload::safe);
        let now = self.stream.now();
        *self.flags.outcome.lock() = UploadOutcome {
            moment,
            safe: moment.and_then(|it| Instant::now().checked_sub(now.since(it))),
            is_starting_over: moment.is_none() && error.is_none(),
            error: error.map(Error::to_string),
            has_rival: upload.is_some_and(Upload::has_rival),
            awaits_owner: upload.is_some_and(Upload::awaits_owner),
            fork: upload.and_then(Upload::fork).map(ToString::to_string),
            damage: upload.and_then(Upload::damage).map(Error::to_string),
            loss: upload.and_then(Upload::loss).map(Error::to_string),
            head: succeeded.and_then(|it| Some((it.0, it.1.written_head()?))),
            inventory: self.upload.as_ref().map(|it| (it.0, it.1.inventory())),
            is_settled: succeeded.is_some_and(|it| it.1.is_settled()),
            idle,
            busy_since: None,
        };
    }

    /// Waits for the next round. With `uploads`, entries that fill an object do not.
    fn pause(&mut self, until: Instant, mut uploads: bool) {
        while Instant::now() < until && !self.has_ended() {
            let look = until.min(Instant::now() + LOOK);
            match &mut self.upload {
                Some((_, upload)) if uploads => {
                    if self.source.tap.wait(look) {
                        self.flags.outcome.lock().busy_since = Some(Instant::now());
                        // The next round meets a failure again, and reports it.
                        uploads = upload.put_entries(&mut self.source) == Ok(true);
                        self.flags.outcome.lock().busy_since = None;
                    }
                }
                _ => wait::throttle(look.saturating_duration_since(Instant::now())),
            }
            if self.flags.is_called() {
                return;
            }
        }
    }
}
