//! Routes the requests of a command that runs on a thread of its own, like those of a client.

use std::rc::Rc;

use bailiwick_cluster::routing::fan_out::error_of;
use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_state_machine::commands::{CommandError, FanOut, lookup};
use tokio::sync::mpsc;

use super::ask::{ask_on, prepared};
use super::fan_out::FanOutRequest;
use super::join::all;
use super::target_of_key;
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
    let command = lookup(args)?;
    let (ticket, mut proposal) = prepared(worker, args, database, Protocol::Resp2);
    if command.fan_out == FanOut::Scan {
        let mut reply = Vec::new();
        let mut out = Encoder::new(&mut reply, Protocol::Resp2);
        let listing = FanOutRequest::for_census(worker, &proposal.request);
        Box::pin(listing.scan(args, &mut Weights::new(), &mut out)).await?;
        return Ok(reply);
    }
    proposal.request.target = target_of_key(&worker.node, args.arg(1));
    proposal = Box::pin(ask_on(worker, (ticket, proposal))).await;
    let reply = std::mem::take(&mut proposal.outcome.replies);
    error_of(&reply).map_or(Ok(reply), Err)
}
