//! Commands on several strings: MGET, MSET, MSETNX, MSETEX.

use bailiwick_frame::{Args, Encoder};
use bailiwick_ids::Feature;
use bailiwick_keyspace::{Expiry, NewValue};

use super::set_options::{Condition, SetOptions, Setter};
use super::string::write_value;
use crate::commands::events::AFTER_EXPIRY;
use crate::commands::flags::{DENYOOM, FAST, LEVEL_6, OVERWRITES, READONLY, REPEATABLE, WRITE};
use crate::commands::key_change::class;
use crate::commands::parse::int32;
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, Event, Family, FanOut, Group, Keys, Outcome,
    Pages, ReadContext, Returns, Split, WriteContext, key_uses,
};

const ROW: Family = Family {
    categories: Category::String as u32,
    keys: Keys::Range {
        first: 1,
        last: -1,
        step: 2,
    },
    group: Group::String,
    since: "1.0.1",
    complexity: "O(N), N being the number of keys.",
    ..DEFAULT
};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "mget",
        arity: -2,
        flags: READONLY | FAST,
        keys: Keys::ALL,
        since: "1.0.0",
        summary: "Replies with the strings at several keys, null standing for what is no string.",
        syntax: "key [key ...]",
        fan_out: FanOut::Each,
        tips: &["request_policy:multi_shard"],
        split: Split::Each,
        ..ROW.read(Returns::String, Pages::None, mget)
    },
    Command {
        name: "mset",
        arity: -3,
        flags: WRITE | DENYOOM | REPEATABLE | OVERWRITES,
        summary: "Stores strings at several keys in one step.",
        syntax: "key value [key value ...]",
        tips: &[
            "request_policy:multi_shard",
            "response_policy:all_succeeded",
        ],
        key_uses: &[key_uses::OVERWRITE],
        event: Event::As("set"),
        split: Split::Pairs,
        ..ROW.write(Change::Any, Returns::Short, Pages::Unread, mset)
    },
    Command {
        name: "msetnx",
        arity: -3,
        flags: WRITE | DENYOOM | REPEATABLE,
        summary: "Stores strings at several keys unless one of the keys exists.",
        syntax: "key value [key value ...]",
        tips: &["request_policy:multi_shard", "response_policy:agg_min"],
        key_uses: &[key_uses::INSERT],
        event: Event::As("set"),
        split: Split::PairsIfAbsent,
        ..ROW.write(Change::Any, Returns::Short, Pages::Unread, msetnx)
    },
    Command {
        name: "msetex",
        arity: -4,
        flags: WRITE | DENYOOM | LEVEL_6,
        keys: Keys::CountedPairs,
        since: "8.4.0",
        summary: "Stores strings at several keys with one expiry, on a condition if asked for.",
        syntax: "numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | \
                 EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
        tips: &[
            "request_policy:multi_shard",
            "response_policy:all_succeeded",
        ],
        key_uses: &[key_uses::OVERWRITE],
        event: Event::SetWithExpiry,
        split: Split::Never,
        ..ROW.write(Change::Any, Returns::Short, Pages::Unread, msetex)
    },
];

fn mget(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let keys = args.from(1);
    out.array(keys.len());
    for key in keys.iter() {
        // A key of another type is not an error here.
        write_value(ctx.get(key), out).unwrap_or_else(|_| out.null());
    }
    Ok(())
}

fn mset(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    check_pairs(args, "mset")?;
    set_pairs(ctx, args);
    out.ok();
    Ok(())
}

fn msetnx(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    check_pairs(args, "msetnx")?;
    let absent = args
        .from(1)
        .iter()
        .step_by(2)
        .all(|key| ctx.peek(key).is_none());
    if absent {
        set_pairs(ctx, args);
    }
    out.integer(absent.into());
    Ok(())
}

fn msetex(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let count = int32(args.arg(1)).ok().filter(|&count| count > 0);
    let end = 2 + 2 * count.ok_or(CommandError::text("ERR invalid numkeys value"))? as usize;
    if end > args.len() {
        return Err(CommandError::text("ERR wrong number of key-value pairs"));
    }
    let options = SetOptions::parse(args, end, Setter::Msetex)?;
    let clock = ctx.client_clock();
    let expiry = clock.stored(options.expiry(clock.unix_ms, "msetex")?);
    let keys = (2..end).step_by(2);
    let is_allowed = options.condition.is_none_or(|condition| {
        let must_exist = condition == Condition::Present;
        keys.clone()
            .all(|at| ctx.peek(args.arg(at)).is_some() == must_exist)
    });
    if is_allowed {
        for at in keys {
            ctx.set(args.arg(at), NewValue::from_arg(args, at + 1), expiry);
            if ctx.level.has(Feature::REDIS_8_EVENTS) {
                let event = (class::STRING | AFTER_EXPIRY, "set");
                ctx.counters.key_changes.name_last(args.arg(at), event);
            }
        }
    }
    out.integer(is_allowed.into());
    Ok(())
}

fn check_pairs(args: Args<'_>, command: &str) -> Outcome {
    if args.len().is_multiple_of(2) {
        Err(CommandError::arity(command))
    } else {
        Ok(())
    }
}

fn set_pairs(ctx: &mut WriteContext<'_>, args: Args<'_>) {
    for index in (1..args.len()).step_by(2) {
        let value = NewValue::from_arg(args, index + 1);
        ctx.set(args.arg(index), value, Expiry::None);
    }
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Fixture, check};

    #[test]
    fn pairs_are_stored_together_or_not_at_all() {
        check(
            &mut Fixture::default(),
            &[
                ("MSET a 1 b 2 a 3", "+OK"),
                ("MGET a absent b", r#"["3" nil "2"]"#),
                ("MSETNX c 1 a 2", "0"),
                ("MSETNX c 1 d 2", "1"),
                ("MGET c d a", r#"["1" "2" "3"]"#),
                (
                    "MSET a 1 b",
                    "-ERR wrong number of arguments for 'mset' command",
                ),
                (
                    "MSETNX a 1 b",
                    "-ERR wrong number of arguments for 'msetnx' command",
                ),
                (
                    "MSET a",
                    "-ERR wrong number of arguments for 'mset' command",
                ),
            ],
        );
    }
}
