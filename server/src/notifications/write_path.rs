//! Whether the report of a write has arrived before its reply.
//!
//! That is certain only if both come from the same source: the local replica, or the leader. A request
//! therefore notes its [`WritePath`] when it begins, and compares it when it ends.

use bailiwick_group::group::ServingPeriod;
use bailiwick_replication::GroupId;

use super::{ClusterPeers, ClusterView, Notifications};

/// The way by which a group's writes are answered. It changes whenever one may have gone another way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePath {
    /// By this node's replica.
    Replica(ServingPeriod),
    /// By another node.
    Proxy {
        /// The number of times so far that it was not the leader.
        follower_answers: u64,
    },
}

impl Notifications {
    /// Returns the present path of a group's writes.
    #[must_use]
    pub fn write_path(&self, group: GroupId) -> Option<WritePath> {
        match self.cluster_peers.get() {
            Some(view) => view.write_path(group),
            None => Some(WritePath::Replica(ServingPeriod::default())),
        }
    }

    /// Whether a write that began on the path `began`, and has just been answered, has been reported.
    #[must_use]
    pub fn has_reported_write(&self, group: GroupId, began: Option<WritePath>) -> bool {
        self.reports_before_replies(group) && self.write_path(group) == began
    }

    /// Returns the groups of which clients can have copies, each with its path.
    #[must_use]
    pub fn reported_groups(&self) -> Vec<(GroupId, Option<WritePath>)> {
        let served = self.cluster_peers.get().map(ClusterView::served_groups);
        let reported = (served.into_iter().flatten()).chain(self.watching.reported_groups());
        reported.map(|it| (it, self.write_path(it))).collect()
    }

    /// Whether a group's reports come from the source that its replies usually have.
    pub(super) fn reports_before_replies(&self, group: GroupId) -> bool {
        let is_leader =
            |node| self.cluster_peers.get().and_then(|it| it.leader(group)) == Some(node);
        self.is_member(group) || self.watching.reporter(group).is_some_and(is_leader)
    }
}
