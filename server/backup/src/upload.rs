//! [`Upload`]: keeps the backup of one stream in one target up to date.
//!
//! Nothing is stored on the node. An upload goes on with the newest generation if its own log has
//! the entry with which that ends, whichever node has written it. Otherwise it begins a new one. So two
//! uploads at once only cost traffic, and any step may fail and be repeated. `ownership` keeps out
//! the uploads of copies, whose logs go separate ways.
//!
//! *Invariant: a generation has the entries of one history, and none is missing before its head.*

mod branch;
mod check;
mod node_head;
mod ownership;
mod scan;
#[cfg(test)]
pub(crate) mod seeded;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bailiwick_replication::log_tap::{EntryRun, entries_in};
use bailiwick_runtime::rare;
#[cfg(not(test))]
use bailiwick_runtime::threads;
use bailiwick_runtime::threads::JoinHandle;

use crate::error::Error;
use crate::fork::Fork;
use crate::generation::Generation;
pub use crate::inventory::Inventory;
use crate::layout::{Head, Manifest, StreamId, UploaderId, Users};
use crate::moment::Moment;
use crate::repository::Repository;
pub use crate::tenure::NodeDirectories;
use crate::user_history::UserHistory;
use crate::writer::{GenerationWriter, SnapshotSource, claim};
use branch::{Branch, time_of_last};
pub use check::WrittenHead;
use check::{BackupCheck, find_damage};
pub use node_head::{HeadSharing, NodeHeadWriter};
use ownership::Ownership;
pub use scan::scan_page;
#[cfg(test)]
use seeded as threads;

/// The pause between two heads of a node while the cluster is idle.
pub const IDLE_REST: Duration = Duration::from_secs(30);
/// A restore replays at most this much log, or twice the size of the snapshot before it.
const MIN_LOG_BYTES: u64 = 256 << 20;
/// Nor more than the log of this time, whose many small objects take long to fetch.
const MAX_LOG_SPAN: Duration = Duration::from_secs(6 * 3600);
/// A log that is younger is uploaded from its first entry, so that a new group leaves no gap.
const YOUNG_LOG: Duration = Duration::from_secs(60);
/// Interval for looking whether the target still has the generation, or a newer one.
const REVIEW_EVERY: Duration = Duration::from_secs(30);
/// Number of rounds in which a member that fails or is silent may still upload the log that this node
/// lacks. Unlike a time, they do not pass during an outage of the group, the target or this process.
const MEMBERS_PATIENCE_ROUNDS: u32 = 10;
/// Pause after a snapshot has failed.
const SNAPSHOT_REST: Duration = Duration::from_secs(10);

/// Takes a snapshot, on a thread of its own.
pub type SnapshotJob = Box<dyn FnOnce() -> Result<Box<dyn SnapshotSource>, Error> + Send>;

/// Says whether what has been read from a source so far may go to the target.
pub type Permit = Arc<dyn Fn() -> Result<(), Error> + Send + Sync>;

/// A stream on a node.
pub trait StreamSource: Send {
    /// Waits until this node has all that is acknowledged, and returns a head for that, which is
    /// sealed at `at_least` or later.
    ///
    /// # Errors
    /// The node cannot know that.
    fn seal(&mut self, at_least: Moment) -> Result<Head, Error>;

    /// Entries that include the one at `index`, or none if that is yet to come; `None` if it is gone.
    fn read(&mut self, index: u64) -> Option<&EntryRun>;

    /// The log time of an applied entry, if other nodes and runs have the same at that index.
    fn time_of(&mut self, index: u64) -> Option<i64>;

    /// Whether other nodes have the same log, and upload it while this one reports an error.
    fn has_other_members(&self) -> bool;

    /// Prepares a snapshot that has all entries so far.
    fn snapshot(&self) -> SnapshotJob;
}

/// What a node knows about the processes that upload.
pub trait Uploaders: Send + Sync {
    /// This process.
    fn own(&self) -> UploaderId;

    /// The running members of the root group, of which all nodes of a cluster hear.
    fn root_directories(&self) -> NodeDirectories {
        NodeDirectories::new()
    }

    /// Whether a process has used this data directory, or belongs to the running cluster rather
    /// than to a copy of it. `None` is a process of a version that writes no marks.
    fn knows(&self, uploader: Option<&UploaderId>) -> bool;
}

