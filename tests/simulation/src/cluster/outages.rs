//! Recurring power cuts of any set of machines, without `fsync always`.
//!
//! A member that keeps running may have applied entries that the majority of its group has lost. So
//! an index no longer identifies an entry, but the index and the time do: an outage lasts longer than
//! clocks differ, which makes an entry that replaces a lost one the later of the two.

use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::State;

use super::agenda::Event;
use super::case::Case;
use super::checks::digest;
use super::network::Links;
use super::{MS, Simulation};

/// Identifies the last entry of a state. An entry that replaces a lost one compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryPosition {
    time_ms: i64,
    pub(super) index: u64,
}

impl EntryPosition {
    pub(super) fn of(state: &State) -> Self {
        Self {
            time_ms: state.time_ms,
            index: state.applied.0,
        }
    }
}

impl<C: Case> Simulation<C> {
    pub(super) fn begin_outage(&mut self) {
        if !self.faults {
            return;
        }
        self.counts.power_cuts += 1;
        self.has_forgotten = true;
        let one_in = self.rng.u32(1..=3);
        for id in 1..=self.plan.nodes {
            let is_hit = self.rng.u32(..one_in) == 0;
            let Some(node) = self
                .nodes
                .get_mut(&id)
                .filter(|it| is_hit && it.running.is_some())
            else {
                continue;
            };
            node.lose_power(&mut self.rng);
            self.tell(|| format!("node {id} loses power"));
            self.unlink(id);
            self.disconnect(id);
            let at = self.now + self.rng.u64(500..900) * MS;
            self.agenda.at(at, Event::Start(id));
        }
        let next = self.now + self.rng.u64(500..4000) * MS;
        self.agenda.at(next, Event::PowerCut);
    }

    /// Checks that replicas have the same state after the same entry.
    pub(super) fn compare_despite_outages(&mut self, id: u64, group: GroupId) {
        let node = self.nodes.get_mut(&id);
        let Some(replica) = node.and_then(|node| node.group_replica_mut(group)) else {
            return;
        };
        replica.member.check_invariants();
        let state = replica.shared.state();
        let position = EntryPosition::of(&state);
        if std::mem::replace(&mut replica.compared, position.index) == position.index {
            return;
        }
        let own = digest(&state);
        drop(state);
        if *self.outage_digests.entry((group, position)).or_insert(own) != own {
            return self.fail(format!(
                "node {id} differs at {position:?} of group {group}"
            ));
        }
        C::check_applied(self, id, group);
    }

    /// Whether the members of each group have applied the same last entry.
    pub(super) fn has_one_history(&self) -> bool {
        self.groups().all(|group| {
            let members = self.newest_configuration(group).members.into_iter();
            let mut positions = members
                .filter_map(|member| self.nodes[&member.node.0].group_replica(group))
                .map(|replica| EntryPosition::of(&replica.shared.state()));
            let first = positions.next();
            positions.all(|other| Some(other) == first)
        })
    }
}
