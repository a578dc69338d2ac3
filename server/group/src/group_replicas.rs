//! The groups in which this node has a group replica.
//!
//! A node that runs without a cluster has a single group; a cluster node has any number and may
//! gain or lose some at any time. Lookups take no lock. The groups' threads are kept here and joined
//! when the node ends.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, Guard};
use bailiwick_replication::GroupId;
use bailiwick_replication::steady_clock::SteadyClock;
use bailiwick_runtime::Wait;
use bailiwick_runtime::threads::JoinHandle;
use bailiwick_state_machine::commands::CallRecording;
use parking_lot::Mutex;

use crate::attention::{Attention, Condition};
use crate::group::NodeRegions;
use crate::group::clock::boot_ns;
use crate::group::wakeups::Wakeups;
use crate::group::{
    Group, GroupHooks, GroupThreads, LoadProgress, NodeMemory, Observer, ProposalForwarder, Tuning,
};
use crate::proposal::Target;
use crate::trace::Tracer;

/// Maximum time the node waits for its threads when it ends. All they have left to do is write what
/// they hold.
const END_WITHIN: Duration = Duration::from_secs(10);
/// Interval for checking whether a thread has ended.
const LOOK: Duration = Duration::from_millis(1);

type ById = BTreeMap<GroupId, Arc<Group>>;

/// All group replicas of a node.
pub struct GroupReplicas {
    by_id: ArcSwap<ById>,
    /// The group replica that was added first.
    first: OnceLock<Arc<Group>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// Wake-ups of clients that wait for keys.
    pub wakeups: Arc<Wakeups>,
    /// Progress of a load.
    pub loading: LoadProgress,
    /// Spans of traced requests.
    pub tracer: Arc<Tracer>,
    /// Observer of what happens to keys.
    pub observer: Arc<dyn Observer>,
    /// Initial settings of new groups.
    tuning: ArcSwap<Tuning>,
    hooks: GroupHooks,
}

/// Raises the attention flag while any group runs a long script.
struct Scripts {
    attention: Arc<Attention>,
    /// Number of groups running a long script.
    groups: Mutex<usize>,
}

impl Scripts {
    fn note(&self, runs: bool) {
        let mut groups = self.groups.lock();
        match runs {
            true => *groups += 1,
            false => *groups -= 1,
        }
        self.attention.set(Condition::Scripted, *groups > 0);
    }
}

impl GroupReplicas {
    /// Creates an empty set. Groups added later tell the observer what happens to keys, and raise
    /// the attention flag while they run long scripts.
    ///
    /// `on_authority` is called, on a replica's thread, whenever a group's log has changed what the
    /// group serves or has handed out. `on_leaving` is given the requests that wait for a group
    /// when this node is no longer a member of it. Neither may block.
    #[must_use]
    pub fn new(
        observer: Arc<dyn Observer>,
        attention: Arc<Attention>,
        tuning: Tuning,
        on_authority: Arc<dyn Fn() + Send + Sync>,
        on_leaving: Arc<ProposalForwarder>,
    ) -> Self {
        let (wakeups, groups) = (Arc::<Wakeups>::default(), Mutex::new(0));
        let tracer = Arc::<Tracer>::default();
        let scripts = Scripts { attention, groups };
        Self {
            by_id: ArcSwap::default(),
            first: OnceLock::new(),
            threads: Mutex::default(),
            hooks: GroupHooks {
                tier: Arc::default(),
                tracer: Some(tracer.clone()),
                disk_space: Arc::default(),
                memory: Arc::default(),
                cluster_level: Arc::default(),
                causal_clock: Some(bailiwick_replication::CausalClock::of_process()),
                steady_clock: Some(SteadyClock::of_process),
                clock_file: Arc::default(),
                regions: Arc::default(),
                threads: GroupThreads::default(),
                observer: Some(observer.clone()),
                wakeups: Some(wakeups.clone()),
                on_authority: Some(on_authority),
                on_leaving: Some(on_leaving),
                on_script: Some(Arc::new(move |runs| scripts.note(runs))),
            },
            wakeups,
            loading: LoadProgress::default(),
            tracer,
            observer,
            tuning: ArcSwap::from_pointee(tuning),
        }
    }

    /// Returns the callbacks for a group that is to be added.
    #[must_use]
    pub fn hooks(&self) -> GroupHooks {
        self.hooks.clone()
    }

    /// Sets this node's number and incarnation. The number changes if the node joins a cluster.
    pub fn set_incarnation(&self, node: u32, incarnation: u64) {
        self.wakeups.set_incarnation(node, incarnation);
        self.observer.set_incarnation(node, incarnation);
    }

    /// Adds a group and starts its threads; `on_ready` is called when it can serve clients. The
    /// group must be new.
    pub fn add(&self, group: Arc<Group>, on_ready: impl FnOnce() + Send + 'static) {
        let mut threads = self.threads.lock();
        let mut by_id = ById::clone(&self.by_id.load());
        let (node, incarnation) = group.incarnation();
        self.set_incarnation(node, incarnation);
        let before = by_id.insert(group.id(), group.clone());
        assert!(
            before.is_none(),
            "a second replica of group {}",
            group.id().0
        );
        self.by_id.store(Arc::new(by_id));
        let _ = self.first.set(group.clone());
        threads.extend(group.start(on_ready));
        // They may have changed since the group was made.
        group.set_tuning(self.tuning());
    }