/// The upload of one stream.
pub struct Upload {
    repository: Repository,
    stream: StreamId,
    permit: Permit,
    ownership: Ownership,
    current: Option<Current>,
    safe: Option<Moment>,
    /// The rounds in which this node could only have continued with a gap, and expected no other member.
    rounds_without_log: u32,
    loss: Option<(Moment, Error)>,
    is_check_requested: bool,
    inventory: Arc<Inventory>,
    sharing: Option<HeadSharing>,
}

/// The generation that is being written.
struct Current {
    writer: GenerationWriter,
    next: u64,
    /// The first moment after the seal of an earlier upload, which new entries must not precede.
    floor_ms: i64,
    reviewed: Moment,
    is_review_requested: bool,
    /// The head in its folder, if that leaves later ones to the node head.
    stub: Option<Head>,
    /// Moment and size of the newest snapshot.
    snapshot: Option<(Moment, u64)>,
    /// True if earlier moments can be restored with the help of an earlier generation.
    is_branch: bool,
    log_bytes: u64,
    /// The moment of the last object of users, and its content if this upload has written it.
    users: (Moment, Option<Users>),
    /// The moment of the object before it.
    previous_users: Moment,
    /// Changes of users up to this moment are uploaded, or are not this generation's to record.
    users_until: Moment,
    has_lost_users: bool,
    check: BackupCheck,
    running: Option<JoinHandle<Result<(Moment, u64), Error>>>,
    failure: Option<(Moment, Error)>,
    is_given_up: Arc<AtomicBool>,
}

impl Upload {
    /// Creates an upload that has done nothing yet.
    #[must_use]
    pub fn new(
        mut repository: Repository,
        stream: StreamId,
        permit: Permit,
        uploaders: Arc<dyn Uploaders>,
    ) -> Self {
        let inventory = Arc::<Inventory>::default();
        repository.inventory = Some(inventory.clone());
        Self {
            repository,
            stream,
            permit,
            ownership: Ownership::new(uploaders),
            current: None,
            safe: None,
            rounds_without_log: 0,
            loss: None,
            is_check_requested: false,
            inventory,
            sharing: None,
        }
    }

    /// The last moment to which the stream can be restored, as far as this upload knows.
    #[must_use]
    pub fn safe(&self) -> Option<Moment> {
        self.safe
    }

    /// Makes the next round check that the target has what the latest moment needs, and repair it.
    pub fn request_check(&mut self) {
        self.is_check_requested = true;
    }

    /// What [`scan_page`] has to look for.
    #[must_use]
    pub fn inventory(&self) -> Arc<Inventory> {
        self.inventory.clone()
    }

    /// Sends the next heads to a node head, which version 0.2.0 cannot read. The caller has to scan.
    pub fn share_heads(&mut self, sharing: Option<HeadSharing>) {
        self.sharing = sharing;
    }

    /// Whether the moment of the last head can be restored.
    #[must_use]
    pub fn is_head_safe(&self) -> bool {
        self.safe.is_some() && self.safe == self.ownership.written
    }

