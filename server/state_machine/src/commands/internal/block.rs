//! Waiting for keys: code shared by blocking commands, and the internal commands behind them.
//!
//! A blocking command itself never waits: in a transaction or a script it replies at once. The
//! client's node wraps the request into `_BLOCK`, which runs it and, if it finds nothing, registers
//! the client as a [`Waiter`](crate::waiters::Waiter). Handlers report this case with
//! [`nothing_there`]. Clients cannot use the internal commands:
//!
//! - `_BLOCK node incarnation number protocol arrival request..` runs the request or registers it.
//!   Reply: the request's, or `BLOCKED arrival kept id..`.
//! - `_BLOCKGROW ..` does the same for requests that need memory.
//! - `_LOOK node incarnation number` fetches a reply that was kept. Reply: the request's, or
//!   `BLOCKED arrival kept`, or `GONE` if the client does not wait.
//! - `_UNBLOCK node incarnation number` ends the waiting. Reply: the request's if it was served and
//!   its reply is kept, else `REMOVED`, or `GONE` if the client did not wait. From level 9, `PROMISED`
//!   if a prepared transaction has served it; the waiting then ends with the verdict.
//! - `_FORSAKE node incarnation is-over` ends the waiting of that node's incarnations up to this
//!   one. Reply: OK.
//!
//! The IDs are those of streams: the request waits for entries after them. `arrival` is the log
//! time of the first arrival in milliseconds, or 0 for now. `_LOOK` and `_UNBLOCK` have no keys:
//! they go to the group where the client waits, which may not serve its keys any more. Time-outs
//! are handled by the client's node; here they are only validated.

use bailiwick_frame::{Args, Encoder, Protocol};
use bailiwick_ids::Feature;

use crate::commands::decimal::Decimal;
use crate::commands::flags::{DENYOOM, INTERNAL, KEEPS_KEYS, UNSYNCED, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, CommandRef, DEFAULT, Family, Flag, Group, Handler, Keys,
    Outcome, Pages, Returns, Timeout, WriteCaller, WriteContext, events, is_option, lookup_logged,
};
use crate::waiters::{AwaitedType, Awaits, Waiter, WaiterId, Waiters};

/// Index at which the wrapped request begins.
const REQUEST_AT: u8 = 6;

const BLOCK: Family = Family {
    arity: -(REQUEST_AT as i16 + 1),
    flags: WRITE | INTERNAL | UNSYNCED,
    keys: Keys::Inner { at: REQUEST_AT },
    group: Group::Generic,
    since: "0.1.0",
    summary: "Runs a request, or has its client wait for its keys.",
    syntax: "node incarnation number protocol arrival command [arg ...]",
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "_block",
        ..BLOCK.write(Change::Any, Returns::Carried, Pages::Inner, block)
    },
    Command {
        name: "_blockgrow",
        flags: WRITE | INTERNAL | DENYOOM | UNSYNCED,
        ..BLOCK.write(Change::Any, Returns::Carried, Pages::Inner, block)
    },
    Command {
        name: "_look",
        arity: 4,
        flags: BLOCK.flags | KEEPS_KEYS,
        keys: Keys::None,
        summary: "Fetches the reply of a client that has waited.",
        syntax: "node incarnation number",
        ..BLOCK.write(Change::Removes, Returns::Delivered, Pages::None, look)
    },
    Command {
        name: "_unblock",
        arity: 4,
        flags: BLOCK.flags | KEEPS_KEYS | Flag::EndsWait as u64,
        keys: Keys::None,
        summary: "Ends the waiting of a client.",
        syntax: "node incarnation number",
        ..BLOCK.write(Change::Removes, Returns::Delivered, Pages::None, unblock)
    },
    Command {
        name: "_forsake",
        arity: 4,
        flags: BLOCK.flags | KEEPS_KEYS,
        keys: Keys::None,
        summary: "Ends the waiting of all clients of a node that nobody hears of.",
        syntax: "node incarnation is-over",
        ..BLOCK.write(Change::Removes, Returns::Short, Pages::None, expire_node)
    },
];

const BAD_TIMEOUT: CommandError = CommandError::text("ERR timeout is not a float or out of range");
const BAD_TIMEOUT_MS: CommandError =
    CommandError::text("ERR timeout is not an integer or out of range");
