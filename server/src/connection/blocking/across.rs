//! Requests that wait for keys of several groups.
//!
//! Such a request is a waiter in no group's state. It stands in this node's lines of its keys
//! (`node::wait_lines`), and tries to take something when it is called (`taking`).
//!
//! Invariant: only the client's own try takes an element, and a try is never abandoned. So a timeout,
//! `CLIENT UNBLOCK` or a client that leaves ends the wait without an entry in any log, and loses
//! nothing.

use std::future::ready;
use std::time::Duration;

use bailiwick_cluster::routing::blocked_request::{
    ASK_AGAIN, UNBLOCKED, WaitEvent, is_turned_away,
};
use bailiwick_frame::Args;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandError, CommandRef, SourceUse, Sources, timeout_of};
use bailiwick_state_machine::waiters::WaiterId;
use tokio::time::Instant;

use super::deadline::WaitDeadline;
use super::taking::{Taking, WaitLength};
use super::{BlockedClient, BlockedEvent, BlockingEnd, lookout};
use crate::clients::ClientFlag;
use crate::connection::caller::Caller;
use crate::connection::routing::across::runs_across;
use crate::connection::routing::note_involved;
use crate::connection::{End, keys_named};
use crate::node::wait_lines::LinePlaces;

/// A wait that is shorter may end before the verdict of an acknowledged transaction has arrived.
const BRIEF_WAIT: Duration = Duration::from_millis(500);
/// Stands for no timer.
const NEVER: Duration = Duration::from_secs(3600);

/// Whether a request that no single group can run takes from its keys, or may wait for them.
pub(crate) fn takes_across(caller: &Caller, command: CommandRef, args: Args<'_>) -> bool {
    let now_ms = clock::now_ms();
    Sources::of(&command, args, now_ms).is_some_and(|sources| {
        // These need no look, so they are ordinary transactions unless they wait.
        let is_ordinary = matches!(sources.usage, SourceUse::Read | SourceUse::Move { .. })
            && timeout_of(&command, args, now_ms).is_none();
        !is_ordinary && runs_across(caller, command, args)
    })
}

