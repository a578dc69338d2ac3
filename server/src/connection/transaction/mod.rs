//! MULTI, EXEC and DISCARD.
//!
//! Requests between MULTI and EXEC are copied and answered with QUEUED. EXEC makes them one item of
//! one proposal, so they run with nothing in between, and either all of them are logged or none.
//! The state that WATCH saw travels along and is compared when the item is applied, so the log
//! decides, not this connection. If the keys belong to several groups, the item runs as a transaction
//! across them (`across`).
//!
//! Commands that concern the connection or the node run when EXEC arrives, before the proposal, and
//! their replies are inserted in their places (`node_steps`).
//!
//! Most transactions of a pipeline need none of this, and are left to `pipeline::whole_transaction`.

mod node_steps;
pub(super) mod watch;

use std::sync::atomic::Ordering;

use bailiwick_cluster::routing::{Route, keyless_in_transaction};
use bailiwick_frame::{Args, Encoder, ErrorCode};
use bailiwick_group::group::{Eviction, ROOT_GROUP};
use bailiwick_group::proposal::{Item, ProposalOutcome, ProposalRequest, Target, Transaction};
use bailiwick_keyspace::WatchState;
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, FanOut, Flag, Handler, NodeCommand, Outcome, Shortage,
};
use bailiwick_state_machine::state::{State, Watched};
use bailiwick_transaction::locks_whole_groups;

use super::caller::Caller;
use super::measure::audit;
use super::measure::monitors::{self, is_monitored};
use super::pushes::track::CacheChecks;
use super::routing::across::{can_span, may_lock_whole_groups};
use super::{admission, keys_named, node_command, pushes, scripts};
use crate::clients::ClientFlag;
use crate::commands::{Flow, NodeOutcome};
use crate::session::{Queued, QueuedStep, Session};
use node_steps::ExecProgress;

/// Maximum size of a transaction's requests. The log would refuse more, and offsets into the queued
/// bytes have 32 bits.
const MAX_QUEUED_BYTES: usize = 1 << 30;

const NOT_ALLOWED: CommandError =
    CommandError::text("ERR Command not allowed inside a transaction");
const TOO_LARGE: CommandError = CommandError::text("ERR the transaction is too large for the log");

/// What a connection keeps about its transactions, mostly from an EXEC until its answer.
#[derive(Default)]
pub(super) struct Transactions {
    /// The database to return to if it turns out not to run.
    database_before: usize,
    /// True if it had an administrative command, which runs before its group is asked.
    ran_admin: bool,
    suspended: Option<Box<ExecProgress>>,
    /// What [`lacks_memory`] has said in this pass.
    pub(super) lacks_memory: Option<bool>,
}

