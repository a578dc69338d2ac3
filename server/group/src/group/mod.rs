//! A group on this node: its log, its state and the path from a proposal to its replies.
//!
//! Connection threads collect the writes of all connections that were ready at once and
//! [`submit`](Group::submit) them together; answered proposals come back through mailboxes.
//! `write` has the way of a write. Only who orders the entries differs (`order`):
//!
//! * a node without a cluster does so by itself (`local`);
//! * on a node of a cluster, a thread (`replica`) drives a member (`member`), which agrees
//!   with the others on the log.
//!
//! `local::conversion` replaces the first with the second.
//!
//! **Reads** call [`Group::readable`] and use the state that it returns; if it returns none, they
//! are submitted like writes. The state only ever shows what has been applied, which under `fsync
//! always` is on disk, in a cluster on the disks of a majority.
//!
//! Invariant: an entry is applied after it is decided, and answered after it is applied.
//!
//! **Failure.** If the disk is full and no room can be made (`disk`), the writes of a commit
//! are refused and nothing changes; reads and removals go on, and writes resume when there is room.
//! If it is stalled, clients are still answered (`stall`). If the log fails in any other way the
//! process stops: from then on, acknowledged writes and the content of the disk could differ.

mod accounts;
pub mod batch_clients;
pub(crate) mod checkpoint;
pub mod clock;
mod cluster_level;
pub(crate) mod disk;
mod hooks;
mod host;
mod leases;
mod memory;
mod observer;
mod order;
pub mod profiler;
pub mod proxy_message;
mod regions;
pub(crate) mod script;
mod shared;
pub mod standby;
mod state_lock;
mod tapping;
mod tier;
mod tuning;
mod unlocks;
pub mod wakeups;
mod write;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::Guard;
use bailiwick_replication::steady_clock::ClockReadings;
use bailiwick_replication::{
    ConfigurationId, DataDir, Feature, GroupId, Level, NodeId, SyncTimes, Wal,
};
use bailiwick_runtime::{ThreadPool, Wait, threads};
use bytes::Bytes;

pub use checkpoint::checkpointer::{CheckpointStatus, Checkpoints};
pub use checkpoint::offline::StoppedNode;
pub use checkpoint::purging::purge_files;
pub use checkpoint::recovery::{LoadProgress, RecoverError};
pub use checkpoint::reload::ReloadError;
pub use checkpoint::restart::keep_start_directory;
use checkpoint::restart::restart_process;
pub use checkpoint::rests::Rests;
pub use checkpoint::store::{CheckpointPiece, CheckpointStore};
pub use cluster_level::ClusterLevel;
pub use disk::background::{BackgroundWrites, WatchedWrite};
pub use disk::space::{DiskSpace, SpaceClaim};
pub use hooks::{GroupHooks, GroupThreads, ScriptNotice};
pub use host::{Continuity, DirectoryMode, Host, HostConfig, KEY_FILE, NodeServices, RingSettings};
pub use leases::{LEASE_NS, Leases};
pub use memory::{Allowance, NodeMemory};
pub use observer::{AppliedEntry, EntryStamp, GroupEvents, Observer};
pub use order::local::commit::is_suspendable;
pub use order::local::{Appended, Committed, LocalLog, LocalOrder};
pub use order::member::{
    Change, ChangeGuard, Description, DownloadProgress, Member, MemberDescription, MemberOptions,
    Rest, Survey, Work,
};
pub use order::replica::handle::{Founding, GroupConfig, GroupReplica};
use order::replica::inbox::Event;
pub use order::replica::inbox_quota::{Admitted, InboxQuota};
pub use order::replica::joint::JointRound;
pub use order::replica::round_votes::{RoundRun, RoundVote};
pub use regions::{NodeRegions, Outsider};
pub use script::monitor::{Kill, RunningScript};
pub use shared::{ProposalForwarder, ServingPeriod, Shared, Standing};
pub use state_lock::StateGuard;
pub use tier::OtherMembers;
pub use tier::{
    DiskWait, NodeTier, READ_TIME_BOUNDS_US, TierCounters, TierFigures, WholeContent,
    limit_value_files,
};
pub use tuning::{DEFAULT_CHECKPOINT_LOG_BYTES, Eviction, Fsync, SYNC_INTERVAL, Tuning};
pub use write::build::Genesis;
pub use write::feed_trimming::TrimmedSize;
pub use write::limits::evictable_fraction;