impl BlockedClient<'_> {
    /// Runs a request that takes from keys of several groups, and waits for them if it may.
    pub(super) async fn run_across(
        &mut self,
        command: CommandRef,
        at: usize,
    ) -> Result<BlockingEnd, End> {
        let args = self.proposal.request.args(at);
        self.cache.remember(self.caller, None, command, args);
        let timeout_ms = timeout_of(&command, args, clock::now_ms()).and_then(Result::ok);
        let mut taking = Taking::new(self.caller, command, args);
        self.caller.session.end_caching(command);
        match timeout_ms {
            Some(timeout_ms) => {
                let deadline = WaitDeadline::after(&self.caller.node, timeout_ms);
                self.caller.client.set_taking(command.is_write());
                let end = self.wait_across(taking, deadline).await;
                self.caller.client.set_taking(false);
                self.caller.client.end_blocking();
                end
            }
            None => {
                let reply = taking.take(WaitLength::None).await;
                Ok(self.end_taking(&taking, reply.unwrap_or_else(|| taking.null_reply())))
            }
        }
    }

    /// Repeats the request until it is served or times out. It may have waited before, in the group
    /// that had all its keys.
    pub(super) async fn wait_across(
        &mut self,
        mut taking: Taking,
        deadline: Option<WaitDeadline>,
    ) -> Result<BlockingEnd, End> {
        let (client, worker) = (self.caller.client.clone(), self.caller.worker.clone());
        let has_waited = client.has(ClientFlag::Blocked);
        let length = match deadline {
            Some(deadline) if deadline.remaining() < BRIEF_WAIT => WaitLength::Brief,
            _ => WaitLength::Long,
        };
        let reply = taking.take(length).await;
        if let Some(reply) = reply.filter(|it| !has_waited || !is_turned_away(it)) {
            return Ok(self.end_taking(&taking, reply));
        }
        let wakeup = worker.node.core.group_replicas.wakeups.register(0);
        let allowed = taking.sources().check_waiting();
        let wakeup = match allowed.and(wakeup.ok_or(CommandError::Loading)) {
            Ok(wakeup) => wakeup,
            Err(error) => {
                return Ok(self.end_taking(&taking, taking.error_reply(&error.to_string())));
            }
        };
        let places = self.line_up(&taking, wakeup.id());
        let mut claim_at = taking.next_claim().await.map(|it| Instant::now() + it);
        // The source up to which it is to try, and when it may be called again after an error.
        let (mut due, mut free_at) = (None, None::<Instant>);
        client.begin_blocking();
        let reply = loop {
            // A command that takes a right away waits until this check is done.
            let changes = client.rights_changes();
            if let Some(reason) = self.refusal_of(taking.command, taking.args()) {
                let end = self.end_taking(&taking, taking.error_reply(&reason));
                return Ok(BlockingEnd {
                    is_refusal: true,
                    ..end
                });
            }
            client.note_rights(changes);
            if let Some(last) = due.take().filter(|_| !client.is_being_unblocked()) {
                if self.has_disconnected().await {
                    return Err(End::Closed);
                }
                match taking.try_up_to(last).await {
                    Some(reply) if !is_turned_away(&reply) => break reply,
                    reply => free_at = reply.map(|_| Instant::now() + ASK_AGAIN),
                }
                places.set_free(free_at.is_none());
                claim_at = taking.next_claim().await.map(|it| Instant::now() + it);
                if deadline.is_some_and(|it| it.has_passed()) {
                    break taking.null_reply();
                }
            }
            let timer = free_at.or(claim_at);
            let pause = timer.map_or(NEVER, |at| at.duration_since(Instant::now()));
            match self.listen(&wakeup, deadline, pause).await {
                BlockedEvent::Event(WaitEvent::Woken(_)) => due = places.called_for(),
                BlockedEvent::Event(WaitEvent::Look) if free_at.take().is_some() => {
                    places.set_free(true)
                }
                BlockedEvent::Event(WaitEvent::Look) => {
                    due = claim_at.map(|_| taking.sources().last())
                }
                BlockedEvent::Event(WaitEvent::Ordered { with_error: true }) => {
                    break taking.error_reply(UNBLOCKED);
                }
                BlockedEvent::Event(WaitEvent::Shutdown) | BlockedEvent::Gone => {
                    return Err(End::Closed);
                }
                BlockedEvent::Event(_) => break taking.null_reply(),
                BlockedEvent::Rights => {}
                BlockedEvent::PushQueue => self.wire.send_pushes(self.caller).await?,
            }
        };
        Ok(self.end_taking(&taking, reply))
    }

    fn line_up(&self, taking: &Taking, id: WaiterId) -> LinePlaces {
        let (worker, sources) = (&self.caller.worker, taking.sources());
        let names = (0..=sources.last())
            .map(|at| taking.line_of(&sources, at))
            .collect();
        let (places, new) = worker.node.wait_lines.line_up(id, names);
        for (name, changed) in new {
            lookout::start(worker, name, changed);
        }
        places
    }

    /// Whether the client is known to have disconnected.
    pub(super) async fn has_disconnected(&mut self) -> bool {
        tokio::select! {
            biased;
            () = self.wire.await_disconnect(&mut self.proposal.request.buffer) => true,
            () = ready(()) => false,
        }
    }

    /// Notes where the request may have written.
    fn end_taking(&mut self, taking: &Taking, reply: Vec<u8>) -> BlockingEnd {
        let (command, args) = (taking.command, taking.args());
        if let Some(routes) = self.caller.node.core.routes() {
            let groups = Vec::from_iter(keys_named(&command, args).map(|it| routes.group_of(it)));
            note_involved(self.caller, self.cache, &groups, command.is_write());
        }
        BlockingEnd {
            reply,
            nanos: taking.nanos,
            is_refusal: false,
        }
    }
}
