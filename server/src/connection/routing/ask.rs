//! Single requests that a connection makes to a group, apart from its client's batch.

use std::rc::Rc;

use bailiwick_cluster::routing::Route;
use bailiwick_frame::{Args, Protocol, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Proposal, Target};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandError, lookup_logged};
use bailiwick_transaction::Terms;

use super::{across, reroute, route_now};
use crate::worker::{Ticket, Worker};

/// A proposal of one request, with its ticket.
pub(crate) type Asking = (Ticket, Box<Proposal>);

/// Prepares a proposal of one request.
pub(crate) fn prepared(
    worker: &Rc<Worker>,
    args: Args<'_>,
    database: usize,
    protocol: Protocol,
) -> Asking {
    let ticket = worker.ticket();
    let mut proposal = ticket.proposal();
    proposal.request.protocol = protocol;
    proposal.request.set_request(args);
    let command = lookup_logged(args).expect("the request was looked up, and wrapping is ours");
    proposal
        .request
        .items
        .push(Item::command(0, database, command));
    proposal.request.runs_script = command.runs_script();
    (ticket, proposal)
}

/// The same for a request that this node makes by itself to a known group.
pub(crate) fn internal(
    worker: &Rc<Worker>,
    to: Target,
    words: &RequestBuf,
    database: usize,
) -> Asking {
    let mut asking = prepared(worker, words.get(0), database, Protocol::Resp2);
    asking.1.request.target = to;
    asking
}

/// Has a group answer such a request, which is not rerouted.
pub(crate) async fn ask_group(
    worker: &Rc<Worker>,
    id: GroupId,
    words: &RequestBuf,
) -> Box<Proposal> {
    let (ticket, proposal) = internal(worker, id.into(), words, 0);
    ticket.submit(proposal).await
}

/// Executes a request in the group of its keys, wherever that is.
pub(crate) async fn ask(
    worker: &Rc<Worker>,
    args: Args<'_>,
    database: usize,
    protocol: Protocol,
) -> Box<Proposal> {
    ask_for(worker, prepared(worker, args, database, protocol)).await
}

/// Executes a proposal of one request in the group of its keys, wherever that is.
pub(crate) async fn ask_for(worker: &Rc<Worker>, (ticket, mut asking): Asking) -> Box<Proposal> {
    let (command, args) = asking.request.commands().next().expect("it has a request");
    asking.request.target = match route_now(&worker.node, &command, args) {
        Route::Keyless => ROOT_GROUP.into(),
        Route::To(target) => target,
        Route::Several if across::applies(worker, &asking.request) => {
            Box::pin(across::run(worker, &mut asking, Terms::default())).await;
            return asking;
        }
        Route::Several => {
            asking.fail(&CommandError::CROSSSLOT);
            return asking;
        }
    };
    ask_on(worker, (ticket, asking)).await
}

/// Like [`ask_for`], for a request that may take an element. It is withdrawn if its client leaves.
pub(crate) async fn ask_to_take(
    worker: &Rc<Worker>,
    (ticket, mut asking): Asking,
) -> Box<Proposal> {
    asking.request.recipient = worker.recipient(asking.request.client);
    let mut answered = ask_for(worker, (ticket, asking)).await;
    answered.fail_if_blank();
    answered
}

/// Executes a request in the group that the proposal names, or follows its keys if they are
/// elsewhere.
pub(crate) async fn ask_on(worker: &Rc<Worker>, (ticket, asking): Asking) -> Box<Proposal> {
    let mut answered = ticket.submit(asking).await;
    if let Some(not_served) = reroute::take_lost(&mut answered) {
        let deadline = reroute::deadline(worker);
        answered = reroute::reroute(worker, (ticket, answered), not_served, deadline).await;
    }
    answered
}

/// Returns how long the request took to execute.
pub(crate) fn nanos_of(answered: &Proposal) -> u64 {
    answered.outcome.run_nanos()
}
