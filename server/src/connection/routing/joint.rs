//! Runs the proposals of a lane in a [joint commit](JointRound), on a node without other nodes.
//!
//! The same lane runs what a round cannot take, and only afterwards the next round. Otherwise the locks
//! of those proposals would cancel that round too, and so on.

use std::collections::BTreeSet;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::transaction::{BatchFit, SplitRequest};
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::JointRound;
use bailiwick_group::proposal::Proposal;
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::node::lanes::{BatchReport, LaneEntry, LaneResult, MAX_BATCH_BYTES};
use crate::worker::Worker;

/// Time after which a round no longer keeps the lanes waiting.
const LONGEST_ROUND: Duration = Duration::from_millis(100);

/// Divides a proposal that is about to wait in a lane; `None` if no round can take it.
pub(super) fn split(worker: &Worker, proposal: &Proposal, fit: &BatchFit) -> Option<SplitRequest> {
    let node = &worker.node;
    if !node.core.host()?.is_lone()
        || node.core.routes().is_none()
        || fit.class.is_central
        || fit.bytes > MAX_BATCH_BYTES
        || node.replicas.feed().is_some()
    {
        return None;
    }
    let mut split = SplitRequest::of(proposal, fit)?;
    let client = worker.client(proposal.request.client);
    let account = client.map_or_else(|| node.clients.memory.account(), |it| it.memory.clone());
    for part in &mut split.parts {
        part.outcome.room = Reservation::new(account.clone());
    }
    Some(split)
}

/// Runs a round for the entries that are split. Those that remain have had no effect.
pub(super) async fn commit(worker: &Rc<Worker>, entries: &mut Vec<LaneEntry>) {
    let splits = entries.iter_mut().filter_map(|it| it.split.as_mut());
    let parts = Vec::from_iter(splits.flat_map(|it| mem::take(&mut it.parts)));
    if parts.is_empty() {
        return;
    }
    let _turn = worker.node.lanes.round_turn.lock().await;
    let Some(round) = JointRound::begin(&worker.node.core.group_replicas.all(), parts) else {
        return;
    };
    let taken = Vec::from_iter(entries.extract_if(.., |it| it.split.is_some()));
    let mut answering = Box::pin(answer(worker.clone(), round.clone(), taken));
    let ended = timeout(LONGEST_ROUND, &mut answering).await;
    match ended {
        Ok(returned) => entries.extend(returned),
        Err(_) if round.cancel() => entries.extend(answering.await),
        Err(_) => drop(spawn_local(answering)),
    }
}

/// Answers the entries of a round, or returns them if it is cancelled.
async fn answer(
    worker: Rc<Worker>,
    round: Arc<JointRound>,
    entries: Vec<LaneEntry>,
) -> Vec<LaneEntry> {
    let delay = worker.delay_shutdown();
    let Some(parts) = round.answers().await else {
        return entries;
    };
    worker.stats.transactions.add_joint_commit();
    // The lane starts its next round first, so that the shards work meanwhile.
    spawn_local(async move {
        return_merged(&worker, entries, parts.into_iter());
        drop(delay);
    });
    Vec::new()
}

/// Returns the proposals to their connections, with the replies of their parts.
fn return_merged(
    worker: &Worker,
    entries: Vec<LaneEntry>,
    mut parts: impl Iterator<Item = Box<Proposal>>,
) {
    let report = Arc::new(BatchReport {
        detours: 0,
        script_nanos: 0,
        found: BTreeSet::new(),
        released: None,
    });
    for entry in entries {
        let (mut proposal, split) = (entry.proposal, entry.split.expect("it was taken for that"));
        split.merge(&mut parts, &mut proposal);
        if proposal.outcome.is_uncertain {
            let tracking = &worker.node.notifications.tracking;
            tracking.doubt(proposal.request.author);
        }
        drop((entry.sender).send((proposal, LaneResult::Batched(report.clone()))));
    }
}
