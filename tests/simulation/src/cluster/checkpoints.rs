//! Group replicas write checkpoints from time to time.

use bailiwick_replication::GroupId;

use super::agenda::Event;
use super::case::Case;
use super::replica::Input;
use super::{MS, Simulation, disk};

impl<C: Case> Simulation<C> {
    pub(super) fn plan_checkpoint(&mut self, node: u64, group: GroupId, starts: u64) {
        let at = self.now + self.rng.u64(..2 * self.plan.checkpoint_ns);
        self.agenda.at(
            at,
            Event::Checkpoint {
                node,
                group,
                starts,
            },
        );
    }

    pub(super) fn begin_checkpoint(&mut self, id: u64, group: GroupId, starts: u64) {
        if self.skips_work() {
            return self.plan_checkpoint(id, group, starts);
        }
        let node = self.nodes.get_mut(&id).filter(|node| node.starts == starts);
        let Some(replica) = node.and_then(|node| node.group_replica_mut(group)) else {
            return;
        };
        let state = replica.shared.state();
        if state.applied.0 > 0 && !replica.shared.lacks_keys() {
            replica.checkpoint = Some((state.applied, disk::freeze(&state)));
        }
        self.counts.locked_checkpoints += u64::from(state.authority.transactions.has_locks());
        drop(state);
        let at = self.now + self.rng.u64(..100) * MS;
        let node = id;
        self.agenda.at(
            at,
            Event::Checkpointed {
                node,
                group,
                starts,
            },
        );
    }

    pub(super) fn end_checkpoint(&mut self, id: u64, group: GroupId, starts: u64) {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.starts == starts) else {
            return;
        };
        let fails = node.is_full || self.now < node.disk_stalled_until;
        let disk = node.disks.get(&group).cloned();
        let (Some(disk), Some(replica)) = (disk, node.group_replica_mut(group)) else {
            return;
        };
        if let Some((index, bytes)) = replica.checkpoint.take()
            && !fails
        {
            disk.sync();
            let previous = disk.keep_checkpoint(index, bytes);
            // A node whose space is short trims its log to the newest checkpoint.
            let covered = if self.plan.small_queues {
                index
            } else {
                previous
            };
            replica.inputs.push(Input::Covered(covered));
            self.wake(id, group, 100);
        }
        self.plan_checkpoint(id, group, starts);
    }
}
