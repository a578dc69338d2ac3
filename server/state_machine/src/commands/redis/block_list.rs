//! Blocking commands on lists: BLPOP, BRPOP, BLMOVE, BRPOPLPUSH and BLMPOP.
//!
//! Each command does at once the same as the one without the B, if it can. If not, it waits if it
//! may (`block`), and otherwise returns null.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::list::{End, List};

use super::list::{ROW, take_one, write_element};
use super::list_move::{ListMultiPop, TWO_KEYS, end, move_element};
use crate::commands::flags::{BLOCKING, DENYOOM, MOVABLEKEYS, MOVES, WRITE};
use crate::commands::internal::block::{nothing_there, seconds};
use crate::commands::{
    Change, Command, EffectRule, Family, Keys, Outcome, Pages, Returns, Split, Timeout,
    WriteContext, key_uses,
};
use crate::waiters::{AwaitedType, Awaits};

const POP: Family = Family {
    arity: -3,
    flags: WRITE | BLOCKING,
    keys: Keys::Range {
        first: 1,
        last: -2,
        step: 1,
    },
    since: "2.0.0",
    complexity: "O(N), N being the number of keys.",
    syntax: "key [key ...] timeout",
    timeout: Timeout::Last,
    split: Split::Sources,
    effects: EffectRule::UNBLOCKED_POP,
    ..ROW
};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "blpop",
        summary: "Takes an element off the left end of the first list among several keys, and waits \
                  for one if there is none.",
        key_uses: &[key_uses::REMOVE],
        ..POP.write(Change::Shrinks, Returns::Popped, Pages::LIST_FIRST, blpop)
    },
    Command {
        name: "brpop",
        summary: "Takes an element off the right end of the first list among several keys, and \
                  waits for one if there is none.",
        key_uses: &[key_uses::REMOVE],
        ..POP.write(Change::Shrinks, Returns::Popped, Pages::LIST_LAST, brpop)
    },
    Command {
        name: "blmove",
        arity: 6,
        flags: WRITE | BLOCKING | DENYOOM | MOVES,
        keys: TWO_KEYS,
        since: "6.2.0",
        summary: "Takes an element off an end of a list, for which it waits if need be, and puts it \
                  at an end of another one.",
        syntax: "source destination <LEFT | RIGHT> <LEFT | RIGHT> timeout",
        timeout: Timeout::Last,
        key_uses: &[key_uses::REMOVE, key_uses::EXTEND],
        effects: EffectRule::UNBLOCKED_MOVE,
        split: Split::Sources,
        ..ROW.write(Change::Any, Returns::Popped, Pages::LIST_MOVE, blmove)
    },
    Command {
        name: "brpoplpush",
        arity: 4,
        flags: WRITE | BLOCKING | DENYOOM | MOVES,
        keys: TWO_KEYS,
        since: "2.2.0",
        summary: "Takes an element off the right end of a list, for which it waits if need be, and \
                  puts it at the left end of another one.",
        syntax: "source destination timeout",
        timeout: Timeout::Last,
        key_uses: &[key_uses::REMOVE, key_uses::EXTEND],
        effects: EffectRule::UNBLOCKED_MOVE,
        split: Split::Sources,
        ..ROW.write(Change::Any, Returns::Popped, Pages::LIST_ROTATE, brpoplpush)
    },
    Command {
        name: "blmpop",
        arity: -5,
        flags: WRITE | BLOCKING | MOVABLEKEYS,
        keys: Keys::counted(2),
        since: "7.0.0",
        complexity: "O(N+M), N being the number of keys and M the number of elements taken.",
        summary: "Takes elements off an end of the first list among several keys, and waits for one \
                  if there is none.",
        syntax: "timeout numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
        timeout: Timeout::First,
        key_uses: &[key_uses::REMOVE],
        effects: EffectRule::UNBLOCKED_MULTI_POP,
        split: Split::Sources,
        ..ROW.write(
            Change::Shrinks,
            Returns::Popped,
            Pages::LIST_BLOCKING_MULTI_POP,
            blmpop,
        )
    },
];

fn blpop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pop(ctx, args, End::Front, out)
}

fn brpop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pop(ctx, args, End::Back, out)
}

fn pop(ctx: &mut WriteContext<'_>, args: Args<'_>, end: End, out: &mut Encoder<'_>) -> Outcome {
    let last = args.len() - 1;
    seconds(args.arg(last), ctx.now_ms)?;
    let (keys, limit) = (args.iter().take(last).skip(1), ctx.pack_limit());
    for key in keys.clone() {
        let found = ctx.edit(key, |list: &mut List| {
            out.array(2);
            out.bulk(key);
            take_one(list, end, limit, |element| write_element(element, out));
            ((), 1)
        })?;
        if found.is_some() {
            return Ok(());
        }
    }
    nothing_there(ctx.may_wait, || for_lists(keys), || out.null_array())
}

fn blmove(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (from, to) = (end(args, 3)?, end(args, 4)?);
    seconds(args.arg(5), ctx.now_ms)?;
    move_or_wait(ctx, (args.arg(1), from), (args.arg(2), to), out)
}

fn brpoplpush(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    seconds(args.arg(3), ctx.now_ms)?;
    let (source, destination) = (args.arg(1), args.arg(2));
    move_or_wait(ctx, (source, End::Back), (destination, End::Front), out)
}

fn move_or_wait(
    ctx: &mut WriteContext<'_>,
    source: (&[u8], End),
    destination: (&[u8], End),
    out: &mut Encoder<'_>,
) -> Outcome {
    if ctx.peek_object::<List>(source.0)?.is_some() {
        return move_element(ctx, source, destination, out);
    }
    let awaits = || for_lists(std::iter::once(source.0));
    nothing_there(ctx.may_wait, awaits, || out.null())
}

fn blmpop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let pop = ListMultiPop::parse(args, 2)?;
    seconds(args.arg(1), ctx.now_ms)?;
    if pop.run(ctx, out)? {
        return Ok(());
    }
    nothing_there(ctx.may_wait, || for_lists(pop.keys()), || out.null_array())
}

pub(crate) fn for_lists<'a>(keys: impl Iterator<Item = &'a [u8]>) -> Awaits {
    Awaits {
        kind: AwaitedType::List,
        or_absent: false,
        keys: keys.map(Box::from).collect(),
        request: None,
    }
}
