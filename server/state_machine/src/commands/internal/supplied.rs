//! Internal reads for requests that take from keys of several groups ([`Sources`](crate::commands::Sources)).
//! None of them takes anything.
//!
//! - `_SUPPLIED key kind argument` replies with the number of waiting requests that the key can
//!   serve, or with null. Within `_BLOCK` it waits until there is one.
//! - `_INSPECT key kind argument consumer` tells whether a request would pass over the key:
//!   [`Inspection`]. It also runs while the key is locked.
//! - `_WAITS node incarnation number` replies with 1 if there is such a waiter, and else with 0.
//!
//! The kinds are `list`, `zset`, `stream` with the ID behind which XREAD reads, and `group` with the
//! name of a consumer group.

use bailiwick_authority::authority::Place;
use bailiwick_frame::{Args, Encoder, ErrorCode, ReplyRef};
use bailiwick_keyspace::StreamId;
use bailiwick_keyspace::stream::Stream;

use super::authority::MALFORMED;
use super::block::{nothing_there, waiter_id};
use crate::commands::context::held;
use crate::commands::flags::{INTERNAL, LEVEL_7, READONLY};
use crate::commands::redis::stream::read::position_in;
use crate::commands::redis::stream::{is_seen, no_group_to_read};
use crate::commands::{
    Command, CommandError, DEFAULT, Family, Flag, Keys, Outcome, Pages, ReadContext, Returns,
};
use crate::waiters::{AwaitedType, Awaits};
use bailiwick_keyspace::stream;

const ROW: Family = Family {
    arity: 4,
    flags: READONLY | INTERNAL | LEVEL_7,
    keys: Keys::FIRST,
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "_supplied",
        ..ROW.read(Returns::Part, Pages::GROUP_SUPPLY, supplied)
    },
    Command {
        name: "_inspect",
        arity: 5,
        flags: ROW.flags | Flag::IgnoresLocks as u64,
        ..ROW.read(Returns::Part, Pages::GROUP_INSPECTION, inspect)
    },
    Command {
        name: "_waits",
        keys: Keys::None,
        ..ROW.read(Returns::Part, Pages::None, waits)
    },
];

/// The number of requests that a key can serve if none of them uses anything up.
pub const ALL_REQUESTS: usize = i32::MAX as usize;
/// Number of new entries of a stream beyond which they are not counted.
const MAX_COUNTED_ENTRIES: usize = 1024;
/// In place of the version of a locked key.
const LOCKED: &str = "locked";

/// The reply to `_INSPECT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Inspection {
    /// At most so many such requests would find something, or have an effect, or fail.
    Something(usize),
    /// XREADGROUP would fail with this reply.
    Rejected(Vec<u8>),
    /// It would pass over the key.
    Nothing {
        /// Stays the same while the key is not written; `None` if it is locked.
        version: Option<u64>,
        /// For XREAD: the ID behind which it reads, which is what `$` and `+` stand for.
        id: Vec<u8>,
    },
    /// The group could not be asked; this is the error.
    Failed(Vec<u8>),
}

impl Inspection {
    /// Parses a reply.
    #[must_use]
    pub fn of_reply(reply: &[u8]) -> Self {
        if let Some(count) = ReplyRef::integer(reply) {
            return Self::Something(count as usize);
        }
        let text = ReplyRef::bulk(reply).and_then(|it| std::str::from_utf8(it).ok());
        match text.and_then(|it| it.split_once(' ')) {
            Some((version, id)) => Self::Nothing {
                version: version.parse().ok(),
                id: id.into(),
            },
            None if is_rejection(reply) => Self::Rejected(reply.to_vec()),
            None => Self::Failed(reply.to_vec()),
        }
    }
}

/// Whether a reply is an error about what a key holds.
#[must_use]
pub fn is_rejection(reply: &[u8]) -> bool {
    matches!(
        ErrorCode::of_reply(reply),
        Some(ErrorCode::WrongType | ErrorCode::NoGroup)
    )
}

/// The number with which `_SUPPLIED` would reply if its key were not locked; `None` if the key is
/// not served here.
#[must_use]
pub fn supplied_here(ctx: &ReadContext<'_>, args: Args<'_>) -> Option<usize> {
    let is_here = ctx.authority.place(args.arg(1)) == Place::Here;
    is_here.then(|| count(ctx, args).unwrap_or(usize::from(is_of_group(args))))
}

fn is_of_group(args: Args<'_>) -> bool {
    matches!(args.arg(2), b"group" | b"claim")
}

fn kind_of(args: Args<'_>) -> AwaitedType {
    match args.arg(2) {
        b"list" => AwaitedType::List,
        b"zset" => AwaitedType::SortedSet,
        _ => AwaitedType::Stream,
    }
}

