//! The directory sync: the thread that maintains the directory.
//!
//! It drives the publisher (`publisher`): it carries messages between the publisher and the links,
//! shows it the groups of this node, and creates the group replicas that it asks for. It also
//! ends those of dropped groups, carries gossip, provides this node's facts for it, and drives the
//! ring.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bailiwick_directory::cluster_file::Address;
use bailiwick_directory::directory::membership::{NodeFacts, ReplicaFacts};
use bailiwick_directory::directory::record::GroupRecord;
use bailiwick_directory::directory::{Directory, ROOT_GROUP, flood};
use bailiwick_directory::node_key::NodeKey;
use bailiwick_group::group::{Founding, Group, GroupConfig, Host, clock};
use bailiwick_group::group_replicas::GroupReplicas;
use bailiwick_group::service::Service;
use bailiwick_replication::link::{Frame, Hello};
use bailiwick_replication::{ConfigurationId, Feature, GroupId, NodeId};
use bailiwick_runtime::{ChangeSignal, NextTurn, Task, Wait, rare, ticks};
use bytes::Bytes;
use parking_lot::Mutex;

use super::cluster_members::ClusterMembers;
use super::directory_files::DirectoryFiles;
use super::publisher::{RecordPublisher, first_members, members_of};
use super::replica_starts::ReplicaStarts;
use super::{OwnPorts, earlier_runs};
use crate::overlay::{Overlay, OverlayWorker};
use crate::proxy::Proxy;
use crate::upgrade_notices::UpgradeNotices;

/// Maximum time between two turns.
const TICK: Duration = Duration::from_millis(50);
/// The same in a large cluster, on a node that is a member of no group.
const SLOW_TICK: Duration = Duration::from_millis(500);
/// Pause of a group after a look at it, as a multiple of the time that the look took. A look can go
/// over all of the group's prefixes, and if there are very many, commits should not have to wait
/// for looks most of the time.
const REST: u64 = 4;
/// Time between two looks at all groups while no log changes an authority, in nanoseconds. Such a
/// look finds new leaders, and states that were loaded.
const SURVEY_NS: u64 = 400_000_000;
/// Minimum time between two turns of the gossip, in nanoseconds.
const GOSSIP_NS: u64 = 40_000_000;
/// Minimum time between two reports that the directory has changed, in nanoseconds.
const DIGEST_NS: u64 = 1_000_000_000;

/// Events from the links' thread for the directory sync.
pub(super) enum SyncEvent {
    Up(Hello),
    Down(NodeId),
    Records(NodeId, Vec<Bytes>),
    Gossip(NodeId, Vec<Bytes>),
    Ring(NodeId, Vec<Frame>),
    CalledFor(GroupId),
    EarlierRun(Bytes),
}

/// The directory sync's interface for other threads.
pub(super) struct DirectorySync {
    host: Arc<Host>,
    directory: Arc<Directory>,
    cluster_members: Arc<ClusterMembers>,
    key: Arc<NodeKey>,
    overlay: Arc<Overlay>,
    pub(super) upgrade: Arc<UpgradeNotices>,
    queue: Mutex<SyncQueue>,
    filled: ChangeSignal,
}

#[derive(Default)]
struct SyncQueue {
    events: Vec<SyncEvent>,

    has_new_authority: bool,
    closed: bool,
}

/// The state of the directory sync's thread.
struct SyncWorker<'a> {
    directory_sync: &'a DirectorySync,
    group_replicas: &'a Arc<GroupReplicas>,
    proxy: &'a Proxy,
    ports: &'a OwnPorts,
    publisher: RecordPublisher,
    files: DirectoryFiles,
    overlay: OverlayWorker,
    next_turn: NextTurn,
    starts: ReplicaStarts,
    /// End of each group's pause, in nanoseconds.
    rests_until: BTreeMap<GroupId, u64>,
    /// Time of the next look at all groups, and of the next search for earlier runs.
    surveys_at: u64,
    checks_runs_at: u64,
    /// Time of the last report of the directory's digest, and the digest.
    digest: (u64, u64),
    /// Time of the last turn of gossip.
    gossiped_at: u64,
}

