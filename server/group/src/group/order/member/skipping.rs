//! What a member does about log entries that end the process: it records its replay, so that the
//! operator learns which entry to skip, and checks that the others have skipped the same.
//!
//! *Invariant: a member that has skipped an entry asks for a comparison of digests until one has
//! matched.* Otherwise an idle group could differ for a long time. Each digest includes the counter
//! of writes, so it differs if the entry changed anything on another member. As with any digest, the
//! member that differs from the leader stops.

use std::sync::Arc;

use bailiwick_replication::Feature;
use bailiwick_state_machine::state::ASK_FOR_DIGEST;

use super::Member;
use crate::group::checkpoint::replay_record::ReplayRecord;
use crate::proposal::{Item, Mailbox, Proposal};

/// Time between two requests for a digest.
const ASK_EVERY_NS: u64 = 1_000_000_000;

/// A member's state about such entries.
#[derive(Default)]
pub(super) struct Skipping {
    /// `None` in simulations.
    pub(super) record: Option<ReplayRecord>,
    ask_at: u64,
}

impl Member {
    /// Makes the member note each entry of its log before it applies it.
    pub(in crate::group) fn record_replay(&mut self, record: ReplayRecord) {
        self.skipping.record = Some(record);
    }

    /// Asks for a digest if an entry was skipped since the last one that matched.
    pub(super) fn confirm_skipping(&mut self, now: u64) {
        if !self.executor.has_unconfirmed_skip()
            || now < self.skipping.ask_at
            || self.replica.leader().is_none()
            || !self.replica.is_member()
            || self.shared.state.read().level.lacks(Feature::STATE_DIGESTS)
        {
            return;
        }
        self.skipping.ask_at = now + ASK_EVERY_NS;
        let mut proposal = Proposal::new(Arc::new(Mailbox::default()), 0);
        proposal.request.items.push(Item::Expire(ASK_FOR_DIGEST));
        let deadline = now + self.options.request_timeout_ns;
        self.waiting.push_back((deadline, proposal));
    }
}
