//! A node's group replica in a group of a cluster: the interface for the rest of the node.
//!
//! Owns the inbox of the replica's thread, and starts a member from what its node's data directory
//! holds of the group. Calls that need an answer from the replica's thread block, and must not be
//! made on threads that serve connections.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use bailiwick_directory::cluster_file::Cluster;
use bailiwick_replication::consensus::{
    Configuration, GroupShape, Member as MemberId, Meta, Options, Replica,
};
use bailiwick_replication::{ConfigurationId, DataDir, Error, GroupId, NodeId, WalSource};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::state::{Origin, State};
use parking_lot::Mutex;

use super::inbox::{Event, Inbox};
use super::runtime::Runtime;
use crate::group::checkpoint::files::{CheckpointFiles, remove_directory};
use crate::group::checkpoint::recovery::{entropy, load_checkpoint, open_tier};
use crate::group::checkpoint::replay_record::ReplayRecord;
use crate::group::clock::boot_ns;
use crate::group::host::{Host, read_meta};
use crate::group::order::member::{
    Change, ChangeGuard, Description, Member, MemberOptions, Survey,
};
use crate::group::tier::wants_refetch;
use crate::group::write::failures::FailureLog;
use crate::group::{
    Checkpoints, Files, Group, GroupHooks, LoadProgress, ROOT_GROUP, RecoverError, Shared,
    Standing, Tuning, stop_process,
};

/// Maximum wait for a description.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait for a change, which has its own timeouts, in case the replica's thread gives no
/// sign of life.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum time that a stopping node waits for another one to lead.
const HAND_OVER: Duration = Duration::from_secs(2);

/// A group that a node is to join with a group replica.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    pub id: GroupId,
    pub name: String,
    /// How the group is founded, for a node that has nothing of it yet.
    pub founding: Founding,
    /// This node's priority as leader; 0 if it does not matter.
    pub priority: u32,
    /// The seed of the group's tables.
    pub hash_seed: u64,
    pub databases: usize,
}

/// How the members of a new group are determined.
#[derive(Clone, Debug)]
pub enum Founding {
    /// The nodes named in the cluster's file found the group once they have heard of all nodes.
    ByFile,
    /// The group that created the new one has fixed its members.
    Fixed(Vec<MemberId>),
}

/// This node's group replica in a group.
pub struct GroupReplica {
    pub(crate) host: Arc<Host>,
    id: GroupId,
    shared: Arc<Shared>,
    pub(crate) inbox: Arc<Inbox>,
    /// True if the replica's thread was told the shape of a new group.
    has_shape: AtomicBool,
    /// The latest configuration of the group that the directory knows.
    published: AtomicU32,
    /// The runtime, until the threads are started.
    runtime: Mutex<Option<Runtime>>,
}

impl GroupReplica {
    /// The group's name.
    #[must_use]
    pub fn group_name(&self) -> String {
        self.shared.name()
    }

    /// Takes over what the directory says about the group.
    pub fn learn(&self, name: &str, databases: usize, hash_seed: u64) {
        self.shared.set_name(name);
        if !self.has_shape.swap(true, Ordering::Relaxed) {
            self.call(move |member, _| member.learn_shape(databases, hash_seed));
        }
    }

    /// Notes that the directory knows the members of this configuration.
    pub fn note_published(&self, configuration: u64, members: Vec<MemberId>) {
        self.shared.note_published(configuration);
        let id = ConfigurationId(u32::try_from(configuration).unwrap_or(u32::MAX));
        if id.0 > self.published.fetch_max(id.0, Ordering::Relaxed) {
            self.call(move |member, _| {
                member.note_era(id);
                member.note_members(id, &members);
            });
        }
    }

    /// Notes that the group was dropped.
    pub fn note_dropped(&self) {
        self.call(|member, _| member.note_dropped());
    }

    /// See [`Shared::retired`].
    #[must_use]
    pub fn retired(&self) -> Option<(Configuration, GroupShape)> {
        self.shared.retired()
    }

