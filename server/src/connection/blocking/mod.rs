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
use bailiwick_replication::GroupId;
use bailiwick_settings::clock;
use bailiwick_state_machine::commands::{CommandRef, lookup, timeout_of};
use tokio::io::Interest;
use tokio::time::Instant;

use super::routing::ask::{ask, nanos_of};
use super::{Connection, End, READ_MAX_BYTES, stream_of};
use crate::clients::bump;
use crate::worker::READ_BYTES;
use deadline::WaitDeadline;
use taking::Taking;
use waiting::Waiting;

/// Maximum read-ahead from a waiting client. Beyond it, the node only checks whether the client is
/// still connected.
const READ_AHEAD_BYTES: usize = READ_MAX_BYTES;
/// Interval between these checks.
const LOOK_AFTER: Duration = Duration::from_millis(100);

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

impl Connection {
    /// Runs the request at `request`, waiting for its keys if necessary, and writes its reply.
    /// `has_looked` is true if a check has just found that it would wait.
    pub(super) async fn run_blocking(
        &mut self,
        request: usize,
        has_looked: bool,
    ) -> Result<(), End> {
        let worker = self.guard.worker.clone();
        let (database, protocol) = (self.session.database, self.session.protocol);
        let proposal = self.proposal.as_ref().expect("nothing is under way");
        let args = proposal.request.args(request);
        // It was looked up before, so this cannot fail.
        let Ok(command) = lookup(args) else {
            return Ok(());
        };
        let key = command.keys.indexes(args).next().map(|at| args.arg(at));
        let timeout_ms = timeout_of(&command, args, clock::now_ms());
        let wakeup = worker
            .node
            .core
            .group_replicas
            .wakeups
            .register(self.guard.client.author());
        let end = match (timeout_ms, key, wakeup) {
            (Some(Ok(timeout_ms)), Some(key), Some(wakeup)) => {
                let session = (self.guard.client.id, database, protocol);
                wakeup.set_recipient(self.guard.client.clone());
                let wait = Waiting::new(&worker, wakeup, session, command, (args, key));
                self.guard.client.set_taking(command.is_write());
                let done = self.wait_for_keys(wait, timeout_ms, has_looked).await;
                self.guard.client.set_taking(false);
                self.guard.client.end_blocking();
                done?
            }
            // The request cannot wait, and its reply will say why.
            _ => {
                let mut answered = ask(&worker, args, database, protocol).await;
                BlockingEnd {
                    reply: std::mem::take(&mut answered.outcome.replies),
                    nanos: nanos_of(&answered),
                    is_refusal: false,
                }
            }
        };
        self.answer_blocking(command, request, &end);
        Ok(())
    }

    /// Counts a request that has ended, and writes its reply.
    fn answer_blocking(&mut self, command: CommandRef, request: usize, end: &BlockingEnd) {
        let (worker, reply, nanos) = (self.guard.worker.clone(), &end.reply, end.nanos);
        if end.is_refusal {
            // It has not run.
            bump(&worker.stats.commands[command.id()].rejected, 1);
            let text = String::from_utf8_lossy(reply[1..].trim_ascii_end()).into_owned();
            worker.node.note_error(&text);
        } else {
            let proposal = self.proposal.as_ref().expect("nothing is under way");
            self.count_keys(
                (command, proposal.request.args(request)),
                nanos,
                reply.len(),
                None,
            );
            self.note_blocking(command, request, reply, nanos, &[]);
        }
        let mut replies = std::mem::take(&mut self.proposal().outcome.replies);
        self.carry_pushes_before(replies.len(), &mut replies);
        self.proposal().outcome.replies = replies;
        self.reply_to(command, reply);
    }

    /// Records the statistics of a request that has been answered.
    pub(super) fn note_blocking(
        &mut self,
        command: CommandRef,
        request: usize,
        reply: &[u8],
        nanos: u64,
        across: &[GroupId],
    ) {
        let worker = self.guard.worker.clone();
        worker.stats.ran(command.id(), 1, nanos);
        let proposal = self.proposal.as_ref().expect("nothing is under way");
        let args = proposal.request.args(request);
        let client = Some(&*self.guard.client);
        worker
            .node
            .note_slow((command, args), nanos / 1000, client, across);
        worker.node.note_run_time(command, nanos);
        if let Some(text) = reply.strip_prefix(b"-") {
            bump(&worker.stats.commands[command.id()].failed, 1);
            let text = String::from_utf8_lossy(text.trim_ascii_end()).into_owned();
            worker.node.note_error(&text);
        }
    }

