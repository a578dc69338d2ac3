//! A power cut of all machines, and members that have to begin anew after one.
//!
//! Under `fsync always` it is a crash like any other, and loses nothing. Otherwise each disk goes
//! back to its state before one of the unsynced writes, except for promises and members. Entries
//! that most disks still have must stay. Entries behind them may be lost, but then on all nodes.

use bailiwick_group::group::Fsync;
use bailiwick_replication::GroupId;
use bailiwick_replication::consensus::{Configuration, Meta};

use super::agenda::Event;
use super::case::Case;
use super::network::Links;
use super::{MS, Simulation};

impl<C: Case> Simulation<C> {
    pub(super) fn cut_power(&mut self) {
        if !self.faults {
            return;
        }
        self.tell(|| "all machines lose power".to_owned());
        self.counts.power_cuts += 1;
        let groups = self.groups();
        let groups: Vec<_> = groups
            .map(|group| (group, self.newest_known(group)))
            .collect();
        for id in 1..=self.plan.nodes {
            if let Some(node) = self.nodes.get_mut(&id) {
                node.lose_power(&mut self.rng);
            }
            if self.plan.fsync != Fsync::Always {
                C::forgot(self, id);
            }
            self.unlink(id);
            self.disconnect(id);
            let longest = [100, 1000, 4000][self.rng.usize(..3)];
            let at = self.now + self.rng.u64(1..longest) * MS;
            self.agenda.at(at, Event::Start(id));
        }
        if self.plan.fsync != Fsync::Always {
            self.has_forgotten = true;
            for (group, configuration) in groups {
                self.forget(group, &configuration);
            }
        }
    }

    /// Forgets the entries that most disks of a group have lost: others may take their place.
    fn forget(&mut self, group: GroupId, configuration: &Configuration) {
        let members = configuration.members.iter();
        let ends = members.map(|member| {
            let disk = self.nodes[&member.node.0].disks.get(&group)?;
            let meta = Meta::decode(disk.files().meta.as_ref()?).ok()?;
            Some(meta.end().0)
        });
        let mut ends: Vec<u64> = ends.map(Option::unwrap_or_default).collect();
        ends.sort_unstable();
        let kept = ends.get(ends.len().saturating_sub(1) / 2);
        let kept = kept.copied().unwrap_or(0);
        let is_kept = |(of, index): &(GroupId, u64)| *of != group || *index <= kept;
        let indexes = self.digests.keys().filter(|(of, _)| *of == group);
        let last = indexes.map(|(_, index)| *index).max().unwrap_or(0);
        self.counts.forgotten += last.saturating_sub(kept);
        self.digests.retain(|index, _| is_kept(index));
        self.entries.retain(|index, _| is_kept(index));
    }

    /// Handles a member that contradicts its group, as the server does.
    pub(super) fn begin_anew(&mut self, id: u64, group: GroupId) {
        if !self.has_forgotten {
            return self.fail(format!("node {id} contradicts others, who forgot nothing"));
        }
        self.tell(|| format!("node {id} begins anew in group {group}"));
        self.counts.begun_anew += 1;
        let replica = self.nodes[&id].group_replica(group);
        let record = replica.map(|replica| replica.member.replica().record_anew());
        self.crash(id);
        if let Some(disk) = self.nodes[&id].disks.get(&group) {
            disk.replace_log(record);
        }
        C::forgot(self, id);
        self.agenda.at(self.now + MS, Event::Start(id));
    }
}
