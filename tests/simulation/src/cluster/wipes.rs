//! Lost data directories, and `GROUP REPLACE`.
//!
//! A node has one directory for all its groups. If it loses the directory, it no longer counts as a
//! member of any of them, and takes no part until an operator has it replaced in each. A directory
//! is only emptied if that cannot lose decided entries of a group: at most one member of a group
//! may be without, and the others must have all entries with which the configuration began. An
//! operator may nevertheless remove one member while another one loses its directory; then there is
//! no quorum left, and nothing can be guaranteed.

use bailiwick_group::group::Change;
use bailiwick_replication::consensus::{Configuration, Meta};
use bailiwick_replication::{GroupId, NodeId};

use super::agenda::Event;
use super::case::Case;
use super::end::RECOVERY_NS;
use super::{MS, SECOND, Simulation};

impl<C: Case> Simulation<C> {
    /// Whether a member's directory is not the one that its group knows.
    pub(super) fn is_stranger(&self, node: u64, configuration: &Configuration) -> bool {
        let known = configuration.member(NodeId(node));
        known.is_some_and(|member| member != self.nodes[&node].member_id())
    }

    /// The newest configuration of a group that any running node knows.
    pub(super) fn newest_configuration(&self, group: GroupId) -> Configuration {
        let replicas = self.nodes.values();
        let replicas = replicas.filter_map(|node| node.group_replica(group));
        let known = replicas.map(|replica| replica.member.replica().configuration());
        known
            .max_by_key(|configuration| configuration.id)
            .unwrap_or_default()
    }

    /// The newest configuration of a group that any node knows, including nodes that are down.
    pub(super) fn newest_known(&self, group: GroupId) -> Configuration {
        let written = self.nodes.values().filter_map(|node| {
            let files = node.disks.get(&group)?.files();
            let meta = Meta::decode(files.meta.as_ref()?).ok()?;
            Some(meta.configuration().clone())
        });
        let known = written.chain([self.newest_configuration(group)]);
        known
            .max_by_key(|configuration| configuration.id)
            .unwrap_or_default()
    }

    /// Empties the directory of a node, and has it replaced in its groups.
    pub(super) fn wipe(&mut self, id: u64) {
        if !self.groups().all(|group| self.may_lose(group, id)) {
            return;
        }
        if self.nodes[&id].running.is_some() {
            self.crash(id);
        }
        self.counts.wipes += 1;
        self.tell(|| format!("node {id} loses its directory"));
        let disk = self.new_disk();
        if let Some(node) = self.nodes.get_mut(&id) {
            node.empty(disk, &self.plan);
        }
        self.network.forget_late(id);
        let at = self.now + self.rng.u64(1..300) * MS;
        self.agenda.at(at, Event::Start(id));
        if self.plan.regions > 0 {
            // The planner does the rest.
            return;
        }
        for group in self.groups() {
            if self.newest_known(group).member(NodeId(id)).is_some() {
                let by = self.leader_of(group).unwrap_or(id);
                self.order(by, group, Change::Replace(NodeId(id)));
            }
        }
    }

    /// Whether a group can continue without the data that one node has of it.
    fn may_lose(&self, group: GroupId, id: u64) -> bool {
        let configuration = self.newest_known(group);
        if configuration.members.is_empty() {
            // The group is not founded yet, and that may depend on this node.
            return false;
        }
        if configuration.member(NodeId(id)).is_none() {
            return true;
        }
        let members = configuration.members.iter();
        let others = members.filter(|member| member.node.0 != id);
        let has_it = |other: u64| {
            let replica = self.nodes[&other].group_replica(group);
            let durable = replica.map(|replica| replica.member.replica().durable());
            !self.is_stranger(other, &configuration)
                && durable.is_some_and(|durable| durable >= configuration.begins_after)
        };
        let is_safe = others.clone().all(|other| has_it(other.node.0));
        is_safe && others.count() >= 2 && !self.is_stranger(id, &configuration)
    }

    /// The members that have lost their directory.
    pub(super) fn strangers(&self) -> Vec<(GroupId, NodeId)> {
        self.groups()
            .flat_map(|group| {
                let configuration = self.newest_known(group);
                let members = configuration.members.iter().map(|member| member.node);
                let strangers = members.filter(|node| self.is_stranger(node.0, &configuration));
                strangers.map(|node| (group, node)).collect::<Vec<_>>()
            })
            .collect()
    }

    /// Readmits members that have lost their directory; returns false if a group has lost its
    /// quorum.
    pub(super) fn replace_strangers(&mut self) -> bool {
        let until = self.now + 4 * RECOVERY_NS;
        while self.violation.is_none() && self.now < until {
            let strangers = self.strangers();
            if strangers.is_empty() {
                return true;
            }
            if self.groups().any(|group| !self.has_quorum(group)) {
                return false;
            }
            for (group, stranger) in strangers {
                if let Some(by) = self.leader_of(group) {
                    self.order(by, group, Change::Replace(stranger));
                }
            }
            self.run_until(SECOND, |_| false);
        }
        if self.violation.is_none() {
            self.fail(format!("a member cannot be replaced; {}", self.show()));
        }
        true
    }

    /// Whether enough members have the directories that their group knows.
    pub(super) fn has_quorum(&self, group: GroupId) -> bool {
        let configuration = self.newest_known(group);
        let members = configuration.members.iter();
        let strangers = members.filter(|member| self.is_stranger(member.node.0, &configuration));
        configuration.members.is_empty()
            || configuration.members.len() - strangers.count() >= configuration.majority()
    }
}
