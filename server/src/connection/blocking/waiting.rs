//! A request that may wait in a group's state. This module carries out the steps that its
//! [`BlockedRequest`] decides on.
//!
//! A `Waiting` that is dropped before it is settled leaves an [`AbandonedWaiter`], so that nothing
//! stays behind in the group.

use std::rc::Rc;
use std::time::Duration;

use bailiwick_authority::authority::NotServed;
use bailiwick_cluster::routing::abandoned_waiter::AbandonedWaiter;
use bailiwick_cluster::routing::blocked_request::{
    BlockedRequest, BlockingContext, WaitEvent, WaitStep,
};
use bailiwick_frame::{Args, Protocol, ReplyRef, RequestBuf};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::group::wakeups::Wakeup;
use bailiwick_group::proposal::Proposal;
use bailiwick_replication::GroupId;
use bailiwick_runtime::rare;
use bailiwick_state_machine::author::UserNames;
use bailiwick_state_machine::commands::{Blocked, CommandRef, Unblocked, recheck_of};
use bailiwick_state_machine::waiters::WaiterId;
use tokio::time::Instant;

use super::standby::{StandingBy, catch_up};
use crate::connection::routing::ask::{ask, ask_to_take, internal, nanos_of, prepared};
use crate::connection::routing::join::all;
use crate::connection::wire::memory::await_repayment;
use crate::node::Shutdown;
use crate::worker::Worker;

/// Interval between two checks that a script has released a group's state.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Bounds of the time between two checks for idle entries, each of which is an entry in the log.
const RECHECK_MIN: Duration = Duration::from_millis(100);
const RECHECK_MAX: Duration = Duration::from_secs(5);

/// The time until the next check for idle entries, if a group has named this one.
pub(super) fn recheck_after(wait_ms: Option<i64>) -> Duration {
    let wait_ms = wait_ms.and_then(|it| u64::try_from(it).ok());
    let wait = wait_ms.map_or(RECHECK_MAX, Duration::from_millis);
    wait.clamp(RECHECK_MIN, RECHECK_MAX)
}

/// A request that may wait in a group's state.
pub(crate) struct Waiting {
    worker: Rc<Worker>,
    blocked_request: BlockedRequest,
    pub(crate) command: CommandRef,
    client: u64,
    pub(crate) users: UserNames,
    database: usize,
    protocol: Protocol,
    /// Time that it took to execute.
    pub(crate) nanos: u64,
    /// For XREADGROUP with CLAIM: when to check for idle entries, and the request that does it.
    recheck: Option<Box<(Instant, RequestBuf)>>,
    standing_by: Option<StandingBy>,
}