    /// The node of this group replica.
    #[must_use]
    pub fn host(&self) -> &Arc<Host> {
        &self.host
    }

    /// The cluster with its present nodes.
    #[must_use]
    pub fn cluster(&self) -> Arc<Cluster> {
        self.host.cluster()
    }

    /// This node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.host.me().node
    }

    pub(crate) fn close(&self) {
        self.host.router.disconnect(self.id);
        self.inbox.close();
    }

    /// Describes the group as this node sees it; `None` while the node ends, or if its disk blocks
    /// the replica's thread for long. Blocks.
    #[must_use]
    pub fn describe(&self) -> Option<Description> {
        let (answer, described) = mpsc::channel();
        self.call(move |member, now| {
            // The caller may have gone.
            let _ = answer.send(member.describe(now));
        });
        described.recv_timeout(TIMEOUT).ok()
    }

    /// The group's members, as far as this node knows; `None` in the same cases as
    /// [`GroupReplica::describe`]. Blocks.
    #[must_use]
    pub fn configuration(&self) -> Option<Configuration> {
        let (answer, configuration) = mpsc::channel();
        self.call(move |member, _| {
            let _ = answer.send(member.replica().configuration());
        });
        configuration.recv_timeout(TIMEOUT).ok()
    }

    /// The condition of the group, as far as this node can see; `None` in the same cases as
    /// [`GroupReplica::describe`]. Blocks.
    #[must_use]
    pub fn survey(&self) -> Option<Survey> {
        let (answer, survey) = mpsc::channel();
        self.call(move |member, _| {
            let _ = answer.send(member.survey());
        });
        survey.recv_timeout(TIMEOUT).ok()
    }

    /// Makes this node the only member of the group, with the data that it has. Blocks until that
    /// is on disk, so that no crash undoes it.
    ///
    /// # Errors
    /// This node's disk cannot store its part of the log, or the node is no member.
    pub fn go_on_alone(&self) -> Result<(), String> {
        let wait = Wait::at_most(TIMEOUT).every(Duration::from_millis(20));
        loop {
            let (answer, done) = mpsc::channel();
            self.call(move |member, _| {
                let _ = answer.send(member.go_on_alone());
            });
            if done.recv_timeout(TIMEOUT) == Ok(true) {
                return self.wait_synced();
            }
            if !wait.again() {
                return Err("this node is no member of the group, or its disk is full".to_owned());
            }
        }
    }

    /// Waits until the effects of earlier calls are on disk, for [`CHANGE_TIMEOUT`] at most.
    fn wait_synced(&self) -> Result<(), String> {
        let (waiting, synced) = mpsc::channel();
        self.inbox.push(Event::Synced(waiting));
        let outcome = synced.recv_timeout(CHANGE_TIMEOUT);
        outcome.map_err(|_| {
            "the node is shutting down, or its disk is full; until there is room, a restart undoes \
             the order"
                .to_owned()
        })
    }

    /// Changes the group, on its leader, whichever node that is. Blocks until the change is done or
    /// refused.
    ///
    /// # Errors
    /// The reason why it is not done, for the operator.
    pub fn change(&self, change: Change, guard: Option<ChangeGuard>) -> Result<(), String> {
        let (reply, outcome) = mpsc::channel();
        self.call(move |member, now| member.order_guarded(change, guard, reply, now));
        loop {
            match outcome.recv_timeout(CHANGE_TIMEOUT) {
                Ok(outcome) => return outcome,
                // A large group takes longer to copy.
                Err(mpsc::RecvTimeoutError::Timeout) if self.survey().is_some() => {}
                Err(_) => {
                    return Err(
                        "the node is shutting down, or its disk does not respond".to_owned()
                    );
                }
            }
        }
    }

    /// Orders a change like [`GroupReplica::change`], without waiting for it.
    pub fn order(&self, change: Change) {
        self.call(move |member, now| member.order(change, mpsc::channel().0, now));
    }

    /// See [`Member::forget_replies`]; false if that was not done in time. Blocks.
    pub(crate) fn forget_replies(&self) -> bool {
        let (answer, done) = mpsc::channel();
        self.call(move |member, _| {
            member.forget_replies();
            let _ = answer.send(());
        });
        done.recv_timeout(TIMEOUT).is_ok()
    }

    /// See [`Member::hurry_copies`].
    pub fn hurry_copies(&self) {
        self.call(|member, _| member.hurry_copies());
    }

    /// Hands the leadership of the groups that this node leads to other members, if there are any.
    /// Blocks, for two seconds at most, whatever the number of groups.
    pub fn hand_over_all(group_replicas: &[&Self]) {
        let until = Instant::now() + HAND_OVER;
        let wait = Wait::until(until)
            .every(Duration::from_millis(20))
            .despite_shutdown();
        loop {
            let asked: Vec<_> = group_replicas
                .iter()
                .map(|group_replica| group_replica.ask_to_hand_over())
                .collect();
            let leads = |answer: mpsc::Receiver<bool>| {
                let left = until.saturating_duration_since(Instant::now());
                answer.recv_timeout(left).unwrap_or(false)
            };
            // Collect all answers, without stopping at the first, since each group has its own wait
            // for a successor.
            let still_leads = asked.into_iter().map(leads).filter(|leads| *leads).count() > 0;
            if !still_leads || !wait.again() {
                return;
            }
        }
    }

    /// The receiver gets true if this node still leads and another one was asked to take over.
    fn ask_to_hand_over(&self) -> mpsc::Receiver<bool> {
        let (answer, leads) = mpsc::channel();
        self.call(move |member, now| {
            // Asking twice restarts the wait for the successor.
            let _ = answer.send(member.hand_over(now));
        });
        leads
    }

    pub(crate) fn take_runtime(&self, on_ready: Box<dyn FnOnce() + Send>) -> Runtime {
        let runtime = self.runtime.lock().take();
        let mut runtime = runtime.expect("a group is started once");
        runtime.on_ready = Some(on_ready);
        runtime.member.publish_start();
        runtime
    }

    /// Lets the member take its turns from now on.
    pub(crate) fn start(&self, runtime: Runtime) {
        self.host
            .scheduler
            .add(self.id, runtime, self.inbox.clone(), self.shared.clone());
    }

    fn call(&self, call: impl FnOnce(&mut Member, u64) + Send + 'static) {
        self.inbox.push(Event::Call(Box::new(call)));
    }
}

