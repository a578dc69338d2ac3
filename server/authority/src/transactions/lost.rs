//! What a group does about another one that an operator has declared lost.
//!
//! *Invariant: a disowned attempt is not committed here by any verdict that is still on its way.* So
//! once all remaining groups have disowned it, whether one of them has committed it no longer changes.

use bailiwick_ids::GroupId;

use super::{TransactionId, Transactions};

/// What a group has of an attempt that it has disowned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remnant {
    Nothing,
    Locks,
    /// It is committed, and this group has verdicts for others.
    Verdicts,
}

impl Transactions {
    /// From now on, an attempt gets no locks here, and those that it has are left to the operator.
    pub fn disown(&mut self, id: TransactionId) -> Remnant {
        if self.committed.contains_key(&id) {
            return Remnant::Verdicts;
        }
        self.bar(id);
        self.prepared.get_mut(&id).map_or(Remnant::Nothing, |part| {
            part.is_disowned = true;
            Remnant::Locks
        })
    }

    /// Whether the decider of this prepared transaction was declared lost.
    pub fn is_disowned(&self, id: TransactionId) -> bool {
        self.prepared.get(&id).is_some_and(|it| it.is_disowned)
    }

    /// Drops all verdicts for a group.
    pub fn write_off(&mut self, group: GroupId) {
        for id in Vec::from_iter(self.committed.keys().copied()) {
            self.forget(id, group);
        }
    }

    /// Whether attempts could not end without `other`, as far as the group `own` knows.
    #[must_use]
    pub fn depend_on(&self, other: GroupId, own: GroupId) -> bool {
        self.prepared.values().any(|it| it.decider == other)
            || other == own && !self.committed.is_empty()
    }
}