    /// Removes a dropped group. Its replica ends when the last thread has let go of it.
    pub fn remove(&self, id: GroupId) {
        let _threads = self.threads.lock();
        let mut by_id = ById::clone(&self.by_id.load());
        by_id.remove(&id);
        self.by_id.store(Arc::new(by_id));
    }

    /// Changes the settings of all groups, present and future.
    pub fn set_tuning(&self, tuning: Tuning) {
        // In this order, a group that is added meanwhile gets them too: see `GroupReplicas::add`.
        self.tuning.store(Arc::new(tuning.clone()));
        for group in self.all().values() {
            group.set_tuning(tuning.clone());
        }
    }

    /// The settings of groups.
    #[must_use]
    pub fn tuning(&self) -> Tuning {
        Tuning::clone(&self.tuning.load())
    }

    /// The setting `maxmemory`; 0 for no limit.
    pub fn max_memory_bytes(&self) -> u64 {
        self.tuning.load().max_memory_bytes
    }

    /// Where the nodes are, as the groups know it.
    #[must_use]
    pub fn regions(&self) -> &NodeRegions {
        &self.hooks.regions
    }

    /// The setting `request-timeout`.
    #[must_use]
    pub fn request_timeout(&self) -> std::time::Duration {
        self.tuning.load().request_timeout
    }

    /// What the disk tiers of its groups share.
    #[must_use]
    #[inline]
    pub fn tier(&self) -> &Arc<crate::group::NodeTier> {
        &self.hooks.tier
    }

    /// Whether requests that take memory should wait until more values have gone to disk.
    #[must_use]
    pub fn lags_in_spilling(&self) -> bool {
        self.hooks.lags_in_spilling(&self.tuning())
    }

    /// The memory of all the node's data.
    #[must_use]
    pub fn memory(&self) -> &NodeMemory {
        &self.hooks.memory
    }

    /// Decides which group is to make room, if memory is getting short. A lost group cannot, even if
    /// this node still leads it.
    pub fn rank_for_eviction(&self, is_lost: &dyn Fn(GroupId) -> bool) {
        let groups = self.by_id.load_full();
        let groups = groups.values().map(Arc::as_ref);
        self.memory()
            .rank(groups, &self.tuning.load_full(), is_lost);
    }

    /// Whether a write of any group to the log has not ended for long.
    #[must_use]
    pub fn is_disk_stalled(&self) -> bool {
        self.all().values().any(|group| group.is_disk_stalled())
    }

    /// Whether that is so for any watched write, including those in the background.
    #[must_use]
    pub fn has_stalled_write(&self) -> bool {
        self.is_disk_stalled() || self.hooks.disk_space.background.is_stalled()
    }

    /// How to record the commands that scripts call on behalf of clients.
    #[must_use]
    pub fn wants_calls(&self) -> CallRecording {
        CallRecording {
            clock: boot_ns,
            shows: self.observer.shows_calls(),
            serves_others: false,
        }
    }

    /// Keeps further threads, which are joined together with the groups' own.
    pub fn keep(&self, threads: Vec<JoinHandle<()>>) {
        self.threads.lock().extend(threads);
    }

    /// The group that was added first: the root group, if this node has a group replica in it.
    #[must_use]
    pub fn first(&self) -> Option<&Arc<Group>> {
        self.first.get()
    }

    /// This node's group replica in a group.
    #[must_use]
    pub fn get(&self, id: impl Into<Target>) -> Option<Arc<Group>> {
        self.by_id.load().get(&id.into().group()?).cloned()
    }

    /// All group replicas, by group number.
    #[must_use]
    pub fn all(&self) -> Guard<Arc<ById>> {
        self.by_id.load()
    }

    /// Ends the groups' threads; their logs are on disk afterwards. A thread that does not end is
    /// left behind: a node's shutdown must not depend on other nodes.
    pub fn close(&self) {
        let until = Instant::now() + END_WITHIN;
        loop {
            // Release the lock at once: one of these threads may be about to add a group.
            let threads = std::mem::take(&mut *self.threads.lock());
            for group in self.all().values() {
                group.close();
            }
            if threads.is_empty() {
                break;
            }
            threads.into_iter().for_each(|thread| join(thread, until));
        }
        if !self
            .hooks
            .threads
            .pools()
            .iter()
            .all(|pool| pool.drain(until))
        {
            tracing::warn!("a thread of a group does not stop; continuing without it");
        }
    }
}

/// Waits for a thread to end, at most until `until`.
fn join(thread: JoinHandle<()>, until: Instant) {
    let wait = Wait::until(until).every(LOOK).despite_shutdown();
    while !thread.is_finished() {
        if !wait.again() {
            let name = thread.thread().name().unwrap_or("?");
            tracing::warn!(
                thread = name,
                "a thread does not stop; continuing without it"
            );
            return;
        }
    }
    // A thread that panicked has already aborted the process.
    let _ = thread.join();
}
