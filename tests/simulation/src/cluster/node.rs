//! A node: disks, clocks, and, while it runs, a process with a group replica in each of its groups.
//!
//! A crash ends all threads of the process at once. Each group replica's log is a separate disk
//! here, so the writes of one group replica survive independently, as they do in the shared log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_cluster::cluster_node::publisher::first_members;
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_directory::directory::record::GroupRecord;
use bailiwick_group::group::{ClusterLevel, GroupHooks, MemberOptions};
use bailiwick_replication::consensus::{Member as MemberId, SharedHeartbeats};
use bailiwick_replication::link::Frame;
use bailiwick_replication::{GroupId, Level, NodeId};
use bailiwick_state_machine::state::Origin;

use super::case::Services;
use super::clocks::Clocks;
use super::disk::Disk;
use super::injected_bug::InjectedBug;
use super::plan::Plan;
use super::replica::{Input, Moment, Phase, REQUEST_TIMEOUT_NS, Running, timing};

/// Number of databases of the root group.
const DATABASES: usize = 2;
/// The hash seed of all tables.
const HASH_SEED: u64 = 7;

/// A node, whether it runs or not.
pub(super) struct Node<S> {
    pub(super) id: u64,
    /// The level of its build.
    pub(super) level: Level,
    /// The random number of its data directory.
    pub(super) disk: u64,
    /// Number of starts, as the data directory knows it.
    pub(super) incarnation: u64,
    /// The disk content of each group.
    pub(super) disks: BTreeMap<GroupId, Disk>,
    /// The file with the signed records of the root group.
    pub(super) root_history: Vec<u8>,
    pub(super) is_full: bool,
    /// Time until which no write ends.
    pub(super) disk_stalled_until: u64,
    pub(super) clocks: Clocks,
    /// Time until which the process is stopped.
    pub(super) stalled_until: u64,
    /// Number of starts, which unlike the incarnation never begins anew.
    pub(super) starts: u64,
    pub(super) running: Option<Process<S>>,
}

/// The other end of a link that is up.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    /// Its data directory.
    disk: u64,
    /// Number of its start.
    pub(super) incarnation: u64,
    level: Level,
    pub(super) session: u64,
}

/// A node's process.
pub(super) struct Process<S> {
    /// The links that are up.
    pub(super) sessions: BTreeMap<u64, Peer>,
    pub(super) group_replicas: BTreeMap<GroupId, Running>,
    pub(super) heartbeats: Arc<SharedHeartbeats>,
    pub(super) cluster_level: Arc<ClusterLevel>,
    /// Messages of the present sessions for groups without a group replica.
    pub(super) held: Vec<(u64, Frame)>,
    /// Its parts other than the group replicas.
    pub(super) services: S,
}

impl<S: Services> Node<S> {
    pub(super) fn new(id: u64, disk: u64, plan: &Plan, rng: &mut fastrand::Rng) -> Self {
        let mut clocks = Clocks::draw(rng);
        if plan.injected == Some(InjectedBug::Drift) {
            let is_last = plan.groups[0].last() == Some(&id);
            clocks.speed_permille = if is_last { 400 } else { 2000 };
        }
        Self {
            id,
            level: plan
                .levels
                .get(id as usize - 1)
                .copied()
                .unwrap_or(Level::CURRENT),
            disk,
            incarnation: 0,
            disks: BTreeMap::new(),
            root_history: Vec::new(),
            is_full: false,
            disk_stalled_until: 0,
            clocks,
            stalled_until: 0,
            starts: 0,
            running: None,
        }
    }

    /// The present moment from the point of view of the node.
    pub(super) fn moment(&self, now: u64, plan: &Plan) -> Moment {
        Moment {
            clock: self.clocks.clock(now),
            wall_ms: self.clocks.wall_ms(now),
            is_full: self.is_full,
            is_stalled: now < self.disk_stalled_until,
            write_ns: plan.write_ns,
        }
    }

    pub(super) fn process_mut(&mut self) -> Option<&mut Process<S>> {
        self.running.as_mut()
    }

    /// The groups in which it has a group replica that runs.
    pub(super) fn groups(&self) -> Vec<GroupId> {
        let process = self.running.iter();
        let groups = process.flat_map(|process| process.group_replicas.keys());
        groups.copied().collect()
    }

    pub(super) fn group_replica(&self, group: GroupId) -> Option<&Running> {
        self.running.as_ref()?.group_replicas.get(&group)
    }

    pub(super) fn group_replica_mut(&mut self, group: GroupId) -> Option<&mut Running> {
        self.process_mut()?.group_replicas.get_mut(&group)
    }

    /// This node as the other end of a link.
    pub(super) fn as_peer(&self, session: u64) -> Peer {
        Peer {
            disk: self.disk,
            incarnation: self.incarnation,
            level: self.level,
            session,
        }
    }

    /// This node with its data directory.
    pub(super) fn member_id(&self) -> MemberId {
        MemberId {
            node: NodeId(self.id),
            disk: self.disk,
        }
    }

