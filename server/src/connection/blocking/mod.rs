//! Requests that wait for keys: BLPOP and similar commands.
//!
//! The request goes to the group of its keys, wrapped in `_BLOCK`. That either runs it or registers
//! this client as a waiter in the group's state (`state_machine::waiters`). The connection then
//! waits here, without holding up others, for any of these: the wake-up that the group's log rings
//! (`group::wakeups`), the timeout, `CLIENT UNBLOCK`, a change of the client's rights, the end of
//! the node, and the end of the client, which it notices by reading ahead. Requests that the client
//! sends meanwhile are queued. Pushes are sent meanwhile, and all that have arisen go before the
//! reply. That is never remembered for tracking, so an invalidation of its keys may be among them.
//!
//! A request for an idle queue stays out of the log until there may be something for it (`standby`).
//!
//! One whose keys belong to several groups, from the start or after a move, waits on this node
//! (`across`).
//!
//! `routing::blocked_request` decides what to ask when, and what the answers mean.
//!
//! **The log decides.** To end the waiting, `_UNBLOCK` is proposed. Either it finds the request
//! still waiting, and then nothing was done for it; or the request was served before, and then the
//! client gets that reply although its time was over. So no element is lost between the two.
//!
//! **Where the reply comes from.** If this node applies the group's log, the wake-up brings the
//! reply. If not, the group keeps it until `_LOOK` fetches it. The wake-up is rung for that, too;
//! as it may be lost, the connection also looks every ten seconds.
//!
//! **Keys that move to another group.** The waiter is dismissed there, and the request is made
//! again in the keys' new group. It keeps the time of its first arrival, and with it its place
//! among the waiters that moved along.
//!
//! **Failures.** If the group cannot be asked whether the request was served, the client receives
//! `-UNCERTAIN`, and the waiter is given up in the background (`abandoned_waiters`), as is that of
//! a client that has disconnected.

mod across;
mod copies;
mod deadline;
mod lookout;
mod standby;
mod taking;
mod timer;
mod waiting;

pub(super) use across::takes_across;
pub(super) use standby::{await_summoned, summon, summon_in_other_groups};
pub(super) use timer::WaitTimer;
pub use waiting::run_abandoned_waiters;

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use bailiwick_cluster::routing::blocked_request::{WaitEvent, WaitStep};
use bailiwick_frame::{Args, ErrorCode};
use bailiwick_group::attention::Condition;
use bailiwick_group::group::wakeups::{WakeReason, Wakeup};
use bailiwick_group::proposal::Proposal;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandRef, timeout_of};
use tokio::time::Instant;

use super::End;
use super::caller::Caller;
use super::measure::hot_keys::count_keys;
use super::measure::timing::note_separate;
use super::pipeline::reply_room::ReplyRoom;
use super::pushes::track::CacheChecks;
use super::routing::ask::{ask, nanos_of};
use super::wire::Wire;
use super::wire::memory::check_evicted;
use crate::clients::bump;
use deadline::WaitDeadline;
use taking::Taking;
use waiting::Waiting;

/// Events for a connection whose request waits.
pub(super) enum BlockedEvent {
    /// An event that concerns the request.
    Event(WaitEvent),
    /// The client has disconnected.
    Gone,
    /// The client's push queue has something to send.
    PushQueue,
    /// The client's rights may have changed.
    Rights,
}

/// How a request that may wait has ended.
struct BlockingEnd {
    reply: Vec<u8>,
    /// Time that it took to execute.
    nanos: u64,
    /// True if its client has lost the right to make it.
    is_refusal: bool,
}

/// A connection while its request may wait.
pub(super) struct BlockedClient<'a> {
    pub(super) caller: &'a mut Caller,
    pub(super) wire: &'a mut Wire,
    /// Has the request, and takes the bytes that arrive meanwhile.
    pub(super) proposal: &'a mut Proposal,
    pub(super) cache: &'a mut CacheChecks,
    pub(super) reply_room: &'a ReplyRoom,
    pub(super) timer: &'a mut WaitTimer,
}

