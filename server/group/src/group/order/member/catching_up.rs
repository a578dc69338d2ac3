//! Catching up: replaces the state with a checkpoint of another member, and adjusts requests and
//! configuration.
//!
//! The old and the new keys are never in memory together: the old ones are dropped as soon as the
//! checkpoint's file is known to be whole ([`Shared::drop_keys`]).
//!
//! Invariant: while a checkpoint is loaded, nothing is applied, proposed or read.

use std::mem;
use std::sync::atomic::Ordering;

use bailiwick_authority::configuration::Configuration;
use bailiwick_keyspace::Keyspace;
use bailiwick_replication::consensus::Replica;
use bailiwick_replication::link::Class;
use bailiwick_replication::{LogIndex, NodeId};
use bailiwick_runtime::rare;
use bailiwick_state_machine::commands::CommandError;
use bailiwick_state_machine::state::State;

use super::Member;
use super::message::Message;
use super::shipping::Arrival;
use crate::group::EntryStamp;
use crate::group::shared::Shared;

/// Interval for reporting a joining node's progress, in nanoseconds.
const PROGRESS_NS: u64 = 100_000_000;

impl Shared {
    /// Drops all keys to make room for the checkpoint at `index`, which is being loaded, unless the
    /// state is as new as that.
    pub fn drop_keys(&self, index: LogIndex) {
        let mut state = self.state.write();
        if state.applied >= index {
            return;
        }
        let keyspace = &state.keyspace;
        let mut empty = Keyspace::without_partitions(keyspace.databases(), keyspace.seed());
        empty.clock_offset = keyspace.clock_offset;
        for (prefix, visibility) in keyspace.partitions() {
            empty.add_partition(prefix, visibility);
        }
        let old = mem::replace(&mut state.keyspace, empty);
        self.memory.note(state.memory_bytes());
        self.lacks_keys.store(true, Ordering::Relaxed);
        drop(state);
        drop(old);
    }

    /// Whether the keys were dropped, so that the state must not be shown or saved. Call it while
    /// holding the lock of the state.
    #[inline]
    #[must_use]
    pub fn lacks_keys(&self) -> bool {
        self.lacks_keys.load(Ordering::Relaxed)
    }
}

impl Member {
    /// Whether the keys were dropped for a checkpoint that then could not be loaded. The node has to
    /// load its own again.
    pub fn has_lost_keys(&self) -> bool {
        !self.shipping.is_loading() && self.shared.lacks_keys()
    }

    /// Whether the keys are dropped, or may be at any moment.
    pub(super) fn is_loading(&self) -> bool {
        self.shipping.is_loading() || self.shared.lacks_keys()
    }

    /// Fetches a checkpoint if the replica needs one, and installs it when it is complete.
    pub(super) fn advance_download(&mut self, now: u64) {
        match self.shipping.advance(&self.replica, now) {
            None => {}
            Some(Arrival::Failed) => self.replica.checkpoint_failed(),
            Some(Arrival::State(state)) => self.install(*state),
        }
    }

    fn install(&mut self, mut new: State) {
        let index = new.applied;
        let mut state = self.shared.state.write();
        new.copies = state.copies.clone();
        new.tier = state.tier.clone();
        if index <= state.applied {
            drop(state);
            return self.replica.install_checkpoint(index, new.last_entry);
        }
        let old = mem::replace(&mut *state, new);
        self.shared.lacks_keys.store(false, Ordering::Relaxed);
        state.authority.note_installed(index);
        self.shared.note_tier_rules(&state);
        self.shared.start_spilling();
        // It is known whether these were applied, but not with which outcome.
        let origin = self.options.origin;
        let is_applied = |sequence, _: &_| state.origins.contains(origin, sequence);
        let lost = self.proposal_batches.take_if(is_applied);
        self.shared.note_replaced(self.options.group, &state);
        let (counters, stamp) = (self.shared.counters(), EntryStamp::of(&state));
        self.shared
            .publish_entry(self.options.group, &counters, stamp, &state);
        self.replica.install_checkpoint(index, state.last_entry);
        adopt(&mut self.replica, &state);
        drop(state);
        drop(old);
        self.shared.note_authority();
        if let Some(observer) = &self.shared.hooks.observer {
            observer.replaced(self.options.group);
        }
        for proposal_batch in lost {
            self.fail_all(proposal_batch.proposals, &CommandError::UNCERTAIN);
        }
        rare::mark("checkpoint-installed");
        tracing::info!(
            group = self.shared.name(),
            index = index.0,
            "installed a checkpoint from another node"
        );
    }

    /// Reports this node's progress to all linked nodes, if it is to join.
    pub(super) fn tell_progress(&mut self, now: u64) {
        let may_join = !self.replica.is_member() && !self.replica.is_shut_out();
        // As a member, it could not confirm any entry.
        let can_write = !self.is_full && !self.replica.is_stalled();
        if !may_join || !can_write || now < self.progress_told_at + PROGRESS_NS {
            return;
        }
        // It could not enter the next configuration before it has applied them.
        let decided = match self.tier_waits.holds_entries() {
            true => self.replica.applied(),
            false => self.replica.decided(),
        };
        let decided = decided.min(self.replica.durable());
        // Most nodes of a large cluster were never invited, and would keep each other awake.
        if decided.0 == 0 && self.is_bystander() {
            return;
        }
        self.progress_told_at = now;
        let received = self.shipping.progress();
        let received = received.map_or(0, |progress| progress.received_bytes);
        let message = Message::Progress { decided, received };
        let peers: Vec<NodeId> = self.peers.keys().copied().collect();
        for node in peers {
            self.send(node, Class::Ordered, &message);
        }
    }
}

/// Adopts the state's configuration if it is later than the replica's: the state may come from a
/// checkpoint, or a crash may have come between applying a SEAL and writing down what followed.
pub(super) fn adopt(replica: &mut Replica, state: &State) {
    if let Some(next) = &state.configuration
        && next.id > replica.configuration_id()
    {
        begin(replica, next, state.applied);
    }
}

pub(super) fn begin(replica: &mut Replica, next: &Configuration, applied: LogIndex) {
    let next_configuration = bailiwick_replication::consensus::Configuration {
        id: next.id,
        members: next.members.clone(),
        begins_after: next.sealed_at,
    };
    replica.begin_configuration(next_configuration, applied);
}
