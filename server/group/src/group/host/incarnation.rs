//! The number of this run of the node.
//!
//! Groups, gossip and links ignore a node whose incarnation is below one that they have seen of it.
//! A data directory counts its starts, but one that was emptied or restored has forgotten some. The
//! wall clock is a first guess of a number above those, and nothing depends on its being right:
//!
//! **Invariant: a node that is ignored for its incarnation learns of it, and restarts with a higher
//! one.** Until then its proposals are dropped, so none is executed twice. The number is part of
//! everything that is under way, which is why it changes only with a restart.
//!
//! The evidence comes from `cluster_node::earlier_runs`, and from links that are refused.

use std::collections::BTreeSet;

use bailiwick_frame::newer_incarnation;
use bailiwick_replication::link::is_refused_as_copy;
use bailiwick_replication::{DataDir, Error, NodeId};
use bailiwick_runtime::Task;
use parking_lot::Mutex;

use super::Host;
use crate::group::clock::clock_ms;
use crate::group::restart_process;

/// Maximum random step of a directory that is ahead of the clock. With steps of one, a restored
/// copy would repeat exactly the numbers that the original has used.
const STEP_MAX: u64 = 1 << 16;
/// No clock shows so many milliseconds, and counting on from there cannot overflow.
const INCARNATION_MAX: u64 = 1 << 62;

/// Counts a start, and returns its incarnation.
pub(super) fn begin(data: &DataDir) -> Result<u64, Error> {
    let now_ms = u64::try_from(clock_ms()).unwrap_or(0);
    match data.next_incarnation(now_ms)? {
        ahead if ahead > now_ms => data.next_incarnation(ahead + fastrand::u64(..STEP_MAX)),
        of_clock => Ok(of_clock),
    }
}

/// What the refusals of links say about earlier runs of this node.
#[derive(Default)]
pub(super) struct LinkRefusals {
    /// Nodes that have accepted this run. If one of them refuses it afterwards, a second process
    /// has begun to pose as this node, and the two must not outbid each other for ever.
    accepted_by: Mutex<BTreeSet<NodeId>>,
    highest: Mutex<Option<u64>>,
}

impl LinkRefusals {
    pub(super) fn note_up(&self, peer: NodeId) {
        self.accepted_by.lock().insert(peer);
    }

    pub(super) fn note_refused(&self, peer: NodeId, reason: &str) {
        if !self.accepted_by.lock().contains(&peer) {
            if is_refused_as_copy(reason) {
                stop_copy(peer);
            }
            let mut highest = self.highest.lock();
            *highest = newer_incarnation(reason).max(*highest);
        }
    }
}

/// A copy that kept running could reach a node that has no link to the original, and replace it there.
fn stop_copy(witness: NodeId) -> ! {
    tracing::error!(
        peer = witness.0,
        "this node is already running elsewhere, and this data directory is a copy; stopping. To \
         move the node, stop the original first. To look at the data, use 'bailiwick restore --from-data'"
    );
    std::process::exit(1);
}

impl Host {
    /// The highest incarnation of an earlier run for which a link was refused.
    pub fn refused_for(&self) -> Option<u64> {
        *self.router.refusals.highest.lock()
    }

    /// Restarts the process with an incarnation above that of an earlier run, unless it has one.
    /// Returns as well if the new number cannot be written; the caller tries again.
    pub fn outlive(&self, earlier: u64) {
        if !(self.incarnation..INCARNATION_MAX).contains(&earlier) {
            return;
        }
        match Task::shared("incarnation").attempt(|| self.data.next_incarnation(earlier)) {
            Ok(_) => {
                tracing::warn!(
                    incarnation = self.incarnation,
                    earlier,
                    "the cluster knows an earlier run of this node by a later number, because the \
                     data directory was replaced and a clock was wrong; restarting with a higher \
                     number"
                );
                restart_process()
            }
            Err(error) => {
                tracing::error!(%error, "other nodes ignore this node until it can write")
            }
        }
    }
}