impl BlockedClient<'_> {
    /// Runs the request at `at`, waiting for its keys if necessary, and returns its reply. `has_looked` is
    /// `None` if it [takes from several groups](takes_across).
    pub(super) async fn run(
        &mut self,
        command: CommandRef,
        at: usize,
        has_looked: Option<bool>,
    ) -> Result<Vec<u8>, End> {
        let end = match has_looked {
            Some(has_looked) => self.run_in_group(command, at, has_looked).await?,
            None => Box::pin(self.run_across(command, at)).await?,
        };
        let (worker, request) = (
            &self.caller.worker,
            (command, self.proposal.request.args(at)),
        );
        if end.is_refusal {
            bump(&worker.stats.commands[command.id()].rejected, 1);
            worker
                .node
                .note_error(&String::from_utf8_lossy(end.reply[1..].trim_ascii_end()));
        } else {
            count_keys(self.caller, request, end.nanos, end.reply.len(), None);
            note_separate(self.caller, request, &end.reply, end.nanos, &[]);
        }
        Ok(end.reply)
    }

    /// `has_looked` is true if a check has just found that it would wait.
    async fn run_in_group(
        &mut self,
        command: CommandRef,
        at: usize,
        has_looked: bool,
    ) -> Result<BlockingEnd, End> {
        let worker = self.caller.worker.clone();
        let (database, protocol) = (self.caller.session.database, self.caller.session.protocol);
        let args = self.proposal.request.args(at);
        let key = command.keys.indexes(args).next().map(|at| args.arg(at));
        let timeout_ms = timeout_of(&command, args, clock::now_ms());
        let wakeups = &worker.node.core.group_replicas.wakeups;
        let wakeup = wakeups.register(self.caller.client.author());
        match (timeout_ms, key, wakeup) {
            (Some(Ok(timeout_ms)), Some(key), Some(wakeup)) => {
                let session = (self.caller.client.id, database, protocol);
                wakeup.set_recipient(self.caller.client.clone());
                let mut wait = Waiting::new(&worker, wakeup, session, command, (args, key));
                wait.users = self.caller.user_names();
                self.caller.client.set_taking(command.is_write());
                let done = self.wait_for_keys(wait, timeout_ms, has_looked).await;
                self.caller.client.set_taking(false);
                self.caller.client.end_blocking();
                done
            }
            // The request cannot wait, and its reply will say why.
            _ => {
                let answered = ask(&worker, args, database, protocol).await;
                let (nanos, reply) = (nanos_of(&answered), answered.outcome.replies);
                Ok(BlockingEnd {
                    reply,
                    nanos,
                    is_refusal: false,
                })
            }
        }
    }

    /// Repeats the request until it is served or times out.
    async fn wait_for_keys(
        &mut self,
        mut wait: Waiting,
        timeout_ms: u64,
        has_looked: bool,
    ) -> Result<BlockingEnd, End> {
        let deadline = WaitDeadline::after(&self.caller.node, timeout_ms);
        // A wait without an end is logged only once anyway.
        let is_idle = std::mem::take(&mut self.caller.session.has_timed_out) && deadline.is_some();
        let (mut step, mut has_waited) = (wait.begin(has_looked, is_idle).await, false);
        loop {
            step = match step {
                WaitStep::Ask { words, group } => {
                    if has_waited && group.is_none() {
                        let request = wait.blocked_request().request();
                        // It is not refused any more, because a group may still have it as a waiter.
                        check_evicted(&self.caller.client)?;
                        self.proposal.outcome.room.release();
                        Box::pin(self.reply_room.wait(
                            self.caller,
                            self.proposal,
                            Some((wait.command, request)),
                        ))
                        .await?;
                    }
                    wait.ask(&words, group).await
                }
                WaitStep::Await { look_after } => {
                    has_waited = true;
                    let event = self.next_event(&mut wait, deadline, look_after).await;
                    self.caller.session.has_timed_out = event == Some(WaitEvent::TimeOut);
                    wait.happened(event.ok_or(End::Closed)?)
                }
                WaitStep::AwaitLog => Box::pin(wait.await_log()).await,
                WaitStep::Reply(reply) => {
                    let (command, request) = (wait.command, wait.blocked_request());
                    let args = request.request();
                    if ErrorCode::of_reply(&reply) == Some(ErrorCode::CrossSlot)
                        && takes_across(self.caller, command, args)
                    {
                        // A move has divided its keys, and it is a waiter nowhere.
                        let taking = Taking::new(self.caller, command, args);
                        drop(wait);
                        return Box::pin(self.wait_across(taking, deadline)).await;
                    }
                    return Ok(BlockingEnd {
                        is_refusal: request.is_refusal(&reply),
                        nanos: wait.nanos,
                        reply,
                    });
                }
                WaitStep::Close => return Err(End::Closed),
            };
        }
    }

    /// Waits for the next event that concerns a waiting request, and shows the client as blocked;
    /// `None` if the client has disconnected.
    async fn next_event(
        &mut self,
        wait: &mut Waiting,
        deadline: Option<WaitDeadline>,
        look_after: Duration,
    ) -> Option<WaitEvent> {
        let client = self.caller.client.clone();
        client.begin_blocking();
        let mut now = Instant::now();
        let mut look_at = now + look_after;
        loop {
            // A command that takes a right away waits until this check is done.
            let changes = client.rights_changes();
            if let Some(reason) = self.refusal_of(wait.command, wait.blocked_request().request()) {
                return Some(WaitEvent::Refused { reason });
            }
            client.note_rights(changes);
            let recheck_at = wait.recheck_at().filter(|at| *at < look_at);
            let pause = recheck_at.unwrap_or(look_at).duration_since(now);
            match self.listen(wait.wakeup(), deadline, pause).await {
                BlockedEvent::Event(WaitEvent::Look) if recheck_at.is_some() => {
                    Box::pin(wait.recheck()).await
                }
                // While this node applies the log of the group, the wake-up is certain and needs no
                // check.
                BlockedEvent::Event(WaitEvent::Look) if wait.is_looked_after() => {
                    look_at = Instant::now() + look_after
                }
                // A node that polls may always have a notice pending, which must not hide the end
                // of the wait.
                BlockedEvent::Event(event @ WaitEvent::Woken(WakeReason::Look)) => {
                    let is_over = deadline.is_some_and(|it| it.has_passed());
                    let event = if is_over { WaitEvent::TimeOut } else { event };
                    let is_gone =
                        wait.blocked_request().asks() > 1 && self.has_disconnected().await;
                    return (!is_gone).then_some(event);
                }
                BlockedEvent::Event(event) => return Some(event),
                BlockedEvent::Gone => return None,
                BlockedEvent::Rights => {}
                BlockedEvent::PushQueue => self.wire.send_pushes(self.caller).await.ok()?,
            }
            now = Instant::now();
        }
    }

    /// Returns the error that ends a request if its client may no longer make it.
    fn refusal_of(&self, command: CommandRef, request: Args<'_>) -> Option<String> {
        let denied = self.caller.session.login.denies(command, request)?;
        Some(self.caller.deny(denied, command, request).to_string())
    }

    pub(super) async fn listen(
        &mut self,
        wakeup: &Wakeup,
        deadline: Option<WaitDeadline>,
        look_after: Duration,
    ) -> BlockedEvent {
        let client = self.caller.client.clone();
        let worker = self.caller.worker.clone();
        // The element that room was made for has gone to another client.
        self.proposal.outcome.room.release();
        // These need no registration: whoever causes them wakes the client's task.
        let order = poll_fn(|_| {
            if client.take_rights_change() {
                Poll::Ready(BlockedEvent::Rights)
            } else if let Some(with_error) = client.unblock_order() {
                Poll::Ready(BlockedEvent::Event(WaitEvent::Ordered { with_error }))
            } else if worker.node.attention.has(Condition::Closing) {
                Poll::Ready(BlockedEvent::Event(WaitEvent::Shutdown))
            } else {
                Poll::Pending
            }
        });
        let push_queue = poll_fn(|_| match client.push_queue.has_pending() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        });
        tokio::select! {
        biased;
        call = wakeup.woken() => BlockedEvent::Event(WaitEvent::Woken(call)),
        event = order => event,
        event = self.timer.next_event(deadline.as_ref(), look_after) => BlockedEvent::Event(event),
        () = push_queue => BlockedEvent::PushQueue,
        () = self.wire.await_disconnect(&mut self.proposal.request.buffer) => BlockedEvent::Gone}
    }
}
