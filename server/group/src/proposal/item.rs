//! The parts of a proposal that are run one after the other.

use std::ops::Range;

use bailiwick_frame::{Args, RequestBuf};
use bailiwick_replication::GroupId;
use bailiwick_state_machine::commands::{CommandRef, finds_keys};
use bailiwick_state_machine::state::Watched;

const OK: &[u8] = b"+OK\r\n";
const QUEUED: &[u8] = b"+QUEUED\r\n";

/// An item to run.
pub enum Item {
    /// A command.
    Command {
        /// Index into the proposal's requests.
        request: usize,
        /// The connection's database.
        database: usize,
        command: CommandRef,
    },
    /// MULTI .. EXEC.
    Transaction(Box<Transaction>),
    /// Removes up to this many expired keys.
    Expire(u64),
}

impl Item {
    /// The command of the request at this index.
    #[must_use]
    #[inline]
    pub fn command(request: usize, database: usize, command: CommandRef) -> Self {
        Self::Command {
            request,
            database,
            command,
        }
    }

    /// Appends what precedes the item's own reply. Whoever answers an item begins with this,
    /// whether it runs or not.
    #[inline]
    pub fn confirm(&self, replies: &mut Vec<u8>) {
        if let Self::Transaction(transaction) = self {
            transaction.confirm(replies);
        }
    }

    /// Size of what [`Item::confirm`] appends.
    #[must_use]
    pub fn confirmation_bytes(&self) -> usize {
        match self {
            Self::Transaction(it) if it.multi.is_some() => OK.len() + it.steps.len() * QUEUED.len(),
            _ => 0,
        }
    }

    /// The index of its first request, if the connection can begin again there.
    #[must_use]
    pub fn first_request(&self) -> Option<usize> {
        match self {
            Self::Command { request, .. } => Some(*request),
            Self::Transaction(transaction) => transaction.multi,
            Self::Expire(_) => None,
        }
    }

    /// The indexes of its requests; none for a transaction that was queued.
    #[must_use]
    pub fn requests(&self) -> Range<usize> {
        match (self.first_request(), self) {
            (None, _) => 0..0,
            (Some(multi), Self::Transaction(it)) => multi..multi + it.steps.len() + 2,
            (Some(request), _) => request..request + 1,
        }
    }

    /// Whether it may change data.
    #[must_use]
    pub fn is_write(&self) -> bool {
        match self {
            Self::Command { command, .. } => command.is_write(),
            Self::Transaction(transaction) => transaction.has_write(),
            Self::Expire(_) => true,
        }
    }

    /// Whether it may be run again, because it only reads and runs no script.
    #[must_use]
    #[inline]
    pub fn is_repeatable(&self) -> bool {
        match self {
            Self::Command { command, .. } => !command.is_write() && !command.runs_script(),
            Self::Transaction(it) => it.multi.is_some() && !it.has_write() && !it.runs_script(),
            Self::Expire(_) => false,
        }
    }
}

/// Requests that were queued by MULTI, with the watched keys.
#[derive(Default)]
pub struct Transaction {
    /// Keys that must not have changed.
    pub watched: Vec<Watched>,
    pub steps: Vec<TransactionStep>,
    /// The arguments of all steps.
    pub arguments: RequestBuf,
    /// Index of its MULTI among the proposal's requests, if that and the steps have not been
    /// answered yet: the item's reply then begins with [confirmations](Transaction::confirm).
    pub multi: Option<usize>,
    /// If its keys are known to belong to several groups: the one that has reported the state of
    /// each watched key.
    pub across: Option<Vec<GroupId>>,
}

/// One queued request.
pub enum TransactionStep {
    /// A command that reads or writes the keyspace.
    Command {
        /// Index into the transaction's arguments.
        request: usize,
        /// The database in which it runs.
        database: usize,
        command: CommandRef,
    },
    /// A command that concerns the connection; it has already run, and this is its reply.
    Answered(Vec<u8>),
}

/// The commands of an item, each with its database and arguments. Chains of adapters would cost a batched
/// write 5 %, since the compiler does not inline them.
pub(super) enum ItemCommands<'a> {
    Single(Option<(CommandRef, usize, Args<'a>)>),
    Queued(&'a Transaction, std::slice::Iter<'a, TransactionStep>),
}

impl<'a> Iterator for ItemCommands<'a> {
    type Item = (CommandRef, usize, Args<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Single(command) => command.take(),
            Self::Queued(transaction, steps) => steps.find_map(|step| match *step {
                TransactionStep::Command {
                    request,
                    database,
                    command,
                } => Some((command, database, transaction.arguments.get(request))),
                TransactionStep::Answered(_) => None,
            }),
        }
    }
}

impl Transaction {
    /// The commands that read or write the keyspace, each with its database and arguments.
    pub fn commands(&self) -> impl Iterator<Item = (CommandRef, usize, Args<'_>)> {
        ItemCommands::Queued(self, self.steps.iter())
    }

    /// Appends the replies to MULTI and to the queued requests, unless the client has them.
    pub fn confirm(&self, replies: &mut Vec<u8>) {
        if self.multi.is_some() {
            replies.extend_from_slice(OK);
            for _ in &self.steps {
                replies.extend_from_slice(QUEUED);
            }
        }
    }

    /// Whether one of its commands involves Lua.
    #[must_use]
    pub fn runs_script(&self) -> bool {
        self.commands().any(|(command, ..)| command.runs_script())
    }

    /// Whether one of its commands may use keys that it does not name.
    #[must_use]
    pub fn finds_keys(&self) -> bool {
        self.commands()
            .any(|(command, _, args)| finds_keys(&command, args))
    }

    /// Whether it may change data.
    #[must_use]
    pub fn has_write(&self) -> bool {
        self.commands().any(|(command, ..)| command.is_write())
    }
}