use crate::proposal::Proposal;
use bailiwick_state_machine::commands::Counters;
use bailiwick_state_machine::state::State;
use order::local::alone::{Alone, ONLY_NODE};

/// The group that owns the empty prefix.
pub const ROOT_GROUP: GroupId = GroupId(0);
/// The configuration under which a group keeps its log.
pub const FIRST_CONFIGURATION: ConfigurationId = ConfigurationId(0);

/// A log on this node with the keyspace that results from it.
pub struct Group {
    id: GroupId,
    /// `None` with `storage memory`.
    files: Option<Files>,
    shared: Arc<Shared>,
    /// Set if the node was started without a cluster; out of use once `replica` is set.
    alone: Option<Alone>,
    replica: OnceLock<GroupReplica>,
    checkpoints: Arc<Checkpoints>,
}

/// Where a group keeps its log and its checkpoints.
struct Files {
    data: Arc<DataDir>,
    wal: Arc<Wal>,
}

/// The engine that puts proposals into the log.
enum Engine<'a> {
    /// This node by itself.
    Alone(&'a Alone),
    /// Consensus.
    Member(&'a GroupReplica),
}

/// Statistics since the start.
#[derive(Debug, Default)]
pub struct Totals {
    /// Lookups that found their key.
    pub hits: AtomicU64,
    /// Lookups that found no key.
    pub misses: AtomicU64,
    /// Keys removed because they had expired.
    pub expired: AtomicU64,
    /// Hash fields removed because they had expired.
    pub expired_fields: AtomicU64,
    /// Those of the expired keys that a write removed, not the background.
    pub expired_by_writes: AtomicU64,
    /// Those of the expired fields that were removed in the background.
    pub expired_fields_active: AtomicU64,
    /// Keys removed to make room.
    pub evicted: AtomicU64,
    /// Changes to the keyspace.
    pub changes: AtomicU64,
    /// Changes when the last checkpoint was taken.
    pub changes_at_checkpoint: AtomicU64,
    /// Entries appended to the log.
    pub entries: AtomicU64,
    /// Bytes appended to the log.
    pub log_bytes: AtomicU64,
    /// Bytes of the log that are known to be on disk; kept if the log is synced every second.
    pub synced_log_bytes: AtomicU64,
    /// Bytes appended to the log when the last checkpoint was taken.
    pub log_bytes_at_checkpoint: AtomicU64,
    /// Commits refused because the disk was full; reset to 0 by a successful one.
    pub refused_commits: AtomicU64,
}

impl Totals {
    /// Adds the counters of a batch.
    pub fn add(&self, counters: &Counters) {
        for (total, cell) in [
            (&self.hits, &counters.hits),
            (&self.misses, &counters.misses),
            (&self.expired, &counters.expired),
            (&self.expired_fields, &counters.expired_fields),
            (&self.expired_by_writes, &counters.expired_by_writes),
            (&self.expired_fields_active, &counters.expired_fields_active),
            (&self.evicted, &counters.evicted),
            (&self.changes, &counters.changes),
        ] {
            let count = cell.take();
            if count > 0 {
                total.fetch_add(count, Ordering::Relaxed);
            }
        }
    }

    /// A count that rises with every lookup and change of a key.
    #[must_use]
    pub fn accesses(&self) -> u64 {
        let counts = [&self.hits, &self.misses, &self.changes];
        counts.iter().map(|it| it.load(Ordering::Relaxed)).sum()
    }

    /// Resets the counters that `CONFIG RESETSTAT` resets.
    pub fn reset(&self) {
        for total in [
            &self.hits,
            &self.misses,
            &self.expired,
            &self.expired_fields,
            &self.expired_by_writes,
            &self.expired_fields_active,
            &self.evicted,
        ] {
            total.store(0, Ordering::Relaxed);
        }
    }
}

impl Group {
    /// The group's number.
    #[must_use]
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// The group's name for people.
    #[must_use]
    pub fn name(&self) -> String {
        self.shared.name()
    }

    /// The state as this node has applied it, for reading. Hold it as briefly as possible: a commit
    /// waits for it.
    pub fn state(&self) -> StateGuard<'_> {
        self.shared.state()
    }

    /// The state if reads of it are linearizable, or if they need not be and this node keeps up
    /// with the group. Otherwise, and while a script holds the state, reads go through
    /// [`Group::submit`].
    pub fn readable(&self, may_be_stale: bool) -> Option<StateGuard<'_>> {
        let state = if may_be_stale && self.shared.standing.shows_copies() {
            (self.shared.state_unless_held()).filter(|it| !self.lacks_round(it))?
        } else {
            self.shared.linearizable(clock::boot_ns)?
        };
        // Before its first entry a group has nothing to read.
        (state.keyspace.databases() > 0 && !self.lacks_keys()).then_some(state)
    }

    /// The last entry that this node has applied. No client has seen a later one here.
    #[must_use]
    pub fn last_applied(&self) -> u64 {
        self.shared.readers.applied()
    }

    /// What the group shares with the feeder of its readers.
    pub fn readers(&self) -> &leases::ReaderPort {
        &self.shared.readers
    }

    /// See [`Shared::lacks_keys`].
    #[must_use]
    pub fn lacks_keys(&self) -> bool {
        self.shared.lacks_keys()
    }

    /// Whether the group's log may contain a feature. Once true, this stays true.
    #[must_use]
    pub fn has(&self, feature: Feature) -> bool {
        let known = &self.shared.known_level;
        let is_known = || Level(known.load(Ordering::Relaxed)).has(feature);
        if !is_known()
            && let Some(state) = self.state_unless_held()
        {
            known.fetch_max(state.level.0, Ordering::Relaxed);
        }
        is_known()
    }

    /// The time that decides which keys have expired for a reader of this state now, in
    /// milliseconds since 1970.
    #[must_use]
    #[inline]
    pub fn time_ms(&self, state: &State) -> i64 {
        self.time_ms_at(state, clock::boot_ns())
    }

    /// Like [`Group::time_ms`], for a caller that has just read [`clock::boot_ns`].
    #[must_use]
    #[inline]
    pub fn time_ms_at(&self, state: &State, now_ns: u64) -> i64 {
        self.shared.time_ms(state, now_ns)
    }

    /// This node's clients that wait for the group's keys outside its log.
    #[must_use]
    #[inline]
    pub fn standby(&self) -> &Arc<standby::Standby> {
        &self.shared.standby
    }

    /// Whether a node is a member, as far as this replica knows.
    #[must_use]
    pub fn has_member(&self, node: bailiwick_replication::NodeId) -> bool {
        self.shared.copies.has_member(node)
    }

    /// This node's standing in the group.
    #[must_use]
    pub fn standing(&self) -> &Standing {
        &self.shared.standing
    }

    /// Whether the group serves every possible key, so that no other group needs to be asked.
    #[must_use]
    pub fn serves_all(&self) -> bool {
        self.shared.serves_all()
    }

    /// Whether the group has logged any rule of a prefix.
    #[must_use]
    pub fn has_policies(&self) -> bool {
        self.shared.has_policies()
    }

    /// This node's group replica in a group that may have several members; `None` for a node that
    /// runs without a cluster.
    #[must_use]
    pub fn group_replica(&self) -> Option<&GroupReplica> {
        match self.engine() {
            Engine::Alone(_) => None,
            Engine::Member(group_replica) => Some(group_replica),
        }
    }

    /// This node's number and incarnation, which identify its waiters.
    #[must_use]
    pub fn incarnation(&self) -> (u32, u64) {
        match self.engine() {
            Engine::Alone(alone) => (ONLY_NODE, alone.committer.lock().order.incarnation()),
            Engine::Member(group_replica) => (
                group_replica.node().0 as u32,
                group_replica.host().incarnation(),
            ),
        }
    }

    /// The settings in force.
    #[inline]
    pub fn tuning(&self) -> Guard<Arc<Tuning>> {
        self.shared.tuning()
    }

    /// Changes the settings.
    pub fn set_tuning(&self, tuning: Tuning) {
        if let Some(files) = &self.files {
            files.wal.set_reserve(tuning.disk_reserve_bytes);
        }
        self.shared.tuning.store(Arc::new(tuning));
        self.ask_for_turn();
    }

    /// Statistics.
    #[must_use]
    pub fn totals(&self) -> &Totals {
        &self.shared.totals
    }

    /// Checkpoints and their status.
    #[must_use]
    pub fn checkpoints(&self) -> &Checkpoints {
        &self.checkpoints
    }

    /// Whether the group has a log and checkpoints; false on a node that runs alone with `storage
    /// memory`.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.files.is_some()
    }

    /// The node's data directory.
    ///
    /// # Panics
    /// If the group [has no files](Group::has_files).
    #[must_use]
    pub fn data(&self) -> &Arc<DataDir> {
        &self.files.as_ref().expect("the group has files").data
    }

    /// The node's log. Panics like [`Group::data`].
    fn wal(&self) -> &Arc<Wal> {
        &self.files.as_ref().expect("the group has files").wal
    }

    /// Size of the log on disk, in bytes.
    #[must_use]
    pub fn log_disk_bytes(&self) -> u64 {
        self.files.as_ref().map_or(0, |it| it.wal.size_bytes())
    }

    /// Durations of the syncs of the log, which all groups of the node share.
    #[must_use]
    pub fn log_sync_times(&self) -> SyncTimes {
        let files = self.files.as_ref();
        files.map_or_else(SyncTimes::default, |it| it.wal.sync_times())
    }

    /// Commits the proposals, here or on the group's thread. Answered proposals are put into their
    /// mailboxes; afterwards the vector is empty.
    pub fn submit(&self, proposals: &mut Vec<Box<Proposal>>) {
        let alone = match self.engine() {
            Engine::Member(group_replica) => return group_replica.inbox.submit(proposals),
            Engine::Alone(alone) => alone,
        };
        if proposals
            .iter()
            .any(|proposal| proposal.request.runs_script)
        {
            self.submit_scripts(alone, proposals);
        }
        if self.tuning().fsync == Fsync::Always {
            alone.queue.submit(proposals);
        } else if !proposals.is_empty() {
            self.commit_here(alone, proposals);
        }
    }

    /// Takes a proposal of another node's clients; the answer goes to that node. False if this node
    /// has no group replica in a group of a cluster.
    pub fn execute_for(&self, from: NodeId, proposal: Bytes) -> bool {
        match self.engine() {
            Engine::Member(group_replica) => {
                group_replica.inbox.push(Event::Proxied(from, proposal));
                true
            }
            Engine::Alone(_) => false,
        }
    }

    /// Commits a proposal and blocks until it is answered; not for threads that serve connections.
    /// No other proposal may use its mailbox.
    #[must_use]
    pub fn run(&self, mut proposal: Box<Proposal>) -> Box<Proposal> {
        // A caller that reuses a proposal has taken the answers to the earlier items.
        proposal.outcome.answered = 0;
        let mailbox = proposal.mailbox.clone();
        self.submit(&mut vec![proposal]);
        mailbox.wait()
    }

    /// Starts the group's threads. `on_ready` is called when clients can be served; in a group with
    /// several members, this may take until they have found each other.
    pub fn start(
        self: &Arc<Self>,
        on_ready: impl FnOnce() + Send + 'static,
    ) -> Vec<threads::JoinHandle<()>> {
        self.look_after_scripts();
        let is_first = self.has_files() && self.disk_space().add(self);
        self.start_checkpoints();
        self.shared.start_spilling();
        let mut threads = Vec::new();
        match self.engine() {
            Engine::Alone(_) => {
                let group = self.clone();
                threads.push(threads::spawn_early("commit", move || group.run_commits()));
                let group = self.clone();
                threads.push(threads::spawn_early("stalls", move || group.run_stalls()));
                on_ready();
            }
            Engine::Member(group_replica) => {
                group_replica.start(group_replica.take_runtime(Box::new(on_ready)));
            }
        }
        if is_first || !self.has_files() {
            let group = self.clone();
            threads.push(threads::spawn_early("sync", move || group.run_syncs()));
        }
        if is_first {
            let group = self.clone();
            let run = move || group.disk_space().run(&group);
            threads.push(threads::spawn_early("disk-space", run));
            let group = self.clone();
            let run = move || group.disk_space().background.run(&group);
            threads.push(threads::spawn_early("disk-watch", run));
        }
        threads
    }

    /// Lets the group's threads finish their work and end; the log is synced afterwards.
    pub fn close(&self) {
        self.shared.script_monitor.kill_any();
        self.alone.iter().for_each(|alone| alone.queue.close());
        self.replica.get().into_iter().for_each(GroupReplica::close);
        self.checkpoints.close();
        self.request_sync();
        self.shared.stall.close();
        self.disk_space().call();
        if let Some(Err(error)) = self.files.as_ref().map(|it| it.wal.sync()) {
            stop_process(&error.to_string());
        }
    }

    #[inline]
    fn engine(&self) -> Engine<'_> {
        match self.replica.get() {
            Some(replica) => Engine::Member(replica),
            None => Engine::Alone(self.alone.as_ref().expect("a group has an engine")),
        }
    }

    fn run_commits(&self) {
        let Some(alone) = &self.alone else {
            return;
        };
        let mut proposals = Vec::new();
        while alone.queue.take(&mut proposals) {
            let sync = self.tuning().fsync == Fsync::Always;
            // Under `always` only this thread commits.
            let occupant = (!sync).then(|| self.shared.script_monitor.occupy());
            self.commit(alone, &mut proposals, sync);
            drop(occupant);
        }
    }

    /// Gives the member a turn even if the group is quiet, so that it notices a change.
    pub fn ask_for_turn(&self) {
        if let Some(group_replica) = self.group_replica() {
            group_replica.inbox.push(Event::Look);
        }
    }

    /// Lets reads on a node that runs alone follow the clock even without writes.
    fn keep_idle_time(&self) {
        let Engine::Alone(alone) = self.engine() else {
            return;
        };
        // The lock keeps the node from entering a cluster meanwhile.
        let committer = alone.committer.try_lock();
        if committer.is_some() && self.replica.get().is_none() {
            self.shared.steer_clock(ClockReadings::now());
            if self
                .try_state()
                .is_some_and(|it| self.shared.unlogged_offset(&it).is_some())
            {
                alone.queue.call();
            }
        }
    }

    /// Saves the clocks of the node and of all its groups.
    fn save_clocks(&self) {
        if self.has_files() {
            let groups = self.disk_space().groups();
            let guides = groups.iter().map(|it| (it.id, it.shared.clock.guide()));
            self.shared.hooks.clock_file.save(self.data(), guides);
        }
    }

    /// Syncs the log for all groups of the node, until this one is closed.
    fn run_syncs(&self) {
        let requests = &self.disk_space().sync_requests;
        let wait = Wait::unlimited().despite_shutdown().on(requests);
        let is_open = || !self.checkpoints.wait_closed(Duration::ZERO);
        self.save_clocks();
        while is_open() && wait.again_within(SYNC_INTERVAL) && is_open() {
            self.keep_idle_time();
            let _watched = self.disk_space().background.watch();
            self.save_clocks();
            ThreadPool::retry_all();
            // A release that is lost keeps its keys locked for a while after the restart.
            self.sync_deferred();
            if self.tuning().fsync != Fsync::Interval {
                continue;
            }
            let groups = self.disk_space().groups();
            let unsynced: Vec<_> = groups
                .iter()
                .map(|group| (&group.totals().synced_log_bytes, group.written_bytes()))
                .filter(|(synced, written)| synced.load(Ordering::Relaxed) != *written)
                .collect();
            if !unsynced.is_empty()
                && let Err(error) = self.wal().sync()
            {
                stop_process(&error.to_string());
            }
            for (synced, written) in unsynced {
                synced.store(written, Ordering::Release);
            }
        }
        self.save_clocks();
    }
}

/// Ends the process because the log can no longer be trusted. Nothing that was not acknowledged
/// before will be acknowledged after this.
pub fn stop_process(reason: &str) -> ! {
    tracing::error!(
        reason,
        "the log failed; stopping, because what follows could not be made durable. \
         Check the disk, then start again: nothing that was acknowledged is lost"
    );
    std::process::exit(1);
}
