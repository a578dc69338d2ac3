//! The pages of one call, while the state is locked. Nobody else can end loans meanwhile, so each
//! call leaves none behind.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{ColdValue, Entry, Object, Page, PageNeeds, Unreadable, catch_damage};

use super::{Consumed, HELD_BYTES, PageRequest, SetOperands, looks_at_values, paged_entries};
use crate::commands::pop::Pop;
use crate::commands::redis::set_random::popped_ranks;
use crate::commands::{
    Command, CommandError, Flag, Group, Outcome, ReadContext, ReadHandler, WriteContext,
};

/// Runs a read whose result is only a reply.
///
/// # Errors
/// That of the handler, or `IOERR` if a page can be neither read nor repaired.
#[inline]
pub fn answer_read(
    ctx: &ReadContext<'_>,
    command: &Command,
    handler: ReadHandler,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    match may_read_pages(command) {
        true => run_detached(ctx, (command, handler), args, true, out),
        false => handler(ctx, args, out),
    }
}

/// Runs a read on which writes may depend. Damage is an error only if it [may fail](ReadContext::may_fail).
#[inline]
pub(crate) fn run_read(
    ctx: &ReadContext<'_>,
    command: &Command,
    handler: ReadHandler,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    load_for_read(ctx, command, args)?;
    match may_read_pages(command) {
        true => run_detached(ctx, (command, handler), args, ctx.may_fail(), out),
        false => handler(ctx, args, out),
    }
}

/// Reads the cold values of a read that may fail. Blocks.
#[inline]
pub(crate) fn load_for_read(ctx: &ReadContext<'_>, command: &Command, args: Args<'_>) -> Outcome {
    match ColdValue::are_used() && ctx.may_fail() {
        true => load_values(ctx, command, args).map_err(|error| ctx.counters.damage.fail(error)),
        false => Ok(()),
    }
}

fn load_values(ctx: &ReadContext<'_>, command: &Command, args: Args<'_>) -> Result<(), Unreadable> {
    if command.runs_script() || !looks_at_values(command, args) {
        return Ok(());
    }
    let keys = command.keys.indexes(args).filter_map(|at| args.get(at));
    keys.filter_map(|key| ctx.keyspace.get(ctx.database, key, ctx.now_ms))
        .try_for_each(Entry::load)
}

/// Reads all values and pages that a write will need, so that it can fail before its first change.
/// The calls of a script do so one by one. Blocks.
pub(crate) fn hold_for_write(
    ctx: &WriteContext<'_>,
    command: &Command,
    args: Args<'_>,
) -> Result<Vec<PageNeeds>, Unreadable> {
    load_values(&ctx.reader(), command, args)?;
    if !may_read_pages(command) {
        return Ok(Vec::new());
    }
    if let Some(operands) = SetOperands::of(ctx.keyspace, ctx.database, command, args) {
        operands.verify(usize::MAX)?;
    }
    let entries = Vec::from_iter(paged_entries(ctx.keyspace, ctx.database, command, args));
    let mut held = hold_for_read(entries.iter().copied(), command, args)?;
    let removes_members = matches!(command.group, Group::Hash | Group::Set | Group::SortedSet);
    for (_, entry) in entries
        .iter()
        .filter(|_| removes_members && !command.may_grow())
    {
        held.push(hold_for_removal(entry, command, args, ctx.random)?);
    }
    Ok(held)
}

/// Holds the pages of a removal that are not worth reading ahead, or not known until its turn.
fn hold_for_removal(
    entry: &Entry,
    command: &Command,
    args: Args<'_>,
    random: u64,
) -> Result<PageNeeds, Unreadable> {
    let pop = Pop::of(command, args);
    let count = pop.map_or(args.len().saturating_sub(2), |it| it.count as usize);
    entry.hold_pages(HELD_BYTES, &mut |needs| {
        let Some(value) = entry.resident_object().and_then(Object::paged) else {
            return;
        };
        value.trees(&mut |tree| tree.need_next_ends(count, needs));
        if let (Some(Group::Set), Some(Object::Set(set))) =
            (pop.map(|it| it.of), entry.resident_object())
        {
            for rank in popped_ranks(set, args.get(2).map(|_| count), random) {
                value.need_pieces(rank..rank + 1, needs);
            }
        }
    })
}

#[inline]
fn may_read_pages(command: &Command) -> bool {
    Page::are_used() && command.group != Group::String && !command.runs_script()
}

/// Holds or verifies all pages that the probes find. An earlier probe is not enough, since it has a
/// limit, and the values may have changed. Blocks.
fn hold_for_read<'e>(
    entries: impl Iterator<Item = (usize, &'e Entry)>,
    command: &Command,
    args: Args<'_>,
) -> Result<Vec<PageNeeds>, Unreadable> {
    let (mut held, mut max_bytes) = (Vec::new(), HELD_BYTES);
    for (key_at, entry) in entries.filter(|_| !command.has(Flag::Walks)) {
        let (request, entry) = (PageRequest::of(command, args, key_at), entry.detached());
        let pages = entry.hold_pages(max_bytes, &mut |needs| {
            request.need(&entry, &mut Consumed::default(), needs);
        })?;
        max_bytes = max_bytes.saturating_sub(pages.bytes());
        held.push(pages);
    }
    Ok(held)
}

/// A read cannot end the loans of a value, so it takes them from a clone.
#[cold]
fn run_detached(
    ctx: &ReadContext<'_>,
    (command, handler): (&Command, ReadHandler),
    args: Args<'_>,
    may_fail: bool,
    out: &mut Encoder<'_>,
) -> Outcome {
    let entries = Vec::from_iter(paged_entries(ctx.keyspace, ctx.database, command, args));
    let detached = &Vec::from_iter(
        entries
            .iter()
            .map(|&(_, it)| (it, it.detached().into_owned())),
    );
    let mut run = || handler(&ReadContext { detached, ..*ctx }, args, out);
    let outcome = match may_fail {
        true => hold_for_read(entries.into_iter(), command, args)
            .and_then(|_held| catch_damage(run))
            .map_err(|error| ctx.counters.damage.fail(error))?,
        false => run(),
    };
    // Of a key that is named twice, the first clone is used.
    for (entry, clone) in detached.iter().rev() {
        entry.set_access(clone.access());
    }
    outcome
}

/// Returns the reply to a request that needs a value or a page which cannot be read.
#[must_use]
pub fn damage_refusal(error: &Unreadable) -> CommandError {
    CommandError::composed(format!(
        "IOERR Nothing was done, because {error}. If another member has it, restart this node with a \
         REFETCH file (see the disk tier guide); otherwise delete, overwrite or restore the key"
    ))
}

/// Ends the loans that a write has taken.
#[cold]
pub(crate) fn end_loans(ctx: &mut WriteContext<'_>, command: &Command, args: Args<'_>) {
    for key in command.keys.indexes(args).filter_map(|at| args.get(at)) {
        ctx.keyspace.end_loans(ctx.database, key);
    }
}
