//! Commands on the ends of lists and on whole lists: LPUSH, LPOP, LRANGE and similar ones.
//!
//! Changes inside a list are in `list_edit`, moves between lists in `list_move`.

use std::ops::Range;

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::list::{Element, End, List, PackLimit};

use crate::commands::flags::{DENYOOM, FAST, READONLY, REPEATABLE, WALKS, WRITE};
use crate::commands::parse::{integer, non_negative};
use crate::commands::{
    Category, Change, Command, CommandError, DEFAULT, Event, Family, Group, Keys, Noop, NoopReply,
    Outcome, Pages, ReadContext, Returns, WriteContext, key_uses,
};

/// Common fields of the rows about lists.
pub(crate) const ROW: Family = Family {
    categories: Category::List as u32,
    keys: Keys::FIRST,
    group: Group::List,
    ..DEFAULT
};

const PUSH: Family = Family {
    arity: -3,
    flags: WRITE | DENYOOM | FAST | REPEATABLE,
    complexity: "O(N), N being the number of elements pushed.",
    syntax: "key element [element ...]",
    key_uses: &[key_uses::EXTEND],
    ..ROW
};

const POP: Family = Family {
    arity: -2,
    flags: WRITE | FAST | REPEATABLE,
    complexity: "O(N), N being the number of elements popped.",
    syntax: "key [count]",
    ..ROW
};

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "lpush",
        summary: "Puts elements at the left end of a list, one after the other.",
        ..PUSH.write(Change::Pushes, Returns::Short, Pages::None, lpush)
    },
    Command {
        name: "rpush",
        summary: "Puts elements at the right end of a list, one after the other.",
        ..PUSH.write(Change::Pushes, Returns::Short, Pages::None, rpush)
    },
    Command {
        name: "lpushx",
        since: "2.2.0",
        summary: "Puts elements at the left end of a list if there is one.",
        event: Event::As("lpush"),
        ..PUSH.write(Change::Any, Returns::Short, Pages::None, lpushx)
    },
    Command {
        name: "rpushx",
        since: "2.2.0",
        summary: "Puts elements at the right end of a list if there is one.",
        event: Event::As("rpush"),
        ..PUSH.write(Change::Any, Returns::Short, Pages::None, rpushx)
    },
    Command {
        name: "lpop",
        summary: "Takes one element, or several, off the left end of a list.",
        noop: Noop::if_absent(NoopReply::Null),
        key_uses: &[key_uses::REMOVE],
        ..POP.write(
            Change::Shrinks,
            Returns::Popped,
            Pages::LIST_POP_FRONT,
            lpop,
        )
    },
    Command {
        name: "rpop",
        summary: "Takes one element, or several, off the right end of a list.",
        noop: Noop::if_absent(NoopReply::Null),
        key_uses: &[key_uses::REMOVE],
        ..POP.write(Change::Shrinks, Returns::Popped, Pages::LIST_POP_BACK, rpop)
    },
    Command {
        name: "llen",
        arity: 2,
        flags: READONLY | FAST,
        summary: "Tells how many elements a list has.",
        syntax: "key",
        key_uses: &[key_uses::INSPECT],
        ..ROW.read(Returns::Short, Pages::None, llen)
    },
    Command {
        name: "lrange",
        arity: 4,
        flags: READONLY | WALKS,
        complexity: "O(S+N), S being the number of packs before the range or behind it, whichever \
                     is less, and N the number of elements in it.",
        summary: "Replies with the elements from one index to another.",
        syntax: "key start stop",
        ..ROW.read(Returns::Range, Pages::LIST_RANGE, lrange)
    },
    Command {
        name: "lindex",
        arity: 3,
        flags: READONLY,
        complexity: "O(N), N being the number of packs before the element or behind it, whichever \
                     is less.",
        summary: "Replies with the element at an index.",
        syntax: "key index",
        ..ROW.read(Returns::Part, Pages::LIST_INDEX, lindex)
    },
];

fn lpush(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    push(ctx, args, End::Front, out)
}

fn rpush(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    push(ctx, args, End::Back, out)
}

fn push(ctx: &mut WriteContext<'_>, args: Args<'_>, end: End, out: &mut Encoder<'_>) -> Outcome {
    let limit = ctx.pack_limit();
    let push = |list: &mut List| push_all(list, end, args.from(2), limit);
    let len = ctx.edit_or_create(args.arg(1), push)?;
    out.integer(len);
    Ok(())
}

fn lpushx(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pushx(ctx, args, End::Front, out)
}

fn rpushx(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pushx(ctx, args, End::Back, out)
}

fn pushx(ctx: &mut WriteContext<'_>, args: Args<'_>, end: End, out: &mut Encoder<'_>) -> Outcome {
    let limit = ctx.pack_limit();
    let push = |list: &mut List| push_all(list, end, args.from(2), limit);
    let len = ctx.edit(args.arg(1), push)?;
    out.integer(len.unwrap_or(0));
    Ok(())
}