const TIMEOUT_OUT_OF_RANGE: CommandError = CommandError::text("ERR timeout is out of range");
const TIMEOUT_NEGATIVE: CommandError = CommandError::text("ERR timeout is negative");
const MALFORMED: CommandError = CommandError::text("ERR malformed internal command");
/// Maximum size in bytes of a request whose client may wait, as every replica keeps the request
/// until then.
const WAITING_MAX_BYTES: usize = 256 << 10;
pub(crate) const TOO_LONG: CommandError =
    CommandError::text("ERR a request of more than 256 KiB cannot wait for keys");

/// Handles a command that has found nothing to reply with: it waits, or, if it may not wait, sends
/// the reply written by `answer`.
///
/// The command runs again whenever one of its keys may have changed. So anything it has changed so
/// far must be correct whether it is done once or many times, and must not be recorded as a change
/// of an awaited key, which would run it again.
pub(crate) fn nothing_there(
    may_wait: bool,
    awaits: impl FnOnce() -> Awaits,
    answer: impl FnOnce(),
) -> Outcome {
    if may_wait {
        return Err(CommandError::Blocks(Box::new(awaits())));
    }
    answer();
    Ok(())
}

/// Whether a request is too long to wait.
pub(crate) fn is_too_long(request: Args<'_>) -> bool {
    request.iter().map(<[u8]>::len).sum::<usize>() > WAITING_MAX_BYTES
}

/// Runs a request whose client may wait; [`CommandError::Blocks`] contains what it waits for.
pub fn run_waiting(
    ctx: &mut WriteContext<'_>,
    command: CommandRef,
    request: Args<'_>,
    out: &mut Encoder<'_>,
) -> Outcome {
    ctx.may_wait = true;
    let first_change = ctx.counters.key_changes.len();
    let outcome = match command.handler {
        Handler::Write(handler) => WriteCaller::Waiter.run(ctx, &command, handler, request, out),
        // A waiter and its reply are part of the state.
        Handler::Read(handler) if ctx.counters.damage.is_on() => {
            (ctx.counters.damage).write(|| {
                crate::commands::pages::run_read(&ctx.reader(), &command, handler, request, out)
            })
        }
        Handler::Read(handler) => handler(&ctx.reader(), request, out),
        Handler::Node(_) | Handler::Container => Err(MALFORMED),
    };
    ctx.may_wait = false;
    events::name(&command, request, &ctx.counters.key_changes, first_change);
    outcome
}

/// Returns how long a request may wait, in milliseconds; 0 for no limit. `None` if it does not
/// wait.
///
/// # Errors
/// Fails if the time-out is invalid, or too far from `now_ms`.
#[must_use]
pub fn timeout_of(
    command: &Command,
    args: Args<'_>,
    now_ms: i64,
) -> Option<Result<u64, CommandError>> {
    match command.timeout {
        Timeout::Never => None,
        Timeout::First => Some(seconds(args.get(1)?, now_ms)),
        Timeout::Last => Some(seconds(args.get(args.len() - 1)?, now_ms)),
        Timeout::Option => {
            let options = StreamOptions::of(args);
            options.first_key?;
            Some(milliseconds(args.get(options.timeout?)?, now_ms))
        }
    }
}

/// Whether a request has an option to wait, which scripts may not use.
pub(crate) fn asks_to_wait(command: &Command, args: Args<'_>) -> bool {
    let timeout = StreamOptions::of(args).timeout;
    command.timeout == Timeout::Option && timeout.is_some_and(|at| at < args.len())
}

/// Whether an XREAD only reads entries that do not exist yet.
#[must_use]
pub fn wants_only_new(args: Args<'_>) -> bool {
    let Some(first) = StreamOptions::of(args).first_key else {
        return false;
    };
    let mut ids = args.iter().skip((first + args.len()) / 2);
    ids.all(|id| id == b"$")
}

/// Positions of the relevant options of XREAD and XREADGROUP. A word in the position of a name,
/// such as a group named "block", is not an option.
#[derive(Default)]
struct StreamOptions {
    /// Argument of the last BLOCK.
    timeout: Option<usize>,
    /// The first key. The request ends with as many IDs as keys.
    first_key: Option<usize>,
}

