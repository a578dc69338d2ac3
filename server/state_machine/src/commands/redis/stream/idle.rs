//! The option CLAIM of XREADGROUP: pending entries that have been idle for long enough.
//!
//! An entry becomes idle without any command, so nothing would wake a client that waits for it. Its
//! node therefore sends `_RECHECK` with the arguments of the request. That lets the waiters of these
//! keys try again, and replies with the milliseconds until the next entry is due. It changes no key,
//! and may be lost or repeated.

use bailiwick_frame::{Args, Encoder, RequestBuf};
use bailiwick_ids::{Feature, Level};
use bailiwick_keyspace::stream::{Pending, Stream};
use bailiwick_keyspace::{Keyspace, StreamId};

use super::ROW;
use super::read::ReadRequest;
use crate::commands::context::held;
use crate::commands::flags::{INTERNAL, LEVEL_6, UNSYNCED, WRITE};
use crate::commands::{Change, Command, CommandError, Keys, Outcome, Pages, Returns, WriteContext};
use crate::waiters::Waiter;

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[Command {
    name: "_recheck",
    arity: -7,
    flags: WRITE | INTERNAL | LEVEL_6 | UNSYNCED,
    keys: Keys::Streams { from: 4 },
    since: "0.1.0",
    summary: "Lets consumers that wait for idle entries try again.",
    syntax: "arg [arg ...]",
    ..ROW.write(Change::Any, Returns::Short, Pages::GROUP_READ, recheck)
}];

/// Returns the `_RECHECK` for a waiting request that needs it.
#[must_use]
pub fn recheck_of(command: &Command, args: Args<'_>) -> Option<RequestBuf> {
    let request =
        (command.name == "xreadgroup").then(|| ReadRequest::parse(args, true, 0, Level::CURRENT));
    request?.ok()?.min_idle_ms?;
    Some(RequestBuf::of(
        [&b"_RECHECK"[..]].into_iter().chain(args.iter().skip(1)),
    ))
}

/// Returns the only stream of a waiting XREADGROUP, if running the request again would do nothing
/// but mark its consumer as seen. That is never certain with CLAIM.
pub(crate) fn drained_stream<'w>(
    keyspace: &Keyspace,
    waiter: &'w Waiter,
    now_ms: i64,
) -> Option<&'w [u8]> {
    let args = waiter.request();
    args.get(0)
        .filter(|it| it.eq_ignore_ascii_case(b"xreadgroup"))?;
    let request = ReadRequest::parse(args, true, 0, Level::CURRENT).ok()?;
    let (group, consumer) = request.group.filter(|_| request.min_idle_ms.is_none())?;
    let mut streams = request.streams();
    let (key, _) = streams.next().filter(|_| streams.next().is_none())?;
    let stream = held::<Stream>(keyspace.get(waiter.database, key, now_ms)?).ok()?;
    let group = stream.group(group)?;
    (stream.top_id() <= group.last_id && group.slot(consumer).is_some()).then_some(key)
}

fn recheck(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let request = ReadRequest::parse(args, true, ctx.now_ms, ctx.level)?;
    let ((name, _), min_idle_ms) = request
        .group
        .zip(request.min_idle_ms)
        .ok_or(CommandError::Syntax)?;
    // An entry that is delivered from now on is not due any sooner.
    let mut wait_ms = min_idle_ms;
    for (key, _) in request.streams() {
        let (is_due, left_ms) = match ctx.level.has(Feature::REDIS_8_REPLIES) {
            true => first_due(ctx, (key, name), min_idle_ms)?,
            false => first_due_of_all(ctx, (key, name), min_idle_ms)?,
        };
        wait_ms = wait_ms.min(left_ms);
        if is_due {
            ctx.keyspace.awaited.note_change(ctx.database, key);
        }
    }
    out.integer(wait_ms);
    Ok(())
}

/// Returns whether an entry of a group can be claimed, and the time until the first one can.
fn first_due(
    ctx: &mut WriteContext<'_>,
    (key, name): (&[u8], &[u8]),
    min_idle_ms: i64,
) -> Result<(bool, i64), CommandError> {
    let first = ctx.edit(key, |stream: &mut Stream| {
        let first = stream.edit_group(name, |group, entries| group.idle(entries, i64::MAX, 1));
        (first.and_then(|mut first| first.pop()), 0)
    })?;
    let left_ms = first.flatten().map_or(i64::MAX, |(_, pending)| {
        left_ms(pending, min_idle_ms, ctx.now_ms)
    });
    Ok((left_ms <= 0, left_ms.max(0)))
}

/// [`first_due`] below level 7, where deleted entries count and the time is that of the first
/// entry that is not due yet.
fn first_due_of_all(
    ctx: &WriteContext<'_>,
    (key, name): (&[u8], &[u8]),
    min_idle_ms: i64,
) -> Result<(bool, i64), CommandError> {
    let stream = ctx.peek_object::<Stream>(key)?;
    let group = stream.and_then(|stream| stream.group(name));
    let (mut is_due, mut wait_ms) = (false, i64::MAX);
    for (_, pending) in group.iter().flat_map(|it| it.pending_from(StreamId::MIN)) {
        match left_ms(pending, min_idle_ms, ctx.now_ms) {
            ..=0 => is_due = true,
            left_ms => wait_ms = wait_ms.min(left_ms),
        }
    }
    Ok((is_due, wait_ms))
}

fn left_ms(pending: Pending, min_idle_ms: i64, now_ms: i64) -> i64 {
    let due_ms = pending.delivered_ms.saturating_add(min_idle_ms);
    due_ms.saturating_sub(now_ms)
}
