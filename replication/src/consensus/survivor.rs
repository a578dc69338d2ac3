//! Going on from one copy when most members of a group are lost, and keeping the others out.
//!
//! Nothing is decided without a majority, so the remaining members can do nothing by themselves. An
//! operator who knows that the others will not come back may have one of them go on alone
//! ([`Replica::go_on_alone`]): everything in its log counts as decided, and it is the only member
//! of the first configuration of the group's next *era*, which is the upper half of a
//! configuration's number ([`ConfigurationId::era`]).
//!
//! The others may come back after all, and would still be a majority of their own configuration.
//! *Invariant: a replica that has heard of a later era takes no part in an earlier one.* A member
//! of an earlier era is shut out ([`Replica::shut_out`]) by the first message of a later one,
//! whatever its content, and stores that as a promise which no ballot of its configuration exceeds.
//! Its log may hold entries that the survivor never had, so it does not catch up, either: it has to
//! be emptied.
//!
//! One case cannot be prevented: two members that are started without hearing of the later era go
//! on as before. Nothing in a log can stop that; the operator has to.

use bailiwick_ids::Configuration;

use super::Replica;
use crate::{ConfigurationId, LogIndex};

impl Replica {
    /// Makes this replica the only member of a new era, with everything in its log. Returns false,
    /// and changes nothing, while its disk does not have all of the log yet.
    pub fn go_on_alone(&mut self) -> bool {
        let present = self.configuration();
        let is_behind = self.is_writing || self.durable() < self.end();
        if is_behind || !self.is_member() {
            return false;
        }
        self.stop_engine();
        self.lease.forget_all();
        self.catch_up = None;
        {
            let mut log = self.log.lock();
            let end = log.end();
            log.note_decided(end);
            let next = Configuration {
                id: present.id.next_era(),
                members: vec![self.options.member],
                begins_after: LogIndex(end),
            };
            log.begin_configuration(next, end);
        }
        self.peers.clear();
        self.start_engine();
        true
    }

    /// Leaves the group if `by` is a configuration of a later era and this replica was a member
    /// before.
    pub fn shut_out(&mut self, by: ConfigurationId) {
        let present = self.configuration();
        let was_member = present.members.contains(&self.options.member);
        if by.era() <= present.id.era() || !was_member || self.is_shut_out() {
            return;
        }
        self.stop_engine();
        self.lease.forget_all();
        self.catch_up = None;
        self.log.lock().promise_to_era(by);
    }

    /// Whether the group goes on in a later era without this replica.
    pub fn is_shut_out(&self) -> bool {
        self.log.lock().meta.is_shut_out()
    }

    /// Shuts this replica out if a message's configuration is of a later era. Returns whether the
    /// message must be ignored for that reason.
    pub(super) fn hears_of_later_era(&mut self, configuration: ConfigurationId) -> bool {
        if configuration.era() <= self.log.lock().meta.configuration.id.era() {
            return false;
        }
        self.shut_out(configuration);
        self.is_shut_out()
    }
}
