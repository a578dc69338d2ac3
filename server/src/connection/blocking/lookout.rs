//! The lookout of a line of requests (`node::wait_lines`): it learns when their key has something,
//! and calls as many of them as that is enough for. It takes nothing, so it may be wrong, late or
//! lost without harm to an element.
//!
//! If this node applies the log of the key's group, the lookout reads its own copy after each change
//! of the key. Otherwise it is a waiter in the group's state, which survives elections and follows a
//! move like any other. That waiter outlasts the requests for a while, so workers that poll empty
//! queues write nothing after their first wait.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bailiwick_cluster::routing::blocked_request::{
    ASK_AGAIN, BlockingContext, WaitEvent, WaitStep, is_null, is_turned_away,
};
use bailiwick_frame::{ErrorCode, Protocol, ReplyRef, RequestBuf};
use bailiwick_group::group::Group;
use bailiwick_keyspace::AccessClock;
use bailiwick_state_machine::commands::{ALL_REQUESTS, Counters, lookup_logged, supplied_here};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::waiting::{LOOK_AGAIN, Waiting, ask_after};
use crate::connection::routing::ask::ask;
use crate::node::wait_lines::{LONGEST_CALL, LineName};
use crate::worker::Worker;

/// Time for which a waiter stays in the state after the last request has left its line.
const LINGER: Duration = Duration::from_secs(10);
/// Time for which nobody is called for a locked key. The lock is probably that of a request that
/// takes the element.
const LOCK_PATIENCE: Duration = Duration::from_millis(20);

/// The line was empty, and has been removed.
struct Retired;

/// What this node's copy of a group says about the key.
enum LocalSight {
    Supply {
        count: usize,
        is_locked: bool,
    },
    /// A script holds the state.
    Held,
    /// The key is elsewhere, or the copy is not kept up to date.
    Unknown,
}

struct Lookout {
    worker: Rc<Worker>,
    name: LineName,
    words: RequestBuf,
    /// Notified when the line changes, and when the key does in a copy of this node.
    changed: Arc<Notify>,
}

/// Starts the lookout of a new line on this thread.
pub(super) fn start(worker: &Rc<Worker>, name: LineName, changed: Arc<Notify>) {
    let lookout = Lookout {
        worker: worker.clone(),
        words: RequestBuf::of(name.1.iter().map(|word| &**word)),
        name,
        changed,
    };
    tokio::task::spawn_local(async move { while lookout.round().await.is_ok() {} });
}

impl Lookout {
    fn key(&self) -> &[u8] {
        self.words.get(0).arg(1)
    }

    async fn round(&self) -> Result<(), Retired> {
        self.retire_after(Duration::ZERO)?;
        if let Some(group) = self.local_group() {
            self.watch(&group).await?;
        }
        let lines = &self.worker.node.wait_lines;
        let ended_before = lines.ended_calls(&self.name);
        let asked = ask(
            &self.worker,
            self.words.get(0),
            self.name.0,
            Protocol::Resp2,
        );
        let mut reply = Box::pin(asked).await.outcome.replies;
        let mut used = lines.ended_calls(&self.name) - ended_before;
        if is_null(&reply) {
            let sight = self.local_group().map(|group| self.sight_in(&group));
            if !matches!(sight, None | Some(LocalSight::Unknown)) {
                return Ok(());
            }
            (reply, used) = (Box::pin(self.wait_in_log()).await?, 0);
        }
        if reply.is_empty()
            || is_turned_away(&reply)
            || ErrorCode::of_reply(&reply).is_some_and(ErrorCode::is_uncertain)
        {
            sleep(ASK_AGAIN).await;
            return Ok(());
        }
        // The requests will meet any other error themselves.
        let count = ReplyRef::integer(&reply).map_or(1, |it| it as usize);
        self.call(if count == ALL_REQUESTS {
            count
        } else {
            count.saturating_sub(used)
        });
        self.await_change(LONGEST_CALL).await;
        Ok(())
    }

    fn retire_after(&self, after: Duration) -> Result<(), Retired> {
        match self.worker.node.wait_lines.retire(&self.name, after) {
            true => Err(Retired),
            false => Ok(()),
        }
    }

