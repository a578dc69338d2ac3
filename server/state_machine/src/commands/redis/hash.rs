//! Commands on fields of hashes: HSET, HGET and similar ones.
//!
//! Numbers in fields are in `hash_number`, and iteration over whole hashes is in `hash_walk`. A
//! hash that loses its last field is removed with its key.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{Hash, HashRef, Layout};

use crate::commands::context::{held, is_absent_or};
use crate::commands::flags::{DENYOOM, FAST, NAMES_FIELDS, READONLY, REPEATABLE, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, Event, Family, Group, Keys, Noop, NoopReply,
    Outcome, Pages, ReadContext, Returns, WriteContext, key_uses,
};

/// Common fields of all rows about hashes.
pub(crate) const ROW: Family = Family {
    categories: Category::Hash as u32,
    keys: Keys::FIRST,
    group: Group::Hash,
    since: "2.0.0",
    ..DEFAULT
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "hset",
        arity: -4,
        flags: WRITE | DENYOOM | FAST | REPEATABLE,
        complexity: "O(N) where N is the number of fields given",
        summary: "Gives fields of a hash values and counts the fields that are new.",
        syntax: "key field value [field value ...]",
        key_uses: &[key_uses::UPDATE],
        ..ROW.write(Change::Any, Returns::Short, Pages::FIELD_PAIRS, hset)
    },
    Command {
        name: "hmset",
        arity: -4,
        flags: WRITE | DENYOOM | FAST | REPEATABLE,
        complexity: "O(N) where N is the number of fields given",
        summary: "Gives fields of a hash values; the older form of HSET.",
        syntax: "key field value [field value ...]",
        key_uses: &[key_uses::UPDATE],
        event: Event::As("hset"),
        ..ROW.write(Change::Any, Returns::Short, Pages::FIELD_PAIRS, hmset)
    },
    Command {
        name: "hsetnx",
        arity: 4,
        flags: WRITE | DENYOOM | FAST | REPEATABLE,
        summary: "Gives a field of a hash a value unless it has one.",
        syntax: "key field value",
        noop: Some(Noop {
            may_be: Command::is_shortest,
            when: |entry, args| {
                // Whether a field has expired is for the log to decide.
                let has_field = |hash: HashRef<'_>| {
                    hash.field(args.arg(2))
                        .is_some_and(|field| field.expires_at_ms.is_none())
                };
                entry.is_some_and(|entry| held::<Hash>(entry).is_ok_and(has_field))
            },
            reply: NoopReply::Zero,
        }),
        key_uses: &[key_uses::EXTEND],
        event: Event::As("hset"),
        ..ROW.write(Change::Any, Returns::Short, Pages::FIELD, hsetnx)
    },
    Command {
        name: "hget",
        arity: 3,
        flags: READONLY | FAST | NAMES_FIELDS,
        summary: "Replies with the value of a field.",
        syntax: "key field",
        ..ROW.read(Returns::Part, Pages::FIELD, hget)
    },
    Command {
        name: "hmget",
        arity: -3,
        flags: READONLY | FAST | NAMES_FIELDS,
        complexity: "O(N) where N is the number of fields asked for",
        summary: "Replies with the values of several fields.",
        syntax: "key field [field ...]",
        ..ROW.read(Returns::Named, Pages::FIELDS, hmget)
    },
    Command {
        name: "hlen",
        arity: 2,
        flags: READONLY | FAST,
        summary: "Counts the fields of a hash.",
        syntax: "key",
        key_uses: &[key_uses::INSPECT],
        ..ROW.read(Returns::Short, Pages::None, hlen)
    },
    Command {
        name: "hstrlen",
        arity: 3,
        flags: READONLY | FAST | NAMES_FIELDS,
        since: "3.2.0",
        summary: "Tells the length of a field's value.",
        syntax: "key field",
        key_uses: &[key_uses::INSPECT],
        ..ROW.read(Returns::Short, Pages::FIELD_HEADS, hstrlen)
    },
    Command {
        name: "hexists",
        arity: 3,
        flags: READONLY | FAST | NAMES_FIELDS,
        summary: "Tells whether a hash has a field.",
        syntax: "key field",
        key_uses: &[key_uses::INSPECT],
        ..ROW.read(Returns::Short, Pages::FIELD_HEADS, hexists)
    },
    Command {
        name: "hdel",
        arity: -3,
        flags: WRITE | FAST | REPEATABLE,
        complexity: "O(N) where N is the number of fields to remove",
        summary: "Removes fields from a hash and counts those that were there.",
        syntax: "key field [field ...]",
        noop: Some(Noop {
            may_be: Command::is_shortest,
            when: |entry, args| is_absent_or::<Hash>(entry, |hash| hash.get(args.arg(2)).is_none()),
            reply: NoopReply::Zero,
        }),
        key_uses: &[key_uses::TRIM],
        ..ROW.write(Change::Shrinks, Returns::Short, Pages::FIELD_HEADS, hdel)
    },
];

