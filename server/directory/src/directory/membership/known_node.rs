//! The known state of one node, and whether it seems to be alive.

use bailiwick_replication::NodeId;

use super::facts::NodeFacts;
use super::message::{HeartbeatState, Summary};
use super::suspicion::Suspicion;

/// Suspicion above which a node no longer counts as alive: about this many times the usual interval
/// between two heartbeats.
pub const SUSPICION_MAX: f64 = 8.0;
/// Suspicion above which a node counts as dead.
const DEAD_SUSPICION: f64 = 4.0 * SUSPICION_MAX;

/// The apparent state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// Its heartbeats arrive.
    Alive,
    /// No heartbeat has come for unusually long, or none since other nodes reported it.
    Suspect,
    /// No heartbeat has come for so long that the node should not be relied on.
    Dead,
}

#[derive(Debug)]
pub(super) struct KnownNode {
    pub(super) heartbeat_state: HeartbeatState,
    /// Number of changes of the facts in this incarnation.
    pub(super) version: u64,
    pub(super) facts: NodeFacts,
    pub(super) silence: Suspicion,
    /// The last judgement, and the time since which it holds.
    pub(super) liveness: (Liveness, u64),
}

impl KnownNode {
    /// The edition of the facts: the higher one of two is newer.
    pub(super) fn edition(&self) -> (u64, u64) {
        (self.heartbeat_state.incarnation, self.version)
    }

    pub(super) fn summary(&self, node: NodeId) -> Summary {
        Summary {
            node,
            heartbeat_state: self.heartbeat_state,
            version: self.version,
        }
    }

    pub(super) fn beat(&mut self, heartbeat_state: HeartbeatState, now_ns: u64) {
        if heartbeat_state > self.heartbeat_state {
            self.heartbeat_state = heartbeat_state;
            self.silence.heard(now_ns);
        }
    }

    /// Updates the liveness; returns whether it has changed.
    pub(super) fn judge(&mut self, now_ns: u64) -> bool {
        let liveness = match self.silence.level(now_ns) {
            level if level > DEAD_SUSPICION => Liveness::Dead,
            level if level > SUSPICION_MAX || !self.silence.has_beaten() => Liveness::Suspect,
            _ => Liveness::Alive,
        };
        let is_new = liveness != self.liveness.0;
        if is_new {
            self.liveness = (liveness, now_ns);
        }
        is_new
    }
}
