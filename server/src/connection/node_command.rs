//! Running the commands that concern the connection or the node.

use std::rc::Rc;
use std::time::Instant;

use bailiwick_frame::{Args, Encoder};
use bailiwick_state_machine::commands::{CommandRef, Handler, NodeCommand};

use super::caller::Caller;
use super::measure::hot_keys::count_keys;
use super::routing::batches;
use super::transaction::{self, watch};
use crate::commands::{self, Flow, NodeContext, NodeOutcome, Pending, Work};
use crate::session::Session;
use crate::worker::Worker;

/// Runs such a command, other than EXEC.
pub(super) fn run(
    caller: &mut Caller,
    command: CommandRef,
    args: Args<'_>,
    out: &mut Vec<u8>,
) -> Flow {
    run_with(caller, (command, args), out, |caller, which, out| {
        match which {
            NodeCommand::Multi => transaction::begin(&mut caller.session)?,
            NodeCommand::Discard => transaction::discard(&mut caller.session)?,
            NodeCommand::Unwatch => caller.session.unwatch(),
            NodeCommand::Watch if watch::try_here(caller, args)? => {}
            NodeCommand::Watch => return Ok(Flow::Pending(Pending::Watch)),
            _ => return run_in(&caller.worker, &mut caller.session, (command, args), out),
        }
        Encoder::new(out, caller.session.protocol).ok();
        Ok(Flow::Continue)
    })
}

/// Runs the handler of a command in a session.
pub(super) fn run_in(
    worker: &Rc<Worker>,
    session: &mut Session,
    (command, args): (CommandRef, Args<'_>),
    out: &mut Vec<u8>,
) -> NodeOutcome {
    let mut context = NodeContext {
        start_router: &|| batches::start_router(worker.clone()),
        node: &worker.node,
        session,
        command,
        args,
        out,
    };
    commands::run(node_command_of(command), &mut context)
}

fn node_command_of(command: CommandRef) -> NodeCommand {
    match command.handler {
        Handler::Node(which) => which,
        _ => unreachable!("it was routed to the node"),
    }
}

/// Runs a command by this handler, counts it, and ends its reply.
pub(super) fn run_with(
    caller: &mut Caller,
    (command, args): (CommandRef, Args<'_>),
    out: &mut Vec<u8>,
    handler: impl FnOnce(&mut Caller, NodeCommand, &mut Vec<u8>) -> NodeOutcome,
) -> Flow {
    let (which, started, start) = (node_command_of(command), Instant::now(), out.len());
    let flow = handler(caller, which, out).unwrap_or_else(|error| {
        out.truncate(start);
        caller.note_failure(command, &error, out);
        Flow::Continue
    });
    if which == NodeCommand::Watch {
        let nanos = started.elapsed().as_nanos() as u64;
        count_keys(caller, (command, args), nanos, out.len() - start, None);
    }
    // These are timed when they reply.
    if let Flow::Pending(Pending::Blocking(_) | Pending::Watch | Pending::Copies(_)) = flow {
        return flow;
    }
    caller.note_run(command, args, started);
    if let Flow::Propose(..) | Flow::Pending(Pending::Migrate | Pending::Exec) = flow {
        return flow;
    }
    // A command that switches replies on is answered; one that switches them off is not.
    // Confirmations of subscriptions are not replies, and are always sent.
    let reply_start = if confirms(which) { out.len() } else { start };
    caller.session.end_reply(out, reply_start);
    if caller.is_closing() {
        Flow::Close
    } else {
        flow
    }
}

/// Runs the blocking part of a command on another thread, and returns its reply or error.
pub(super) async fn run_work(
    caller: &Caller,
    command: CommandRef,
    args: Args<'_>,
    work: Work,
) -> Vec<u8> {
    let started = Instant::now();
    let outcome = caller
        .worker
        .run_in_lane(command, args, caller.session.protocol, work)
        .await;
    caller.note_run(command, args, started);
    caller.reply_of(command, outcome)
}

/// Whether the command is answered with messages like those for subscribers.
pub(super) fn confirms(which: NodeCommand) -> bool {
    matches!(
        which,
        NodeCommand::Subscribe
            | NodeCommand::Unsubscribe
            | NodeCommand::Psubscribe
            | NodeCommand::Punsubscribe
            | NodeCommand::Ssubscribe
            | NodeCommand::Sunsubscribe
    )
}
