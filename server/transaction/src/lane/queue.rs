//! [`Lanes`]: the queues of a node.
//!
//! *Invariant: a lane exists exactly as long as one task drives it.*

use std::collections::BTreeMap;
use std::sync::Arc;

use bailiwick_authority::transactions::Key;
use bailiwick_frame::Protocol;
use bailiwick_group::proposal::ProposalRequest;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::disputes::Disputes;
use super::key_turns::KeyTurns;
use super::submission::Submission;
use crate::fit::{BatchClass, MAX_BATCH_BYTES, MAX_BATCH_SCRIPTS, MAX_BATCH_STEPS};

/// What the transactions of a node wait in.
#[derive(Default)]
pub struct Lanes {
    queues: Mutex<BTreeMap<LaneKey, Vec<Submission>>>,
    arrivals: Notify,
    pub(crate) disputes: Disputes,
    pub(super) key_turns: Arc<KeyTurns>,
    /// Held during a joint commit, since those of different lanes would cancel each other.
    pub(super) round_turn: tokio::sync::Mutex<()>,
}

/// What the proposals of a batch have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LaneKey {
    pub(super) class: BatchClass,
    is_resp3: bool,
    author: u64,
    /// A group reports what the scripts of a batch have read only for all of them together.
    reader: u64,
    /// A key that all of them name, if they expect to wait for locks.
    pub(super) contended: Option<Key>,
}

impl LaneKey {
    pub(crate) fn of(request: &ProposalRequest, class: BatchClass, contended: Option<Key>) -> Self {
        Self {
            class,
            is_resp3: request.protocol == Protocol::Resp3,
            author: request.author,
            reader: request.reader,
            contended,
        }
    }
}

impl Lanes {
    /// Queues a proposal. True if the lane is new, so that the caller has to start its driver.
    pub(super) fn push(&self, key: &LaneKey, entry: Submission) -> bool {
        let mut queues = self.queues.lock();
        let is_new = !queues.contains_key(key);
        queues.entry(key.clone()).or_default().push(entry);
        drop(queues);
        self.arrivals.notify_waiters();
        is_new
    }

    /// The number of proposals in a lane; `None` if they are more than the next batch takes.
    pub(super) fn queued(&self, key: &LaneKey) -> Option<usize> {
        let queues = self.queues.lock();
        let queue = queues.get(key)?;
        (count_fitting(queue) == queue.len()).then_some(queue.len())
    }

    /// Looks at the proposals in a lane.
    pub(super) fn peek<R>(&self, key: &LaneKey, look: impl FnOnce(&[Submission]) -> R) -> R {
        look(self.queues.lock().get(key).map_or(&[], Vec::as_slice))
    }

    /// Waits until a lane has so many proposals, or a full batch.
    pub(super) async fn await_queued(&self, key: &LaneKey, count: usize) {
        loop {
            let arrival = self.arrivals.notified();
            if self.queued(key).is_none_or(|it| it >= count) {
                return;
            }
            arrival.await;
        }
    }

    /// Takes the proposals of the next batch in their serial order, or removes the lane if nobody waits in it.
    pub(super) fn take(&self, key: &LaneKey) -> Option<Vec<Submission>> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(key)?;
        queue.retain(|it| it.is_awaited());
        if queue.is_empty() {
            queues.remove(key);
            return None;
        }
        let count = count_fitting(queue).max(1);
        let mut batch = Vec::from_iter(queue.drain(..count));
        // A rehearsal does not know what waiters take from a pipeline, so little should come after one.
        batch.sort_by_key(|it| (!it.fit.class.takes, it.fit.items));
        Some(batch)
    }
}

/// The number of leading proposals that are within the limits of a batch.
fn count_fitting(queue: &[Submission]) -> usize {
    let (mut steps, mut scripts, mut bytes) = (0, 0, 0);
    let fitting = queue.iter().take_while(|it| {
        steps += it.fit.steps;
        scripts += it.fit.scripts;
        bytes += it.fit.bytes;
        steps <= MAX_BATCH_STEPS && scripts <= MAX_BATCH_SCRIPTS && bytes <= MAX_BATCH_BYTES
    });
    fitting.count()
}
