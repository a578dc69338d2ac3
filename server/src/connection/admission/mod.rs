//! Admission: whether a request may run now.
//!
//! *Invariant: the check has no effects.* So it can be made for any request of the pipeline, ahead of
//! its turn or several times, and a request that passes it needs no other path whatever is in force.

mod busy;
mod cold_values;
mod early_pubsub;
mod throttle;

pub(super) use busy::{answer_stats, busy_group};
pub(super) use early_pubsub::await_pubsub;
pub(super) use throttle::refusal_for_memory;

use std::time::Duration;

use bailiwick_cluster::routing::Route;
use bailiwick_frame::Args;
use bailiwick_group::attention::Condition;
use bailiwick_group::group::{ROOT_GROUP, RunningScript};
use bailiwick_settings::clock;
use bailiwick_state_machine::acl::Denied;
use bailiwick_state_machine::commands::{CommandError, CommandRef, Flag, Handler, NodeCommand};

use super::caller::Caller;
use super::pushes::{listens, runs_while_listening};
use super::routing::route_now;
use super::transaction::is_exec;
use super::wire::foreign::is_http_header;
use crate::node::Node;
use crate::session::Queued;
use cold_values::{Fetched, Unfetched};
use throttle::Throttled;

/// Why a request does not run now.
pub(super) enum Obstacle {
    /// It has not had its turn under `MAXOPS` yet, or its values have not been fetched.
    Unprepared,
    /// It is refused, and so is the transaction that it was to be part of.
    Refused(CommandError),
    /// Its user may not make it.
    Denied(CommandRef, Denied),
    /// It is part of the transaction that the client has begun.
    InTransaction(CommandRef),
    /// It is FUNCTION STATS, and this script holds the state.
    AsksAbout(Box<RunningScript>),
    /// `CLIENT PAUSE` applies to it.
    Paused { until_ms: i64 },
    /// It calls a function or script in a group that may have missed a change of them.
    Unconfirmed,
    /// It is a sign of HTTP.
    Http,
}

/// What has been prepared for the requests of the pipeline.
#[derive(Default)]
pub(super) struct Admission {
    /// `None` if `MAXOPS` lets all of them run.
    throttled: Option<Box<Throttled>>,
    /// `None` if all have their values in memory.
    unfetched: Option<Box<Unfetched>>,
    /// The values that were fetched last, which stay in memory meanwhile.
    pub(super) fetched: Option<Box<Fetched>>,
}

impl Admission {
    /// Whether only the user's rules and the [node](Caller::needs_attention) can keep a request out.
    #[inline]
    pub(super) fn is_prepared(&self) -> bool {
        self.throttled.is_none() && self.unfetched.is_none()
    }

    #[inline]
    pub(super) fn end_pipeline(&mut self) {
        *self = Self::default();
    }

    /// Checks the request at `at`, for which a lookup has `found` this. Returns its command.
    #[inline]
    pub(super) fn check(
        &self,
        caller: &Caller,
        at: usize,
        found: Result<CommandRef, CommandError>,
        args: Args<'_>,
    ) -> Result<CommandRef, Obstacle> {
        if !self.is_prepared() {
            self.check_values(at)?;
            self.check_turn(at)?;
        }
        let command = found.map_err(|error| match is_http_header(args) {
            true => Obstacle::Http,
            false => Obstacle::Refused(error),
        })?;
        if caller.needs_attention() {
            check_conditions(caller, command, args)?;
        }
        match caller.session.login.denies(command, args) {
            Some(denied) => Err(Obstacle::Denied(command, denied)),
            None => Ok(command),
        }
    }
}

/// Checks a request against the rare states of the node and of the session.
#[inline(never)]
fn check_conditions(caller: &Caller, command: CommandRef, args: Args<'_>) -> Result<(), Obstacle> {
    let (node, session) = (&caller.node, &caller.session);
    if !session.login.is_authenticated && !command.has(Flag::NoAuth) {
        return Err(Obstacle::Refused(CommandError::text(
            "NOAUTH Authentication required.",
        )));
    }
    if node.attention.has(Condition::Loading) && !command.has(Flag::Loading) {
        return Err(Obstacle::Refused(node.why_not_ready()));
    }
    if session.only_listens() && !runs_while_listening(&command) {
        return Err(Obstacle::Refused(listens(&command)));
    }
    if node.attention.has(Condition::Scripted) {
        busy::check(caller, command, args)?;
    }
    if session.queued.is_some() && !runs_in_multi(&command) {
        return Err(Obstacle::InTransaction(command));
    }
    paused_until_ms(caller, &command, args)
        .map_or(Ok(()), |until_ms| Err(Obstacle::Paused { until_ms }))
}

/// Waits for the end of a pause.
pub(super) async fn await_pause(node: &Node, until_ms: i64) {
    let ended = node.pause.ended.notified();
    // The pause may have ended since the request was checked, and that is not signalled again.
    if !node.pause.is_over(clock::monotonic_ms()) {
        let left_ms = (until_ms - clock::monotonic_ms()).max(0) as u64;
        let _ = tokio::time::timeout(Duration::from_millis(left_ms), ended).await;
    }
}

fn paused_until_ms(caller: &Caller, command: &CommandRef, args: Args<'_>) -> Option<i64> {
    let node = &caller.node;
    if !node.attention.has(Condition::Paused) {
        return None;
    }
    let now_ms = clock::monotonic_ms();
    if node.pause.is_over(now_ms) {
        node.attention.set(Condition::Paused, false);
        return None;
    }

    // As in Redis, messages count as writes: a pause holds up everything that other nodes would
    // receive.
    let publishes = command.has(Flag::Publishes);
    let has_queued_write = |queued: &Queued| {
        let mut steps = queued.steps.iter();
        steps.any(|step| may_write(caller, step.command, queued.arguments.get(step.request)))
    };
    let writes = may_write(caller, *command, args)
        || publishes
        || is_exec(*command) && caller.session.queued.as_ref().is_some_and(has_queued_write);
    node.pause.until_ms(writes, now_ms)
}

/// Whether a request may change keys. A script declared as read-only cannot, and SCRIPT LOAD is
/// logged without changing any.
fn may_write(caller: &Caller, command: CommandRef, args: Args<'_>) -> bool {
    if command.changes_scripts() && !command.changes_libraries() {
        return false;
    }
    if !command.is_write() || !command.runs_script() {
        return command.is_write() || command.has(Flag::Write);
    }
    let node = &caller.node;
    let target = match route_now(node, &command, args) {
        Route::To(target) => target,
        _ => ROOT_GROUP.into(),
    };
    let group = node.core.group_replicas.get(target);
    let state = group.as_ref().and_then(|it| it.state_unless_held());
    !state.is_some_and(|state| state.scripts.only_reads(&command, args))
}

/// Whether a command runs at once between MULTI and EXEC instead of being queued.
fn runs_in_multi(command: &CommandRef) -> bool {
    matches!(
        command.handler,
        Handler::Node(
            NodeCommand::Exec
                | NodeCommand::Discard
                | NodeCommand::Multi
                | NodeCommand::Watch
                | NodeCommand::Quit
                | NodeCommand::Reset
        )
    )
}
