//! The end of a group replica: what happens to waiting requests when this node is no longer a
//! member.
//!
//! They are *passed on*: the node sends them to the remaining members, like any node that is no
//! member. Their clients notice only the delay.
//!
//! **Why a request that was sent to a leader may be passed on.** A request that is passed on gets a
//! new number, so if the group had logged it under the first one it would be executed twice. A
//! member that was removed knows that this did not happen, because of two rules:
//!
//! * *A leader logs a member's own proposal only in the configuration in which it was sent*
//!   ([`Member::forget_forwarded_before_the_seal`]). A proposal that comes late, or waits while the
//!   members change, is dropped; a node that is still a member sends it again.
//! * *In the log, nothing of a configuration follows its SEAL.* The leader that proposes a SEAL
//!   proposes nothing after it, and any later leader applies the SEAL first.
//!
//! So a proposal batch that is not in the log before the SEAL never will be. This node has applied
//! the log up to there, otherwise it would not know that it was removed: proposals in the log were
//! answered, and those still open were not executed.
//!
//! Invariant: a proposal batch that is passed on was sent in an earlier configuration, or never,
//! and the state does not count it as applied.
//!
//! **Failures.** A node that cannot be reached does not learn of the SEAL; its clients are told
//! that the outcome is unknown when their time is over. They are told the same about requests that
//! others applied if this node skips the SEAL with a checkpoint, as the replies are not in it.
//!
//! Not here: request batches of other nodes' writes; those nodes resend them to other members by
//! themselves.

use bailiwick_keyspace::injected_bug::{self, InjectedBug};
use bailiwick_replication::ConfigurationId;

use super::proposal_batches::ProposalBatch;
use super::{Member, is_background};
use crate::proposal::Proposal;

impl Member {
    /// Takes this node's clients' requests that the remaining members have to execute.
    pub fn take_passed_on(&mut self) -> Vec<Box<Proposal>> {
        std::mem::take(&mut self.passed_on)
    }

    /// Releases all waiting requests, if this node is no member and is not waiting to become one.
    pub(super) fn pass_on(&mut self) {
        if self.replica.is_member() {
            return;
        }
        let present = self.replica.configuration_id();
        if present.0 == 0 && !self.options.founders.is_empty() {
            return;
        }
        let proposal_batches = self.proposal_batches.take_all();
        if !proposal_batches.is_empty() {
            let state = self.shared.state.read();
            for (sequence, proposal_batch) in &proposal_batches {
                let is_applied = state.origins.contains(self.options.origin, *sequence);
                assert!(
                    !is_applied,
                    "proposal batch {sequence} was applied and is open"
                );
                assert_left_behind(proposal_batch, present);
            }
        }
        for proposal_batch in proposal_batches.into_values() {
            self.let_go(proposal_batch.proposals);
        }
        self.let_go_of_unsent();
    }

    /// Releases requests that were sent to no leader, and reads, which change nothing.
    pub(super) fn let_go_of_unsent(&mut self) {
        let reads = self.reads.take_all(&mut self.replica);
        self.let_go(reads);
        let waiting = std::mem::take(&mut self.waiting);
        self.let_go(waiting.into_iter().map(|(_, proposal)| proposal));
    }

    pub(super) fn let_go(&mut self, proposals: impl IntoIterator<Item = Box<Proposal>>) {
        for proposal in proposals {
            if proposal.request.items.is_empty() || is_background(&proposal) {
                // It only waited for this node to apply something, or is one of the leader's
                // chores.
                self.leave_undone(proposal);
            } else if proposal.request.wants_ends {
                // Reads of another node, which is told to ask elsewhere, whatever the error here
                // says.
                self.fail_for_want_of_leader(vec![proposal]);
            } else {
                self.passed_on.push(proposal);
            }
        }
    }

    /// As leader, drops what members sent in an earlier configuration. Request batches of nodes
    /// that need not be members are independent of configurations: their senders keep their numbers
    /// until they have the replies.
    pub(super) fn forget_forwarded_before_the_seal(&mut self) {
        if self.forwarded.is_empty() || injected_bug::is_on(InjectedBug::LoggedAfterSeal) {
            return;
        }
        let present = self.replica.configuration_id();
        self.forwarded.retain(|forwarded| {
            forwarded.head.origin.is_proxied() || forwarded.configuration == present
        });
    }
}

fn assert_left_behind(proposal_batch: &ProposalBatch, present: ConfigurationId) {
    if let Some(sent_in) = proposal_batch.sent_in() {
        assert!(
            sent_in < present,
            "a proposal batch was sent in configuration {}, of which this node is no member",
            sent_in.0
        );
    }
}
