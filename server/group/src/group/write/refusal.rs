//! Decides which commands of a commit are refused, and why.

use bailiwick_frame::Args;
use bailiwick_replication::{Level, WalError};
use bailiwick_state_machine::commands::{CommandError, CommandRef, Shortage};

use crate::proposal::{Item, Proposal, Transaction};

/// The error for commands that the previous build could not replay.
static TOO_NEW: CommandError = CommandError::text(
    "ERR the leader of the group cannot run this: the node may return to a version that does not \
     know it; run CLUSTER UPGRADE FINISH",
);

/// A short description of why the log takes no writes for now.
pub(crate) fn hindrance(error: &WalError) -> &'static str {
    match error {
        WalError::Full { .. } => "the disk is full",
        _ => "the log cannot be written",
    }
}

/// Whether a proposal has a command or transaction that only removes data.
pub(crate) fn has_removal(proposal: &Proposal) -> bool {
    proposal.request.items.iter().any(|item| match item {
        Item::Command {
            command, request, ..
        } => command.is_write() && !command.may_add(proposal.request.args(*request)),
        Item::Transaction(transaction) => {
            let mut commands = transaction.commands();
            transaction.has_write() && commands.all(|(command, _, args)| !command.may_add(args))
        }
        Item::Expire(_) => false,
    })
}

/// Reasons for refusing writes of a commit.
#[derive(Clone, Default)]
pub(crate) struct Refusals {
    /// Error for all writes: they could not be logged.
    pub(crate) writes: Option<CommandError>,
    /// True if that error is not for removals, which may use the disk's reserve.
    pub(crate) spares_removals: bool,
    /// True if writes that need memory are refused.
    pub(crate) growth: bool,
    /// The reason for that.
    pub(crate) shortage: Shortage,
    /// The level at which a node that runs alone is held; newer writes are refused.
    pub(crate) above: Option<Level>,
}

impl Refusals {
    #[inline(always)]
    pub(crate) fn of<'a>(
        &self,
        command: CommandRef,
        args: impl FnOnce() -> Args<'a>,
    ) -> Option<&CommandError> {
        if !command.is_write() || self.spares_removals && !command.may_add(args()) {
            return None;
        }
        if self.above.is_some_and(|level| command.since() > level) {
            return Some(&TOO_NEW);
        }
        let grows = self.growth && command.may_grow();
        self.writes
            .as_ref()
            .or(grows.then(|| self.shortage.error()))
    }

    pub(crate) fn of_transaction(&self, transaction: &Transaction) -> Option<&CommandError> {
        let mut commands = transaction.commands();
        commands.find_map(|(command, _, args)| self.of(command, || args))
    }
}
