//! Commands on a single string and its expiry: the GET and SET family.
//!
//! Ranges, numbers and commands with several keys are in modules of their own, and so are the
//! options that SET and GETEX share. Values that look like integers are stored as such.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Entry, Expiry, Fenced, NewValue, Object};

use super::comparison::Comparison;
use super::fence::token_of;
use super::range::write_range;
use super::set_options::{Condition, SetOptions, Setter, Ttl};
use crate::commands::flags::{DENYOOM, FAST, ONLY_TIMES, OVERWRITES, READONLY, WRITE};
use crate::commands::parse::{Base, TimeUnit, positive_expiry_ms};
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, EffectRule, Event, Family, Group, Keys, Noop,
    NoopReply, Outcome, Pages, ReadContext, Returns, StringRef, WriteContext, key_uses,
};

const ROW: Family = Family {
    categories: Category::String as u32,
    keys: Keys::FIRST,
    group: Group::String,
    ..DEFAULT
};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "get",
        arity: 2,
        flags: READONLY | FAST,
        summary: "Replies with the string at a key.",
        syntax: "key",
        ..ROW.read(Returns::String, Pages::None, get)
    },
    Command {
        name: "set",
        arity: -3,
        flags: WRITE | DENYOOM | OVERWRITES,
        summary: "Stores a string at a key, whatever was there, on conditions and with an expiry \
                  if asked for.",
        syntax: "key value [NX | XX | IFEQ comparison-value | IFNE ifne-value | \
                 IFDEQ ifdeq-digest | IFDNE ifdne-digest] [GET | FENCE] \
                 [EX seconds | PX milliseconds | \
                 EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
        noop: Some(Noop {
            may_be: |_, args| {
                args.iter()
                    .skip(3)
                    .any(|arg| arg.eq_ignore_ascii_case(b"nx"))
            },
            when: |entry, args| entry.is_some() && only_stores_if_absent(args),
            reply: NoopReply::Null,
        }),
        key_uses: &[key_uses::DEPENDS],
        event: Event::SetWithExpiry,
        actual_key_uses: Some(key_uses::of_set),
        ..ROW.write(
            Change::Any,
            Returns::StringIfGet,
            Pages::UnreadUnless(reads_old),
            set,
        )
    },
    Command {
        name: "setnx",
        arity: 3,
        flags: WRITE | DENYOOM | FAST,
        summary: "Stores a string at a key that does not exist yet.",
        syntax: "key value",
        noop: Some(Noop {
            may_be: Command::is_shortest,
            when: |entry, _| entry.is_some(),
            reply: NoopReply::Zero,
        }),
        key_uses: &[key_uses::INSERT],
        event: Event::As("set"),
        ..ROW.write(Change::Any, Returns::Short, Pages::Unread, setnx)
    },
    Command {
        name: "setex",
        arity: 4,
        flags: WRITE | DENYOOM | OVERWRITES,
        since: "2.0.0",
        summary: "Stores a string at a key that expires after some seconds.",
        syntax: "key seconds value",
        key_uses: &[key_uses::OVERWRITE],
        event: Event::SetWithExpiry,
        ..ROW.write(Change::Any, Returns::Short, Pages::Unread, setex)
    },
    Command {
        name: "psetex",
        arity: 4,
        flags: WRITE | DENYOOM | OVERWRITES,
        since: "2.6.0",
        summary: "Stores a string at a key that expires after some milliseconds.",
        syntax: "key milliseconds value",
        key_uses: &[key_uses::OVERWRITE],
        event: Event::SetWithExpiry,
        ..ROW.write(Change::Any, Returns::Short, Pages::Unread, psetex)
    },
    Command {
        name: "getset",
        arity: 3,
        flags: WRITE | DENYOOM | FAST,
        summary: "Stores a string and replies with the one that was there.",
        syntax: "key value",
        event: Event::As("set"),
        ..ROW.write(Change::Any, Returns::String, Pages::None, getset)
    },
    Command {
        name: "getdel",
        arity: 2,
        flags: WRITE | FAST,
        since: "6.2.0",
        summary: "Replies with the string at a key and removes the key.",
        syntax: "key",
        key_uses: &[key_uses::REMOVE],
        ..ROW.write(Change::Removes, Returns::String, Pages::None, getdel)
    },
    Command {
        name: "getex",
        arity: -2,
        flags: WRITE | FAST | ONLY_TIMES,
        since: "6.2.0",
        summary: "Replies with the string at a key and sets or removes its expiry.",
        syntax: "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
                 PXAT unix-time-milliseconds | PERSIST]",
        effects: EffectRule::EXPIRY,
        ..ROW.write(Change::Any, Returns::String, Pages::None, getex)
    },
];

/// Whether SET may have the option GET, or a comparison.
fn reads_old(args: Args<'_>) -> bool {
    let mut starts = (3..args.len()).filter_map(|at| args.arg(at).get(..2));
    starts.any(|it| it.eq_ignore_ascii_case(b"ge") || it.eq_ignore_ascii_case(b"if"))
}

fn get(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    write_value(ctx.get(args.arg(1)), out)
}

/// Like [`write_string`], without a copy of a large string.
#[inline(always)]
pub(crate) fn write_value(entry: Option<&Entry>, out: &mut Encoder<'_>) -> Outcome {
    match entry.and_then(Entry::shared_string) {
        Some(bytes) => out.bulk_shared(bytes),
        None => write_string(entry.map(StringRef::of).transpose()?, out),
    }
    Ok(())
}

