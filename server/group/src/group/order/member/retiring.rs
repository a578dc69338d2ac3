//! A replica that is no member *retires*: it gives up its keys, checkpoints and log.
//!
//! It asks the members of the newest configuration that it has heard of. Each says whether that
//! configuration and everything before it is on its disk. A node that has missed its removal hears
//! of the members from any node that it talks to in its old configuration, or from the directory.
//!
//! *Invariant: a replica retires only if a majority of a configuration without it, which is not
//! older than its own, has stored everything up to its SEAL.* That majority can bring any other
//! member up to date, and nothing is decided in an earlier configuration any more. If the node has
//! been added again meanwhile, it has cast no vote there yet, and catches up like any member.
//!
//! What remains is a record of that configuration. So the node neither takes part in an earlier
//! one, nor founds the group again because of an old record of the directory.
//!
//! A replica keeps its data while it is invited, while the group is below level 7, whose builds
//! cannot read that record, and if the group has gone on in a later era, which may lack entries
//! that are here. The replicas of a dropped group retire without asking.

use std::collections::BTreeSet;
use std::mem;
use std::sync::atomic::Ordering;

use bailiwick_replication::consensus::{Configuration, GroupShape, Member as MemberId, Meta};
use bailiwick_replication::link::Class;
use bailiwick_replication::{ConfigurationId, Feature, LogIndex, NodeId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::{Executor, State};

use super::Member;
use super::message::Message;
use crate::group::ROOT_GROUP;

/// Time between two rounds of questions, and from the removal to the first, in nanoseconds.
const ASK_NS: u64 = 1_000_000_000;
/// Time after the removal in which an invitation is taken for a late answer to a message of the old
/// configuration, which looks the same.
const LATE_NS: u64 = ASK_NS / 2;
/// Time for which an invitation holds. It outlasts a change of the leader that invites.
const INVITATION_NS: u64 = 5_000_000_000;

/// What a replica knows about the members that may do without it.
#[derive(Default)]
pub(super) struct Retiring {
    /// The newest configuration that another node or the directory has named.
    newest: (ConfigurationId, Vec<MemberId>),
    /// Its members that have said in this round that they have stored it.
    stored: BTreeSet<NodeId>,
    /// The record to retire with, and since when a majority has allowed that.
    allowed: Option<(Meta, u64)>,
    asks_at: u64,
    /// The last time at which this node was a member.
    was_member_at: u64,
    /// True once the directory has said that the group was dropped.
    is_dropped: bool,
}

impl Member {
    /// Notes the members of a configuration, as the directory or another node knows them.
    pub fn note_members(&mut self, id: ConfigurationId, members: &[MemberId]) {
        if id > self.retiring.newest.0 {
            self.retiring.newest = (id, members.to_vec());
            self.retiring.stored.clear();
        }
    }

    /// Notes that the root group has dropped this group.
    pub fn note_dropped(&mut self) {
        self.retiring.is_dropped = true;
    }

    /// The record that is to replace the log now, if the replica may retire. Once it is on disk,
    /// [`Member::retire`] must follow in the same turn.
    #[must_use]
    pub fn retirement(&self, now: u64) -> Option<Meta> {
        let present = self.replica.configuration_id();
        if self.retiring.is_dropped {
            let end = Configuration {
                id: ConfigurationId::DROPPED,
                ..Configuration::default()
            };
            let is_due = present != end.id && !self.shipping.is_loading();
            return is_due.then(|| Meta::of_retired(end, GroupShape::default()));
        }
        let (record, since) = self.retiring.allowed.as_ref()?;
        // By fetching the log up to its SEAL, a node learns the outcome of what it has sent.
        let awaits_seal =
            self.proposal_batches.len() > 0 && now < since + self.options.request_timeout_ns;
        let is_due = record.configuration().id >= present
            && self.may_be_spare(now)
            && !awaits_seal
            && !self.shipping.is_loading();
        is_due.then(|| record.clone())
    }

    /// Gives up the state and the checkpoints, after `record` has replaced the log.
    pub fn retire(&mut self, record: Meta) {
        self.replica.retire(record);
        self.retiring.allowed = None;
        self.note_retired();
        self.withdraw_health();
        self.publish();
        let shared = self.shared.clone();
        shared.standing.set_shows_copies(false);
        let sent = (self.proposal_batches).take_if(|_, batch| batch.sent_in().is_some());
        for proposal_batch in sent {
            self.fail_all(proposal_batch.proposals, &CommandError::UNCERTAIN);
        }
        self.executor = Executor::skipping(&shared.tuning.load().skipped_entries);
        self.skipping.record = None;
        let mut state = shared.state.write();
        let old = mem::replace(&mut *state, State::empty());
        state.copies = old.copies.clone();
        state.tier = old.tier.clone();
        shared.lacks_keys.store(false, Ordering::Relaxed);
        shared.note_served(&state);
        shared.memory.note(state.memory_bytes());
        drop(state);
        let (group, keys) = (shared.name(), old.keyspace.len());
        drop(old);
        shared.standby.summon_all();
        if let Some(observer) = &shared.hooks.observer {
            observer.replaced(self.options.group);
        }
        if let Err(error) = self.shipping.remove_checkpoints() {
            tracing::warn!(group, %error, "checkpoints that are no longer needed cannot be removed");
        }
        if self.retiring.is_dropped {
            return tracing::info!(group, keys, "the group was dropped; its data is deleted");
        }
        rare::mark("former-member-deleted-data");
        tracing::info!(
            group,
            keys,
            "this node is not a member; its data of the group is deleted"
        );
        // A leader would otherwise add this node without waiting for it to catch up.
        let (decided, received) = (LogIndex::ZERO, 0);
        for node in Vec::from_iter(self.peers.keys().copied()) {
            self.send(
                node,
                Class::Ordered,
                &Message::Progress { decided, received },
            );
        }
    }

    /// Shows other threads the configuration in which this replica has retired, if it has.
    pub(super) fn note_retired(&self) {
        if let Some(shape) = self.replica.retired() {
            *self.shared.retired.write() = Some((self.replica.configuration(), shape));
        }
    }

    /// Asks the members whether they can do without this node, if that may be so.
    pub(super) fn ask_members(&mut self, now: u64) {
        if self.replica.is_member() {
            self.retiring.was_member_at = now;
        } else if self.retiring.was_member_at + ASK_NS > now {
            return;
        }
        if now < self.retiring.asks_at {
            return;
        }
        self.retiring.asks_at = now + ASK_NS;
        self.retiring.stored.clear();
        let nodes = self.members_to_ask(now);
        if nodes.is_empty() {
            (self.retiring.allowed, self.retiring.asks_at) = (None, now + ASK_NS / 10);
        }
        for node in nodes {
            if self.replica.knows(node, Feature::RETIRING_REPLICAS) {
                self.send(node, Class::Ordered, &Message::MembersWanted);
            }
        }
    }

    /// The nodes that know whether this replica is still needed; none if it is.
    pub(super) fn members_to_ask(&self, now: u64) -> Vec<NodeId> {
        if !self.may_be_spare(now) {
            return Vec::new();
        }
        let (_, members) = self.newest_members();
        let nodes = members.iter().map(|member| member.node);
        let own = self.replica.member().node;
        nodes.filter(|node| *node != own).collect()
    }

    /// Tells a node of the present configuration if it still speaks in an earlier one.
    pub(super) fn correct(&mut self, node: NodeId, speaks_in: ConfigurationId, now: u64) {
        if speaks_in.0 == 0 || speaks_in >= self.replica.configuration_id() {
            return;
        }
        let is_outside = self.replica.configuration().member(node).is_none();
        if let Some(peer) = self.peers.get_mut(&node)
            && is_outside
            && now >= peer.corrects_at
        {
            peer.corrects_at = now + ASK_NS;
            self.name_members(node);
        }
    }

    /// Answers [`Message::MembersWanted`].
    pub(super) fn name_members(&mut self, to: NodeId) {
        let configuration = self.replica.configuration();
        if configuration.members.is_empty() || !self.replica.knows(to, Feature::RETIRING_REPLICAS) {
            return;
        }
        // A former member of the root group vouches for these members later, which it may only do
        // once the group itself has made them known.
        let is_known =
            self.options.group != ROOT_GROUP || self.shared.is_published(configuration.id);
        let state = self.shared.state.read();
        let shape = GroupShape {
            databases: state.keyspace.databases() as u32,
            hash_seed: state.keyspace.seed(),
        };
        let needs_nobody = state.level.has(Feature::RETIRING_REPLICAS)
            && is_known
            && self.replica.has_stored_configuration();
        drop(state);
        let message = Message::Members(configuration, needs_nobody.then_some(shape));
        self.send(to, Class::Ordered, &message);
    }

    /// Handles [`Message::Members`].
    pub(super) fn note_answer(
        &mut self,
        from: NodeId,
        configuration: Configuration,
        shape: Option<GroupShape>,
        now: u64,
    ) {
        self.note_members(configuration.id, &configuration.members);
        let disk = self.peers.get(&from).map(|peer| peer.disk);
        let is_member = (configuration.member(from)).is_some_and(|it| Some(it.disk) == disk);
        let counts = is_member && configuration.id == self.newest_members().0;
        let Some(shape) = shape.filter(|_| counts && self.may_be_spare(now)) else {
            return;
        };
        self.retiring.stored.insert(from);
        if self.retiring.stored.len() >= configuration.majority() {
            let since = self.retiring.allowed.take().map_or(now, |(_, since)| since);
            self.retiring.allowed = Some((Meta::of_retired(configuration, shape), since));
        }
    }

    /// Whether this replica has data, and no reason of its own to keep it.
    fn may_be_spare(&self, now: u64) -> bool {
        let (newest, members) = self.newest_members();
        let late_until =
            self.retiring.was_member_at + LATE_NS + self.replica.longest_round_trip_ns();
        let invited_at = self.replica.invited_at();
        let is_invited = invited_at.is_some_and(|at| at > late_until && now < at + INVITATION_NS);
        let present = self.replica.configuration_id();
        !self.replica.is_vacant()
            && !members.contains(&self.replica.member())
            && !is_invited
            && !self.replica.is_shut_out()
            && (present.0 == 0 || newest.era() == present.era())
    }

    fn newest_members(&self) -> (ConfigurationId, Vec<MemberId>) {
        let present = self.replica.configuration();
        match self.retiring.newest.0 > present.id {
            true => self.retiring.newest.clone(),
            false => (present.id, present.members),
        }
    }
}
