//! [`ClusterActivity`]: finds out whether the whole cluster is idle, so that uploads may rest.
//!
//! A write can be restored only once all streams are sealed after it, so it has to wake every node.
//! The members of the root group ask all nodes, and the others ask them and their fellow members.
//!
//! *Invariant: neither a seal nor the activity of others makes a node active itself.* So nodes cannot
//! keep each other awake.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_backup::layout::StreamId;
use bailiwick_cluster::NodeCore;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{Level, NodeId};
use bailiwick_state_machine::acl::Rules;

use super::BackupReport;
use super::peers::PeerReports;
use crate::acl::Users;
use crate::backup::streams::{LocalStream, undo_moment_count};

/// A node stays active for this long after a change, so that all others hear of it.
const ACTIVE_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct ClusterActivity {
    positions: Vec<(StreamId, (u64, i64))>,
    /// Each change of a user replaces its rules.
    rules: Vec<Arc<Rules>>,
    undo_moments: u64,
    changed_at: Option<Instant>,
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
        &self,
        core: &Arc<NodeCore>,
        peers: &PeerReports,
        report: &mut BackupReport,
    ) -> bool {
        report.is_active = core.upgrade.level.get() < Level::V8
            || self.changed_at.is_none_or(|it| it.elapsed() < ACTIVE_FOR);
        if report.is_active {
            return false;
        }
        let mut is_relayed = false;
        for node in nodes_to_ask(core) {
            let answer = peers.of(core, node);
            // A node that does not answer may be taking writes.
            report.sees_activity |= answer.as_ref().is_none_or(|it| it.1.is_active);
            is_relayed |= answer.is_some_and(|it| it.1.sees_activity);
        }
        !report.sees_activity && !is_relayed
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
