//! The queues in which the proposals of all connections wait to share a transaction across groups.
//!
//! This only saves work: the groups' locks keep batches apart.
//!
//! Invariant: a lane exists exactly as long as one task drives it (`connection::routing::lane`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bailiwick_cluster::transaction::{BatchClass, BatchFit, SplitRequest};
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, oneshot, watch};

use super::payoff::Payoff;
use crate::clients::Client;

/// Limits of a batch, unless its first proposal exceeds them.
pub(crate) const MAX_BATCH_STEPS: usize = 4096;
const MAX_BATCH_SCRIPTS: usize = 128;
pub(crate) const MAX_BATCH_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(crate) struct Lanes {
    queues: Mutex<BTreeMap<LaneKey, Vec<LaneEntry>>>,
    arrivals: Notify,
    /// The groups that have kept a lane waiting, and have not answered since.
    pub(crate) silent: RwLock<BTreeSet<GroupId>>,
    /// Whether releases should wait for the next transaction of their thread.
    pub(crate) release_payoff: Mutex<Payoff>,
    /// Whether central steps should try a joint commit first.
    pub(crate) joint_payoff: Mutex<Payoff>,
    /// Held during a joint commit, since those of different lanes would cancel each other.
    pub(crate) round_turn: tokio::sync::Mutex<()>,
}

/// What the proposals of a batch have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LaneKey {
    pub(crate) class: BatchClass,
    pub(crate) is_resp3: bool,
    pub(crate) author: u64,
    /// A key that all of them name, if they expect to wait for locks.
    pub(crate) contended: Option<Box<[u8]>>,
}

/// A proposal that waits for its batch.
pub(crate) struct LaneEntry {
    pub(crate) proposal: Box<Proposal>,
    /// Its parts, if it may share a joint commit.
    pub(crate) split: Option<SplitRequest>,
    /// True if it has central steps, and these may run in a joint commit.
    pub(crate) runs_jointly: bool,
    pub(crate) fit: BatchFit,
    pub(crate) client: Option<Arc<Client>>,
    pub(crate) sender: oneshot::Sender<(Box<Proposal>, LaneResult)>,
}

/// What a connection gets back with its proposal.
pub(crate) enum LaneResult {
    /// Its only item has found no company, and is to run as a transaction of its own. The lane waits
    /// until the sender is dropped.
    Alone(oneshot::Sender<()>),
    /// A batch has answered its first items, possibly none. The others have had no effect.
    Batched(Arc<BatchReport>),
}

pub(crate) struct BatchReport {
    /// Attempts that have not found keys where they were expected.
    pub(crate) detours: u32,
    /// The mean run time of its scripts; 0 if that is unknown.
    pub(crate) script_nanos: u64,
    /// The keys that it has used without naming them.
    pub(crate) found: BTreeSet<Box<[u8]>>,
    /// Set if it has committed in two phases.
    pub(crate) released: Option<ReleaseWatch>,
}

/// The verdicts of a commit, for its clients.
#[derive(Clone)]
pub(crate) struct ReleaseWatch {
    /// The participants that have not applied the commit; closed when no more are going to say so.
    pub(crate) pending: watch::Receiver<Vec<GroupId>>,
    /// See [`Releases::move_sources`](bailiwick_cluster::transaction::Releases::move_sources).
    pub(crate) move_sources: Vec<GroupId>,
}

impl ReleaseWatch {
    /// Waits until those of these groups that may serve a blocked move have applied the commit.
    pub(crate) async fn await_moves(&mut self, groups: &[GroupId]) {
        let mut sources = std::mem::take(&mut self.move_sources);
        sources.retain(|it| groups.contains(it));
        self.await_groups(&sources).await;
    }

    /// Waits until these groups have applied the commit; false if one has not said so.
    pub(crate) async fn await_groups(&mut self, groups: &[GroupId]) -> bool {
        let have_applied = |pending: &Vec<GroupId>| !groups.iter().any(|it| pending.contains(it));
        groups.is_empty() || self.pending.wait_for(have_applied).await.is_ok()
    }
}

impl Lanes {
    /// Queues a proposal. True if the lane is new, so that the caller has to start its driver.
    pub(crate) fn push(&self, key: &LaneKey, entry: LaneEntry) -> bool {
        let mut queues = self.queues.lock();
        let is_new = !queues.contains_key(key);
        queues.entry(key.clone()).or_default().push(entry);
        drop(queues);
        self.arrivals.notify_waiters();
        is_new
    }

    /// The number of proposals in a lane; `None` if they are more than the next batch takes.
    pub(crate) fn queued(&self, key: &LaneKey) -> Option<usize> {
        let queues = self.queues.lock();
        let queue = queues.get(key)?;
        (count_fitting(queue) == queue.len()).then_some(queue.len())
    }

    /// Looks at the proposals in a lane.
    pub(crate) fn peek<R>(&self, key: &LaneKey, look: impl FnOnce(&[LaneEntry]) -> R) -> R {
        look(self.queues.lock().get(key).map_or(&[], Vec::as_slice))
    }

    /// Waits until a lane has so many proposals, or a full batch.
    pub(crate) async fn await_queued(&self, key: &LaneKey, count: usize) {
        loop {
            let arrival = self.arrivals.notified();
            if self.queued(key).is_none_or(|it| it >= count) {
                return;
            }
            arrival.await;
        }
    }

    /// Takes the proposals of the next batch, or removes the lane if nobody waits in it.
    pub(crate) fn take(&self, key: &LaneKey) -> Option<Vec<LaneEntry>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(key)?;
        queue.retain(|it| !it.sender.is_closed());
        if queue.is_empty() {
            queues.remove(key);
            return None;
        }
        let count = count_fitting(queue).max(1);
        Some(queue.drain(..count).collect())
    }
}

/// The number of leading proposals that are within the limits of a batch.
fn count_fitting(queue: &[LaneEntry]) -> usize {
    let (mut steps, mut scripts, mut bytes) = (0, 0, 0);
    let fitting = queue.iter().take_while(|it| {
        steps += it.fit.steps;
        scripts += it.fit.scripts;
        bytes += it.fit.bytes;
        steps <= MAX_BATCH_STEPS && scripts <= MAX_BATCH_SCRIPTS && bytes <= MAX_BATCH_BYTES
    });
    fitting.count()
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_client_waits_only_for_the_groups_of_its_keys() {
        let [idle, healthy, lost] = [1, 2, 3].map(GroupId);
        let (sender, pending) = watch::channel(vec![idle, healthy, lost]);
        let released = ReleaseWatch {
            pending,
            move_sources: vec![healthy, lost],
        };
        let waits = |group| poll_once(released.clone().await_moves(&[group])).is_pending();
        assert_eq!([idle, healthy, lost].map(waits), [false, true, true]);
        sender.send_replace(vec![idle, lost]);
        assert_eq!([idle, healthy, lost].map(waits), [false, false, true]);
        drop(sender);
        let has_applied = |group| poll_once(released.clone().await_groups(&[group]));
        assert_eq!(
            [healthy, lost].map(has_applied),
            [true, false].map(Poll::Ready)
        );
    }
}