fn hset(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let created = set_fields(ctx, args, "hset")?;
    out.integer(created);
    Ok(())
}

fn hmset(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    set_fields(ctx, args, "hmset")?;
    out.ok();
    Ok(())
}

/// Sets all pairs after the key and returns the number of new fields.
fn set_fields(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    command: &str,
) -> Result<i64, CommandError> {
    if args.len() % 2 == 1 {
        return Err(CommandError::arity(command));
    }
    let (layout, pairs) = (ctx.layout(), args.from(2));
    ctx.drop_expired_fields(args.arg(1), pairs.iter().step_by(2));
    ctx.edit_or_create(args.arg(1), |hash| set_pairs(hash, pairs, &layout))
}

/// Sets fields to values; returns the numbers of new fields and of changes.
#[inline]
fn set_pairs(hash: &mut Hash, pairs: Args<'_>, layout: &Layout) -> (i64, u64) {
    let longest = pairs.iter().map(<[u8]>::len).max().unwrap_or(0);
    hash.prepare(pairs.len() / 2, longest, layout);
    let mut created = 0;
    for at in (0..pairs.len()).step_by(2) {
        created += i64::from(hash.set(pairs.arg(at), pairs.arg(at + 1), layout));
    }
    (created, pairs.len() as u64 / 2)
}

fn hsetnx(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (field, value, layout) = (args.arg(2), args.arg(3), ctx.layout());
    ctx.drop_expired_fields(args.arg(1), std::iter::once(field));
    let created = ctx.edit_or_create(args.arg(1), |hash: &mut Hash| {
        let is_new = hash.view().get(field).is_none() && hash.set(field, value, &layout);
        (is_new, u64::from(is_new))
    })?;
    out.integer(created.into());
    Ok(())
}

fn hget(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let hash = ctx.object::<Hash>(args.arg(1))?;
    write_value(live_value(hash, args.arg(2), ctx.now_ms), out);
    Ok(())
}

fn hmget(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let hash = ctx.object::<Hash>(args.arg(1))?;
    let fields = args.from(2);
    out.array(fields.len());
    for field in fields.iter() {
        match hash {
            Some(hash) => {
                hash.look_up(|hash| write_value(live_value(Some(hash), field, ctx.now_ms), out))
            }
            None => out.null(),
        }
    }
    Ok(())
}

/// Returns the value of a field, unless it is absent or has expired.
pub(crate) fn live_value<'a>(
    hash: Option<HashRef<'a>>,
    name: &[u8],
    now_ms: i64,
) -> Option<&'a [u8]> {
    Some(hash?.live_field(name, now_ms)?.value)
}

pub(crate) fn write_value(value: Option<&[u8]>, out: &mut Encoder<'_>) {
    match value {
        Some(value) => out.bulk(value),
        None => out.null(),
    }
}

fn hlen(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let hash = ctx.object::<Hash>(args.arg(1))?;
    out.integer(hash.map_or(0, |hash| hash.live_len(ctx.now_ms)) as i64);
    Ok(())
}

fn hstrlen(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let hash = ctx.object::<Hash>(args.arg(1))?;
    let head = hash.and_then(|it| it.live_head(args.arg(2), ctx.now_ms));
    out.integer(head.map_or(0, |it| it.value_len) as i64);
    Ok(())
}

fn hexists(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let hash = ctx.object::<Hash>(args.arg(1))?;
    let head = hash.and_then(|it| it.live_head(args.arg(2), ctx.now_ms));
    out.integer(head.is_some().into());
    Ok(())
}

fn hdel(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.drop_expired_fields(args.arg(1), args.from(2).iter());
    let removed = ctx.edit(args.arg(1), |hash: &mut Hash| {
        let removed = args
            .iter()
            .skip(2)
            .filter(|field| hash.remove(field))
            .count();
        (removed, removed as u64)
    })?;
    out.integer(removed.unwrap_or(0) as i64);
    Ok(())
}

#[cfg(test)]
mod tests;
