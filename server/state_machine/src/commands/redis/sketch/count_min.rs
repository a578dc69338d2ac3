//! The commands of count-min sketches.

use bailiwick_frame::{Args, Encoder};
use bailiwick_keyspace::Entry;
use bailiwick_sketch::{CountMin, Grid, Room, Stored};

use super::access::{create, edit, found, refused};
use super::arguments::{
    ensure, ensure_arity, find_option, integer, integer_within, probability, within,
};
use super::work::{self, afford};
use super::{MERGED_KEYS, ROW, info};
use crate::commands::flags::{DENYOOM, FAST, LEVEL_7, READONLY, WRITE};
use crate::commands::{
    Category, Change, Command, CommandError, Family, Group, Outcome, Pages, ReadContext, Returns,
    Split, WriteContext, key_uses,
};

const EXISTS: &str = "CMS: key already exists";
const NOT_CREATED: &str = "CMS: invalid init arguments";

const READING: Family = Family {
    flags: READONLY | LEVEL_7,
    categories: Category::CountMin as u32,
    group: Group::CountMin,
    ..ROW
};
const WRITING: Family = Family {
    flags: WRITE | DENYOOM | LEVEL_7,
    ..READING
};

pub(crate) static COMMANDS: &[Command] = &[
    Command {
        name: "cms.initbydim",
        arity: 4,
        flags: WRITING.flags | FAST,
        summary: "Creates a count-min sketch of a given size.",
        syntax: "key width depth",
        ..WRITING.write(Change::Any, Returns::Short, Pages::None, initbydim)
    },
    Command {
        name: "cms.initbyprob",
        arity: 4,
        flags: WRITING.flags | FAST,
        summary: "Creates a count-min sketch of a given accuracy.",
        syntax: "key error probability",
        ..WRITING.write(Change::Any, Returns::Short, Pages::None, initbyprob)
    },
    Command {
        name: "cms.incrby",
        arity: -4,
        complexity: "O(D*N) for depth D and N items",
        summary: "Adds to the counts of items in a count-min sketch.",
        syntax: "key item increment [item increment ...]",
        ..WRITING.write(Change::Any, Returns::Short, Pages::COUNTED_ITEMS, incrby)
    },
    Command {
        name: "cms.merge",
        arity: -4,
        keys: MERGED_KEYS,
        key_uses: &[key_uses::UPDATE, key_uses::READ],
        complexity: "O(N) for N counters in all sources",
        summary: "Sets a count-min sketch to the weighted sum of others.",
        syntax: "destination numkeys source [source ...] [WEIGHTS weight [weight ...]]",
        split: Split::Never,
        ..WRITING.write(Change::Any, Returns::Short, Pages::MERGED_COUNTS, merge)
    },
    Command {
        name: "cms.query",
        arity: -3,
        complexity: "O(D*N) for depth D and N items",
        summary: "Estimates the counts of items in a count-min sketch.",
        syntax: "key item [item ...]",
        ..READING.read(Returns::Short, Pages::ITEMS, query)
    },
    Command {
        name: "cms.info",
        arity: 2,
        flags: READING.flags | FAST,
        summary: "Describes a count-min sketch.",
        syntax: "key",
        ..READING.read(Returns::Short, Pages::None, info::count_min)
    },
];

pub(super) fn existing(entry: Option<&Entry>) -> Result<&CountMin, CommandError> {
    found(entry)?.ok_or(CommandError::text("CMS: key does not exist"))
}

fn initbydim(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    ensure(ctx.peek(key).is_none(), EXISTS)?;
    let grid = Grid {
        width: integer_within(args.arg(2), 1.., "CMS: invalid width")?,
        depth: integer_within(args.arg(3), 1.., "CMS: invalid depth")?,
    };
    create(ctx, key, NOT_CREATED, |room| CountMin::new(grid, room))?;
    out.ok();
    Ok(())
}

