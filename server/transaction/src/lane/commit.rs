//! The task of a two-phase commit: it runs the coordinator, answers the clients, and sees to the releases.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::watch;

use super::NodeAccess;
use super::submission::{ReleaseWatch, Report, Returned, Submission};
use crate::two_phase::{self, Effort, Start};

/// Starts a batch of one item, which waits in no lane.
pub(crate) fn commit_alone<N: NodeAccess>(node: &N, submission: Submission, start: Start) {
    let groups = node.for_request(&submission.proposal.request);
    node.spawn(commit(groups, vec![submission], start, |_| {}));
}

/// `on_end` is called just before the clients get their proposals back.
pub(super) async fn commit<N: NodeAccess>(
    node: N,
    batch: Vec<Submission>,
    start: Start,
    on_end: impl FnOnce(&N),
) {
    let is_central = batch.iter().any(|it| it.fit.class.is_central);
    let halves = batch
        .into_iter()
        .map(|it| (it.proposal, (it.client, it.sender)));
    let (mut proposals, owners): (Vec<_>, Vec<_>) = halves.unzip();
    let conclusion = two_phase::run(&node, &mut proposals, start).await;
    for group in conclusion.silent {
        node.note_silent(group);
    }
    if is_central && !conclusion.conflicts.is_empty() {
        (node.lanes().disputes).note(&conclusion.conflicts, node.now());
    }
    let mut effort = conclusion.effort;
    if !matches!(&proposals[..], [only] if only.request.items.len() == 1) {
        node.count_batch(effort, &proposals);
        effort = Effort {
            detours: effort.detours,
            ..Effort::default()
        };
    }
    let releases = conclusion.releases;
    let participants = releases.iter().flat_map(|it| it.participants());
    let (applied, pending) = watch::channel(Vec::from_iter(participants));
    let report = Report {
        effort,
        was_returned: false,
        found: Arc::new(conclusion.found),
        released: releases.as_ref().map(|it| ReleaseWatch {
            pending,
            awaited: it.awaited.clone(),
        }),
    };
    let steps = proposals.iter().flat_map(|it| it.request.commands());
    let step_nanos = conclusion.run_nanos / steps.count().max(1) as u64;
    on_end(&node);
    let mut clients = Vec::new();
    for (mut proposal, (client, sender)) in proposals.into_iter().zip(owners) {
        proposal.outcome.step_nanos = step_nanos;
        if let Some(client) = client.filter(|_| releases.is_some() && proposal.outcome.answered > 0)
        {
            client.unreleased().fetch_add(1, Ordering::Relaxed);
            clients.push(client);
        }
        let (report, parts) = (report.clone(), Vec::new());
        if let Err(unclaimed) = sender.send(Returned {
            proposal,
            report,
            parts,
        }) && unclaimed.proposal.outcome.answered > 0
        {
            node.count_unclaimed(&unclaimed.proposal, &unclaimed.report);
        }
    }
    node.end_turn();
    if let Some(releases) = releases {
        let note_applied = |group| applied.send_modify(|it| it.retain(|it| *it != group));
        releases.finish(&node, note_applied).await;
    }
    for client in clients {
        client.unreleased().fetch_sub(1, Ordering::Relaxed);
    }
}
