//! [`ClusterLevel`]: the highest level that the groups of a cluster may use.
//!
//! **Invariant: no entry has a higher level than the cluster, and the cluster's level rises only
//! when this build begins the log of its root group, or when an upgrade is finished.** Until then,
//! any node can return to the previous build.
//!
//! So an entry proves that the cluster has its level, and no file is needed: a node learns the level
//! from the states of its groups, and from other nodes (`upgrade_notices`). One that has not learnt
//! it yet merely raises no group.

use std::sync::atomic::{AtomicU8, Ordering};

use bailiwick_replication::{Feature, Level};

/// Builds of this level raise their groups by themselves, so no cluster is held below it.
const LOWEST: Level = Feature::CLUSTER_LEVEL.level();

/// The level of the cluster, or of a node that runs alone, as far as this node knows it.
#[derive(Debug)]
pub struct ClusterLevel(AtomicU8);

impl Default for ClusterLevel {
    fn default() -> Self {
        Self(AtomicU8::new(LOWEST.0))
    }
}

impl ClusterLevel {
    /// The level in force.
    #[must_use]
    #[inline]
    pub fn get(&self) -> Level {
        Level(self.0.load(Ordering::Acquire))
    }

    /// Whether the cluster stays below the level of this build.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.get().is_outdated()
    }

    /// Notes that the cluster has at least this level.
    #[inline]
    pub fn raise(&self, level: Level) {
        if level > self.get() {
            self.0
                .fetch_max(level.min(Level::CURRENT).0, Ordering::AcqRel);
        }
    }

    /// Forgets the level of a node that discards its log to join a cluster.
    pub(super) fn forget(&self) {
        self.0.store(LOWEST.0, Ordering::Release);
    }
}
