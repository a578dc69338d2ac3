//! XRANGE and XREVRANGE.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::stream::{EntryRange, Stream};

use super::reply::write_entries;
use super::{ROW, id};
use crate::commands::flags::{READONLY, WALKS};
use crate::commands::parse::integer;
use crate::commands::{Command, CommandError, Outcome, Pages, ReadContext, Returns, is_option};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "xrange",
        arity: -4,
        flags: READONLY | WALKS,
        complexity: "O(N), N being the number of entries returned.",
        summary: "Replies with the entries from one ID to another.",
        syntax: "key start end [COUNT count]",
        ..ROW.read(Returns::Part, Pages::STREAM_RANGE, xrange)
    },
    Command {
        name: "xrevrange",
        arity: -4,
        flags: READONLY | WALKS,
        complexity: "O(N), N being the number of entries returned.",
        summary: "Replies with the entries from one ID back to another.",
        syntax: "key end start [COUNT count]",
        ..ROW.read(Returns::Part, Pages::STREAM_RANGE_DOWN, xrevrange)
    },
];

fn xrange(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    range(ctx, args, false, out)
}

fn xrevrange(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    range(ctx, args, true, out)
}

/// Returns the range and its COUNT.
pub(crate) fn parse(
    args: Args<'_>,
    is_reversed: bool,
) -> Result<(EntryRange, Option<u64>), CommandError> {
    let (start, end) = if is_reversed { (3, 2) } else { (2, 3) };
    let (start, end) = (id::start(args.arg(start))?, id::end(args.arg(end))?);
    let mut count = None;
    for at in (4..args.len()).step_by(2) {
        let value = args.get(at + 1).ok_or(CommandError::Syntax)?;
        if !is_option(args, at, "count") {
            return Err(CommandError::Syntax);
        }
        count = Some(u64::try_from(integer(value)?).unwrap_or(0));
    }
    Ok((
        EntryRange {
            start,
            end,
            is_reversed,
        },
        count,
    ))
}

fn range(ctx: &ReadContext<'_>, args: Args<'_>, back: bool, out: &mut Encoder<'_>) -> Outcome {
    let (range, count) = parse(args, back)?;
    let Some(stream) = ctx.object::<Stream>(args.arg(1))? else {
        out.array(0);
        return Ok(());
    };
    match count {
        Some(0) => out.null_array(),
        _ => write_entries(stream, range, count.unwrap_or(0), out),
    }
    Ok(())
}