    /// Whether another round would only move the seal, unless there are new entries or users.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let is_done = |it: &Current| {
            let is_running = it.running.is_some() || it.check.running.is_some();
            it.stub.is_some() && !(is_running || it.check.is_requested || it.is_review_requested)
        };
        self.current.as_ref().is_some_and(is_done)
            && self.safe == self.ownership.written
            && !self.is_check_requested
            && !self.inventory.has_doubt()
    }

    /// What a check has found missing, until it is repaired.
    #[must_use]
    pub fn damage(&self) -> Option<&Error> {
        self.current.as_ref()?.check.damage.as_ref()
    }

    /// The last loss that a check has found, for as long as moments before it are kept.
    #[must_use]
    pub fn loss(&self) -> Option<&Error> {
        self.loss.as_ref().map(|it| &it.1)
    }

    /// The head of the last round, if that has succeeded.
    #[must_use]
    pub fn written_head(&self) -> Option<WrittenHead> {
        let current = self.current.as_ref()?;
        let sharing = self.sharing.as_ref().filter(|_| current.stub.is_some());
        Some(WrittenHead {
            folder: current.writer.folder.clone(),
            node_head: sharing.map(|it| it.writer.name.clone()),
            sealed: self.ownership.written?,
        })
    }

    /// Sets what the next heads announce: the interval of uploads, or that the node shuts down.
    pub fn set_schedule(&mut self, interval: Duration, is_final: bool) {
        (self.ownership.interval, self.ownership.is_final) = (interval, is_final);
    }

    /// Whether a process outside this node's cluster is uploading the stream.
    #[must_use]
    pub fn has_rival(&self) -> bool {
        self.ownership.rival().is_some()
    }

    /// Whether it writes nothing until it knows that the last uploader has ended.
    #[must_use]
    pub fn awaits_owner(&self) -> bool {
        self.ownership.is_waiting()
    }

    /// Says that another member uploads the stream or is about to, so that the next rounds leave no gap.
    pub fn expect_other_member(&mut self) {
        self.rounds_without_log = 0;
    }

    /// The last fork of the stream that the target records.
    #[must_use]
    pub fn fork(&self) -> Option<&Fork> {
        self.ownership.fork.as_ref()
    }

    /// Whether a snapshot is being written.
    #[must_use]
    pub fn is_taking_snapshot(&self) -> bool {
        self.current.as_ref().is_some_and(|it| it.running.is_some())
    }

    #[cfg(test)]
    pub(crate) fn await_snapshot(&self) {
        seeded::run_held();
        while (self.current.iter().flat_map(|it| &it.running)).any(|it| !it.is_finished()) {
            std::thread::yield_now();
        }
        while (self.current.iter().flat_map(|it| &it.check.running)).any(|it| !it.is_finished()) {
            std::thread::yield_now();
        }
    }

    /// Brings the backup up to now. Snapshots are spaced so that `keep` can be observed. Returns the
    /// index of the head.
    ///
    /// # Errors
    /// The source, the target or the last snapshot has failed, or a rival owns the stream.
    pub fn advance(
        &mut self,
        source: &mut dyn StreamSource,
        read_users: &dyn Fn() -> Option<UserHistory>,
        keep: Duration,
    ) -> Result<u64, Error> {
        if self.inventory.take_doubt() {
            (self.is_check_requested, self.ownership.is_in_doubt) = (true, true);
        }
        let mut head = source.seal(Moment(0))?;
        if !self.may_write(source, &head)? {
            return Ok(head.index);
        }
        head = self.ownership.succeed(source, head)?;
        // Only after the seal, or its moment could lack a change that was acknowledged before it.
        let users = read_users();
        let rest = self.sharing.as_ref().map_or(Duration::ZERO, |it| it.rest);
        head.mark = Some(self.ownership.mark(head.sealed, rest));
        self.review(source, &head)?;
        self.rounds_without_log = 0;
        while self
            .current
            .as_ref()
            .is_some_and(|it| it.next <= head.index)
        {
            if !self.put_entries(source)? {
                self.current = None;
            }
        }
        let Some(current) = &mut self.current else {
            return Err(Error::Uncovered(format!(
                "the node no longer has the log that {} lacks, so the backup begins again with a snapshot",
                self.repository.place()
            )));
        };
        self.loss.take_if(|it| head.sealed.since(it.0) > keep);
        if let Some(loss) = current.finish_check(head.sealed) {
            (self.loss, self.safe) = (Some((head.sealed, loss)), None);
        }
        if let Some(users) = &users {
            current.tend_users(users, head.sealed)?;
        }
        head.users = current.users.0;
        let had_base = current.snapshot.is_some() || current.is_branch;
        // A new snapshot would hide from the check what this round's moment needs.
        if !current.check.is_inherited {
            current.tend_snapshot(source, head.sealed, keep, &self.permit);
        }
        head.has_snapshot = current.snapshot.is_some();
        // A request that fails may still have had its effect.
        self.ownership.rest = self.ownership.rest.min(rest);
        // The stub may be what is lost.
        current.stub.take_if(|_| self.is_check_requested);
        current.put_head(self.stream, &head, self.sharing.as_ref())?;
        if rare::fails("backup-head-answer-lost") {
            return Err(Error::Target {
                place: self.repository.place().to_owned(),
                reason: "injected failure".to_owned(),
            });
        }
        (self.ownership.written, self.ownership.rest) = (Some(head.sealed), rest);
        current.is_review_requested |= self.is_check_requested;
        current.check.is_requested |= std::mem::take(&mut self.is_check_requested);
        if current.check.is_inherited {
            let outcome = current.check_inherited(&head);
            current.tend_snapshot(source, head.sealed, keep, &self.permit);
            if let Some(loss) = outcome? {
                (self.loss, self.safe) = (Some((head.sealed, loss)), None);
            }
        }
        current.start_check(&head);
        let has_base = had_base || current.snapshot.is_some_and(|it| it.0 <= head.sealed);
        if has_base && current.check.damage.is_none() {
            self.safe = Some(head.sealed);
        }
        current
            .failure
            .as_ref()
            .map_or(Ok(head.index), |it| Err(it.1.clone()))
    }

    /// Writes the next entries, without a head. False if there are none.
    ///
    /// # Errors
    /// The target fails.
    pub fn put_entries(&mut self, source: &mut dyn StreamSource) -> Result<bool, Error> {
        let Some(current) = &mut self.current else {
            return Ok(false);
        };
        let Some(run) = source
            .read(current.next)
            .filter(|it| it.indexes().contains(&current.next))
        else {
            return Ok(false);
        };
        (self.permit)()?;
        let delayed = current.delayed(run);
        current.next = current.writer.put_log(delayed.as_ref().unwrap_or(run))?;
        current.log_bytes += run.bytes().len() as u64;
        Ok(true)
    }

    /// Whether scans show new generations and forks, so that the upload need not pay for looking.
    fn is_scanned(&self) -> bool {
        self.sharing.is_some() && self.repository.is_remote()
    }

    /// False while it is open whether the last uploader still runs.
    fn may_write(&mut self, source: &mut dyn StreamSource, head: &Head) -> Result<bool, Error> {
        let is_unchanged = self.current.as_ref().is_some_and(|it| it.next > head.index);
        if self
            .ownership
            .is_certain(head.sealed, is_unchanged && self.is_scanned())
        {
            return Ok(true);
        }
        (self.permit)()?;
        claim(&self.repository, head.database)?;
        if self
            .ownership
            .acquire(&self.repository, self.stream, source, head)?
        {
            return Ok(true);
        }
        (self.current, self.safe) = (None, None);
        match self.ownership.rival() {
            None => Ok(false),
            Some(rival) => Err(Error::Refused(format!(
                "{} is in use by {rival}. If that is a member which this node cannot reach, \
                 reconnect them. Otherwise one of the two data directories is a copy of the other; \
                 stop the copy, or give it another backup-to",
                self.repository.place()
            ))),
        }
    }

    /// Makes sure that there is a generation, and from time to time that it is the right one.
    fn review(&mut self, source: &mut dyn StreamSource, head: &Head) -> Result<(), Error> {
        let is_covered = self.is_scanned() && self.ownership.is_punctual(head.sealed);
        // A change of generation would give up the snapshot that is awaited.
        let is_recent = |it: &Current| {
            it.snapshot.is_none()
                || it.check.damage.is_some()
                || !it.is_review_requested
                    && (is_covered || head.sealed.since(it.reviewed) < REVIEW_EVERY)
        };
        if self.current.as_ref().is_some_and(is_recent) {
            return Ok(());
        }
        (self.permit)()?;
        let node_heads = self.repository.node_heads()?;
        let mut folders = Generation::folders(&self.repository, self.stream)?;
        while let Some(folder) = folders.pop() {
            let generation = Generation::read_latest(&self.repository, folder, &node_heads)?;
            if let Some(own) =
                (self.current.as_mut()).filter(|it| it.writer.folder == generation.folder)
            {
                if generation.snapshots.is_empty() {
                    // Pruning resets this first.
                    if !generation.head.has_snapshot {
                        continue;
                    }
                    // Older generations may have lost objects, too, so none of them is continued.
                    own.check.is_requested = true;
                }
                (own.reviewed, own.is_review_requested) = (head.sealed, false);
                return Ok(());
            }
            if generation.snapshots.is_empty() {
                continue;
            }
            if !self.ownership.may_continue(&generation.head) {
                match self.current {
                    Some(_) => continue,
                    None => break,
                }
            }
            let end = generation.span().map(|it| *it.end());
            match resume(&generation, source) {
                Ok(Some(resumed)) => {
                    rare::mark("backup-generation-resumed");
                    self.inventory.switch_to(&generation.folder);
                    (self.current, self.safe) = (Some(resumed), self.safe.max(end));
                    return Ok(());
                }
                Err(error) if !error.is_damage() => return Err(error),
                // Its own generation may still be there.
                _ if self.current.is_some() => {}
                // Its end is the last safe moment until the new generation has a base.
                _ if end > self.safe => {
                    match find_damage(&generation)? {
                        Some(loss) => (self.loss, self.safe) = (Some((head.sealed, loss)), None),
                        None => self.safe = end,
                    }
                    break;
                }
                _ => break,
            }
        }
        if self.current.take().is_some() {
            self.safe = None;
        }
        self.current = Some(self.begin(source, head)?);
        Ok(())
    }

    /// Fails for a while in place of leaving a gap that another member may be able to fill.
    fn find_branch(
        &mut self,
        source: &mut dyn StreamSource,
        now: Moment,
    ) -> Result<Option<Branch>, Error> {
        let branch = Branch::find(&self.repository, self.stream, source, now)?;
        if branch.is_none()
            && source.has_other_members()
            && (self.ownership.has_predecessor || self.safe.is_some())
            && self.rounds_without_log < MEMBERS_PATIENCE_ROUNDS
        {
            self.rounds_without_log += 1;
            return Err(Error::Uncovered(format!(
                "this node does not have the log that {} lacks, and waits for another member to upload it",
                self.repository.place()
            )));
        }
        Ok(branch)
    }

    fn begin(&mut self, source: &mut dyn StreamSource, head: &Head) -> Result<Current, Error> {
        // After a fork, the earlier moments belong to the other history.
        let born = source.time_of(1).filter(|_| self.fork().is_none());
        let born = born.and_then(|_| Some(Moment(entries_in(source.read(1)?.bytes()).next()?.0)));
        let born = born.filter(|it| head.sealed.since(*it) < YOUNG_LOG);
        let branch = match born.is_some() || self.ownership.is_contested() {
            true => None,
            false => self.find_branch(source, head.sealed)?,
        };
        let writer = GenerationWriter::begin(&self.repository, self.stream, head)?;
        self.inventory.switch_to(&writer.folder);
        let mut current = Current::new(writer, head.index + 1, head.sealed);
        // It covers no moment until the entries before the present head are written.
        let empty_head = Head {
            index: 0,
            sealed: Moment(0),
            ..head.clone()
        };
        if let Some(Branch {
            generation,
            index,
            from,
        }) = branch
        {
            current.writer.put_head(&empty_head)?;
            current.writer.put_reference(generation, index, from)?;
            (current.next, current.is_branch) = (index + 1, true);
            current.check.is_inherited = true;
            current.users_until = from.max(self.safe.unwrap_or_default());
        } else if let Some(born) = born {
            current.writer.put_head(&empty_head)?;
            // Before its first entry, any other group is empty.
            let from = if self.stream == StreamId::ROOT {
                born
            } else {
                Moment(1)
            };
            let from = from.max(self.ownership.first_own_moment());
            current.writer.put_origin(from)?;
            (current.next, current.snapshot) = (1, Some((born, 0)));
            current.users_until = from;
        }
        Ok(current)
    }
}

