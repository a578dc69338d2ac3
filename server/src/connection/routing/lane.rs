//! Runs the proposals that wait in a lane (`node::lanes`) as batches, one after the other.
//!
//! Invariant: a batch runs in a task of its own, since that of a connection may be dropped at any time.

use std::future::pending;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::transaction::{self, BatchFit, GroupAccess};
use bailiwick_frame::{Protocol, RequestBuf};
use bailiwick_group::proposal::{Proposal, ProposalRequest};
use bailiwick_replication::{GroupId, Level};
use tokio::sync::oneshot;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use super::node_groups::NodeGroups;
use crate::node::lanes::{BatchReport, LaneEntry, LaneKey, LaneResult};
use crate::worker::Worker;

/// Time after which a batch no longer keeps the next one waiting, without and with far groups.
const LONGEST_NEAR_TURN: Duration = Duration::from_millis(100);
const LONGEST_FAR_TURN: Duration = Duration::from_secs(1);
/// Pause between the requests to a silent group.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Describes the first items of a proposal that may join a batch; `None` if there are none.
pub(crate) fn fit(worker: &Rc<Worker>, request: &ProposalRequest) -> Option<BatchFit> {
    if worker.node.core.lasting_level() < Level::V8 {
        return None;
    }
    let fit = transaction::fit(&NodeGroups::new(worker, request), request);
    (fit.items > 0).then_some(fit)
}

/// Lends a proposal, all of whose items fit, to the next batch of its lane.
pub(super) async fn join(
    worker: &Rc<Worker>,
    proposal: &mut Proposal,
    fit: BatchFit,
) -> LaneResult {
    let key = LaneKey {
        class: fit.class.clone(),
        is_resp3: proposal.request.protocol == Protocol::Resp3,
        author: proposal.request.author,
    };
    let (sender, receiver) = oneshot::channel();
    let mut entry = LaneEntry {
        proposal: Proposal::new(proposal.mailbox.clone(), proposal.ticket),
        fit,
        client: worker.client(proposal.request.client),
        sender,
    };
    mem::swap(proposal, &mut *entry.proposal);
    if worker.node.lanes.push(&key, entry) {
        spawn_local(drive(worker.clone(), key, worker.delay_shutdown()));
    }
    let Ok((returned, result)) = receiver.await else {
        // A shutdown has given up on the batch's thread, and is about to end this one.
        return pending().await;
    };
    *proposal = *returned;
    result
}

async fn drive(worker: Rc<Worker>, key: LaneKey, _delay: Rc<()>) {
    let longest_turn = match key.class.far.is_empty() {
        true => LONGEST_NEAR_TURN,
        false => LONGEST_FAR_TURN,
    };
    loop {
        // Lets the connections that are ready join.
        yield_now().await;
        let Some(mut entries) = worker.node.lanes.take(&key) else {
            return;
        };
        if matches!(&entries[..], [only] if only.fit.items == 1) {
            let (only, (turn, ended)) = (entries.remove(0), oneshot::channel());
            drop(
                only.sender
                    .send((only.proposal, LaneResult::Alone { _turn: turn })),
            );
            let _ = timeout(longest_turn, ended).await;
        } else {
            let batch = spawn_local(run_batch(worker.clone(), entries));
            let _ = timeout(longest_turn, batch).await;
        }
    }
}

async fn run_batch(worker: Rc<Worker>, entries: Vec<LaneEntry>) {
    let _delay = worker.delay_shutdown();
    let (mut proposals, mut owners): (Vec<_>, Vec<_>) = entries
        .into_iter()
        .map(|it| (it.proposal, (it.client, it.sender)))
        .unzip();
    let common = ProposalRequest {
        protocol: proposals[0].request.protocol,
        author: proposals[0].request.author,
        ..ProposalRequest::default()
    };
    let groups = NodeGroups::new(&worker, &common);
    let batch = transaction::run_batch(&groups, &mut proposals).await;
    for group in batch.silent {
        if worker.node.lanes.silent.write().insert(group) {
            spawn_local(probe_silent(worker.clone(), group));
        }
    }
    let conclusion = batch.conclusion;
    worker
        .stats
        .transactions
        .add_batch(conclusion.effort, &proposals);
    let clients = (proposals.iter().zip(&mut owners))
        .filter(|(proposal, _)| proposal.outcome.answered > 0)
        .filter_map(|(_, (client, _))| client.take())
        .collect();
    let report = Arc::new(BatchReport {
        detours: conclusion.effort.detours,
        script_nanos: batch.script_nanos,
        found: conclusion.found,
        released: conclusion.releases.map(|it| groups.release(it, clients)),
    });
    for (proposal, (_, sender)) in proposals.into_iter().zip(owners) {
        drop(sender.send((proposal, LaneResult::Batched(report.clone()))));
    }
}

/// Lets a group into batches again when it has committed something.
async fn probe_silent(worker: Rc<Worker>, group: GroupId) {
    let groups = NodeGroups::new(&worker, &ProposalRequest::default());
    let empty_write = RequestBuf::of([&b"_FORGET"[..]]);
    while !worker.node.core.is_dropped(group)
        && groups.send(group, &empty_write).await.replies != b"+OK\r\n"
    {
        sleep(PROBE_PAUSE).await;
    }
    worker.node.lanes.silent.write().remove(&group);
}
