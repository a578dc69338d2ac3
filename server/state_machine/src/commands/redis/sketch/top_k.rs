//! The commands of top-k lists.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Entry;
use bailiwick_lua::next_random;
use bailiwick_sketch::{Grid, TopK};

use super::access::{create, edit, found, half_done, refused};
use super::arguments::{ensure, ensure_arity, float, integer_within};
use super::work::{self, afford};
use super::{ROW, info};
use crate::commands::flags::{DENYOOM, FAST, LEVEL_7, READONLY, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, Family, Group, Outcome, Pages, ReadContext, Returns,
    WriteContext,
};

const DEFAULT_GRID: Grid = Grid { width: 8, depth: 7 };
const DEFAULT_DECAY: f64 = 0.9;
const MAX_INCREMENT: u32 = 100_000;

const NO_MEMORY: &str = "ERR Insufficient memory to create topk data structure";
const BAD_DECAY: &str = "TopK: invalid decay value. must be '<= 1' & '> 0'";
/// The gap is in Redis's text.
const BAD_INCREMENT: &str = concat!(
    "TopK: increment must be an integer greater or equal to 0",
    "                            and smaller or equal to 100,000"
);

const READING: Family = Family {
    flags: READONLY | LEVEL_7,
    categories: Category::TopK as u32,
    group: Group::TopK,
    ..ROW
};
const WRITING: Family = Family {
    flags: WRITE | DENYOOM | LEVEL_7,
    ..READING
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "topk.reserve",
        arity: -3,
        flags: WRITING.flags | FAST,
        summary: "Creates an empty top-k list.",
        syntax: "key topk [width depth decay]",
        ..WRITING.write(Change::Any, Returns::Short, Pages::None, reserve)
    },
    Command {
        name: "topk.add",
        arity: -3,
        complexity: "O((D+K)*N) for depth D and N items",
        summary: "Counts items, and returns those that they push off a top-k list.",
        syntax: "key item [item ...]",
        ..WRITING.write(Change::Any, Returns::Part, Pages::ITEMS, add)
    },
    Command {
        name: "topk.incrby",
        arity: -4,
        complexity: "O((D+K)*N) for depth D and N items",
        summary: "Counts items many times, and returns those that they push off a top-k list.",
        syntax: "key item increment [item increment ...]",
        ..WRITING.write(Change::Any, Returns::Part, Pages::COUNTED_ITEMS, incrby)
    },
    Command {
        name: "topk.query",
        arity: -3,
        complexity: "O(K*N) for N items",
        summary: "Tells for each item whether it is on a top-k list.",
        syntax: "key item [item ...]",
        ..READING.read(Returns::Short, Pages::TOP_LIST, query)
    },
    Command {
        name: "topk.count",
        arity: -3,
        complexity: "O((D+K)*N) for depth D and N items",
        summary: "Estimates how often items were added to a top-k list.",
        syntax: "key item [item ...]",
        ..READING.read(Returns::Short, Pages::ITEMS, count)
    },
    Command {
        name: "topk.list",
        arity: -2,
        complexity: "O(K*log(K))",
        summary: "Returns a top-k list, the most frequent item first.",
        syntax: "key [WITHCOUNT]",
        ..READING.read(Returns::Part, Pages::TOP_LIST, list)
    },
    Command {
        name: "topk.info",
        arity: 2,
        flags: READING.flags | FAST,
        summary: "Describes a top-k list.",
        syntax: "key",
        ..READING.read(Returns::Short, Pages::None, info::top_k)
    },
];

pub(super) fn existing(entry: Option<&Entry>) -> Result<&TopK, CommandError> {
    found(entry)?.ok_or(CommandError::text("TopK: key does not exist"))
}

fn reserve(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ensure_arity(args, matches!(args.len(), 3 | 6))?;
    let key = args.arg(1);
    ensure(ctx.peek(key).is_none(), "TopK: key already exists")?;
    let size = |at, error| integer_within::<u32>(args.arg(at), 1.., error).map(u64::from);
    let (k, mut grid, mut decay) = (size(2, "TopK: invalid k")?, DEFAULT_GRID, DEFAULT_DECAY);
    if args.len() > 3 {
        grid.width = size(3, "TopK: invalid width")?;
        grid.depth = size(4, "TopK: invalid depth")?;
        decay = float(args.arg(5), BAD_DECAY)?;
        ensure(decay > 0.0 && decay <= 1.0, BAD_DECAY)?;
    }
    create(ctx, key, NO_MEMORY, |room| TopK::new(k, grid, decay, room))?;
    out.ok();
    Ok(())
}