/// Takes up a generation, if it ends in the history of this source.
fn resume(
    generation: &Generation,
    source: &mut dyn StreamSource,
) -> Result<Option<Current>, Error> {
    let (repository, head) = (&generation.repository, &generation.head);
    let Some(snapshot) = generation
        .snapshots
        .last()
        .filter(|_| generation.damage.is_none())
    else {
        return Ok(None);
    };
    let (index, time_ms) = match generation.segments_after(head.index)?.last() {
        Some(segment) => (segment.last, time_of_last(generation, segment)?),
        None => (head.index, Some(head.time_ms)),
    };
    // Another node may have written that after the last seal.
    let now = source.seal(Moment(0))?.sealed;
    let is_same = time_ms.is_some() && source.time_of(index) == time_ms && snapshot.index <= index;
    if !is_same || source.read(index + 1).is_none() {
        return Ok(None);
    }
    let (repository, folder) = (repository.clone(), generation.folder.clone());
    let mut current = Current::new(GenerationWriter { repository, folder }, index + 1, now);
    current.is_branch = snapshot.is_reference;
    current.check.is_inherited = true;
    if !snapshot.is_reference {
        let manifest: Manifest = generation.repository.get_json(&generation.name(snapshot))?;
        current.snapshot = Some((snapshot.moment, manifest.bytes));
    }
    (current.users.0, current.users_until) = (head.users, head.sealed);
    current.floor_ms = head.sealed.0 + 1;
    // Each entry has a byte at least.
    current.log_bytes = index - snapshot.index;
    Ok(Some(current))
}

