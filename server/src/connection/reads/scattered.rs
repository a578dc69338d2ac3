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
use bailiwick_keyspace::LOOK_AHEAD;
use bailiwick_state_machine::commands::{CommandRef, Flag, Handler, ReadHandler, answer_read};

use super::Reads;
use super::replicas::LocalReplicas;
use crate::connection::FLUSH_BYTES;
use crate::connection::pipeline::scatter::Scatter;
use crate::session::Session;
use crate::worker::Worker;

/// One of the scattered reads.
struct FastRead {
    request: usize,
    command: CommandRef,
    handler: ReadHandler,
    /// The position of its replica.
    replica: usize,
}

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
        match *item {
            Item::Command {
                request, command, ..
            } if command.has(Flag::Fast) => {
                let Handler::Read(handler) = command.handler else {
                    return None;
                };
                reads.push(FastRead {
                    request,
                    command,
                    handler,
                    replica,
                });
            }
            _ => return None,
        }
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
    let (request, outcome, database) = (&whole.request, &mut whole.outcome, session.database);
    let views = held.iter().map(|it| {
        let view = it.view.as_ref()?;
        Some((view, view.joint_context(database, !session.no_touch)?))
    });
    let views = views.collect::<Option<Vec<_>>>()?;
    let quota = outcome.room.patient_quota();
    let out = &mut Encoder::limited(&mut outcome.replies, request.protocol, &quota);
    let mut answered = 0;
    for chunk in reads.chunks(LOOK_AHEAD) {
        for (replica, (view, _)) in views.iter().enumerate() {
            let own = chunk.iter().filter(|it| it.replica == replica);
            let keys =
                own.filter_map(|it| request.args(it.request).get(it.command.likely_key_index()));
            view.state
                .keyspace
                .prefetch(keys.map(|key| (database, key)));
        }
        for read in chunk {
            let ((view, context), args) = (&views[read.replica], request.args(read.request));
            if !view.may_answer(&read.command, database, args) {
                return None;
            }
            answer_read(context, &read.command, read.handler, args, out).ok()?;
            if out.is_cut() {
                return None;
            }
            answered += 1;
            if out.position() >= FLUSH_BYTES {
                return Some(answered);
            }
        }
    }
    Some(answered)
}