    /// Repeats the request until it is served or times out.
    async fn wait_for_keys(
        &mut self,
        mut wait: Waiting,
        timeout_ms: u64,
        has_looked: bool,
    ) -> Result<BlockingEnd, End> {
        let deadline = WaitDeadline::after(&self.guard.worker.node, timeout_ms);
        // A wait without an end is logged only once anyway.
        let is_idle = std::mem::take(&mut self.session.has_timed_out) && deadline.is_some();
        let (mut step, mut has_waited) = (wait.begin(has_looked, is_idle).await, false);
        loop {
            step = match step {
                WaitStep::Ask { words, group } => {
                    if has_waited && group.is_none() {
                        let request = wait.blocked_request().request();
                        Box::pin(self.await_room_again(wait.command, request)).await?;
                    }
                    wait.ask(&words, group).await
                }
                WaitStep::Await { look_after } => {
                    has_waited = true;
                    let event = self.next_event(&mut wait, deadline, look_after).await;
                    self.session.has_timed_out = event == Some(WaitEvent::TimeOut);
                    wait.happened(event.ok_or(End::Closed)?)
                }
                WaitStep::AwaitLog => Box::pin(wait.await_log()).await,
                WaitStep::Reply(reply) => {
                    let (command, request) = (wait.command, wait.blocked_request());
                    let args = request.request();
                    if ErrorCode::of_reply(&reply) == Some(ErrorCode::CrossSlot)
                        && self.takes_across(command, args)
                    {
                        // A move has divided its keys, and it is a waiter nowhere.
                        let taking = Taking::new(&self.guard.worker, &self.session, command, args);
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
        let client = self.guard.client.clone();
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
                BlockedEvent::PushQueue => self.send_pushes().await.ok()?,
            }
            now = Instant::now();
        }
    }

    /// Returns the error that ends a request if its client may no longer make it.
    fn refusal_of(&self, command: CommandRef, request: Args<'_>) -> Option<String> {
        let denied = self.session.user.denies(command, request)?;
        Some(self.deny(denied, command, request).to_string())
    }

    pub(super) async fn listen(
        &mut self,
        wakeup: &Wakeup,
        deadline: Option<WaitDeadline>,
        look_after: Duration,
    ) -> BlockedEvent {
        let client = self.guard.client.clone();
        let worker = self.guard.worker.clone();
        // The element that room was made for has gone to another client.
        self.proposal().outcome.room.release();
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
        let mut timer = std::mem::take(&mut self.wait_timer);
        let event = tokio::select! {
            biased;
            call = wakeup.woken() => BlockedEvent::Event(WaitEvent::Woken(call)),
            event = order => event,
            event = timer.next_event(deadline.as_ref(), look_after) => BlockedEvent::Event(event),
            () = push_queue => BlockedEvent::PushQueue,
            () = self.watch_client() => BlockedEvent::Gone,
        };
        self.wait_timer = timer;
        event
    }

    /// Reads ahead until the client disconnects.
    async fn watch_client(&mut self) {
        let stream = stream_of(&mut self.socket);
        loop {
            let proposal = self.proposal.as_mut().expect("nothing is under way");
            if proposal.request.buffer.len() >= READ_AHEAD_BYTES {
                match stream.ready(Interest::READABLE).await {
                    Ok(ready) if !ready.is_read_closed() => tokio::time::sleep(LOOK_AFTER).await,
                    _ => return,
                }
                continue;
            }
            // Most clients send nothing while they wait, and so need no buffer.
            let is_readable = poll_fn(|context| stream.poll_read_ready(context));
            if is_readable.await.is_err() {
                return;
            }
            proposal.request.buffer.reserve(READ_BYTES);
            let buffer = &mut proposal.request.buffer;
            match poll_fn(|context| stream.poll_receive(context, buffer)).await {
                Ok(0) | Err(_) => return,
                Ok(received) => {
                    let received = received as u64;
                    bump(&self.guard.worker.stats.received_bytes, received);
                    bump(&self.guard.client.received_bytes, received);
                }
            }
        }
    }
}