impl Current {
    fn new(writer: GenerationWriter, next: u64, now: Moment) -> Self {
        Self {
            writer,
            next,
            floor_ms: 0,
            reviewed: now,
            is_review_requested: false,
            stub: None,
            snapshot: None,
            is_branch: false,
            log_bytes: 0,
            users: (Moment(0), None),
            previous_users: Moment(0),
            users_until: now,
            has_lost_users: false,
            check: BackupCheck::new(),
            running: None,
            failure: None,
            is_given_up: Arc::default(),
        }
    }

    fn put_head(
        &mut self,
        stream: StreamId,
        head: &Head,
        sharing: Option<&HeadSharing>,
    ) -> Result<(), Error> {
        // Rounds that wait for a snapshot are out of step with those of the other uploads.
        let Some(sharing) = sharing.filter(|_| head.has_snapshot) else {
            self.stub = None;
            return self.writer.put_head(head);
        };
        sharing.put(stream, &self.writer.folder, head)?;
        // A directory is scanned more often than an idle node writes its head.
        if !self.writer.repository.is_remote() {
            self.writer.repository.note_found(&sharing.writer.name);
        }
        // A reader that lacks the node head could not tell these from the names of objects.
        let suffices = |it: &Head| {
            it.skipped == head.skipped
                && it.groups == head.groups
                && it.clocks.ends_like(&head.clocks)
        };
        if !self.stub.as_ref().is_some_and(suffices) {
            self.writer.put_head(&head.to_stub())?;
            self.stub = Some(head.clone());
        }
        Ok(())
    }

