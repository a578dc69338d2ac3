//! [`PeerReports`]: what the other members of this node's groups say about their backups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bailiwick_cluster::NodeCore;
use bailiwick_cluster::remote::RemoteRequest;
use bailiwick_frame::{Protocol, ReplyRef};
use bailiwick_replication::NodeId;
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
    let reply = core
        .remote
        .ask(node, RemoteRequest::Backup, Protocol::Resp2)
        .ok()?;
    serde_json::from_slice(ReplyRef::bulk(&reply)?).ok()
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