fn set(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if args.len() != 3 {
        return set_with_options(ctx, args, out);
    }
    ctx.set(args.arg(1), NewValue::from_arg(args, 2), Expiry::None);
    out.ok();
    Ok(())
}

#[inline(never)]
fn set_with_options(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (key, value) = (args.arg(1), args.arg(2));
    let options = SetOptions::parse(args, 3, Setter::Set)?;
    if let Some(Condition::Compared(comparison, _)) = options.condition
        && comparison != Comparison::Equal
        && ctx.level.lacks(Feature::REDIS_8_OPTIONS)
    {
        return Err(CommandError::Syntax);
    }
    let clock = ctx.client_clock();
    let expiry = clock.stored(options.expiry(clock.unix_ms, "set")?);
    if options.get {
        write_string(ctx.string(key)?, out);
    }
    let stored = match options.condition {
        None => true,
        Some(Condition::Absent) => ctx.peek(key).is_none(),
        Some(Condition::Present) => ctx.peek(key).is_some(),
        Some(Condition::Compared(comparison, given)) => {
            comparison.holds(ctx.peek_string(key)?, given)?
        }
    };
    if !stored {
        if !options.get {
            out.null();
        }
        return Ok(());
    }
    let token = match options.condition {
        _ if options.fence => Some(ctx.keyspace.next_fence()),
        // A client that stores the value it has found remains the holder, so the token is kept.
        Some(Condition::Compared(Comparison::Equal, wanted)) if wanted == value => {
            ctx.peek(key).and_then(token_of)
        }
        _ => None,
    };
    let value = match token {
        Some(token) => NewValue::Object(Object::Fenced(Box::new(Fenced {
            value: value.into(),
            token,
        }))),
        None => NewValue::from_arg(args, 2),
    };
    match ctx.has_passed(expiry) && ctx.level.has(Feature::CREATION_AND_REMOVAL_EVENTS) {
        true => _ = ctx.remove(key),
        false => ctx.set(key, value, expiry),
    }
    match token {
        Some(token) if options.fence => out.integer(token as i64),
        _ if options.get => {}
        _ => out.ok(),
    }
    Ok(())
}

/// Whether a SET is valid, has NX, and does not return the old value. If the expiry may be too far
/// in the future, the command itself must check it.
fn only_stores_if_absent(args: Args<'_>) -> bool {
    const FAR_AHEAD_MS: i64 = i64::MAX / 2;
    SetOptions::parse(args, 3, Setter::Set).is_ok_and(|options| {
        matches!(options.condition, Some(Condition::Absent))
            && !options.get
            && options.expiry(FAR_AHEAD_MS, "set").is_ok()
    })
}

fn setnx(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let absent = ctx.peek(args.arg(1)).is_none();
    if absent {
        ctx.set(args.arg(1), NewValue::from_arg(args, 2), Expiry::None);
    }
    out.integer(absent.into());
    Ok(())
}

fn setex(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    set_expiring(ctx, args, TimeUnit::Seconds, "setex", out)
}

fn psetex(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    set_expiring(ctx, args, TimeUnit::Milliseconds, "psetex", out)
}

fn set_expiring(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    unit: TimeUnit,
    command: &str,
    out: &mut Encoder<'_>,
) -> Outcome {
    let clock = ctx.client_clock();
    let unix_ms = positive_expiry_ms(args.arg(2), unit, Base::Now(clock.unix_ms), command)?;
    let at_ms = clock.deadline(unix_ms);
    ctx.set(args.arg(1), NewValue::from_arg(args, 3), Expiry::At(at_ms));
    out.ok();
    Ok(())
}

fn getset(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    write_string(ctx.read_string(args.arg(1))?, out);
    ctx.set(args.arg(1), NewValue::from_arg(args, 2), Expiry::None);
    Ok(())
}

fn getdel(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let found = ctx.read_string(args.arg(1))?;
    write_string(found, out);
    if found.is_some() {
        ctx.remove(args.arg(1));
    }
    Ok(())
}

fn getex(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    let options = SetOptions::parse(args, 2, Setter::Getex)?;
    let Some(found) = ctx.read_string(key)? else {
        // Redis checks the time only after it has found the key.
        out.null();
        return Ok(());
    };
    let clock = ctx.client_clock();
    let expiry = clock.stored(options.expiry(clock.unix_ms, "getex")?);
    write_string(Some(found), out);
    match (expiry, options.ttl) {
        (Expiry::At(at_ms), _) => {
            ctx.set_expiry(key, Some(at_ms), |_| true);
        }
        (_, Some(Ttl::Persist)) => {
            ctx.set_expiry(key, None, |present| present.is_some());
        }
        _ => {}
    }
    Ok(())
}

/// Writes a string, or null for an absent key.
#[inline]
pub(crate) fn write_string(found: Option<StringRef<'_>>, out: &mut Encoder<'_>) {
    match found {
        Some(StringRef::Bytes(bytes)) => out.bulk(bytes),
        Some(other) => other.with_raw(|it| write_range(it, 0..it.len(), out)),
        None => out.null(),
    }
}

#[cfg(test)]
mod tests;