    /// The new entries of a run with their moments raised to the floor, if the first is below it.
    fn delayed(&self, run: &EntryRun) -> Option<EntryRun> {
        let known = (self.next - run.indexes().start) as usize;
        let mut entries = entries_in(run.bytes()).skip(known).peekable();
        entries.peek().filter(|it| it.0 < self.floor_ms)?;
        let mut delayed = EntryRun::new(self.next, Vec::new());
        for (moment_ms, entry) in entries {
            delayed.push(moment_ms.max(self.floor_ms), &[entry]);
        }
        Some(delayed)
    }

    /// Writes each new version of the users, and the last one again if the target has lost it.
    fn tend_users(&mut self, history: &UserHistory, now: Moment) -> Result<(), Error> {
        if self.has_lost_users {
            // Under their old name they serve the moments since. New ones follow in any case, since
            // the damaged object may be a later one of another uploader.
            if let (moment, Some(lost)) = &self.users {
                self.writer.put_users(*moment, self.previous_users, lost)?;
            }
            (self.users.1, self.has_lost_users) = (None, false);
        }
        for moment in history.moments(self.users_until, now) {
            let users = history.at(moment);
            if self.users.1.as_ref() != Some(&users) && self.users.0 < moment {
                self.writer.put_users(moment, self.users.0, &users)?;
                (self.previous_users, self.users) = (self.users.0, (moment, Some(users)));
            }
        }
        self.users_until = now;
        Ok(())
    }

    /// Notes the end of a snapshot, and begins one that is due. The log goes on meanwhile.
    fn tend_snapshot(
        &mut self,
        source: &dyn StreamSource,
        now: Moment,
        keep: Duration,
        permit: &Permit,
    ) {
        if let Some(thread) = self.running.take_if(|it| it.is_finished()) {
            match thread.join().expect("a panic ends the process") {
                Ok(snapshot) => (self.snapshot, self.failure) = (Some(snapshot), None),
                Err(error) => self.failure = Some((now, error)),
            }
        }
        let is_due = match (&self.failure, self.snapshot) {
            (Some((failed, _)), _) => now.since(*failed) >= SNAPSHOT_REST,
            (None, None) => true,
            (None, Some((moment, bytes))) => {
                self.log_bytes > MIN_LOG_BYTES.max(2 * bytes)
                    || self.log_bytes > 0 && now.since(moment) > MAX_LOG_SPAN.min(keep / 2)
            }
        };
        if !is_due || self.running.is_some() {
            return;
        }
        let (job, writer) = (source.snapshot(), self.writer.clone());
        let (permit, is_given_up) = (permit.clone(), self.is_given_up.clone());
        let permit = move || match is_given_up.load(Ordering::Relaxed) {
            true => Err(Error::Refused("the snapshot was given up".to_owned())),
            false => permit(),
        };
        match threads::spawn_with_result("backup-snapshot", move || {
            permit().and_then(|()| writer.put_snapshot(&mut *job()?, &permit))
        }) {
            Ok(thread) => (self.running, self.log_bytes) = (Some(thread), 0),
            Err(error) => self.failure = Some((now, Error::Refused(error.to_string()))),
        }
    }
}

impl Drop for Current {
    fn drop(&mut self) {
        self.is_given_up.store(true, Ordering::Relaxed);
    }
}
