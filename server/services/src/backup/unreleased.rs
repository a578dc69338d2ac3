//! The writes that one group has committed, and that another still keeps beside its locks.
//!
//! A busy node has some at any instant, so a snapshot cannot wait until there are none.

use bailiwick_authority::transactions::{KeyWrite, Verdict, WriteSet};
use bailiwick_keyspace::Keyspace;
use bailiwick_state_machine::state::State;

/// What a look at several groups does about such writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreleasedWrites {
    /// A stream of later writes brings them.
    Streamed,
    /// The snapshot has them, and waits only for those that do more than replace keys.
    Included,
}

impl UnreleasedWrites {
    pub(super) fn must_wait(self, states: &[&State]) -> bool {
        states.iter().any(|state| match self {
            Self::Streamed => false,
            Self::Included => write_sets(state, states)
                .iter()
                .any(|it| !only_replaces_keys(it, state)),
        })
    }
}

/// What a group will install when the verdicts that `states` have for it arrive.
pub(super) fn write_sets(state: &State, states: &[&State]) -> Vec<WriteSet> {
    let (group, seed) = (state.authority.group(), state.keyspace.seed());
    let mut sets = Vec::new();
    for (id, part) in state.authority.transactions.prepared() {
        let records = states
            .iter()
            .flat_map(|it| it.authority.transactions.committed());
        let verdict = records
            .filter(|it| it.0 == id)
            .find_map(|it| it.1.verdicts.get(&group));
        if let Some((Verdict::Commit(lent), _)) = verdict.and_then(|it| Verdict::decode(it)) {
            sets.push(part.writes.clone());
            sets.extend(WriteSet::decode(lent, seed, Keyspace::MAX_DATABASES));
        }
    }
    sets
}

fn only_replaces_keys(set: &WriteSet, state: &State) -> bool {
    // A feed's stream grows despite its lock, and the release merges the two versions.
    let may_merge = |write: &KeyWrite| {
        write
            .entry
            .as_ref()
            .is_some_and(|it| it.type_name() == "stream")
            && state.authority.policies().is_like_feed_stream(&write.key)
    };
    set.databases.is_empty() && !set.writes.iter().any(may_merge)
}
