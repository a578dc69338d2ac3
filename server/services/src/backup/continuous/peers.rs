//! [`PeerReports`]: what other nodes say about their backups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bailiwick_backup::layout::StreamId;
use bailiwick_backup::upload::NodeDirectories;
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_frame::{Protocol, ReplyRef};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_replication::{Feature, GroupId, NodeId};
use bailiwick_runtime::threads;
use parking_lot::Mutex;

use super::{BackupReport, StreamReport};
use crate::backup::streams::ROOT_HAS_LEAD;

const ASK_EVERY: Duration = Duration::from_millis(500);
/// A member that has not answered for this long is not relied on.
const VALID_FOR: Duration = Duration::from_millis(1500);

#[derive(Default)]
struct PeerReport {
    asked: Option<Instant>,
    is_awaited: bool,
    last: Option<(Instant, Arc<BackupReport>)>,
}

#[derive(Default)]
pub(super) struct PeerReports(Arc<Mutex<BTreeMap<NodeId, PeerReport>>>);

/// Waits for a node's report; `None` if it has no backup or does not answer.
pub(super) fn ask_for_report(core: &NodeCore, node: NodeId) -> Option<BackupReport> {
    ask(core, node).filter(|it| !it.targets.is_empty())
}

/// The report of a node without a backup is empty.
fn ask(core: &NodeCore, node: NodeId) -> Option<BackupReport> {
    let reply = core
        .remote
        .ask(node, RemoteRequest::Backup, Protocol::Resp2)
        .ok()?;
    let report: Option<BackupReport> =
        ReplyRef::bulk(&reply).and_then(|it| serde_json::from_slice(it).ok());
    Some(report.unwrap_or_default())
}

/// Asks the members of these groups for the age of their backups, and returns the group with the
/// highest. That is `Duration::MAX` if no member knows it.
pub(super) fn oldest_backup(core: &NodeCore, groups: &[u32]) -> Option<(Duration, u32)> {
    let view = core.cluster_node()?.directory.view();
    let mut reports = BTreeMap::<NodeId, Option<BackupReport>>::new();
    let mut oldest = None;
    for &id in groups {
        let Some(group) = view.group(GroupId(id)) else {
            continue;
        };
        for node in group.members.iter().map(|it| it.node) {
            reports.entry(node).or_insert_with(|| ask(core, node));
        }
        let answers = group
            .members
            .iter()
            .filter_map(|it| reports[&it.node].as_ref());
        let rows = answers.flat_map(|it| &it.streams);
        let rows = Vec::from_iter(rows.filter(|it| it.id == StreamId::Group(id)));
        oldest = oldest.max(Some((backup_age(&rows), id)));
    }
    oldest
}

/// A member that has restarted knows nothing of its backup until it has read the target.
fn backup_age(rows: &[&StreamReport]) -> Duration {
    let restorable = rows.iter().filter(|it| it.is_restorable);
    match restorable.map(|it| it.age_ms).min() {
        Some(age_ms) => Duration::from_millis(age_ms),
        None if rows.iter().any(|it| it.lacks_target) => Duration::ZERO,
        None => Duration::MAX,
    }
}

impl PeerReports {
    /// Passes [`ROOT_HAS_LEAD`] from the root group's uploader to the other nodes. A region whose
    /// clocks are all ahead has no other sign that its times would select later moments.
    pub(super) fn share_root_lead(&self, core: &Arc<NodeCore>, report: &mut BackupReport) {
        let mut rows = report.streams.iter();
        if rows.any(|it| it.id == StreamId::ROOT && it.is_uploader) {
            report.root_has_lead = Some(ROOT_HAS_LEAD.load(Ordering::Relaxed));
        } else if let (Some(host), Some(cluster_node)) = (core.host(), core.cluster_node()) {
            let view = cluster_node.directory.view();
            let Some(root) = view.group(ROOT_GROUP) else {
                return;
            };
            let others = root.members.iter().filter(|it| it.node != host.me().node);
            let answers = others.filter_map(|it| self.of(core, it.node)?.1.root_has_lead);
            if let Some(has_lead) = answers.max() {
                ROOT_HAS_LEAD.store(has_lead, Ordering::Relaxed);
            }
        }
    }

