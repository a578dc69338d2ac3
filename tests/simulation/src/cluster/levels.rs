//! Builds of different levels in one cluster, which are upgraded by restarts.
//!
//! An older build is simulated by this one, limited to the older level. What it must never get:
//!
//! * a kind of message that its release does not have;
//! * an entry or a checkpoint of a higher level;
//! * an entry with a command that is newer than the entry.
//!
//! Until the upgrade is finished, nodes also return to older builds, and no node may have an
//! entry or a checkpoint above the cluster's level.
//! The notices that spread the finish are modelled: any message
//! between two builds of level 7 or above carries the cluster's level.
//!
//! A cluster whose first leader has missed an old node is not held. A group may then begin at the
//! newest level without that founder, which gets nothing of it until the operator upgrades it.
//!
//! At the end, each group has to reach the lowest level of its members, as far as it is allowed.

use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::service::NODE_SERVICES;
use bailiwick_replication::consensus::LogWrite;
use bailiwick_replication::link::Frame;
use bailiwick_replication::{GroupId, Level, LogIndex};
use bailiwick_state_machine::commands;
use bailiwick_state_machine::state::{commands_of, decode_head};
use fastrand::Rng;

use super::case::Case;
use super::end::RECOVERY_NS;
use super::node::Node;
use super::plan::Plan;
use super::requests::{self, Words};
use super::{MS, Simulation, mixed};

/// The kind of a message of consensus that carries one of the members, whose kind follows.
const APPLICATION: u8 = 16;

/// Commands that older levels do not have, in the notation of `mixed`.
const NEWER_COMMANDS: [(Level, &str); 5] = [
    (Level::V6, "DELEX K IFEQ M"),
    (Level::V6, "MSETEX 1 K V PX T"),
    (Level::V6, "HPEXPIRE K T FIELDS 1 M"),
    (Level::V6, "XDELEX K IDS 1 0-1"),
    (Level::V7, "_SETLIBRARIES M M FLUSH"),
];

/// Gives the nodes of a plan builds of different levels, and has them upgraded.
pub(super) fn mix(mut plan: Plan, rng: &mut Rng) -> Plan {
    let oldest = rng.u8(Level::V5.0..Level::CURRENT.0);
    let levels = (0..plan.nodes).map(|_| Level(rng.u8(oldest..=Level::CURRENT.0)));
    plan.levels = levels.collect();
    plan.weights.upgrade = rng.u32(1..=12);
    plan.steps_all_clocks = false;
    // Level 5 does not notice that disks have lost decided entries, and follows the leader's clock.
    if oldest == Level::V5.0 {
        (plan.power_cut_at, plan.bad_clock) = (0, None);
    }
    plan
}

/// Draws a command that a build of this level has, and an older one does not.
pub(super) fn newer_command(rng: &mut Rng, level: Level) -> Option<Words> {
    let (since, command) = NEWER_COMMANDS[rng.usize(..NEWER_COMMANDS.len())];
    (since <= level).then(|| mixed::fill(rng, command, ""))
}

/// The first level that reads a message between members. The numbers are those of the releases, and
/// deliberately not the server's constants: any other kind counts as new.
fn level_of_message(payload: &[u8]) -> Level {
    match payload {
        [APPLICATION, 1..=9, ..] | [1..=15 | 32..=41, ..] => Level::V5,
        [APPLICATION, 10..=12, ..] | [17..=21 | 42, ..] => Level::V6,
        [APPLICATION, 13 | 14 | 20 | 21, ..] | [22 | 23, ..] => Level::V7,
        _ => Level::V8,
    }
}

/// Checks the entries that a build of this level writes to its log.
pub(super) fn check_entries(level: Level, write: &LogWrite) -> Result<(), String> {
    for (index, entry) in (write.first.0..).zip(&write.entries) {
        let of_entry = decode_head(entry).map_err(|error| error.to_string())?.level;
        if of_entry > level {
            return Err(format!(
                "it may have level {level}, and gets entry {index} of level {of_entry}"
            ));
        }
        if of_entry == Level::CURRENT {
            continue;
        }
        let is_newer = |name: &&str| {
            commands::find(name.as_bytes()).is_some_and(|command| command.since() > of_entry)
        };
        if let Some(name) = commands_of(entry).split(' ').find(is_newer) {
            return Err(format!(
                "entry {index} of level {of_entry} has the command {name}"
            ));
        }
    }
    Ok(())
}

/// The level of the first entry of a log, if this write begins one.
pub(super) fn first_level(write: &LogWrite) -> Option<Level> {
    let first = write.entries.first().filter(|_| write.first == LogIndex(1));
    Some(decode_head(first?).ok()?.level)
}

impl<C: Case> Simulation<C> {
    /// Upgrades an old founder of a group that has begun without hearing it, once faults are over.
    pub(super) fn upgrade_if_outdated(&mut self, id: u64) {
        if self.faults || self.cluster_level < Level::V7 {
            return;
        }
        let is_outdated_in = |(group, first_level): (&GroupId, &Level)| {
            *first_level > self.nodes[&id].level
                && *group != ROOT_GROUP
                && self.plan.groups[group.0 as usize].contains(&id)
        };
        if self.first_levels.iter().any(is_outdated_in) {
            self.crash_for_a_while(id);
            self.tell(|| format!("node {id} is outdated, and is upgraded"));
            self.nodes
                .entry(id)
                .and_modify(|it| it.level = Level::CURRENT);
        }
    }