/// Pushes all of `elements`; returns the new length and the number of changes.
fn push_all(list: &mut List, end: End, elements: Args<'_>, limit: PackLimit) -> (i64, u64) {
    let bytes = elements.iter().map(<[u8]>::len).sum();
    list.expect(elements.len(), bytes, limit);
    for element in elements.iter() {
        list.push(end, element, limit);
    }
    (list.len() as i64, elements.len() as u64)
}

fn lpop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pop(ctx, args, End::Front, "lpop", out)
}

fn rpop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    pop(ctx, args, End::Back, "rpop", out)
}

fn pop(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    end: End,
    command: &str,
    out: &mut Encoder<'_>,
) -> Outcome {
    let (key, limit) = (args.arg(1), ctx.pack_limit());
    match args.len() {
        2 => {
            let found = ctx.edit(key, |list: &mut List| {
                take_one(list, end, limit, |element| write_element(element, out));
                ((), 1)
            })?;
            if found.is_none() {
                out.null();
            }
        }
        3 => {
            let count = non_negative(args.arg(2))?;
            let pop = |list: &mut List| ((), write_and_remove(list, end, count, limit, out));
            let found = ctx.edit(key, pop)?;
            if found.is_none() {
                out.null_array();
            }
        }
        _ => return Err(CommandError::arity(command)),
    }
    Ok(())
}

fn llen(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let len = ctx.object::<List>(args.arg(1))?.map_or(0, List::len);
    out.integer(len as i64);
    Ok(())
}

fn lrange(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (start, stop) = (integer(args.arg(2))?, integer(args.arg(3))?);
    let Some(list) = ctx.object::<List>(args.arg(1))? else {
        out.array(0);
        return Ok(());
    };
    let (start, count) = span(start, stop, list.len());
    write_elements(list, start..start + count, End::Front, out);
    Ok(())
}

fn lindex(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let Some(list) = ctx.object::<List>(args.arg(1))? else {
        out.null();
        return Ok(());
    };
    let index = resolve(integer(args.arg(2))?, list.len());
    match index.and_then(|index| list.get(index)) {
        Some(element) => write_element(element, out),
        None => out.null(),
    }
    Ok(())
}

/// Writes an element as a bulk string.
#[inline]
pub(crate) fn write_element(element: Element<'_>, out: &mut Encoder<'_>) {
    match element {
        Element::Bytes(bytes) => out.bulk(bytes),
        number => number.with_bytes(|bytes| out.bulk(bytes)),
    }
}

/// Writes an array of elements, starting at one end.
#[inline]
fn write_elements(list: &List, indexes: Range<usize>, from: End, out: &mut Encoder<'_>) {
    out.array(indexes.len());
    list.walk(indexes, from, |_, element| {
        write_element(element, out);
        true
    });
}

/// Calls `f` with the element at one end of a list, which must not be empty, then removes it.
pub(crate) fn take_one<R>(
    list: &mut List,
    end: End,
    limit: PackLimit,
    f: impl FnOnce(Element<'_>) -> R,
) -> R {
    let index = match end {
        End::Front => 0,
        End::Back => list.len() - 1,
    };
    let element = list.get(index).expect("the keyspace holds no empty list");
    let result = f(element);
    list.remove(index, 1);
    list.settle(limit);
    result
}

/// Replies with up to `count` elements from one end, the outermost first, and removes them. Returns
/// their number.
pub(crate) fn write_and_remove(
    list: &mut List,
    end: End,
    count: u64,
    limit: PackLimit,
    out: &mut Encoder<'_>,
) -> u64 {
    let indexes = outermost(0..list.len(), end, count);
    let (start, count) = (indexes.start, indexes.len());
    write_elements(list, indexes, end, out);
    if count > 0 {
        list.remove(start, count);
        list.settle(limit);
    }
    count as u64
}

/// Returns up to `count` of these indexes, at one end.
pub(crate) fn outermost(indexes: Range<usize>, end: End, count: u64) -> Range<usize> {
    let count = count.min(indexes.len() as u64) as usize;
    match end {
        End::Front => indexes.start..indexes.start + count,
        End::Back => indexes.end - count..indexes.end,
    }
}

/// Returns the first index and the number of elements for `start` and `stop`, where negative
/// numbers count from the end.
pub(crate) fn span(start: i64, stop: i64, len: usize) -> (usize, usize) {
    let len = len as i64;
    let from_end = |index: i64| if index < 0 { index + len } else { index };
    let (start, stop) = (from_end(start).max(0), from_end(stop).min(len - 1));
    if start > stop {
        return (0, 0);
    }
    (start as usize, (stop - start + 1) as usize)
}

/// Returns the index of an element, if it exists; negative numbers count from the end.
pub(crate) fn resolve(index: i64, len: usize) -> Option<usize> {
    let len = len as i64;
    let index = if index < 0 { index + len } else { index };
    (0..len).contains(&index).then_some(index as usize)
}

#[cfg(test)]
mod tests;
