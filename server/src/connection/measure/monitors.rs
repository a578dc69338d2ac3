//! What monitors see: each request once, in the order of its pipeline, and each script before its calls.
//!
//! A request is shown before it runs. But the calls of a script are known only afterwards, so the
//! requests behind the first script of a proposal are shown with its answer, between those calls.

use bailiwick_frame::Args;
use bailiwick_group::attention::Condition;
use bailiwick_group::proposal::{Item, ItemCall, Proposal, ProposalRequest};
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandRef, Flag, Handler, NodeCommand, Outcome, lookup};
use bailiwick_state_machine::state::as_sent;

use super::Observers;
use crate::clients::ClientFlag;
use crate::commands::NO_THREAD;
use crate::connection::caller::Caller;
use crate::connection::transaction::is_exec;
use crate::node::{Node, redact};

/// Whether there are monitors.
#[inline]
pub(crate) fn is_monitored(caller: &Caller) -> bool {
    caller.node.attention.has(Condition::Monitored)
}

/// Makes the client a monitor. Once this has returned, it sees all requests.
pub(crate) async fn begin(caller: &Caller) -> Outcome {
    let (node, client) = (&caller.node, &caller.client);
    if client.has(ClientFlag::Monitor) {
        return Ok(());
    }
    if caller.session.covers_cluster(node) {
        let tapped = node
            .monitor_cluster(client.clone())
            .map_err(|_| NO_THREAD)?;
        client.set(ClientFlag::Monitor, true);
        // Its sender is dropped when the other nodes have been asked.
        let _ = tapped.await;
    } else {
        node.monitors.add(client.clone(), &node.attention);
        client.set(ClientFlag::Monitor, true);
    }
    Ok(())
}

impl Observers {
    /// Shows the request at `at`, which is not gathered behind others, unless that has been done.
    #[cold]
    pub(crate) fn show_next(
        &mut self,
        caller: &Caller,
        at: usize,
        command: CommandRef,
        args: Args<'_>,
    ) {
        let (node, client) = (&caller.node, &caller.client);
        // The next thing that a monitor reads after its own RESET must be the reply.
        if matches!(command.handler, Handler::Node(NodeCommand::Reset))
            && client.has(ClientFlag::Monitor)
        {
            node.monitors.remove(client.id, &node.attention);
        }
        // A queued transaction shows its EXEC behind its commands.
        if at >= self.shown_until && !is_exec(command) {
            self.shown_until = at + 1;
            show(caller, command, args);
        }
    }

    /// Shows the gathered items up to the first with a script, and prepares the rest.
    #[cold]
    pub(crate) fn show_gathered(&mut self, caller: &Caller, request: &mut ProposalRequest) {
        let runs_script = |item: &&Item| request.commands_of(item).any(|it| it.0.runs_script());
        let items = &request.items;
        let last = items.iter().find(runs_script).or(items.last());
        self.show_until(caller, request, last.map_or(0, |it| it.requests().end));
        request.itemizes_calls |= request.runs_script && request.items.len() > 1;
    }

    /// Shows the other items of an answered proposal, and the calls of its scripts.
    #[cold]
    pub(crate) fn show_answered(&mut self, caller: &Caller, proposal: &mut Proposal) {
        let (node, request) = (&caller.node, &proposal.request);
        let mut calls = std::mem::take(&mut proposal.outcome.calls)
            .into_iter()
            .peekable();
        for (at, item) in request.items.iter().enumerate() {
            self.show_until(caller, request, item.requests().end);
            while let Some(call) = calls.next_if(|it| it.item == at) {
                show_call(node, &call);
            }
        }
    }

    /// Shows the gathered requests before the index `end`.
    fn show_until(&mut self, caller: &Caller, request: &ProposalRequest, end: usize) {
        let first = request.items.first().map_or(end, |it| it.requests().start);
        for at in first.max(self.shown_until)..end {
            let args = request.requests.args(at, &request.buffer);
            show(caller, lookup(args).expect("it was admitted"), args);
        }
        self.shown_until = self.shown_until.max(end);
    }
}

/// Shows a command that a script has called.
pub(crate) fn show_call(node: &Node, call: &ItemCall) {
    let limits = node.settings.load().client_output_buffer_limit;
    let words = call.words.iter().map(|word| &**word);
    node.monitors
        .push_queue(clock::now_us(), call.database, ("lua", words), &limits);
}

/// Shows a request to monitors.
pub(crate) fn show(caller: &Caller, command: CommandRef, args: Args<'_>) {
    let (command, args) = as_sent(command, args).unwrap_or((command, args));
    // As in Redis, the flag of a script does not hide it.
    if command.has(Flag::SkipMonitor) && !command.runs_script() || command.has(Flag::Admin) {
        return;
    }
    let (node, session) = (&caller.node, &caller.session);
    redact::with_shown(&command, args, |args| {
        let (limits, address) = (
            node.settings.load().client_output_buffer_limit,
            &session.client.address,
        );
        node.monitors.push_queue(
            clock::now_us(),
            session.database,
            (address, args.iter()),
            &limits,
        );
    });
}