impl Waiting {
    pub(crate) fn new(
        worker: &Rc<Worker>,
        wakeup: Wakeup,
        (client, database, protocol): (u64, usize, Protocol),
        command: CommandRef,
        (args, key): (Args<'_>, &[u8]),
    ) -> Self {
        Self {
            worker: worker.clone(),
            blocked_request: BlockedRequest::new(wakeup, protocol, command, (args, key)),
            command,
            client,
            users: UserNames::default(),
            database,
            protocol,
            nanos: 0,
            recheck: recheck_of(&command, args)
                .map(|words| Box::new((Instant::now() + RECHECK_MIN, words))),
            standing_by: None,
        }
    }

    /// Returns the first step. `is_idle` is true if the request is likely to find nothing in time.
    pub(crate) async fn begin(&mut self, has_looked: bool, is_idle: bool) -> WaitStep {
        let (worker, request) = (&self.worker, &mut self.blocked_request);
        let id = worker.owner_of(request.key());
        if let Some(group) = worker.node.core.group_replicas.get(id) {
            if is_idle {
                let how = (self.database, self.command);
                self.standing_by = match Box::pin(catch_up(worker, &group)).await {
                    Ok(true) => StandingBy::begin(group.clone(), how, request),
                    Ok(false) => None,
                    Err(reply) => return WaitStep::Reply(reply),
                };
            }
            if let Some(standing_by) = &self.standing_by {
                return request.stand_by(id, &standing_by.place);
            }
            if group.standby().is_in_use()
                && let Some(state) = group.state_unless_held()
                && let Some(arrival_ms) = group.standby().arrival_behind(group.time_ms(&state))
            {
                request.arrive_at(arrival_ms);
            }
        }
        request.begin(has_looked, &**worker)
    }

    /// Executes a request, and returns the next step.
    pub(crate) async fn ask(&mut self, words: &RequestBuf, group: Option<GroupId>) -> WaitStep {
        let worker = self.worker.clone();
        let answered = match group {
            Some(group) => {
                rare::delay_async("waiter-follow-up").await;
                ask_after(&worker, words, group).await
            }
            None => {
                let mut asking = prepared(&worker, words.get(0), self.database, self.protocol);
                asking.1.request.client = self.client;
                asking.1.request.users.clone_from(&self.users);
                let answered = ask_to_take(&worker, asking).await;
                self.nanos += nanos_of(&answered);
                answered
            }
        };
        self.standing_by = None;
        rare::delay_async("waiter-answered").await;
        // The next step looks the waiter up in the state. A script may hold that for long, and this
        // thread must not block, since it serves others.
        let reply = &answered.outcome.replies;
        let needs_state = matches!(Blocked::of_reply(reply), Blocked::Waits { .. })
            || Unblocked::of_reply(reply) == Unblocked::Gone;
        // After a move, `_UNBLOCK` also goes to another group than the one in which it waited.
        let waited_in = group.map(|_| self.blocked_request.group());
        let is_held = || {
            let replicas = &worker.node.core.group_replicas;
            let asked = replicas.get(answered.request.target);
            let earlier = waited_in.and_then(|it| replicas.get(it));
            let mut both = asked.into_iter().chain(earlier);
            both.any(|group_replica| group_replica.state_unless_held().is_none())
        };
        while needs_state && is_held() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        let blocked_request = &mut self.blocked_request;
        // An open prefix only refuses, so a waiter can only be where it was.
        let group = answered
            .request
            .target
            .group()
            .unwrap_or(blocked_request.group());
        let step = blocked_request.answered(group, &answered.outcome.replies, &*worker);
        worker.recycle(answered);
        step
    }

    /// Waits until this node's copy of the log tells the outcome, and returns the last step.
    pub(super) async fn await_log(&mut self) -> WaitStep {
        let timeout_ms = self.worker.node.settings.load().request_timeout_ms;
        let deadline = Instant::now() + Duration::from_millis(timeout_ms);
        let (mut orders, mut is_told) = (self.worker.node.shutdown_orders(), false);
        loop {
            let event = tokio::select! {
                biased;
                reason = self.wakeup().woken() => WaitEvent::Woken(reason),
                _ = orders.wait_for(|order| *order != Shutdown::No), if !is_told => WaitEvent::Shutdown,
                () = tokio::time::sleep_until(deadline) => WaitEvent::TimeOut,
            };
            is_told |= event == WaitEvent::Shutdown;
            let step = self.happened(event);
            if !matches!(step, WaitStep::AwaitLog) {
                return step;
            }
        }
    }

    /// Returns the time at which [`Waiting::recheck`] is due, if the request needs it.
    pub(super) fn recheck_at(&self) -> Option<Instant> {
        self.recheck.as_ref().map(|recheck| recheck.0)
    }

    /// Has the group serve the request if an entry has become idle; the wake-up then rings as usual.
    pub(super) async fn recheck(&mut self) {
        let Some((due, words)) = self.recheck.as_deref_mut() else {
            return;
        };
        let answered = ask(&self.worker, words.get(0), self.database, self.protocol).await;
        *due = Instant::now() + recheck_after(ReplyRef::integer(&answered.outcome.replies));
    }

    pub(super) fn happened(&mut self, event: WaitEvent) -> WaitStep {
        self.blocked_request.happened(event, &*self.worker)
    }

    pub(super) fn blocked_request(&self) -> &BlockedRequest {
        &self.blocked_request
    }

    pub(super) fn wakeup(&self) -> &Wakeup {
        self.blocked_request.wakeup()
    }

    /// Whether the wake-up is certain to ring when the request is served.
    pub(super) fn is_looked_after(&self) -> bool {
        let Some(standing_by) = &self.standing_by else {
            return self.blocked_request.is_looked_after(&*self.worker);
        };
        if !standing_by.is_looked_after() {
            standing_by.place.summon();
        }
        true
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Some(mut abandoned_waiter) = self.blocked_request.left_behind() {
            abandoned_waiter.leave_dropped_group(&*self.worker);
            let author = self.wakeup().id().author();
            self.worker.node.notifications.tracking.doubt(author.number);
            self.worker
                .abandoned_waiters
                .add(abandoned_waiter, Instant::now());
        }
    }
}

impl BlockingContext for Worker {
    fn is_dropped(&self, group: GroupId) -> bool {
        self.node.core.is_dropped(group)
    }

