//! Keeps a blocking command from taking an element for a client that has left while it was held up.
//!
//! A write that was submitted runs whenever its group returns, which may be after the client's own
//! timeout. So a read waits for the group in its place.

use std::rc::Rc;

use bailiwick_cluster::routing::blocked_request::{BlockingContext, is_turned_away};
use bailiwick_frame::{Args, RequestBuf};
use bailiwick_group::proposal::{Proposal, WITHDRAWN};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::CommandRef;

use crate::connection::routing::ask::{ask, ask_for};
use crate::worker::{Ticket, Worker};

/// Like [`ask_for`], for a request that may take an element.
pub(super) async fn ask_to_take(
    worker: &Rc<Worker>,
    (ticket, mut proposal, command): (Ticket, Box<Proposal>, CommandRef),
    args: Args<'_>,
) -> Box<Proposal> {
    let client = worker.client(proposal.request.client);
    if let Some(client) = client.filter(|it| it.is_taking()) {
        for key in command.keys.indexes(args).map(|at| args.arg(at)) {
            if lacks_leader(worker, worker.owner_of(key)) {
                let read = RequestBuf::of([&b"EXISTS"[..], key]);
                let answered =
                    Box::pin(ask(worker, read.get(0), 0, proposal.request.protocol)).await;
                if is_turned_away(&answered.outcome.replies) {
                    return answered;
                }
            }
        }
        if client.has_given_up() {
            proposal.fail(&WITHDRAWN);
            return proposal;
        }
    }
    ask_for(worker, (ticket, proposal, command), args).await
}

/// Whether a write to a group would probably have to wait on this node.
fn lacks_leader(worker: &Worker, id: GroupId) -> bool {
    let core = &worker.node.core;
    let Some(host) = core.host() else {
        return false;
    };
    let group = core.group_replicas.get(id);
    match group.as_ref().map(|it| it.standing()) {
        Some(standing) if standing.serves() => {
            !standing.leads() && standing.leader().is_none_or(|it| host.linked(it).is_none())
        }
        _ => core.seems_lost(id),
    }
}
