//! [`NeighborCheck`]: below level 8, a destination commits and adopts without
//! `Authority::refuse_outdated_neighbor`, so the driver evaluates that rule with reads.
//!
//! **Why a check before the copy is sufficient.** A frozen prefix is accurate when it freezes. It
//! contradicts the moving prefix only if a delegation inside that prefix changes afterwards, or if
//! that prefix is created afterwards. The prefix exists already, and only the source changes its
//! delegations. So while these stay as they were before the first read, outdated neighbors can
//! depart, but no new ones arise. If they have changed, the source checks again after the freeze,
//! which keeps them fixed for as long as the attempt can be committed.

use std::collections::BTreeSet;

use bailiwick_authority::authority::{Delegations, Domain, Holdings, Refusal, Status};
use bailiwick_cluster::routing::internal_request::{Failure, Reply};
use bailiwick_keyspace::SlotRange;
use bailiwick_state_machine::state::State;

use super::step::{Answer, Order};

/// A search for outdated frozen prefixes above or below a prefix, at its destination.
pub(super) struct NeighborCheck {
    prefix: Vec<u8>,
    below: Delegations,
    /// A child that comes and goes leaves no delegation behind, but raises this counter.
    fence: u64,
    /// The name in the last `_STATUS`; `None` while `_HELD` is under way.
    asked: Option<Vec<u8>>,
    /// The names that must not be frozen, the next one last.
    suspects: Vec<Vec<u8>>,
}

impl NeighborCheck {
    /// Begins a check, if the prefix needs one, and returns it with its first request.
    pub(super) fn begin(state: &State, prefix: &[u8]) -> Option<(Self, Order)> {
        if SlotRange::parse(prefix).is_some() {
            return None;
        }
        let check = Self {
            prefix: prefix.to_vec(),
            below: state.authority.delegations_of(prefix),
            fence: state.keyspace.fence(),
            asked: None,
            suspects: Vec::new(),
        };
        Some((check, Order::new("_HELD", prefix)))
    }

    /// Whether the delegations of the prefix may have changed since the check began.
    pub(super) fn is_stale(&self, state: &State) -> bool {
        self.fence != state.keyspace.fence()
            || self.below != state.authority.delegations_of(&self.prefix)
    }

    /// The next request, given the answer to the last one; `None` if the prefix may be committed.
    pub(super) fn next(&mut self, answer: &Answer) -> Result<Option<Order>, Failure> {
        let unexpected = || Failure::Refused("ERR unexpected reply from a group".to_owned());
        match (self.asked.take(), answer) {
            (None, Ok(Reply::Bulk(Some(bytes)))) => {
                let held = Holdings::decode(bytes).map_err(|_| unexpected())?;
                self.refuse_dropped(&held)?;
                if self.has_records_from_above(&held) {
                    self.suspect_above(self.prefix.len() - 1);
                }
            }
            // Level 5 lacks `_HELD`. But it has no children either, so all that ever existed inside
            // the prefix has left a record at the source.
            (None, Err(failure)) if failure.is_unsupported() => {
                if self.below != Delegations::default() {
                    self.suspect_above(self.prefix.len());
                }
                let dropped = self.below.retired.iter().map(|it| it.0.to_vec());
                self.suspects.extend(dropped);
            }
            (Some(name), Ok(Reply::Bulk(Some(bytes)))) => {
                let status =
                    Status::parse(&String::from_utf8_lossy(bytes)).ok_or_else(unexpected)?;
                if status.owned.is_some_and(|it| it.is_frozen()) {
                    return Err(outdated(&name));
                }
                let governs = status.owned.is_some() || status.delegated.is_some();
                if governs && self.prefix.starts_with(&name) {
                    return Ok(None);
                }
            }
            (_, Ok(_)) => return Err(unexpected()),
            (_, Err(failure)) => return Err(failure.clone()),
        }
        self.asked = self.suspects.pop();
        Ok(self.asked.as_ref().map(|it| Order::new("_STATUS", it)))
    }

    /// Suspects the beginnings of the prefix up to this length. The empty prefix never moves.
    fn suspect_above(&mut self, max_len: usize) {
        self.suspects = (1..=max_len)
            .map(|len| self.prefix[..len].to_vec())
            .collect();
    }

    /// Refuses if a frozen prefix inside this one lies in none of its delegations.
    fn refuse_dropped(&self, held: &Holdings) -> Result<(), Failure> {
        let live: BTreeSet<&[u8]> = self.below.live.iter().map(|it| &*it.0).collect();
        for (name, domain) in &held.domains {
            if name.len() > self.prefix.len()
                && domain.owned.is_some_and(|it| it.is_frozen())
                && SlotRange::parse(name).is_none()
                && !(self.prefix.len()..=name.len()).any(|len| live.contains(&name[..len]))
            {
                return Err(outdated(name));
            }
        }
        Ok(())
    }

    /// Whether a live or dropped delegation inside this prefix belongs to a shorter prefix.
    fn has_records_from_above(&self, held: &Holdings) -> bool {
        let governs = |it: &Domain| it.owned.is_some() || it.delegated.is_some();
        let live = held.domains.iter().filter(|it| it.1.delegated.is_some());
        live.map(|it| it.0).chain(held.retired.keys()).any(|name| {
            let mut parents = (self.prefix.len()..name.len()).map(|len| &name[..len]);
            name.len() > self.prefix.len()
                && !parents.any(|it| held.domains.get(it).is_some_and(governs))
        })
    }
}

fn outdated(name: &[u8]) -> Failure {
    Failure::Refused(Refusal::Phase(name.to_vec(), "has yet to depart").to_string())
}
