//! The pages of one call among many that run under the same lock: in a script, a transaction or a
//! log entry. Nobody else can end loans meanwhile, so each call leaves none behind.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Keyspace, Page, PageNeeds, Unreadable};

use super::{Consumed, HELD_BYTES, paged_entries, visit_requests};
use crate::commands::{Command, Outcome, ReadContext, ReadHandler, WriteContext};

/// Reads the pages of a call for which nothing was read ahead. Unlike its own lookups, this repairs
/// damage, and can fail. Blocks.
pub(crate) fn hold_for_call(
    keyspace: &Keyspace,
    database: usize,
    command: &Command,
    args: Args<'_>,
) -> Result<Vec<PageNeeds>, Unreadable> {
    let (mut held, mut max_bytes) = (Vec::new(), HELD_BYTES);
    visit_requests(keyspace, database, command, args, &mut |entry, request| {
        let pages = request.hold(&entry.detached(), Consumed::default(), max_bytes);
        max_bytes = max_bytes.saturating_sub(pages.as_ref().map_or(0, PageNeeds::bytes));
        held.push(pages);
    });
    held.into_iter().collect()
}

/// Runs a read. It cannot end the loans of a value, so it takes them from a clone.
#[inline]
pub(crate) fn run_read(
    ctx: &ReadContext<'_>,
    command: &Command,
    handler: ReadHandler,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    if Page::are_used() && !command.runs_script() {
        return run_detached(ctx, command, handler, args, out);
    }
    handler(ctx, args, out)
}

#[cold]
fn run_detached(
    ctx: &ReadContext<'_>,
    command: &Command,
    handler: ReadHandler,
    args: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    let entries = paged_entries(ctx.keyspace, ctx.database, command, args);
    let detached = &Vec::from_iter(entries.map(|(_, it)| (it, it.detached().into_owned())));
    let outcome = handler(&ReadContext { detached, ..*ctx }, args, out);
    // Of a key that is named twice, the first clone is used.
    for (entry, clone) in detached.iter().rev() {
        entry.set_access(clone.access());
    }
    outcome
}

/// Ends the loans that a write has taken.
#[cold]
pub(crate) fn end_loans(ctx: &mut WriteContext<'_>, command: &Command, args: Args<'_>) {
    for key in command.keys.indexes(args).filter_map(|at| args.get(at)) {
        ctx.keyspace.end_loans(ctx.database, key);
    }
}
