//! Keeps commands from adding to a prefix beyond its `MAXMEMORY`.
//!
//! All replicas refuse the same commands: they go by the rules, by the marks that the leader has
//! logged, and by [claims](crate::commands::growth), never by the memory that keys really take.

use bailiwick_authority::authority::Authority;
use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Keyspace;
use smallvec::SmallVec;

use crate::commands::flags::LEVEL_7;
use crate::commands::{
    Command, CommandError, DEFAULT, Flag, Outcome, ReadContext, WriteContext, is_staged_key,
    key_uses,
};

/// The commands of one entry may claim the limit of a prefix and this much, as a script's writes
/// count even if they only replace values.
const CLAIM_SLACK_BYTES: u64 = 4 << 20;

pub(crate) static COMMANDS: &[Command] = &[
    // prefix -> its keys, bytes, evicted keys and full scopes in this group, with spaces between.
    DEFAULT.with(LEVEL_7).query("_usage", 2, usage),
];

fn usage(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (ledger, name) = (&ctx.keyspace.ledger, args.arg(1));
    let (it, full) = (ledger.usage(name), ledger.count_full(name));
    out.simple(&format!(
        "{} {} {} {full}",
        it.keys, it.bytes, it.evicted_keys
    ));
    Ok(())
}

/// Refuses a command that may add to a full prefix.
#[inline(always)]
pub(crate) fn check_room(
    keyspace: &Keyspace,
    authority: &Authority,
    command: &Command,
    args: Args<'_>,
) -> Outcome {
    match keyspace.ledger.full().is_empty() {
        true => Ok(()),
        false => full_prefixes(keyspace, command, args)
            .first()
            .map_or(Ok(()), |it| Err(refusal(authority, it))),
    }
}

/// The full prefixes to which a command may add.
#[cold]
pub(crate) fn full_prefixes<'a>(
    keyspace: &Keyspace,
    command: &Command,
    args: Args<'a>,
) -> SmallVec<&'a [u8], 2> {
    let full_above = |key| keyspace.ledger.full_above(key);
    let is_outside = |at| full_above(args.arg(at)).next().is_none();
    // An internal command is judged by those that it runs.
    if command.keys.indexes(args).all(is_outside)
        || command.has(Flag::Internal)
        || is_exempt(keyspace, command)
    {
        return SmallVec::new();
    }
    match () {
        // The consumers of a queue have to go on, or it would stay full.
        () if command.has(Flag::Moves) => full_above(args.arg(2))
            .filter(|it| !args.arg(1).starts_with(it))
            .collect(),
        () if command.may_grow() => written_keys(command, args).flat_map(full_above).collect(),
        () => SmallVec::new(),
    }
}

#[cold]
pub(crate) fn refusal(authority: &Authority, prefix: &[u8]) -> CommandError {
    CommandError::Full(limit_of(authority, prefix).into())
}

pub(crate) fn limit_of(authority: &Authority, prefix: &[u8]) -> String {
    let rule = if authority.policies().is_maxdisk(prefix) {
        "MAXDISK"
    } else {
        "MAXMEMORY"
    };
    format!("{rule} of prefix '{}'", prefix.escape_ascii())
}

/// The most that the commands of one entry may claim for a key; `None` if it has no limit.
pub(crate) fn max_claim_bytes(authority: &Authority, key: &[u8]) -> Option<u64> {
    let scopes = authority.policies().memory_limits().of(key);
    let tightest = scopes.map(|it| it.rule).min()?;
    Some(tightest.saturating_add(CLAIM_SLACK_BYTES))
}

/// Runs a command so that it cannot take far more than the limits of its keys before
/// the leader has a look at them.
#[inline(never)]
pub(crate) fn run_bounded(
    ctx: &mut WriteContext<'_>,
    command: &Command,
    args: Args<'_>,
    run: impl FnOnce(&mut WriteContext<'_>) -> Outcome,
) -> Outcome {
    let limits = ctx.authority.policies().memory_limits();
    if !command
        .keys
        .indexes(args)
        .any(|at| limits.covers(args.arg(at)))
        || is_exempt(ctx.keyspace, command)
        // Each step has the bounds of its own keys.
        || super::cross_group::carries_batch(command, args)
    {
        return run(ctx);
    }
    let carried = args.iter().map(|it| it.len() as u64).sum::<u64>();
    let scopes = written_keys(command, args).flat_map(|key| limits.of(key));
    let mut rooms = SmallVec::<_, 2>::from_iter(scopes.map(|it| {
        let claimed = ctx
            .keyspace
            .ledger
            .claimed
            .get(it.name)
            .copied()
            .unwrap_or(0);
        (
            it.rule
                .saturating_add(CLAIM_SLACK_BYTES + carried)
                .saturating_sub(claimed),
            it.name,
        )
    }));
    rooms.sort_unstable();
    rooms.dedup();
    let of_entry = *ctx.growth_left;
    let tightest = rooms.first().filter(|it| it.0 < of_entry);
    let allowed = tightest.map_or(of_entry, |it| it.0);
    *ctx.growth_left = allowed;
    let outcome = run(ctx);
    let used = allowed - std::mem::replace(ctx.growth_left, of_entry);
    if ctx.is_growth_limited() {
        *ctx.growth_left -= used;
    }
    // A script that is suspended runs again, and only on this replica.
    let counts = used > carried && outcome != Err(CommandError::StepBudget);
    for &(_, name) in rooms.iter().filter(|_| counts) {
        *ctx.keyspace.ledger.claimed.entry(name.into()).or_default() += used - carried;
    }
    match (outcome, tightest) {
        (Err(CommandError::NoRoom), Some((_, name))) => Err(CommandError::composed(format!(
            "OOM command not allowed: it would take memory far beyond {}, \
             alone or with the writes just before it. Nothing was done",
            limit_of(ctx.authority, name)
        ))),
        (Err(CommandError::NoRoomForRest), Some((_, name))) => {
            Err(CommandError::composed(format!(
                "OOM the value cannot grow within {}. The first items of the request are added",
                limit_of(ctx.authority, name)
            )))
        }
        (outcome, _) => outcome,
    }
}

/// A followed master has run its commands already, and the keys of a restore count when they replace
/// the present ones.
fn is_exempt(keyspace: &Keyspace, command: &Command) -> bool {
    keyspace.ignores_expiry || is_staged_key(command)
}

fn written_keys<'a>(command: &Command, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    let uses = key_uses::actual(command, args);
    let is_read = |nth: usize| {
        uses.get(nth)
            .or(uses.last())
            .is_some_and(|it| it.contains(&"RO"))
    };
    let keys = command.keys.indexes(args).enumerate();
    keys.filter(move |it| !is_read(it.0))
        .map(move |it| args.arg(it.1))
}
