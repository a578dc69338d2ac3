//! Transactions that arrive whole, from MULTI to EXEC, and only have commands about keys.
//!
//! Nothing of such a transaction runs on the connection, so it need not be queued: it becomes an
//! item of the proposal like a single command, and shares the log entry with its neighbours. The
//! replies to MULTI and to the queued commands are written with that of EXEC
//! ([`Transaction::confirm`]).
//!
//! Invariant: a transaction is gathered only if `transaction` would queue each of its commands and
//! propose them, and nobody could see the steps in between. All others are left to that module,
//! untouched.

use bailiwick_cluster::routing::Route;
use bailiwick_frame::Args;
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{Item, ProposalRequest, Target, Transaction, TransactionStep};
use bailiwick_state_machine::commands::{self, CommandRef, FanOut, Flag, Handler, NodeCommand};

use super::{Run, Step, Stop};
use crate::connection::Connection;

/// Maximum size of the arguments. Larger transactions are queued, where their memory is counted.
const MAX_BYTES: usize = 1 << 20;

/// Whether this is MULTI.
#[inline]
pub(super) fn is_multi(command: &CommandRef) -> bool {
    matches!(command.handler, Handler::Node(NodeCommand::Multi))
}

impl Connection {
    /// Adds the transaction whose MULTI is at `at` to the proposal, or ends the proposal before it.
    /// `None` if it has to be queued.
    pub(super) fn gather_transaction(
        &mut self,
        run: &mut Run<'_>,
        request: &mut ProposalRequest,
        at: usize,
    ) -> Option<Step> {
        let (transaction, exec, target) = self.read_transaction(run, request, at)?;
        let is_other_group = !request.items.is_empty() && request.target != target;
        let tied = run.tied.as_mut();
        if is_other_group || tied.is_some_and(|it| !it.admit_transaction(&transaction)) {
            transaction.recycle();
            return Some(Step::Before(Stop::Propose));
        }
        self.note_command(exec);
        (self.database_before_exec, self.exec_ran_admin) = (self.session.database, false);
        let behind = at + transaction.steps.len() + 2;
        if self.session.tracking.is_some() {
            if transaction.runs_script() {
                request.reader = request.reader.max(self.reader());
            }
            transaction
                .commands()
                .for_each(|(command, _, args)| self.remember(target, command, args));
            self.use_caching_hint(at);
        }
        request.target = target;
        request.runs_script |= transaction.runs_script();
        request.items.push(Item::Transaction(transaction));
        Some(Step::SkipTo(behind))
    }

    /// Returns the transaction whose MULTI is at `at`, its EXEC and its group, if it can be gathered.
    #[inline]
    pub(super) fn read_transaction(
        &self,
        run: &mut Run<'_>,
        request: &ProposalRequest,
        at: usize,
    ) -> Option<(Box<Transaction>, CommandRef, Target)> {
        match self.read_routed_transaction(run, request, at)? {
            (transaction, exec, Route::To(target)) => Some((transaction, exec, target)),
            (transaction, ..) => {
                transaction.recycle();
                None
            }
        }
    }

    /// Like [`Connection::read_transaction`], but its keys may belong to several groups.
    #[inline]
    pub(super) fn read_routed_transaction(
        &self,
        run: &mut Run<'_>,
        request: &ProposalRequest,
        at: usize,
    ) -> Option<(Box<Transaction>, CommandRef, Route)> {
        if self.is_observed(run) || !self.session.watched.is_empty() {
            return None;
        }
        let mut transaction = Transaction::spare();
        let found = self.read_steps(run, request, at, &mut transaction);
        let routed = found.and_then(|exec| Some((exec, route_of(run, &transaction)?)));
        // Once queued, it waits for the comparison in a proposal of its own.
        let Some((exec, route)) = routed.filter(|(_, route)| {
            !self.transaction_needs_comparison(&mut run.confirmed_groups, &transaction, *route)
        }) else {
            transaction.recycle();
            return None;
        };
        transaction.multi = Some(at);
        Some((transaction, exec, route))
    }

    /// Whether something has to happen for each request of a transaction.
    pub(super) fn is_observed(&self, run: &Run<'_>) -> bool {
        self.guard.worker.node.attention.any()
            || self.session.needs_attention()
            || self.is_held_back()
            || run.reads.watches_fast()
    }

    /// Copies the commands behind the MULTI at `at`. Returns EXEC if it follows them, and all may
    /// be gathered.
    fn read_steps(
        &self,
        run: &mut Run<'_>,
        request: &ProposalRequest,
        at: usize,
        transaction: &mut Transaction,
    ) -> Option<CommandRef> {
        for args in (at + 1..request.requests.len()).map(|next| request.args(next)) {
            let command = commands::lookup(args).ok()?;
            if self.session.user.denies(command, args).is_some() {
                return None;
            }
            if matches!(command.handler, Handler::Node(NodeCommand::Exec)) {
                return (!transaction.steps.is_empty()).then_some(command);
            }
            let bytes: usize = args.iter().map(<[u8]>::len).sum();
            if transaction.arguments.bytes_len() + bytes > MAX_BYTES
                || matches!(command.fan_out, FanOut::Flush | FanOut::Everywhere)
                || !self.is_gathered_step(command, args)
                || command.may_grow()
                    && *run.lacks_memory.get_or_insert_with(|| self.lacks_memory())
            {
                return None;
            }
            transaction.steps.push(TransactionStep::Command {
                request: transaction.arguments.push(args.iter()),
                database: self.session.database,
                command,
            });
        }
        None
    }

    /// Whether a command is about keys, and would be queued as it is.
    fn is_gathered_step(&self, command: CommandRef, args: Args<'_>) -> bool {
        matches!(command.handler, Handler::Read(_) | Handler::Write(_))
            && !command.has(Flag::NoMulti)
            && !self.is_limited(&command)
            && (!self.session.redirects() || self.redirect(&command, args).is_none())
    }

    /// Removes the items of an answered proposal, and counts the MULTI and EXEC of those that were
    /// gathered here.
    pub(super) fn clear_items(&self, request: &mut ProposalRequest) {
        let mut count = 0;
        for item in request.items.drain(..) {
            if let Item::Transaction(transaction) = item
                && transaction.multi.is_some()
            {
                count += 1;
                transaction.recycle();
            }
        }
        if count > 0 {
            for name in ["multi", "exec"] {
                let command = commands::find(name.as_bytes()).expect("there is such a command");
                self.guard.worker.stats.ran(command.id(), count, 0);
            }
        }
    }
}

/// Returns where the keys of a transaction are. An open prefix takes a transaction
/// only by itself.
fn route_of(run: &Run<'_>, transaction: &Transaction) -> Option<Route> {
    let Some(routes) = &run.routes else {
        return Some(Route::To(ROOT_GROUP.into()));
    };
    let commands = transaction.commands();
    let commands = commands.map(|(command, _, args)| (command, args));
    match routes.of_transaction(&[], commands) {
        Ok(route @ (Route::To(Target::Group(_)) | Route::Several)) => Some(route),
        _ => None,
    }
}
