//! Single requests that a connection makes to a group, apart from its client's batch.

use std::rc::Rc;

use bailiwick_cluster::routing::Route;
use bailiwick_frame::{Args, Protocol};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, Proposal};
use bailiwick_state_machine::commands::{CommandError, CommandRef, lookup_logged};

use super::{across, reroute};
use crate::worker::{Ticket, Worker};

/// Prepares a proposal of one request. Returns its ticket, the proposal and the command.
pub(crate) fn prepared(
    worker: &Rc<Worker>,
    args: Args<'_>,
    database: usize,
    protocol: Protocol,
) -> (Ticket, Box<Proposal>, CommandRef) {
    let ticket = worker.ticket();
    let mut proposal = ticket.proposal();
    proposal.request.protocol = protocol;
    proposal.request.set_request(args);
    let command = lookup_logged(args).expect("the request was looked up, and wrapping is ours");
    proposal.request.items.push(Item::Command {
        request: 0,
        database,
        command,
    });
    (ticket, proposal, command)
}

/// Executes a request in the group of its keys, wherever that is.
pub(crate) async fn ask(
    worker: &Rc<Worker>,
    args: Args<'_>,
    database: usize,
    protocol: Protocol,
) -> Box<Proposal> {
    ask_for(worker, prepared(worker, args, database, protocol), args).await
}

/// Executes a proposal of one request in the group of its keys, wherever that is.
pub(crate) async fn ask_for(
    worker: &Rc<Worker>,
    (ticket, mut asking, command): (Ticket, Box<Proposal>, CommandRef),
    args: Args<'_>,
) -> Box<Proposal> {
    let route = (worker.node.core.routes()).map(|routes| routes.of(&command, args));
    asking.request.target = match route {
        None | Some(Route::Keyless) => ROOT_GROUP.into(),
        Some(Route::To(target)) => target,
        Some(Route::Several) if across::applies(worker, &asking.request) => {
            Box::pin(across::run(worker, &mut asking, None, true)).await;
            return asking;
        }
        Some(Route::Several) => {
            asking.fail(&CommandError::CROSSSLOT);
            return asking;
        }
    };
    ask_on(worker, (ticket, asking)).await
}

/// Like [`ask_for`], for a request that may take an element. It is withdrawn if its client leaves.
pub(crate) async fn ask_to_take(
    worker: &Rc<Worker>,
    (ticket, mut asking, command): (Ticket, Box<Proposal>, CommandRef),
    args: Args<'_>,
) -> Box<Proposal> {
    asking.request.recipient = worker.recipient(asking.request.client);
    let mut answered = ask_for(worker, (ticket, asking, command), args).await;
    answered.fail_if_blank();
    answered
}

/// Executes a request in the group that the proposal names, or follows its keys if they are
/// elsewhere.
pub(crate) async fn ask_on(
    worker: &Rc<Worker>,
    (ticket, asking): (Ticket, Box<Proposal>),
) -> Box<Proposal> {
    let mut answered = ticket.submit(asking).await;
    if let Some(not_served) = reroute::take_lost(&mut answered) {
        let deadline = reroute::deadline(worker);
        answered = reroute::reroute(worker, (ticket, answered), not_served, deadline).await;
    }
    answered
}

/// Returns how long the request took to execute.
pub(crate) fn nanos_of(answered: &Proposal) -> u64 {
    answered
        .outcome
        .timings
        .iter()
        .map(|timing| timing.nanos)
        .sum()
}
