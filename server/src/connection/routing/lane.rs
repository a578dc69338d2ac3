//! Runs the proposals that wait in a lane (`node::lanes`) as batches, one after the other.
//!
//! Invariant: a batch runs in a task of its own, since that of a connection may be dropped at any time.

use std::future::pending;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::transaction::{self, BatchFit, GroupAccess};
use bailiwick_frame::{ErrorCode, ErrorRetry, Protocol, RequestBuf};
use bailiwick_group::proposal::{Proposal, ProposalOutcome, ProposalRequest, Recipients};
use bailiwick_replication::{Feature, GroupId};
use tokio::sync::oneshot;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{Instant, sleep, timeout};

use super::joint;
use super::lane_linger::{EndedBatch, LaneLinger};
use super::node_groups::NodeGroups;
use crate::node::lanes::{BatchReport, LaneEntry, LaneKey, LaneResult};
use crate::node::shared_turns::SharedTurn;
use crate::worker::{ReleaseDelay, Worker};

/// Time after which a batch no longer keeps the next one waiting, without and with far groups.
const LONGEST_NEAR_TURN: Duration = Duration::from_millis(100);
const LONGEST_FAR_TURN: Duration = Duration::from_secs(1);
/// After a round with central steps and up to so many proposals, the lane waits for their clients.
/// Larger rounds gain more from running while the replies of the last one are sent.
const MAX_LINGERING_ROUND: usize = 16;
/// Time after which a group that has not answered a lone transaction is silent.
const LONE_SILENCE: Duration = Duration::from_secs(1);
/// Pause between the requests to a silent group.
const PROBE_PAUSE: Duration = Duration::from_secs(1);

/// Describes the first items of a proposal that may join a batch; `None` if there are none.
pub(crate) fn fit(worker: &Rc<Worker>, request: &ProposalRequest) -> Option<BatchFit> {
    if !worker.node.core.has(Feature::TRANSACTION_BATCHES) {
        return None;
    }
    let fit = transaction::fit(&NodeGroups::new(worker, request), request);
    (fit.items > 0).then_some(fit)
}

/// Like [`join`], for one item. If it would wait for locks by itself, it joins the lane of a contended
/// key, where it finds company and holds up no other keys. A read has met a conflict already.
pub(super) async fn join_single(
    worker: &Rc<Worker>,
    proposal: &mut Proposal,
    fit: BatchFit,
) -> LaneResult {
    let turn = match proposal.request.is_read_only() {
        true => None,
        false => match join(worker, proposal, fit.clone(), None).await {
            LaneResult::Alone(turn) => Some(turn),
            batched @ LaneResult::Batched(_) => return batched,
        },
    };
    let keys = transaction::named_keys(&proposal.request);
    let is_stuck = |key: &&[u8]| worker.node.key_turns.is_stuck(key);
    let contended = match (keys.iter().copied().filter(is_stuck).min(), turn) {
        (None, Some(turn)) => return LaneResult::Alone(turn),
        (stuck, _) => stuck.or_else(|| keys.into_iter().min()).map(Box::from),
    };
    join(worker, proposal, fit, contended).await
}

