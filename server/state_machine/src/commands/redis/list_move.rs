//! Commands on several lists: LMOVE, RPOPLPUSH and LMPOP.

use std::ops::Range;

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::list::{Element, End, List, PackLimit};

use super::list::{ROW, take_one, write_and_remove, write_element};
use crate::commands::flags::{DENYOOM, MOVABLEKEYS, MOVES, REPEATABLE, WRITE};
use crate::commands::parse::integer;
use crate::commands::{
    Change, Command, CommandError, Keys, Outcome, Pages, Returns, Split, WriteContext, is_option,
    key_uses,
};

pub(crate) const TWO_KEYS: Keys = Keys::Range {
    first: 1,
    last: 2,
    step: 1,
};

const BAD_NUMKEYS: CommandError = CommandError::text("ERR numkeys should be greater than 0");
const BAD_COUNT: CommandError = CommandError::text("ERR count should be greater than 0");

/// The rows of this module.
pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "lmove",
        arity: 5,
        flags: WRITE | DENYOOM | REPEATABLE | MOVES,
        keys: TWO_KEYS,
        since: "6.2.0",
        summary: "Takes an element off an end of a list and puts it at an end of another one.",
        syntax: "source destination <LEFT | RIGHT> <LEFT | RIGHT>",
        key_uses: &[key_uses::REMOVE, key_uses::EXTEND],
        split: Split::Sources,
        ..ROW.write(Change::Any, Returns::Popped, Pages::LIST_MOVE, lmove)
    },
    Command {
        name: "rpoplpush",
        arity: 3,
        flags: WRITE | DENYOOM | REPEATABLE | MOVES,
        keys: TWO_KEYS,
        since: "1.2.0",
        summary: "Takes an element off the right end of a list and puts it at the left end of \
                  another one.",
        syntax: "source destination",
        key_uses: &[key_uses::REMOVE, key_uses::EXTEND],
        split: Split::Sources,
        ..ROW.write(Change::Any, Returns::Popped, Pages::LIST_ROTATE, rpoplpush)
    },
    Command {
        name: "lmpop",
        arity: -4,
        flags: WRITE | MOVABLEKEYS | REPEATABLE,
        keys: Keys::counted(1),
        since: "7.0.0",
        complexity: "O(N+M), N being the number of keys and M the number of elements taken.",
        summary: "Takes elements off an end of the first list among several keys.",
        syntax: "numkeys key [key ...] <LEFT | RIGHT> [COUNT count]",
        key_uses: &[key_uses::REMOVE],
        split: Split::Sources,
        ..ROW.write(
            Change::Shrinks,
            Returns::Popped,
            Pages::LIST_MULTI_POP,
            lmpop,
        )
    },
];

fn lmove(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (from, to) = (end(args, 3)?, end(args, 4)?);
    move_element(ctx, (args.arg(1), from), (args.arg(2), to), out)
}

fn rpoplpush(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let (source, destination) = (args.arg(1), args.arg(2));
    move_element(ctx, (source, End::Back), (destination, End::Front), out)
}

/// Moves an element to another list, or within one; replies null if there is none.
pub(crate) fn move_element(
    ctx: &mut WriteContext<'_>,
    (source, from): (&[u8], End),
    (destination, to): (&[u8], End),
    out: &mut Encoder<'_>,
) -> Outcome {
    if ctx.peek_object::<List>(source)?.is_none() {
        out.null();
        return Ok(());
    }
    ctx.peek_object::<List>(destination)?;
    let limit = ctx.pack_limit();
    if source == destination {
        ctx.edit(source, |list: &mut List| {
            rotate(list, (from, to), limit, out);
            ((), 1)
        })?;
        return Ok(());
    }
    let moved = ctx.edit(source, |list: &mut List| {
        let moved = take_one(list, from, limit, |element| {
            write_element(element, out);
            (element.to_vec(), counted_bytes(element))
        });
        (moved, 1)
    })?;
    let (element, counted) = moved.expect("the list was just found");
    ctx.edit_or_create(destination, |list: &mut List| {
        list.expect(1, counted, limit);
        list.push(to, &element, limit);
        ((), 1)
    })?;
    // As in Redis, moving an element counts as one change.
    let changes = &ctx.counters.changes;
    changes.set(changes.get().saturating_sub(1));
    Ok(())
}