fn initbyprob(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let key = args.arg(1);
    ensure(ctx.peek(key).is_none(), EXISTS)?;
    let error = probability(args.arg(2), "CMS: invalid overestimation value")?;
    let grid = Grid::for_error(error, probability(args.arg(3), "CMS: invalid prob value")?);
    create(ctx, key, NOT_CREATED, |room| CountMin::new(grid, room))?;
    out.ok();
    Ok(())
}

fn incrby(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    ensure_arity(args, args.len().is_multiple_of(2))?;
    let (grid, words) = (existing(ctx.peek(args.arg(1)))?.grid(), args.from(2));
    afford(ctx.counters, words, work::of_grid(grid, words))?;
    let mut pairs = Vec::with_capacity(args.len() / 2);
    for at in (2..args.len()).step_by(2) {
        let number = integer(args.arg(at + 1), "CMS: Cannot parse number")?;
        let increment: u64 = within(number, .., "CMS: Number cannot be negative")?;
        pairs.push((args.arg(at), increment));
    }
    edit(ctx, args.arg(1), |sketch: &mut CountMin, _| {
        out.array(pairs.len());
        for &(item, increment) in &pairs {
            match sketch.add(item, increment) {
                u32::MAX => out.error("CMS: INCRBY overflow"),
                count => out.integer(count.into()),
            }
        }
        ((), pairs.iter().any(|&(_, increment)| increment > 0))
    })
}

fn merge(ctx: &mut WriteContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let count = source_count(args)?;
    let grid = existing(ctx.peek(args.arg(1)))?.grid();
    let sources = weighted_sources(ctx, args, count, grid)?;
    ctx.counters
        .work
        .set(sources.iter().map(|it| it.0.array_bytes() as u64).sum());
    // The sum is built beside the destination, which an overflow must leave as it is.
    // It needs room, but gives as much back.
    let sum = CountMin::sum(grid, &sources, &mut Room::new(*ctx.growth_left))
        .map_err(|it| refused(it, "CMS: MERGE overflow"))?;
    edit(ctx, args.arg(1), |destination, _| {
        *destination = sum;
        ((), true)
    })?;
    out.ok();
    Ok(())
}

/// With a wrong number the request has no keys, so none may be looked at before.
fn source_count(args: Args<'_>) -> Result<usize, CommandError> {
    let count = integer(args.arg(2), "CMS: invalid numkeys")?;
    let count: usize = within(count, 1.., "CMS: Number of keys must be positive")?;
    let rest = args.from(3);
    match find_option(rest, 0, "weights") {
        None => ensure(rest.len() == count, "CMS: wrong number of keys")?,
        Some(at) => ensure(
            at == count && rest.len() == 2 * count + 1,
            "CMS: wrong number of keys/weights",
        )?,
    }
    Ok(count)
}

fn weighted_sources<'a>(
    ctx: &'a WriteContext<'_>,
    args: Args<'_>,
    count: usize,
    grid: Grid,
) -> Result<Vec<(&'a CountMin, i64)>, CommandError> {
    let rest = args.from(3);
    let weighted = |nth| {
        let weight = rest.get(count + 1 + nth);
        let weight = weight.map_or(Ok(1), |it| integer(it, "CMS: invalid weight value"))?;
        let source = existing(ctx.get(rest.arg(nth)))?;
        ensure(source.grid() == grid, "CMS: width/depth is not equal")?;
        Ok((source, weight))
    };
    (0..count).map(weighted).collect()
}

fn query(ctx: &ReadContext<'_>, args: Args<'_>, out: &mut Encoder<'_>) -> Outcome {
    let sketch = existing(ctx.get(args.arg(1)))?;
    afford(
        ctx.counters,
        args.from(2),
        work::of_grid(sketch.grid(), args.from(2)),
    )?;
    out.array(args.len() - 2);
    for item in args.iter().skip(2) {
        out.integer(sketch.count(item).into());
    }
    Ok(())
}
