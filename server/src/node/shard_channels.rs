//! Which shard channels cluster clients may listen to on this node.
//!
//! A Redis master that fails over or restarts still serves its channels, as a replica. Libraries
//! rely on that: they resubscribe on the same node, and ignore a `-MOVED`. So subscribers stay
//! while their slot stays in its group, whoever leads it.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bailiwick_cluster::routing::slots::{SLOTS, slot_of};
use bailiwick_replication::GroupId;
use bailiwick_settings::config::ClusterRedirects;

use super::Node;

/// Time after a restart in which subscribers return. It covers loading, and their backoff.
const RETURN_WITHIN: Duration = Duration::from_secs(600);
const NO_GROUP: u32 = u32::MAX;

/// For each slot, the group that had it when this node last accepted its shard subscribers.
#[derive(Default)]
pub(super) struct SubscribedSlots(OnceLock<Box<[AtomicU32]>>);

impl SubscribedSlots {
    fn note(&self, slot: u16, group: GroupId) {
        let none = || (0..SLOTS).map(|_| AtomicU32::new(NO_GROUP)).collect();
        self.0.get_or_init(none)[usize::from(slot)].store(group.0, Ordering::Relaxed);
    }

    fn group(&self, slot: u16) -> Option<GroupId> {
        let group = self.0.get()?[usize::from(slot)].load(Ordering::Relaxed);
        (group != NO_GROUP).then_some(GroupId(group))
    }
}

impl Node {
    /// Whether cluster clients have to get the messages of a shard channel from another node.
    #[must_use]
    pub fn is_foreign_channel(&self, channel: &[u8]) -> bool {
        let cluster_node = self.core.cluster_node();
        if !cluster_node.is_some_and(|it| it.directory.view().is_spread(b""))
            || self.keeps_channel(channel)
        {
            return false;
        }
        let leader = self.leader_of(self.slots().group(slot_of(channel)));
        let leads = leader
            .zip(self.core.place())
            .map(|(leader, place)| leader == place.node);
        if leads == Some(true) {
            // The slot has moved between two groups of this master, which clients cannot see.
            self.keep_channel(channel);
        }
        leads == Some(false)
    }

    /// Lets cluster clients listen to a shard channel here until its slot moves to another group.
    pub fn keep_channel(&self, channel: &[u8]) {
        // While the node is loading, it does not know the slots.
        if self.core.cluster_node().is_some() {
            let slot = slot_of(channel);
            self.slot_cache
                .subscribed
                .note(slot, self.slots().group(slot));
        }
    }

    /// Whether cluster clients may listen to a shard channel here, whoever its master is.
    #[must_use]
    pub fn keeps_channel(&self, channel: &[u8]) -> bool {
        if self.settings.load().cluster_redirects != ClusterRedirects::All {
            return true;
        }
        let (slot, subscribed) = (slot_of(channel), &self.slot_cache.subscribed);
        let group = self.slots().group(slot);
        if subscribed.group(slot).is_none() && self.may_have_led_before_restart(group) {
            subscribed.note(slot, group);
        }
        subscribed.group(slot) == Some(group)
    }

    fn may_have_led_before_restart(&self, group: GroupId) -> bool {
        self.core.cluster_node().is_some_and(|cluster_node| {
            let (host, view) = (cluster_node.host(), cluster_node.directory.view());
            let mut members = view.group(group).into_iter().flat_map(|it| &it.members);
            host.had_groups
                && self.started.elapsed() < RETURN_WITHIN
                && members.any(|member| member.node == host.me().node)
        })
    }
}