fn add(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let expelled = add_all(ctx, args, args.iter().skip(2).map(|item| (item, 1)))?;
    out.array(expelled.len());
    write_expelled(&expelled, out);
    Ok(())
}

/// As in Redis, the items before an invalid increment count, and its error ends the reply.
fn incrby(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ensure_arity(args, args.len().is_multiple_of(2))?;
    let pairs = (2..args.len()).step_by(2).map_while(|at| {
        let increment = integer_within(args.arg(at + 1), ..=MAX_INCREMENT, BAD_INCREMENT);
        Some((args.arg(at), increment.ok()?))
    });
    let expelled = add_all(ctx, args, pairs)?;
    let has_stopped = expelled.len() < args.len() / 2 - 1;
    out.array(expelled.len() + usize::from(has_stopped));
    write_expelled(&expelled, out);
    if has_stopped {
        out.error(BAD_INCREMENT);
    }
    Ok(())
}

/// Counts items, and returns for each the one that it has pushed off the list.
fn add_all<'a>(
    ctx: &mut WriteContext<'_>,
    args: Args<'_>,
    pairs: impl Iterator<Item = (&'a [u8], u32)>,
) -> Result<Vec<Option<Vec<u8>>>, CommandError> {
    let (key, words, pairs) = (args.arg(1), args.from(2), Vec::from_iter(pairs));
    let increment = pairs.iter().map(|it| it.1).max().unwrap_or(0);
    afford(
        ctx.counters,
        words,
        work::of_top_k(existing(ctx.peek(key))?, words, increment),
    )?;
    let mut state = ctx.next_random();
    let mut random = || next_random(&mut state);
    edit(ctx, key, |top: &mut TopK, room| {
        let add = |(item, increment)| top.add(item, increment, &mut random, room);
        let expelled: Result<Vec<_>, _> = pairs.into_iter().map(add).collect();
        let has_counted = !expelled.as_ref().is_ok_and(Vec::is_empty);
        (
            expelled.map_err(|it| half_done(refused(it, NO_MEMORY))),
            has_counted,
        )
    })?
}

fn write_expelled(expelled: &[Option<Vec<u8>>], out: &mut Encoder<'_>) {
    for item in expelled {
        match item {
            Some(item) => out.bulk(item),
            None => out.null(),
        }
    }
}

fn query(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let top = existing(ctx.get(args.arg(1)))?;
    afford(
        ctx.counters,
        args.from(2),
        work::of_top_k(top, args.from(2), 0),
    )?;
    out.array(args.len() - 2);
    for item in args.iter().skip(2) {
        out.boolean(top.contains(item));
    }
    Ok(())
}

fn count(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let top = existing(ctx.get(args.arg(1)))?;
    afford(
        ctx.counters,
        args.from(2),
        work::of_top_k(top, args.from(2), 0),
    )?;
    out.array(args.len() - 2);
    for item in args.iter().skip(2) {
        out.integer(top.count(item).into());
    }
    Ok(())
}

fn list(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ensure_arity(args, args.len() <= 3)?;
    // Redis takes any beginning of the word.
    let is_known = |word: &[u8]| b"withcount".starts_with(&word.to_ascii_lowercase());
    ensure(
        args.get(2).is_none_or(is_known),
        "WITHCOUNT keyword expected",
    )?;
    let top = existing(ctx.get(args.arg(1)))?;
    ctx.counters.work.set(work::of_top_k(top, args, 0));
    let (list, has_counts) = (top.list(), args.len() == 3);
    out.array(list.len() * (1 + usize::from(has_counts)));
    for (item, count) in list {
        out.bulk(&item);
        if has_counts {
            out.integer(count.into());
        }
    }
    Ok(())
}
