//! Keeps the order of a client's requests when one of them is not served.
//!
//! The client's node repeats such a request, so the later ones of its pipeline must not run yet.
//!
//! *Invariant: which requests are postponed follows from the state and the entry alone.* So reads that
//! are not logged do not count, nor do the keys that a read-only script meets.

use bailiwick_authority::authority::Authority;
use bailiwick_ids::{Feature, Level};

use crate::state::PipelineHead;

/// How far the current pipeline has come. Outside of one, no requests are left.
#[derive(Clone, Copy, Default)]
pub(in crate::state) struct PipelineProgress {
    /// Its requests that are not answered yet.
    left: usize,
    /// Either 0 or `left`.
    postponed: usize,
    is_atomic: bool,
}

impl PipelineProgress {
    pub(super) fn begin(head: PipelineHead, level: Level, authority: &Authority) -> Self {
        if level.lacks(Feature::PIPELINE_RESUMPTION) {
            return Self::default();
        }
        let left = head.requests as usize;
        let may_overtake = head.hides_reads && authority.transactions.has_locks();
        Self {
            left,
            postponed: if may_overtake { left } else { 0 },
            is_atomic: head.is_atomic,
        }
    }

    /// Whether the next request must not run.
    #[inline(always)]
    pub(super) fn is_halted(self) -> bool {
        self.postponed > 0
    }

    /// Whether the next request may run across groups.
    pub(super) fn is_atomic(self) -> bool {
        self.left > 0 && self.is_atomic
    }

    /// Notes that so many requests were answered. `halts` if the last of them was not served.
    #[inline(always)]
    pub(super) fn advance(&mut self, requests: usize, halts: bool) {
        self.left = self.left.saturating_sub(requests);
        if halts {
            self.postponed = self.left;
        }
    }
}
