//! The parts of a proposal that are run one after the other.

use bailiwick_frame::{Args, RequestBuf};
use bailiwick_state_machine::commands::CommandRef;
use bailiwick_state_machine::state::Watched;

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

/// Requests that were queued by MULTI, with the watched keys.
#[derive(Default)]
pub struct Transaction {
    /// Keys that must not have changed.
    pub watched: Vec<Watched>,
    pub steps: Vec<TransactionStep>,
    /// The arguments of all steps.
    pub arguments: RequestBuf,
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

impl Transaction {
    /// The commands that read or write the keyspace, each with its database and arguments.
    pub fn commands(&self) -> impl Iterator<Item = (CommandRef, usize, Args<'_>)> {
        self.steps.iter().filter_map(|step| match step {
            TransactionStep::Command {
                request,
                database,
                command,
            } => Some((*command, *database, self.arguments.get(*request))),
            TransactionStep::Answered(_) => None,
        })
    }

    /// Whether it may change data.
    #[must_use]
    pub fn has_write(&self) -> bool {
        self.commands().any(|(command, ..)| command.is_write())
    }
}
