//! How this node is doing in each of its replicated groups, for health checks.
//!
//! The threads of the groups write their verdicts here, so a health check never waits for one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bailiwick_replication::GroupId;
use parking_lot::Mutex;

/// How a member is doing.
#[derive(Clone, Copy, Debug)]
pub struct Health {
    /// True if it hears a majority, and has applied what they had decided a few seconds ago.
    pub keeps_up: bool,
    /// True if it has not caught up since its start, and is getting on.
    pub is_starting: bool,
    /// True if the group has a majority, but would have none that keeps up without this member,
    /// because another one is missing or behind.
    pub is_needed: bool,
}

/// The latest verdicts of the groups of which this node is a member.
#[derive(Debug, Default)]
pub struct GroupHealth {
    verdicts: Mutex<BTreeMap<GroupId, Health>>,
    has_started: AtomicBool,
}

impl GroupHealth {
    /// Replaces a group's verdict; `None` if this node is no member.
    pub(crate) fn set(&self, group: GroupId, health: Option<Health>) {
        let mut all = self.verdicts.lock();
        match health {
            Some(health) => all.insert(group, health),
            None => all.remove(&group),
        };
    }

    /// Whether no group is catching up after the node's start, or the node has nobody to catch up
    /// with. Once this has returned true, it always does.
    pub fn has_started(&self, has_company: impl FnOnce() -> bool) -> bool {
        if !self.has_started.load(Ordering::Relaxed) {
            if self.any(|it| it.is_starting) && has_company() {
                return false;
            }
            self.has_started.store(true, Ordering::Relaxed);
        }
        true
    }

    /// Whether this holds in any group.
    #[must_use]
    pub fn any(&self, is_meant: impl Fn(&Health) -> bool) -> bool {
        self.verdicts.lock().values().any(is_meant)
    }
}
