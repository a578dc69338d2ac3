//! HEXPIRE, HTTL, HPERSIST and their variants. Each replies with one number for each field.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::{FieldHead, Hash};

use super::options::{FieldCondition, only_fields, time_ms};
use super::update::{FieldChoice, update_fields};
use crate::commands::flags::{FAST, LEVEL_6, NAMES_FIELDS, ONLY_TIMES, READONLY, WRITE};
use crate::commands::parse::{Base, TimeUnit};
use crate::commands::redis::hash;
use crate::commands::{
    Change, Command, EffectRule, Family, Outcome, Pages, ReadContext, Returns, WriteContext,
    key_uses,
};

const NO_FIELD: i64 = -2;
const NO_EXPIRY: i64 = -1;
const REFUSED: i64 = 0;
const CHANGED: i64 = 1;
const REMOVED: i64 = 2;

const READING: Family = Family {
    arity: -5,
    flags: READONLY | FAST | LEVEL_6,
    since: "7.4.0",
    complexity: "O(N) where N is the number of fields given",
    syntax: "key <FIELDS numfields field [field ...]>",
    ..hash::ROW
};

const WRITING: Family = Family {
    arity: -6,
    flags: WRITE | FAST | LEVEL_6 | ONLY_TIMES,
    key_uses: &[key_uses::UPDATE],
    effects: EffectRule::FIELD_TIMES,
    ..READING
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "hexpire",
        summary: "Lets fields of a hash expire after a number of seconds.",
        syntax: "key seconds [NX | XX | GT | LT] <FIELDS numfields field [field ...]>",
        ..WRITING.write(
            Change::Any,
            Returns::Short,
            Pages::COUNTED_HEADS,
            |ctx, args, out| expire(ctx, args, (TimeUnit::Seconds, Base::Now), out),
        )
    },
    Command {
        name: "hpexpire",
        summary: "Lets fields of a hash expire after a number of milliseconds.",
        syntax: "key milliseconds [NX | XX | GT | LT] <FIELDS numfields field [field ...]>",
        ..WRITING.write(
            Change::Any,
            Returns::Short,
            Pages::COUNTED_HEADS,
            |ctx, args, out| expire(ctx, args, (TimeUnit::Milliseconds, Base::Now), out),
        )
    },
    Command {
        name: "hexpireat",
        summary: "Lets fields of a hash expire at a Unix time in seconds.",
        syntax: "key unix-time-seconds [NX | XX | GT | LT] \
                 <FIELDS numfields field [field ...]>",
        ..WRITING.write(
            Change::Any,
            Returns::Short,
            Pages::COUNTED_HEADS,
            |ctx, args, out| expire(ctx, args, (TimeUnit::Seconds, |_| Base::Epoch), out),
        )
    },
    Command {
        name: "hpexpireat",
        summary: "Lets fields of a hash expire at a Unix time in milliseconds.",
        syntax: "key unix-time-milliseconds [NX | XX | GT | LT] \
                 <FIELDS numfields field [field ...]>",
        ..WRITING.write(
            Change::Any,
            Returns::Short,
            Pages::COUNTED_HEADS,
            |ctx, args, out| expire(ctx, args, (TimeUnit::Milliseconds, |_| Base::Epoch), out),
        )
    },
    Command {
        name: "httl",
        flags: READING.flags | NAMES_FIELDS,
        summary: "Tells how many seconds fields have left.",
        tips: &["nondeterministic_output"],
        ..READING.read(Returns::Short, Pages::COUNTED_HEADS, |ctx, args, out| {
            write_times(ctx, args, (1000, ctx.now_ms), out)
        })
    },
    Command {
        name: "hpttl",
        flags: READING.flags | NAMES_FIELDS,
        summary: "Tells how many milliseconds fields have left.",
        tips: &["nondeterministic_output"],
        ..READING.read(Returns::Short, Pages::COUNTED_HEADS, |ctx, args, out| {
            write_times(ctx, args, (1, ctx.now_ms), out)
        })
    },
    Command {
        name: "hexpiretime",
        summary: "Tells the Unix time in seconds at which fields expire.",
        ..READING.read(Returns::Short, Pages::COUNTED_HEADS, |ctx, args, out| {
            write_times(ctx, args, (1000, epoch_ms(ctx)), out)
        })
    },
    Command {
        name: "hpexpiretime",
        summary: "Tells the Unix time in milliseconds at which fields expire.",
        ..READING.read(Returns::Short, Pages::COUNTED_HEADS, |ctx, args, out| {
            write_times(ctx, args, (1, epoch_ms(ctx)), out)
        })
    },
    Command {
        name: "hpersist",
        arity: -5,
        summary: "Removes the expiry of fields.",
        ..WRITING.write(Change::Any, Returns::Short, Pages::COUNTED_HEADS, hpersist)
    },
];

fn expire(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    (unit, base): (TimeUnit, fn(i64) -> Base),
    out: &mut Encoder<'_>,
) -> Outcome {
    ctx.peek_object::<Hash>(args.arg(1))?;
    let clock = ctx.client_clock();
    let at_ms = time_ms(args.arg(2), (unit, base(clock.unix_ms)), clock, args.arg(0))?;
    let (condition, names) = FieldCondition::parse(args)?;
    let done = if at_ms <= ctx.now_ms {
        REMOVED
    } else {
        CHANGED
    };
    out.array(names.len());
    let decide = &mut |field: Option<FieldHead>| {
        let reply = match field {
            None => NO_FIELD,
            Some(field) if condition.allows(field.expires_at_ms, at_ms) => done,
            Some(_) => REFUSED,
        };
        out.integer(reply);
        reply == done
    };
    update_fields(
        ctx,
        args.arg(1),
        names,
        Some(at_ms),
        FieldChoice::ByHead(decide),
    )
}

fn hpersist(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ctx.peek_object::<Hash>(args.arg(1))?;
    let names = only_fields(args)?;
    out.array(names.len());
    let decide = &mut |field: Option<FieldHead>| {
        let reply = field.map_or(NO_FIELD, |field| {
            field.expires_at_ms.map_or(NO_EXPIRY, |_| CHANGED)
        });
        out.integer(reply);
        reply == CHANGED
    };
    update_fields(ctx, args.arg(1), names, None, FieldChoice::ByHead(decide))
}

/// The Unix epoch in steady time.
fn epoch_ms(ctx: &ReadContext<'_>) -> i64 {
    ctx.keyspace.clock_offset.steady(0)
}

/// Writes the times since `base_ms` in units of `unit_ms`. Unlike those of keys, they are rounded
/// up.
fn write_times(
    ctx: &ReadContext<'_>,
    args: Args<'_>,
    (unit_ms, base_ms): (i64, i64),
    out: &mut Encoder<'_>,
) -> Outcome {
    let hash = ctx.object::<Hash>(args.arg(1))?;
    let names = only_fields(args)?;
    out.array(names.len());
    for name in names.iter() {
        let expiry = hash.and_then(|hash| {
            hash.look_up(|hash| Some(hash.live_head(name, ctx.now_ms)?.expires_at_ms))
        });
        out.integer(match expiry {
            None => NO_FIELD,
            Some(None) => NO_EXPIRY,
            Some(Some(at_ms)) => (at_ms - base_ms + unit_ms - 1) / unit_ms,
        });
    }
    Ok(())
}
