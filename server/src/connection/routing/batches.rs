//! Routes the requests of a command that runs on a thread of its own, like those of a client.

use std::rc::Rc;

use bailiwick_cluster::routing::fan_out::error_of;
use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::Item;
use bailiwick_state_machine::commands::{CommandError, FanOut, lookup};
use tokio::sync::mpsc;

use super::fan_out::FanOutRequest;
use super::join::all;
use super::reroute::{deadline, reroute, take_lost};
use crate::commands::RoutedBatch;
use crate::session::Weights;
use crate::worker::Worker;

/// Answers batches on this thread until the sender is dropped.
pub(crate) fn start_router(worker: Rc<Worker>) -> mpsc::Sender<RoutedBatch> {
    let (sender, mut batches) = mpsc::channel::<RoutedBatch>(1);
    tokio::task::spawn_local(async move {
        while let Some(batch) = batches.recv().await {
            let requests = batch.requests.iter();
            let replies = all(requests.map(|it| ask(&worker, batch.database, it.get(0)))).await;
            // This fails only if nobody waits any more.
            let _ = batch.replies.send(replies.into_iter().collect());
        }
    });
    sender
}

async fn ask(
    worker: &Rc<Worker>,
    database: usize,
    args: Args<'_>,
) -> Result<Vec<u8>, CommandError> {
    let (command, ticket) = (lookup(args)?, worker.ticket());
    let mut proposal = ticket.proposal();
    proposal.request.set_request(args);
    proposal.request.items.push(Item::Command {
        request: 0,
        database,
        command,
    });
    if command.fan_out == FanOut::Scan {
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, Protocol::Resp2);
        let listing = FanOutRequest::for_census(worker, &proposal.request);
        Box::pin(listing.scan(args, &mut Weights::new(), &mut out)).await?;
        return Ok(reply);
    }
    let target = worker
        .node
        .core
        .routes()
        .map(|it| it.target_of(args.arg(1)));
    proposal.request.target = target.unwrap_or(ROOT_GROUP.into());
    proposal = ticket.submit(proposal).await;
    if let Some(lost) = take_lost(&mut proposal) {
        proposal = Box::pin(reroute(worker, (ticket, proposal), lost, deadline(worker))).await;
    }
    let reply = std::mem::take(&mut proposal.outcome.replies);
    error_of(&reply).map_or(Ok(reply), Err)
}