impl DirectorySync {
    pub(super) fn new(
        host: Arc<Host>,
        directory: Arc<Directory>,
        cluster_members: Arc<ClusterMembers>,
        overlay: Arc<Overlay>,
        upgrade: Arc<UpgradeNotices>,
        key: Arc<NodeKey>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            overlay,
            upgrade,
            host,
            directory,
            cluster_members,
            key,
            queue: Mutex::default(),
            filled: ChangeSignal::default(),
        });
        let weak = Arc::downgrade(&this);
        this.overlay.set_waker(Box::new(move || {
            if let Some(this) = weak.upgrade() {
                ticks::note_activity();
                this.filled.notify();
            }
        }));
        this
    }

    pub(super) fn push(&self, event: SyncEvent) {
        // Gossip and digests of records also arrive while nothing happens.
        if !matches!(
            event,
            SyncEvent::Gossip(..) | SyncEvent::Records(..) | SyncEvent::Ring(..)
        ) {
            ticks::note_activity();
        }
        self.queue.lock().events.push(event);
        self.filled.notify();
    }

    /// Has the groups looked at soon, since a log has changed an authority.
    pub(super) fn note_authority(&self) {
        self.queue.lock().has_new_authority = true;
        self.filled.notify();
    }

    pub(super) fn close(&self) {
        self.queue.lock().closed = true;
        self.filled.notify();
    }

    /// Runs the thread.
    pub(super) fn run(&self, group_replicas: &Arc<GroupReplicas>, proxy: &Proxy, ports: &OwnPorts) {
        let mut worker = SyncWorker {
            directory_sync: self,
            group_replicas,
            proxy,
            ports,
            publisher: RecordPublisher::new(
                self.host.me(),
                self.key.clone(),
                self.directory.clone(),
                clock::boot_ns(),
            ),
            files: DirectoryFiles::open(&self.host, &self.directory, clock::boot_ns()),
            overlay: OverlayWorker::new(
                &self.overlay,
                &self.host,
                (&self.directory, self.cluster_members.bulletins.clone()),
                clock::boot_ns() / 1_000_000,
            ),
            next_turn: NextTurn::After(TICK),
            starts: ReplicaStarts::default(),
            rests_until: BTreeMap::new(),
            surveys_at: 0,
            checks_runs_at: 0,
            digest: (0, 0),
            gossiped_at: 0,
        };
        worker
            .publisher
            .flood()
            .set_mode(worker.overlay.flood_mode());
        worker.publisher.introduce();
        let wait = Wait::unlimited().on(&self.filled).despite_shutdown();
        Task::new("directory-sync").run(&wait, &mut || {
            rare::delay("directory-turn");
            let mut queue = self.queue.lock();
            if queue.closed {
                return Ok(NextTurn::Never);
            }
            if std::mem::take(&mut queue.has_new_authority) {
                worker.surveys_at = 0;
            }
            let events = std::mem::take(&mut queue.events);
            drop(queue);
            worker.turn(events);
            Ok(worker.next_turn)
        });
        worker.files.close(clock::boot_ns());
        worker.starts.close();
    }
}

