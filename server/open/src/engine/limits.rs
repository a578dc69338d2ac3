//! The limits of an engine's queues, and what it does about a disk that does not keep up.
//!
//! *Invariant: no queue grows with the time for which a disk or a peer is silent.* At its limit a
//! node refuses requests, and drops the copies that others send; hints and anti-entropy bring these
//! again. Once its disk has been silent for a whole request timeout, the node reports that it is
//! full, and passes the requests of its clients to other owners.

use super::Engine;
use crate::status::Queue;

pub(super) const TOO_MANY: &str =
    "TRYAGAIN too many requests are waiting for other nodes or for the disk";
pub(super) const DISK_BEHIND: &str = "TRYAGAIN the disk does not keep up with the writes";
pub(super) const DISK_STALLED: &str = "MISCONF Writes are refused because the disk with the data \
    directory does not respond. They resume when it does.";

impl Engine {
    /// All queues that requests and frames can fill. The journal can exceed its limit by one key,
    /// and by what the node writes about keys that it has already.
    pub fn queues(&self) -> Vec<Queue> {
        let mut queues = vec![
            Queue {
                name: "requests",
                len: self.waiting() as u64,
                // A write that was admitted can come to wait for both the disk and other nodes.
                limit: 2 * self.options.max_waiting as u64,
            },
            Queue {
                name: "journal",
                len: self.journal.unpersisted_bytes(),
                limit: self.options.max_unpersisted_bytes,
            },
        ];
        queues.extend(self.handoff.queues());
        queues
    }

    pub(super) fn has_too_many_waiting(&self) -> bool {
        self.waiting() >= self.options.max_waiting
    }

    pub(super) fn is_disk_behind(&self) -> bool {
        self.journal.unpersisted_bytes() >= self.options.max_unpersisted_bytes
    }

    /// Once a period.
    pub(super) fn watch_disk(&mut self) {
        if self.journal.unpersisted_bytes() > 0 {
            let deadline_ms = self.deadline_ms();
            let stalls_at_ms = *self.journal.stalls_at_ms.get_or_insert(deadline_ms);
            self.journal.is_stalled = self.is_due(stalls_at_ms);
        }
    }

    /// Adds to the error for a lack of memory why removing keys has not helped.
    pub(super) fn explain(&self, refusal: &str) -> String {
        let away = self.members().find(|it| !self.is_reachable(*it));
        match away.filter(|_| self.is_out_of_memory() && self.store.totals.untidy > 0) {
            Some(node) => format!(
                "{refusal} Removed and expired keys of this open prefix keep their memory while \
                 node {node} is away: bring it back, or give it up with PREFIX SET prefix FORGET {node}."
            ),
            None => refusal.to_owned(),
        }
    }

    fn waiting(&self) -> usize {
        self.requests.len()
            + self.reads.len()
            + self.writes.len()
            + self.held.len()
            + self.listings.len()
    }
}
