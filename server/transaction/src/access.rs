//! [`GroupAccess`]: all that the coordinator of one transaction knows of its node and of the groups.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_authority::policy::Policies;
use bailiwick_authority::transactions::{Priority, TransactionId};
use bailiwick_cluster::routing::Routes;
use bailiwick_frame::RequestBuf;
use bailiwick_group::proposal::{ProposalOutcome, ProposalRequest};
use bailiwick_replication::{GroupId, Level};
use bailiwick_state_machine::commands::{CommandError, GroupView, Progress, Rehearsal};

use crate::census::Census;
use crate::hints::ScriptHints;
use crate::optimization::Optimization;

/// What it costs to ask a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Distance {
    /// This node leads it.
    Here,
    /// A majority of its members is in this node's region.
    Near,
    Far,
}

/// The verdict of a commit for one participant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    pub group: GroupId,
    /// The attempt, as text.
    pub id: Vec<u8>,
    pub verdict: Vec<u8>,
}

impl Release {
    /// The command for its group. Anybody may send that, and more than once.
    #[must_use]
    pub fn command(&self) -> RequestBuf {
        RequestBuf::of([&b"_RELEASE"[..], &self.id, &self.verdict])
    }
}

/// The groups of a cluster, as the coordinator of one transaction sees them.
pub trait GroupAccess {
    /// A request that is under way. It is executed even if this is dropped.
    type Sent: Future<Output = ProposalOutcome>;

    /// Sends an internal command at once. It is executed at most once, and answered in the protocol
    /// of the transaction's client. Commands for one group usually arrive in order.
    fn send(&self, group: GroupId, words: &RequestBuf) -> Self::Sent;

    /// Sends a command whose reply is not needed. It may wait, to share a log entry with the next one.
    fn send_later(&self, group: GroupId, words: &RequestBuf) {
        drop(self.send(group, words));
    }

    /// Sends the verdicts of a commit, and returns their requests in the same order.
    fn send_releases(&self, releases: Vec<Release>) -> Vec<Self::Sent> {
        releases
            .into_iter()
            .map(|it| self.send(it.group, &it.command()))
            .collect()
    }

    /// Whether the releases of the last transaction on the same keys precede the first attempt.
    fn inherits_releases(&self) -> bool {
        false
    }

    /// Notes that a transaction of another node needs this key.
    fn note_busy(&self, _key: &[u8]) {}

    /// The level that all nodes are going to keep.
    fn level(&self) -> Level;

    /// A snapshot of the directory; `None` if the root group seems to have all keys.
    fn routes(&self) -> Option<Routes>;

    /// The rules of prefixes, if there are any.
    fn policies(&self) -> Option<Arc<Policies>> {
        None
    }

    /// The name of a group; `None` if it would tell clients nothing, as among the shards of one node.
    fn name_in_errors(&self, _: GroupId) -> Option<String> {
        None
    }

    /// What this node remembers from earlier transactions.
    fn hints(&self) -> &ScriptHints;

    /// Whether this node uses an optimization.
    fn uses(&self, _: Optimization) -> bool {
        true
    }

    /// Finds the groups that have keys, for a request about all of them. Open prefixes have no locks,
    /// so a flush is done in them now, which sets `has_flushed`.
    fn take_census(
        &self,
        request: &ProposalRequest,
        has_flushed: &Cell<bool>,
    ) -> impl Future<Output = Result<Census, CommandError>>;

    /// Runs a rehearsal on this node's replicas, however long that takes.
    fn rehearse(&self, rehearsal: Rehearsal) -> impl Future<Output = (Rehearsal, Progress)>;

    /// Shows this node's replica of a group, if it has one. The replica may lag.
    fn visit_replica(&self, _: GroupId, _visit: &mut dyn FnMut(GroupView<'_>)) {}

    /// A pause that ends early if the locks in that replica change.
    fn await_lock_change(&self, _: GroupId, limit: Duration) -> impl Future<Output = ()> {
        self.pause(limit)
    }

    /// The memory that this node can give to values on their way; `None` if it has no limit.
    fn spare_memory_bytes(&self) -> Option<usize> {
        None
    }

    /// How far a group is.
    fn distance(&self, group: GroupId) -> Distance;

    /// Whether a request for a group would most likely wait in vain.
    fn seems_lost(&self, _: GroupId) -> bool {
        false
    }

    /// Whether batches first try a joint commit that gives feeds the changes of each item.
    fn feeds_jointly(&self) -> bool {
        false
    }

    /// Whether a subscriber or a Redis replica has to see the shards of this lone node in the order of
    /// each pipeline.
    fn shows_order(&self) -> bool {
        false
    }

    /// Whether the client's last transaction may still hold locks.
    fn has_unreleased(&self) -> bool {
        false
    }

    /// An id that is higher than all that this node has used.
    fn next_id(&self) -> TransactionId;

    /// Called before the first attempt that takes locks: waits until it is of use to try, and returns
    /// the transaction's priority from then on.
    fn line_up(&self, keys: &[&[u8]]) -> impl Future<Output = Priority>;

    /// Lets the next transactions with the same keys or lane begin.
    fn end_turn(&self) {}

    /// Sets the time that the transaction gets in addition to `request-timeout`.
    fn set_extra_time(&self, _: Duration) {}

    /// Whether it is too late for another attempt.
    fn is_late(&self) -> bool;

    /// Waits, and lets the transactions behind this one know that it is delayed.
    fn pause(&self, pause: Duration) -> impl Future<Output = ()>;

    /// Only waits.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        self.pause(duration)
    }

    /// Gives a group the script with this SHA-1, if it lacks it and another group has it.
    fn supply_script(&self, group: GroupId, name: &[u8]) -> impl Future<Output = ()>;

    /// Waits until a group has the changes of function libraries that it may have missed.
    fn confirm_libraries(&self, _: GroupId) -> impl Future<Output = Result<(), CommandError>> {
        std::future::ready(Ok(()))
    }
}
