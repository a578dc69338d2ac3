//! Scattered reads, answered from this node's replicas on the thread of the connection.
//!
//! That spares each group a copy of its requests, and the connection a copy of their replies.
//!
//! Invariant: an obstacle leaves no trace, so the reads can still go to their groups.

use std::rc::Rc;
use std::sync::Arc;

use bailiwick_frame::Encoder;
use bailiwick_group::group::clock::boot_ns;
use bailiwick_group::proposal::{Item, Proposal, ProposalRequest, Timing};

use super::Reads;
use super::replicas::{FastRead, HeldStates, LocalReplicas};
use crate::connection::FLUSH_BYTES;
use crate::connection::pipeline::scatter::Scatter;
use crate::session::Session;
use crate::worker::Worker;

impl Reads<'_> {
    /// Answers the first of the scattered items, and hands the others back. `None` if one is not a fast
    /// read, fails, or meets any other obstacle; the proposal is unchanged then.
    pub(crate) async fn scattered_here(
        worker: &Rc<Worker>,
        session: &Session,
        whole: &mut Proposal,
        scatter: &Scatter,
    ) -> Option<()> {
        let group_replicas = Arc::clone(&worker.node.core.group_replicas.all());
        let mut replicas = LocalReplicas::among(&group_replicas);
        // The targets differ from each other, so each gets the position of its part.
        for target in &scatter.targets {
            replicas.add(target.group()?)?;
        }
        let reads = fast_reads(&whole.request, scatter)?;
        replicas.catch_up(worker).await?;

        let (mut held, began_ns) = (replicas.lock(worker)?, boot_ns());
        let before = whole.outcome.replies.len();
        let Some(answered) = answer(&held, session, &reads, whole) else {
            whole.outcome.replies.truncate(before);
            return None;
        };
        held.iter_mut().for_each(Reads::finish);
        let nanos_each = (boot_ns() - began_ns) / answered as u64;
        let runs = reads[..answered].chunk_by(|a, b| a.command.id() == b.command.id());
        whole.outcome.timings.extend(runs.map(|run| Timing {
            command: run[0].command,
            calls: run.len() as u64,
            nanos: nanos_each * run.len() as u64,
            request: Some(run[0].request),
        }));
        whole.hand_back(answered);
        Some(())
    }
}

fn fast_reads(request: &ProposalRequest, scatter: &Scatter) -> Option<Vec<FastRead>> {
    let mut reads = Vec::with_capacity(request.items.len());
    for (item, &replica) in request.items.iter().zip(&scatter.parts) {
        let Item::Command {
            request, command, ..
        } = *item
        else {
            return None;
        };
        reads.push(FastRead::new(request, command, replica)?);
    }
    Some(reads)
}

/// Appends replies until they have to be sent, and returns their number: at least one.
fn answer(
    held: &[Reads<'_>],
    session: &Session,
    reads: &[FastRead],
    whole: &mut Proposal,
) -> Option<usize> {
    let (request, outcome) = (&whole.request, &mut whole.outcome);
    let states = HeldStates::of(held, session.database, !session.no_touch)?;
    let (quota, mut has_failed) = (outcome.room.patient_quota(), false);
    let out = &mut Encoder::limited(&mut outcome.replies, request.protocol, &quota);
    let answered = states.answer(reads, request, out, |_, outcome, _, _| {
        has_failed |= outcome.is_err();
    });
    let is_done = answered == reads.len() || answered > 0 && out.position() >= FLUSH_BYTES;
    (is_done && !has_failed).then_some(answered)
}
