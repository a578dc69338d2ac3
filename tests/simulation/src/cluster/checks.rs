//! Checks of the invariants of every group, whenever one of its replicas has applied entries: all
//! replicas apply the same entries and have the same state after each, none goes back, and a single
//! clock that is off by hours has no effect.

use std::collections::hash_map::{DefaultHasher, Entry};
use std::hash::{Hash, Hasher};

use bailiwick_keyspace::{ObjectRef, ValueRef};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::State;

use super::case::Case;
use super::{Simulation, clocks};

/// Maximum time by which a group's clock may be ahead of the true one.
const MAX_AHEAD_MS: i64 = 1000;
/// Longer values are only compared in part.
const LOOKED_AT: usize = 4 << 10;

impl<C: Case> Simulation<C> {
    /// Checks a group replica after it has applied entries.
    pub(super) fn compare(&mut self, id: u64, group: GroupId) {
        self.check_state_level(id, group);
        if self.plan.has_outages {
            return self.compare_despite_outages(id, group);
        }
        let node = self.nodes.get_mut(&id);
        let Some(replica) = node.and_then(|node| node.group_replica_mut(group)) else {
            return;
        };
        replica.member.check_invariants();
        let state = replica.shared.state();
        let applied = state.applied.0;
        if self.has_forgotten && !replica.member.replica().takes_part() {
            // Entries that come from the disk may have been lost elsewhere; they are compared once
            // the node takes part.
            drop(state);
            (replica.compared, replica.compared_entries) = (applied, applied);
            return;
        }
        if applied == replica.compared {
            return;
        }
        assert!(
            applied > replica.compared,
            "node {id} went back to {applied} in group {group}"
        );
        let ahead_ms = state.time_ms - clocks::true_ms(self.now);
        let digest = digest(&state);
        drop(state);
        replica.compared = applied;
        self.tell(|| format!("node {id} has applied {applied} of group {group}: {digest:016x}"));
        if (self.plan.bad_clock.is_some() || self.plan.steps_all_clocks) && ahead_ms > MAX_AHEAD_MS
        {
            return self.fail(format!(
                "bad clocks have moved the group's time {ahead_ms} ms ahead"
            ));
        }
        match self.digests.entry((group, applied)) {
            Entry::Vacant(vacant) => {
                vacant.insert((digest, id));
            }
            Entry::Occupied(held) if held.get().0 != digest => {
                let other = held.get().1;
                return self.fail(format!(
                    "nodes {other} and {id} differ after entry {applied} of group {group}"
                ));
            }
            Entry::Occupied(_) => {}
        }
        self.compare_entries(id, group);
        self.check_leases(group, applied);
        C::check_applied(self, id, group);
    }

    /// Compares the applied entries with those of other nodes, as far as they are on this disk.
    fn compare_entries(&mut self, id: u64, group: GroupId) {
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        let disk = node.disks.get(&group).cloned();
        let (Some(disk), Some(running)) = (disk, node.group_replica_mut(group)) else {
            return;
        };
        let replica = running.member.replica();
        let upto = replica.applied().min(replica.durable()).0;
        if upto <= running.compared_entries || upto <= replica.trimmed().0 {
            return;
        }
        // Entries that a checkpoint covers may be anything on this disk.
        let range = running.compared_entries.max(replica.trimmed().0) + 1..=upto;
        running.compared_entries = upto;
        let mut differs = None;
        for (index, entry) in disk.files().entries.range(range) {
            let mut hasher = DefaultHasher::new();
            entry.hash(&mut hasher);
            let hash = hasher.finish();
            let held = self.entries.entry((group, *index)).or_insert((hash, id));
            if held.0 != hash {
                differs = differs.or(Some((*index, held.1)));
            }
        }
        if let Some((index, other)) = differs {
            self.fail(format!(
                "nodes {other} and {id} have different entries {index} of group {group}"
            ));
        }
    }
}

/// A digest of a state, regardless of order and access times.
pub(super) fn digest(state: &State) -> u64 {
    let mut keys = 0u64;
    for (_, database, table) in state.keyspace.all_tables() {
        for entry in table.iter() {
            let mut hasher = DefaultHasher::new();
            (
                database,
                entry.key(),
                entry.version(),
                entry.expires_at_ms(),
            )
                .hash(&mut hasher);
            match entry.value() {
                ValueRef::Int(number) => number.hash(&mut hasher),
                ValueRef::String(bytes) => hash_value(bytes, &mut hasher),
                ValueRef::Object(ObjectRef::String(it)) => hash_value(&it.to_vec(), &mut hasher),
                ValueRef::Object(object) => {
                    let elements = object.elements().expect("all but strings have elements");
                    elements.encoding().hash(&mut hasher);
                    let parts = &mut |part: &[u8]| hash_value(part, &mut hasher);
                    elements.visit(0, elements.len(), parts);
                }
            }
            keys = keys.wrapping_add(hasher.finish());
        }
    }
    let mut hasher = DefaultHasher::new();
    state.authority.digest().hash(&mut hasher);
    (keys, state.applied.0, state.time_ms, state.keyspace.len()).hash(&mut hasher);
    let (version, creations) = state.keyspace.watch_counters();
    version.hash(&mut hasher);
    let created = creations
        .iter()
        .enumerate()
        .filter(|(_, count)| **count > 0);
    created.for_each(|slot| slot.hash(&mut hasher));
    format!("{:?} {:?}", state.origins, state.configuration).hash(&mut hasher);
    state.scripts.digest().hash(&mut hasher);
    for (id, part) in state.authority.transactions.prepared() {
        (id.to_string(), part.decider, part.due_ms, &part.keys).hash(&mut hasher);
    }
    for (id, record) in state.authority.transactions.committed() {
        (id.to_string(), record.due_ms, &record.verdicts).hash(&mut hasher);
    }
    if !state.waiters.is_empty() {
        format!("{:?}", state.waiters).hash(&mut hasher);
    }
    hasher.finish()
}

fn hash_value(bytes: &[u8], hasher: &mut DefaultHasher) {
    (bytes.len(), &bytes[..bytes.len().min(LOOKED_AT)]).hash(hasher);
}
