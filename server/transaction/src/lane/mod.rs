//! *Lanes*: where the proposals of all connections of a node wait to share a commit.
//!
//! Proposals that can share one have the same lane (`queue`). Its `driver` takes what has gathered, tries
//! a joint commit (`round`), and gives the rest a two-phase commit (`commit`). This only saves work:
//! the groups keep transactions apart.
//!
//! *Invariant: a commit runs in a task of its own.* That of a connection is dropped when its client is
//! killed, and the keys would then stay locked until their leaders lose patience.

mod commit;
mod disputes;
mod driver;
mod key_turns;
mod linger;
mod payoff;
mod queue;
mod round;
mod submission;

use std::sync::Arc;
use std::time::Duration;

use bailiwick_authority::transactions::Key;
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::proposal::{Proposal, ProposalRequest};
use bailiwick_replication::GroupId;

pub(crate) use commit::commit_alone;
pub(crate) use driver::enqueue;
pub use key_turns::Turn;
pub(crate) use queue::LaneKey;
pub use queue::Lanes;
pub(crate) use submission::{JointWork, Returned, Submission};
pub use submission::{ReleaseWatch, Report, Submitter};

use crate::access::GroupAccess;
use crate::joint::{Round, RoundWork};
use crate::two_phase::Effort;

/// A node, as one of its threads sees it on behalf of a client, or of several.
pub trait NodeAccess: GroupAccess + Sized + 'static {
    type Round: Round;
    /// A turn among the nodes of a region, which ends when it is dropped.
    type SharedTurn;

    /// The same thread, for a new transaction of the client of this request.
    #[must_use]
    fn for_request(&self, request: &ProposalRequest) -> Self;

    /// What all threads of the node share.
    fn lanes(&self) -> &Lanes;

    /// What this transaction keeps others waiting with.
    fn turn(&self) -> &Turn;

    /// The client, if it is one of this thread.
    fn submitter(&self) -> Option<Arc<dyn Submitter>> {
        None
    }

    /// Counts replies as memory of the client.
    fn reply_room(&self) -> Reservation {
        Reservation::default()
    }

    /// Starts a task on this thread, behind those that are ready. A shutdown waits for it.
    fn spawn(&self, task: impl Future<Output = ()> + 'static);

    /// Lets the other tasks that are ready run.
    fn yield_now(&self) -> impl Future<Output = ()>;

    /// The time since some fixed moment, which is the same for all threads.
    fn now(&self) -> Duration;

    /// Whether there are no other nodes.
    fn is_lone(&self) -> bool;

    /// Whether a Redis replica follows the shards of this lone node.
    fn has_redis_replica(&self) -> bool {
        false
    }

    /// Hands the parts of a round to their shards. `None` if one is known not to agree.
    fn begin_round(&self, work: RoundWork) -> Option<Self::Round>;

    /// The keys of a request that other nodes need too, sorted.
    fn busy_keys(&self, _: &ProposalRequest) -> Vec<Key> {
        Vec::new()
    }

    /// Waits until the other nodes leave these keys to this one. `None` if that takes too long.
    fn take_shared_turn(&self, _keys: &[Key]) -> impl Future<Output = Option<Self::SharedTurn>> {
        std::future::ready(None)
    }

    /// Sends the releases of the turn before, and holds this one until those of this transaction are due.
    fn begin_shared_turn(&mut self, _: Self::SharedTurn) {}

    /// Keeps the releases of this transaction on its thread until [`Self::send_delayed`], or briefly.
    fn delay_releases(&mut self) {}

    /// Sends what this thread has delayed.
    fn send_delayed(&self) {}

    /// Lets a group [seem lost](GroupAccess::seems_lost) until it answers again.
    fn note_silent(&self, _: GroupId) {}

    /// Counts a two-phase commit of several items.
    fn count_batch(&self, effort: Effort, proposals: &[Box<Proposal>]);

    /// Counts a proposal whose client has left during its two-phase commit, and so cannot do that.
    fn count_unclaimed(&self, _: &Proposal, _: &Report) {}

    /// Counts a joint commit.
    fn count_round(&self);
}
