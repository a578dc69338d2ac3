//! What keeps a member's group awake, and how long the member can do without a turn once the group
//! is quiet.
//!
//! Invariant: whatever has a deadline either counts as busy, or shortens the [`Rest`].

use std::sync::Arc;

use bailiwick_replication::consensus::SharedHeartbeats;

use super::Member;
use crate::group::memory::MemoryPressure;
use crate::group::shared::Shared;

/// Longest time between two turns of a quiet member, in nanoseconds. In each it reports its clock.
const REST_NS: u64 = 30_000_000_000;
/// The same while it reports on memory, or waits for something that takes seconds.
const SHORT_REST_NS: u64 = 1_000_000_000;

/// The time for which a quiet member needs no turn, unless there is input.
#[derive(Clone, Copy, Debug)]
pub struct Rest {
    pub until: u64,
    /// The pressure on memory that the other members know of.
    pressure: Option<MemoryPressure>,
}

impl Rest {
    /// Whether the member needs a turn now.
    pub fn is_over(&self, shared: &Shared, now: u64) -> bool {
        let has_changed = |told: MemoryPressure| !told.is_like(shared.pressure(&shared.tuning()));
        now >= self.until || self.pressure.is_some_and(has_changed)
    }
}

impl Member {
    /// Allows the group to fall quiet, with the heartbeats of this node.
    pub fn share_heartbeats(&mut self, heartbeats: Arc<SharedHeartbeats>) {
        let shared = self.shared.clone();
        let observer = Arc::new(move |until| shared.standing.renew_lease(until));
        self.replica
            .share_heartbeats(self.options.group, heartbeats, observer);
    }

    /// The rest that the member may take; `None` unless the group is quiet, or this node has nothing
    /// to do with it.
    #[must_use]
    pub fn rest(&self, now: u64) -> Option<Rest> {
        if !self.replica.is_quiet() {
            let is_idle = self.replica.is_vacant() && self.is_bystander() && !self.has_requests();
            // A full disk is reported until a turn finds room.
            return (is_idle && !self.is_full).then_some(Rest {
                until: now + REST_NS,
                pressure: None,
            });
        }
        let pressure = self.memory.told_pressure();
        let is_short = pressure.is_some()
            || self.shared.clock.is_in_doubt()
            || self.time.has_work()
            || self.replica.is_leader() && self.may_give_way(now);
        let longest = if is_short { SHORT_REST_NS } else { REST_NS };
        // Groups that fell quiet together do not all take their turns at once.
        let early = fastrand::Rng::with_seed(self.options.seed ^ now).u64(..longest / 4);
        Some(Rest {
            until: now + longest - early,
            pressure,
        })
    }

    /// Tells the replica whether anything here needs ticks.
    pub(super) fn note_work(&mut self, now: u64) {
        let is_busy = self.has_requests()
            || !self.orders.is_empty()
            || self.change.is_some()
            || self.lost.is_some()
            || !self.reminders.is_empty()
            || !self.shared.standing.shows_copies()
            || self.is_loading()
            || self.tier_waits.holds_entries()
            || self.executor.has_unconfirmed_skip()
            || self.heavy_writes.is_announced(now);
        self.replica.set_busy(is_busy);
    }

    fn has_requests(&self) -> bool {
        !self.waiting.is_empty()
            || self.proposal_batches.len() > 0
            || !self.forwarded.is_empty()
            || !self.reads.is_empty()
    }
}
