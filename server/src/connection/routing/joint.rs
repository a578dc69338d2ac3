//! Runs the proposals of a lane in a [joint commit](JointRound), on a node without other nodes.
//!
//! The same lane runs what a round cannot take, and only afterwards the next round. Otherwise the locks
//! of those proposals would cancel that round too, and so on.

use std::collections::BTreeSet;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::transaction::{
    BatchFit, SplitRequest, answer_jointly, joint_steps, may_scatter,
};
use bailiwick_frame::ReplyRef;
use bailiwick_group::client_memory::Reservation;
use bailiwick_group::group::{JointRound, RoundRun};
use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::commands::{CommandError, JointSteps};
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::node_groups::NodeGroups;
use crate::node::Node;
use crate::node::lanes::{BatchReport, LaneEntry, LaneResult, MAX_BATCH_BYTES};
use crate::worker::Worker;

/// Time after which a round no longer keeps the lanes waiting.
const LONGEST_ROUND: Duration = Duration::from_millis(100);

/// Whether a round can take a proposal that is about to wait in a lane.
fn may_join(worker: &Worker, fit: &BatchFit) -> bool {
    let node = &worker.node;
    node.core.host().is_some_and(|it| it.is_lone())
        && node.core.routes().is_some()
        && fit.bytes <= MAX_BATCH_BYTES
}

/// Whether Redis replicas or subscribers have to see the shards of this node in the order of a pipeline.
pub(super) fn shows_order(node: &Node) -> bool {
    node.core.host().is_some_and(|it| it.is_lone())
        && (node.replicas.feed().is_some()
            || node.pubsub.has_listeners()
                && !node.settings.load().notify_keyspace_events.is_empty())
}

/// Whether such a proposal has central steps that a round can run. A pop may have to be withdrawn.
pub(super) fn takes_steps(worker: &Worker, proposal: &Proposal, fit: &BatchFit) -> bool {
    let request = &proposal.request;
    let needs_no_node = request.reader == 0 && !matches!(request.given, Some((_, true)));
    fit.class.is_central && !fit.class.takes && needs_no_node && may_join(worker, fit)
}

