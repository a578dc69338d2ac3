//! Which groups a node knows, and how well it reaches them.

use std::collections::BTreeSet;
use std::time::Duration;

use bailiwick_authority::authority::ROOT_NAME;
use bailiwick_directory::directory::ROOT_GROUP;
use bailiwick_directory::directory::membership::Liveness;
use bailiwick_replication::link::LinkState;
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::Wait;
use bailiwick_state_machine::commands::CommandError;

use super::fan_out::UNEXPECTED_REPLY;
use super::group_state::GroupState;
use super::internal_request;
use super::partial::{NO_RECORDS, RECORDS_PAUSE};
use crate::node_core::NodeCore;

/// Round trips below this count as equal, so that a choice does not change with each measurement.
const NEARBY: Duration = Duration::from_millis(5);

impl NodeCore {
    /// All groups that this node knows, whether they own a prefix or not.
    #[must_use]
    pub fn known_groups(&self) -> BTreeSet<GroupId> {
        let view = self.cluster_node().map(|it| it.directory.snapshot());
        let known = view.iter().flat_map(|view| view.groups().map(|it| it.id));
        known.chain([ROOT_GROUP]).collect()
    }

    /// Whether [`NodeCore::known_groups`] may be incomplete, because this node has just started.
    #[must_use]
    pub fn may_lack_groups(&self) -> bool {
        let leads_root =
            || (self.group_replicas.get(ROOT_GROUP)).is_some_and(|it| it.standing().leads());
        (self.cluster_node()).is_some_and(|node| {
            !node.directory.is_informed() && !node.host().is_lone() && !leads_root()
        })
    }

    /// Returns the known groups once the directory has been filled, also if the node has started
    /// while it was cut off. This needs no group, but may miss the newest ones. Blocks.
    ///
    /// # Errors
    /// The directory has not arrived within `request-timeout`.
    pub fn await_groups(&self) -> Result<BTreeSet<GroupId>, CommandError> {
        let wait = Wait::at_most(self.group_replicas.request_timeout()).every(RECORDS_PAUSE);
        while self.may_lack_groups() && wait.again() {}
        while self.awaits_records(b"") {
            if !wait.again() {
                return Err(NO_RECORDS);
            }
        }
        Ok(self.known_groups())
    }

    /// Returns all groups, as the root group lists them. This node knows each of them by then, and has
    /// had the time to link with them. Blocks.
    ///
    /// # Errors
    /// The root group does not answer before the caller `gives_up` on it, or the directory does not
    /// arrive within `request-timeout`.
    pub fn confirm_groups(
        &self,
        gives_up: impl Fn() -> bool,
    ) -> Result<BTreeSet<GroupId>, CommandError> {
        let host = self.host().filter(|it| !it.is_lone());
        let Some(host) = host.filter(|_| self.has(Feature::GROUP_CENSUS)) else {
            return self.await_groups();
        };
        let sent =
            internal_request::send(self, ROOT_GROUP, &[b"_GROUPSTATE", ROOT_NAME.as_bytes()]);
        let all = match sent.wait_unless(gives_up) {
            Ok(reply) => GroupState::read(&reply).ok_or(UNEXPECTED_REPLY)?.all,
            Err(failure) if failure.is_unsupported() => return self.await_groups(),
            Err(failure) => return Err(CommandError::composed(failure.to_string())),
        };
        let mut groups = BTreeSet::from_iter(all);
        let wait = Wait::at_most(self.group_replicas.request_timeout()).every(RECORDS_PAUSE);
        while !groups.is_subset(&self.known_groups()) {
            if !wait.again() {
                return Err(NO_RECORDS);
            }
            groups.retain(|it| !self.is_dropped(*it));
        }
        let linking = Wait::at_most(host.continuity().time_to_relink()).every(RECORDS_PAUSE);
        while groups.iter().any(|it| self.seems_lost(*it)) && linking.again() {}
        Ok(groups)
    }

    /// Whether a group is known to have been dropped.
    #[must_use]
    pub fn is_dropped(&self, group: GroupId) -> bool {
        self.cluster_node()
            .is_some_and(|it| it.directory.view().is_dropped(group))
    }

    /// The round trip to the nearest majority of a group; `None` if there are no links to one.
    #[must_use]
    pub fn round_trip(&self, group: GroupId) -> Option<Duration> {
        let cluster_node = self.cluster_node()?;
        let (host, view) = (cluster_node.host(), cluster_node.directory.snapshot());
        let to_node = |node: NodeId| match node == host.me().node {
            true => Some(Duration::ZERO),
            false => {
                let link = host.links().status_of(node)?;
                (link.state == LinkState::Up).then(|| link.round_trip.unwrap_or_default())
            }
        };
        let members = &view.group(group)?.members;
        let mut times: Vec<_> = members.iter().filter_map(|it| to_node(it.node)).collect();
        times.sort_unstable();
        times.get(members.len() / 2).copied()
    }

    /// Whether a request for this group would most likely wait in vain. Where links are opened on
    /// demand, only asking can tell.
    #[must_use]
    pub fn seems_lost(&self, group: GroupId) -> bool {
        self.host().is_some_and(|host| host.links().is_mesh()) && self.round_trip(group).is_none()
    }

    /// What a ring has instead of [`NodeCore::seems_lost`]: whether a group is reported to be down.
    #[must_use]
    pub fn is_reported_lost(&self, group: GroupId) -> bool {
        let Some(node) = (self.cluster_node()).filter(|it| !it.host().links().is_mesh()) else {
            return false;
        };
        // Reports can be wrong, and other nodes notice an outage only by the leader.
        let leader = node.cluster_members.members_snapshot().leader(group);
        if leader.is_some() || self.round_trip(group).is_some() {
            return false;
        }
        // A node that has just started has not heard of all others, which does not make them down.
        let statuses = node.cluster_members.members().into_iter();
        let down = statuses.filter(|it| it.liveness != Liveness::Alive);
        let down = BTreeSet::from_iter(down.map(|it| it.node));
        node.directory.view().group(group).is_some_and(|group| {
            let lost = group.members.iter().filter(|it| down.contains(&it.node));
            2 * lost.count() >= group.members.len()
        })
    }

    /// Whether a group seems lost or is reported to be, for a caller whom the root group has just
    /// answered. If that one is reported as well, the reports are wrong.
    #[must_use]
    pub fn is_out_of_reach(&self, group: GroupId) -> bool {
        self.seems_lost(group) || self.is_reported_lost(group) && !self.is_reported_lost(ROOT_GROUP)
    }

    /// The `preferred` group, unless one that has a leader is clearly nearer.
    #[must_use]
    pub fn nearby_group(&self, preferred: GroupId) -> GroupId {
        let limit = self.round_trip(preferred).unwrap_or(Duration::MAX) / 2;
        let Some(cluster_node) = self.cluster_node().filter(|_| limit > NEARBY) else {
            return preferred;
        };
        let heard = cluster_node.cluster_members.members_snapshot();
        let is_led_here = |group| {
            self.group_replicas
                .get(group)
                .is_some_and(|it| it.standing().leads())
        };
        let groups = self.known_groups().into_iter();
        let led = groups.filter(|it| heard.leader(*it).is_some() || is_led_here(*it));
        let nearest = led
            .filter_map(|it| Some((self.round_trip(it)?.max(NEARBY), it)))
            .min();
        nearest
            .filter(|(round_trip, _)| *round_trip < limit)
            .map_or(preferred, |(_, group)| group)
    }
}
