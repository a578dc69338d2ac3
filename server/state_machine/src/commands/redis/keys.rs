//! Commands on keys of any type: checking whether they exist, their types, and removing them.
//!
//! None of these reads a value, so none can encounter a wrong type; with the right number of
//! arguments they cannot fail.

use bailiwick_frame::{Args, Encoder};

use crate::commands::flags::{FAST, OVERWRITES, READONLY, REPEATABLE, WRITE};
use crate::commands::{
    Category, Change, Command, DEFAULT, Family, FanOut, Keys, Noop, NoopReply, Outcome, Pages,
    ReadContext, Returns, Split, WriteContext, key_uses,
};

const KEYSPACE: u32 = Category::Keyspace as u32;

const ROW: Family = Family {
    flags: READONLY | FAST,
    categories: KEYSPACE,
    ..DEFAULT
};

/// Does the same to each of its keys, and counts those that exist.
const COUNTING: Family = Family {
    arity: -2,
    keys: Keys::ALL,
    complexity: "O(N) where N is the number of keys",
    syntax: "key [key ...]",
    fan_out: FanOut::Sum,
    tips: &["request_policy:multi_shard", "response_policy:agg_sum"],
    split: Split::Sum,
    ..ROW
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "del",
        flags: WRITE | REPEATABLE | OVERWRITES,
        summary: "Removes keys and counts those that were there.",
        noop: Noop::if_absent(NoopReply::Zero),
        key_uses: &[key_uses::DELETE],
        ..COUNTING.write(Change::Removes, Returns::Short, Pages::Unread, del)
    },
    Command {
        name: "unlink",
        flags: WRITE | FAST | REPEATABLE | OVERWRITES,
        since: "4.0.0",
        summary: "Removes keys like DEL, for clients that fear the cost of a large value.",
        noop: Noop::if_absent(NoopReply::Zero),
        key_uses: &[key_uses::DELETE],
        ..COUNTING.write(Change::Removes, Returns::Short, Pages::Unread, del)
    },
    Command {
        name: "exists",
        summary: "Counts which of the keys exist, a key named twice counting twice.",
        key_uses: &[key_uses::INSPECT],
        ..COUNTING.read(Returns::Short, Pages::Unread, exists)
    },
    Command {
        name: "touch",
        since: "3.2.1",
        summary: "Marks keys as just accessed and counts those that exist.",
        key_uses: &[key_uses::INSPECT],
        ..COUNTING.read(Returns::Short, Pages::None, touch)
    },
    Command {
        name: "type",
        arity: 2,
        keys: Keys::FIRST,
        summary: "Names the type of a key's value.",
        syntax: "key",
        key_uses: &[key_uses::INSPECT],
        ..ROW.read(Returns::Short, Pages::Unread, type_of)
    },
];

fn del(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let removed = args.iter().skip(1).filter(|key| ctx.remove(key)).count();
    out.integer(removed as i64);
    Ok(())
}

fn exists(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let found = args
        .iter()
        .skip(1)
        .filter(|key| ctx.look(key).is_some())
        .count();
    out.integer(found as i64);
    Ok(())
}

fn touch(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    // It is the one command that CLIENT NO-TOUCH does not concern.
    let ctx = ReadContext {
        touch: true,
        ..*ctx
    };
    let found = args
        .iter()
        .skip(1)
        .filter(|key| ctx.get(key).is_some())
        .count();
    out.integer(found as i64);
    Ok(())
}

fn type_of(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    out.simple(
        ctx.look(args.arg(1))
            .map_or("none", |entry| entry.type_name()),
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::{Fixture, check, run};

    #[test]
    fn removing_counts_what_was_there_once() {
        check(
            &mut Fixture::default(),
            &[
                ("MSET a 1 b 2", "+OK"),
                ("EXISTS a b a c", "3"),
                ("TOUCH a c", "1"),
                ("TYPE a", "+string"),
                ("TYPE c", "+none"),
                ("DEL a a c", "1"),
                ("UNLINK b", "1"),
                ("EXISTS a b", "0"),
                ("DEL", "-ERR wrong number of arguments for 'del' command"),
            ],
        );
    }

    #[test]
    fn an_expired_key_is_neither_seen_nor_counted_when_removed() {
        let mut fixture = Fixture::default();
        run(&mut fixture, "SET a 1 PX 10");
        fixture.now_ms += 11;
        let script = [
            ("EXISTS a", "0"),
            ("TYPE a", "+none"),
            ("TOUCH a", "0"),
            ("DEL a", "0"),
        ];
        check(&mut fixture, &script);
        assert!(fixture.keyspace.is_empty());
        assert_eq!(fixture.counters.expired.get(), 1);
    }
}