    /// Asks the nodes that are known to upload to these targets for a round, and waits for them.
    /// Returns the streams that they have uploaded.
    pub(super) fn call_uploaders(&self, core: &NodeCore, targets: &str) -> BTreeSet<StreamId> {
        // An earlier version does not know the request.
        let can_be_called = |node: &NodeId| {
            let link = core.host().and_then(|it| it.linked(*node));
            link.is_some_and(|it| it.level.has(Feature::BACKUP_COORDINATION))
        };
        let uploads = |peer: &PeerReport| {
            let reports = peer.last.iter().filter(|(_, it)| it.targets == targets);
            reports
                .flat_map(|(_, it)| &it.streams)
                .any(|it| it.is_uploader)
        };
        let nodes = {
            let all = self.0.lock();
            let uploaders = all.iter().filter(|(_, peer)| uploads(peer));
            Vec::from_iter(uploaders.map(|(node, _)| *node))
        };
        let nodes = Vec::from_iter(nodes.into_iter().filter(can_be_called));
        let replies = (core.remote).ask_each(&nodes, &RemoteRequest::Upload, Protocol::Resp2);
        let streams_in = |reply: &[u8]| -> Option<Vec<StreamId>> {
            serde_json::from_slice(ReplyRef::bulk(reply)?).ok()
        };
        let answered = replies
            .iter()
            .filter_map(|(_, reply)| streams_in(reply.as_ref().ok()?));
        answered.flatten().collect()
    }

    /// The directories that the other members of the root group have recently reported.
    pub(super) fn root_directories(&self, core: &Arc<NodeCore>) -> Option<NodeDirectories> {
        let (own, view) = (
            core.host()?.me().node,
            core.cluster_node()?.directory.view(),
        );
        let root = view.group(ROOT_GROUP)?;
        let others = root.members.iter().filter(|it| it.node != own);
        let found = others.filter_map(|it| Some((it.node.0, self.of(core, it.node)?.1.directory?)));
        Some(found.collect())
    }

    /// Returns a node's recent report with its age, and asks for the next without waiting.
    pub(super) fn of(
        &self,
        core: &Arc<NodeCore>,
        node: NodeId,
    ) -> Option<(Duration, Arc<BackupReport>)> {
        let mut all = self.0.lock();
        let peer = all.entry(node).or_default();
        if !peer.is_awaited && peer.asked.is_none_or(|it| it.elapsed() >= ASK_EVERY) {
            let (core, all) = (core.clone(), self.0.clone());
            let run = move || {
                let report = ask(&core, node);
                let mut all = all.lock();
                let peer = all.entry(node).or_default();
                (peer.is_awaited, peer.last) =
                    (false, report.map(|it| (Instant::now(), Arc::new(it))));
            };
            (peer.asked, peer.is_awaited) = (
                Some(Instant::now()),
                threads::spawn("backup-peer", run).is_ok(),
            );
        }
        let (at, report) = peer.last.as_ref()?;
        Some((at.elapsed(), report.clone())).filter(|it| it.0 < VALID_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_no_member_knows_may_have_any_age() {
        let row = |is_restorable, lacks_target, age_ms| StreamReport {
            id: StreamId::ROOT,
            title: String::new(),
            is_uploader: true,
            is_restorable,
            age_ms,
            error: None,
            awaits_owner: false,
            lacks_target,
            fork: None,
            defect: None,
            loss: None,
            intact_ms: None,
        };
        let (restarted, informed) = (row(false, false, 1), row(true, false, 9000));
        assert_eq!(backup_age(&[]), Duration::MAX);
        assert_eq!(backup_age(&[&restarted]), Duration::MAX);
        assert_eq!(backup_age(&[&restarted, &informed]), Duration::from_secs(9));
        assert_eq!(backup_age(&[&row(false, true, 1)]), Duration::ZERO);
    }
}