/// Lends a proposal, all of whose items fit, to the next batch of its lane. That is the lane of a
/// contended key if it has one that other nodes need.
pub(super) async fn join(
    worker: &Rc<Worker>,
    proposal: &mut Proposal,
    fit: BatchFit,
    contended: Option<Box<[u8]>>,
) -> LaneResult {
    let busy = match fit.class.far.is_empty() {
        true => worker
            .node
            .shared_turns
            .busy_among(|| transaction::named_keys(&proposal.request)),
        false => Vec::new(),
    };
    let contended = busy.first().map(|key| Box::from(*key)).or(contended);
    let key = LaneKey {
        class: fit.class.clone(),
        is_resp3: proposal.request.protocol == Protocol::Resp3,
        author: proposal.request.author,
        contended,
    };
    let (sender, receiver) = oneshot::channel();
    let mut entry = LaneEntry {
        proposal: Proposal::new(proposal.mailbox.clone(), proposal.ticket),
        split: match key.contended {
            None => joint::split(worker, proposal, &fit),
            Some(_) => None,
        },
        runs_jointly: key.contended.is_none() && joint::takes_steps(worker, proposal, &fit),
        fit,
        client: worker.client(proposal.request.client),
        sender,
    };
    if entry.split.is_some() || entry.runs_jointly {
        ReleaseDelay::flush(worker).await;
    }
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

/// Each batch takes a turn in the line of the key, and has all that has arrived until then.
async fn drive_contended(worker: &Rc<Worker>, key: &LaneKey, contended: &[u8]) {
    loop {
        let mut turn = worker.node.key_turns.line_up(&[contended]);
        turn.wait().await;
        let shared_turn = take_shared_turn(worker, key).await;
        let Some(entries) = worker.node.lanes.take(key) else {
            return;
        };
        turn.note_stuck();
        let batch = spawn_local(run_batch(worker.clone(), key.clone(), entries, shared_turn));
        let _ = timeout(LONGEST_FAR_TURN, batch).await;
    }
}

/// Waits for the other nodes that need the keys of the first proposal in a lane.
async fn take_shared_turn(worker: &Worker, key: &LaneKey) -> Option<SharedTurn> {
    let turns = &worker.node.shared_turns;
    let busy = worker.node.lanes.peek(key, |entries| {
        let first = entries.first().filter(|_| key.class.far.is_empty())?;
        let busy = turns.busy_among(|| transaction::named_keys(&first.proposal.request));
        Some(Vec::from_iter(busy.into_iter().map(Box::from)))
    });
    turns.take(&busy?).await
}

async fn drive(worker: Rc<Worker>, key: LaneKey, _delay: Rc<()>) {
    if let Some(contended) = &key.contended {
        return drive_contended(&worker, &key, contended).await;
    }
    let longest_turn = match key.class.far.is_empty() {
        true => LONGEST_NEAR_TURN,
        false => LONGEST_FAR_TURN,
    };
    let (mut linger, mut last_releases) = (LaneLinger::default(), None);
    let mut follows_round = false;
    loop {
        // Lets the connections that are ready join. Those of a round first have replies to send.
        if !follows_round {
            yield_now().await;
        }
        let releases: Option<ReleaseDelay> = last_releases.take();
        let Some(mut entries) = worker.node.lanes.take(&key) else {
            return;
        };
        let (proposals, began) = (entries.len(), Instant::now());
        joint::commit(&worker, &mut entries).await;
        follows_round = entries.is_empty();
        if follows_round {
            if key.class.is_central && proposals <= MAX_LINGERING_ROUND {
                let ended = EndedBatch {
                    proposals,
                    queued: worker.node.lanes.queued(&key),
                    duration: began.elapsed(),
                };
                linger.wait(&worker.node.lanes, &key, ended).await;
            }
            continue;
        }
        if matches!(&entries[..], [only] if only.fit.items == 1) {
            let (only, (turn, ended)) = (entries.remove(0), oneshot::channel());
            drop(only.sender.send((only.proposal, LaneResult::Alone(turn))));
            drop(releases);
            let _ = timeout(longest_turn, ended).await;
        } else {
            let batch = spawn_local(run_batch(worker.clone(), key.clone(), entries, None));
            // Tasks run in order, so these leave together with the new batch's prepares.
            drop(releases);
            if let Ok(Ok((ended, releases))) = timeout(longest_turn, batch).await {
                last_releases = releases;
                linger.wait(&worker.node.lanes, &key, ended).await;
            }
        }
    }
}

async fn run_batch(
    worker: Rc<Worker>,
    key: LaneKey,
    entries: Vec<LaneEntry>,
    shared_turn: Option<SharedTurn>,
) -> (EndedBatch, Option<ReleaseDelay>) {
    let (_delay, began) = (worker.delay_shutdown(), Instant::now());
    let (mut proposals, mut owners): (Vec<_>, Vec<_>) = entries
        .into_iter()
        .map(|it| (it.proposal, (it.client, it.sender)))
        .unzip();
    let common = ProposalRequest {
        protocol: proposals[0].request.protocol,
        author: proposals[0].request.author,
        recipient: Recipients::of(&proposals),
        ..ProposalRequest::default()
    };
    let mut groups = NodeGroups::new(&worker, &common);
    let has_rivals = shared_turn.is_some();
    if let Some(turn) = shared_turn {
        worker.stats.transactions.add_shared_turn();
        groups.begin_shared_turn(turn);
    }
    let batch = transaction::run_batch(&groups, &mut proposals).await;
    for group in batch.silent {
        note_silent(&worker, group);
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
    let may_delay =
        !has_rivals && (conclusion.releases.as_ref()).is_some_and(|it| it.move_sources.is_empty());
    if let [only] = &proposals[..]
        && may_delay
    {
        groups.delay_releases(only);
    }
    let report = Arc::new(BatchReport {
        detours: conclusion.effort.detours,
        script_nanos: batch.script_nanos,
        found: conclusion.found,
        released: conclusion.releases.map(|it| groups.release(it, clients)),
    });
    let ended = EndedBatch {
        proposals: proposals.len(),
        queued: worker.node.lanes.queued(&key),
        duration: began.elapsed(),
    };
    for (proposal, (_, sender)) in proposals.into_iter().zip(owners) {
        drop(sender.send((proposal, LaneResult::Batched(report.clone()))));
    }
    // A lone node does not sync releases, and in far groups they keep no prepare waiting.
    let saves_commits = may_delay
        && ended.proposals > 1
        && key.class.far.is_empty()
        && worker.node.core.host().is_some_and(|it| !it.is_lone());
    let releases = saves_commits.then(|| ReleaseDelay::begin(&worker));
    (ended, releases.flatten())
}

/// Waits for a group's answer to a lone transaction, and keeps the group out of the lanes if it is late.
pub(super) async fn await_answer(
    worker: Rc<Worker>,
    group: GroupId,
    mut sent: <NodeGroups as GroupAccess>::Sent,
) -> ProposalOutcome {
    if let Ok(outcome) = timeout(LONE_SILENCE, &mut sent).await {
        return outcome;
    }
    note_silent(&worker, group);
    sent.await
}

fn note_silent(worker: &Rc<Worker>, group: GroupId) {
    if worker.node.lanes.silent.write().insert(group) {
        spawn_local(probe_silent(worker.clone(), group));
    }
}

/// Lets a group into batches again when it answers a write, even with a refusal such as a full disk.
async fn probe_silent(worker: Rc<Worker>, group: GroupId) {
    let groups = NodeGroups::new(&worker, &ProposalRequest::default());
    let empty_write = RequestBuf::of([&b"_FORGET"[..]]);
    while !worker.node.core.is_dropped(group)
        && ErrorCode::of_reply(&groups.send(group, &empty_write).await.replies)
            .is_some_and(|it| it.retry() == ErrorRetry::Soon)
    {
        sleep(PROBE_PAUSE).await;
    }
    worker.node.lanes.silent.write().remove(&group);
}