    /// Restarts a node with a newer build. With the newest, it may go back or finish the upgrade.
    pub(super) fn upgrade(&mut self, id: u64) {
        let level = self.nodes[&id].level;
        if level == Level::CURRENT {
            return self.finish_or_go_back(id);
        }
        self.crash_for_a_while(id);
        let level = Level(self.rng.u8(level.0 + 1..=Level::CURRENT.0));
        self.tell(|| format!("node {id} is upgraded to level {level}"));
        self.counts.upgrades += 1;
        self.nodes.entry(id).and_modify(|node| node.level = level);
    }

    fn finish_or_go_back(&mut self, id: u64) {
        // Without an entry, the first leader has yet to decide whether the cluster is held.
        if self.cluster_level == Level::CURRENT || self.entries.is_empty() {
            return;
        }
        let is_current = |node: &Node<_>| node.level == Level::CURRENT && node.running.is_some();
        if self.nodes.values().all(is_current) && self.rng.u8(..3) > 0 {
            self.tell(|| format!("node {id} finishes the upgrade"));
            self.counts.upgrades_finished += 1;
            self.cluster_level = Level::CURRENT;
            self.raise_cluster_level(id, Level::CURRENT);
        } else if self.nodes.values().all(is_current) || self.rng.u8(..6) == 0 {
            self.crash_for_a_while(id);
            let level = Level(self.rng.u8(self.cluster_level.0..Level::CURRENT.0));
            self.tell(|| format!("node {id} returns to level {level}"));
            self.counts.downgrades += 1;
            self.nodes.entry(id).and_modify(|it| it.level = level);
        }
    }

    fn raise_cluster_level(&self, id: u64, level: Level) {
        let node = &self.nodes[&id];
        if let Some(process) = node.running.as_ref().filter(|_| node.level >= Level::V7) {
            process.cluster_level.raise(level.min(node.level));
        }
    }

    /// Lets a node learn the cluster's level from another.
    pub(super) fn tell_cluster_level(&self, from: u64, to: u64) {
        if let Some(process) = &self.nodes[&from].running {
            self.raise_cluster_level(to, process.cluster_level.get());
        }
    }

    /// The highest level that a node may have on its disk.
    pub(super) fn level_allowed(&self, id: u64) -> Level {
        self.nodes[&id].level.min(self.cluster_level)
    }

    /// Whether the next step of a replica may make the first entry of a new cluster.
    pub(super) fn may_begin_cluster(&self, id: u64, group: GroupId) -> bool {
        let replica = self.nodes[&id].group_replica(group);
        group == ROOT_GROUP && replica.is_some_and(|it| it.member.replica().end() == LogIndex::ZERO)
    }

    /// Checks that the receiver of a message can read it.
    pub(super) fn check_message(&mut self, from: u64, to: u64, frame: &Frame) {
        let level = self.nodes[&to].level;
        if frame.group != NODE_SERVICES && level_of_message(&frame.payload) > level {
            let kind = &frame.payload[..frame.payload.len().min(2)];
            self.fail(format!(
                "node {from} sends a message {kind:?} to node {to} of level {level}"
            ));
        }
    }

    /// Checks that a node can have the state that it has, which may be from a checkpoint.
    pub(super) fn check_state_level(&mut self, id: u64, group: GroupId) {
        let level = self.level_allowed(id);
        if let Some(of_state) = self.level_of_state(id, group).filter(|it| *it > level) {
            self.fail(format!(
                "node {id} of level {level} has group {group} at level {of_state}"
            ));
        }
    }

    fn level_of_state(&self, id: u64, group: GroupId) -> Option<Level> {
        Some(self.nodes[&id].group_replica(group)?.shared.state().level)
    }

    /// Checks that further entries take each group to the lowest level of its members.
    pub(super) fn check_levels_reached(&mut self) {
        if self.plan.levels.is_empty() || self.counts.lost > 0 {
            return;
        }
        // The only node that knew may have crashed at once; then the order is repeated.
        (1..=self.plan.nodes).for_each(|id| self.raise_cluster_level(id, self.cluster_level));
        for group in self.groups() {
            let until = self.now + RECOVERY_NS;
            while self.violation.is_none() && !self.has_reached_level(group) {
                if self.now >= until {
                    self.demand(&format!("group {group} stays at an old level"), |_| false);
                }
                if let Some(id) = self.leader_of(group)
                    && let Some(node) = self.nodes.get_mut(&id)
                    && let Some(replica) = node.group_replica_mut(group)
                {
                    replica.proposals.push(requests::expiry());
                    self.wake(id, group, 100);
                }
                self.run_until(100 * MS, |_| false);
            }
            let founders = self.plan.groups[group.0 as usize].iter();
            let first = founders.map(|id| self.plan.levels[*id as usize - 1]).min();
            let last = self
                .leader_of(group)
                .and_then(|id| self.level_of_state(id, group));
            self.counts.levels_raised += u64::from(last > first);
        }
    }

    fn has_reached_level(&self, group: GroupId) -> bool {
        let members = self.newest_configuration(group).members;
        let mut ids = members.iter().map(|member| member.node.0);
        let lowest = ids.clone().map(|id| self.level_allowed(id)).min();
        ids.all(|id| self.level_of_state(id, group) == lowest)
    }
}
