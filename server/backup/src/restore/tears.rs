//! Finds effects whose causes a cut lacks. Version 0.2.0 has written such moments after clock errors.
//!
//! A state forgets a transaction that has ended, so a replay keeps a [`CommitTrail`]. A step may be
//! missing from it only if the snapshot with which the replay began is late enough to have it.

use std::collections::BTreeMap;

use bailiwick_authority::authority::Place;
use bailiwick_authority::transactions::TransactionId;
use bailiwick_keyspace::slot_range::{prefix_of, quoted};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::state::{State, commits_in};

use super::packed::{PackedCommits, PackedIds};
use crate::moment::Moment;

pub(super) type States = BTreeMap<GroupId, State>;

/// The transactions across groups that a replay has passed.
#[derive(Default)]
pub struct CommitTrail {
    /// The moment of its snapshot.
    base: Moment,
    /// The attempts that hold locks, with their deciders.
    locked: BTreeMap<TransactionId, GroupId>,
    /// The attempts that were prepared or decided here.
    seen: PackedIds,
    /// Each commit, with a group that must have seen it before.
    commits: PackedCommits,
}

impl CommitTrail {
    /// Begins with the state of a snapshot.
    #[must_use]
    pub fn begin(state: &State, base: Moment) -> Self {
        let mut trail = Self {
            base,
            ..Self::default()
        };
        // These decisions are of unknown moments.
        trail.note(state, Moment(0), &[]);
        trail
    }

    /// Takes the state after an entry.
    pub fn note(&mut self, state: &State, at: Moment, entry: &[u8]) {
        let transactions = &state.authority.transactions;
        if self.locked.keys().any(|id| !transactions.is_prepared(*id)) {
            for id in commits_in(entry).unwrap_or_default() {
                let decider = self
                    .locked
                    .get(&id)
                    .filter(|_| !transactions.is_prepared(id));
                if let Some(decider) = decider {
                    self.commits.push(at, id, *decider);
                }
            }
            self.locked.retain(|id, _| transactions.is_prepared(*id));
        }
        for (id, part) in transactions.prepared() {
            if self.locked.insert(id, part.decider).is_none() {
                self.seen.insert(id);
            }
        }
        for (id, record) in transactions.committed() {
            if self.seen.insert(id) {
                for other in record.verdicts.keys() {
                    self.commits.push(at, id, *other);
                }
            }
        }
    }
}

/// The first commit that another group lacks, in states whose verdicts have been applied.
pub(super) fn torn_transaction(
    states: &States,
    trails: &BTreeMap<GroupId, CommitTrail>,
) -> Option<(Moment, String)> {
    let commits = trails.iter().flat_map(|(group, trail)| {
        trail
            .commits
            .iter()
            .map(move |it| (it.0, it.1, it.2, *group))
    });
    let torn = commits.filter(|(at, id, other, _)| {
        trails
            .get(other)
            .is_some_and(|it| *at > it.base && !it.seen.contains(*id))
            || states
                .get(other)
                .is_some_and(|it| it.authority.transactions.is_prepared(*id))
    });
    let (at, id, other, group) = torn.min()?;
    let what = format!("transaction {id} is committed in group {group} but not in group {other}");
    Some((at.max(trails[&group].base), what))
}

/// A prefix that has arrived without having left, or the reverse.
pub(super) fn torn_move(
    states: &States,
    owners: &BTreeMap<Vec<u8>, GroupId>,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Option<String> {
    let begun = || states.iter().filter(|it| it.1.keyspace.databases() > 0);
    for (id, authority) in begun().map(|it| (it.0, &it.1.authority)) {
        let twice = |name: &[u8], other: &GroupId| {
            format!("groups {id} and {other} both serve prefix {}", quoted(name))
        };
        for (name, owned) in authority.owned().filter(|it| !it.1.is_frozen()) {
            // Any other difference of the epochs may be from a reclaim.
            if let Some(heir) = owners.get(name).filter(|it| *it != id)
                && states[heir]
                    .authority
                    .owned()
                    .any(|it| it.0 == name && it.1.epoch == owned.epoch + 1)
            {
                return Some(twice(name, heir));
            }
        }
        for (name, other) in owners.iter().filter(|it| it.1 != id) {
            if prefix_of(name) == name.as_slice()
                && authority.place(name) == Place::Here
                && states[other].authority.place(name) == Place::Here
                && authority
                    .owner_of(name)
                    .is_some_and(|it| owners.get(it.0) == Some(id))
            {
                return Some(twice(name, other));
            }
        }
        for (name, record) in authority.delegated() {
            if is_wanted(name)
                && !owners.contains_key(name)
                && let Some(left) = states
                    .get(&record.group)
                    .and_then(|it| it.authority.departed(name))
                && left.epoch == record.epoch + 1
                && record
                    .moving
                    .is_some_and(|it| it.to == left.group && !it.drops)
                && states
                    .get(&left.group)
                    .is_some_and(|it| !it.authority.has_committed(name, left.epoch))
            {
                return Some(format!(
                    "prefix {} has not arrived in group {}",
                    quoted(name),
                    left.group
                ));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use bailiwick_authority::authority::{Authority, Delegations};
    use bailiwick_keyspace::Keyspace;

    use super::*;

    /// Checks a move of `eu:` of which the source has taken this many steps.
    fn tear_after(steps: usize, has_arrived: bool) -> Option<String> {
        let (from, to) = (GroupId(0), GroupId(1));
        let [mut source, mut heir] = [from, to].map(|id| {
            let mut state = State::empty();
            (state.keyspace, state.authority) = (Keyspace::new(1, 7), Authority::new(id));
            state
        });
        let mut owners = BTreeMap::from([(Vec::new(), from)]);
        assert!(steps < 1 || source.authority.delegate(b"eu:", to).is_ok());
        assert!(steps < 2 || source.authority.freeze(b"eu:", 2, 1).is_ok());
        assert!(steps < 3 || source.authority.depart(b"eu:", 2, to).is_ok());
        if has_arrived {
            assert!(heir.authority.arrive(b"eu:", 2, from, 1).is_ok());
            let committed = heir
                .authority
                .commit(b"eu:", 2, 1, (0, 0), Delegations::default());
            assert!(committed.is_ok());
            owners.insert(b"eu:".to_vec(), to);
        } else if (1..3).contains(&steps) {
            owners.insert(b"eu:".to_vec(), from);
        }
        torn_move(&States::from([(from, source), (to, heir)]), &owners, |_| {
            true
        })
    }

    #[test]
    fn a_move_is_torn_unless_it_arrives_while_its_source_is_frozen() {
        for steps in [0, 1] {
            assert_eq!(tear_after(steps, false), None);
            assert!(tear_after(steps, true).unwrap().contains("both serve"));
        }
        assert_eq!(tear_after(2, false), None);
        assert_eq!(tear_after(2, true), None);
        assert!(tear_after(3, false).unwrap().contains("has not arrived"));
        assert_eq!(tear_after(3, true), None);
    }
}