impl StreamOptions {
    fn of(args: Args<'_>) -> Self {
        let (mut options, mut at) = (Self::default(), 1);
        while at < args.len() && options.first_key.is_none() {
            at += match () {
                () if is_option(args, at, "streams") => {
                    options.first_key = Some(at + 1);
                    1
                }
                () if is_option(args, at, "block") => {
                    options.timeout = Some(at + 1);
                    2
                }
                () if is_option(args, at, "count") => 2,
                () if is_option(args, at, "group") => 3,
                () => 1,
            };
        }
        options
    }
}

/// Parses a time-out in seconds, which may have a fraction, and rounds it up to milliseconds.
pub(crate) fn seconds(arg: &[u8], now_ms: i64) -> Result<u64, CommandError> {
    // Whole seconds are the rule, and far cheaper to parse.
    if let Ok(seconds) = integer(arg) {
        return checked(i128::from(seconds) * 1000, now_ms);
    }
    let seconds = Decimal::parse(arg).ok_or(BAD_TIMEOUT)?;
    checked(seconds.thousandfold(), now_ms)
}

/// Parses a time-out in whole milliseconds.
pub(crate) fn milliseconds(arg: &[u8], now_ms: i64) -> Result<u64, CommandError> {
    let timeout_ms = integer(arg).map_err(|_| BAD_TIMEOUT_MS)?;
    checked(timeout_ms.into(), now_ms)
}

fn checked(timeout_ms: i128, now_ms: i64) -> Result<u64, CommandError> {
    if timeout_ms > i64::MAX.into() {
        return Err(TIMEOUT_OUT_OF_RANGE);
    }
    let timeout_ms = u64::try_from(timeout_ms).map_err(|_| TIMEOUT_NEGATIVE)?;
    if timeout_ms > i64::MAX.abs_diff(now_ms) {
        return Err(TIMEOUT_OUT_OF_RANGE);
    }
    Ok(timeout_ms)
}

/// Meaning of a reply to `_BLOCK` for the client's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocked {
    /// The client waits.
    Waits {
        /// Time of its arrival, in milliseconds of log time.
        arrival_ms: i64,
        /// True if its reply will have to be fetched.
        kept: bool,
    },
    /// The reply is the client's.
    Replied,
}

impl Blocked {
    /// Parses a reply. No blocking command replies with a simple string, so simple strings are
    /// internal replies.
    #[must_use]
    pub fn of_reply(reply: &[u8]) -> Self {
        let read = reply.strip_prefix(b"+BLOCKED ").and_then(|text| {
            let mut words = text.trim_ascii_end().split(|&byte| byte == b' ');
            let arrival_ms = integer(words.next()?).ok()?;
            Some((arrival_ms, words.next()? == b"1"))
        });
        read.map_or(Self::Replied, |(arrival_ms, kept)| Self::Waits {
            arrival_ms,
            kept,
        })
    }

    /// Returns the IDs after which a request waits for entries of streams. They become its last
    /// arguments if it has to be repeated: what "the newest" was when it arrived does not change.
    pub fn ids(reply: &[u8]) -> impl Iterator<Item = &[u8]> {
        let text = reply.strip_prefix(b"+BLOCKED ").unwrap_or_default();
        let words = text.trim_ascii_end().split(|&byte| byte == b' ');
        words.skip(2)
    }

    fn of(waiter: &Waiter) -> String {
        let mut digits = itoa::Buffer::new();
        let kept = if waiter.kept { " 1" } else { " 0" };
        let mut words = ["BLOCKED ", digits.format(waiter.place.arrival_ms), kept].concat();
        let request = waiter.request();
        if waiter.kind == AwaitedType::Stream
            && !waiter.is_lookout()
            && let Some(first) = StreamOptions::of(request).first_key
        {
            for id in request.iter().skip((first + request.len()) / 2) {
                words.push(' ');
                words.push_str(&String::from_utf8_lossy(id));
            }
        }
        words
    }
}

/// Meaning of a reply to `_UNBLOCK` for the client's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unblocked {
    /// The client was waiting until now.
    Removed,
    /// The client was not waiting.
    Gone,
    /// The client stops waiting with the verdict of a transaction, and is served if that commits.
    Promised,
    /// The reply is the client's.
    Replied,
}

