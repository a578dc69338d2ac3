//! Commits the proposals that wait in a lane, one batch after the other.

use std::time::Duration;

use bailiwick_authority::transactions::Key;
use bailiwick_group::proposal::{ProposalRequest, Recipients};
use bailiwick_state_machine::author::UserNames;
use tokio::sync::oneshot;

use super::commit::commit;
use super::linger::{EndedBatch, Linger};
use super::queue::LaneKey;
use super::submission::{JointWork, Submission};
use super::{NodeAccess, round};
use crate::optimization::Optimization;
use crate::request::named_keys;
use crate::two_phase::Start;
use crate::waits::unless;

/// Time after which a batch no longer keeps the next one waiting, without and with far groups.
const LONGEST_NEAR_TURN: Duration = Duration::from_millis(100);
const LONGEST_FAR_TURN: Duration = Duration::from_secs(1);
/// After a round with central steps and up to so many proposals, the lane waits for their clients.
/// Larger rounds gain more from running while the replies of the last one are sent.
const MAX_LINGERING_ROUND: usize = 16;

/// Lets a proposal, all of whose items fit, wait for the next batch of a lane.
pub(crate) fn enqueue<N: NodeAccess>(node: &N, key: LaneKey, submission: Submission) {
    if node.lanes().push(&key, submission) {
        let driver = node.for_request(&ProposalRequest::default());
        match key.contended.clone() {
            Some(contended) => node.spawn(drive_contended(driver, key, contended)),
            None => node.spawn(drive(driver, key)),
        }
    }
}

async fn drive<N: NodeAccess>(node: N, key: LaneKey) {
    let (lanes, mut linger, mut follows_round) = (node.lanes(), Linger::default(), false);
    loop {
        // Lets the connections that are ready join. Those of a round first have replies to send.
        if !follows_round {
            node.yield_now().await;
        }
        let Some(mut batch) = lanes.take(&key) else {
            return node.send_delayed();
        };
        let (proposals, began) = (batch.len(), node.now());
        round::commit(&node, &mut batch).await;
        follows_round = batch.is_empty();
        // What a round has refused comes before the next round, or its locks would cancel that, too.
        let ended = match follows_round {
            true => {
                (key.class.is_central && proposals <= MAX_LINGERING_ROUND).then(|| EndedBatch {
                    proposals,
                    queued: lanes.queued(&key),
                    duration: node.now() - began,
                })
            }
            false => commit_in_turn(&node, &key, batch).await,
        };
        if let Some(ended) = ended {
            linger.wait(&node, &key, ended).await;
        }
    }
}

/// Starts a two-phase commit, and waits until the next one should. Describes it if it was a batch, and
/// has ended by then.
async fn commit_in_turn<N: NodeAccess>(
    node: &N,
    key: &LaneKey,
    mut batch: Vec<Submission>,
) -> Option<EndedBatch> {
    let is_lone = matches!(&batch[..], [only] if only.fit.items == 1);
    if is_lone && let Some(stuck) = stuck_key(node, &batch[0]) {
        // There it finds company, and holds up no other keys.
        let mut only = batch.remove(0);
        only.joint = JointWork::None;
        let mut key = key.clone();
        key.contended = Some(stuck);
        enqueue(node, key, only);
        return None;
    }
    let (mut groups, (turn, ended)) = (access_for(node, &batch), oneshot::channel());
    // A lone node does not sync releases, and in far groups they keep no prepare waiting.
    if batch.len() > 1
        && key.class.far.is_empty()
        && !node.is_lone()
        && node.uses(Optimization::Linger)
    {
        groups.delay_releases();
    }
    let (key_of_batch, began, proposals) = (key.clone(), node.now(), batch.len());
    node.spawn(async move {
        if is_lone {
            // It may wait for locks much longer than a batch would, and gives up the lane then.
            groups.turn().hold_lane(turn);
            return commit(groups, batch, Start::default(), |_| {}).await;
        }
        let describe = |node: &N| {
            let _ = turn.send(EndedBatch {
                proposals,
                queued: node.lanes().queued(&key_of_batch),
                duration: node.now() - began,
            });
        };
        commit(groups, batch, Start::default(), describe).await;
    });
    // The new task runs before these leave, so they share the entries of its prepares.
    node.send_delayed();
    let longest = match key.class.far.is_empty() {
        true => LONGEST_NEAR_TURN,
        false => LONGEST_FAR_TURN,
    };
    unless(node.sleep(longest), ended).await?.ok()
}

/// A key for which the proposal would have to line up behind a transaction that waits for a lock.
fn stuck_key(node: &impl NodeAccess, submission: &Submission) -> Option<Key> {
    let keys = named_keys(&submission.proposal.request).into_iter();
    let stuck = keys.filter(|key| node.lanes().key_turns.is_stuck(key));
    stuck.min().map(Key::from)
}

/// Each batch takes a turn in the line of the key, and has all that has arrived until then.
async fn drive_contended<N: NodeAccess>(node: N, key: LaneKey, contended: Key) {
    let lanes = node.lanes();
    loop {
        let mut turn = lanes.key_turns.line_up(&[&contended]);
        turn.wait(&node).await;
        let busy = lanes.peek(&key, |waiting| {
            let first = waiting.first().filter(|_| key.class.far.is_empty())?;
            Some(node.busy_keys(&first.proposal.request))
        });
        let shared_turn = node.take_shared_turn(&busy.unwrap_or_default()).await;
        let Some(batch) = lanes.take(&key) else {
            return;
        };
        let mut groups = access_for(&node, &batch);
        turn.note_stuck();
        groups.turn().hold_keys(turn);
        if let Some(turn) = shared_turn {
            groups.begin_shared_turn(turn);
        }
        node.spawn(commit(groups, batch, Start::default(), |_| {}));
    }
}

/// The node, on behalf of the clients of a batch.
fn access_for<N: NodeAccess>(node: &N, batch: &[Submission]) -> N {
    let requests = batch.iter().map(|it| &it.proposal.request);
    let first = &batch[0].proposal.request;
    node.for_request(&ProposalRequest {
        protocol: first.protocol,
        author: first.author,
        users: UserNames::union(requests.clone().map(|it| &it.users)),
        reader: first.reader,
        client: if batch.len() == 1 { first.client } else { 0 },
        itemizes_calls: requests.clone().any(|it| it.itemizes_calls),
        recipient: Recipients::of(requests),
        ..ProposalRequest::default()
    })
}