    fn call(&self, supply: usize) {
        let node = &self.worker.node;
        (node.wait_lines).call(&self.name, supply, &node.core.group_replicas.wakeups);
    }

    async fn await_change(&self, at_most: Duration) {
        let _ = timeout(at_most, self.changed.notified()).await;
    }

    fn local_group(&self) -> Option<Arc<Group>> {
        let id = self.worker.owner_of(self.key());
        self.worker.node.core.group_replicas.get(id)
    }

    fn sight_in(&self, group: &Group) -> LocalSight {
        if !group.standing().serves() || group.lacks_keys() {
            return LocalSight::Unknown;
        }
        let Some(state) = group.state_unless_held() else {
            return LocalSight::Held;
        };
        if self.name.0 >= state.keyspace.databases() {
            return LocalSight::Unknown;
        }
        let (clock, counters) = (AccessClock::default(), Counters::default());
        let context = state.read_context(self.name.0, group.time_ms(&state), &clock, &counters);
        let is_locked = state.authority.lock_on(self.key()).is_some();
        match supplied_here(&context, self.words.get(0)) {
            Some(count) => LocalSight::Supply { count, is_locked },
            None => LocalSight::Unknown,
        }
    }

    /// Watches this node's copy of a group, as long as that shows the key.
    async fn watch(&self, group: &Arc<Group>) -> Result<(), Retired> {
        let _place = (group.standby()).add_lookout((self.name.0, self.key()), self.changed.clone());
        let mut locked_since = None;
        loop {
            // Also the interval at which it checks that the copy is still kept up to date.
            let mut pause = LONGEST_CALL;
            match self.sight_in(group) {
                LocalSight::Unknown => return Ok(()),
                LocalSight::Held => pause = LOOK_AGAIN,
                LocalSight::Supply { count, is_locked } => {
                    locked_since = is_locked.then(|| locked_since.unwrap_or_else(Instant::now));
                    match locked_since {
                        Some(since) if count > 0 && since.elapsed() < LOCK_PATIENCE => {
                            pause = LOCK_PATIENCE
                        }
                        _ => self.call(count),
                    }
                }
            }
            self.await_change(pause).await;
            self.retire_after(Duration::ZERO)?;
            let is_current = self.local_group().is_some_and(|it| Arc::ptr_eq(&it, group));
            if !is_current {
                return Ok(());
            }
        }
    }

    /// Waits in the state of the key's group, and returns the reply; an empty one to start again. A
    /// waiter that stays behind is removed in the background.
    async fn wait_in_log(&self) -> Result<Vec<u8>, Retired> {
        let (worker, args) = (&self.worker, self.words.get(0));
        let wakeup = worker.node.core.group_replicas.wakeups.register(0);
        let (Some(wakeup), Ok(command)) = (wakeup, lookup_logged(args)) else {
            return Ok(Vec::new());
        };
        let session = (0, self.name.0, Protocol::Resp2);
        let mut wait = Waiting::new(worker, wakeup, session, command, (args, self.key()));
        let mut step = wait.begin(true, false).await;
        loop {
            step = match step {
                WaitStep::Ask { words, group } => wait.ask(&words, group).await,
                WaitStep::Await { look_after } => {
                    if let Ok(reason) = timeout(look_after, wait.wakeup().woken()).await {
                        step = wait.happened(WaitEvent::Woken(reason));
                        continue;
                    }
                    self.retire_after(LINGER)?;
                    // A notification may have been lost. Unlike `_LOOK`, this is no entry in the log.
                    let request = wait.blocked_request();
                    let (words, group) = (request.inquiry(), request.group());
                    match &ask_after(worker, &words, group).await.outcome.replies[..] {
                        b":1\r\n" => WaitStep::Await { look_after },
                        _ if worker.owner_of(self.key()) != group => return Ok(Vec::new()),
                        _ => wait.happened(WaitEvent::Look),
                    }
                }
                WaitStep::Reply(reply) => return Ok(reply),
                WaitStep::AwaitLog | WaitStep::Close => return Ok(Vec::new()),
            };
        }
    }
}