impl Unblocked {
    /// Parses a reply.
    #[must_use]
    pub fn of_reply(reply: &[u8]) -> Self {
        match reply {
            b"+REMOVED\r\n" => Self::Removed,
            b"+GONE\r\n" => Self::Gone,
            b"+PROMISED\r\n" => Self::Promised,
            _ => Self::Replied,
        }
    }
}

/// Whether this is a `_BLOCK` of a client that has arrived before. It only looks for its reply.
pub(crate) fn has_arrived(waiters: &Waiters, command: &Command, args: Args<'_>) -> bool {
    matches!(command.name, "_block" | "_blockgrow")
        && waiter_id(args).is_ok_and(|id| is_known(waiters, id))
}

fn is_known(waiters: &Waiters, id: WaiterId) -> bool {
    waiters.get(id).is_some() || waiters.has_served(id)
}

fn block(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let id = waiter_id(args)?;
    if is_known(ctx.waiters, id) {
        return look(ctx, args, out);
    }
    let arrival_ms = integer(args.arg(5)).map_err(|_| MALFORMED)?;
    let protocol = match args.arg(4) {
        b"2" => Protocol::Resp2,
        b"3" => Protocol::Resp3,
        _ => return Err(MALFORMED),
    };
    let request = args.from(REQUEST_AT.into());
    let command = lookup_logged(request)?;
    let author = ctx.counters.key_changes.set_author(id.author());
    let outcome = run_waiting(ctx, command, request, out);
    ctx.counters.key_changes.set_author(author);
    let awaits = match outcome {
        Err(CommandError::Blocks(awaits)) => *awaits,
        outcome => return outcome,
    };
    if is_too_long(request) {
        return Err(TOO_LONG);
    }
    let arrival_ms = arrival_here(ctx, arrival_ms);
    ctx.waiters.register(
        id,
        (ctx.database, protocol),
        (arrival_ms, ctx.is_proxied),
        (awaits, request),
        &mut ctx.keyspace.awaited,
    );
    let waiter = ctx.waiters.get(id).expect("it was just registered");
    out.simple(&Blocked::of(waiter));
    Ok(())
}

/// After a move, an arrival is a time of another group. If that is far ahead, all new waiters would be
/// served first.
fn arrival_here(ctx: &WriteContext<'_>, arrival_ms: i64) -> i64 {
    const MAX_SKEW_MS: i64 = 1000;
    let is_ahead = ctx.level.has(Feature::STEADY_TIME) && arrival_ms > ctx.now_ms + MAX_SKEW_MS;
    match arrival_ms == 0 || is_ahead {
        true => ctx.now_ms,
        false => arrival_ms,
    }
}

fn look(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let id = waiter_id(args)?;
    if let Some(reply) = ctx.waiters.fetch(id) {
        out.raw(&reply);
    } else if let Some(waiter) = ctx.waiters.get(id) {
        out.simple(&Blocked::of(waiter));
    } else {
        out.simple("GONE");
    }
    Ok(())
}

fn unblock(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let id = waiter_id(args)?;
    if let Some(reply) = ctx.waiters.fetch(id) {
        out.raw(&reply);
    } else if ctx.waiters.give_up(id, &mut ctx.keyspace.awaited) {
        out.simple("REMOVED");
    } else if ctx.waiters.is_leaving(id) {
        out.simple("PROMISED");
    } else {
        out.simple("GONE");
    }
    Ok(())
}

fn expire_node(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (node, incarnation) = (number(args.arg(1))?, number(args.arg(2))?);
    let is_over = args.arg(3) == b"1";
    let node = u32::try_from(node).map_err(|_| MALFORMED)?;
    let awaited = &mut ctx.keyspace.awaited;
    ctx.waiters.expire_node(node, incarnation, is_over, awaited);
    out.ok();
    Ok(())
}

pub(crate) fn waiter_id(args: Args<'_>) -> Result<WaiterId, CommandError> {
    Ok(WaiterId {
        node: u32::try_from(number(args.arg(1))?).map_err(|_| MALFORMED)?,
        incarnation: number(args.arg(2))?,
        number: number(args.arg(3))?,
    })
}

