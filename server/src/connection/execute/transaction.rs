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
//! Most transactions of a pipeline need none of this, and are left to `whole_transaction`.

use std::sync::atomic::Ordering;

use bailiwick_cluster::routing::{Route, keyless_in_transaction};
use bailiwick_cluster::transaction::locks_whole_groups;
use bailiwick_frame::{Args, Encoder, ErrorCode, RequestBuf};
use bailiwick_group::attention::Condition;
use bailiwick_group::group::{Eviction, ROOT_GROUP};
use bailiwick_group::proposal::{Item, Target, Transaction};
use bailiwick_keyspace::WatchState;
use bailiwick_replication::Feature;
use bailiwick_state_machine::commands::{
    CommandError, CommandRef, FanOut, Flag, Handler, Shortage,
};
use bailiwick_state_machine::state::{State, Watched};

use crate::clients::ClientFlag;
use crate::commands::Flow;
use crate::connection::Connection;
use crate::connection::routing::across::can_span;
use crate::session::{Queued, QueuedStep};

/// Maximum size of a transaction's requests. The log would refuse more, and offsets into the queued
/// bytes have 32 bits.
const MAX_QUEUED_BYTES: usize = 1 << 30;

impl Connection {
    pub(super) fn begin_multi(&mut self) -> Result<(), CommandError> {
        if self.session.queued.is_some() {
            return Err(CommandError::text("ERR MULTI calls can not be nested"));
        }
        self.session.queued = Some(Queued::default());
        self.guard.client.set(ClientFlag::Multi, true);
        Ok(())
    }

    /// Breaks the transaction, if there is one, because a request was refused: EXEC will be
    /// refused, too.
    pub(super) fn break_transaction(&mut self) {
        if let Some(queued) = &mut self.session.queued {
            queued.is_broken = true;
        }
    }

    pub(super) fn has_queued_write(&self) -> bool {
        let queued = self.session.queued.as_ref();
        queued.is_some_and(|queued| {
            let mut steps = queued.steps.iter();
            steps.any(|step| self.may_write(step.command, queued.arguments.get(step.request)))
        })
    }

    pub(super) fn queue(&mut self, command: CommandRef, args: Args<'_>, out: &mut Vec<u8>) {
        if command.has(Flag::NoMulti) || matches!(command.handler, Handler::Container) {
            self.break_transaction();
            let text = "ERR Command not allowed inside a transaction";
            self.refuse(&CommandError::text(text), args, out);
            return;
        }
        if command.may_grow() && self.lacks_memory() {
            self.break_transaction();
            let group = self.guard.worker.node.core.group();
            let shortage = group.map_or(Shortage::Memory, |it| it.shortage());
            self.refuse(shortage.error(), args, out);
            return;
        }
        let mut wrapped = RequestBuf::default();
        let is_limited = self.is_limited(&command);
        let (command, args) = match is_limited {
            true => self.with_rights(args, &mut wrapped),
            false => (command, args),
        };
        let Some(queued) = &mut self.session.queued else {
            return;
        };
        if !queued.push(command, args, MAX_QUEUED_BYTES) {
            self.note_queued(0, 0);
            let text = "ERR the transaction is too large for the log";
            self.refuse(&CommandError::text(text), args, out);
            return;
        }
        let (count, bytes) = (queued.steps.len(), queued.arguments.bytes_len());
        self.note_queued(count, bytes);
        let before = out.len();
        Encoder::new(out, self.session.protocol).simple("QUEUED");
        if self.session.reply_mode != crate::session::ReplyMode::On {
            out.truncate(before);
            self.after_suppressed_reply();
        }
    }