/// Divides such a proposal if it has no central steps.
pub(super) fn split(worker: &Worker, proposal: &Proposal, fit: &BatchFit) -> Option<SplitRequest> {
    let node = &worker.node;
    if fit.class.is_central || !may_join(worker, fit) {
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

/// Runs a round for the entries that one can take. Those that remain have had no effect, and may share a
/// two-phase commit.
pub(super) async fn commit(worker: &Rc<Worker>, entries: &mut Vec<LaneEntry>) {
    let shows_order = shows_order(&worker.node);
    run_round(worker, entries, shows_order).await;
    if shows_order {
        // Two phases would show the items group by group, so pipelines run piece by piece instead.
        let pipelines = Vec::from_iter(entries.extract_if(.., |it| it.fit.items > 1));
        return_to_connections(worker, pipelines, 0);
    }
}

async fn run_round(worker: &Rc<Worker>, entries: &mut Vec<LaneEntry>, shows_order: bool) {
    let lanes = &worker.node.lanes;
    let has_steps = entries.iter().any(|it| it.runs_jointly);
    let (parts, steps) = if !has_steps {
        (take_parts(entries), None)
    } else if lanes.joint_payoff.lock().is_worth_trying() {
        central_round(worker, entries, shows_order)
    } else {
        return;
    };
    if parts.is_empty() {
        return;
    }
    let _turn = lanes.round_turn.lock().await;
    let Some(round) = JointRound::begin(
        &worker.node.core.group_replicas.all(),
        parts,
        steps,
        shows_order,
    ) else {
        return;
    };
    let taken = Vec::from_iter(entries.extract_if(.., |it| it.split.is_some() || it.runs_jointly));
    let mut answering = Box::pin(answer(worker.clone(), round.clone(), taken));
    let returned = match timeout(LONGEST_ROUND, &mut answering).await {
        Ok(returned) => returned,
        Err(_) if round.cancel() => answering.await,
        Err(_) => return drop(spawn_local(answering)),
    };
    if has_steps {
        lanes.joint_payoff.lock().note(returned.is_empty());
    }
    entries.extend(returned);
}

fn take_parts(entries: &mut [LaneEntry]) -> Vec<Box<Proposal>> {
    let (mut parts, mut items) = (Vec::new(), 0);
    for entry in entries {
        if let Some(split) = &mut entry.split {
            parts.append(&mut split.take_parts(items));
            items += entry.fit.items;
        }
    }
    parts
}

/// Returns an empty part for each shard that the central steps are expected to use, and these steps.
fn central_round(
    worker: &Rc<Worker>,
    entries: &[LaneEntry],
    shows_order: bool,
) -> (Vec<Box<Proposal>>, Option<JointSteps>) {
    let (node, taken) = (&worker.node, entries.iter().filter(|it| it.runs_jointly));
    let requests = Vec::from_iter(taken.clone().map(|it| &it.proposal.request));
    let mut groups = BTreeSet::new();
    groups.extend(taken.flat_map(|it| &it.fit.key_groups).copied());
    if requests
        .iter()
        .any(|it| may_scatter(&node.script_hints, it))
    {
        groups.extend(
            node.core
                .routes()
                .into_iter()
                .flat_map(|it| it.groups_with(b"")),
        );
    }
    let parts = groups.into_iter().map(|group| {
        let mut part = Proposal::spare(entries[0].proposal.mailbox.clone(), 0);
        let (request, asked) = (&mut part.request, requests[0]);
        (request.target, request.protocol) = (group.into(), asked.protocol);
        (request.author, request.client) = (asked.author, 0);
        part.outcome.room = Reservation::new(node.clients.memory.account());
        part
    });
    let needs_items = node.replicas.feed().is_some()
        || shows_order && requests.iter().any(|it| it.items.len() > 1);
    let steps = joint_steps(
        &NodeGroups::new(worker, requests[0]),
        &requests,
        needs_items,
    );
    (parts.collect(), Some(steps))
}

/// Answers the entries of a round, or returns them if it is cancelled.
async fn answer(
    worker: Rc<Worker>,
    round: Arc<JointRound>,
    mut entries: Vec<LaneEntry>,
) -> Vec<LaneEntry> {
    let delay = worker.delay_shutdown();
    let Some(parts) = round.answers().await else {
        return entries;
    };
    worker.stats.transactions.add_joint_commit();
    // The lane starts its next round first, so that the shards work meanwhile.
    spawn_local(async move {
        match round.run() {
            Some(run) => answer_from_run(&mut entries, run, parts),
            None => merge_parts(&mut entries, parts),
        }
        let scripts = entries.iter().map(|it| it.fit.scripts as u64).sum();
        let script_nanos = round.run().and_then(|it| it.nanos.checked_div(scripts));
        return_to_connections(&worker, entries, script_nanos.unwrap_or(0));
        drop(delay);
    });
    Vec::new()
}

fn merge_parts(entries: &mut [LaneEntry], parts: Vec<Box<Proposal>>) {
    let mut parts = parts.into_iter();
    for entry in entries {
        let split = entry.split.take().expect("it was taken for that");
        split.merge(&mut parts, &mut entry.proposal);
    }
}

/// Gives the proposals the replies of their steps, if all shards have applied the calls of these.
fn answer_from_run(entries: &mut [LaneEntry], run: &RoundRun, parts: Vec<Box<Proposal>>) {
    let mut is_applied = true;
    for (part, calls) in parts.iter().zip(&run.result.shares) {
        let digest = ReplyRef::integer(&part.outcome.replies);
        if digest.is_some_and(|it| it != calls.digest) {
            let group = part.request.group().0;
            tracing::error!(
                group,
                "a shard has answered the commands of a script differently; this is a bug"
            );
        }
        is_applied &= digest == Some(calls.digest);
    }
    let groups = BTreeSet::from_iter(parts.iter().map(|it| it.request.group()));
    let mut replies = run.result.replies();
    for LaneEntry { proposal, .. } in entries {
        match is_applied {
            true => answer_jointly(proposal, &mut replies),
            false => proposal.fail(&CommandError::UNCERTAIN),
        }
        proposal.outcome.involved = groups.iter().copied().collect();
    }
    parts.into_iter().for_each(Proposal::recycle);
}

/// Returns proposals, whether or not they are answered.
fn return_to_connections(worker: &Worker, entries: Vec<LaneEntry>, script_nanos: u64) {
    let report = Arc::new(BatchReport {
        detours: 0,
        script_nanos,
        found: BTreeSet::new(),
        released: None,
    });
    for LaneEntry {
        proposal, sender, ..
    } in entries
    {
        if proposal.outcome.is_uncertain {
            let tracking = &worker.node.notifications.tracking;
            tracking.doubt(proposal.request.author);
        }
        drop(sender.send((proposal, LaneResult::Batched(report.clone()))));
    }
}
