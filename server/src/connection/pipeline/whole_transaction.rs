//! Transactions that arrive whole, from MULTI to EXEC, and only have commands about keys.
//!
//! Nothing of such a transaction runs on the connection, so it need not be queued: it becomes an
//! item of the proposal like a single command, and shares the log entry with its neighbours. The
//! replies to MULTI and to the queued commands are written with that of EXEC
//! ([`Transaction::confirm`]).
//!
//! Invariant: a transaction is gathered only if `transaction` would queue each of its commands and
//! propose them. All others are left to that module, untouched.

use bailiwick_cluster::routing::{Route, Routes};
use bailiwick_group::group::ROOT_GROUP;
use bailiwick_group::proposal::{ProposalRequest, Target, Transaction, TransactionStep};
use bailiwick_state_machine::commands::{CommandRef, FanOut, Flag, Handler, lookup};

use super::Gatherer;
use crate::connection::scripts;
use crate::connection::transaction::{is_exec, lacks_memory};

/// Maximum size of the arguments. Larger transactions are queued, where their memory is counted.
const MAX_BYTES: usize = 1 << 20;

/// A transaction that can be gathered.
pub(crate) struct WholeTransaction {
    pub(crate) transaction: Box<Transaction>,
    pub(crate) exec: CommandRef,
    pub(crate) route: Route,
}

impl Gatherer<'_> {
    /// Returns the transaction whose MULTI is at `at`; `None` if it has to be queued.
    #[inline]
    pub(crate) fn transaction_at(
        &mut self,
        request: &ProposalRequest,
        at: usize,
    ) -> Option<WholeTransaction> {
        if !self.caller.session.watched.is_empty() || self.caller.session.skips_reply() {
            return None;
        }
        let mut transaction = Transaction::spare();
        if let Some(exec) = self.read_steps(request, at, &mut transaction)
            && let Some(route) = route_of(self.routes, &transaction)
            // Once queued, it waits for that in a proposal of its own.
            && !self.scripting.must_confirm_transaction(self.caller, &transaction, route)
        {
            transaction.multi = Some(at);
            return Some(WholeTransaction {
                transaction,
                exec,
                route,
            });
        }
        transaction.recycle();
        None
    }

    /// Copies the commands behind the MULTI at `multi`. Returns EXEC if it follows them, and all may
    /// be gathered.
    fn read_steps(
        &mut self,
        request: &ProposalRequest,
        multi: usize,
        transaction: &mut Transaction,
    ) -> Option<CommandRef> {
        let (caller, arguments) = (self.caller, &mut transaction.arguments);
        for at in multi + 1..request.requests.len() {
            let args = request.args(at);
            let command = self.admission.check(caller, at, lookup(args), args).ok()?;
            if is_exec(command) {
                return (!transaction.steps.is_empty()).then_some(command);
            }
            let bytes: usize = args.iter().map(<[u8]>::len).sum();
            if arguments.bytes_len() + bytes > MAX_BYTES
                || !matches!(command.handler, Handler::Read(_) | Handler::Write(_))
                || matches!(command.fan_out, FanOut::Flush | FanOut::Everywhere)
                || command.has(Flag::NoMulti)
                || self.routing.check_redirect(caller, command, args).is_err()
                || command.may_grow()
                    && *self
                        .lacks_memory
                        .get_or_insert_with(|| lacks_memory(caller))
            {
                return None;
            }
            let (command, request) = scripts::add_step(caller, (command, args), arguments);
            let database = caller.session.database;
            transaction.steps.push(TransactionStep::Command {
                request,
                database,
                command,
            });
        }
        None
    }
}

/// Returns where the keys of a transaction are. An open prefix takes a transaction
/// only by itself.
fn route_of(routes: Option<&Routes>, transaction: &Transaction) -> Option<Route> {
    let Some(routes) = routes else {
        return Some(Route::To(ROOT_GROUP.into()));
    };
    let commands = transaction.commands();
    let commands = commands.map(|(command, _, args)| (command, args));
    match routes.of_transaction(&[], commands) {
        Ok(route @ (Route::To(Target::Group(_)) | Route::Several)) => Some(route),
        _ => None,
    }
}