    fn owner_of(&self, key: &[u8]) -> GroupId {
        let routes = self.node.core.routes();
        routes.map_or(ROOT_GROUP, |routes| routes.group_of(key))
    }

    fn waits_in(&self, group: GroupId, id: WaiterId) -> bool {
        let group_replica = self.node.core.group_replicas.get(group);
        group_replica.is_some_and(|group_replica| group_replica.state().waiters.get(id).is_some())
    }

    fn takes_part(&self, group: GroupId) -> bool {
        let group_replica = self.node.core.group_replicas.get(group);
        group_replica.is_some_and(|group_replica| group_replica.standing().takes_part())
    }
}

/// Sends a group a command about a waiter.
pub(super) async fn ask_after(
    worker: &Rc<Worker>,
    words: &RequestBuf,
    group: GroupId,
) -> Box<Proposal> {
    let (ticket, mut proposal) = internal(worker, group.into(), words, 0);
    loop {
        proposal = ticket.submit(proposal).await;
        // The long replies of other clients have filled the answer.
        let first = proposal.outcome.unserved.first();
        if first.is_none_or(|it| it.not_served != NotServed::Postponed) {
            return proposal;
        }
        proposal.outcome.ask_again();
        await_repayment(worker, &proposal).await;
    }
}

/// Gives up the waiters that a thread's connections leave behind.
pub async fn run_abandoned_waiters(worker: Rc<Worker>) {
    loop {
        let (group, due) = worker.abandoned_waiters.take_due().await;
        tokio::task::spawn_local(give_up_batch(worker.clone(), group, due));
    }
}

async fn give_up_batch(worker: Rc<Worker>, group: GroupId, due: Vec<AbandonedWaiter>) {
    let answers = all(due.iter().map(|waiter| give_up(&worker, waiter))).await;
    let timeout_ms = worker.node.settings.load().request_timeout_ms;
    let request_timeout = Duration::from_millis(timeout_ms);
    for (mut waiter, answered) in due.into_iter().zip(answers) {
        if let Some(rest) = waiter.rest(&answered.outcome.replies, request_timeout) {
            waiter.leave_dropped_group(&*worker);
            worker.abandoned_waiters.add(waiter, Instant::now() + rest);
        }
    }
    worker.abandoned_waiters.end_batch(group);
}

/// Removes a waiter from the group where it is known to wait, and from the one that has its key
/// now.
async fn give_up(worker: &Rc<Worker>, waiter: &AbandonedWaiter) -> Box<Proposal> {
    let words = waiter.words();
    let answered = ask_after(worker, &words, waiter.group()).await;
    match waiter.who_else(&answered.outcome.replies, &**worker) {
        Some(owner) => ask_after(worker, &words, owner).await,
        None => answered,
    }
}
