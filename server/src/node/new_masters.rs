//! Notices when this node hands a group to a master that had no slots, as after that one's restart.
//!
//! Cluster clients list and flush keys by asking each master that they know, and learn of another
//! only from a redirect. Until then they would miss its keys without an error.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bailiwick_replication::{GroupId, NodeId};

use super::Node;
use crate::clients::Client;

#[derive(Default)]
pub(super) struct NewMasters {
    /// The last known leader of each group with slots.
    leaders: BTreeMap<GroupId, NodeId>,
    count: u32,
}

impl Node {
    /// Looks at the leaders, and returns how often a new master has taken over from this node.
    pub fn count_new_masters(&self) -> u32 {
        let (Some(place), Some(holders)) = (self.core.place(), self.spread_holders()) else {
            return 0;
        };
        let mut seen = self.slot_cache.new_masters.lock();
        let before = std::mem::take(&mut seen.leaders);
        for group in holders {
            let previous = before.get(&group).copied();
            let Some(leader) = self.leader_of(group).or(previous) else {
                continue;
            };
            if previous == Some(place.node) && !before.values().any(|it| *it == leader) {
                seen.count = seen.count.wrapping_add(1);
            }
            seen.leaders.insert(group, leader);
        }
        seen.count
    }

    /// Takes a client to know all masters from now on. Returns whether it may have lacked one.
    pub fn introduce_masters(&self, client: &Client) -> bool {
        let count = self.count_new_masters();
        client.known_new_masters.swap(count, Ordering::Relaxed) != count
    }
}