/// Moves an element within one list. The representation of the list is chosen only after that.
fn rotate(list: &mut List, (from, to): (End, End), limit: PackLimit, out: &mut Encoder<'_>) {
    let index = match from {
        End::Front => 0,
        End::Back => list.len() - 1,
    };
    let element = list.get(index).expect("the keyspace holds no empty list");
    write_element(element, out);
    let (bytes, counted) = (element.to_vec(), counted_bytes(element));
    list.remove(index, 1);
    list.expect(1, counted, limit);
    list.push(to, &bytes, limit);
    list.settle(limit);
}

/// Returns the length that Redis counts when it moves an element: numbers count as strings.
fn counted_bytes(element: Element<'_>) -> usize {
    match element {
        Element::Int(_) => 0,
        Element::Bytes(bytes) => bytes.len(),
    }
}

fn lmpop(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    if !ListMultiPop::parse(args, 1)?.run(ctx, out)? {
        out.null_array();
    }
    Ok(())
}

/// A request for elements of the first existing list.
pub(crate) struct ListMultiPop<'a> {
    args: Args<'a>,
    keys: Range<usize>,
    pub(crate) from: End,
    pub(crate) count: u64,
}

impl<'a> ListMultiPop<'a> {
    /// Parses the arguments from the number of keys on, which is at `numkeys_at`.
    pub(crate) fn parse(args: Args<'a>, numkeys_at: usize) -> Result<Self, CommandError> {
        let numkeys = positive(args.arg(numkeys_at)).ok_or(BAD_NUMKEYS)?;
        let first = numkeys_at + 1;
        // The number can be anything, but LEFT or RIGHT must follow the keys.
        let at = usize::try_from(numkeys)
            .ok()
            .and_then(|keys| keys.checked_add(first));
        let at = at
            .filter(|&at| at < args.len())
            .ok_or(CommandError::Syntax)?;
        let from = end(args, at)?;
        let count = match args.len() - at {
            1 => 1,
            3.. if is_option(args, at + 1, "count") => {
                positive(args.arg(at + 2)).ok_or(BAD_COUNT)?
            }
            _ => return Err(CommandError::Syntax),
        };
        if args.len() > at + 3 {
            return Err(CommandError::Syntax);
        }
        Ok(Self {
            args,
            keys: first..at,
            from,
            count,
        })
    }

    /// The keys in their order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &'a [u8]> {
        self.args.iter().take(self.keys.end).skip(self.keys.start)
    }

    /// Removes the elements and replies with them; returns false, without a reply, if there is no
    /// list.
    pub(crate) fn run(
        &self,
        ctx: &mut WriteContext<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<bool, CommandError> {
        let limit = ctx.pack_limit();
        for key in self.keys() {
            let found = ctx.edit(key, |list| {
                out.array(2);
                out.bulk(key);
                (
                    (),
                    write_and_remove(list, self.from, self.count, limit, out),
                )
            })?;
            if found.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Parses the end of a list in argument `index`.
pub(crate) fn end(args: Args<'_>, index: usize) -> Result<End, CommandError> {
    match () {
        () if is_option(args, index, "left") => Ok(End::Front),
        () if is_option(args, index, "right") => Ok(End::Back),
        () => Err(CommandError::Syntax),
    }
}

fn positive(arg: &[u8]) -> Option<u64> {
    let number = integer(arg).ok()?;
    u64::try_from(number).ok().filter(|&number| number > 0)
}
