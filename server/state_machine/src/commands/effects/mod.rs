//! The effects of writes, as commands for a Redis replica; Redis calls this propagation.
//!
//! The log has commands as clients sent them, and they depend on the time and the seed of their
//! entry. A Redis has neither, so it gets commands of Redis 7.0 that leave nothing open.
//!
//! Invariant: a Redis replica that has the keys from before an entry and executes its effects has
//! the keys from after it, apart from expired ones. If that cannot be promised, the effects are
//! marked as lost, and replicas start again from a snapshot.
//!
//! A command needs no rule for this to hold. Changes that it counts, and that no command inside it
//! accounts for, are sent as the whole values of its keys. `rules` only makes this cheaper.
//!
//! Effects are not part of the state, and are recorded only while a replica wants them.

mod hash;
mod recording;
mod rules;
mod stream;
#[cfg(test)]
mod tests;

use bailiwick_frame::{Args, Encoder};

pub use recording::{Effects, EntryEffects, MoveAttempt};
pub(crate) use recording::{EffectsBasis, EffectsMark};

use super::{Command, Group, Outcome, WriteContext, WriteHandler};
pub(crate) use rules::EffectRule;
use rules::Executed;

/// Number of keys up to which a flush of one group among several is sent key by key.
const MAX_FLUSHED_KEYS: usize = 100_000;

/// Runs a writing command, and records its effects.
#[cold]
pub(super) fn run_recorded(
    ctx: &mut WriteContext<'_>,
    command: &Command,
    handler: WriteHandler,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (counters, start) = (ctx.counters, out.position());
    let unaccounted = || (counters.changes.get()).wrapping_sub(counters.effects.accounted());
    let keys = || command.keys.indexes(args).map(|index| args.arg(index));
    let mut is_repeatable = true;
    for key in keys() {
        match counters.effects.is_sent_as_value(key) {
            // The commands of a script are judged in turn.
            true => is_repeatable = command.runs_script(),
            false => delete_expired(ctx, key),
        }
    }
    if !is_repeatable {
        keys().for_each(|key| counters.effects.send_as_value(key));
        let before = unaccounted();
        let (outcome, _) = counters.effects.apart(None, || handler(ctx, args, out));
        counters
            .effects
            .account_for(unaccounted().wrapping_sub(before));
        return outcome;
    }
    let adds_consumer = stream::adds_consumer(ctx, command, args);
    let before = unaccounted();
    let outcome = handler(ctx, args, out);
    let changes = unaccounted().wrapping_sub(before);
    counters.effects.account_for(changes);
    let reply = match (out.is_cut(), command.group) {
        (false, _) => &out.buffer()[start..],
        // What was popped, added or claimed is taken from the reply.
        (true, Group::List | Group::Set | Group::SortedSet | Group::Stream) => {
            counters.effects.lose();
            return outcome;
        }
        (true, _) => &[],
    };
    let executed = Executed {
        ctx,
        command,
        args,
        reply,
        changes,
    };
    executed.record(outcome.is_ok(), adds_consumer);
    outcome
}

/// Records the whole value of a key that has been replaced by one counted change.
pub(super) fn replaced(ctx: &WriteContext<'_>, key: &[u8]) {
    if ctx.counters.effects.is_on() {
        ctx.counters.effects.account_for(1);
        let executed = Executed {
            ctx,
            command: &super::DEFAULT.container(&[]),
            args: Args::new(&[], &[]),
            reply: &[],
            changes: 1,
        };
        executed.value(key);
    }
}

/// Records all libraries.
pub(super) fn replaced_libraries(ctx: &WriteContext<'_>) {
    let effects = &ctx.counters.effects;
    if effects.wants_functions() {
        let libraries = super::dump_libraries(ctx.scripts);
        effects.push(
            ctx.database,
            &[b"FUNCTION", b"RESTORE", &libraries, b"FLUSH"],
        );
    }
}

/// A replica lets its master's commands see expired keys, whereas here they count as absent.
pub(super) fn delete_expired(ctx: &WriteContext<'_>, key: &[u8]) {
    let entry = ctx.keyspace.entry(ctx.database, key);
    if entry.is_some_and(|entry| entry.is_expired(ctx.now_ms)) && !ctx.keyspace.ignores_expiry {
        ctx.counters.effects.delete(ctx.database, key);
    }
}

/// Records that this group's keys in two databases have been swapped by one counted change.
pub(super) fn swapped(ctx: &WriteContext<'_>, first: usize, second: usize) {
    let effects = &ctx.counters.effects;
    if !effects.is_on() {
        return;
    }
    effects.account_for(1);
    if ctx.authority.serves_all() {
        let numbers = [first, second].map(|it| it.to_string());
        effects.push(
            0,
            &[b"SWAPDB", numbers[0].as_bytes(), numbers[1].as_bytes()],
        );
    } else if first != second {
        // SWAPDB would also swap the keys of other groups.
        effects.lose();
    }
}

/// Records that this group's keys in a database are about to be removed.
pub(super) fn clear(ctx: &WriteContext<'_>, database: usize) {
    let effects = &ctx.counters.effects;
    if !effects.is_on() {
        return;
    }
    let keys = ctx.keyspace.len_of(database);
    effects.account_for(keys as u64);
    if ctx.authority.serves_all() {
        effects.push(database, &[b"FLUSHDB", b"ASYNC"]);
    } else if keys > MAX_FLUSHED_KEYS {
        effects.lose();
    } else {
        // FLUSHDB would also remove the keys of other groups, which may have been written since.
        for entry in ctx.keyspace.iter(database) {
            effects.delete(database, entry.key());
        }
    }
}

/// Runs work within a command that records the effects of its changes itself.
pub(super) fn run_recording(ctx: &mut WriteContext<'_>, work: impl FnOnce(&mut WriteContext<'_>)) {
    let counters = ctx.counters;
    let unaccounted = || (counters.changes.get()).wrapping_sub(counters.effects.accounted());
    let before = unaccounted();
    work(ctx);
    counters
        .effects
        .account_for(unaccounted().wrapping_sub(before));
}
