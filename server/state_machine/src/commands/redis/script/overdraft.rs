//! [`Overdraft`]: lets a script that consumes data of a full prefix also write to it.
//!
//! The worker of a queue pops a job and records it elsewhere in one script. If that were refused, the
//! prefix would stay full. As under Redis's `maxmemory`, a script may therefore add data after its first
//! write, or with the flag `allow-oom`. Two conditions keep a tenant from evading its limit in this way:
//! the script is undone unless it also consumes data of the prefix, and a prefix that keeps growing is
//! marked as [overdrawn](Fullness::Overdrawn).

use std::collections::BTreeSet;

use bailiwick_authority::authority::Authority;
use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::Fullness;

use super::context::Ended;
use crate::commands::internal::limits::{check_room, full_prefixes, limit_of, refusal};
use crate::commands::write_call::WriteCall;
use crate::commands::{Command, Flag, Group, Outcome, WriteContext};

/// What one run of a script has done in full prefixes.
#[derive(Default)]
pub(super) struct Overdraft {
    may_add: bool,
    added_to: BTreeSet<Box<[u8]>>,
    consumed_from: BTreeSet<Box<[u8]>>,
}

impl Overdraft {
    pub(super) fn new(allows_oom: bool) -> Self {
        Self {
            may_add: allows_oom,
            ..Self::default()
        }
    }

    /// Runs a writing command of the script, unless a full prefix refuses it.
    #[inline]
    pub(super) fn run(
        &mut self,
        ctx: &mut WriteContext<'_>,
        call: WriteCall<'_>,
        args: Args<'_>,
        out: &mut Encoder<'_>,
    ) -> Outcome {
        let command = call.command;
        if ctx.keyspace.ledger.full().is_empty() || ctx.level.lacks(Feature::OVERDRAWN_PREFIXES) {
            check_room(ctx.keyspace, ctx.authority, command, args)?;
            return call.run(ctx, args, out);
        }
        self.before(ctx, command, args)?;
        let (changes, keys) = (ctx.counters.changes.get(), ctx.keyspace.len());
        call.run(ctx, args, out)?;
        if ctx.counters.changes.get() != changes {
            self.after(ctx, command, args, ctx.keyspace.len() < keys);
        }
        Ok(())
    }

    /// Notes a writing command that is about to run, or refuses it.
    pub(super) fn before(
        &mut self,
        ctx: &WriteContext<'_>,
        command: &Command,
        args: Args<'_>,
    ) -> Outcome {
        for prefix in full_prefixes(ctx.keyspace, command, args) {
            let mark = ctx.keyspace.ledger.full().get(prefix);
            if !self.may_add || mark == Some(&Fullness::Overdrawn) {
                return Err(refusal(ctx.authority, prefix));
            }
            self.added_to.insert(prefix.into());
        }
        self.may_add = true;
        Ok(())
    }

    /// Notes a command that has changed something.
    pub(super) fn after(
        &mut self,
        ctx: &WriteContext<'_>,
        command: &Command,
        args: Args<'_>,
        has_removed: bool,
    ) {
        // An expiry in the past removes its key.
        let consumed = consumed_keys(command).max(usize::from(!command.may_grow() && has_removed));
        let sources = command.keys.indexes(args).take(consumed);
        let full = sources.flat_map(|at| ctx.keyspace.ledger.full_above(args.arg(at)));
        self.consumed_from.extend(full.map(Box::from));
    }

    /// Returns the reason to undo a finished script: it has only added to a full prefix.
    pub(super) fn violation(&self, authority: &Authority) -> Option<Ended> {
        let prefix = self
            .added_to
            .iter()
            .find(|it| !self.consumed_from.contains(*it))?;
        Some(Ended::Full(limit_of(authority, prefix).into()))
    }
}

/// The number of leading keys from which a command removes, moves or delivers data.
fn consumed_keys(command: &Command) -> usize {
    match command.group {
        _ if command.has(Flag::Moves) => 1,
        _ if command.has(Flag::OnlyTimes) || command.may_grow() => 0,
        // The other generic commands only set expiries, or change the database.
        Group::Generic if !command.only_removes() => 0,
        _ => usize::MAX,
    }
}