/// The number of requests that the key can serve, or their error.
fn count(ctx: &ReadContext<'_>, args: Args<'_>) -> Result<usize, CommandError> {
    let (key, argument, kind) = (args.arg(1), args.arg(3), kind_of(args));
    let entry = ctx.peek(key);
    if entry.is_some_and(|entry| AwaitedType::of(entry) != Some(kind)) {
        return Err(CommandError::WrongType);
    }
    if kind != AwaitedType::Stream {
        let elements = entry.and_then(|entry| Some(entry.value().elements()?.len()));
        return Ok(elements.unwrap_or(0));
    }
    let stream = entry.map(held::<Stream>).transpose()?;
    let (behind, count) = match stream.and_then(|it| it.group(argument)) {
        _ if !is_of_group(args) => (position_in(stream, argument, ctx.level)?, ALL_REQUESTS),
        // A consumer may take all entries.
        Some(group) if args.arg(2) == b"claim" && has_returned(stream, group) => return Ok(1),
        Some(group) => (group.last_id, 1),
        None => return Err(no_group_to_read(key, argument)),
    };
    let has_new = stream.is_some_and(|it| it.top_id() > behind);
    Ok(if has_new { count } else { 0 })
}

/// Whether an entry that was given back can be claimed. Deleted ones stay pending.
fn has_returned(stream: Option<&Stream>, group: &stream::Group) -> bool {
    let mut ids = group.unowned_ids().take(MAX_COUNTED_ENTRIES);
    stream.is_some_and(|stream| ids.any(|id| stream.has(id)))
}

fn supplied(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    // Of those that wait, only consumers learn that their key holds something else.
    let count = count(ctx, args).unwrap_or(usize::from(is_of_group(args)));
    if count > 0 {
        out.integer(count as i64);
        return Ok(());
    }
    let awaits = || Awaits {
        kind: kind_of(args),
        or_absent: is_of_group(args),
        keys: vec![args.arg(1).into()],
        request: None,
    };
    nothing_there(ctx.may_wait, awaits, || out.null_array())
}

fn inspect(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, argument) = (args.arg(1), args.arg(3));
    let count = match count(ctx, args) {
        Err(error) if is_of_group(args) => return Err(error),
        count => count.unwrap_or(ALL_REQUESTS),
    };
    let stream = ctx.peek(key).and_then(|it| held::<Stream>(it).ok());
    let group = stream.and_then(|it| it.group(argument));
    let count = match stream.zip(group).filter(|_| is_of_group(args)) {
        Some((_, group)) if !is_seen(group, args.arg(4), ctx.now_ms) => ALL_REQUESTS,
        Some((stream, group)) if count > 0 => entries_behind(stream, group.last_id),
        _ => count,
    };
    if count > 0 {
        out.integer(count as i64);
        return Ok(());
    }
    let version = match ctx.authority.lock_on(key) {
        Some(_) => LOCKED.to_owned(),
        None => ctx
            .keyspace
            .revision(ctx.database, key, ctx.now_ms)
            .to_string(),
    };
    let id = match args.arg(2) {
        b"stream" => position_in(stream, argument, ctx.level)?.to_string(),
        b"list" | b"zset" | b"group" => String::new(),
        _ => return Err(MALFORMED),
    };
    out.bulk(format!("{version} {id}").as_bytes());
    Ok(())
}

fn entries_behind(stream: &Stream, id: StreamId) -> usize {
    match stream.len_behind(id) {
        MAX_COUNTED_ENTRIES.. => ALL_REQUESTS,
        count => count,
    }
}

fn waits(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.integer(ctx.waiters.get(waiter_id(args)?).is_some().into());
    Ok(())
}

#[cfg(test)]
mod tests {
    use bailiwick_ids::Level;

    use crate::commands::testing::{Fixture, run, with_args};
    use crate::commands::{Sources, lookup};

    #[test]
    fn an_entry_that_was_given_back_supplies_only_consumers_that_claim() {
        let awaited = |options: &str, level| {
            let line = format!("XREADGROUP GROUP g c BLOCK 0 {options} STREAMS s >");
            with_args(&line, |args| {
                let sources = Sources::of(&lookup(args).unwrap(), args, 0).unwrap();
                String::from_utf8(sources.awaited(0, level).join(&b' ')).unwrap()
            })
        };
        let (claims, waits) = (awaited("CLAIM 900", Level::V9), awaited("", Level::V9));
        assert_eq!(awaited("CLAIM 900", Level::V8), waits);
        let mut fixture = Fixture::default();
        for (line, for_claims, for_others) in [
            ("XGROUP CREATE s g 0 MKSTREAM", "nil", "nil"),
            ("XADD s 1-1 a b", "1", "1"),
            ("XREADGROUP GROUP g first STREAMS s >", "nil", "nil"),
            ("XNACK s g FAIL IDS 1 1-1", "1", "nil"),
            ("XDEL s 1-1", "nil", "nil"),
        ] {
            run(&mut fixture, line);
            assert_eq!(run(&mut fixture, &claims), for_claims, "{line}");
            assert_eq!(run(&mut fixture, &waits), for_others, "{line}");
        }
    }
}