    /// Starts the process on the content of the disk, as a real node does: with a group replica in
    /// the root group, and one in each group that has anything in the log.
    pub(super) fn start(&mut self, plan: &Plan, now: u64, seed: u64) {
        self.incarnation += 1;
        self.starts += 1;
        let cluster_level = Arc::<ClusterLevel>::default();
        if plan.levels.is_empty() {
            cluster_level.raise(Level::CURRENT);
        }
        self.running = Some(Process {
            cluster_level,
            sessions: BTreeMap::new(),
            group_replicas: BTreeMap::new(),
            heartbeats: Arc::new(SharedHeartbeats::new(timing(), self.clocks.clock(now))),
            held: Vec::new(),
            services: S::new(self, plan, now),
        });
        let known = |disk: &Disk| disk.files().meta.is_some();
        let known = self.disks.iter().filter(|(_, disk)| known(disk));
        let mut groups: Vec<GroupId> = known.map(|(group, _)| *group).collect();
        groups.retain(|group| *group != ROOT_GROUP);
        self.take_root_group_replica(plan, now, seed);
        for group in groups {
            self.take_group_replica(self.options(group, seed, (0, 0)), plan, now);
        }
    }

    fn take_root_group_replica(&mut self, plan: &Plan, now: u64, seed: u64) {
        let founders: Vec<NodeId> = plan.groups[0].iter().copied().map(NodeId).collect();
        let own = NodeId(self.id);
        let others = (1..=plan.nodes).map(NodeId).filter(|node| *node != own);
        let mut options = self.options(ROOT_GROUP, seed, (HASH_SEED, DATABASES));
        if !plan.joins || self.id > 1 {
            options.others = others.collect();
        }
        if founders.contains(&own) {
            options.founders = founders;
        }
        self.take_group_replica(options, plan, now);
    }

    /// Opens the group replica that a record of the directory assigns to this node.
    pub(super) fn take_recorded_group_replica(
        &mut self,
        record: &GroupRecord,
        (plan, now, seed): (&Plan, u64, u64),
    ) {
        let shape = (record.hash_seed, record.databases as usize);
        let mut options = self.options(record.id, seed, shape);
        options.first_members = first_members(record);
        self.take_group_replica(options, plan, now);
    }

    /// Options that are the same in all groups.
    fn options(
        &self,
        group: GroupId,
        seed: u64,
        (hash_seed, databases): (u64, usize),
    ) -> MemberOptions {
        let timing = timing();
        MemberOptions {
            group,
            origin: Origin {
                node: self.id as u32,
                incarnation: self.incarnation,
            },
            seed: seed ^ u64::from(group.0),
            founders: Vec::new(),
            others: Vec::new(),
            first_members: Vec::new(),
            databases,
            hash_seed,
            request_timeout_ns: REQUEST_TIMEOUT_NS,
            resend_after_ns: 4 * timing.tick_ns * timing.election_ticks,
        }
    }

    fn take_group_replica(&mut self, options: MemberOptions, plan: &Plan, now: u64) {
        let (me, clock, group) = (self.member_id(), self.clocks.clock(now), options.group);
        let disk = self.disks.entry(group).or_default();
        disk.files().is_full = self.is_full;
        let Some(process) = &mut self.running else {
            return;
        };
        let mut replica = Running::open(
            (me, self.level),
            disk,
            options,
            GroupHooks {
                cluster_level: process.cluster_level.clone(),
                ..process.services.hooks()
            },
            clock,
            plan,
        );
        (replica.shared.clock).resume(self.clocks.guides.remove(&group).unwrap_or_default());
        replica.member.share_heartbeats(process.heartbeats.clone());
        // The links come first, then the messages that arrived over them: a session loses nothing.
        for (&peer, &of) in &process.sessions {
            replica.push(up(peer, of));
        }
        for (from, frame) in process
            .held
            .extract_if(.., |(_, frame)| frame.group == group)
        {
            replica.push(input(from, frame));
        }
        process.group_replicas.insert(group, replica);
    }

    /// Kills the process. Writes that were under way may have been completed.
    pub(super) fn crash(&mut self, rng: &mut fastrand::Rng) {
        let Some(process) = self.running.take() else {
            return;
        };
        for (group, replica) in process.group_replicas {
            (self.clocks.guides).insert(group, replica.shared.clock.guide());
            let disk = &self.disks[&group];
            let writing = match replica.phase {
                Phase::Writing(write) => Some(write),
                _ => replica.stalled,
            };
            if let Some(write) = writing
                && rng.bool()
            {
                disk.write(&write);
            }
            disk.crash();
        }
    }

    /// Handles a power cut of the machine, which may lose unsynced writes.
    pub(super) fn lose_power(&mut self, rng: &mut fastrand::Rng) {
        self.running = None;
        // A reboot sets the clock.
        (self.clocks.guides, self.clocks.step_ms) = (BTreeMap::new(), 0);
        self.clocks.has_rebooted = true;
        for disk in self.disks.values() {
            disk.lose_power(rng);
        }
    }

    /// Replaces the data directory by an empty one. On a real node the wall clock keeps
    /// incarnations rising; here the last one is remembered instead.
    pub(super) fn empty(&mut self, disk: u64, plan: &Plan) {
        self.disk = disk;
        self.disks.clear();
        self.clocks.guides.clear();
        self.root_history.clear();
        if plan.injected == Some(InjectedBug::IncarnationsBeginAnew) {
            self.incarnation = 0;
        }
    }

    /// Sets whether the disk is full.
    pub(super) fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
        for disk in self.disks.values() {
            disk.files().is_full = is_full;
        }
    }
}

/// The input that tells a group replica of a link.
pub(super) fn up(peer: u64, of: Peer) -> Input {
    Input::Up {
        peer,
        disk: of.disk,
        incarnation: of.incarnation,
        level: of.level,
        session: of.session,
    }
}

/// The input that passes a message from a link to a group replica.
pub(super) fn input(from: u64, frame: Frame) -> Input {
    Input::Frame {
        from,
        configuration: frame.configuration,
        payload: frame.payload,
    }
}