impl Drop for GroupReplica {
    fn drop(&mut self) {
        if self.shared.standing().configuration() == ConfigurationId::DROPPED {
            self.host.router.disconnect(self.id);
            self.inbox.push(Event::Abandoned);
        }
    }
}

impl Host {
    /// Whether this node's log records that the group was dropped.
    #[must_use]
    pub fn has_dropped(&self, group: GroupId) -> bool {
        let meta = read_meta(&self.data, &self.wal, group).ok().flatten();
        meta.is_some_and(|meta| meta.configuration().id == ConfigurationId::DROPPED)
    }

    /// The groups in this node's log that were not dropped. Removes what a crash has left of the
    /// others.
    #[must_use]
    pub fn groups_to_load(&self) -> Vec<GroupId> {
        let mut groups = self.known_groups();
        for group in groups.extract_if(.., |group| self.has_dropped(*group)) {
            finish_retiring(&self.data, group);
        }
        groups
    }
}

impl Group {
    /// Creates this node's group replica in a group, with what its data directory holds of it.
    ///
    /// # Errors
    /// The data on disk cannot be used.
    pub fn join(
        host: &Arc<Host>,
        group_config: GroupConfig,
        tuning: Tuning,
        hooks: GroupHooks,
        progress: &LoadProgress,
    ) -> Result<Arc<Self>, RecoverError> {
        let (id, data, wal) = (group_config.id, &host.data, &host.wal);
        let meta = read_meta(data, wal, id)?;
        let mut meta = meta.unwrap_or_else(|| Meta::new(Configuration::default()));
        if let Some(anew) = meta
            .for_refetch()
            .filter(|_| wants_refetch(&data.group_checkpoint_path(id)))
        {
            wal.begin_anew(id, &anew.encode())?;
            meta = anew;
        }
        let load = |meta: &Meta| load_state(host, id, meta, &hooks, &tuning, progress);
        let (state, checkpoint_time_ms) = match load(&meta) {
            Ok(loaded) => loaded,
            Err(error) => {
                meta = host.give_up_damaged(id, &meta, error)?;
                load(&meta)?
            }
        };
        let applied = state.applied;
        let shared = Shared::new(state, tuning, Standing::default(), hooks);
        let shared = Arc::new(shared.logging_failures(Some(FailureLog::open(id, data, wal))));
        shared.clock.resume(shared.hooks.clock_file.guide(id));
        let checkpoints = Arc::new(Checkpoints::default());
        checkpoints.set_last(applied, checkpoint_time_ms);
        let replica = GroupReplica::new(host, &group_config, meta, &shared, &checkpoints);
        Ok(Arc::new(Self {
            id,
            files: Some(Files {
                data: data.clone(),
                wal: wal.clone(),
            }),
            shared,
            alone: None,
            replica: replica.into(),
            checkpoints,
        }))
    }
}

