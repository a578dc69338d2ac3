//! The *joint commit* of the shards of a node without other nodes, as its coordinator sees it.
//!
//! In a *round*, the shards vote, and then each logs an ordinary entry, all in one record of their
//! common log (`group::order::replica::joint`). There are no locks, verdicts or predictions. An entry
//! has either the shard's `shares` of the requests, or the calls that central `steps` have made on its
//! keys while all shards waited.
//!
//! *Invariant: a round that is cancelled has had no effect.* So its requests can take two phases.

pub(crate) mod shares;
pub(crate) mod steps;

use std::sync::Arc;

use bailiwick_group::group::{JointRound, RoundRun};
use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::commands::JointSteps;

/// What a round is to run.
pub struct RoundWork {
    /// Each shard runs its own in this order. With steps, there is one without items for each shard,
    /// in the order of the groups.
    pub parts: Vec<Box<Proposal>>,
    pub steps: Option<JointSteps>,
    /// True if somebody sees the order of items in different shards.
    pub shows_order: bool,
}

/// A round that is under way.
pub trait Round: Clone + 'static {
    /// Waits for the answered parts, in their order. `None` if the round was cancelled.
    fn answers(&self) -> impl Future<Output = Option<Vec<Box<Proposal>>>>;

    /// The result of its steps, if it has any. It counts only if the round is not cancelled.
    fn run(&self) -> Option<&RoundRun>;

    /// Ends the round without any effect; false if it is too late for that.
    fn cancel(&self) -> bool;
}

impl Round for Arc<JointRound> {
    fn answers(&self) -> impl Future<Output = Option<Vec<Box<Proposal>>>> {
        JointRound::answers(self)
    }

    fn run(&self) -> Option<&RoundRun> {
        JointRound::run(self)
    }

    fn cancel(&self) -> bool {
        JointRound::cancel(self)
    }
}
