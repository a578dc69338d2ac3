//! [`PeerReports`]: what the other members of this node's groups say about their backups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_backup::layout::StreamId;
use bailiwick_cluster::NodeCore;
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_frame::{Protocol, ReplyRef};
use bailiwick_replication::{GroupId, NodeId};
use bailiwick_runtime::threads;
use parking_lot::Mutex;

use super::BackupReport;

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

/// Asks the members of these groups for the age of their backups, and returns the highest.
/// `None` if no member of one answers. A group that has no backup does not count.
pub(super) fn oldest_backup(core: &NodeCore, groups: &[u32]) -> Option<Duration> {
    let Some(cluster_node) = core.cluster_node() else {
        return Some(Duration::ZERO);
    };
    let view = cluster_node.directory.view();
    let mut reports = BTreeMap::<NodeId, Option<BackupReport>>::new();
    let mut oldest_ms = 0;
    for &id in groups {
        let members = &view.group(GroupId(id))?.members;
        for node in members.iter().map(|it| it.node) {
            reports.entry(node).or_insert_with(|| ask(core, node));
        }
        let answers = members.iter().filter_map(|it| reports[&it.node].as_ref());
        oldest_ms = age_ms(&Vec::from_iter(answers), StreamId::Group(id))?.max(oldest_ms);
    }
    Some(Duration::from_millis(oldest_ms))
}

fn age_ms(answers: &[&BackupReport], id: StreamId) -> Option<u64> {
    let rows = answers.iter().flat_map(|it| &it.streams);
    let rows = rows.filter(|it| it.id == id && it.is_restorable);
    (!answers.is_empty()).then(|| rows.map(|it| it.age_ms).min().unwrap_or(0))
}

impl PeerReports {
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
            let ask = move || {
                let report = ask_for_report(&core, node);
                let mut all = all.lock();
                let peer = all.entry(node).or_default();
                (peer.is_awaited, peer.last) =
                    (false, report.map(|it| (Instant::now(), Arc::new(it))));
            };
            (peer.asked, peer.is_awaited) = (
                Some(Instant::now()),
                threads::spawn("backup-peer", ask).is_ok(),
            );
        }
        let (at, report) = peer.last.as_ref()?;
        Some((at.elapsed(), report.clone())).filter(|it| it.0 < VALID_FOR)
    }
}
