//! A replica that is no member, and gives up its log.
//!
//! The caller finds out when the members no longer need it, and replaces the log on disk by a
//! record of their configuration ([`Meta::of_retired`]). The replica is then *vacant*: it says
//! nothing until it is invited, and fetches everything again like a new one.
//!
//! *Invariant: a replica's configuration never goes back,* so the votes that it forgets here are
//! never asked for again.

use super::{GroupShape, Meta, Replica};

impl Replica {
    /// Whether this member could go on from its disk without any node of an earlier configuration.
    pub fn has_stored_configuration(&self) -> bool {
        self.is_member() && self.log.lock().has_stored_configuration()
    }

    /// Time at which this node, as no member, was last asked to fetch entries.
    pub fn invited_at(&self) -> Option<u64> {
        self.invited_at
    }

    /// Whether this node is no member, has no entries and fetches none.
    pub fn is_vacant(&self) -> bool {
        self.catch_up.is_none() && self.end().0 == 0 && !self.is_member()
    }

    /// The group's shape, if this replica has retired in its present configuration.
    pub fn retired(&self) -> Option<GroupShape> {
        self.log.lock().meta.retired
    }

    /// Forgets the log, which this record has replaced on disk. No write may be under way; one that
    /// has found no room is void.
    pub fn retire(&mut self, record: Meta) {
        let (present, next) = (self.configuration_id(), record.configuration());
        assert!(
            next.id >= present && !next.members.contains(&self.options.member),
            "retires in {next:?} from configuration {}",
            present.0
        );
        self.stop_engine();
        self.lease.forget_all();
        (self.catch_up, self.healing, self.contradiction) = (None, None, None);
        self.peers.clear();
        self.steps_in_flight.clear();
        self.log.lock().reopen(record);
        (self.applied, self.is_writing) = (0, false);
    }
}
