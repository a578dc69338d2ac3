//! [`ClusterActivity`]: finds out whether the whole cluster is idle, so that uploads may rest.
//!
//! A write can be restored only once all streams are sealed after it, so it has to wake every node.
//! The members of the root group ask all nodes, and the others ask them and their fellow members.
//! Nodes that do not answer count only if they could take a write without one that does.
//!
//! *Invariant: neither a seal nor the activity of others makes a node active itself.* So nodes cannot
//! keep each other awake.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_backup::layout::StreamId;
use bailiwick_cluster::NodeCore;
use bailiwick_control::open::OpenSettings;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{Feature, NodeId};
use bailiwick_state_machine::acl::Rules;

use super::BackupReport;
use super::peers::PeerReports;
use crate::acl::Users;
use crate::backup::streams::{LocalStream, undo_moment_count};

/// A node stays active for this long after a change, so that all others hear of it.
const ACTIVE_FOR: Duration = Duration::from_secs(5);
/// The latest moment of an idle backup waits for an open stream that ends within about a rest. So the
/// others go on for this much longer after its node has fallen silent.
const LEFT_BEHIND: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct ClusterActivity {
    positions: Vec<(StreamId, (u64, i64))>,
    /// Each change of a user replaces its rules.
    rules: Vec<Arc<Rules>>,
    undo_moments: u64,
    changed_at: Option<Instant>,
    silent_since: BTreeMap<NodeId, Instant>,
}

impl ClusterActivity {
    pub(super) fn note_change(&mut self) {
        self.changed_at = Some(Instant::now());
    }

    /// Looks for changes on this node, also in streams that others upload.
    pub(super) fn observe(&mut self, streams: &BTreeMap<StreamId, LocalStream>, users: &Users) {
        let positions = Vec::from_iter(streams.iter().map(|(id, it)| (*id, it.progress())));
        let rules = Vec::from_iter(users.all().iter().map(|it| it.rules()));
        let has_same_rules = (rules.iter().map(Arc::as_ptr)).eq(self.rules.iter().map(Arc::as_ptr));
        let undo_moments = undo_moment_count();
        if positions != self.positions || !has_same_rules || undo_moments != self.undo_moments {
            (self.positions, self.rules, self.undo_moments) = (positions, rules, undo_moments);
            self.note_change();
        }
    }

    /// Whether the cluster is idle. Adds to the report what other nodes need for the same question.
    pub(super) fn is_idle(
        &mut self,
        core: &Arc<NodeCore>,
        peers: &PeerReports,
        rest: Duration,
        report: &mut BackupReport,
    ) -> bool {
        report.is_active = core.upgrade.level.get().lacks(Feature::BACKUP_COORDINATION)
            || self.changed_at.is_none_or(|it| it.elapsed() < ACTIVE_FOR);
        // An active node does not ask, so it cannot tell who stays silent.
        let earlier = std::mem::take(&mut self.silent_since);
        if report.is_active {
            return false;
        }
        let mut is_relayed = false;
        for node in nodes_to_ask(core) {
            if let Some((_, answer)) = peers.of(core, node) {
                report.sees_activity |= answer.is_active;
                is_relayed |= answer.sees_activity;
            } else {
                let since = earlier.get(&node).copied().unwrap_or_else(Instant::now);
                self.silent_since.insert(node, since);
            }
        }
        report.sees_activity |= !self.silent_since.is_empty() && self.needs_silent(core, rest);
        !report.sees_activity && !is_relayed
    }

    /// Whether the silent nodes matter to any group or open prefix.
    fn needs_silent(&self, core: &NodeCore, rest: Duration) -> bool {
        let Some(cluster_node) = core.cluster_node() else {
            return false;
        };
        let view = cluster_node.directory.view();
        let (mut groups, records) = (view.groups(), view.open().records());
        let mut open = records.filter_map(|it| OpenSettings::of(&it.1));
        groups.any(|group| {
            let members = group.members.iter().map(|it| it.node);
            self.silence_matters(members, group.members.len() / 2 + 1, Duration::ZERO)
        }) || open.any(|settings| {
            let nodes = settings.nodes.iter().map(|it| it.id);
            self.silence_matters(nodes, settings.write, rest + LEFT_BEHIND)
        })
    }

    /// Whether a quorum of these nodes is silent, or any has been so for less than `wait`.
    fn silence_matters(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        quorum: usize,
        wait: Duration,
    ) -> bool {
        let silent = Vec::from_iter(nodes.filter_map(|it| self.silent_since.get(&it)));
        silent.len() >= quorum || silent.iter().any(|it| it.elapsed() < wait)
    }
}

fn nodes_to_ask(core: &NodeCore) -> BTreeSet<NodeId> {
    let mut nodes = BTreeSet::new();
    let (Some(host), Some(cluster_node)) = (core.host(), core.cluster_node()) else {
        return nodes;
    };
    let (own, view) = (host.me().node, cluster_node.directory.view());
    for group in view.groups() {
        let is_member = group.members.iter().any(|it| it.node == own);
        if is_member && group.id == ROOT_GROUP {
            nodes.extend(host.cluster().nodes.iter().map(|it| it.id));
        } else if is_member || group.id == ROOT_GROUP {
            nodes.extend(group.members.iter().map(|it| it.node));
        }
    }
    nodes.remove(&own);
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_nodes_matter_as_a_quorum_or_until_they_are_left_behind() {
        let activity = ClusterActivity {
            silent_since: [3, 4].map(|it| (NodeId(it), Instant::now())).into(),
            ..ClusterActivity::default()
        };
        for (nodes, quorum, wait, matters) in [
            (1..=3, 2, Duration::ZERO, false),
            (2..=4, 2, Duration::ZERO, true),
            (1..=3, 1, Duration::ZERO, true),
            (1..=3, 2, Duration::MAX, true),
            (1..=2, 1, Duration::MAX, false),
        ] {
            let found = activity.silence_matters(nodes.map(NodeId), quorum, wait);
            assert_eq!(found, matters);
        }
    }
}