impl GroupReplica {
    /// Creates the replica for a state and the record of its log, and connects it to the links.
    pub(crate) fn new(
        host: &Arc<Host>,
        group_config: &GroupConfig,
        meta: Meta,
        shared: &Arc<Shared>,
        checkpoints: &Arc<Checkpoints>,
    ) -> Self {
        let (id, data, wal, timing) = (group_config.id, &host.data, &host.wal, host.config.timing);
        let state = shared.state();
        let (applied, mark) = (state.applied, state.last_entry);
        drop(state);
        let replica_options = Options {
            member: host.me(),
            incarnation: host.incarnation(),
            priority: group_config.priority,
            timing,
            // No limit until the group's settings are known (`member/healing.rs`).
            healing_timeout_ns: u64::MAX,
        };
        let stop = |reason: &str| stop_process(reason);
        let source = Box::new(WalSource::new(wal.clone(), id, stop));
        let record = ReplayRecord::open(data.path(), (id, &group_config.name), meta.end());
        let replica = Replica::open(replica_options, meta, source, applied, mark, boot_ns());
        shared.set_name(&group_config.name);
        let inbox = Arc::new(Inbox::default());
        let checkpoint_store = {
            let (inbox, shared) = (inbox.clone(), shared.clone());
            let wake = Box::new(move || inbox.push(Event::Look));
            CheckpointFiles::new(
                data.group_checkpoint_path(id),
                id,
                checkpoints.newest(),
                wake,
                Box::new(move |index| shared.drop_keys(index)),
            )
        };
        let checkpoint_store = checkpoint_store.with_tier_of(shared.clone());
        let options = member_options(host, group_config);
        let mut member = Member::new(replica, shared.clone(), Box::new(checkpoint_store), options);
        member.record_replay(record);
        member.set_waker(inbox.clone().into());
        member.share_heartbeats(host.router.heartbeats.clone());
        let runtime = Runtime::new(
            (id, timing.tick_ns),
            member,
            (inbox.clone(), host),
            wal.clone(),
            (shared.clone(), checkpoints.clone()),
        );
        for node in host.router.connect(id, inbox.clone()) {
            host.links.cut(node);
        }
        Self {
            host: host.clone(),
            id,
            shared: shared.clone(),
            inbox,
            has_shape: AtomicBool::new(group_config.databases > 0),
            published: AtomicU32::new(0),
            runtime: Mutex::new(Some(runtime)),
        }
    }
}

