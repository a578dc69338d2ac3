//! A short wait between two batches of a lane, for the clients that the first has answered.
//!
//! Without it, busy clients fall into two halves that take turns, and each pays for its own commits.

use std::mem;
use std::time::Duration;

use super::NodeAccess;
use super::payoff::Payoff;
use super::queue::LaneKey;
use crate::optimization::Optimization;
use crate::waits::unless;

/// A wait lasts at most this long, and half as long as the batch before it.
const LONGEST_LINGER: Duration = Duration::from_millis(5);

/// A batch that is about to answer its clients.
pub(super) struct EndedBatch {
    pub(super) proposals: usize,
    /// See [`Lanes::queued`](super::Lanes::queued).
    pub(super) queued: Option<usize>,
    pub(super) duration: Duration,
}

/// What the driver of a lane has learned from its waits.
#[derive(Default)]
pub(super) struct Linger {
    has_paid: bool,
    payoff: Payoff,
}

impl Linger {
    /// Waits until most clients of the batch are back, if that is likely to pay.
    pub(super) async fn wait(&mut self, node: &impl NodeAccess, key: &LaneKey, batch: EndedBatch) {
        let has_paid = mem::take(&mut self.has_paid);
        let Some(before) = batch.queued.filter(|it| *it > 0 || has_paid) else {
            return;
        };
        if !node.uses(Optimization::Linger) || !self.payoff.is_worth_trying() {
            return;
        }
        let (began, limit) = (node.now(), LONGEST_LINGER.min(batch.duration / 2));
        let enough = before + batch.proposals - batch.proposals / 4;
        unless(node.sleep(limit), node.lanes().await_queued(key, enough)).await;
        let least = before + batch.proposals.div_ceil(2);
        // Timers round up to a millisecond, which can be longer than a batch.
        self.has_paid = node.now() - began <= batch.duration
            && node.lanes().queued(key).is_none_or(|it| it >= least);
        self.payoff.note(self.has_paid);
    }
}