impl SyncWorker<'_> {
    fn turn(&mut self, events: Vec<SyncEvent>) {
        let now = clock::boot_ns();
        self.overlay.tick(now / 1_000_000);
        for event in events {
            self.handle(event);
        }
        self.publisher.flood().set_mode(self.overlay.flood_mode());
        if now >= self.surveys_at {
            self.survey(now);
        }
        self.publisher.tick(now, fastrand::u64(..));
        (self.directory_sync.upgrade).spread(&self.directory_sync.host);
        self.send();
        self.gossip(now);
        let heard = self.directory_sync.cluster_members.members_snapshot();
        self.overlay.find_silent_groups(&heard);
        self.publisher.share_claims(&heard);
        self.overlay
            .finish(&self.publisher.flood().take_published());
        self.files.turn(now);
        let has_retried = self.starts.finish_retries(now);
        if self.publisher.has_news() || has_retried || self.starts.has_due_retry(now) {
            self.take_group_replicas();
            self.starts.forget_abandoned(now);
            self.surveys_at = 0;
            // Requests may be waiting for a group to become known.
            self.proxy.look();
        }
    }

    /// Shows the publisher all groups of this node, and ends those that were dropped.
    fn survey(&mut self, now: u64) {
        let group_replicas = self.group_replicas.all();
        let mut is_finished = true;
        for group in group_replicas.values() {
            is_finished &= self.look_at(group, clock::boot_ns());
        }
        is_finished &= self.end_dropped(&group_replicas);
        let root = group_replicas.get(&ROOT_GROUP);
        if let Some(retired) = root.and_then(|root| root.group_replica()?.retired()) {
            self.publisher.vouch_for_root(retired);
        }
        self.surveys_at = if is_finished { now + SURVEY_NS } else { now };
    }

    fn handle(&mut self, event: SyncEvent) {
        match event {
            SyncEvent::Up(hello) => {
                self.checks_runs_at = 0;
                (self.directory_sync.upgrade).tell(&self.directory_sync.host, &hello, false);
                self.publisher.link_up(hello.node);
                self.overlay.link_up(&hello);
                self.directory_sync.cluster_members.link_up(hello.node);
            }
            SyncEvent::Down(node) => {
                self.publisher.link_down(node);
                self.overlay.link_down(node);
                self.directory_sync.cluster_members.link_down(node);
            }
            SyncEvent::Gossip(from, payloads) => {
                self.directory_sync.cluster_members.receive(from, &payloads)
            }
            SyncEvent::Records(from, payloads) => {
                for payload in &payloads {
                    self.publisher.receive(from, payload);
                }
            }
            SyncEvent::Ring(from, frames) => {
                for frame in &frames {
                    self.overlay.receive(from, frame);
                }
            }
            SyncEvent::CalledFor(group) => self.publisher.note_called(group),
            SyncEvent::EarlierRun(payload) => {
                earlier_runs::receive(&self.directory_sync.host, &payload)
            }
        }
    }

    fn send(&mut self) {
        for (to, payload) in self.publisher.take_messages() {
            let payload = match self.directory_sync.host.linked(to) {
                Some(hello) if hello.level.has(Feature::DIRECTORY_CLAIMS) => payload,
                _ if flood::has_claims(&payload) => continue,
                Some(hello) if hello.level.has(Feature::SIGNED_RECORD_EXTENSIONS) => payload,
                _ => flood::without_extensions(payload),
            };
            self.send_as(Service::Directory, to, payload);
        }
    }

    /// Sends a message. If it is lost with the link, its content is found missing later.
    fn send_as(&self, service: Service, to: NodeId, payload: Bytes) {
        let frame = service.frame(payload);
        self.directory_sync.host.links().send(to, frame);
    }

    /// Sends gossip about this node and others.
    fn gossip(&mut self, now: u64) {
        if now < self.gossiped_at + GOSSIP_NS {
            return;
        }
        self.gossiped_at = now;
        let sync = self.directory_sync;
        if now >= self.checks_runs_at {
            self.checks_runs_at = now + SURVEY_NS;
            earlier_runs::check(&sync.host, &sync.cluster_members, self.group_replicas);
            let regions = self.group_replicas.regions();
            regions.set_listed(sync.host.cluster());
            if self
                .group_replicas
                .all()
                .values()
                .any(|it| it.has_policies())
            {
                sync.cluster_members.tell_regions(regions);
            }
        }
        let facts = self.facts(now);
        let is_mesh = self.directory_sync.host.links().is_mesh();
        self.next_turn = match is_mesh {
            true => NextTurn::Tick(TICK),
            false if facts.group_replicas.is_empty() => NextTurn::After(SLOW_TICK),
            false => NextTurn::After(TICK),
        };
        self.overlay.set_facts(&facts);
        for (to, payload) in
            self.directory_sync
                .cluster_members
                .turn(facts, is_mesh, now, fastrand::u64(..))
        {
            self.send_as(Service::Gossip, to, payload);
        }
    }

    /// This node's facts about itself.
    fn facts(&mut self, now: u64) -> NodeFacts {
        if now >= self.digest.0 + DIGEST_NS {
            let directory = &self.directory_sync.directory;
            self.digest = (now, directory.with_store(|store| store.digest().root()));
        }
        let group_replicas = self.group_replicas.all();
        let group_replicas = group_replicas
            .values()
            .filter(|group| group.standing().takes_part());
        let is_full = (group_replicas.clone())
            .any(|group| group.totals().refused_commits.load(Ordering::Relaxed) > 0);
        let group_replicas = group_replicas.map(|group| ReplicaFacts {
            group: group.id(),
            leads_since: group.standing().leadership(),
        });
        let mut facts = super::first_facts(&self.directory_sync.host, &self.directory_sync.key);
        facts.group_replicas = group_replicas.collect();
        facts.directory = self.digest.1;
        // Older builds would show these marks as parts of addresses.
        facts.is_full = is_full && self.directory_sync.host.all_know(Feature::FULL_DISK_GOSSIP);
        facts.sentinel_port = (self.ports.sentinel)
            .filter(|_| self.directory_sync.host.all_know(Feature::SENTINEL_GOSSIP));
        // Ports that are only set by flags are not in the cluster's file.
        let shown = |address: &Option<Address>| {
            address
                .as_ref()
                .map_or_else(String::new, Address::to_string)
        };
        if facts.cluster.is_empty() {
            facts.cluster = shown(&self.ports.cluster);
        }
        facts.tls = shown(&self.ports.tls.client);
        facts.cluster_tls = shown(&self.ports.tls.cluster);
        facts
    }

    /// Publishes what a group has decided; false if that has to wait, or there may be more.
    fn look_at(&mut self, group: &Group, now: u64) -> bool {
        let rests_until = self.rests_until.get(&group.id());
        if rests_until.is_some_and(|&until| now < until) {
            return false;
        }
        let leads = group.standing().leads();
        // Other groups must not wait for a script of this one.
        let Some(state) = group.state_unless_held() else {
            return false;
        };
        let began = clock::boot_ns();
        let records = self.publisher.survey(group.id(), leads, &state);
        // Release the state before anything is signed.
        drop(state);
        let ended = clock::boot_ns();
        let rests_until = ended + REST * ended.saturating_sub(began);
        self.rests_until.insert(group.id(), rests_until);
        let is_finished = records.is_empty();
        self.publisher.proclaim(records);
        is_finished
    }

    /// Has the replicas of dropped groups delete their data, and then removes them; true if there
    /// were none.
    fn end_dropped(&mut self, groups: &BTreeMap<GroupId, Arc<Group>>) -> bool {
        let mut is_finished = true;
        let view = self.directory_sync.directory.snapshot();
        for (&id, group) in groups.iter().filter(|(id, _)| view.is_dropped(**id)) {
            is_finished = false;
            if group.standing().configuration() == ConfigurationId::DROPPED {
                self.group_replicas.remove(id);
                self.publisher.forget(id);
                self.rests_until.remove(&id);
            } else if let Some(group_replica) = group.group_replica() {
                group_replica.note_dropped();
            }
        }
        is_finished
    }

    /// Creates the group replicas that this node should have but lacks, and shows all their records.
    fn take_group_replicas(&mut self) {
        let group_replicas = self.group_replicas;
        for record in self
            .publisher
            .vacancies(|id| group_replicas.get(id).is_some())
        {
            self.take_group_replica(&record);
        }
        // The new replicas are told as well. One whose addition is given up may hear of the members
        // in no other way, and needs them to retire.
        let view = self.directory_sync.directory.snapshot();
        for record in view.groups() {
            if let Some(group) = self.group_replicas.get(record.id)
                && let Some(group_replica) = group.group_replica()
            {
                group_replica.learn(&record.name, record.databases as usize, record.hash_seed);
                group_replica.note_published(record.configuration, members_of(record));
            }
        }
    }

    fn take_group_replica(&mut self, record: &GroupRecord) {
        let host = &self.directory_sync.host;
        // After a restart, the directory may have begun with a record from before.
        if host.has_dropped(record.id) {
            return;
        }
        let priority = host.config().cluster.group(&record.name);
        let group_config = GroupConfig {
            id: record.id,
            name: record.name.clone(),
            // Later members come with the group's log.
            founding: Founding::Fixed(first_members(record)),
            priority: priority.map_or(0, |group| group.priority_of(host.me().node)),
            hash_seed: record.hash_seed,
            databases: record.databases as usize,
        };
        let (host, replicas) = (host.clone(), self.group_replicas.clone());
        self.starts.attempt(record.id, clock::boot_ns(), move || {
            let name = group_config.name.clone();
            let (tuning, hooks) = (replicas.tuning(), replicas.hooks());
            let group = Group::join(&host, group_config, tuning, hooks, &replicas.loading)
                .map_err(|error| format!("group {name}: {error}"))?;
            tracing::info!(group = name, "participating in a group");
            replicas.add(group, || {});
            Ok(())
        });
    }
}
