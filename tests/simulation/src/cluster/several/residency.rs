//! The check that no group logs requests of nodes outside it for keys that it does not serve.

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_authority::authority::{Authority, Place};
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::{decode_head, split_proposals};
use bailiwick_state_machine::withhold::{first_objection, unserved_keys};

use super::World;

/// Size of an entry's level, time and seed.
const ENTRY_HEAD_BYTES: usize = 17;
/// A leader makes an entry when the previous one is decided, which may be before it is applied.
const LEADER_LAG: u64 = 3;

/// What a group has served, and how far its log has been compared with that.
#[derive(Default)]
pub(super) struct Residency {
    /// The authority at each index at which a replica has rested.
    authorities: BTreeMap<u64, Arc<Authority>>,
    checked: u64,
}

impl World {
    /// Checks the entries that a group replica has applied, and has on its disk.
    pub(super) fn check_residency(&mut self, id: u64, group: GroupId) {
        let node = &self.nodes[&id];
        let (Some(running), Some(disk)) = (node.group_replica(group), node.disks.get(&group))
        else {
            return;
        };
        let residency = self.case.residency.entry(group).or_default();
        let state = running.shared.state();
        residency.note(state.applied.0, &state.authority);
        drop(state);
        let replica = running.member.replica();
        let first = residency.checked.max(replica.trimmed().0) + 1;
        let last = replica.applied().min(replica.durable()).0;
        if first > last {
            return;
        }
        residency.checked = last;
        let files = disk.files();
        let mut entries = files.entries.range(first..=last);
        let found = entries.find(|(index, entry)| !residency.allows(**index, entry));
        let found = found.map(|(index, entry)| (*index, entry.escape_ascii().to_string()));
        drop(files);
        if let Some((index, entry)) = found {
            self.fail(format!(
                "entry {index} of group {group} has keys of another: {entry}"
            ));
        }
    }
}

impl Residency {
    fn note(&mut self, applied: u64, authority: &Authority) {
        let before = self.authorities.range(..=applied).next_back();
        let same = before.filter(|(_, before)| before.digest() == authority.digest());
        let shared = same.map_or_else(|| Arc::new(authority.clone()), |(_, it)| it.clone());
        self.authorities.insert(applied, shared);
    }

    /// Whether each proxied proposal of an entry was served in a state that its leader may have had.
    fn allows(&self, index: u64, entry: &[u8]) -> bool {
        let mut earlier = self.authorities.range(..=index.saturating_sub(LEADER_LAG));
        let is_bound = decode_head(entry).is_ok_and(|head| head.level >= Level::V7);
        let Some((since, _)) = earlier.next_back().filter(|_| is_bound) else {
            return true;
        };
        let mut proposals = split_proposals(&entry[ENTRY_HEAD_BYTES..]).flatten();
        proposals.all(|(head, proposal)| {
            let mut states = self.authorities.range(*since..index);
            !head.origin.is_proxied()
                || states.any(|(_, authority)| serves_all_of(authority, proposal))
        })
    }
}

/// The keys of a child without a home are this group's own, although they cannot be written yet.
fn serves_all_of(authority: &Authority, proposal: &[u8]) -> bool {
    let objection = first_objection(proposal, &|watched, call| {
        let reason = unserved_keys(authority, watched, call)?;
        let is_homeless = authority.homeless(reason.prefix()).as_ref() == Some(&reason)
            && authority.place(reason.prefix()) == Place::Here;
        (!is_homeless).then(|| CommandError::NotServed(Box::new(reason)))
    });
    objection.is_none()
}