fn number(arg: &[u8]) -> Result<u64, CommandError> {
    let text = std::str::from_utf8(arg).map_err(|_| MALFORMED)?;
    text.parse().map_err(|_| MALFORMED)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 1_700_000_000_000;

    #[test]
    fn time_outs_are_rounded_up_to_milliseconds() {
        let cases: &[(&str, u64)] = &[
            ("0", 0),
            ("-0", 0),
            ("1", 1000),
            ("0.001", 1),
            ("0.0001", 1),
            ("-0.0001", 0),
            ("1.5", 1500),
            ("0x10", 16_000),
            ("1e3", 1_000_000),
            ("9000000000000000", 9_000_000_000_000_000_000),
        ];
        for (text, expected) in cases {
            assert_eq!(seconds(text.as_bytes(), NOW_MS), Ok(*expected), "{text}");
        }
    }

    #[test]
    fn bad_time_outs_are_refused_as_redis_does() {
        for text in ["", "abc", "1s", "nan", " 1"] {
            assert_eq!(seconds(text.as_bytes(), NOW_MS), Err(BAD_TIMEOUT), "{text}");
        }
        for text in ["-1", "-0.001", "-1e300", "-inf"] {
            let refused = seconds(text.as_bytes(), NOW_MS);
            assert_eq!(refused, Err(TIMEOUT_NEGATIVE), "{text}");
        }
        for text in ["1e300", "inf", "9223372036854775", "9223372036854775807"] {
            let refused = seconds(text.as_bytes(), NOW_MS);
            assert_eq!(refused, Err(TIMEOUT_OUT_OF_RANGE), "{text}");
        }
        assert_eq!(milliseconds(b"1.5", NOW_MS), Err(BAD_TIMEOUT_MS));
        assert_eq!(milliseconds(b"-1", NOW_MS), Err(TIMEOUT_NEGATIVE));
    }

    fn options_of(line: &str) -> (Option<usize>, Option<usize>) {
        let (mut bytes, mut ranges) = (Vec::new(), Vec::new());
        for word in line.split(' ') {
            let start = bytes.len() as u32;
            bytes.extend_from_slice(word.as_bytes());
            let end = bytes.len() as u32;
            ranges.push(bailiwick_frame::ArgRange { start, end });
        }
        let options = StreamOptions::of(Args::new(&bytes, &ranges));
        (options.timeout, options.first_key)
    }

    #[test]
    fn names_are_no_options() {
        let cases = [
            ("XREAD BLOCK 5 STREAMS s 0", Some(2), Some(4)),
            (
                "XREAD block 5 count 3 BLOCK 6 streams s 0",
                Some(6),
                Some(8),
            ),
            ("XREAD COUNT block STREAMS BLOCK 0", None, Some(4)),
            ("XREADGROUP GROUP block streams STREAMS s >", None, Some(5)),
            (
                "XREADGROUP GROUP streams c BLOCK 0 NOACK STREAMS s >",
                Some(5),
                Some(8),
            ),
            ("XREAD BLOCK 0", Some(2), None),
        ];
        for (line, timeout, first_key) in cases {
            assert_eq!(options_of(line), (timeout, first_key), "{line}");
        }
    }

    #[test]
    fn replies_about_waiting_are_told_from_clients_replies() {
        let waits = Blocked::Waits {
            arrival_ms: 17,
            kept: true,
        };
        assert_eq!(Blocked::of_reply(b"+BLOCKED 17 1\r\n"), waits);
        assert_eq!(Blocked::of_reply(b"+BLOCKED 17 1 5-3 >\r\n"), waits);
        assert_eq!(Blocked::ids(b"+BLOCKED 17 1\r\n").count(), 0);
        let ids: Vec<&[u8]> = Blocked::ids(b"+BLOCKED 17 1 5-3 >\r\n").collect();
        assert_eq!(ids, [&b"5-3"[..], b">"]);
        for reply in [
            &b"*-1\r\n"[..],
            b"$3\r\n\xff\x00a\r\n",
            b"-ERR BLOCKED 1 1\r\n",
        ] {
            assert_eq!(Blocked::of_reply(reply), Blocked::Replied);
            assert_eq!(Unblocked::of_reply(reply), Unblocked::Replied);
        }
    }
}
