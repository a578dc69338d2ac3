//! Replicas that give up their data, since they are no members.
//!
//! Whenever one does, the disks of the present members must be enough for the group. In the end, no
//! other disk may have anything of it.

use bailiwick_replication::consensus::{Configuration, Member as MemberId, Meta};
use bailiwick_replication::{GroupId, Level};

use super::Simulation;
use super::case::Case;
use super::end::RECOVERY_NS;
use super::replica::{Input, Phase};

impl<C: Case> Simulation<C> {
    /// Lets a replica retire between two turns, as the real thread does.
    pub(super) fn retire_if_due(&mut self, id: u64, group: GroupId) {
        let node = &self.nodes[&id];
        let moment = node.moment(self.now, &self.plan);
        let replica = node.group_replica(group).filter(|replica| {
            matches!(replica.phase, Phase::Idle) && replica.stalled.is_none() && !moment.is_stalled
        });
        let Some(record) = replica.and_then(|it| it.member.retirement(moment.clock)) else {
            return;
        };
        let next = record.configuration();
        let members = next.members.iter();
        let stored = members.filter(|member| self.has_stored(**member, group, next));
        if stored.count() < next.majority() {
            return self.fail(format!(
                "node {id} retires from {group}, but {next:?} needs it"
            ));
        }
        self.tell(|| format!("node {id} retires from group {group}"));
        self.counts.retirements += 1;
        node.disks[&group].replace_log(Some(record.encode()));
        let node = self.nodes.get_mut(&id);
        if let Some(replica) = node.and_then(|node| node.group_replica_mut(group)) {
            replica.member.retire(record);
            (replica.stuck, replica.checkpoint) = (None, None);
            (replica.compared, replica.compared_entries) = (0, 0);
            (replica.inputs).retain(|input| !matches!(input, Input::Covered(_)));
        }
    }

    /// Whether a member's disk has a configuration and its log, or has lost that in a way that the
    /// group has to bear anyway.
    fn has_stored(&self, member: MemberId, group: GroupId, wanted: &Configuration) -> bool {
        let node = &self.nodes[&member.node.0];
        node.member_id() != member
            || self.stored_record(node.id, group).is_some_and(|meta| {
                let id = meta.configuration().id;
                let has_log = meta.decided() >= wanted.begins_after || self.has_forgotten;
                id > wanted.id || id == wanted.id && has_log
            })
    }

    fn stored_record(&self, id: u64, group: GroupId) -> Option<Meta> {
        let files = self.nodes[&id].disks.get(&group)?.files();
        Meta::decode(files.meta.as_ref()?).ok()
    }

    /// Checks that only members keep data, in groups that are whole and at a level that allows it.
    pub(super) fn check_retired(&mut self) {
        if self.counts.lost == 0 && self.plan.injected.is_none() {
            self.run_until(RECOVERY_NS, Self::have_retired);
            self.demand(
                "a node keeps data of a group that it has left",
                Self::have_retired,
            );
        }
    }

    fn have_retired(&self) -> bool {
        self.groups().all(|group| {
            let members = self.newest_known(group).members;
            self.nodes.values().all(|node| {
                let replica = node.group_replica(group);
                let level = replica.map(|replica| replica.shared.state().level);
                let is_empty = node.disks.get(&group).is_none_or(|disk| {
                    let files = disk.files();
                    files.entries.is_empty() && files.checkpoints.is_empty()
                });
                is_empty || members.contains(&node.member_id()) || level < Some(Level::V7)
            })
        })
    }
}
