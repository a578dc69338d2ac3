//! How this node is doing in each of its replicated groups, for health checks.
//!
//! The threads of the groups write their verdicts here, so a health check never waits for one.

use std::collections::BTreeMap;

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
pub struct GroupHealth(Mutex<BTreeMap<GroupId, Health>>);

impl GroupHealth {
    /// Replaces a group's verdict; `None` if this node is no member.
    pub(crate) fn set(&self, group: GroupId, health: Option<Health>) {
        let mut all = self.0.lock();
        match health {
            Some(health) => all.insert(group, health),
            None => all.remove(&group),
        };
    }

    /// Whether this holds in any group.
    #[must_use]
    pub fn any(&self, is_meant: impl Fn(&Health) -> bool) -> bool {
        self.0.lock().values().any(is_meant)
    }
}