/// The state that the group's log continues, and the time of its checkpoint.
fn load_state(
    host: &Host,
    id: GroupId,
    meta: &Meta,
    hooks: &GroupHooks,
    tuning: &Tuning,
    progress: &LoadProgress,
) -> Result<(State, i64), RecoverError> {
    let data = &host.data;
    if meta.begins_anew() && meta.retired().is_some() {
        finish_retiring(data, id);
    } else if meta.begins_anew() {
        set_aside(data, id)?;
    }
    let tier = open_tier(data, id, hooks, tuning)?;
    let (state, checkpoint_time_ms, refused) = load_checkpoint(data, id, tier, progress)?;
    if state.applied < meta.trimmed() {
        let directory = data.group_checkpoint_path(id);
        let refused: String = refused.iter().map(|error| format!("; {error}")).collect();
        return Err(RecoverError::Gap {
            path: data.log_path(),
            first: meta.trimmed().0 + 1,
            checkpoint: state.applied.0,
            refused: format!(" of {}{refused}", directory.display()),
        });
    }
    let (first, last) = (state.applied.next(), meta.end());
    if !host.wal.has_entries(id, first..=last) {
        return Err(RecoverError::Entries {
            path: data.log_path(),
            group: id,
            first,
            last,
        });
    }
    Ok((state, checkpoint_time_ms))
}

/// Removes the checkpoints that a crash may have left of a retired replica.
fn finish_retiring(data: &DataDir, group: GroupId) {
    if let Err(error) = remove_directory(&data.group_checkpoint_path(group)) {
        tracing::warn!(%group, %error, "checkpoints that are no longer needed cannot be removed");
    }
}

/// Moves the checkpoints of a group whose log was discarded to another place, for people.
fn set_aside(data: &DataDir, group: GroupId) -> Result<(), Error> {
    if let Some(path) = data.set_aside(group)? {
        tracing::warn!(
            path = %path.display(),
            "this node's previous data of the group was kept; to inspect it, \
             copy it to checkpoint/group-0 of a new data directory, and start a node alone there"
        );
    }
    Ok(())
}

fn member_options(host: &Host, group_config: &GroupConfig) -> MemberOptions {
    let config = &host.config;
    let timing = config.timing;
    let (founders, others, first_members) = match &group_config.founding {
        Founding::ByFile => (founders(host), others(host), Vec::new()),
        Founding::Fixed(members) => (Vec::new(), Vec::new(), members.clone()),
    };
    MemberOptions {
        group: group_config.id,
        origin: Origin {
            node: config.node.0 as u32,
            incarnation: host.incarnation(),
        },
        seed: entropy(),
        founders,
        others,
        first_members,
        databases: group_config.databases,
        hash_seed: group_config.hash_seed,
        request_timeout_ns: config.request_timeout.as_nanos() as u64,
        resend_after_ns: 4 * timing.tick_ns * timing.election_ticks,
    }
}

/// The founders of the root group, if this node is one of them.
fn founders(host: &Host) -> Vec<NodeId> {
    let nodes = &host.config.cluster.root().nodes;
    if nodes.contains(&host.me().node) {
        nodes.clone()
    } else {
        Vec::new()
    }
}

/// All nodes of the cluster but this one.
fn others(host: &Host) -> Vec<NodeId> {
    let nodes = host.config.cluster.nodes.iter().map(|node| node.id);
    nodes.filter(|node| *node != host.me().node).collect()
}

impl GroupConfig {
    /// Configuration of a group that is found in the data directory; the rest is learned from the
    /// directory. Groups in the cluster's file are numbered in its order; if the file was changed
    /// since, only a preference may be wrong.
    #[must_use]
    pub fn known(host: &Host, id: GroupId) -> Self {
        let entry = host.config.cluster.groups.get(id.0 as usize);
        Self {
            id,
            name: format!("#{}", id.0),
            founding: Founding::Fixed(Vec::new()),
            priority: entry.map_or(0, |group| group.priority_of(host.me().node)),
            hash_seed: 0,
            databases: 0,
        }
    }

    /// Configuration of the root group, from the cluster's file.
    #[must_use]
    pub fn of_root(host: &Host) -> Self {
        let root = host.config.cluster.root();
        Self {
            id: ROOT_GROUP,
            name: root.name.clone(),
            founding: Founding::ByFile,
            priority: root.priority_of(host.me().node),
            hash_seed: host.data.identity().hash_seed,
            databases: host.config.databases,
        }
    }
}
