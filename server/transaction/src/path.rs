//! Chooses how a proposal runs, and takes it that way.
//!
//! A path that leaves a single item unanswered has had no effect, and the next one is chosen: a read
//! whose snapshots fail takes locks, and an item that its batch returns commits by itself.

use std::future::pending;
use std::mem;

use bailiwick_authority::transactions::Key;
use bailiwick_group::proposal::{Proposal, ProposalRequest};
use tokio::sync::oneshot;

use crate::fit::{BatchFit, MAX_BATCH_BYTES, fit};
use crate::joint::shares::Shares;
use crate::lane::{self, JointWork, LaneKey, NodeAccess, Report, Returned, Submission};
use crate::optimization::Optimization;
use crate::request::{named_keys, steps_of};
use crate::two_phase::{Effort, Start};

/// What a connection knows about a proposal that it submits.
#[derive(Default)]
pub struct Terms {
    /// See [`Start::met`].
    pub met: Option<Vec<u8>>,
    /// True if its only item is not to share a commit.
    pub stays_alone: bool,
    /// The [fit](fit()) of its items, if that is known. Several items need to fit.
    pub fit: Option<BatchFit>,
}

/// How a proposal runs.
enum Path {
    /// It reads without locks and without the log.
    Snapshot,
    /// It waits in a lane, whose round gives each shard its share.
    JointShares(BatchFit),
    /// It waits in a lane, whose round runs its central steps.
    JointSteps(BatchFit),
    /// It waits in a lane for a two-phase commit, in that of a contended key if it has one.
    TwoPhases(BatchFit, Option<Key>),
    /// It is a batch of one, and begins its two-phase commit at once.
    Alone,
}

/// Runs the items of a proposal in the groups of their keys. None of them blocks. A single item is
/// always answered; of several, those behind `outcome.answered` have had no effect.
///
/// If this is dropped, a commit that has begun still ends in order.
pub async fn submit(node: &impl NodeAccess, proposal: &mut Proposal, mut terms: Terms) -> Report {
    let (mut earlier, mut has_failed_snapshots) = (Effort::default(), false);
    let mut was_returned = false;
    loop {
        let path = choose(node, &proposal.request, &mut terms, has_failed_snapshots);
        let is_snapshot = matches!(path, Path::Snapshot);
        let mut report = take(node, path, proposal, terms.met.clone()).await;
        report.effort.add_earlier(earlier);
        if proposal.is_answered() || proposal.request.items.len() > 1 {
            report.effort.has_failed |= proposal.outcome.is_uncertain;
            report.was_returned = was_returned;
            return report;
        }
        earlier = report.effort;
        match is_snapshot {
            true => has_failed_snapshots = true,
            false => (terms.stays_alone, was_returned) = (true, true),
        }
    }
}

fn choose(
    node: &impl NodeAccess,
    request: &ProposalRequest,
    terms: &mut Terms,
    has_failed_snapshots: bool,
) -> Path {
    if let [only] = &request.items[..] {
        if steps_of(request, only).all(|it| it.only_reads())
            && !has_failed_snapshots
            && node.uses(Optimization::Snapshots)
        {
            return Path::Snapshot;
        }
        // A script that may ask its node runs again with each answer. One of a client that caches would
        // find no company in its lane.
        let may_ask = matches!(request.given, Some((_, true)));
        if terms.stays_alone || terms.met.is_some() || may_ask || request.reader > 0 {
            return Path::Alone;
        }
    }
    let known = terms
        .fit
        .take()
        .filter(|it| it.items == request.items.len());
    let fit = known.unwrap_or_else(|| fit(node, request));
    if fit.items < request.items.len() {
        return Path::Alone;
    }
    let busy = (fit.class.far.is_empty()).then(|| node.busy_keys(request));
    let mut contended = busy.unwrap_or_default().into_iter().next();
    if has_failed_snapshots && contended.is_none() {
        contended = named_keys(request).into_iter().min().map(Key::from);
    }
    let may_be_joint = node.is_lone()
        && contended.is_none()
        && node.routes().is_some()
        && fit.bytes <= MAX_BATCH_BYTES;
    match fit.class.is_central {
        false if may_be_joint && node.uses(Optimization::JointShares) => Path::JointShares(fit),
        // The pieces of a move would show other events than the move.
        true if may_be_joint
            && !(fit.class.takes && node.shows_order())
            && node.uses(Optimization::JointSteps) =>
        {
            Path::JointSteps(fit)
        }
        _ => Path::TwoPhases(fit, contended),
    }
}

/// Lends the proposal to the task that commits it.
async fn take(
    node: &impl NodeAccess,
    path: Path,
    proposal: &mut Proposal,
    met: Option<Vec<u8>>,
) -> Report {
    let (is_snapshot, mut shares) = (matches!(path, Path::Snapshot), Shares::default());
    let (fit, joint, contended) = match path {
        // Several items that no longer fit are returned.
        Path::Alone if proposal.request.items.len() > 1 => return Report::default(),
        Path::Snapshot | Path::Alone => (None, JointWork::None, None),
        Path::JointShares(fit) => {
            shares = Shares::of(proposal, &fit);
            let mut parts = mem::take(&mut shares.parts);
            parts
                .iter_mut()
                .for_each(|it| it.outcome.room = node.reply_room());
            (Some(fit), JointWork::Shares(parts), None)
        }
        Path::JointSteps(fit) => (Some(fit), JointWork::Steps, None),
        Path::TwoPhases(fit, contended) => (Some(fit), JointWork::None, contended),
    };
    // The rounds of a lone node take turns, and so have no conflicts with each other.
    let is_disputed = || {
        node.lanes().disputes.concern(&proposal.request, node.now())
            && !node.is_lone()
            && node.uses(Optimization::CommonLane)
    };
    let class = fit.as_ref().map(|it| it.class.of_lane(is_disputed));
    let lane = class.map(|it| LaneKey::of(&proposal.request, it, contended));
    let (sender, receiver) = oneshot::channel();
    let mut submission = Submission {
        proposal: Proposal::new(proposal.mailbox.clone(), proposal.ticket),
        fit: fit.unwrap_or_default(),
        joint,
        client: node.submitter(),
        sender,
    };
    mem::swap(proposal, &mut *submission.proposal);
    match lane {
        Some(key) => lane::enqueue(node, key, submission),
        None => lane::commit_alone(node, submission, Start { met, is_snapshot }),
    }
    let Ok(Returned {
        proposal: returned,
        report,
        parts,
    }) = receiver.await
    else {
        // A shutdown has given up on the thread of the commit, and is about to end this one.
        return pending().await;
    };
    *proposal = *returned;
    if !parts.is_empty() {
        shares.merge(parts, proposal);
    }
    report
}
