//! Tries a joint commit for a batch.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use bailiwick_group::proposal::Proposal;
use bailiwick_state_machine::author::UserNames;

use super::NodeAccess;
use super::submission::{JointWork, Report, Submission};
use crate::joint::{Round, RoundWork, steps};
use crate::optimization::Optimization;
use crate::waits::unless;

/// Time after which a round no longer keeps the lanes waiting.
const LONGEST_ROUND: Duration = Duration::from_millis(100);

/// Runs a round for the proposals that one can take. Those that remain have had no effect, and may
/// share a two-phase commit.
pub(super) async fn commit(node: &impl NodeAccess, batch: &mut Vec<Submission>) {
    let shows_order = node.shows_order();
    let taken = Vec::from_iter(batch.extract_if(.., |it| !matches!(it.joint, JointWork::None)));
    let has_shares = matches!(
        taken.first(),
        Some(Submission {
            joint: JointWork::Shares(_),
            ..
        })
    );
    let mut refused = run(node, taken, shows_order).await;
    if has_shares && shows_order && node.uses(Optimization::JointSteps) {
        // A share of a MULTI must not need the disk, whereas central steps read it before they count.
        refused
            .iter_mut()
            .for_each(|it| it.joint = JointWork::Steps);
        refused = run(node, refused, shows_order).await;
    }
    batch.append(&mut refused);
    if shows_order {
        // Two phases would show the items group by group, so pipelines run piece by piece instead.
        for pipeline in batch.extract_if(.., |it| it.fit.items > 1) {
            pipeline.give_back(Report::default(), Vec::new());
        }
    }
}

/// Returns the proposals unless the round commits, or is too far on to be cancelled.
async fn run<N: NodeAccess>(
    node: &N,
    mut batch: Vec<Submission>,
    shows_order: bool,
) -> Vec<Submission> {
    let (work, part_counts) = match batch.first().map(|it| &it.joint) {
        Some(JointWork::Steps) => (work_of_steps(node, &batch, shows_order), Vec::new()),
        Some(JointWork::Shares(_)) => work_of_shares(&mut batch, shows_order),
        _ => return batch,
    };
    let _turn = node.lanes().round_turn.lock().await;
    // A two-phase commit withdraws a pop whose client has left.
    if batch.iter().any(|it| it.proposal.request.is_withdrawn()) {
        return batch;
    }
    let Some(round) = node.begin_round(work) else {
        return batch;
    };
    let awaited = round.clone();
    let mut answers = Box::pin(async move { awaited.answers().await });
    let parts = match unless(node.sleep(LONGEST_ROUND), &mut answers).await {
        Some(None) => return batch,
        None if round.cancel() => return batch,
        answered => answered.flatten(),
    };
    node.count_round();
    // The lane starts its next round first, so that the shards work meanwhile.
    node.spawn(async move {
        let parts = match parts {
            Some(parts) => parts,
            None => answers.await.expect("an agreed round is not cancelled"),
        };
        answer(batch, &round, parts, part_counts);
    });
    Vec::new()
}

/// Takes the parts of all proposals. Also returns how many each has.
fn work_of_shares(batch: &mut [Submission], shows_order: bool) -> (RoundWork, Vec<usize>) {
    let (mut all, mut counts, mut earlier_items) = (Vec::new(), Vec::new(), 0);
    for submission in batch {
        let JointWork::Shares(mut parts) = mem::take(&mut submission.joint) else {
            unreachable!("the proposals of a lane have central steps, or none has");
        };
        let serials = parts.iter_mut().flat_map(|it| &mut it.request.serials);
        serials.for_each(|it| *it += earlier_items);
        earlier_items += submission.fit.items;
        counts.push(parts.len());
        all.append(&mut parts);
    }
    let work = RoundWork {
        parts: all,
        steps: None,
        shows_order,
    };
    (work, counts)
}

/// Copies the central steps, and makes an empty part for each shard that they are expected to use.
fn work_of_steps(node: &impl NodeAccess, batch: &[Submission], shows_order: bool) -> RoundWork {
    let requests = Vec::from_iter(batch.iter().map(|it| &it.proposal.request));
    let mut groups = BTreeSet::from_iter(batch.iter().flat_map(|it| &it.fit.key_groups).copied());
    if requests
        .iter()
        .any(|it| steps::may_scatter(node.hints(), it))
    {
        groups.extend(node.routes().iter().flat_map(|it| it.groups_with(b"")));
    }
    let users = UserNames::union(requests.iter().map(|it| &it.users));
    let parts = groups.into_iter().map(|group| {
        let mut part = Proposal::spare(batch[0].proposal.mailbox.clone(), 0);
        let (request, asked) = (&mut part.request, requests[0]);
        (request.target, request.protocol) = (group.into(), asked.protocol);
        (request.author, request.client) = (asked.author, 0);
        request.users.clone_from(&users);
        part.outcome.room = node.reply_room();
        part
    });
    let needs_items =
        node.has_redis_replica() || shows_order && requests.iter().any(|it| it.items.len() > 1);
    RoundWork {
        parts: parts.collect(),
        steps: Some(steps::copy(node, &requests, needs_items)),
        shows_order,
    }
}

/// Returns the proposals of a round that has committed.
fn answer(
    mut batch: Vec<Submission>,
    round: &impl Round,
    parts: Vec<Box<Proposal>>,
    part_counts: Vec<usize>,
) {
    let Some(run) = round.run() else {
        let mut parts = parts.into_iter();
        for (submission, count) in batch.into_iter().zip(part_counts) {
            submission.give_back(Report::default(), parts.by_ref().take(count).collect());
        }
        return;
    };
    steps::answer(
        batch.iter_mut().map(|it| &mut *it.proposal),
        &run.result,
        &parts,
    );
    parts.into_iter().for_each(Proposal::recycle);
    let steps: usize = batch.iter().map(|it| it.fit.steps).sum();
    for mut submission in batch {
        submission.proposal.outcome.step_nanos = run.nanos / steps.max(1) as u64;
        submission.give_back(Report::default(), Vec::new());
    }
}
