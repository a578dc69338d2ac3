//! [`Resumption`]: how a pipeline goes on behind a request that was not served.
//!
//! That request is repeated by itself, and those behind it are handed back and proposed again. What
//! is kept here bounds the work and the time if that happens over and over.

use std::cell::Cell;

use bailiwick_authority::authority::NotServed;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Target};
use bailiwick_transaction::MAX_BATCH_STEPS;

/// Number of proposals whose reads are logged after one has met a lock.
const WARY_PROPOSALS: u16 = 256;
/// From the second time on that items are handed back, the next proposal is this many times shorter.
const NARROWING: usize = 4;

/// What a connection has learned from requests that were not served.
pub(crate) struct Resumption {
    /// Maximum number of items in the next proposal.
    pub(crate) max_items: usize,
    /// Maximum number of reads that are scattered. Long replies narrow it, so that few are dropped.
    pub(crate) max_scattered: usize,
    /// The groups for which a request of this pipeline has waited in vain.
    stalled: Vec<Target>,
    wary_proposals: u16,
    /// The requests before this index are not gathered for a batch across groups.
    pub(crate) unbatched_until: usize,
    /// Number of requests that are kept out when such a batch next returns one.
    unbatched_stretch: usize,
    /// True once such a batch has returned a single request, whose successors would set back the next ones.
    pub(crate) has_single_return: Cell<bool>,
    /// Number of requests that are looked at for the next such batch.
    pub(crate) look_ahead: usize,
}

impl Default for Resumption {
    fn default() -> Self {
        Self {
            max_items: usize::MAX,
            max_scattered: usize::MAX,
            stalled: Vec::new(),
            wary_proposals: 0,
            unbatched_until: 0,
            unbatched_stretch: 1,
            has_single_return: Cell::new(false),
            look_ahead: MAX_BATCH_STEPS,
        }
    }
}

impl Resumption {
    #[inline]
    pub(crate) fn begin_pipeline(&mut self) {
        (self.max_items, self.max_scattered) = (usize::MAX, usize::MAX);
        self.stalled.clear();
        (self.unbatched_until, self.unbatched_stretch) = (0, 1);
        self.has_single_return.set(false);
        self.look_ahead = MAX_BATCH_STEPS;
    }

    /// Decides how a proposal in a cluster keeps its order.
    #[inline]
    pub(crate) fn prepare(&mut self, request: &mut ProposalRequest, expects_locks: bool) {
        self.max_items = self.max_items.saturating_mul(2);
        // What is not repeated cannot be overtaken.
        request.keeps_order = !self.is_stalled(request.target) || request.finds_keys();
        request.logs_reads_before = 0;
        if (expects_locks || self.wary_proposals > 0) && request.keeps_order {
            self.wary_proposals = self.wary_proposals.saturating_sub(1);
            request.logs_reads_before = request.items.iter().rposition(Item::is_write).unwrap_or(0);
        }
    }

    /// Whether the requests from this index on may be gathered for a batch across groups.
    pub(crate) fn may_batch(&self, first: usize) -> bool {
        first >= self.unbatched_until && self.stalled.is_empty()
    }

    /// Learns from a proposal that has been in such a batch.
    pub(crate) fn note_batch(&mut self, proposal: &Proposal) {
        if let Some(returned) = proposal.outcome.handed_back {
            self.unbatched_until = returned + self.unbatched_stretch;
            self.unbatched_stretch *= NARROWING;
        }
    }

    /// Whether the requests of this pipeline no longer wait for that group's keys.
    pub(crate) fn is_stalled(&self, target: Target) -> bool {
        self.stalled.contains(&target)
    }

    /// Notes that a request has waited for the whole timeout.
    pub(crate) fn note_stalled(&mut self, target: Target) {
        if !self.is_stalled(target) {
            self.stalled.push(target);
        }
    }

    /// Hands back what has to wait for an unserved item of an answered proposal. Returns that item.
    pub(crate) fn hand_back(&mut self, proposal: &mut Proposal) -> Option<usize> {
        let (target, asked) = (proposal.request.target, proposal.request.items.len());
        if target.group().is_none() || self.is_stalled(target) && !proposal.request.keeps_order {
            return None;
        }
        let item = proposal.hand_back_behind_unserved()?;
        let reason = proposal.outcome.unserved.last().map(|it| &it.not_served);
        if matches!(
            reason,
            Some(NotServed::Locked { .. } | NotServed::Postponed)
        ) {
            self.wary_proposals = WARY_PROPOSALS;
        }
        self.max_items = match self.max_items {
            usize::MAX if item + 1 == asked => usize::MAX,
            usize::MAX => asked,
            _ => (2 * (item + 1)).max(asked / NARROWING),
        };
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bailiwick_group::proposal::Unserved;
    use bailiwick_state_machine::commands::find;

    use super::*;

    /// Returns the size of each proposal for a pipeline of 1,000 writes.
    fn proposals(is_served: impl Fn(usize) -> bool) -> Vec<usize> {
        let (mut resumption, mut sizes, mut next) = (Resumption::default(), Vec::new(), 0);
        while next < 1000 {
            let mut proposal = Proposal::new(Arc::default(), 0);
            let requests = (next..1000).take(resumption.max_items);
            let items = requests.map(|request| Item::Command {
                request,
                database: 0,
                command: find(b"set").expect("known"),
            });
            proposal.request.items.extend(items);
            resumption.prepare(&mut proposal.request, false);
            let size = proposal.request.items.len();
            let halted = (0..size).skip_while(|item| is_served(next + item));
            proposal
                .outcome
                .unserved
                .extend(halted.map(|item| Unserved {
                    item,
                    reply: 0..0,
                    not_served: NotServed::Postponed,
                }));
            resumption.hand_back(&mut proposal);
            next = proposal.outcome.handed_back.unwrap_or(next + size);
            sizes.push(size);
        }
        sizes
    }

    #[test]
    fn the_rest_of_a_pipeline_is_proposed_together_and_the_work_stays_linear() {
        assert_eq!(proposals(|_| true), [1000]);
        assert_eq!(proposals(|request| request != 9), [1000, 990]);
        for period in [1, 2, 7, 100] {
            let items: usize = proposals(|request| request % period > 0).iter().sum();
            assert!(items < 6000, "{items} with every {period}. not served");
        }
        assert!(proposals(|request| request >= 20).len() < 20 + 10);
    }
}