impl Transactions {
    /// Runs EXEC; monitors see it after the commands that it runs.
    pub(super) fn exec(
        &mut self,
        caller: &mut Caller,
        cache: &mut CacheChecks,
        (command, args): (CommandRef, Args<'_>),
        out: &mut Vec<u8>,
    ) -> Flow {
        node_command::run_with(caller, (command, args), out, |caller, _, _| {
            let outcome = self.exec_queued(caller, cache);
            if is_monitored(caller) {
                monitors::show(caller, command, args);
            }
            outcome
        })
    }

    fn exec_queued(&mut self, caller: &mut Caller, cache: &mut CacheChecks) -> NodeOutcome {
        let Some(mut queued) = caller.session.queued.take() else {
            return Err(CommandError::text("ERR EXEC without MULTI"));
        };
        let watched = std::mem::take(&mut caller.session.watched);
        let watched_in = std::mem::take(&mut caller.session.watched_in);
        caller.session.discard();
        if queued.is_broken {
            let text = "EXECABORT Transaction discarded because of previous errors.";
            return Err(CommandError::text(text));
        }
        authorize(caller, &mut queued).map_err(|it| it.aborting_exec())?;
        let mut transaction = Box::new(Transaction {
            watched,
            arguments: queued.arguments,
            ..Transaction::default()
        });
        let only = target_of_transaction(caller, &transaction, &queued.steps)?;
        if let Some(busy) = only.and_then(|target| admission::busy_group(caller, target)) {
            return Err(busy.aborting_exec());
        }
        self.database_before = caller.session.database;
        let is_unchanged = match only {
            // States that were recorded in another group could equal this one's by chance.
            Some(target) => {
                watched_in.iter().all(|it| *it == target)
                    && may_be_unchanged(caller, target, &transaction.watched)
            }
            None => {
                let groups = watched_in.iter().map(|it| it.group().unwrap_or(ROOT_GROUP));
                transaction.across = Some(groups.collect());
                let mut watched = watched_in.iter().zip(transaction.watched.chunks(1));
                watched.all(|(target, key)| {
                    target.group().is_some() && may_be_unchanged(caller, *target, key)
                })
            }
        };
        let target = only.unwrap_or(ROOT_GROUP.into());
        if is_unchanged {
            for step in &queued.steps {
                audit::begin(caller, step.command);
                if is_monitored(caller) {
                    let args = transaction.arguments.get(step.request);
                    monitors::show(caller, step.command, args);
                }
            }
            return Ok(self.run_node_steps(caller, cache, target, transaction, queued.steps));
        }
        // Its node commands must not run. It is still proposed, which gives the reply, and has
        // to fail there in any case: this node's copy may be older than what WATCH saw, and the
        // group would then commit a transaction without steps.
        let watched = transaction.watched.iter_mut();
        watched.for_each(|watched| watched.state = WatchState::CHANGED);
        Ok(Flow::Propose(target, Item::Transaction(transaction)))
    }

    /// Notes that a transaction is going to be proposed.
    pub(super) fn begin_exec(&mut self, session: &Session, runs_admin: bool) {
        (self.database_before, self.ran_admin) = (session.database, runs_admin);
    }

    /// Publishes the messages of an answered transaction, or takes back what is possible if its group
    /// did not run it. Its reply begins at `start`.
    #[inline]
    pub(super) fn conclude(
        &self,
        caller: &mut Caller,
        outcome: &mut ProposalOutcome,
        start: usize,
    ) {
        let is_discarded = std::mem::take(&mut outcome.is_discarded);
        pushes::publish_queued(caller, !is_discarded);
        if is_discarded {
            self.note_discarded(&mut caller.session, &mut outcome.replies, start);
        }
    }

    /// The reply must not claim that nothing was done if users or settings may have changed.
    fn note_discarded(&self, session: &mut Session, replies: &mut Vec<u8>, start: usize) {
        session.set_database(self.database_before);
        if self.ran_admin && ErrorCode::of_reply(&replies[start..]) == Some(ErrorCode::ClusterDown)
        {
            replies.truncate(start);
            Encoder::new(replies, session.protocol).error(
                "UNCERTAIN The target cannot be reached. Commands about keys were not executed, but \
                 those about users and the node may have been",
            );
        }
    }
}

/// Applies the rights that the user has now to the steps, which were allowed when they were queued.
fn authorize(caller: &Caller, queued: &mut Queued) -> Outcome {
    let mut has_rights_to_add = false;
    for step in &queued.steps {
        let args = queued.arguments.get(step.request);
        if let Some(denied) = caller.session.login.denies(step.command, args) {
            return Err(caller.deny(denied, step.command, args));
        }
        has_rights_to_add |= scripts::needs_rights(caller, step.command);
    }
    if has_rights_to_add {
        let sent = std::mem::take(&mut queued.arguments);
        for step in &mut queued.steps {
            let request = (step.command, sent.get(step.request));
            (step.command, step.request) =
                scripts::add_step(caller, request, &mut queued.arguments);
            if queued.arguments.bytes_len() > MAX_QUEUED_BYTES {
                return Err(TOO_LARGE);
            }
        }
    }
    Ok(())
}

/// Whether this is EXEC.
pub(super) fn is_exec(command: CommandRef) -> bool {
    matches!(command.handler, Handler::Node(NodeCommand::Exec))
}

/// Runs MULTI.
pub(super) fn begin(session: &mut Session) -> Outcome {
    if session.queued.is_some() {
        return Err(CommandError::text("ERR MULTI calls can not be nested"));
    }
    session.queued = Some(Queued::default());
    session.client.set(ClientFlag::Multi, true);
    Ok(())
}

/// Runs DISCARD.
pub(super) fn discard(session: &mut Session) -> Outcome {
    if session.queued.is_none() {
        return Err(CommandError::text("ERR DISCARD without MULTI"));
    }
    session.discard();
    Ok(())
}

/// Adds a request to the client's transaction, and confirms that.
pub(super) fn queue(
    caller: &mut Caller,
    command: CommandRef,
    args: Args<'_>,
    out: &mut Vec<u8>,
) -> Outcome {
    if let Some(denied) = caller.session.login.denies(command, args) {
        return Err(caller.deny(denied, command, args));
    }
    if command.has(Flag::NoMulti) || matches!(command.handler, Handler::Container) {
        return Err(NOT_ALLOWED);
    }
    if command.may_grow() && lacks_memory(caller) {
        let group = caller.node.core.group();
        let shortage = group.map_or(Shortage::Memory, |it| it.shortage());
        return Err(shortage.error().clone());
    }
    let (session, start) = (&mut caller.session, out.len());
    let queued = session.queued.as_mut().expect("a transaction has begun");
    let fits = queued.push(command, args, MAX_QUEUED_BYTES);
    // Lists of clients show these.
    let (client, bytes) = (&session.client, queued.arguments.bytes_len());
    client
        .queued
        .store(queued.steps.len() as u32, Ordering::Relaxed);
    client.queued_bytes.store(bytes as u64, Ordering::Relaxed);
    if !fits {
        return Err(TOO_LARGE);
    }
    Encoder::new(out, session.protocol).simple("QUEUED");
    session.end_reply(out, start);
    Ok(())
}

/// Makes the item of an EXEC the only one of the proposal. `caching_client` is that from before its steps.
pub(super) fn gather(
    caller: &Caller,
    request: &mut ProposalRequest,
    (target, item): (Target, Item),
    caching_client: u64,
) {
    request.target = target;
    request.items.push(item);
    request.note_scripts();
    if request.runs_script {
        request.reader = caching_client.max(caller.session.caching_client());
    }
}

/// Whether the keyspace exceeds its limit and nothing can be evicted. A command is refused as
/// soon as it is queued; whether the transaction runs is decided again at EXEC.
pub(crate) fn lacks_memory(caller: &Caller) -> bool {
    let Some(group) = caller.node.core.group() else {
        return false;
    };
    // The leader's settings count.
    if group.group_replica().is_some() && !group.standing().leads() {
        return false;
    }
    let tuning = group.tuning();
    tuning.eviction == Eviction::None
        && group.memory_bytes() > group.allowance(&tuning).ceiling_bytes
}

/// Returns the group that has all keys of a transaction; `None` if it runs across groups.
fn target_of_transaction(
    caller: &Caller,
    transaction: &Transaction,
    steps: &[QueuedStep],
) -> Result<Option<Target>, CommandError> {
    let node = &caller.node;
    let Some(routes) = node.core.routes() else {
        return Ok(Some(ROOT_GROUP.into()));
    };
    let commands = steps
        .iter()
        .filter(|step| matches!(step.command.handler, Handler::Read(_) | Handler::Write(_)));
    let commands = commands.map(|step| {
        let args = transaction.arguments.get(step.request);
        (step.command, args)
    });
    let route = routes.of_transaction(&transaction.watched, commands.clone());
    // Open prefixes have no scripts, and earlier levels cannot undo a change of them.
    if let Some((command, _)) = commands
        .clone()
        .find(|it| it.0.fan_out == FanOut::Everywhere)
        && !routes.view().is_undivided()
        && (!node.core.has(Feature::TRANSACTION_CALLS)
            || matches!(route, Ok(Route::To(Target::Open(_)))))
    {
        return Err(keyless_in_transaction(&command));
    }
    if route.is_err()
        && locks_whole_groups(commands.clone().map(|it| it.0), node.core.lasting_level())
        && may_lock_whole_groups(caller)
    {
        return Ok(None);
    }
    match route? {
        Route::To(target) => Ok(Some(target)),
        // Any group will do, preferably one that is here. Commands about the connection, such as
        // PUBLISH, must not depend on a group that is far or lost.
        Route::Keyless => {
            let first = node.core.group_replicas.first();
            let first = first.map_or(ROOT_GROUP, |group| group.id());
            let group = match commands.count() {
                0 => node.core.nearby_group(first),
                _ => first,
            };
            Ok(Some(group.into()))
        }
        Route::Several => {
            let named = commands.flat_map(|(command, args)| keys_named(&command, args));
            let keys = named.chain(transaction.watched.iter().map(|it| &*it.key));
            match caller.session.is_atomic && can_span(&caller.worker, keys) {
                true => Ok(None),
                false => Err(CommandError::CROSSSLOT),
            }
        }
    }
}

/// False if a watched key has changed, as far as this node can tell.
fn may_be_unchanged(caller: &Caller, target: Target, watched: &[Watched]) -> bool {
    if watched.is_empty() {
        return true;
    }
    if watched
        .iter()
        .any(|watched| watched.state == WatchState::CHANGED)
    {
        return false;
    }
    let group_replica = caller.node.core.group_replicas.get(target);
    // Another group decides when the transaction runs.
    let group_replica = group_replica.filter(|group_replica| group_replica.standing().serves());
    let Some(group_replica) = group_replica else {
        return true;
    };
    let state = group_replica.state_unless_held();
    state.is_none_or(|state| is_unchanged(&state, watched, group_replica.time_ms(&state)))
}

/// Whether all watched keys are still in their recorded state.
fn is_unchanged(state: &State, watched: &[Watched], now_ms: i64) -> bool {
    watched.iter().all(|watched| {
        let keyspace = &state.keyspace;
        keyspace.watch_state(watched.database, &watched.key, now_ms) == watched.state
    })
}