    /// Whether the keyspace exceeds its limit and nothing can be evicted. A command is refused as
    /// soon as it is queued; whether the transaction runs is decided again at EXEC.
    pub(super) fn lacks_memory(&self) -> bool {
        let Some(group) = self.guard.worker.node.core.group() else {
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

    /// Updates the size of the queue that lists of clients show.
    fn note_queued(&self, count: usize, bytes: usize) {
        self.guard
            .client
            .queued
            .store(count as u32, Ordering::Relaxed);
        self.guard
            .client
            .queued_bytes
            .store(bytes as u64, Ordering::Relaxed);
    }

    /// Runs EXEC; monitors see it after the commands that it runs.
    pub(super) fn exec_shown(
        &mut self,
        command: CommandRef,
        args: Args<'_>,
    ) -> Result<Flow, CommandError> {
        let outcome = self.exec();
        if self.guard.worker.node.attention.has(Condition::Monitored) {
            self.show(&command, args);
        }
        outcome
    }

    fn exec(&mut self) -> Result<Flow, CommandError> {
        let Some(queued) = self.session.queued.take() else {
            return Err(CommandError::text("ERR EXEC without MULTI"));
        };
        let watched = std::mem::take(&mut self.session.watched);
        let watched_in = std::mem::take(&mut self.session.watched_in);
        self.session.discard();
        if queued.is_broken {
            let text = "EXECABORT Transaction discarded because of previous errors.";
            return Err(CommandError::text(text));
        }
        let mut transaction = Box::new(Transaction {
            watched,
            steps: Vec::new(),
            arguments: queued.arguments,
            multi: None,
            across: None,
        });
        // A wrapped script carries the user's rights, which are checked when it runs.
        let is_public = |step: &&QueuedStep| !step.command.has(Flag::Internal);
        for step in queued.steps.iter().filter(is_public) {
            let args = transaction.arguments.get(step.request);
            if let Some(denied) = self.session.user.denies(step.command, args) {
                // It was allowed when it was queued.
                return Err(self.deny(denied, step.command, args).aborting_exec());
            }
        }
        let only = self.target_of_transaction(&transaction, &queued.steps)?;
        if let Some(busy) = only.and_then(|target| self.busy_group(target)) {
            return Err(busy.aborting_exec());
        }
        self.database_before_exec = self.session.database;
        let is_unchanged = match only {
            // States that were recorded in another group could equal this one's by chance.
            Some(target) => {
                watched_in.iter().all(|it| *it == target)
                    && self.may_be_unchanged(target, &transaction.watched)
            }
            None => {
                transaction.across = Some(
                    watched_in
                        .iter()
                        .map(|it| it.group().unwrap_or(ROOT_GROUP))
                        .collect(),
                );
                let mut watched = watched_in.iter().zip(transaction.watched.chunks(1));
                watched.all(|(target, key)| {
                    target.group().is_some() && self.may_be_unchanged(*target, key)
                })
            }
        };
        let target = only.unwrap_or(ROOT_GROUP.into());
        if is_unchanged {
            for step in &queued.steps {
                (self.guard.worker.node).audit_flush(
                    &self.guard.client,
                    step.command,
                    self.session.database,
                );
            }
            self.show_queued(&queued.steps, &transaction.arguments);

            return Ok(self.run_node_steps(target, transaction, queued.steps));
        }
        // Its node commands must not run. It is still proposed, which gives the reply, and has
        // to fail there in any case: this node's copy may be older than what WATCH saw, and the
        // group would then commit a transaction without steps.
        let watched = transaction.watched.iter_mut();
        watched.for_each(|watched| watched.state = WatchState::CHANGED);
        Ok(Flow::Propose(target, Item::Transaction(transaction)))
    }

    /// Returns the group that has all keys of a transaction; `None` if it runs across groups.
    fn target_of_transaction(
        &self,
        transaction: &Transaction,
        steps: &[QueuedStep],
    ) -> Result<Option<Target>, CommandError> {
        let node = &self.guard.worker.node;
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
            && (node.core.lasting_level().lacks(Feature::TRANSACTION_CALLS)
                || matches!(route, Ok(Route::To(Target::Open(_)))))
        {
            return Err(keyless_in_transaction(&command));
        }
        if route.is_err()
            && locks_whole_groups(commands.clone().map(|it| it.0), node.core.lasting_level())
            && self.may_lock_whole_groups()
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
                let named = commands.flat_map(|(command, args)| {
                    command.keys.indexes(args).map(move |at| args.arg(at))
                });
                let keys = named.chain(transaction.watched.iter().map(|it| &*it.key));
                match self.session.is_atomic && can_span(&self.guard.worker, keys) {
                    true => Ok(None),
                    false => Err(CommandError::CROSSSLOT),
                }
            }
        }
    }

    /// False if a watched key has changed, as far as this node can tell.
    fn may_be_unchanged(&self, target: Target, watched: &[Watched]) -> bool {
        if watched.is_empty() {
            return true;
        }
        if watched
            .iter()
            .any(|watched| watched.state == WatchState::CHANGED)
        {
            return false;
        }
        let group_replica = self.guard.worker.node.core.group_replicas.get(target);
        // Another group decides when the transaction runs.
        let group_replica = group_replica.filter(|group_replica| group_replica.standing().serves());
        let Some(group_replica) = group_replica else {
            return true;
        };
        let state = group_replica.state_unless_held();
        state.is_none_or(|state| is_unchanged(&state, watched, group_replica.time_ms(&state)))
    }

    /// Shows queued commands to monitors when they run.
    fn show_queued(&self, steps: &[QueuedStep], arguments: &RequestBuf) {
        if self.guard.worker.node.attention.has(Condition::Monitored) {
            for step in steps {
                self.show(&step.command, arguments.get(step.request));
            }
        }
    }

    /// Takes back what is possible of a transaction that its group did not run. Its reply begins at
    /// `start`, and must not claim that nothing was done if users or settings may have changed.
    pub(super) fn note_discarded(&mut self, replies: &mut Vec<u8>, start: usize) {
        self.session.set_database(self.database_before_exec);
        if self.exec_ran_admin
            && ErrorCode::of_reply(&replies[start..]) == Some(ErrorCode::ClusterDown)
        {
            replies.truncate(start);
            Encoder::new(replies, self.session.protocol).error(
                "UNCERTAIN The target cannot be reached. Commands about keys were not executed, but \
                 those about users and the node may have been",
            );
        }
    }

    pub(super) fn discard(&mut self) -> Result<(), CommandError> {
        if self.session.queued.is_none() {
            return Err(CommandError::text("ERR DISCARD without MULTI"));
        }
        self.session.discard();
        Ok(())
    }
}

/// Whether all watched keys are still in their recorded state.
fn is_unchanged(state: &State, watched: &[Watched], now_ms: i64) -> bool {
    watched.iter().all(|watched| {
        let keyspace = &state.keyspace;
        keyspace.watch_state(watched.database, &watched.key, now_ms) == watched.state
    })
}
